//! Starts tasks where the leader placed them, stops them, ends them when their agent cannot, and deletes them after the retention period.

use std::collections::{BTreeMap, BTreeSet, btree_map};

use quorate_bugs::{Bug, is_seeded};

use super::Applier;
use super::network::{is_address_free, release_address, reserve_address};
use crate::balancing::{TaskTarget, rows};
use crate::command::{Change, ClientToken, NewContainer, NewTask, NewWaiting, Rejection, Reply};
use crate::ids::{InstanceId, ProviderName, TaskId};
use crate::migrate::ReplayRule;
use crate::state::health::{CONFIRMATION_CAPABILITY, is_checked};
use crate::state::{
    Confirmation, Container, ContainerStatus, DefinitionStatus, DesiredStatus, Health, Instance,
    Membership, Revision, StopCode, Task, TaskStatus, TokenRecord, WaitingTask,
};

/// Reorders the ids nondeterministically, for the seeded bug [`Bug::HashOrder`].
#[expect(clippy::disallowed_types, reason = "a bug seeded on purpose")]
fn in_hash_order(ids: &mut Vec<TaskId>) {
    let hashed: std::collections::HashSet<TaskId> = ids.drain(..).collect();
    ids.extend(hashed);
}

/// The origin of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// RunTask, StartTask.
    Caller,
    /// A service.
    Service,
    /// The cluster's queue of tasks that wait for capacity.
    Queue,
}

/// stoppedReason of tasks whose agent never confirmed that they ended.
pub(super) const UNCONFIRMED_REASON: &str = "Task told to stop; its agent did not confirm in time.";

