//! Managed scaling: how many machines a capacity provider or an Auto Scaling group needs, and which to create or remove.

mod demand;
mod lifecycle;
mod size;

use std::collections::BTreeMap;

use quorate_core::state::ProviderStatus;
use quorate_core::{IdGenerator, State};
use quorate_services::Context;
use quorate_services::auto_scaling::Group;
use quorate_services::fleet::scaling::{
    MachineStatus, Scaled, ScaledMachine, Scaling, forget_group, settings,
};
use quorate_services::records::Record;

use self::lifecycle::backoff_ms;
pub use self::lifecycle::{ProviderCall, finish_call};
use self::size::{Capacity, scale};
use crate::fleet_change::FleetChange;
use crate::{ClockTrust, Controller, ControllerStep, Finished, Observations, OutsideCall, Wake};

/// The maximum number of machines that one command changes, which keeps the command small.
const CHANGES_MAX: usize = 100;

/// The managed scaling controller. It holds this node's `scaling-groups` setting.
pub struct Machines(pub BTreeMap<String, GroupLimits>);

impl Controller for Machines {
    const NAME: &'static str = "machines";
    /// Its timeouts destroy machines, so they wait for a steady clock and for agents to reconnect.
    const CLOCK: ClockTrust = ClockTrust::Full;
    const GATHER_MS: u64 = 500;
    const RUNS_ON_STANDBY: bool = false;
    const CALLS_MAX: usize = 16;

    fn reconcile(
        &mut self,
        cx: &Context<'_>,
        observed: Observations,
        _: &mut IdGenerator,
    ) -> ControllerStep {
        if !observed.finished.is_empty() {
            let results = observed
                .finished
                .into_iter()
                .filter_map(|finished| match finished {
                    Finished::Provider(call, result) => {
                        finish_call(cx.state, &call, result, cx.wall)
                    }
                    _ => None,
                });
            return ControllerStep::periodic(results.collect(), 0);
        }
        let (cx, mut step) = (
            Context {
                now: cx.wall,
                ..*cx
            },
            ControllerStep::waiting_for(Wake::Always),
        );
        // Groups that share an entry also share its `max`, so each group gets only what the earlier groups have left.
        let mut rooms = BTreeMap::from_iter(self.0.iter().map(|(key, limits)| (key, limits.max)));
        for machine in Record::<ScaledMachine>::list(cx.state, "") {
            if let Some(room) =
                setting_of(&self.0, &machine.data.group).and_then(|(key, _)| rooms.get_mut(key))
            {
                *room = room.saturating_sub(1);
            }
        }
        for scaled in Scaled::all(cx.state) {
            let entry = setting_of(&self.0, &scaled.name);
            let policy =
                entry.map(|(key, limits)| Policy::of(cx.state, &scaled, *limits, rooms[key]));
            let created = reconcile(&cx, &scaled, policy, &mut step);
            if let Some(room) = entry.and_then(|(key, _)| rooms.get_mut(key)) {
                *room -= created;
            }
        }
        step
    }
}

/// The entry of `scaling-groups` for a group, and its key. A key that ends in `*` matches the names that begin like the key, and the
/// longest key wins.
pub fn setting_of<'a, T>(
    settings: &'a BTreeMap<String, T>,
    group: &str,
) -> Option<(&'a String, &'a T)> {
    let matching = settings.iter().filter(|(key, _)| {
        key.strip_suffix('*')
            .is_some_and(|it| group.starts_with(it))
    });
    settings
        .get_key_value(group)
        .or(matching.max_by_key(|(key, _)| key.len()))
}

/// A scaling group's limits from the node's settings. The sizes of an Auto Scaling group apply only within these limits.
#[derive(Clone, Copy, Debug)]
pub struct GroupLimits {
    /// The minimum number of machines.
    pub min: usize,
    /// The maximum number of machines, including those being destroyed.
    pub max: usize,
    /// A machine that takes longer to join, or is disconnected for longer, is destroyed.
    pub join_timeout_ms: u64,
    /// How long there must be too many machines before one is removed.
    pub scale_in_after_ms: u64,
}

