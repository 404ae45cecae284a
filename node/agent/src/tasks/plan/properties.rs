//! Property tests of `plan` against a small model of a runtime. At random, starts succeed or fail, containers ignore their stop
//! signal, exit or vanish, the agent dies, and nodes repeat messages or lag behind.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proptest::prelude::*;
use quorate_proto::agent as wire;
use tokio::time::Instant;

use super::{Action, Retention, plan};
use crate::runtime::{
    ContainerKey, ContainerSpec, Exit, ListedContainer, ListedState, StartError, Started, TaskId,
};
use crate::tasks::assigned::{self, Assigned};
use crate::tasks::observe::{ContainerPhase, Observed};
use crate::tasks::report::Reporter;

const INSTANCE: &str = "mi-1";
const TASKS: u8 = 3;
const NAMES: [&str; 2] = ["main", "side"];
/// An upper bound on the rounds of planning and executing that convergence needs.
const ROUNDS: usize = 200;

#[derive(Clone, Debug)]
enum Step {
    /// A delta names a task.
    Assign {
        task: u8,
        stop: bool,
    },
    /// A full set names these tasks, from a node that may be this far behind.
    FullSet {
        tasks: Vec<u8>,
        behind: u64,
    },
    Forget {
        task: u8,
    },
    /// The oldest operation in flight succeeds or fails.
    Finish {
        is_good: bool,
    },
    Exit {
        task: u8,
        name: usize,
    },
    Vanish {
        task: u8,
        name: usize,
    },
    List,
    Wait {
        seconds: u64,
    },
    /// The agent is killed and restarted. Its containers keep running.
    Die,
    /// The stream to the node breaks.
    Disconnect,
    Acknowledge,
}

fn step() -> impl Strategy<Value = Step> {
    let task = 0..TASKS;
    let name = 0..NAMES.len();
    prop_oneof![
        4 => (task.clone(), any::<bool>()).prop_map(|(task, stop)| Step::Assign { task, stop }),
        2 => (prop::collection::vec(task.clone(), 0..3), 0..4_u64).prop_map(|(tasks, behind)| Step::FullSet { tasks, behind }),
        1 => task.clone().prop_map(|task| Step::Forget { task }),
        6 => any::<bool>().prop_map(|is_good| Step::Finish { is_good }),
        2 => (task.clone(), name.clone()).prop_map(|(task, name)| Step::Exit { task, name }),
        1 => (task, name).prop_map(|(task, name)| Step::Vanish { task, name }),
        3 => Just(Step::List),
        2 => (0..40_u64).prop_map(|seconds| Step::Wait { seconds }),
        1 => Just(Step::Die),
        1 => Just(Step::Disconnect),
        2 => Just(Step::Acknowledge),
    ]
}

/// The model of the agent's loop, the runtime and the control plane.
struct World {
    began: Instant,
    now: Instant,
    cleanup_wait: Duration,
    index: u64,
    assigned: Assigned,
    observed: Observed,
    reporter: Reporter,
    /// Every report sent so far.
    reports: Vec<wire::Report>,
    /// The runtime's containers, which survive an agent restart.
    containers: BTreeMap<ContainerKey, ListedContainer>,
    in_flight: Vec<Action>,
    /// How often each container has been created.
    made: BTreeMap<ContainerKey, u32>,
    /// The first fencing index of each task.
    fencing: BTreeMap<u8, u64>,
    reported: BTreeMap<TaskId, wire::TaskObserved>,
}

impl World {
    fn new(cleanup_wait_s: u64) -> Self {
        let now = Instant::now();
        Self {
            began: now,
            now,
            cleanup_wait: Duration::from_secs(cleanup_wait_s),
            index: 10,
            assigned: Assigned::default(),
            observed: Observed::new(INSTANCE.to_owned()),
            reporter: Reporter::default(),
            reports: Vec::new(),
            containers: BTreeMap::new(),
            in_flight: Vec::new(),
            made: BTreeMap::new(),
            fencing: BTreeMap::new(),
            reported: BTreeMap::new(),
        }
    }

    fn assignment(&mut self, task: u8, stop: bool) -> (TaskId, assigned::AssignedTask) {
        let fencing_index = *self.fencing.entry(task).or_insert_with(|| {
            self.index += 1;
            self.index
        });
        let container = |name: &&str| wire::Container {
            name: (*name).to_owned(),
            image: "image".to_owned(),
            essential: *name == "main",
            stop_timeout_s: 10,
            ..Default::default()
        };
        let known_status = self
            .reported
            .get(&id(task))
            .map_or("PENDING", |reported| &reported.status)
            .to_owned();
        let containers = NAMES.iter().map(container).collect();
        let task_id = id(task).to_string();
        let assignment = wire::Assignment {
            task_id,
            fencing_index,
            stop,
            containers,
            known_status,
            ..Default::default()
        };
        assigned::parse(assignment, INSTANCE).expect("the test makes valid assignments")
    }

