//! Managed scaling: how many machines a capacity provider needs, and which to create or remove.

mod demand;
mod lifecycle;

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::documents::{Overrides, Scheduling};
use quorate_core::ids::ClusterName;
use quorate_core::placement::{Constraint, Need, Pool, Rules};
use quorate_core::state::{
    CapacityProvider, Instance, InstanceStatus, ProviderStatus, Task, WaitingTask,
};
use quorate_core::{IdGenerator, State, StateVersion};
use quorate_services::Context;
use quorate_services::fleet::scaling::{
    Machine, Scaling, Status, is_enabled, machines_of, settings,
};
use quorate_services::records::Record;

use self::demand::{Demand, machines_needed};
use self::lifecycle::backoff_ms;
pub use self::lifecycle::{ProviderCall, finish_call};
use crate::fleet_change::FleetChange;
use crate::{Call, ClockTrust, Controller, Finished, Observations, Step, Wake};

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

    fn reconcile(&mut self, cx: &Context<'_>, observed: Observations, _: &mut IdGenerator) -> Step {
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
            return Step::periodic(results.collect(), 0);
        }
        let (cx, mut step) = (
            Context {
                now: cx.wall,
                ..*cx
            },
            Step::waiting_for(Wake::Always),
        );
        for provider in cx
            .state
            .providers()
            .filter(|_| cx.state.version() >= StateVersion::FLEET)
        {
            reconcile(&cx, provider, &self.0, &mut step);
        }
        step
    }
}

/// A scaling group's limits from the node's settings. They take the place of an AWS Auto Scaling group.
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

/// `autoScalingGroupProvider`, with ECS's defaults.
struct Policy {
    group: String,
    limits: GroupLimits,
    target_percent: usize,
    step_min: usize,
    step_max: usize,
    warmup_ms: u64,
    drains: bool,
    protects: bool,
}

impl Policy {
    fn of(provider: &CapacityProvider, group: &str, limits: GroupLimits) -> Self {
        let settings = settings(provider);
        let number = |member: &str, default: u64| {
            settings["managedScaling"][member]
                .as_u64()
                .unwrap_or(default)
        };
        let count = |member: &str, default: u64| {
            usize::try_from(number(member, default).max(1)).unwrap_or(usize::MAX)
        };
        Self {
            group: group.to_owned(),
            limits,
            target_percent: count("targetCapacity", 100).min(100),
            step_min: count("minimumScalingStepSize", 1),
            step_max: count("maximumScalingStepSize", 10_000),
            warmup_ms: number("instanceWarmupPeriod", 300).saturating_mul(1000),
            drains: settings["managedDraining"] != "DISABLED",
            protects: settings["managedTerminationProtection"] == "ENABLED",
        }
    }
}

/// Scales one capacity provider. A deleted or detached provider loses its machines. A provider whose scaling is disabled keeps them.
fn reconcile(
    cx: &Context<'_>,
    provider: &CapacityProvider,
    groups: &BTreeMap<String, GroupLimits>,
    decisions: &mut Step,
) {
    let (mut machines, is_enabled) = (machines_of(cx.state, provider), is_enabled(provider));
    let attached = cx
        .state
        .clusters()
        .find(|one| one.capacity.providers.contains(&provider.name))
        .map(|one| &one.name);
    let cluster = attached
        .filter(|_| is_enabled)
        .or(machines.first().map(|one| &one.data.cluster));
    let (Some(cluster), Some(group)) = (cluster.cloned(), provider.spec.group.as_deref()) else {
        return;
    };
    let mut record = Record::get(cx.state, provider.name.as_str())
        .unwrap_or_else(|| Record::new(provider.name.as_str(), Scaling::default()));
    let (before, scaling) = (record.data.clone(), &mut record.data);
    let mut step = FleetChange::new(&cluster, Some(&provider.name));
    let mut has_changed = false;
    if let Some(limits) = groups.get(group) {
        let policy = Policy::of(provider, group, *limits);
        has_changed = advance_machines(scaling, cx, &mut machines, &policy, &mut step);
        if !has_changed {
            decisions.calls.extend(
                machines
                    .iter()
                    .filter_map(|machine| lifecycle::call(cx, machine))
                    .map(Call::Provider),
            );
            if is_enabled || provider.status == ProviderStatus::Inactive {
                let pool = Capacity::of(cx.state, provider, &cluster, attached.is_some());
                has_changed = scale(scaling, cx, &pool, &mut machines, &policy, &mut step);
            }
        }
    } else {
        scaling.problem = format!(
            "managed scaling is not applied: the leader's setting scaling-groups has no group {group}. Add the group to scaling-groups in node.toml on every node, and restart the nodes one at a time"
        );
    }
    let is_settled = |machine: &Record<Machine>| {
        machine.data.status == Status::Running
            && machine
                .data
                .instance(cx.state)
                .is_some_and(|one| one.connected && one.runtime_outage.is_none())
    };
    if !machines.iter().all(is_settled)
        || scaling.surplus_since.is_some()
        || scaling.paused_until > Some(cx.now)
    {
        decisions.again_after_ms = Some(Machines::GATHER_MS);
    }
    if scaling.problem != before.problem && !scaling.problem.is_empty() {
        step.emit("SCALING_FAILED", scaling.problem.clone());
    }
    if has_changed || *scaling != before {
        step.changes.put(&record);
        decisions.commands.push(step.into_command());
    }
}

