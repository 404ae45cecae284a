//! The replicated state machine, which is the only writer of [`State`]. It is synchronous, deterministic and defined for every command.
//!
//! A command is either applied completely, or rejected without changing anything.
//!
//! Replicas of different releases must stay byte-identical. A text that this module writes into the state, such as a stop reason,
//! therefore cannot be reworded without a new [`StateVersion`].

mod access_keys;
mod attributes;
mod balance;
mod capacity;
mod clusters;
mod definitions;
mod emit;
mod exits;
mod impairment;
mod instances;
mod neighbours;
mod network;
mod nodes;
mod observe;
mod pauses;
mod proxies;
mod pulls;
mod replicas;
mod services;
mod settings;
mod steps;
mod tags;
mod task_sets;
mod tasks;
mod traffic;
mod volume_epochs;
mod volumes;
mod waiting;

use std::collections::BTreeSet;

use quorate_bugs::{Bug, is_seeded};

use crate::command::{Applied, Change, Command, Entry, Item, NewTask, Outcome, Rejection, Reply};
use crate::events::Event;
use crate::state::{NodeRecord, State};
use crate::time::Millis;

/// How long a request id is retained for deduplication. This is longer than any caller keeps retrying.
pub(crate) const REQUEST_KEPT_MS: u64 = 5 * 60 * 1000;
/// The most that one entry advances the retention clock. A leader's clock may jump ahead by hours while its callers are still retrying.
const RETENTION_ADVANCE_MAX_MS: u64 = 60_000;
/// How long a client token is retained. A day covers manual retries.
pub(crate) const TOKEN_KEPT_MS: u64 = 24 * 60 * 60 * 1000;
/// The most expired records that one entry removes from each table. This bounds the cost, and exceeds the number that an entry can add.
const EXPIRE_PER_ENTRY: usize = 1024;

/// Applies the log entry at `index`. Returns the outcome of each command and the resources that changed.
pub fn apply(state: &mut State, index: u64, entry: &Entry) -> Applied {
    begin(state, index, entry.at);
    let applied = Applier::of(state).apply_items(&entry.items);
    forget(state);
    applied
}

/// Applies an entry like [`apply`], but reports each command's effects separately, for the history.
pub fn apply_each(state: &mut State, index: u64, entry: &Entry) -> Vec<Applied> {
    begin(state, index, entry.at);
    let mut each = Vec::with_capacity(entry.items.len());
    for item in &entry.items {
        each.push(Applier::of(state).apply_items(std::slice::from_ref(item)));
    }
    forget(state);
    each
}

fn begin(state: &mut State, index: u64, at: Millis) {
    assert!(
        index > state.applied_index,
        "entry {index} after {}: the log is applied in order, once",
        state.applied_index
    );
    state.applied_index = index;
    let passed_ms = at.since_ms(state.now);
    state.now = state.now.max(at);
    state.retention_clock = state
        .retention_clock
        .plus_ms(passed_ms.min(RETENTION_ADVANCE_MAX_MS));
}

fn forget(state: &mut State) {
    let before = state.retention_clock.minus_ms(REQUEST_KEPT_MS);
    state.requests.forget(before, EXPIRE_PER_ENTRY);
    let before = state.now.minus_ms(TOKEN_KEPT_MS);
    state.tokens.forget(before, EXPIRE_PER_ENTRY);
    state.service_tokens.forget(before, EXPIRE_PER_ENTRY);
    state.past_task_sets.forget(before, EXPIRE_PER_ENTRY);
    state.table.expire(state.now, EXPIRE_PER_ENTRY);
}

/// Returns the original reply, if the item is a retry of a request that was already executed.
pub(crate) fn earlier_reply<'a>(state: &'a State, item: &Item) -> Option<&'a Reply> {
    let reply = needs_deduplication(&item.command).then(|| state.remembered(item.request))?;
    reply.filter(|_| !is_seeded(Bug::RequestsForgotten))
}

/// Starts tasks in a planning view. They were placed on that view, so they fit.
pub(crate) fn start_in_view(view: &mut State, tasks: &[NewTask]) {
    let mut applier = Applier::of(view);
    for new in tasks {
        applier.reserve_one(new);
        applier.start(new, None, None);
    }
}