    fn wall_ms(&self) -> i64 {
        i64::try_from((self.now - self.began).as_millis())
            .expect("the test's duration fits in an i64")
    }

    fn take(&mut self, step: &Step) {
        match step {
            Step::Assign { task, stop } => {
                let assignment = self.assignment(*task, *stop);
                self.assigned
                    .change(self.index, vec![assignment], Vec::new());
            }
            Step::FullSet { tasks, behind } => {
                let tasks: Vec<_> = tasks
                    .iter()
                    .map(|task| self.assignment(*task, false))
                    .collect();
                let applied = self.index - behind;
                let known = tasks
                    .into_iter()
                    .filter(|(_, task)| task.fencing <= applied)
                    .collect();
                self.assigned.replace(applied, known);
                self.reporter.open();
            }
            Step::Forget { task } => {
                self.index += 1;
                self.assigned
                    .change(self.index, Vec::new(), vec![id(*task)]);
            }
            Step::Finish { is_good } => self.finish(*is_good),
            Step::Exit { task, name } => self.exit(&key(*task, name), 1),
            Step::Vanish { task, name } => drop(self.containers.remove(&key(*task, name))),
            Step::List => self.list(),
            Step::Wait { seconds } => self.wait(Duration::from_secs(*seconds)),
            Step::Die => {
                self.in_flight.clear();
                self.assigned = Assigned::default();
                self.observed = Observed::new(INSTANCE.to_owned());
                self.reporter.reset();
                self.list();
            }
            Step::Disconnect => self.reporter.reset(),
            Step::Acknowledge => self.acknowledge(),
        }
    }

    /// Advances time and runs the agent's tick, which marks the tasks that have deadlines.
    fn wait(&mut self, time: Duration) {
        self.now += time;
        self.observed.touch_tasks_with_deadlines();
    }

    fn list(&mut self) {
        self.now += Duration::from_millis(1);
        let listing = self.containers.values().cloned().collect();
        self.observed
            .apply_listing(listing, self.now, self.wall_ms());
    }

    fn acknowledge(&mut self) {
        let seq = self.reports.last().map_or(0, |report| report.seq);
        let mut stopped = self.reporter.acknowledge(seq);
        // To simplify the model, ended tasks count as acknowledged even if they are not reported yet.
        let ended = self.observed.tasks().filter(|(_, task)| task.ended);
        stopped.extend(ended.map(|(id, _)| *id));
        for id in stopped {
            self.observed.acknowledge(id);
        }
    }

    fn exit(&mut self, key: &ContainerKey, code: i32) {
        let at_ms = self.wall_ms();
        if let Some(found) = self
            .containers
            .get_mut(key)
            .filter(|found| found.state == ListedState::Running)
        {
            found.state = ListedState::Exited(Exit {
                code: Some(code),
                reason: String::new(),
                never_started: false,
                started_ms: None,
                at_ms,
                last_output: String::new(),
            });
        }
    }

    /// Runs one turn of the agent's loop: settles, plans, begins the actions and reports. Returns the actions.
    fn turn(&mut self) -> Vec<Action> {
        let wall_ms = self.wall_ms();
        let touched = self.observed.settle(&mut self.assigned, self.now, wall_ms);
        let keep = Retention {
            wait: self.cleanup_wait,
            wall_ms,
        };
        let actions = plan(&self.assigned, &self.observed, &touched, self.now, keep);
        for action in &actions {
            self.begin(action);
        }
        let (assigned, observed) = (&self.assigned, &self.observed);
        let report = self.reporter.next(touched, |ids| match ids {
            Some(ids) => observed.summary_of(ids, assigned),
            None => observed.summary(assigned),
        });
        self.reports.extend(report);
        self.check_invariants();
        actions
    }

    fn begin(&mut self, action: &Action) {
        if let Action::Remove(key) = action {
            self.check_removal(key);
        }
        match action {
            Action::Start(spec) | Action::Restart(spec) => self.observed.starting(spec, self.now),
            Action::Forget(task) => self.observed.forget(*task),
            Action::Cancel(key) | Action::Stop(key) | Action::Kill(key) | Action::Remove(key) => {
                let container = self
                    .observed
                    .container_mut(key)
                    .expect("plan names what is seen");
                match action {
                    Action::Cancel(_) => container.cancelled = true,
                    Action::Stop(_) => container.signalled_at = Some(self.now),
                    Action::Kill(_) => container.killed_at = Some(self.now),
                    _ => container.is_being_removed = true,
                }
            }
        }
        if !matches!(action, Action::Forget(_) | Action::Cancel(_)) {
            self.in_flight.push(action.clone());
        }
    }