/// A provider's instances and waiting tasks.
struct Capacity<'a> {
    provider: &'a CapacityProvider,
    is_attached: bool,
    /// The instances that accept tasks, including those that the operator assigned to this provider by hand.
    usable: usize,
    /// The usable instances that hold volume data or run tasks other than daemons.
    busy: usize,
    /// Empty machines that the waiting tasks need.
    needed: usize,
    too_large: usize,
}

impl<'a> Capacity<'a> {
    fn of(
        state: &State,
        provider: &'a CapacityProvider,
        cluster: &ClusterName,
        is_attached: bool,
    ) -> Self {
        let pool = Pool::of(state, &provider.name);
        let marked: Vec<&Instance> = state
            .instances_in(cluster)
            .filter(|one| {
                one.status != InstanceStatus::Inactive
                    && pool.as_ref().is_some_and(|pool| pool.is_marked(one))
            })
            .collect();
        let newest = marked
            .iter()
            .max_by_key(|one| one.registered_at)
            .map(|one| &one.registered);
        let waiting = state
            .waiting_in(cluster)
            .filter(|task| task.new.wish.provider == provider.name);
        let size = newest.map(|has| [has.cpu_units, has.memory_mib, has.gpus]);
        let (needed, too_large) =
            machines_needed(waiting.map(|task| demand(state, task)).collect(), size);
        // A disconnected instance still counts while it holds tasks, so that an agent restart does not create a machine.
        let usable = marked.iter().filter(|one| {
            one.status == InstanceStatus::Active && (one.takes_tasks() || is_busy(state, one))
        });
        Self {
            provider,
            is_attached,
            usable: usable.clone().count(),
            busy: usable.filter(|one| is_busy(state, one)).count(),
            needed,
            too_large,
        }
    }
}

fn is_busy(state: &State, instance: &Instance) -> bool {
    let is_daemon = |task: &Task| {
        task.service_key()
            .and_then(|key| state.service(&key))
            .is_some_and(|one| one.spec.scheduling == Scheduling::Daemon)
    };
    instance.has_volume_data() || !state.live_tasks_on(&instance.id).all(is_daemon)
}

fn demand(state: &State, task: &WaitingTask) -> Demand {
    let (wish, reserved, mut exclusive) = (&task.new.wish, &task.new.reserved, BTreeSet::new());
    if let Some(definition) = state.definition(&wish.definition) {
        let need = Need::of(
            state,
            &task.new.cluster,
            definition,
            &Overrides::default(),
            &wish.network,
        );
        exclusive.extend(
            need.ports
                .iter()
                .filter(|port| port.host_port > 0)
                .map(|port| format!("{}/{}", port.host_port, port.protocol.as_str())),
        );
        let rules = Rules::read(&definition.spec, &wish.constraints, &wish.strategies);
        if rules.is_ok_and(|rules| rules.constraints.contains(&Constraint::DistinctInstance)) {
            exclusive.insert(format!("group {}", wish.group));
        }
    }
    Demand {
        size: [reserved.cpu_units, reserved.memory_mib, reserved.gpus],
        exclusive,
    }
}

/// Advances each machine's lifecycle. Returns whether any machine changed.
fn advance_machines(
    scaling: &mut Scaling,
    cx: &Context<'_>,
    machines: &mut [Record<Machine>],
    policy: &Policy,
    step: &mut FleetChange,
) -> bool {
    let mut changed = 0;
    for machine in machines {
        let was_new = matches!(machine.data.status, Status::Creating | Status::Joining);
        if changed == CHANGES_MAX || !lifecycle::advance(cx, machine, policy, step) {
            continue;
        }
        changed += 1;
        if was_new && machine.data.status == Status::Running {
            (scaling.failures, scaling.paused_until) = (0, Some(cx.now.plus_ms(policy.warmup_ms)));
        } else if was_new {
            scaling.failures = scaling.failures.saturating_add(1);
            scaling.paused_until = Some(cx.now.plus_ms(backoff_ms(scaling.failures)));
        }
    }
    changed > 0
}

