//! I7: after the faults end, the cluster converges. Exactly the desired tasks run, and all nodes agree.

use std::collections::BTreeMap;

use quorate_core::State;
use quorate_core::ids::NodeId;
use quorate_core::state::health::is_healthy;
use quorate_core::state::{DesiredStatus, Instance, InstanceStatus, Task, TaskStatus};

use super::steady_state::{is_churning, is_replaced_when_lost, not_steady};
use super::truth::GroundTruth;
use super::{Context, Invariant, NodeView, Seen, Timeline};

/// Checks at the end of a run that the cluster has converged.
#[derive(Default)]
pub(super) struct Convergence;

impl Invariant for Convergence {
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>) {
        let Some(healed_us) = context.truth.healed_us() else {
            return;
        };
        if let Seen::Ended = seen
            && let Some(not_converged) =
                not_converged(context.timeline, context.truth, context.views)
        {
            let peace_s = (context.at_us - healed_us) / 1_000_000;
            context.broken(
                None,
                format!("after {peace_s} s without faults {not_converged}"),
            );
        }
    }
}

/// Describes the first thing that has not converged, or returns `None` if everything has.
pub(super) fn not_converged(
    timeline: &Timeline,
    truth: &GroundTruth,
    views: &BTreeMap<NodeId, NodeView>,
) -> Option<String> {
    let state = timeline.newest()?;
    let can_move = !is_mass_silence(state);
    disagreement(timeline, views)
        .or_else(|| voters(state, views))
        .or_else(|| {
            state
                .tasks()
                .find_map(|task| unsettled_task(state, task))
                .filter(|_| can_move)
        })
        .or_else(|| {
            state
                .services()
                .find_map(|one| not_steady(state, one))
                .filter(|_| can_move)
        })
        .or_else(|| truth.hosts().find_map(|host| unconnected(state, host)))
        .or_else(|| unreported(state, truth))
}

/// Reports a node that is down, lags behind, or does not follow the common leader.
fn disagreement(timeline: &Timeline, views: &BTreeMap<NodeId, NodeView>) -> Option<String> {
    let first = views.values().next()?;
    if let Some(voters) = first.voters.filter(|voters| views.len() < *voters) {
        return Some(format!("only {} of {voters} nodes run", views.len()));
    }
    for (node, view) in views {
        if view.leader.is_none() {
            return Some(format!("n{node} knows no leader"));
        }
        if (view.term, view.leader) != (first.term, first.leader) {
            return Some(format!(
                "n{node} and n{} follow different leaders",
                first.node
            ));
        }
        let shown = timeline
            .current(*node)
            .map_or(0, |state| state.applied_index());
        if shown < timeline.reached() {
            return Some(format!(
                "n{node} has applied index {shown}, but the newest index is {}",
                timeline.reached()
            ));
        }
    }
    None
}

/// Reports an unfinished membership change. Replaced nodes must have left, and the number of voters must be odd unless an
/// operator forced a promotion.
fn voters(state: &State, views: &BTreeMap<NodeId, NodeView>) -> Option<String> {
    let left_over = state.nodes().find_map(|record| {
        let old = record.invitation.as_ref()?.replaces?;
        let is_there = state.node(old).is_some_and(|old| old.removed_at.is_none());
        (record.store.is_some() && record.removed_at.is_none() && is_there).then(|| {
            format!(
                "n{old} is still a member, although n{} has replaced it",
                record.node
            )
        })
    });
    let by_hand = state.nodes().any(|record| record.votes_anyway);
    let odd = views.iter().find_map(|(node, view)| match view.voters {
        None => Some(format!("n{node} is still in a membership change")),
        Some(count) if count.is_multiple_of(2) && !by_hand => {
            Some(format!("n{node} has an even number of voters ({count})"))
        }
        Some(_) => None,
    });
    left_over.or(odd)
}

/// Whether most instances are silent, which happens when cloned machines are destroyed. The scheduler then replaces nothing until
/// an operator gives those instances up.
fn is_mass_silence(state: &State) -> bool {
    let registered = state
        .instances()
        .filter(|one| one.status != InstanceStatus::Inactive);
    let (connected, silent): (Vec<_>, Vec<_>) = registered.partition(|one| one.connected);
    silent.len() > connected.len().max(1)
}

/// Whether the task may stay lost: its machine is permanently gone, and its service does not have all its tasks elsewhere.
fn stays_lost(state: &State, task: &Task) -> bool {
    let service = task.service_key().and_then(|key| state.service(&key));
    let is_surplus = service
        .filter(|_| is_replaced_when_lost(state, task))
        .is_some_and(|service| {
            let healthy = state
                .live_tasks_of(&service.key)
                .filter(|one| is_healthy(one, state.now()));
            healthy.count() as u64 >= service.spec.desired_count
        });
    let is_silent = state
        .instance(&task.instance)
        .is_some_and(|one| !one.connected);
    task.lost_at.is_some() && is_silent && !is_surplus
}

