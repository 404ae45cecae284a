//! Decides which instances serve load balancers and run health checks, and which draining tasks may stop.

use std::collections::{BTreeMap, BTreeSet};

use super::{Liveness, Policy};
use crate::balancing::{INGRESS_ATTRIBUTE, INGRESS_KEPT, PROXY_CAPABILITY, ProxyRole, rows};
use crate::command::{Command, ProxyAssignment};
use crate::ids::InstanceId;
use crate::state::{Instance, InstanceStatus, State, Task};
use crate::time::Millis;

/// Three votes outweigh one broken proxy, and bound the log entries that one change of health causes.
const CHECKERS_MAX: usize = 3;
/// Bounds the work of one pass, and the size of its command.
const RELEASES_MAX: usize = 500;
/// Leaves room in a pass for the steps of services.
const ASSIGNMENTS_MAX: usize = 100;

pub(super) fn due_commands(
    state: &State,
    liveness: &Liveness,
    policy: &Policy,
    now: Millis,
) -> Vec<Command> {
    // Assignments cost a walk over all instances, so they wait for a pass that asks for liveness.
    let mut due_commands = if liveness.office_ms > 0 {
        assignments(state, liveness, policy)
    } else {
        Vec::new()
    };
    let is_drained = |task: &&Task| {
        // A new leader first gives every proxy the time to reconnect.
        let is_overdue = liveness.knows_silence_of(policy.lost_after_ms)
            && task.drain.is_some_and(|drain| drain.deadline <= now);
        is_overdue || state.is_drained(task)
    };
    let tasks: Vec<_> = state
        .draining_tasks()
        .filter(is_drained)
        .take(RELEASES_MAX)
        .map(|task| task.id)
        .collect();
    due_commands.extend((!tasks.is_empty()).then_some(Command::ReleaseTasks { tasks }));
    due_commands
}

fn assignments(state: &State, liveness: &Liveness, policy: &Policy) -> Vec<Command> {
    let ingress = ingress(state);
    let checkers = checkers(state, &ingress);
    let ingress: BTreeSet<InstanceId> = ingress.iter().map(|one| one.id).collect();
    let (ports, no_ports) = (rows::listener_ports(state), BTreeSet::new());
    let is_any_draining = state.draining_tasks().next().is_some();
    let assignment = |instance: &Instance| {
        let (role, ports) = match ingress.contains(&instance.id) {
            true if checkers.contains(&instance.id) => (ProxyRole::Checker, &ports),
            true => (ProxyRole::Ingress, &ports),
            false if instance.proxy.is_some() || is_any_draining && instance.network.is_some() => {
                (ProxyRole::None, &no_ports)
            }
            false => return None,
        };
        let current = instance
            .proxy
            .as_ref()
            .map_or((ProxyRole::None, &no_ports, false), |one| {
                (one.role, &one.ports, one.is_lost)
            });
        let is_lost = current.2 || liveness.silence_ms(&instance.id) >= policy.lost_after_ms;
        (current != (role, ports, is_lost)).then(|| {
            Command::AssignProxy(ProxyAssignment {
                instance: instance.id,
                session: instance.session,
                role,
                ports: ports.clone(),
                is_lost,
            })
        })
    };
    state
        .instances()
        .filter_map(assignment)
        .take(ASSIGNMENTS_MAX)
        .collect()
}

/// Chooses three ingress instances of each site as health checkers. For a target that no checker reaches, it adds the nearest
/// ingress instance: preferably the target's own instance, then an instance of its cluster.
fn checkers(state: &State, ingress: &[&Instance]) -> BTreeSet<InstanceId> {
    let mut candidates = Vec::from_iter(ingress.iter().copied().filter(|one| can_check(one)));
    candidates.sort_by_key(|one| one.proxy_role() != ProxyRole::Checker);
    let mut by_site = BTreeMap::<&str, usize>::new();
    let (first, others): (Vec<&Instance>, Vec<_>) = candidates.into_iter().partition(|one| {
        let count = by_site.entry(one.site()).or_default();
        *count += 1;
        *count <= CHECKERS_MAX
    });
    let mut checkers = BTreeSet::from_iter(first.iter().map(|one| one.id));
    if others.is_empty()
        || !first
            .iter()
            .filter_map(|one| one.proxy.as_ref())
            .any(|it| it.has_abstained)
    {
        return checkers;
    }
    let is_unreached = |task: &Task| {
        task.target_healths().any(|(_, health)| {
            health.votes.keys().any(|id| checkers.contains(id))
                && !health.counted_votes().any(|(id, _)| checkers.contains(id))
        })
    };
    let unreached = state
        .instances()
        .filter(|one| one.connected && state.live_tasks_on(&one.id).any(is_unreached));
    let nearest = Vec::from_iter(unreached.filter_map(|host| {
        others
            .iter()
            .min_by_key(|one| (one.id != host.id, one.cluster != host.cluster))
    }));
    checkers.extend(nearest.iter().map(|one| one.id));
    checkers
}

/// Of the instances that may serve load balancers, chooses those that are marked for ingress. If none is marked, it chooses the instances on the task network, because
/// they reach every task. Failing that, it chooses all capable instances.
fn ingress(state: &State) -> Vec<&Instance> {
    if !rows::has_any(state) {
        return Vec::new();
    }
    // On an encrypted network, all targets have addresses of that network.
    let is_encrypted = state.encrypts_network();
    let is_capable = |one: &&Instance| {
        one.status != InstanceStatus::Inactive
            && state.may_serve_balancers(one)
            && (!is_encrypted || one.enabled_network().is_some() || one.is_on_loopback())
            && one.attributes.contains_key(PROXY_CAPABILITY)
            && one.attribute(INGRESS_ATTRIBUTE) != Some("false")
    };
    let rank = |one: &Instance| match one.attribute(INGRESS_ATTRIBUTE) {
        Some(value) if value != INGRESS_KEPT => 2,
        Some(_) | None => u8::from(one.network.is_some()),
    };
    let mut capable: Vec<&Instance> = state.instances().filter(is_capable).collect();
    let best = capable.iter().map(|one| rank(one)).max();
    capable.retain(|one| Some(rank(one)) == best);
    capable
}

fn can_check(instance: &Instance) -> bool {
    instance.connected
        && instance
            .proxy
            .as_ref()
            .is_none_or(|proxy| !proxy.status.problems.contains_key(""))
}
