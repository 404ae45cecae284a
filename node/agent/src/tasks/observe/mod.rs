//! The actual state of this instance's tasks, built from runtime listings and the results of container starts. The state is
//! monotonic: a final exit, a stop cause and a status are never taken back.
//!
//! Work is proportional to what changed, not to the number of tasks. Every change marks its task as *touched*, and only touched
//! tasks are updated (`settle`), planned and reported. Tasks that have deadlines (starting, stopping or stopped) are touched on
//! every tick.

pub(crate) mod order;
mod restart;
mod settle;
mod summary;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::{Discriminant, discriminant};

use quorate_proto::agent as wire;
use tokio::time::Instant;

use crate::runtime::{
    ContainerKey, ContainerSpec, ContainerTag, Exit, Health, HealthStatus, ListedContainer,
    ListedState, Port, StartError, Started, TaskId,
};
use crate::tasks::assigned::Assigned;

/// Every task that has, or is about to have, containers here.
#[derive(Clone, Debug, Default)]
pub(crate) struct Observed {
    /// The current instance id. Containers with any other id belong to a former identity of this agent.
    pub(crate) instance_id: String,
    /// The sticky volumes on which the control plane has yet to decide.
    pub(crate) undecided: crate::machine::inspection::UndecidedVolumes,
    /// A leader has just sent its full set, so the next `settle` releases all held exits (see `restart`).
    pub(crate) has_fresh_leader: bool,
    /// The instance was removed from its cluster, so the tasks of services and the writers of sticky volumes stop.
    pub(crate) is_removed: bool,
    tasks: BTreeMap<TaskId, ObservedTask>,
    /// Tasks that may have changed since the last `settle`.
    touched: BTreeSet<TaskId>,
}

/// The observed state of one task.
#[derive(Clone, Debug, Default)]
pub(crate) struct ObservedTask {
    /// The values are boxed because a `BTreeMap` allocates room for eleven at once, and most tasks have one container.
    pub(crate) containers: BTreeMap<String, Box<ObservedContainer>>,
    /// Why the task must stop. Only the first cause is kept.
    pub(crate) cause: Option<StopCause>,
    /// All of its containers have been started.
    pub(crate) ran: bool,
    /// The task was confirmed to be running after its assignment's `confirm_after` time.
    pub(crate) is_steady: bool,
    /// The task's status is STOPPED.
    pub(crate) ended: bool,
    /// The control plane has committed the STOPPED status, or has dropped the task.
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
pub(crate) enum StopCause {
    /// The control plane requested the stop, and records the reason itself.
    Requested,
    /// The task is no longer assigned to this instance.
    GivenUp,
    EssentialExited,
    FailedToStart(String),
    Rebooted,
}

/// The observed state of one container.
#[derive(Clone, Debug)]
pub(crate) struct ObservedContainer {
    pub(crate) tag: ContainerTag,
    /// `None` while the container is being created, or if the runtime has nothing to remove.
    pub(crate) runtime_id: Option<String>,
    pub(crate) phase: ContainerPhase,
    /// The container's start was cancelled because its task is stopping.
    pub(crate) cancelled: bool,
    pub(crate) signalled_at: Option<Instant>,
    pub(crate) killed_at: Option<Instant>,
    pub(crate) is_being_removed: bool,
    /// The last health seen while the container ran; `None` without a health check.
    pub(crate) health: Option<Health>,
    /// The container is recorded as exited but is running, because the engine completed an earlier agent's start request late.
    /// The agent stops the container without reporting it.
    pub(crate) runs_after_exit: bool,
    /// Set while the exit is held back. The container restarts at this time, unless a leader responds first.
    restart_at: Option<Instant>,
    /// A leader has answered, so its exit is not held back again.
    is_exit_final: bool,
    image_digest: String,
    /// When this record was last known to change. Listings that began earlier are stale for this container.
    changed_at: Instant,
}

/// A container's lifecycle phase.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ContainerPhase {
    /// The image is being pulled, or the container is being created.
    Starting,
    Created,
    Running,
    /// The container exited and will restart unless its task is stopping, because of its restart policy or because no leader responds.
    AwaitingRestart(Exit),
    Exited(Exit),
}

impl ObservedContainer {
    fn new(tag: ContainerTag, phase: ContainerPhase, now: Instant) -> Box<Self> {
        Box::new(Self {
            tag,
            runtime_id: None,
            phase,
            cancelled: false,
            signalled_at: None,
            killed_at: None,
            is_being_removed: false,
            health: None,
            runs_after_exit: false,
            restart_at: None,
            is_exit_final: false,
            image_digest: String::new(),
            changed_at: now,
        })
    }

    /// The exit, if it has ended.
    pub(crate) fn exit(&self) -> Option<&Exit> {
        match &self.phase {
            ContainerPhase::Exited(exit) => Some(exit),
            ContainerPhase::Starting
            | ContainerPhase::Created
            | ContainerPhase::Running
            | ContainerPhase::AwaitingRestart(_) => None,
        }
    }