impl Applier<'_> {
    pub(super) fn start_tasks(
        &mut self,
        token: Option<&ClientToken>,
        tasks: &[NewTask],
        waiting: &[NewWaiting],
    ) -> Result<Reply, Rejection> {
        if let Some(reply) = token.and_then(|token| self.known_token(token)) {
            return reply;
        }
        let instances = self.check_all(&tasks.iter().collect::<Vec<_>>(), Origin::Caller)?;
        let mut ids: Vec<TaskId> = tasks.iter().map(|task| task.id).collect();
        self.check_waiting(None, &ids, waiting)?;
        ids.extend(waiting.iter().map(|task| task.id));
        if is_seeded(Bug::HashOrder) {
            in_hash_order(&mut ids);
        }
        self.reserve_all(instances);
        for new in tasks {
            self.start(new, None, None);
        }
        for new in waiting {
            self.join_queue(new);
        }
        if let Some(ClientToken {
            cluster,
            token,
            fingerprint,
            missed,
        }) = token
        {
            let record = TokenRecord {
                fingerprint: *fingerprint,
                tasks: ids.clone(),
                missed: missed.clone(),
                at: self.now,
            };
            let token = (cluster.clone(), token.as_str().into());
            self.state.tokens.put(token, self.now, record);
        }
        Ok(Reply::Tasks(ids))
    }

    fn known_token(&self, token: &ClientToken) -> Option<Result<Reply, Rejection>> {
        let record = self.state.token(&token.cluster, &token.token)?;
        let tasks = record.tasks.clone();
        let is_same = record.fingerprint == token.fingerprint;
        Some(if is_same {
            Ok(Reply::Tasks(tasks))
        } else {
            Err(Rejection::TokenConflict { tasks })
        })
    }

    /// Validates all tasks before any is started, and returns copies of their instances with the resources reserved. Tasks of one
    /// command may share an instance. A caller cannot start tasks of an INACTIVE definition, but a service can.
    pub(super) fn check_all(
        &self,
        tasks: &[&NewTask],
        origin: Origin,
    ) -> Result<BTreeMap<InstanceId, Instance>, Rejection> {
        let mut view: BTreeMap<InstanceId, Instance> = BTreeMap::new();
        let mut ids = BTreeSet::new();
        for new in tasks {
            self.active_cluster(&new.cluster)?;
            let definition = self.state.definition(&new.definition);
            let definition =
                definition.ok_or_else(|| Rejection::DefinitionNotFound(new.definition.clone()))?;
            if origin == Origin::Caller && definition.status != DefinitionStatus::Active {
                return Err(Rejection::DefinitionInactive(new.definition.clone()));
            }
            self.check_attached(&new.cluster, new.provider.as_ref())?;
            let gone = || Rejection::NoLongerFits {
                task: new.id,
                instance: new.instance,
            };
            if let btree_map::Entry::Vacant(e) = view.entry(new.instance) {
                e.insert(
                    self.state
                        .instance(&new.instance)
                        .cloned()
                        .ok_or_else(gone)?,
                );
            }
            let is_tied_elsewhere = self.is_tied_elsewhere(new, &view);
            let instance = view.get_mut(&new.instance).expect("inserted above");
            let fits = instance.takes_tasks()
                && !is_tied_elsewhere
                && !self.is_volume_blocked(new)
                && (instance.cluster == new.cluster
                    || new.launch_type == ProviderName::FARGATE
                        && instance.cluster == self.state.fargate_host(&new.cluster))
                && has_room(instance, new);
            if !fits || !self.is_free_for(new, origin) || !ids.insert(new.id) {
                return Err(gone());
            }
            reserve(instance, new);
            self.tie_volumes(instance, new);
        }
        Ok(view)
    }

    /// Whether the id is unused, or belongs to the waiting task that `new` places.
    fn is_free_for(&self, new: &NewTask, origin: Origin) -> bool {
        let waiting = self.state.waiting_task(&new.id);
        let is_unknown = self.state.task(&new.id).is_none();
        is_unknown
            && match origin {
                Origin::Caller => waiting.is_none(),
                Origin::Service => {
                    waiting.is_none_or(|task| task.new.service.is_some() && waits_for(task, new))
                }
                Origin::Queue => {
                    waiting.is_some_and(|task| task.new.service.is_none() && waits_for(task, new))
                }
            }
    }

    /// Reserves one task's resources and volumes on its instance.
    pub(super) fn reserve_one(&mut self, new: &NewTask) {
        if let Some(mut instance) = self.state.instance(&new.instance).cloned() {
            reserve(&mut instance, new);
            self.tie_volumes(&mut instance, new);
            self.put_instance(instance);
        }
    }

    /// Stores the instances that [`Applier::check_all`] returned. Each instance is written once, however many tasks it receives.
    pub(super) fn reserve_all(&mut self, instances: BTreeMap<InstanceId, Instance>) {
        if is_seeded(Bug::NoReservation) {
            return;
        }
        for instance in instances.into_values() {
            self.touch(Change::Instance(instance.id));
            self.put_instance(instance);
        }
    }

    /// Starts a validated task whose resources are reserved. A task that was waiting keeps its creation time and its current tags.
    pub(super) fn start(
        &mut self,
        new: &NewTask,
        service: Option<Membership>,
        healthy_after_ms: Option<u64>,
    ) {
        let mut task = self.new_task(new, service);
        task.healthy_after_ms = healthy_after_ms;
        let is_confirmed = task.service.is_some() && !is_checked(&task);
        task.confirmation =
            (is_confirmed && self.confirms_tasks(task.instance)).then_some(Confirmation::Awaited);
        if let Some(waited) = self.state.waiting_task(&new.id) {
            task.created_at = waited.created_at;
            task.tags.clone_from(&waited.new.tags);
            task.version = waited.version() + 1;
            self.touch(Change::Waiting(new.id));
            self.state.remove_waiting(new.id);
        }
        self.touch(Change::Task {
            task: task.id,
            instance: task.instance,
        });
        self.put_task(task);
    }

    /// Whether the instance's agent reports that a task has run for `healthy-after`.
    pub(super) fn confirms_tasks(&self, id: InstanceId) -> bool {
        let can_confirm = |one: &Instance| one.attributes.contains_key(CONFIRMATION_CAPABILITY);
        self.state.follows(ReplayRule::Resilience)
            && self.state.instance(&id).is_some_and(can_confirm)
    }

    /// Whether a new task need not pass an implicit check: its deployment has completed, and no task that it may replace passes the
    /// check now. An application may have closed a side port, which must not hold up a drain.
    fn is_check_moot(&self, revision: &Revision, group: &str) -> bool {
        let state = &*self.state;
        let mut healths = state
            .live_tasks_of(&revision.service)
            .flat_map(Task::target_healths);
        state.is_migrated()
            && state
                .definition(&revision.spec.definition)
                .is_some_and(|it| it.features().profile.is_some())
            && state
                .service(&revision.service)
                .is_some_and(|it| it.completed == Some(revision.id))
            && rows::has_implicit_check(state, group)
            && !healths.any(|(other, health)| other == group && health.status == Health::Healthy)
    }

    fn new_task(&self, new: &NewTask, service: Option<Membership>) -> Task {
        let instance = self.state.instance(&new.instance);
        let instance = instance.expect("checked in check_all");
        let revision = service
            .as_ref()
            .and_then(|member| self.state.revision(member.deployment));
        let specs = revision.iter().flat_map(|one| &one.spec.balancing.targets);
        let targets = specs
            .filter(|one| rows::exists(self.state, &one.group))
            .map(|spec| {
                let mut target = TaskTarget::new(spec);
                target.spec.is_optional |=
                    revision.is_some_and(|it| self.is_check_moot(it, &spec.group));
                target
            })
            .collect();
        Task {
            id: new.id,
            // Share the instance's allocation of the cluster name, if the names are equal.
            cluster: if instance.cluster == new.cluster {
                &instance.cluster
            } else {
                &new.cluster
            }
            .clone(),
            definition: new.definition.clone(),
            instance: new.instance,
            incarnation: instance.incarnation,
            assigned_index: self.index,
            desired: DesiredStatus::Running,
            last: TaskStatus::Pending,
            version: 1,
            containers: new.containers.iter().map(new_container).collect(),
            reserved: new.reserved.clone(),
            group: new.group.clone(),
            started_by: new.started_by.clone(),
            overrides: new.overrides.clone(),
            tags: new.tags.clone(),
            launch_type: new.launch_type.clone(),
            provider: new.provider.clone(),
            enable_execute_command: new.enable_execute_command,
            stop_timeout_ms: new.stop_timeout_ms,
            created_at: self.now,
            started_at: None,
            pull_started_at: None,
            pull_stopped_at: None,
            stopping_at: None,
            execution_stopped_at: None,
            stopped_at: None,
            stop_code: None,
            stopped_reason: String::new(),
            service,
            healthy_at: None,
            protected_until: None,
            healthy_after_ms: None,
            network: new.network.clone(),
            targets,
            drain: None,
            hook_of: None,
            lost_at: None,
            suspected_at: None,
            confirmation: None,
            successor_pull: None,
            replica: new.replica,
            is_routed: false,
        }
    }

    /// Requests that a task stop. Like ECS's `StopTask`, this is idempotent in any status, and keeps the first reason.
    pub(super) fn stop_task(
        &mut self,
        id: TaskId,
        code: StopCode,
        reason: &str,
    ) -> Result<Reply, Rejection> {
        let Some(task) = self.state.task(&id) else {
            return self.stop_waiting(id, code, reason);
        };
        if self.is_unreachable(task) {
            self.end_task(id, code, reason);
        } else if task.desired == DesiredStatus::Running {
            let mut task = task.clone();
            task.lost_at = None;
            self.note_loss(&task);
            task.drain = self.drain_of(&task);
            task.desired = DesiredStatus::Stopped;
            task.stopping_at = task.stopping_at.or(Some(self.now));
            if task.stop_code.is_none() {
                task.stop_code = Some(code);
                reason.clone_into(&mut task.stopped_reason);
            }
            task.version += 1;
            self.touch(Change::Task {
                task: id,
                instance: task.instance,
            });
            self.put_task(task);
        }
        Ok(Reply::Tasks(vec![id]))
    }

    pub(super) fn expire_stops(&mut self, tasks: &[TaskId]) -> Result<Reply, Rejection> {
        for id in tasks {
            let is_stop_requested = self
                .state
                .task(id)
                .is_some_and(|task| task.must_stop() && task.holds_resources());
            if is_stop_requested {
                self.end_task(*id, StopCode::UserInitiated, UNCONFIRMED_REASON);
            }
        }
        Ok(Reply::Done)
    }

    pub(super) fn forget(&mut self, tasks: &[TaskId]) -> Result<Reply, Rejection> {
        for id in tasks {
            let stopped = self
                .state
                .task(id)
                .filter(|task| task.last == TaskStatus::Stopped);
            if let Some(instance) = stopped.map(|task| task.instance) {
                self.touch(Change::Task {
                    task: *id,
                    instance,
                });
                self.state.remove_task(*id);
            }
            self.forget_waiting(*id);
        }
        Ok(Reply::Done)
    }

    /// Marks a task as STOPPED without its agent. Containers whose end was never reported get the reason, but no exit code.
    pub(super) fn end_task(&mut self, id: TaskId, code: StopCode, reason: &str) {
        let mut task = self
            .state
            .task(&id)
            .cloned()
            .expect("the caller looked it up");
        for container in task
            .containers
            .iter_mut()
            .filter(|c| c.status != ContainerStatus::Stopped)
        {
            container.status = ContainerStatus::Stopped;
            reason.clone_into(&mut container.reason);
        }
        if task.stop_code.is_none() {
            task.stop_code = Some(code);
            reason.clone_into(&mut task.stopped_reason);
        }
        task.desired = DesiredStatus::Stopped;
        self.note_unconfirmed_stop(&task);
        self.mark_stopped(&mut task);
        self.touch(Change::Task {
            task: id,
            instance: task.instance,
        });
        self.put_task(task);
    }

    /// Sets the stop times and releases the task's resources. Every transition to STOPPED goes through this function.
    pub(super) fn mark_stopped(&mut self, task: &mut Task) {
        assert!(
            task.last.may_become(TaskStatus::Stopped),
            "{} is STOPPED already",
            task.id
        );
        self.note_end(task);
        self.end_hook(task);
        if let Some(home) = self.state.record_data_home(task) {
            self.state
                .table
                .transact(&home)
                .expect("the transaction expects nothing and refers to no row");
        }
        task.last = TaskStatus::Stopped;
        task.lost_at = None;
        task.version += 1;
        task.stopping_at = task.stopping_at.or(Some(self.now));
        task.execution_stopped_at = task.execution_stopped_at.or(Some(self.now));
        task.stopped_at = Some(self.now);
        let mut instance = self
            .state
            .instance(&task.instance)
            .cloned()
            .expect("a task's instance is never removed");
        release(&mut instance, task);
        self.note_volume_use(&mut instance, task);
        self.touch(Change::Instance(instance.id));
        let host = instance.cluster.clone();
        self.put_instance(instance);
        self.mark_queues_due(&host);
    }
}

