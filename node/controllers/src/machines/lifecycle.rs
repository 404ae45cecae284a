//! The lifecycle of one machine of a managed capacity provider.
//!
//! ```text
//! CREATING -> JOINING -> RUNNING -> DRAINING -> DESTROYING
//! ```
//!
//! A machine's row is committed before the `create` call, and deleted after the `destroy` call succeeds. The rows therefore bound
//! the number of machines that can exist. Each call includes the row's id, so any leader can safely repeat it.

use quorate_bugs::{Bug, is_seeded};
use quorate_core::command::InstanceAttribute;
use quorate_core::ids::ProviderName;
use quorate_core::placement::PROVIDER;
use quorate_core::state::{Instance, InstanceStatus};
use quorate_core::{Command, Millis, State};
use quorate_services::Context;
use quorate_services::fleet::roll::Roll;
use quorate_services::fleet::scaling::{MachineStatus, ScaledMachine};
use quorate_services::records::Record;
use quorate_services::security::tokens;
use serde_json::{Value, json};

use super::Policy;
use crate::fleet_change::FleetChange;

const BACKOFF_MAX_MS: u64 = 300_000;
/// The drain timeout. Without termination protection, the remaining tasks are then stopped.
const DRAIN_MAX_MS: u64 = 3_600_000;

/// A call to the operator's program or URL.
#[derive(Clone)]
pub struct ProviderCall {
    /// The id of the machine's row. A leader makes one call at a time per machine.
    pub key: String,
    /// The group's name in the `scaling-groups` setting.
    pub group: String,
    /// The JSON body. A `create` request includes a join token.
    pub request: Value,
}

pub(super) fn backoff_ms(failures: u32) -> u64 {
    quorate_resources::backoff::Backoff::new(1000, BACKOFF_MAX_MS).pause_ms(failures.into())
}

/// Adds a machine and its single-use token.
pub(super) fn create(
    cx: &Context<'_>,
    provider: Option<&ProviderName>,
    policy: &Policy,
    step: &mut FleetChange,
) {
    let machine = ScaledMachine {
        provider: provider.cloned(),
        cluster: step.cluster.clone(),
        group: policy.group.clone(),
        token: tokens::issue_for_machine(
            cx,
            &step.cluster,
            provider.map_or_else(
                || format!("Auto Scaling group {}", policy.group),
                |it| cx.arn_scope.provider(it),
            ),
            policy.limits.join_timeout_ms,
            &mut step.changes,
        ),
        instance: None,
        status: MachineStatus::Creating,
        created_at: cx.now,
        since: cx.now,
        failures: 0,
        error: String::new(),
        retry_at: cx.now,
    };
    step.changes.put(&Record::new(
        &format!(
            "{}/{}",
            provider.map_or("@", |it| it.as_str()),
            machine.token
        ),
        machine,
    ));
}

pub(super) fn drain(cx: &Context<'_>, machine: &mut Record<ScaledMachine>, step: &mut FleetChange) {
    machine.data.enter(MachineStatus::Draining, cx.now);
    machine
        .data
        .instance
        .into_iter()
        .for_each(|id| step.set_draining(id, true));
    step.changes.put(machine);
}

/// Starts to destroy a machine. Its token and its key are revoked, so that it cannot rejoin.
fn destroy(cx: &Context<'_>, machine: &mut ScaledMachine, step: &mut FleetChange) {
    machine.enter(MachineStatus::Destroying, cx.now);
    tokens::revoke_if_kept(cx.state, &machine.token, &mut step.changes);
    step.commands.extend(
        machine
            .instance(cx.state)
            .map(|one| Command::DeregisterInstance {
                instance: one.id,
                force: true,
            }),
    );
}

/// Moves a machine to its next status if that is due, and returns whether it did.
pub(super) fn advance(
    cx: &Context<'_>,
    record: &mut Record<ScaledMachine>,
    policy: &Policy,
    step: &mut FleetChange,
) -> bool {
    let (machine, limit_ms) = (&mut record.data, policy.limits.join_timeout_ms);
    let is_new = matches!(
        machine.status,
        MachineStatus::Creating | MachineStatus::Joining
    );
    if is_new {
        machine.instance = tokens::used_by(cx.state, &machine.token);
    }
    let name = machine.name();
    match (machine.status, machine.instance(cx.state)) {
        (_, Some(instance)) if is_new => {
            machine.enter(MachineStatus::Running, cx.now);
            step.commands.push(Command::PutAttributes {
                attributes: vec![mark(machine, instance)],
            });
            step.emit(
                "MACHINE_JOINED",
                format!("machine {name} is instance {}", instance.id),
            );
        }
        (_, None) if is_new && cx.now.since_ms(machine.created_at) > limit_ms => {
            step.emit(
                "MACHINE_JOIN_FAILED",
                format!(
                    "machine {name} has not joined within {} s and will be destroyed",
                    limit_ms / 1000
                ),
            );
            destroy(cx, machine, step);
        }
        (MachineStatus::Running | MachineStatus::Draining, None) => destroy(cx, machine, step),
        (MachineStatus::Running, Some(instance))
            if policy.may_replace && is_lost(cx, instance, limit_ms) =>
        {
            step.emit(
                "MACHINE_FAILED",
                format!(
                    "machine {name} has been disconnected or without its container runtime for {} s and will be destroyed",
                    limit_ms / 1000
                ),
            );
            destroy(cx, machine, step);
        }
        (MachineStatus::Draining, Some(instance)) if instance.status == InstanceStatus::Active => {
            machine.enter(MachineStatus::Running, cx.now);
        }
        (MachineStatus::Draining, Some(instance)) if instance.has_volume_data() => {
            step.set_draining(instance.id, false);
            machine.enter(MachineStatus::Running, cx.now);
        }
        (MachineStatus::Draining, Some(instance)) => {
            let may_stop_tasks = !policy.protects
                && (!policy.drains || cx.now.since_ms(machine.since) > DRAIN_MAX_MS);
            if cx.state.live_task_count(&instance.id) > 0
                && !may_stop_tasks
                && !is_seeded(Bug::BusyMachineDestroyed)
            {
                return false;
            }
            destroy(cx, machine, step);
        }
        _ => return false,
    }
    step.changes.put(record);
    true
}