    /// Whether the container still holds its ports, GPUs and volumes.
    fn is_holding(&self) -> bool {
        self.exit().is_none() || self.runs_after_exit
    }

    /// The fields that a listing can change and that affect decisions, except the runtime id. Used to detect changes.
    fn change_key(&self) -> (Discriminant<ContainerPhase>, bool, bool, HealthStatus) {
        let phase = discriminant(&self.phase);
        let health = self.health_status();
        (phase, self.is_being_removed, self.runs_after_exit, health)
    }

    /// Records that the runtime no longer lists the container. Returns whether that is a change.
    fn mark_lost(&mut self, wall_ms: i64) -> bool {
        if self.runtime_id.is_none() && !self.is_holding() {
            return false;
        }
        self.runtime_id = None;
        self.runs_after_exit = false;
        if self.exit().is_none() {
            self.phase = ContainerPhase::Exited(lost(wall_ms));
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
            ContainerPhase::Running | ContainerPhase::AwaitingRestart(_) => true,
            ContainerPhase::Exited(exit) => !exit.never_started,
            ContainerPhase::Starting | ContainerPhase::Created => false,
        }
    }
}

impl ObservedTask {
    /// Iterates over the task's containers in name order.
    fn each(&self) -> impl Iterator<Item = &ObservedContainer> {
        self.containers.values().map(Box::as_ref)
    }

    /// Whether the task belongs to a former identity of this agent, whose current id is `instance_id`.
    fn is_former(&self, instance_id: &str) -> bool {
        self.each()
            .any(|container| container.tag.instance_id != instance_id)
    }

    /// Whether the task must stop when its instance is removed. Other tasks run to completion, as in ECS.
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

    /// The highest fencing index among the task's containers.
    pub(crate) fn fencing(&self) -> u64 {
        self.each()
            .map(|container| container.tag.fencing)
            .max()
            .unwrap_or(0)
    }

    /// The latest exit time of the task's remaining containers, by the runtime's clock; `None` if none of them ever ran.
    pub(crate) fn finished_ms(&self) -> Option<i64> {
        let left = self
            .each()
            .filter(|container| container.runtime_id.is_some());
        left.filter_map(ObservedContainer::exit)
            .filter(|exit| !exit.never_started)
            .map(|exit| exit.at_ms)
            .max()
    }

    /// Whether all containers have started. A nonessential container that failed to start is ignored.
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
    /// The empty state before the first listing.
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