/// `autoScalingGroupProvider` with ECS's defaults, and the limits of the scaling group.
struct Policy {
    group: String,
    limits: GroupLimits,
    /// How many more machines the `max` of the node's setting allows.
    room: usize,
    /// The size, if it is an Auto Scaling group's desired capacity, and does not follow the tasks.
    fixed_size: Option<usize>,
    may_create: bool,
    may_remove: bool,
    /// Whether a machine that stays disconnected is destroyed.
    may_replace: bool,
    target_percent: usize,
    step_min: usize,
    step_max: usize,
    warmup_ms: u64,
    drains: bool,
    protects: bool,
}

impl Policy {
    fn of(state: &State, scaled: &Scaled<'_>, mut limits: GroupLimits, room: usize) -> Self {
        let group = scaled.group.as_ref().map(|it| &it.data);
        if let Some(group) = group {
            limits.max = limits.max.min(group.max());
            limits.min = limits.min.max(group.min()).min(limits.max);
        }
        let follows_tasks = scaled.follows_tasks() && scaled.attached(state).is_some();
        let is_group_deleted = group.is_some_and(Group::is_deleted);
        // Managed scaling sizes a provider without an Auto Scaling group, and a group that follows the tasks and is not deleted.
        let is_sized_by_tasks =
            scaled.provider.is_some() && (group.is_none() || (follows_tasks && !is_group_deleted));
        let fixed_size = if is_sized_by_tasks {
            None
        } else {
            group.map(|it| it.desired().clamp(limits.min, limits.max))
        };
        let default_warmup_s = if is_sized_by_tasks { 300 } else { 0 };
        let provider = if is_group_deleted {
            None
        } else {
            scaled.provider
        };
        let settings = provider.map(settings).unwrap_or_default();
        let number = |member: &str, default: u64| {
            settings["managedScaling"][member]
                .as_u64()
                .unwrap_or(default)
        };
        let count = |member: &str, default: u64| {
            usize::try_from(number(member, default).max(1)).unwrap_or(usize::MAX)
        };
        Self {
            group: scaled.name.clone(),
            limits,
            room,
            fixed_size,
            may_create: !group.is_some_and(|it| it.is_suspended("Launch")),
            may_remove: !group.is_some_and(|it| it.is_suspended("Terminate")),
            may_replace: !group.is_some_and(|it| {
                ["Terminate", "HealthCheck", "ReplaceUnhealthy"]
                    .iter()
                    .any(|name| it.is_suspended(name))
            }),
            target_percent: count("targetCapacity", 100).min(100),
            step_min: count("minimumScalingStepSize", 1),
            step_max: count("maximumScalingStepSize", 10_000),
            warmup_ms: number("instanceWarmupPeriod", default_warmup_s).saturating_mul(1000),
            drains: settings["managedDraining"] != "DISABLED",
            protects: settings["managedTerminationProtection"] == "ENABLED"
                || group.is_some_and(Group::is_protected),
        }
    }
}