/// Whether `task` is still waiting, and `new` has the cluster, definition and provider that it requested.
fn waits_for(task: &WaitingTask, new: &NewTask) -> bool {
    let demand = &task.new.wish;
    task.stopped.is_none()
        && task.new.cluster == new.cluster
        && demand.definition == new.definition
        && demand.named_provider() == new.provider.as_ref()
}

fn new_container(new: &NewContainer) -> Container {
    Container {
        id: new.id,
        name: new.name.clone(),
        image: new.image.clone(),
        essential: new.essential,
        status: ContainerStatus::Pending,
        cpu_units: new.cpu_units,
        memory_mib: new.memory_mib,
        memory_reservation_mib: new.memory_reservation_mib,
        runtime_id: String::new(),
        exit_code: None,
        reason: String::new(),
        image_digest: String::new(),
        bindings: new.bindings.clone(),
        health: new.has_health_check.then_some(Health::Unknown),
        last_output: String::new(),
    }
}

fn has_room(instance: &Instance, new: &NewTask) -> bool {
    let mut mine = BTreeSet::new();
    let mut is_free = |port| {
        let taken = instance.registered.ports.contains(port)
            || instance.reserved.ports.contains(port)
            || instance.is_listener_port(port);
        !taken && mine.insert(port)
    };
    instance.cpu_units_free() >= new.reserved.cpu_units
        && instance.memory_mib_free() >= new.reserved.memory_mib
        && instance.gpus_free() >= new.reserved.gpus
        && new.reserved.ports.iter().all(&mut is_free)
        && is_address_free(instance, new)
}

