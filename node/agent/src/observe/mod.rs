//! What is here: the agent's picture of its containers, fed by what a runtime lists and by how started work ends, and what the
//! picture amounts to as ECS's statuses. Everything here only goes forward: an exit, a cause and a status are set once.
//!
//! An event costs what it changes, however many tasks are here: whatever changes a task touches it, and only touched tasks are settled,
//! planned for and reported. Time alone changes only those that are to end or have ended: these, and tasks that are still starting, are touched with every tick.

pub(crate) mod order;
mod restart;
mod settle;
mod summary;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::{Discriminant, discriminant};

use quorate_proto::agent as wire;
use tokio::time::Instant;

use crate::assigned::Assigned;
use crate::runtime::{
    ContainerSpec, Exit, Health, HealthStatus, Key, Port, Seen, Sighting, StartError, Started, Tag,
    TaskId,
};

/// Every task that has, or is about to have, containers here.
#[derive(Clone, Debug, Default)]
pub(crate) struct Observed {
    /// Containers of any other instance are of an identity this agent gave up.
    pub(crate) instance_id: String,
    /// The sticky volumes on which the control plane has yet to decide.
    pub(crate) undecided: crate::inspection::UndecidedVolumes,
    /// A leader has just sent its full set, so the next settling holds no exit back.
    pub(crate) has_fresh_leader: bool,
    /// The instance was removed from its cluster, so the tasks of services and the writers of sticky volumes stop.
    pub(crate) is_removed: bool,
    tasks: BTreeMap<TaskId, ObservedTask>,
    /// Tasks that may be other than when they were settled last.
    touched: BTreeSet<TaskId>,
}

/// One task as it is here.
#[derive(Clone, Debug, Default)]
pub(crate) struct ObservedTask {
    /// Boxed: a map has room for eleven from the first on, and most tasks have one.
    pub(crate) containers: BTreeMap<String, Box<ObservedContainer>>,
    /// Why it must not run, the first of all causes.
    pub(crate) cause: Option<Cause>,
    /// All of its containers have been started.
    pub(crate) ran: bool,
    /// It was seen to run after the time that its assignment names.
    pub(crate) is_steady: bool,
    /// It is STOPPED.
    pub(crate) ended: bool,
    /// The control plane has committed that it is STOPPED, or counts on nothing of it any more.
    acknowledged: bool,
    /// The containers that a reboot has ended, and that have not run since.
    rebooted: BTreeSet<String>,
    /// By container, how often in a row its exit was held back.
    restarts: BTreeMap<String, usize>,
    pull_started_ms: i64,
    pull_stopped_ms: i64,
}

/// Why a task must not run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The control plane wants it stopped; it knows its own reason.
    Requested,
    /// No assignment names it any more.
    GivenUp,
    EssentialExited,
    FailedToStart(String),
    Rebooted,
}

/// One container as it is here.
#[derive(Clone, Debug)]
pub(crate) struct ObservedContainer {
    pub(crate) tag: Tag,
    /// Absent while it is being made, and where there is nothing to remove.
    pub(crate) runtime_id: Option<String>,
    pub(crate) phase: Phase,
    /// The task was stopped while this one was being made, and the work was told so.
    pub(crate) cancelled: bool,
    pub(crate) signalled_at: Option<Instant>,
    pub(crate) killed_at: Option<Instant>,
    pub(crate) is_being_removed: bool,
    /// How well it was when it was last seen to run; absent where nothing is checked.
    pub(crate) health: Option<Health>,
    /// It runs, though it is over for us: the engine came to a start that an agent of before had asked for. Nobody is told; it is stopped.
    pub(crate) runs_on: bool,
    /// Set while its exit is held back: when it is restarted, unless a leader answers first.
    restart_at: Option<Instant>,
    /// A leader has answered, so its exit is not held back again.
    is_exit_final: bool,
    image_digest: String,
    /// A listing begun before this knows less than we do.
    changed_at: Instant,
}

/// How far a container is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Its image is being pulled, or it is being made.
    Starting,
    Created,
    Running,
    /// It ended, and is started again unless the task is stopping: by its restart policy, or because no leader answers.
    AwaitingRestart(Exit),
    Exited(Exit),
}

impl ObservedContainer {
    fn new(tag: Tag, phase: Phase, now: Instant) -> Box<Self> {
        Box::new(Self {
            tag,
            runtime_id: None,
            phase,
            cancelled: false,
            signalled_at: None,
            killed_at: None,
            is_being_removed: false,
            health: None,
            runs_on: false,
            restart_at: None,
            is_exit_final: false,
            image_digest: String::new(),
            changed_at: now,
        })
    }

    /// The exit, if it has ended.
    pub(crate) fn exit(&self) -> Option<&Exit> {
        match &self.phase {
            Phase::Exited(exit) => Some(exit),
            Phase::Starting | Phase::Created | Phase::Running | Phase::AwaitingRestart(_) => None,
        }
    }