    /// Iterates over the observed tasks whose ids are in `ids`.
    pub(crate) fn among<'a>(
        &'a self,
        ids: &'a BTreeSet<TaskId>,
    ) -> impl Iterator<Item = (&'a TaskId, &'a ObservedTask)> {
        ids.iter()
            .filter_map(move |id| self.tasks.get_key_value(id))
    }

    /// Marks `tasks` for processing in the next turn.
    pub(crate) fn touch(&mut self, tasks: BTreeSet<TaskId>) {
        self.touched.extend(tasks);
    }

    /// Marks all tasks for processing, for example in the periodic review or after the instance id has changed.
    pub(crate) fn touch_all(&mut self, assigned: &Assigned) {
        let assigned = assigned.tasks().map(|(id, _)| id);
        self.touched
            .extend(self.tasks.keys().chain(assigned).cloned());
    }

    /// Marks the tasks that have deadlines: those that are stopping, stopped, or waiting to start or restart.
    pub(crate) fn touch_tasks_with_deadlines(&mut self) {
        let ending = self
            .tasks
            .iter()
            .filter(|(_, task)| task.cause.is_some() || !task.ran || task.awaits_restart());
        self.touched.extend(ending.map(|(id, _)| *id));
    }

    /// Whether the task has ended and needs no more reports. Its containers remain only so that their logs can be read.
    pub(crate) fn is_settled(&self, id: &TaskId, task: &ObservedTask, assigned: &Assigned) -> bool {
        let is_known_to_have_ended =
            task.acknowledged && assigned.is_complete() && assigned.task(id).is_none();
        task.ended && (is_known_to_have_ended || task.is_former(&self.instance_id))
    }

    /// Applies a runtime listing that began at `began`. Unknown containers are adopted, and missing containers are marked as
    /// lost. Returns the containers whose health changed.
    pub(crate) fn apply_listing(
        &mut self,
        listing: Vec<ListedContainer>,
        began: Instant,
        wall_ms: i64,
    ) -> Vec<ContainerKey> {
        let mut listed = BTreeSet::new();
        let mut changed = Vec::new();
        for entry in listing {
            let key = entry.tag.key.clone();
            if self.apply_entry(entry, began) {
                changed.push(key.clone());
            }
            listed.insert(key);
        }
        for (id, task) in &mut self.tasks {
            for container in task.containers.values_mut() {
                let is_known_better =
                    container.phase == ContainerPhase::Starting || container.changed_at >= began;
                if is_known_better || listed.contains(&container.tag.key) {
                    continue;
                }
                if container.mark_lost(wall_ms) {
                    self.touched.insert(*id);
                }
            }
        }
        changed
    }

    /// Applies one entry of a listing. Returns whether the container's health changed.
    fn apply_entry(&mut self, entry: ListedContainer, began: Instant) -> bool {
        let gpus = entry.tag.gpus.clone();
        let task = self.tasks.entry(entry.tag.key.task).or_default();
        let container = task
            .containers
            .entry(entry.tag.key.container.clone())
            .or_insert_with(|| {
                let before = began
                    .checked_sub(std::time::Duration::from_nanos(1))
                    .unwrap_or(began);
                ObservedContainer::new(entry.tag, ContainerPhase::Created, before)
            });
        if container.phase == ContainerPhase::Starting || container.changed_at >= began {
            return false;
        }
        let is_same = container.runtime_id.as_ref() == Some(&entry.runtime_id);
        let (change_key, health) = (container.change_key(), container.health_status());
        // An earlier agent may have created the container with other GPUs than this agent has chosen since.
        container.tag.gpus = gpus;
        container.runtime_id = Some(entry.runtime_id);
        container.is_being_removed = false;
        container.runs_after_exit =
            container.exit().is_some() && entry.state == ListedState::Running;
        match (&container.phase, entry.state) {
            (ContainerPhase::Created, ListedState::Running) => {
                container.phase = ContainerPhase::Running;
            }
            (ContainerPhase::Created | ContainerPhase::Running, ListedState::Exited(exit)) => {
                let restarts = container
                    .tag
                    .restart_policy
                    .as_ref()
                    .is_some_and(|policy| exit.is_restarted_by(policy));
                container.phase = if restarts {
                    ContainerPhase::AwaitingRestart(exit)
                } else {
                    ContainerPhase::Exited(exit)
                };
            }
            // An agent that died had asked for the restart.
            (ContainerPhase::AwaitingRestart(_), ListedState::Running) => {
                container.phase = ContainerPhase::Running;
            }
            (
                ContainerPhase::Exited(_)
                | ContainerPhase::Starting
                | ContainerPhase::AwaitingRestart(_),
                _,
            )
            | (_, ListedState::Created | ListedState::Running) => {}
        }
        // An exited container keeps the last health that was seen.
        if container.phase == ContainerPhase::Running {
            container.health = entry.health;
            container.restart_at = None;
            task.rebooted.remove(&container.tag.key.container);
        }
        if !is_same || change_key != container.change_key() {
            self.touched.insert(container.tag.key.task);
        }
        health != container.health_status()
    }

    /// Records that a container start has begun.
    pub(crate) fn starting(&mut self, spec: &ContainerSpec, now: Instant) {
        self.touched.insert(spec.tag.key.task);
        let task = self.tasks.entry(spec.tag.key.task).or_default();
        let fresh = ObservedContainer::new(spec.tag.clone(), ContainerPhase::Starting, now);
        task.containers
            .insert(spec.tag.key.container.clone(), fresh);
    }

    /// Records the result of a container start.
    pub(crate) fn start_ended(
        &mut self,
        key: &ContainerKey,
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
                container.phase = ContainerPhase::Running;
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
            Err(error) => container.phase = ContainerPhase::Exited(never_started(&error, wall_ms)),
        }
    }

    /// The container with `key`, if there is one.
    pub(crate) fn container(&self, key: &ContainerKey) -> Option<&ObservedContainer> {
        let task = self.tasks.get(&key.task)?;
        task.containers.get(&key.container).map(Box::as_ref)
    }

    /// Returns the container with `key` for modification, and marks its task as touched.
    pub(crate) fn container_mut(&mut self, key: &ContainerKey) -> Option<&mut ObservedContainer> {
        let task = self.tasks.get_mut(&key.task)?;
        self.touched.insert(key.task);
        task.containers.get_mut(&key.container).map(Box::as_mut)
    }

    /// Records that the runtime has removed a container.
    pub(crate) fn removed(&mut self, key: &ContainerKey) {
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

    /// Drops a task whose containers are all removed. If the task is still assigned, it is treated as new.
    pub(crate) fn forget(&mut self, id: TaskId) {
        self.tasks.remove(&id);
        self.touched.insert(id);
    }

    /// The status reports of all tasks, except tasks that need no more reports or belong to a former identity.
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
        let reported = tasks.filter(|(id, task)| {
            !task.is_former(&self.instance_id) && !self.is_settled(id, task, assigned)
        });
        reported
            .map(|(id, task)| (*id, summary::summarise(id, assigned.task(id), task)))
            .collect()
    }

    /// The containers that still hold ports, GPUs or volumes.
    pub(crate) fn holders(&self) -> impl Iterator<Item = &ObservedContainer> {
        self.tasks
            .values()
            .flat_map(ObservedTask::each)
            .filter(|container| container.is_holding())
    }

    /// The host ports that the task's containers hold.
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