/// Creates or drains machines to reach the target capacity. Returns whether any machine changed.
fn scale(
    scaling: &mut Scaling,
    cx: &Context<'_>,
    pool: &Capacity<'_>,
    machines: &mut [Record<Machine>],
    policy: &Policy,
    step: &mut FleetChange,
) -> bool {
    let count = |wanted: &[Status]| {
        machines
            .iter()
            .filter(|one| wanted.contains(&one.data.status))
            .count()
    };
    let starting = count(&[Status::Creating, Status::Joining]);
    let running = count(&[Status::Running]);
    let GroupLimits { min, max, .. } = policy.limits;
    scaling.desired = if pool.is_attached {
        ((pool.busy + pool.needed) * 100)
            .div_ceil(policy.target_percent)
            .max(min)
    } else {
        0
    };
    // A deleted provider may still have machines in the same group.
    let in_group = Record::<Machine>::list(cx.state, "")
        .filter(|one| one.data.group == policy.group)
        .count();
    let clusters = cx
        .state
        .clusters()
        .filter(|one| one.capacity.providers.contains(&pool.provider.name))
        .count();
    let (missing, room) = (
        scaling.desired.saturating_sub(pool.usable + starting),
        max.saturating_sub(in_group),
    );
    scaling.problem = match () {
        () if clusters > 1 => format!(
            "the capacity provider is attached to several clusters, and only {} gets machines",
            step.cluster
        ),
        () if pool.too_large > 0 => {
            "some waiting tasks need more CPU, memory or GPUs than a single machine has".to_owned()
        }
        () if missing > 0 && pool.needed > 0 && starting + running >= max => {
            format!("tasks are waiting, and the group has its maximum of {max} machines")
        }
        () => String::new(),
    };
    let figures = format!(
        "{} instances are busy, waiting tasks need {} more, and targetCapacity is {}",
        pool.busy, pool.needed, policy.target_percent
    );
    if missing > 0 && room > 0 && scaling.paused_until.is_none_or(|until| until <= cx.now) {
        let created = missing
            .max(policy.step_min)
            .min(policy.step_max)
            .min(room)
            .min(CHANGES_MAX);
        (0..created).for_each(|_| lifecycle::create(cx, &pool.provider.name, policy, step));
        step.emit(
            "SCALE_OUT",
            format!("creating {created} machines: {figures}"),
        );
        scaling.surplus_since = None;
        return true;
    }
    let removed = scale_in(scaling, cx, pool, machines, running, policy, step);
    if removed > 0 {
        step.emit(
            "SCALE_IN",
            format!("removing {removed} machines: {figures}"),
        );
    }
    removed > 0
}

/// Removes surplus machines once the surplus has lasted long enough. Returns how many it removes.
fn scale_in(
    scaling: &mut Scaling,
    cx: &Context<'_>,
    pool: &Capacity<'_>,
    machines: &mut [Record<Machine>],
    running: usize,
    policy: &Policy,
    step: &mut FleetChange,
) -> usize {
    let max = policy.limits.max;
    // Machines beyond the maximum, or in a cluster that the provider has left, are removed even if they are busy.
    let home = pool.is_attached.then(|| step.cluster.clone());
    let strays = machines
        .iter()
        .filter(|one| {
            one.data.status == Status::Running && Some(&one.data.cluster) != home.as_ref()
        })
        .count();
    let excess = running.saturating_sub(max).max(strays);
    let spare = pool
        .usable
        .saturating_sub(scaling.desired)
        .max(running.saturating_sub(max));
    let surplus = spare.max(excess);
    scaling.surplus_since = (surplus > 0).then(|| scaling.surplus_since.unwrap_or(cx.now));
    let wait_ms = if pool.provider.status == ProviderStatus::Inactive {
        0
    } else {
        policy.limits.scale_in_after_ms
    };
    if scaling
        .surplus_since
        .is_none_or(|since| cx.now.since_ms(since) < wait_ms)
    {
        return 0;
    }
    remove(
        cx,
        machines,
        home.as_ref(),
        [
            surplus.min(policy.step_max),
            spare,
            if policy.protects { 0 } else { excess },
        ],
        step,
    )
}

/// Drains up to `count` machines, and returns how many. Machines outside the `home` cluster come first, and idle machines come
/// before busy machines.
///
/// A busy machine is drained only if it is among the first `forced`. A machine with a sticky volume is never drained. In `home`,
/// only `spare` machines are drained, and an instance that someone else has drained is kept.
fn remove(
    cx: &Context<'_>,
    machines: &mut [Record<Machine>],
    home: Option<&ClusterName>,
    [count, spare, forced]: [usize; 3],
    step: &mut FleetChange,
) -> usize {
    let mut candidates = Vec::new();
    for machine in machines
        .iter_mut()
        .filter(|one| one.data.status == Status::Running)
    {
        let is_home = Some(&machine.data.cluster) == home;
        let may_go = |one: &&Instance| {
            !one.has_volume_data() && (one.status == InstanceStatus::Active || !is_home)
        };
        if let Some(instance) = machine.data.instance(cx.state).filter(may_go) {
            let is_busy = is_busy(cx.state, instance);
            candidates.extend((!is_busy || forced > 0).then(|| {
                (
                    (is_home, is_busy, cx.state.live_task_count(&instance.id)),
                    machine,
                )
            }));
        }
    }
    candidates.sort_by_key(|(order, _)| *order);
    let chosen = candidates
        .into_iter()
        .take(count.min(CHANGES_MAX))
        .enumerate()
        .filter(|(place, ((is_home, is_busy, _), _))| {
            *place < forced || !is_busy && (!is_home || *place < spare)
        });
    chosen
        .map(|(_, (_, machine))| lifecycle::drain(cx, machine, step))
        .count()
}
