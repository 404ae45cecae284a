//! Handles instances that stop reporting. A silent instance is first marked as disconnected. After `lost-after`, its tasks are
//! marked as lost. Tasks are also lost if their instance's container runtime stays down that long. Instances do not lose their tasks
//! if most of their cluster fell silent together, or if their agent is refused for its age.
//!
//! If other machines do not reach a silent instance either, its stateless tasks are suspected within seconds.

use std::cell::LazyCell;
use std::collections::BTreeSet;

use quorate_bugs::{Bug, is_seeded};

use super::{Liveness, Policy};
use crate::command::Command;
use crate::ids::{ClusterName, InstanceId};
use crate::state::{Instance, InstanceStatus, State, StopCode, Task};
use crate::time::Millis;

/// Above this share of silent instances, the control plane or its network is the likelier fault.
const SILENT_PERCENT_MAX: usize = 55;

/// Most instances of one cluster fell silent together, so the tasks of those instances are not marked as lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MassSilence {
    /// The instances' cluster.
    pub cluster: ClusterName,
    /// The instances that fell silent together.
    pub silent: BTreeSet<InstanceId>,
    /// The number of those instances, and of the cluster's instances that still report.
    pub total: usize,
}

impl MassSilence {
    /// The mass silences among the instances that the state records as disconnected.
    #[must_use]
    pub fn all(state: &State, policy: &Policy, now: Millis) -> Vec<Self> {
        Self::among(state, policy, now, |instance| !instance.connected)
    }

    fn among(
        state: &State,
        policy: &Policy,
        now: Millis,
        is_silent: impl Fn(&Instance) -> bool,
    ) -> Vec<Self> {
        let silent_since = |one: &Instance| match one.connected {
            true => now,
            false => one.connection_changed_at,
        };
        let has_lost_nothing =
            |one: &Instance| has_tasks_to_lose(state, one) || state.live_task_count(&one.id) == 0;
        let mut silent =
            Vec::from_iter(registered(state).filter(|one| {
                is_silent(one) && has_lost_nothing(one) && !one.version.is_too_old()
            }));
        silent.sort_by_key(|one| (&one.cluster, silent_since(one)));
        let groups = silent.chunk_by(|earlier, later| {
            earlier.cluster == later.cluster
                && silent_since(later).since_ms(silent_since(earlier)) < policy.lost_after_ms
        });
        groups
            .filter(|group| group.iter().any(|one| has_tasks_to_lose(state, one)))
            .filter_map(|group| Self::of(state, group, &is_silent))
            .collect()
    }

    /// `silent` are instances of one cluster that fell silent together.
    fn of(
        state: &State,
        silent: &[&Instance],
        is_silent: &impl Fn(&Instance) -> bool,
    ) -> Option<Self> {
        let [first, _, ..] = silent else {
            return None;
        };
        let responsive = || {
            state
                .instances_in(&first.cluster)
                .filter(|one| one.status != InstanceStatus::Inactive && !is_silent(one))
        };
        let total = silent.len() + responsive().count();
        let zone = first.zone();
        // One zone can fail as a whole, however large it is.
        let is_one_zone = !zone.is_empty()
            && silent.iter().all(|one| one.zone() == zone)
            && responsive().any(|one| one.zone() != zone);
        let is_most = 100 * silent.len() > SILENT_PERCENT_MAX * total;
        (is_most && !is_one_zone && !is_seeded(Bug::MassSilenceIgnored)).then(|| Self {
            cluster: first.cluster.clone(),
            silent: silent.iter().map(|one| one.id).collect(),
            total,
        })
    }
}

/// The silent instances whose tasks are presumed to run: those in a mass silence, and those whose agent is too old to connect.
fn protected(
    state: &State,
    policy: &Policy,
    now: Millis,
    is_silent: impl Fn(&Instance) -> bool,
) -> BTreeSet<InstanceId> {
    let all = MassSilence::among(state, policy, now, is_silent);
    let refused = registered(state).filter(|one| one.version.is_too_old());
    let silent_together = all.into_iter().flat_map(|silence| silence.silent);
    silent_together.chain(refused.map(|one| one.id)).collect()
}

fn registered(state: &State) -> impl Iterator<Item = &Instance> {
    let all = state.instances();
    all.filter(|instance| instance.status != InstanceStatus::Inactive)
}

fn has_tasks_to_lose(state: &State, instance: &Instance) -> bool {
    let mut tasks = state.live_tasks_on(&instance.id);
    tasks.any(|task| !task.is_past_lost_after())
}