    /// True while it has what it was given of this machine. An ended one has nothing.
    fn is_holding(&self) -> bool {
        self.exit().is_none() || self.runs_on
    }

    /// All that a listing may change and others go by, but for its id.
    fn signs(&self) -> (Discriminant<Phase>, bool, bool, HealthStatus) {
        let phase = discriminant(&self.phase);
        let health = self.health_status();
        (phase, self.is_being_removed, self.runs_on, health)
    }

    /// It is no longer here. True if that is news.
    fn vanish(&mut self, wall_ms: i64) -> bool {
        if self.runtime_id.is_none() && !self.is_holding() {
            return false;
        }
        self.runtime_id = None;
        self.runs_on = false;
        if self.exit().is_none() {
            self.phase = Phase::Exited(lost(wall_ms));
        }
        true
    }

    fn health_status(&self) -> HealthStatus {
        self.health
            .as_ref()
            .map(|health| health.status)
            .unwrap_or_default()
    }

    fn has_been_started(&self) -> bool {
        match &self.phase {
            Phase::Running | Phase::AwaitingRestart(_) => true,
            Phase::Exited(exit) => !exit.never_started,
            Phase::Starting | Phase::Created => false,
        }
    }
}

impl ObservedTask {
    /// Its containers, by name.
    fn each(&self) -> impl Iterator<Item = &ObservedContainer> {
        self.containers.values().map(Box::as_ref)
    }

    /// True for a task of an identity that the agent of `instance_id` gave up.
    fn is_former(&self, instance_id: &str) -> bool {
        self.each()
            .any(|container| container.tag.instance_id != instance_id)
    }

    /// Whether it must not run on as an orphan when its instance is removed. Other tasks run to their end, as in ECS.
    pub(crate) fn stops_on_removal(&self) -> bool {
        self.each()
            .any(|it| !it.tag.service.is_empty() || !it.tag.sticky_volumes.is_empty())
    }

    /// ECS's `lastStatus`.
    pub(crate) fn status(&self) -> &'static str {
        match (self.ended, self.ran) {
            (true, _) => "STOPPED",
            (false, true) => "RUNNING",
            (false, false) => "PENDING",
        }
    }

    /// When its first pull began and its last one ended, in Unix milliseconds; 0 if there was none.
    pub(crate) fn pull_ms(&self) -> (i64, i64) {
        (self.pull_started_ms, self.pull_stopped_ms)
    }

    /// The newest assignment any of its containers came from.
    pub(crate) fn fencing(&self) -> u64 {
        self.each()
            .map(|container| container.tag.fencing)
            .max()
            .unwrap_or(0)
    }

    /// When the last of what is left of it ended, by the runtime's own clock; absent if nothing is left that ever ran.
    pub(crate) fn finished_ms(&self) -> Option<i64> {
        let left = self
            .each()
            .filter(|container| container.runtime_id.is_some());
        left.filter_map(ObservedContainer::exit)
            .filter(|exit| !exit.never_started)
            .map(|exit| exit.at_ms)
            .max()
    }

    /// Whether all is started that can be. What is not essential and could not be started holds nobody up.
    fn has_come_up(&self) -> bool {
        let is_up = |container: &ObservedContainer| {
            container.has_been_started() || !container.tag.essential && container.exit().is_some()
        };
        self.each().all(is_up) && self.each().any(ObservedContainer::has_been_started)
    }

    fn essential_exit(&self) -> Option<&Exit> {
        self.each()
            .filter(|container| container.tag.essential)
            .find_map(ObservedContainer::exit)
    }

    fn has_only_exits(&self) -> bool {
        self.each().all(|container| container.exit().is_some())
    }
}

impl Observed {
    /// The picture of an agent that has not looked yet.
    pub(crate) fn new(instance_id: String) -> Self {
        Self {
            instance_id,
            ..Self::default()
        }
    }

    /// All tasks by id.
    pub(crate) fn tasks(&self) -> impl Iterator<Item = (&TaskId, &ObservedTask)> {
        self.tasks.iter()
    }

    /// The task, if it is here.
    pub(crate) fn task(&self, id: &TaskId) -> Option<&ObservedTask> {
        self.tasks.get(id)
    }

