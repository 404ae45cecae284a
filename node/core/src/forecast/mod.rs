//! Forecasts the effect of a change: applies it to a copy of the state and runs reconciliation there, with ideal agents, until nothing changes. The
//! scheduler is the real one; only time and agents are simulated.
//!
//! It assumes that tasks start, become healthy and stop as ordered; that there is no other change; and that a disconnected instance stays so, and is
//! given up after its timeout.

mod agents;
mod outcome;

use std::collections::BTreeSet;

use crate::apply;
use crate::command::{Change, Command, Entry, Item, Rejection};
use crate::ids::{ClusterName, InstanceId, ServiceKey, TaskId};
use crate::mint::IdGenerator;
use crate::reconcile::{Liveness, Policy, reconcile};
use crate::state::{Instance, InstanceStatus, State};
use crate::time::Millis;

pub use crate::reconcile::services::explain::missing;
pub use outcome::{Count, Short};

/// How long an agent takes to carry out an assignment.
const AGENT_MS: u64 = 1000;
/// The forecast ends after this long without a move. This exceeds the longest launch backoff (27 minutes).
const REST_MS: u64 = 30 * 60 * 1000;
/// The most points in time to simulate. A change of thousands of tasks needs a few hundred.
const TIME_STEPS_MAX: usize = 5000;
/// The most reconciliation rounds at one point in time. Each round takes up to 64 service steps.
const ROUNDS_MAX: usize = 1000;
/// The forecast is abandoned after this many moves.
const MOVES_MAX: usize = 10_000;

/// The predicted effect of a change.
#[derive(Clone, Debug)]
pub struct Forecast {
    /// The task starts, stops and losses, in order.
    pub moves: Vec<Move>,
    /// Services that end with fewer tasks than they want.
    pub short: Vec<Short>,
    /// The final task counts of the services that change or lack tasks.
    pub counts: Vec<Count>,
    /// Whether the simulation converged. It is `false` if a limit was reached first.
    pub is_at_rest: bool,
    /// The state in which it ends.
    pub state: State,
}

/// The predicted start, stop or loss of one task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// How long after the change.
    pub after_ms: u64,
    /// What happens.
    pub what: What,
    /// The task. A started task has a simulated id, which the real task will not have.
    pub task: TaskId,
    /// The task's instance.
    pub instance: InstanceId,
    /// The task's service, if any.
    pub service: Option<ServiceKey>,
}

/// What happens to a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum What {
    /// It is started.
    Start,
    /// It is stopped.
    Stop,
    /// It is given up with its instance.
    Lose,
}

impl What {
    /// Its name in responses.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Start => "START",
            Self::Stop => "STOP",
            Self::Lose => "LOSE",
        }
    }
}

/// Disconnects the cluster's instances that have an attribute with that value, so that reconciliation gives them up.
#[must_use]
pub fn loses(state: &State, cluster: &ClusterName, attribute: &str, value: &str) -> Vec<Command> {
    let live = state
        .instances_in(cluster)
        .filter(|instance| instance.status != InstanceStatus::Inactive);
    live.filter(|instance| instance.attribute(attribute) == Some(value))
        .map(|instance| Command::Disconnect {
            instance: instance.id,
            session: instance.session,
        })
        .collect()
}

/// Predicts the effect of applying `change` to `cluster` at `now`.
///
/// # Errors
/// If a command of the change is refused.
pub fn forecast(
    state: &State,
    cluster: &ClusterName,
    change: &[Command],
    policy: &Policy,
    now: Millis,
    mint: &mut IdGenerator,
) -> Result<Forecast, Rejection> {
    let now = now.max(state.now());
    let mut run = Run {
        state: state.clone(),
        cluster,
        policy,
        mint,
        began_at: now,
        now,
        moved_at: now,
        moves: Vec::new(),
        unreported: state.tasks().map(|task| task.id).collect(),
        agents_at: None,
        gone: change
            .iter()
            .filter_map(|command| match command {
                Command::Disconnect { instance, .. } => Some(*instance),
                _ => None,
            })
            .collect(),
    };
    for command in change {
        run.apply_locally(command)?;
    }
    let is_at_rest = run.run_until_stable();
    let (moves, state) = (run.moves, run.state);
    Ok(Forecast {
        short: outcome::short(&state, cluster),
        counts: outcome::counts(&state, cluster, &moves),
        moves,
        is_at_rest,
        state,
    })
}

/// A forecast that is under way.
struct Run<'a> {
    state: State,
    cluster: &'a ClusterName,
    policy: &'a Policy,
    mint: &'a mut IdGenerator,
    began_at: Millis,
    now: Millis,
    moved_at: Millis,
    moves: Vec<Move>,
    /// Tasks of which an agent may have something to report.
    unreported: BTreeSet<TaskId>,
    /// When the agents will send their next reports.
    agents_at: Option<Millis>,
    /// The instances that the change disconnects. The list is emptied after `lost-after`.
    gone: Vec<InstanceId>,
}