/// Applies the commands of one log entry, and collects their changes and events.
struct Applier<'a> {
    state: &'a mut State,
    now: Millis,
    index: u64,
    changes: BTreeSet<Change>,
    events: Vec<Event>,
}

impl<'a> Applier<'a> {
    fn of(state: &'a mut State) -> Self {
        Self {
            now: state.now,
            index: state.applied_index,
            state,
            changes: BTreeSet::new(),
            events: Vec::new(),
        }
    }

    fn apply_items(mut self, items: &[Item]) -> Applied {
        let (mut outcomes, mut causes) = (Vec::with_capacity(items.len()), Vec::new());
        for (place, item) in items.iter().enumerate() {
            outcomes.push(self.apply_item(item));
            causes.extend(std::mem::take(&mut self.changes).into_iter().map(|change| {
                crate::history::Cause {
                    change,
                    item: place,
                    is_call: item.by.is_some(),
                }
            }));
        }
        let mut changes = Vec::from_iter(causes.iter().map(|it| it.change.clone()));
        changes.sort();
        changes.dedup();
        Applied {
            outcomes,
            changes,
            causes,
            events: self.events,
        }
    }
}

impl Applier<'_> {
    fn apply_item(&mut self, item: &Item) -> Outcome {
        if let Some(reply) = earlier_reply(self.state, item) {
            return Ok(reply.clone());
        }
        let reply = self.execute(&item.command)?;
        if needs_deduplication(&item.command) {
            let at = self.state.retention_clock;
            self.state.requests.put(item.request, at, reply.clone());
        }
        Ok(reply)
    }

    #[expect(clippy::too_many_lines, reason = "one arm for each command")]
    fn execute(&mut self, command: &Command) -> Result<Reply, Rejection> {
        match command {
            Command::CreateCluster {
                name,
                tags,
                document,
                capacity,
            } => self.create_cluster(name, tags, document, capacity),
            Command::UpdateCluster { name, document } => self.update_cluster(name, document),
            Command::DeleteCluster { name } => self.delete_cluster(name),
            Command::RegisterDefinition {
                family,
                document,
                spec,
                tags,
                registered_by,
                owner,
            } => {
                self.claim_family(family, owner.as_ref())?;
                self.register_definition(family, document, spec, tags, registered_by)
            }
            Command::DeregisterDefinition { id } => self.deregister_definition(id),
            Command::DeleteDefinitions { ids } => Ok(self.delete_definitions(ids)),
            Command::PurgeDefinitions => Ok(self.purge_definitions()),
            Command::Tag { resource, tags } => self.tag(resource, tags),
            Command::Untag { resource, keys } => self.untag(resource, keys),
            Command::PutSetting {
                principal,
                name,
                value,
            } => Ok(self.put_setting(principal.as_deref(), name, value.as_deref())),
            Command::CreateAccessKey(new) => self.create_access_key(new),
            Command::UpdateAccessKey(update) => self.update_access_key(update),
            Command::DeleteAccessKey(deletion) => self.delete_access_key(deletion),
            Command::StartTasks { token, tasks, .. } => {
                self.start_tasks(token.as_ref(), tasks, &[])
            }
            Command::StopTask { task, code, reason } => self.stop_task(*task, *code, reason),
            Command::RegisterInstance(new) => self.register_instance(new, None),
            Command::Disconnect { instance, session } => self.disconnect(*instance, *session),
            Command::DeregisterInstance { instance, force } => {
                self.deregister_instance(*instance, *force)
            }
            Command::PutAttributes { attributes } => self.put_attributes(attributes),
            Command::DeleteAttributes { attributes } => self.delete_attributes(attributes),
            Command::SetDraining {
                instances,
                is_draining,
            } => Ok(self.set_draining(instances, *is_draining)),
            Command::LoseInstance { instance, session } => self.lose_instance(*instance, *session),
            Command::Observe {
                instance,
                session,
                tasks,
            } => self.observe(*instance, *session, tasks),
            Command::ExpireStops { tasks } => self.expire_stops(tasks),
            Command::Forget { tasks } => self.forget(tasks),
            Command::RecordNode {
                node,
                store,
                peer_address,
                api_address,
                version,
                state_version,
            } => self.record_node(NodeRecord {
                store: Some(*store),
                peer_address: peer_address.clone(),
                api_address: api_address.clone(),
                version: version.clone(),
                state_version: *state_version,
                ..NodeRecord::new(*node, self.now)
            }),
            Command::ChangeNode(change) => self.change_node(change),
            Command::RaiseVersion(raise) => self.raise_version(raise),
            #[cfg(feature = "next-version")]
            Command::Rehearse => Ok(Reply::Done),
            Command::CreateService(new) => self.create_service(new),
            Command::UpdateService(update) => self.update_service(update),
            Command::DeleteService { service, force } => self.delete_service(service, *force),
            Command::CreateTaskSet(new) => self.create_task_set(new),
            Command::UpdateTaskSet(update) => self.update_task_set(update),
            Command::DeleteTaskSet(deletion) => self.delete_task_set(deletion),
            Command::MakePrimary(set) => self.make_primary(set),
            Command::StopDeployment {
                deployment,
                is_rollback,
            } => self.stop_deployment(*deployment, *is_rollback),
            Command::ContinueDeployment {
                deployment,
                hook,
                is_rollback,
            } => self.continue_deployment(*deployment, hook, *is_rollback),
            Command::StepService(step) => self.step_service(step),
            Command::ProtectTasks { tasks, for_ms } => Ok(self.protect_tasks(tasks, *for_ms)),
            Command::CreateProvider(new) => self.create_provider(new),
            Command::UpdateProvider { name, document } => self.update_provider(name, document),
            Command::DeleteProvider { name } => self.delete_provider(name),
            Command::PutClusterCapacity { cluster, capacity } => {
                self.put_cluster_capacity(cluster, capacity)
            }
            Command::QueueTasks {
                token,
                tasks,
                waiting,
                ..
            } => self.start_tasks(token.as_ref(), tasks, waiting),
            Command::PlaceTasks(step) => self.place_tasks(step),
            Command::Transact(transaction) => {
                self.state.table.transact(transaction)?;
                self.mark_alarm_watchers_due(transaction);
                Ok(Reply::Transaction(transaction.response.clone()))
            }
            Command::SetRuntimeHealth {
                instance,
                session,
                error,
            } => self.set_runtime_health(*instance, *session, error.as_deref()),
            Command::EvictTasks { instance, since } => Ok(self.evict_tasks(*instance, *since)),
            Command::PinImage {
                deployment,
                container,
                digest,
            } => self.pin_image(*deployment, container, digest),
            Command::ReleaseVolume { cluster, name } => self.release_volume(cluster, name, false),
            Command::ChangeVolume(change) => self.change_volume(change),
            Command::DistrustVolumes => Ok(self.distrust_volumes()),
            Command::ReportVolumes {
                instance,
                session,
                report,
            } => self.report_volumes(*instance, *session, report),
            Command::MarkTasksLost {
                instance,
                session,
                outage_since,
            } => self.mark_tasks_lost(*instance, *session, *outage_since),
            Command::SetMachineHealth {
                instance,
                session,
                problem,
                warning,
            } => self.set_machine_health(
                (*instance, *session),
                problem.as_deref(),
                warning.as_deref(),
            ),
            Command::SuspectTasks { instance, session } => self.suspect_tasks(*instance, *session),
            Command::ReportNeighbours {
                instance,
                session,
                silent,
            } => self.report_neighbours(*instance, *session, silent),
            Command::ReportPull(report) => self.report_pull(report),
            Command::ReportRoutes {
                instance,
                session,
                passing,
            } => self.report_routes(*instance, *session, passing),
            Command::ClaimInstance { new, claim } => self.register_instance(new, Some(claim)),
            Command::DefendInstance {
                instance,
                session,
                rivals,
            } => self.defend_instance(*instance, *session, rivals),
            Command::AssignProxy(assignment) => self.assign_proxy(assignment),
            Command::ReportProxy(report) => self.report_proxy(report),
            Command::ReleaseTasks { tasks } => Ok(self.release_tasks(tasks)),
            Command::ExpectUnusedImages(images) if images.are_unused(self.state) => Ok(Reply::Done),
            Command::ExpectUnusedImages(_) => Err(Rejection::ImageInUse),
            Command::Atomic(parts) => self.execute_all(parts).map(|_| Reply::Done),
            Command::Composite(parts) => self.execute_all(parts),
            Command::EmitServiceEvent { key, message } => Ok(self.emit_service_event(key, message)),
            Command::EmitFleetEvent(event) => Ok(self.emit_fleet_event(event)),
        }
    }

    fn execute_all(&mut self, parts: &[Command]) -> Result<Reply, Rejection> {
        let mut next = self.state.clone();
        let mut trial = Applier::of(&mut next);
        let mut reply = Reply::Done;
        for part in parts {
            if let (Reply::Definition(registered), Some((key, deploy))) =
                (&reply, part.deployment())
                && *registered != deploy.spec.definition
            {
                return Err(Rejection::ServiceMoved(key.clone()));
            }
            reply = trial.execute(part)?;
        }
        self.changes.append(&mut trial.changes);
        self.events.append(&mut trial.events);
        *self.state = next;
        Ok(reply)
    }

    fn touch(&mut self, change: Change) {
        if let Change::Task { task, .. } = &change {
            self.mark_due(task);
        }
        self.changes.insert(change);
    }
}