    /// Those of the tasks `ids` that are here.
    pub(crate) fn among<'a>(
        &'a self,
        ids: &'a BTreeSet<TaskId>,
    ) -> impl Iterator<Item = (&'a TaskId, &'a ObservedTask)> {
        ids.iter()
            .filter_map(move |id| self.tasks.get_key_value(id))
    }

    /// These tasks have to be gone through once more.
    pub(crate) fn touch(&mut self, tasks: BTreeSet<TaskId>) {
        self.touched.extend(tasks);
    }

    /// Every task may be other than when it was settled last: time has passed, or the agent is another instance now.
    pub(crate) fn touch_all(&mut self, assigned: &Assigned) {
        let assigned = assigned.tasks().map(|(id, _)| id);
        self.touched
            .extend(self.tasks.keys().chain(assigned).cloned());
    }

    /// The same of those that are to end, or have ended: they have deadlines, and so have those that wait to start.
    pub(crate) fn touch_ending(&mut self) {
        let ending = self
            .tasks
            .iter()
            .filter(|(_, task)| task.cause.is_some() || !task.ran || task.awaits_restart());
        self.touched.extend(ending.map(|(id, _)| *id));
    }

    /// True for a task that is over here and for the control plane: what is left of it is there only to be read.
    pub(crate) fn is_settled(&self, id: &TaskId, task: &ObservedTask, assigned: &Assigned) -> bool {
        let is_known_to_have_ended =
            task.acknowledged && assigned.is_complete() && assigned.task(id).is_none();
        task.ended && (is_known_to_have_ended || task.is_former(&self.instance_id))
    }

    /// Takes what the runtime listed in a call begun at `began`: unknown containers are adopted, missing ones are lost.
    /// Says whose health is another than before.
    pub(crate) fn absorb(
        &mut self,
        listing: Vec<Sighting>,
        began: Instant,
        wall_ms: i64,
    ) -> Vec<Key> {
        let mut listed = BTreeSet::new();
        let mut changed = Vec::new();
        for sighting in listing {
            let key = sighting.tag.key.clone();
            if self.absorb_one(sighting, began) {
                changed.push(key.clone());
            }
            listed.insert(key);
        }
        for (id, task) in &mut self.tasks {
            for container in task.containers.values_mut() {
                let is_known_better =
                    container.phase == Phase::Starting || container.changed_at >= began;
                if is_known_better || listed.contains(&container.tag.key) {
                    continue;
                }
                if container.vanish(wall_ms) {
                    self.touched.insert(*id);
                }
            }
        }
        changed
    }

    /// True if its health is another than before.
    fn absorb_one(&mut self, sighting: Sighting, began: Instant) -> bool {
        let gpus = sighting.tag.gpus.clone();
        let task = self.tasks.entry(sighting.tag.key.task).or_default();
        let container = task
            .containers
            .entry(sighting.tag.key.container.clone())
            .or_insert_with(|| {
                let before = began
                    .checked_sub(std::time::Duration::from_nanos(1))
                    .unwrap_or(began);
                ObservedContainer::new(sighting.tag, Phase::Created, before)
            });
        if container.phase == Phase::Starting || container.changed_at >= began {
            return false;
        }
        let is_same = container.runtime_id.as_ref() == Some(&sighting.runtime_id);
        let (signs, health) = (container.signs(), container.health_status());
        // An agent of before may have had it made with others than this one chose meanwhile.
        container.tag.gpus = gpus;
        container.runtime_id = Some(sighting.runtime_id);
        container.is_being_removed = false;
        container.runs_on = container.exit().is_some() && sighting.state == Seen::Running;
        match (&container.phase, sighting.state) {
            (Phase::Created, Seen::Running) => container.phase = Phase::Running,
            (Phase::Created | Phase::Running, Seen::Exited(exit)) => {
                let restarts = container
                    .tag
                    .restart_policy
                    .as_ref()
                    .is_some_and(|policy| policy.restarts(&exit));
                container.phase = if restarts {
                    Phase::AwaitingRestart(exit)
                } else {
                    Phase::Exited(exit)
                };
            }
            // An agent that died had asked for the restart.
            (Phase::AwaitingRestart(_), Seen::Running) => container.phase = Phase::Running,
            (Phase::Exited(_) | Phase::Starting | Phase::AwaitingRestart(_), _)
            | (_, Seen::Created | Seen::Running) => {}
        }
        // Of what has ended, the last that was seen says how well it was.
        if container.phase == Phase::Running {
            container.health = sighting.health;
            container.restart_at = None;
            task.rebooted.remove(&container.tag.key.container);
        }
        if !is_same || signs != container.signs() {
            self.touched.insert(container.tag.key.task);
        }
        health != container.health_status()
    }

    /// A container is being started.
    pub(crate) fn starting(&mut self, spec: &ContainerSpec, now: Instant) {
        self.touched.insert(spec.tag.key.task);
        let task = self.tasks.entry(spec.tag.key.task).or_default();
        let fresh = ObservedContainer::new(spec.tag.clone(), Phase::Starting, now);
        task.containers
            .insert(spec.tag.key.container.clone(), fresh);
    }

    /// The start of a container ended.
    pub(crate) fn start_ended(
        &mut self,
        key: &Key,
        result: Result<Started, StartError>,
        now: Instant,
        wall_ms: i64,
    ) {
        self.touched.insert(key.task);
        let Some(task) = self.tasks.get_mut(&key.task) else {
            return;
        };
        let Some(container) = task.containers.get_mut(&key.container) else {
            return;
        };
        container.changed_at = now;
        match result {
            Ok(started) => {
                container.phase = Phase::Running;
                container.runtime_id = Some(started.runtime_id);
                task.rebooted.remove(&key.container);
                container.image_digest = started.image_digest;
                if let Some((from, to)) = started.pull_ms {
                    let earliest = if task.pull_started_ms == 0 {
                        from
                    } else {
                        task.pull_started_ms.min(from)
                    };
                    (task.pull_started_ms, task.pull_stopped_ms) =
                        (earliest, task.pull_stopped_ms.max(to));
                }
            }
            Err(error) => container.phase = Phase::Exited(never_started(&error, wall_ms)),
        }
    }

    /// The container with `key`, if there is one.
    pub(crate) fn container(&self, key: &Key) -> Option<&ObservedContainer> {
        let task = self.tasks.get(&key.task)?;
        task.containers.get(&key.container).map(Box::as_ref)
    }

    /// The container with `key`, to be changed.
    pub(crate) fn container_mut(&mut self, key: &Key) -> Option<&mut ObservedContainer> {
        let task = self.tasks.get_mut(&key.task)?;
        self.touched.insert(key.task);
        task.containers.get_mut(&key.container).map(Box::as_mut)
    }

    /// A container and what it left are gone.
    pub(crate) fn removed(&mut self, key: &Key) {
        if let Some(container) = self.container_mut(key) {
            container.runtime_id = None;
            container.is_being_removed = false;
        }
    }

    /// The runtime has confirmed that the task still runs.
    pub(crate) fn confirm(&mut self, id: TaskId) {
        if let Some(task) = self.tasks.get_mut(&id) {
            task.is_steady = true;
            self.touched.insert(id);
        }
    }

    /// The control plane has committed that the task is STOPPED.
    pub(crate) fn acknowledge(&mut self, id: TaskId) {
        if let Some(task) = self.tasks.get_mut(&id) {
            task.acknowledged = true;
            self.touched.insert(id);
        }
    }

    /// Nothing is left of the task. If it is assigned nevertheless, it begins anew.
    pub(crate) fn forget(&mut self, id: TaskId) {
        self.tasks.remove(&id);
        self.touched.insert(id);
    }

    /// What every task of this instance amounts to, in the words of the wire; of settled ones there is nothing more to say.
    pub(crate) fn summary(&self, assigned: &Assigned) -> BTreeMap<TaskId, wire::TaskObserved> {
        self.summarise(self.tasks(), assigned)
    }

    /// The part of the summary that is about the tasks `ids`.
    pub(crate) fn summary_of(
        &self,
        ids: &BTreeSet<TaskId>,
        assigned: &Assigned,
    ) -> BTreeMap<TaskId, wire::TaskObserved> {
        self.summarise(self.among(ids), assigned)
    }

    fn summarise<'a>(
        &self,
        tasks: impl Iterator<Item = (&'a TaskId, &'a ObservedTask)>,
        assigned: &Assigned,
    ) -> BTreeMap<TaskId, wire::TaskObserved> {
        let told = tasks.filter(|(id, task)| {
            !task.is_former(&self.instance_id) && !self.is_settled(id, task, assigned)
        });
        told.map(|(id, task)| (*id, summary::summarise(id, assigned.task(id), task)))
            .collect()
    }

    /// Containers that hold what they were given of this machine.
    pub(crate) fn holders(&self) -> impl Iterator<Item = &ObservedContainer> {
        self.tasks
            .values()
            .flat_map(ObservedTask::each)
            .filter(|container| container.is_holding())
    }

    /// Host ports that containers of the task hold, though others may find them taken.
    pub(crate) fn ports(&self, id: &TaskId) -> Vec<Port> {
        let containers = self.tasks.get(id).map(|task| task.containers.values());
        containers
            .into_iter()
            .flatten()
            .filter(|container| container.is_holding())
            .flat_map(|container| container.tag.ports.iter().cloned())
            .collect()
    }
}

fn never_started(error: &StartError, wall_ms: i64) -> Exit {
    Exit {
        code: None,
        reason: error.to_string(),
        never_started: true,
        started_ms: None,
        at_ms: wall_ms,
        last_output: String::new(),
    }
}

fn lost(wall_ms: i64) -> Exit {
    let reason = "ContainerNotFoundError: the container is no longer on the instance".to_owned();
    Exit {
        code: None,
        reason,
        never_started: false,
        started_ms: None,
        at_ms: wall_ms,
        last_output: String::new(),
    }
}
