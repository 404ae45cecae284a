//! The task network in an agent's session: whether its instance may join, and the delay between removing a task from DNS and stopping it.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use quorate_core::command::NewInstance;
use quorate_core::ids::{InstanceId, TaskId};
use quorate_core::network::{NetworkOffer, NetworkSettings, PROBLEM_ATTRIBUTE, SUBNET_ATTRIBUTE};
use quorate_core::state::{DesiredStatus, Instance, InstanceStatus, Task, TaskStatus};
use quorate_core::{Millis, State};
use quorate_proto::agent as wire;
use quorate_resources::elbv2::{CLIENT_ADDRESS_ATTRIBUTE, CLIENT_ADDRESS_CAPABILITY, TargetGroup};
use quorate_resources::sites::KEY_ATTRIBUTE;
use quorate_services::records::Record;
use tokio::time::{Instant, sleep_until};

/// Time for every instance to drop a task from DNS.
const WITHDRAWAL: Duration = Duration::from_secs(1);
const NO_WIREGUARD: &str = "the task network is encrypted, and this machine has no WireGuard or its agent is outdated; upgrade the agent, and use Linux 5.6 or newer or install wireguard-go. On a trusted LAN, run: quorate network configure --no-encrypt";
const OUTDATED: &str = "published ports show their clients' addresses, and this agent is too old to pass them on; upgrade the agent";
const KEY_TAKEN: &str = "another instance has this machine's WireGuard key; delete the file wireguard.key in the agent's data directory, and restart the agent";

/// Adds an agent's offer to join the task network to its registration. If the offer is declined, adds the reason as an attribute instead.
pub(super) fn admit(
    new: &mut NewInstance,
    offer: Option<&wire::NetworkOffer>,
    settings: NetworkSettings,
    state: &State,
) {
    new.attributes.remove(SUBNET_ATTRIBUTE);
    let is_key_taken = is_key_taken(new, state);
    if is_key_taken {
        new.attributes.remove(KEY_ATTRIBUTE);
    }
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
        None if is_key_taken && state.encrypts_network() => KEY_TAKEN.to_owned(),
        None if state.encrypts_network() && !new.attributes.contains_key(KEY_ATTRIBUTE) => {
            NO_WIREGUARD.to_owned()
        }
        None if would_hide_client_addresses(new, state) => OUTDATED.to_owned(),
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

/// The instance that the agent has had until now.
fn known_instance<'a>(new: &NewInstance, state: &'a State) -> Option<&'a Instance> {
    if new.returning {
        state.instance(&new.id)
    } else {
        state.instance(&state.instance_with_token(&new.token)?)
    }
}

/// Whether the agent would begin to hide addresses on which an application relies. An old agent that is on the network stays there.
fn would_hide_client_addresses(new: &NewInstance, state: &State) -> bool {
    let mut groups = Record::<TargetGroup>::list(state, "");
    state.is_migrated()
        && !new.attributes.contains_key(CLIENT_ADDRESS_CAPABILITY)
        && !known_instance(new, state).is_some_and(Instance::hides_client_addresses)
        && groups.any(|it| it.data.attributes.is_on(CLIENT_ADDRESS_ATTRIBUTE))
}

/// Whether another instance has the registration's WireGuard key. Peers would send that instance's traffic to the wrong machine.
fn is_key_taken(new: &NewInstance, state: &State) -> bool {
    let key = new.attributes.get(KEY_ATTRIBUTE).map(String::as_str);
    let known = known_instance(new, state).and_then(Instance::wireguard_key);
    key.is_some()
        && key != known
        && state
            .instances()
            .any(|one| one.status != InstanceStatus::Inactive && one.wireguard_key() == key)
}

/// Whether the instance got its subnet before the network was encrypted, and has to register again to be declined.
pub(super) fn must_leave(state: &State, instance: InstanceId) -> bool {
    state.instance(&instance).is_some_and(|one| {
        one.enabled_network().is_some() && one.wireguard_key().is_none() && state.encrypts_network()
    })
}

/// The warning for an instance that has no handshake with `peers`. A peer that is or just was disconnected is no surprise.
pub(super) fn handshake_warning(state: &State, peers: &[String], now: Millis) -> Option<String> {
    const NAMED_MAX: usize = 2;
    const CONNECTED_MIN_MS: u64 = 30_000;
    let peers = peers
        .iter()
        .filter_map(|id| state.instance(&id.parse().ok()?));
    let peers =
        Vec::from_iter(peers.filter(|it| {
            it.connected && now.since_ms(it.connection_changed_at) > CONNECTED_MIN_MS
        }));
    let names = Vec::from_iter(
        peers
            .iter()
            .take(NAMED_MAX)
            .map(|it| format!("{:.40} ({})", it.hostname, it.id)),
    );
    let more = if peers.len() > NAMED_MAX {
        " and others"
    } else {
        ""
    };
    (!peers.is_empty()).then(|| format!("It has no WireGuard handshake with {}{more}. To find the cause, run: quorate network check", names.join(", ")))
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