    fn finish(&mut self, is_good: bool) {
        if self.in_flight.is_empty() {
            return;
        }
        self.now += Duration::from_millis(1);
        match self.in_flight.remove(0) {
            Action::Start(spec) | Action::Restart(spec) => self.finish_start(&spec, is_good),
            Action::Kill(key) => self.exit(&key, 137),
            // A container may ignore the stop signal.
            Action::Stop(key) if is_good => self.exit(&key, 143),
            Action::Remove(key) => {
                self.containers.remove(&key);
                self.observed.removed(&key);
            }
            Action::Stop(_) | Action::Cancel(_) | Action::Forget(_) => {}
        }
    }

    fn finish_start(&mut self, spec: &ContainerSpec, is_good: bool) {
        let key = spec.tag.key.clone();
        let is_cancelled = self
            .observed
            .container_mut(&key)
            .is_some_and(|container| container.cancelled);
        let result = match (is_cancelled, is_good) {
            (true, _) => Err(StartError::Cancelled),
            (false, false) => Err(StartError::CannotPull("no".to_owned())),
            (false, true) => {
                if !self.containers.contains_key(&key) {
                    *self.made.entry(key.clone()).or_default() += 1;
                    let entry = ListedContainer {
                        tag: spec.tag.clone(),
                        runtime_id: key.to_string(),
                        state: ListedState::Running,
                        health: None,
                    };
                    self.containers.insert(key.clone(), entry);
                }
                Ok(Started {
                    runtime_id: key.to_string(),
                    ..Started::default()
                })
            }
        };
        let wall_ms = self.wall_ms();
        self.observed.start_ended(&key, result, self.now, wall_ms);
    }

    /// Checks that a container is removed only after its whole task has ended and the cleanup wait has passed.
    fn check_removal(&self, key: &ContainerKey) {
        let found = self.containers.iter().filter(|(k, _)| k.task == key.task);
        for (key, found) in found {
            match &found.state {
                ListedState::Running => panic!("{key} is to be removed while it runs"),
                ListedState::Created => {}
                ListedState::Exited(exit) => {
                    let kept_ms =
                        u64::try_from(self.wall_ms() - exit.at_ms).expect("it ended before now");
                    assert!(
                        Duration::from_millis(kept_ms) >= self.cleanup_wait,
                        "{key} is removed after {kept_ms} ms"
                    );
                }
            }
        }
    }

    /// Checks the invariants that must hold after every turn.
    fn check_invariants(&mut self) {
        let starting: Vec<_> = self
            .in_flight
            .iter()
            .filter_map(|action| match action {
                Action::Start(spec) => Some(&spec.tag.key),
                _ => None,
            })
            .collect();
        let distinct: BTreeSet<_> = starting.iter().collect();
        assert_eq!(
            starting.len(),
            distinct.len(),
            "one start at a time for one container"
        );
        for (id, now) in self.observed.summary(&self.assigned) {
            // A restarted agent does not report a task until it has received the assignment again.
            if self.assigned.task(&id).is_none() && !self.assigned.is_complete() {
                continue;
            }
            if let Some(before) = self.reported.get(&id) {
                assert!(
                    rank(&now.status) >= rank(&before.status),
                    "{before:?} went back to {now:?}"
                );
            }
            self.reported.insert(id, now);
        }
        self.check_exits_reported();
    }

    /// Checks that an exited container is always reported as STOPPED.
    fn check_exits_reported(&self) {
        let summary = self.observed.summary(&self.assigned);
        for (id, task) in self.observed.tasks() {
            let has_ended = |name: &String| {
                task.containers
                    .get(name)
                    .is_some_and(|container| container.exit().is_some())
            };
            let reported = summary
                .get(id)
                .into_iter()
                .flat_map(|reported| &reported.containers);
            for container in reported.filter(|reported| has_ended(&reported.name)) {
                assert_eq!(container.status, "STOPPED", "{id}");
            }
        }
    }

    /// Executes the planned actions without faults until no more are planned.
    fn converge(&mut self) {
        for _ in 0..ROUNDS {
            // Longer than any deadline that may be running.
            self.wait(Duration::from_secs(11));
            self.list();
            self.acknowledge();
            if self.turn().is_empty() && self.in_flight.is_empty() {
                return;
            }
            while !self.in_flight.is_empty() {
                self.finish(true);
            }
        }
        panic!("the agent did not converge in {ROUNDS} rounds");
    }
}