pub(super) fn due_commands(
    state: &State,
    liveness: &Liveness,
    policy: &Policy,
    now: Millis,
) -> Vec<Command> {
    if !liveness.knows_silence_of(policy.silent_after_ms) {
        return Vec::new();
    }
    // Instances that fell silent in the same moment may not be disconnected yet.
    let is_silent = |one: &Instance| {
        let limit_ms = policy.silent_after_ms.min(policy.lost_after_ms / 2);
        !one.connected || liveness.silence_ms(&one.id) >= limit_ms
    };
    let protected = LazyCell::new(|| protected(state, policy, now, is_silent));
    let command_for = |instance: &Instance| {
        let silence_ms = liveness.silence_ms(&instance.id);
        let is_overdue = silence_ms >= policy.lost_after_ms && has_tasks_to_lose(state, instance);
        if is_overdue && !protected.contains(&instance.id) {
            return Some(loss(instance, None));
        }
        if instance.connected && silence_ms >= policy.silent_after_ms {
            return Some(Command::Disconnect {
                instance: instance.id,
                session: instance.session,
            });
        }
        // Only a connected agent can say that the runtime is still down.
        let since = instance.runtime_outage.as_ref()?.since;
        let is_due = instance.connected && now.since_ms(since) >= policy.lost_after_ms;
        (is_due && has_tasks_to_lose(state, instance)).then(|| loss(instance, Some(since)))
    };
    let mut commands: Vec<Command> = registered(state).filter_map(command_for).collect();
    if let Some(limit_ms) = policy
        .give_up_after_ms
        .filter(|_| liveness.knows_silence_of(policy.lost_after_ms))
    {
        let absent = registered(state).filter(|it| {
            let is_known_absent =
                it.connected || liveness.silence_ms(&it.id) >= policy.lost_after_ms;
            !it.is_reporting() && is_known_absent && !protected.contains(&it.id)
        });
        let tasks = absent.flat_map(|it| state.live_tasks_on(&it.id));
        commands.extend(tasks.filter_map(|it| give_up(state, it, now.minus_ms(limit_ms))));
    }
    commands
}

/// The commands for instances that neither the nodes nor their watchers hear from.
pub(super) fn suspicions(
    state: &State,
    liveness: &Liveness,
    policy: &Policy,
    now: Millis,
) -> Vec<Command> {
    let Some(limit_ms) = policy
        .suspect_after_ms
        .filter(|it| liveness.office_ms >= *it)
    else {
        return Vec::new();
    };
    // Machines that fail together differ in their silence by the interval of heartbeats and of their delivery to the leader.
    let is_silent =
        |one: &Instance| !one.connected || liveness.silence_ms(&one.id) >= limit_ms * 3 / 5;
    // A watcher whose heartbeat is merely late may still reach the instance, so its last report counts.
    let is_asked = |one: &&Instance| one.connected && liveness.silence_ms(&one.id) < limit_ms;
    let is_unreachable = |instance: &&Instance| {
        let watchers = || state.watchers(instance).filter(is_asked);
        (limit_ms..policy.lost_after_ms).contains(&liveness.silence_ms(&instance.id))
            && state.tasks_to_suspect(&instance.id).next().is_some()
            && watchers().next().is_some()
            && watchers().all(|one| one.silent_neighbours.contains(&instance.id))
    };
    let protected = LazyCell::new(|| protected(state, policy, now, is_silent));
    registered(state)
        .filter(|it| is_unreachable(it) && !protected.contains(&it.id))
        .map(|it| Command::SuspectTasks {
            instance: it.id,
            session: it.session,
        })
        .collect()
}

/// The command that ends a standalone task which has been lost since `lost_before`. A task with a sticky volume may still be
/// writing to it, so only an operator ends that task.
fn give_up(state: &State, task: &Task, lost_before: Millis) -> Option<Command> {
    let is_due = task.lost_at? <= lost_before
        && task.service.is_none()
        && state.sticky_volumes_of(task).is_empty();
    is_due.then(|| Command::StopTask {
        task: task.id,
        code: StopCode::InfrastructureHealth,
        reason: format!(
            "Container instance {} stopped reporting, and did not return within `give-up-after`.",
            task.instance
        ),
    })
}

/// The command that marks an instance's tasks as lost.
fn loss(lost: &Instance, outage_since: Option<Millis>) -> Command {
    Command::MarkTasksLost {
        instance: lost.id,
        session: lost.session,
        outage_since,
    }
}