/// Whether the command is not idempotent. Reports and reconciliation are the most frequent commands and are idempotent, so remembering them would
/// only fill the table.
#[expect(clippy::too_many_lines, reason = "one flat match over all commands")]
fn needs_deduplication(command: &Command) -> bool {
    match command {
        Command::CreateCluster { .. }
        | Command::UpdateCluster { .. }
        | Command::DeleteDefinitions { .. }
        | Command::Tag { .. }
        | Command::Untag { .. }
        | Command::PutSetting { .. }
        | Command::CreateAccessKey(_)
        | Command::UpdateAccessKey(_)
        | Command::DeleteAccessKey(_)
        | Command::DeleteCluster { .. }
        | Command::RegisterDefinition { .. }
        | Command::DeregisterDefinition { .. }
        | Command::StartTasks { .. }
        | Command::StopTask { .. }
        | Command::RegisterInstance(_)
        | Command::ClaimInstance { .. }
        | Command::DeregisterInstance { .. }
        | Command::PutAttributes { .. }
        | Command::DeleteAttributes { .. }
        | Command::SetDraining { .. }
        | Command::ChangeNode(_)
        | Command::CreateService(_)
        | Command::UpdateService(_)
        | Command::DeleteService { .. }
        | Command::CreateTaskSet(_)
        | Command::UpdateTaskSet(_)
        | Command::DeleteTaskSet(_)
        | Command::MakePrimary(_)
        | Command::StopDeployment { .. }
        | Command::ContinueDeployment { .. }
        | Command::ProtectTasks { .. }
        | Command::CreateProvider(_)
        | Command::UpdateProvider { .. }
        | Command::DeleteProvider { .. }
        | Command::PutClusterCapacity { .. }
        | Command::Transact(_)
        | Command::ReleaseVolume { .. }
        | Command::ChangeVolume(_)
        | Command::QueueTasks { .. } => true,
        Command::Disconnect { .. }
        | Command::PurgeDefinitions
        | Command::LoseInstance { .. }
        | Command::Observe { .. }
        | Command::ExpireStops { .. }
        | Command::Forget { .. }
        | Command::RecordNode { .. }
        | Command::RaiseVersion(_)
        | Command::StepService(_)
        | Command::SetRuntimeHealth { .. }
        | Command::EvictTasks { .. }
        | Command::MarkTasksLost { .. }
        | Command::SuspectTasks { .. }
        | Command::ReportNeighbours { .. }
        | Command::SetMachineHealth { .. }
        | Command::ReportPull(_)
        | Command::ReportRoutes { .. }
        | Command::DefendInstance { .. }
        | Command::ReportVolumes { .. }
        | Command::DistrustVolumes
        | Command::PinImage { .. }
        | Command::AssignProxy(_)
        | Command::ReportProxy(_)
        | Command::ReleaseTasks { .. }
        | Command::Atomic(_)
        | Command::Composite(_)
        | Command::ExpectUnusedImages(_)
        | Command::EmitFleetEvent(_)
        | Command::EmitServiceEvent { .. }
        | Command::PlaceTasks(_) => false,
        #[cfg(feature = "next-version")]
        Command::Rehearse => false,
    }
}
