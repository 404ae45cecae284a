//! The task network in an agent's session: whether its instance may join, and the delay between removing a task from DNS and stopping it.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use quorate_core::command::NewInstance;
use quorate_core::ids::TaskId;
use quorate_core::network::{NetworkOffer, NetworkSettings, PROBLEM_ATTRIBUTE, SUBNET_ATTRIBUTE};
use quorate_core::state::{DesiredStatus, Task, TaskStatus};
use quorate_core::{Millis, State, StateVersion};
use quorate_proto::agent as wire;
use tokio::time::{Instant, sleep_until};

/// Time for every instance to drop a task from DNS.
const WITHDRAWAL: Duration = Duration::from_secs(1);

/// Adds an agent's offer to join the task network to its registration. If the offer is declined, adds the reason as an attribute instead.
pub(super) fn admit(
    new: &mut NewInstance,
    offer: Option<&wire::NetworkOffer>,
    settings: NetworkSettings,
    state: &State,
) {
    new.attributes.remove(SUBNET_ATTRIBUTE);
    let Some(offer) = offer else { return };
    let foreign = offer
        .claimed
        .iter()
        .filter_map(|subnet| subnet.net())
        .filter(|subnet| !state.has_subnet(subnet));
    let routes: Vec<_> = offer
        .routes
        .iter()
        .filter_map(|route| route.net())
        .chain(foreign)
        .collect();
    let problem = match settings.overlap(&routes) {
        Some(route) => format!(
            "task-network-range {} overlaps {route}, which this machine uses; set another range on every node",
            settings.range
        ),
        None if state.version() < StateVersion::NETWORK => {
            "not every node is upgraded yet".to_owned()
        }
        None => {
            new.network = Some(NetworkOffer {
                host: offer.host.into(),
                settings,
            });
            return;
        }
    };
    new.attributes.insert(PROBLEM_ATTRIBUTE.to_owned(), problem);
}

/// Whether the task is to stop and may still be in some instance's DNS.
fn is_leaving_dns(state: &State, task: &Task) -> bool {
    state.has_any_task_network()
        && task.service.is_some()
        && (task.last, task.desired) == (TaskStatus::Running, DesiredStatus::Stopped)
}

/// How long a full set of these tasks has to wait, because it carries stops that were decided just now.
pub(super) fn full_set_delay<'a>(
    state: &State,
    tasks: impl Iterator<Item = &'a Task>,
    now: Millis,
) -> Duration {
    let newest = tasks
        .filter(|task| is_leaving_dns(state, task))
        .filter_map(|task| task.stopping_at)
        .max();
    newest.map_or(Duration::ZERO, |at| {
        WITHDRAWAL.saturating_sub(Duration::from_millis(now.since_ms(at)))
    })
}

/// Batches of task stops that are not sent yet, oldest first. Each batch is due after [`WITHDRAWAL`].
#[derive(Default)]
pub(super) struct DelayedStops(VecDeque<(Instant, BTreeSet<TaskId>)>);

impl DelayedStops {
    /// Takes the tasks that have to leave DNS first out of `changed`.
    pub(super) fn take_from(&mut self, state: &State, changed: &mut BTreeSet<TaskId>) {
        let is_delayed = |id: &TaskId| {
            state
                .task(id)
                .is_some_and(|task| is_leaving_dns(state, task))
        };
        let delayed: BTreeSet<TaskId> = changed.extract_if(.., is_delayed).collect();
        if !delayed.is_empty() {
            self.0.push_back((Instant::now() + WITHDRAWAL, delayed));
        }
    }

    /// Waits until the oldest batch is due, and returns it. Cancel-safe.
    pub(super) async fn due(&mut self) -> Option<BTreeSet<TaskId>> {
        sleep_until(self.0.front()?.0).await;
        self.0.pop_front().map(|(_, tasks)| tasks)
    }
}