/// Reports a task that has not reached its desired status.
fn unsettled_task(state: &State, task: &Task) -> Option<String> {
    if task.last == TaskStatus::Stopped || is_churning(state, task) {
        return None;
    }
    let last = task.last.as_str();
    let is_gone = state
        .instance(&task.instance)
        .is_none_or(|one| one.status == InstanceStatus::Inactive);
    match task.desired {
        _ if is_gone => Some(format!(
            "task {} is {last} on {}, which is INACTIVE",
            task.id, task.instance
        )),
        DesiredStatus::Running if stays_lost(state, task) => None,
        DesiredStatus::Running if task.last < TaskStatus::Running => {
            Some(format!("task {} is still {last}", task.id))
        }
        DesiredStatus::Running => task
            .lost_at
            .map(|_| format!("task {} is still lost", task.id)),
        DesiredStatus::Stopped => Some(format!(
            "task {} was told to stop and is still {last}",
            task.id
        )),
    }
}

/// The instances that this host's agents registered and that are not deregistered.
pub(super) fn registrations(state: &State, host: u32) -> impl Iterator<Item = &Instance> {
    let name = format!("h{host}");
    let active = state
        .instances()
        .filter(|one| one.status != InstanceStatus::Inactive);
    active.filter(move |one| *one.hostname == *name)
}

/// Reports a host whose agent is not connected. A host is exempt if all its instances are deregistered.
pub(super) fn unconnected(state: &State, host: u32) -> Option<String> {
    let mut registered = registrations(state, host).peekable();
    registered.peek()?;
    let is_connected = registered.any(|one| one.connected);
    (!is_connected).then(|| format!("the agent of h{host} is not connected"))
}

/// Reports a container that outlives its task, or whose exit is missing from the state. Hosts without a running agent are exempt.
fn unreported(state: &State, truth: &GroundTruth) -> Option<String> {
    truth.containers().find_map(|(id, container)| {
        if truth.agents_on(container.host) == 0 || container.is_removed {
            return None;
        }
        let task = state.task(&container.task);
        if task.is_some_and(|task| is_churning(state, task)) {
            return None;
        }
        let is_live = task.is_some_and(|task| task.last != TaskStatus::Stopped);
        match container.ended {
            None if !is_live => Some(format!(
                "container {id} of task {} is still running, but its task has stopped",
                container.task
            )),
            Some(_) if is_live => {
                let known = task?
                    .containers
                    .iter()
                    .find(|one| one.name == container.name)?;
                let reported = known.status.as_str();
                (known.status != quorate_core::state::ContainerStatus::Stopped).then(|| {
                    format!(
                        "container {id} of task {} has exited, but its status is {reported}",
                        container.task
                    )
                })
            }
            None | Some(_) => None,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::super::tests::harness::{Harness, view};
    use super::*;

    fn healed() -> Harness {
        Harness::after_faults("I7 convergence")
    }

    fn end(harness: Harness) -> Harness {
        harness.finish_run()
    }

    #[test]
    fn a_world_at_rest_is_accepted() {
        let mut harness = healed();
        let (runs, ended) = (harness.run_task("w1"), harness.run_task("w2"));
        harness.container(0, "r1", runs, true);
        harness.container(0, "r2", ended, true);
        harness.container(0, "r2", ended, false);
        harness.observe_running(runs);
        harness.observe_stopped(ended, 0);
        end(harness).assert_holds();
    }

    #[test]
    fn a_task_that_stays_pending_is_found() {
        let mut harness = healed();
        harness.run_task("w1");
        end(harness).assert_violated("is still PENDING");
    }

    #[test]
    fn a_task_that_never_stops_is_found() {
        let mut harness = healed();
        let task = harness.run_task("w1");
        harness.observe_running(task);
        harness.stop_task(task);
        end(harness).assert_violated("told to stop");
    }

    #[test]
    fn a_container_that_nobody_wants_is_found() {
        let mut harness = healed();
        let task = harness.run_task("w1");
        harness.container(0, "r1", task, true);
        harness.observe_stopped(task, 0);
        end(harness).assert_violated("is still running, but its task has stopped");
    }

    #[test]
    fn an_end_that_is_never_reported_is_found() {
        let mut harness = healed();
        let task = harness.run_task("w1");
        harness.observe_running(task);
        harness.container(0, "r1", task, true);
        harness.container(0, "r1", task, false);
        end(harness).assert_violated("has exited, but its status is RUNNING");
    }

    #[test]
    fn nodes_that_disagree_are_found() {
        let mut harness = healed();
        let index = harness.index();
        harness.publish(2);
        harness.publish(3);
        harness.status(view(1, index));
        harness.status(view(2, index));
        harness.status(NodeView {
            term: 2,
            leader: Some(NodeId(3)),
            ..view(3, index)
        });
        harness.end();
        harness.assert_violated("different leaders");
    }

    #[test]
    fn a_node_that_does_not_come_back_is_found() {
        let mut harness = healed();
        harness.status(view(1, harness.index()));
        harness.end();
        harness.assert_violated("only 1 of 3 nodes run");
    }
}