fn reserve(instance: &mut Instance, new: &NewTask) {
    instance.reserved.cpu_units += new.reserved.cpu_units;
    instance.reserved.memory_mib += new.reserved.memory_mib;
    instance.reserved.gpus += new.reserved.gpus;
    instance.reserved.ports.extend(&new.reserved.ports);
    reserve_address(instance, new);
    let dynamic =
        |port: &u16| (instance.dynamic_ports.first..=instance.dynamic_ports.last).contains(port);
    let last_dynamic = new
        .reserved
        .ports
        .iter()
        .map(|host| host.port)
        .rfind(dynamic);
    instance.dynamic_cursor = last_dynamic.unwrap_or(instance.dynamic_cursor);
    instance.change_count += 1;
}

fn release(instance: &mut Instance, task: &Task) {
    let held = &task.reserved;
    assert!(
        instance.reserved.cpu_units >= held.cpu_units
            && instance.reserved.memory_mib >= held.memory_mib
            && instance.reserved.gpus >= held.gpus
    );
    instance.reserved.cpu_units -= held.cpu_units;
    instance.reserved.memory_mib -= held.memory_mib;
    instance.reserved.gpus -= held.gpus;
    for port in &held.ports {
        let was_held = instance.reserved.ports.remove(port);
        assert!(
            was_held,
            "{} held {port:?}, {} did not know",
            task.id, instance.id
        );
    }
    release_address(instance, task);
    instance.is_overcommitted = instance.exceeds();
    instance.change_count += 1;
}