/// Scales one Auto Scaling group or capacity provider. A deleted or detached provider without an Auto Scaling group loses its
/// machines. A provider whose scaling is disabled keeps them. Returns the number of machines that it creates.
fn reconcile(
    cx: &Context<'_>,
    scaled: &Scaled<'_>,
    policy: Option<Policy>,
    decisions: &mut ControllerStep,
) -> usize {
    let mut machines = scaled.machines(cx.state);
    if let Some(group) = scaled
        .group
        .as_ref()
        .filter(|it| it.data.is_deleted() && machines.is_empty())
    {
        let mut changes = quorate_services::records::Changes::default();
        changes.delete(group);
        forget_group(cx.state, &scaled.name, &mut changes);
        decisions.commands.push(changes.into_command());
        return 0;
    }
    let attached = scaled.attached(cx.state);
    let cluster = scaled
        .cluster_of_group(cx.state)
        .or(attached.clone().filter(|_| scaled.follows_tasks()));
    let Some(cluster) = cluster.or(machines.first().map(|one| one.data.cluster.clone())) else {
        return 0;
    };
    let mut record = scaled.scaling(cx.state);
    let (before, scaling) = (record.data.clone(), &mut record.data);
    let mut step = FleetChange::new(&cluster, scaled.provider.map(|it| &it.name));

    scaling.is_configured = policy.is_some() && scaled.group.is_some();
    let mut has_changed = false;
    if let Some(policy) = policy {
        has_changed = advance_machines(scaling, cx, &mut machines, &policy, &mut step);
        if !has_changed {
            decisions.calls.extend(
                machines
                    .iter()
                    .filter_map(|machine| lifecycle::call(cx, machine))
                    .map(OutsideCall::Provider),
            );
            let is_deleted = scaled
                .provider
                .is_some_and(|it| it.status == ProviderStatus::Inactive);
            if scaled.group.is_some() || scaled.follows_tasks() || is_deleted {
                let pool = Capacity::of(
                    cx.state,
                    scaled,
                    &cluster,
                    attached.is_some() || scaled.group.is_some(),
                );
                has_changed = scale(scaling, cx, &pool, &mut machines, &policy, &mut step);
                has_changed |= policy.fixed_size.is_none()
                    && store_desired(scaled, scaling.desired, &mut step);
            }
        }
    } else {
        scaling.problem = unconfigured(scaled, &machines).unwrap_or_default();
    }
    if !machines.iter().all(|it| is_settled(cx.state, &it.data))
        || scaling.surplus_since.is_some()
        || scaling.paused_until > Some(cx.now)
    {
        decisions.again_after_ms = Some(Machines::GATHER_MS);
    }
    if scaling.problem != before.problem && !scaling.problem.is_empty() {
        step.emit("SCALING_FAILED", scaling.problem.clone());
    }
    let created = step
        .changes
        .created()
        .filter(|it| it.kind == <ScaledMachine as quorate_services::records::Resource>::KIND)
        .count();
    if has_changed || *scaling != before {
        step.changes.put(&record);
        decisions.commands.push(step.into_command());
    }
    created
}

/// As in ECS, managed scaling sets the group's desired capacity. The group therefore keeps its size if managed scaling is turned off.
fn store_desired(scaled: &Scaled<'_>, desired: usize, step: &mut FleetChange) -> bool {
    let changed = scaled
        .group
        .clone()
        .and_then(|mut it| it.data.set_desired(desired).then_some(it));
    changed.inspect(|it| step.changes.put(it)).is_some()
}

/// The problem of a group that `scaling-groups` lacks. An Auto Scaling group that is only a record has none.
fn unconfigured(scaled: &Scaled<'_>, machines: &[Record<ScaledMachine>]) -> Option<String> {
    (scaled.group.is_none() || scaled.follows_tasks() || !machines.is_empty()).then(|| format!(
"managed scaling is not applied: the leader's setting scaling-groups has no group {}. Add the group to scaling-groups in node.toml on every node, and restart the nodes one at a time", scaled.name
))
}

fn is_settled(state: &State, machine: &ScaledMachine) -> bool {
    machine.status == MachineStatus::Running
        && machine
            .instance(state)
            .is_some_and(|one| one.connected && one.runtime_outage.is_none())
}

/// Advances each machine's lifecycle. Returns whether any machine changed.
fn advance_machines(
    scaling: &mut Scaling,
    cx: &Context<'_>,
    machines: &mut [Record<ScaledMachine>],
    policy: &Policy,
    step: &mut FleetChange,
) -> bool {
    let mut changed = 0;
    for machine in machines {
        let was_new = matches!(
            machine.data.status,
            MachineStatus::Creating | MachineStatus::Joining
        );
        if changed == CHANGES_MAX || !lifecycle::advance(cx, machine, policy, step) {
            continue;
        }
        changed += 1;
        if was_new && machine.data.status == MachineStatus::Running {
            (scaling.failures, scaling.paused_until) = (0, Some(cx.now.plus_ms(policy.warmup_ms)));
        } else if was_new {
            scaling.failures = scaling.failures.saturating_add(1);
            scaling.paused_until = Some(cx.now.plus_ms(backoff_ms(scaling.failures)));
        }
    }
    changed > 0
}
