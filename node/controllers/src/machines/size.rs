//! Decides how many machines a scaling group needs, and creates or drains machines to reach that number.

use std::collections::BTreeSet;

use quorate_core::State;
use quorate_core::documents::{Overrides, Scheduling};
use quorate_core::ids::ClusterName;
use quorate_core::placement::{Constraint, Need, Pool, Rules};
use quorate_core::state::{
    ClusterStatus, Instance, InstanceStatus, ProviderStatus, Task, WaitingTask,
};
use quorate_services::Context;
use quorate_services::fleet::scaling::{MachineStatus, Scaled, ScaledMachine, Scaling};
use quorate_services::records::Record;

use super::demand::{Demand, machines_needed};
use super::{CHANGES_MAX, GroupLimits, Policy, lifecycle};
use crate::fleet_change::FleetChange;

/// The instances of a provider or an Auto Scaling group, and the tasks that wait for them.
pub(super) struct Capacity<'a> {
    scaled: &'a Scaled<'a>,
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
    pub(super) fn of(
        state: &State,
        scaled: &'a Scaled<'a>,
        cluster: &ClusterName,
        is_attached: bool,
    ) -> Self {
        let provider = scaled.provider.map(|it| &it.name);
        let pool = provider.and_then(|it| Pool::of(state, it));
        let marked: Vec<&Instance> = state
            .instances_in(cluster)
            .filter(|one| {
                one.status != InstanceStatus::Inactive
                    && pool.as_ref().map_or_else(
                        || one.attribute(quorate_core::placement::GROUP) == Some(&scaled.name),
                        |pool| pool.is_marked(one),
                    )
            })
            .collect();
        let newest = marked
            .iter()
            .max_by_key(|one| one.registered_at)
            .map(|one| &one.registered);
        let waiting = state
            .waiting_in(cluster)
            .filter(|task| Some(&task.new.wish.provider) == provider);
        let size = newest.map(|has| [has.cpu_units, has.memory_mib, has.gpus]);
        let (needed, too_large) =
            machines_needed(waiting.map(|task| demand(state, task)).collect(), size);
        // A disconnected instance still counts while it holds tasks, so that an agent restart does not create a machine.
        let usable = marked.iter().filter(|one| {
            one.status == InstanceStatus::Active && (one.takes_tasks() || is_busy(state, one))
        });
        Self {
            scaled,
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
    instance.has_volume_data()
        || state.is_data_home(instance)
        || !state.live_tasks_on(&instance.id).all(is_daemon)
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

/// Creates or drains machines to reach the target capacity. Returns whether any machine changed.
pub(super) fn scale(
    scaling: &mut Scaling,
    cx: &Context<'_>,
    pool: &Capacity<'_>,
    machines: &mut [Record<ScaledMachine>],
    policy: &Policy,
    step: &mut FleetChange,
) -> bool {
    let count = |wanted: &[MachineStatus]| {
        machines
            .iter()
            .filter(|one| wanted.contains(&one.data.status))
            .count()
    };
    let starting = count(&[MachineStatus::Creating, MachineStatus::Joining]);
    let running = count(&[MachineStatus::Running]);
    let GroupLimits { min, max, .. } = policy.limits;
    let needed = ((pool.busy + pool.needed) * 100)
        .div_ceil(policy.target_percent)
        .max(min);
    scaling.desired = policy
        .fixed_size
        .unwrap_or(if pool.is_attached { needed } else { 0 });
    let provider = pool.scaled.provider.map(|it| &it.name);
    let missing = scaling.desired.saturating_sub(pool.usable + starting);
    let room = if can_join(cx.state, &step.cluster) && policy.may_create {
        policy.room.min(max.saturating_sub(machines.len()))
    } else {
        0
    };
    scaling.problem = problem(
        cx,
        pool,
        policy,
        &step.cluster,
        [missing, starting, running],
    );
    let figures = match policy.fixed_size {
        Some(size) => format!("the desired capacity of {} is {size}", policy.group),
        None => format!(
            "{} instances are busy, waiting tasks need {} more, and targetCapacity is {}",
            pool.busy, pool.needed, policy.target_percent
        ),
    };
    if missing > 0 && room > 0 && scaling.paused_until.is_none_or(|until| until <= cx.now) {
        let created = missing
            .max(policy.step_min)
            .min(policy.step_max)
            .min(room)
            .min(CHANGES_MAX);
        let owner = provider.filter(|_| pool.scaled.group.is_none());
        (0..created).for_each(|_| lifecycle::create(cx, owner, policy, step));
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

/// Agents create only the default cluster.
fn can_join(state: &State, cluster: &ClusterName) -> bool {
    *cluster == ClusterName::default_cluster()
        || state
            .cluster(cluster)
            .is_some_and(|it| it.status == ClusterStatus::Active)
}

/// Why the group does not get the machines that it needs. The text is empty if there is no obstacle.
fn problem(
    cx: &Context<'_>,
    pool: &Capacity<'_>,
    policy: &Policy,
    cluster: &ClusterName,
    [missing, starting, running]: [usize; 3],
) -> String {
    let provider = pool.scaled.provider.map(|it| &it.name);
    let clusters = cx
        .state
        .clusters()
        .filter(|one| provider.is_some_and(|it| one.capacity.providers.contains(it)));
    let max = policy.limits.max;
    let exceeds_setting = pool.scaled.group.as_ref().is_some_and(|it| {
        it.data.desired() > max
            || missing > 0 && policy.room == 0 && running + starting < it.data.max()
    });
    match () {
        () if missing > 0 && !can_join(cx.state, cluster) => {
            format!("the user data names the cluster {cluster}, which does not exist")
        }
        () if clusters.count() > 1 => format!(
            "the capacity provider is attached to several clusters, and only {cluster} gets machines"
        ),
        () if pool.too_large > 0 => {
            "some waiting tasks need more CPU, memory or GPUs than a single machine has".to_owned()
        }
        () if missing > 0 && pool.needed > 0 && starting + running >= max => {
            format!("tasks are waiting, and the group has its maximum of {max} machines")
        }
        () if exceeds_setting => {
            "the group needs more machines than the max of its entry in scaling-groups allows"
                .to_owned()
        }
        () => String::new(),
    }
}

/// Removes surplus machines once the surplus has lasted long enough. Returns how many it removes.
fn scale_in(
    scaling: &mut Scaling,
    cx: &Context<'_>,
    pool: &Capacity<'_>,
    machines: &mut [Record<ScaledMachine>],
    running: usize,
    policy: &Policy,
    step: &mut FleetChange,
) -> usize {
    let home = pool.is_attached.then(|| step.cluster.clone());
    let strays = machines
        .iter()
        .filter(|one| {
            one.data.status == MachineStatus::Running && Some(&one.data.cluster) != home.as_ref()
        })
        .count();
    let above_max = running.saturating_sub(policy.limits.max);
    let above_desired = pool.usable.saturating_sub(scaling.desired);
    let spare = above_desired.max(above_max);
    let surplus = spare.max(strays);
    if surplus == 0 || !policy.may_remove {
        scaling.surplus_since = None;
        return 0;
    }

    let surplus_since = *scaling.surplus_since.get_or_insert(cx.now);
    let is_deleted = pool
        .scaled
        .provider
        .is_some_and(|it| it.status == ProviderStatus::Inactive);
    let is_above_group = pool
        .scaled
        .group
        .as_ref()
        .is_some_and(|it| running > it.data.max());
    let wait_ms = if is_deleted || is_above_group || policy.fixed_size.is_some() {
        0
    } else {
        policy.limits.scale_in_after_ms
    };
    if cx.now.since_ms(surplus_since) < wait_ms {
        return 0;
    }

    let forced = if policy.protects {
        0
    } else if policy.fixed_size.is_some() {
        surplus
    } else {
        // Machines beyond the maximum, or in a cluster that the provider has left, are removed even if they are busy.
        above_max.max(strays)
    };
    let limits = RemovalLimits {
        total: surplus.min(policy.step_max),
        spare,
        forced,
    };
    remove(cx, machines, home.as_ref(), limits, step)
}

/// How far a scale-in may go down the sorted list of candidates.
struct RemovalLimits {
    /// No machine after this many candidates is drained.
    total: usize,
    /// An idle machine in the home cluster is drained if it is among this many candidates.
    spare: usize,
    /// This many candidates are drained even if they are busy.
    forced: usize,
}

/// A machine's place in the order of a scale-in. The fields are compared from first to last, and the lowest rank is drained first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct RemovalRank {
    is_home: bool,
    is_busy: bool,
    live_tasks: usize,
}

/// Drains machines within `limits`, and returns how many. Machines outside the `home` cluster come first, and idle machines come
/// before busy machines.
///
/// A machine with a sticky volume is never drained. In `home`, an instance that someone else has drained is kept.
fn remove(
    cx: &Context<'_>,
    machines: &mut [Record<ScaledMachine>],
    home: Option<&ClusterName>,
    limits: RemovalLimits,
    step: &mut FleetChange,
) -> usize {
    let mut candidates = Vec::new();
    for machine in machines {
        if machine.data.status != MachineStatus::Running {
            continue;
        }
        let Some(instance) = machine.data.instance(cx.state) else {
            continue;
        };
        // An agent that is refused for its age cannot stop its tasks.
        if instance.has_volume_data() || instance.version.is_too_old() {
            continue;
        }
        let is_home = Some(&machine.data.cluster) == home;
        if is_home && instance.status != InstanceStatus::Active {
            continue;
        }
        let rank = RemovalRank {
            is_home,
            is_busy: is_busy(cx.state, instance),
            live_tasks: cx.state.live_task_count(&instance.id),
        };
        if rank.is_busy && limits.forced == 0 {
            continue;
        }
        candidates.push((rank, machine));
    }
    candidates.sort_by_key(|(rank, _)| *rank);
    candidates.truncate(limits.total.min(CHANGES_MAX));

    let mut drained = 0;
    for (place, (rank, machine)) in candidates.into_iter().enumerate() {
        let is_forced = place < limits.forced;
        let is_unneeded = !rank.is_home || place < limits.spare;
        if is_forced || (is_unneeded && !rank.is_busy) {
            lifecycle::drain(cx, machine, step);
            drained += 1;
        }
    }
    drained
}