/// The attribute that puts a machine's instance into its capacity provider or its Auto Scaling group.
fn mark(machine: &ScaledMachine, instance: &Instance) -> InstanceAttribute {
    let (name, value) = match &machine.provider {
        Some(provider) => (PROVIDER, provider.to_string()),
        None => (quorate_core::placement::GROUP, machine.group.clone()),
    };
    InstanceAttribute {
        instance: instance.id,
        name: name.to_owned(),
        value,
    }
}

/// Whether a machine has been failing long enough to be destroyed. This is never true if it holds a sticky volume, if a roll is
/// restarting it, or while most instances are disconnected.
fn is_lost(cx: &Context<'_>, instance: &Instance, limit_ms: u64) -> bool {
    let failed_at = if instance.connected {
        instance.runtime_outage.as_ref().map(|outage| outage.since)
    } else {
        Some(instance.connection_changed_at)
    };
    let is_overdue = |since: Option<_>| since.is_some_and(|at| cx.now.since_ms(at) > limit_ms);
    // Check the tasks too: after a control plane outage, they are marked lost long after their machine disconnected.
    let mut tasks = cx.state.live_tasks_on(&instance.id);
    is_overdue(failed_at)
        && tasks.all(|task| task.is_past_lost_after() && is_overdue(task.lost_at))
        && !instance.has_volume_data()
        && !instance.version.is_too_old()
        && !Roll::holds(cx.state, instance)
        && quorate_core::MassSilence::all(cx.state, cx.policy, cx.now)
            .iter()
            .all(|it| !it.silent.contains(&instance.id))
}

/// The call that is due for a machine.
pub(super) fn call(cx: &Context<'_>, record: &Record<ScaledMachine>) -> Option<ProviderCall> {
    let machine = &record.data;
    if !matches!(
        machine.status,
        MachineStatus::Creating | MachineStatus::Destroying
    ) || machine.retry_at > cx.now
    {
        return None;
    }
    let mut request = json!({"action": "destroy", "machine": machine.name(), "group": machine.group, "cluster": machine.cluster});
    if machine.status == MachineStatus::Creating {
        (request["action"], request["token"]) = (
            "create".into(),
            tokens::text(cx, &machine.token).ok()?.into(),
        );
    }
    Some(ProviderCall {
        key: record.id().to_owned(),
        group: machine.group.clone(),
        request,
    })
}

/// Records the result of a call, unless the machine's status has changed meanwhile.
#[must_use]
pub fn finish_call(
    state: &State,
    call: &ProviderCall,
    result: Result<(), String>,
    now: Millis,
) -> Option<Command> {
    let (status, failure) = match call.request["action"] == "create" {
        true => (MachineStatus::Creating, "MACHINE_CREATE_FAILED"),
        false => (MachineStatus::Destroying, "MACHINE_DESTROY_FAILED"),
    };
    let mut record = Record::<ScaledMachine>::get(state, &call.key)
        .filter(|record| record.data.status == status)?;
    let machine = &mut record.data;
    let (name, mut step) = (
        machine.name(),
        FleetChange::new(&machine.cluster, machine.provider.as_ref()),
    );
    match result {
        Ok(()) if status == MachineStatus::Creating => machine.enter(MachineStatus::Joining, now),
        Ok(()) => {
            step.changes.delete(&record);
            step.emit("MACHINE_DESTROYED", format!("machine {name} is destroyed"));
            return Some(step.into_command());
        }
        Err(error) => {
            machine.failures = machine.failures.saturating_add(1);
            let pause_ms = backoff_ms(machine.failures);
            machine.retry_at = now.plus_ms(pause_ms);
            machine.error = error;
            step.emit(
                failure,
                format!(
                    "machine {name}, next attempt in {} s: {}",
                    pause_ms / 1000,
                    machine.error
                ),
            );
        }
    }
    step.changes.put(&record);
    Some(step.into_command())
}