impl Run<'_> {
    /// Simulates until nothing moves. Returns `false` if a limit is reached first.
    fn run_until_stable(&mut self) -> bool {
        for _ in 0..TIME_STEPS_MAX {
            if !self.reconcile_all() || self.moves.len() >= MOVES_MAX {
                return false;
            }
            let next = self.next();
            let Some(at) = next.filter(|at| at.since_ms(self.moved_at) <= REST_MS) else {
                return true;
            };
            self.now = at;
            if self.agents_at.is_some_and(|due| due <= at) {
                self.agents_at = None;
                for report in agents::reports(&self.state, &self.unreported) {
                    self.apply_locally(&report)
                        .expect("made from the instance's own session");
                }
            }
        }
        false
    }

    /// Runs reconciliation until it has no more commands; false if it does not converge.
    fn reconcile_all(&mut self) -> bool {
        for _ in 0..ROUNDS_MAX {
            let liveness = self.liveness();
            let mut due_commands =
                reconcile(&self.state, &liveness, self.policy, self.now, self.mint);
            if due_commands.is_empty() {
                due_commands = self.give_up();
            }
            if due_commands.is_empty() {
                return true;
            }
            for command in due_commands {
                self.record(&command);
                // A stale step is rejected, and planned again in the next round.
                let _ = self.apply_locally(&command);
            }
        }
        false
    }

    /// Gives up the disconnected instances' tasks, as an operator would. Reconciliation keeps tasks when most instances are
    /// silent, but the forecast assumes that these instances are lost.
    fn give_up(&mut self) -> Vec<Command> {
        if self.now.since_ms(self.began_at) < self.policy.lost_after_ms {
            return Vec::new();
        }
        let (gone, state) = (std::mem::take(&mut self.gone), &self.state);
        gone.iter()
            .filter(|id| state.live_tasks_on(id).any(|task| task.lost_at.is_none()))
            .filter_map(|id| state.instance(id))
            .map(|one| Command::LoseInstance {
                instance: one.id,
                session: one.session,
            })
            .collect()
    }

    /// Builds liveness data in which connected instances are alive, and other instances have been silent since they disconnected.
    fn liveness(&self) -> Liveness {
        let live = || {
            let all = self.state.instances();
            all.filter(|one| one.status != InstanceStatus::Inactive)
        };
        if live().all(|one| one.connected) {
            return Liveness::default();
        }
        let silence = |one: &Instance| {
            if one.connected {
                0
            } else {
                self.now.since_ms(one.connection_changed_at)
            }
        };
        Liveness {
            office_ms: u64::MAX,
            silent_ms: live().map(|one| (one.id, silence(one))).collect(),
        }
    }

    /// When something may happen next.
    fn next(&mut self) -> Option<Millis> {
        let state = &self.state;
        self.unreported.retain(|id| agents::has_report(state, id));
        if self.unreported.is_empty() {
            self.agents_at = None;
        } else {
            self.agents_at.get_or_insert(self.now.plus_ms(AGENT_MS));
        }
        let due_at = state.services_due(Millis(u64::MAX)).next();
        let due_at = due_at.and_then(|service| service.look_at);
        let cut_off = state
            .instances()
            .filter(|one| one.status != InstanceStatus::Inactive && !one.connected)
            .filter(|one| state.live_tasks_on(&one.id).next().is_some());
        let given_up = cut_off.map(|one| {
            let since = one.connection_changed_at;
            since.plus_ms(self.policy.lost_after_ms)
        });
        // Tasks that are lost already, or kept because most instances are silent, have no further deadline.
        let given_up = given_up.filter(|at| *at > self.now);
        let next = given_up.chain(due_at).chain(self.agents_at).min();
        next.map(|at| at.max(self.now.plus_ms(1)))
    }

    fn apply_locally(&mut self, command: &Command) -> Result<(), Rejection> {
        let entry = Entry {
            at: self.now,
            items: vec![Item {
                request: self.mint.request(),
                command: command.clone(),
                by: None,
            }],
        };
        let index = self.state.applied_index() + 1;
        let mut applied = apply(&mut self.state, index, &entry);
        for change in &applied.changes {
            if let Change::Task { task, .. } = change {
                self.unreported.insert(*task);
            }
        }
        applied.outcomes.remove(0).map(drop)
    }

    /// Records the moves of a command, from the state before it.
    fn record(&mut self, command: &Command) {
        let mut moved = Vec::new();
        if let Command::StepService(step) = command
            && self
                .state
                .hosted_by(self.cluster)
                .contains(&step.key.cluster)
        {
            let service = Some(&step.key);
            let starts = step.start.iter().map(|start| &start.task);
            moved.extend(starts.map(|new| self.moved(What::Start, new.id, new.instance, service)));
            let stops = step
                .stop
                .iter()
                .filter_map(|stop| self.state.task(&stop.task))
                .filter(|task| task.lost_at.is_none());
            moved.extend(stops.map(|one| self.moved(What::Stop, one.id, one.instance, service)));
        }
        if let Command::LoseInstance { instance, .. } | Command::MarkTasksLost { instance, .. } =
            command
        {
            let lost = self
                .state
                .live_tasks_on(instance)
                .filter(|it| it.lost_at.is_none());
            let clusters = self.state.hosted_by(self.cluster);
            let lost = lost.filter(|task| clusters.contains(&task.cluster));
            moved.extend(lost.map(|task| {
                self.moved(What::Lose, task.id, *instance, task.service_key().as_ref())
            }));
        }
        if !moved.is_empty() {
            self.moved_at = self.now;
            self.moves.extend(moved);
        }
    }

    fn moved(
        &self,
        what: What,
        task: TaskId,
        instance: InstanceId,
        service: Option<&ServiceKey>,
    ) -> Move {
        Move {
            after_ms: self.now.since_ms(self.began_at),
            what,
            task,
            instance,
            service: service.cloned(),
        }
    }
}