fn id(task: u8) -> TaskId {
    TaskId::parse(&format!("{task:032x}")).expect("32 digits")
}

fn key(task: u8, name: &usize) -> ContainerKey {
    ContainerKey {
        task: id(task),
        container: NAMES[*name].to_owned(),
    }
}

/// A cleanup wait that is zero, shorter than a typical run, or longer than any run.
fn cleanup_wait() -> impl Strategy<Value = u64> {
    prop_oneof![Just(0), 1..60_u64, Just(3 * 60 * 60)]
}

fn rank(status: &str) -> u8 {
    match status {
        "PENDING" => 0,
        "RUNNING" => 1,
        "STOPPED" => 2,
        other => panic!("unknown status: {other}"),
    }
}

proptest! {
    #[test]
    fn a_look_at_what_was_touched_shows_as_much_as_a_look_at_everything(wait_s in cleanup_wait(), steps in prop::collection::vec(step(), 0..60)) {
        let mut quick = World::new(wait_s);
        let mut thorough = World::new(wait_s);
        for step in &steps {
            quick.take(step);
            thorough.take(step);
            thorough.observed.touch_all(&thorough.assigned);
            prop_assert_eq!(quick.turn(), thorough.turn(), "asked after {:?}", step);
            prop_assert_eq!(quick.reports.last(), thorough.reports.last(), "reported after {:?}", step);
            let (seen, all) = (quick.observed.summary(&quick.assigned), thorough.observed.summary(&thorough.assigned));
            prop_assert_eq!(seen, all, "seen after {:?}", step);
        }
    }

    #[test]
    fn whatever_happens_nothing_is_made_twice_and_no_status_goes_back(wait_s in cleanup_wait(), steps in prop::collection::vec(step(), 0..60)) {
        let mut world = World::new(wait_s);
        for step in &steps {
            world.take(step);
            world.turn();
        }
        // A container may be created twice only if it vanished unreported and the agent that knew of it died.
        let has = |is_it: fn(&Step) -> bool| steps.iter().any(is_it);
        let is_traceless = has(|step| matches!(step, Step::Die)) && has(|step| matches!(step, Step::Vanish { .. }));
        for (key, times) in &world.made {
            prop_assert!(*times <= 1 || is_traceless, "{key} made {times} times");
        }
    }

    #[test]
    fn when_accidents_end_the_agent_comes_to_rest_with_what_is_wanted(wait_s in cleanup_wait(), steps in prop::collection::vec(step(), 0..60)) {
        let mut world = World::new(wait_s);
        for step in &steps {
            world.take(step);
            world.turn();
        }
        world.converge();
        for (id, task) in world.observed.tasks() {
            let phases: Vec<_> = task.containers.values().map(|container| &container.phase).collect();
            match &task.cause {
                None => prop_assert!(phases.iter().all(|phase| !matches!(phase, ContainerPhase::Starting)), "{id}: {phases:?}"),
                Some(_) => prop_assert!(phases.iter().all(|phase| matches!(phase, ContainerPhase::Exited(_))), "{id}: {phases:?}"),
            }
        }
        // Completed actions are not planned again, even if all tasks are reviewed.
        world.observed.touch_all(&world.assigned);
        prop_assert!(world.turn().is_empty());
        // Ended containers are gone once the cleanup wait has passed.
        world.now += world.cleanup_wait;
        world.converge();
        let lives = |id: &TaskId| world.observed.tasks().any(|(seen, task)| seen == id && !task.ended);
        let is_over = |id: &TaskId| world.assigned.task(id).is_none() && !lives(id);
        let must_be_gone = |key: &&ContainerKey| world.assigned.is_complete() && is_over(&key.task);
        prop_assert_eq!(world.containers.keys().find(must_be_gone), None);
    }

    #[test]
    fn a_stop_always_ends(ignores_stop in any::<bool>(), wait_s in cleanup_wait(), steps in prop::collection::vec(step(), 0..30)) {
        let mut world = World::new(wait_s);
        for step in &steps {
            world.take(step);
            world.turn();
        }
        for task in 0..TASKS {
            world.take(&Step::Assign { task, stop: true });
        }
        let began = world.now;
        while world.containers.values().any(|found| found.state == ListedState::Running) {
            world.turn();
            while !world.in_flight.is_empty() {
                world.finish(!ignores_stop);
            }
            world.list();
            world.wait(Duration::from_millis(500));
            prop_assert!(world.now < began + Duration::from_secs(60), "still running: {:?}", world.containers);
        }
    }
}
