//! The encrypted task network: one routed WireGuard device, whose peers come from the endpoint table.
//!
//! ```text
//! shop (NAT) --dials--> machine with a public endpoint <--dials-- other shop (NAT)
//!                       relays between the shops
//! ```
//!
//! [`plan`] decides the peers, [`device`] talks to WireGuard, and [`Tunnel`] applies the differences.

mod device;
#[cfg(test)]
mod kernel_tests;
mod key;
mod plan;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use ipnet::Ipv4Net;
use quorate_dataplane::gateway;
use quorate_resources::sites::WIREGUARD_PORT;
use tokio::time::{Instant, timeout};

pub(super) use self::device::Device;
use self::device::{Changes, PeerSettings, PeerState};
pub(super) use self::key::PrivateKey;
use self::key::PublicKey;
pub(crate) use self::key::forget_key;
use self::plan::WantedPeer;
pub(super) use self::plan::{Path, key_of, path};
use super::firewall::Peer;
use super::names::OVERLAY;
use super::netlink::Netlink;
use super::{netfilter, probe, subnet};
use crate::connection::tcp;

/// The outer IPv6, UDP and WireGuard headers.
pub(super) const OVERHEAD: u32 = 80;
/// WireGuard's own advice for NAT. It also keeps a handshake current, so that a missing handshake means a fault.
const KEEPALIVE_S: u16 = 25;
/// A working peer shakes hands every two to three minutes.
const HANDSHAKE_AGE_MAX: Duration = Duration::from_secs(240);
/// How long a new peer may take for its first handshake.
const FIRST_HANDSHAKE_WAIT: Duration = Duration::from_secs(15);
/// How often machines at other sites are pinged, on an ordinary line and on a metered line. Unlike a keepalive, a ping gets an
/// answer, and makes WireGuard shake hands again if the peer has rebooted.
const PING_EVERY: [Duration; 2] = [Duration::from_secs(4), Duration::from_secs(24)];
/// How late the answer to a ping may be. If a firewall drops the ping, WireGuard answers by itself after ten seconds.
const ANSWER_WAIT: Duration = Duration::from_secs(17);
/// How long DNS may delay a repair. A later answer is used by the next repair.
const RESOLVE_WAIT: Duration = Duration::from_millis(300);
/// Bounds the size of a heartbeat.
const REPORTED_MAX: usize = 16;

/// Whether the kernel has WireGuard, or wireguard-go is installed.
pub(super) async fn is_supported() -> bool {
    device::has_kernel_support().await
        || netfilter::run("wireguard-go", &["--version"], "")
            .await
            .is_ok()
}

/// Creates the device, with wireguard-go if the kernel has no WireGuard. wireguard-go keeps running when the agent stops.
pub(super) async fn create(netlink: &Netlink) -> io::Result<()> {
    if device::has_kernel_support().await {
        netlink.add_wireguard().await
    } else {
        netfilter::run("wireguard-go", &[OVERLAY], "")
            .await
            .map(drop)
    }
}

/// What the agent has observed of one peer.
struct Observed {
    instance: String,
    added_at: Instant,
    /// The address that the peer's endpoint last resolved to.
    dialed: Option<SocketAddr>,
    received_bytes: u64,
    received_at: Option<Instant>,
    is_dialed: bool,
    has_handshake: bool,
}

/// Keeps the device's key and peers equal to the endpoint table.
pub(super) struct Tunnel {
    key: PrivateKey,
    ping_every: Duration,
    pinged_at: Option<Instant>,
    observed: BTreeMap<PublicKey, Observed>,
}

impl Tunnel {
    pub(super) fn new(key: PrivateKey, is_metered: bool) -> Self {
        Self {
            key,
            ping_every: PING_EVERY[usize::from(is_metered)],
            pinged_at: None,
            observed: BTreeMap::new(),
        }
    }

    /// Changes only what differs, because rewriting a peer would discard an endpoint that WireGuard has learned.
    pub(super) async fn sync(
        &mut self,
        device: Device,
        own: &Peer,
        others: &[&Peer],
        range: Ipv4Net,
    ) -> io::Result<()> {
        let (state, now) = (device.read().await?, Instant::now());
        let has_own_key = state.key == Some(self.key.public());
        if !has_own_key && state.key.is_some() && subnet::claimed().len() > 1 {
            return Err(io::Error::other(format!(
                "another agent on this machine uses {OVERLAY}; the encrypted task network allows one agent for each machine"
            )));
        }
        self.observe(&state.peers, now);
        let wanted = plan::peers(own, others, range, |key| {
            self.answers(key, state.peers.get(key), now)
        });
        self.observed.retain(|key, _| wanted.contains_key(key));
        let lacks_handshake = |key: &PublicKey| !state.peers.get(key).is_some_and(has_handshake);
        let names = wanted.iter().filter_map(|(key, it)| {
            it.endpoint
                .as_ref()
                .filter(|name| lacks_handshake(key) || tcp::last_resolved(name).is_empty())
        });
        let _ = timeout(
            RESOLVE_WAIT,
            futures::future::join_all(names.map(|name| tcp::resolve(name))),
        )
        .await;
        let removed = state.peers.keys().filter(|key| !wanted.contains_key(key));
        let mut changes = Changes {
            identity: (!has_own_key || state.port != WIREGUARD_PORT)
                .then_some((&self.key, WIREGUARD_PORT)),
            peers: removed.map(|key| (*key, None)).collect(),
        };
        for (key, peer) in &wanted {
            let current = state.peers.get(key);
            let observed = self
                .observed
                .entry(*key)
                .or_insert_with(|| Observed::new(peer, current, now));
            changes
                .peers
                .extend(observed.change(peer, current).map(|it| (*key, Some(it))));
        }
        device.change(&changes).await?;
        if self.pinged_at.is_none_or(|at| now >= at + self.ping_every) {
            self.pinged_at = Some(now);
            let remote = wanted.values().filter(|it| it.is_pinged);
            probe::ping(&remote.map(|it| gateway(it.allowed[0])).collect())?;
        }
        Ok(())
    }

    fn observe(&mut self, peers: &BTreeMap<PublicKey, PeerState>, now: Instant) {
        for (key, observed) in &mut self.observed {
            let current = peers.get(key);
            let bytes = current.map_or(0, |it| it.received_bytes);
            if std::mem::replace(&mut observed.received_bytes, bytes) != bytes && bytes > 0 {
                observed.received_at = Some(now);
            }
            observed.has_handshake = current.is_some_and(has_handshake);
        }
    }

    /// Whether a relay is alive.
    fn answers(&self, key: &PublicKey, current: Option<&PeerState>, now: Instant) -> bool {
        match self.observed.get(key) {
            Some(observed) => observed
                .received_at
                .is_some_and(|at| now < at + self.ping_every + ANSWER_WAIT),
            None => current.is_some_and(has_handshake),
        }
    }

    /// The instances that this machine connects to in vain. A peer that should connect to this machine reports its own failure.
    pub(super) fn peers_without_handshake(&self) -> Vec<String> {
        let failing = self.observed.values().filter(|it| {
            it.is_dialed && !it.has_handshake && it.added_at.elapsed() > FIRST_HANDSHAKE_WAIT
        });
        failing
            .take(REPORTED_MAX)
            .map(|it| it.instance.clone())
            .collect()
    }

    /// The instances with which this machine has a current handshake.
    pub(super) fn peers_with_handshake(&self) -> BTreeSet<String> {
        self.observed
            .values()
            .filter(|it| it.has_handshake)
            .map(|it| it.instance.clone())
            .collect()
    }
}

impl Observed {
    fn new(peer: &WantedPeer, current: Option<&PeerState>, now: Instant) -> Self {
        let has_handshake = current.is_some_and(has_handshake);
        Self {
            instance: peer.instance.clone(),
            added_at: now,
            dialed: None,
            received_bytes: current.map_or(0, |it| it.received_bytes),
            received_at: has_handshake.then_some(now),
            is_dialed: false,
            has_handshake,
        }
    }

    /// The settings to write, if the peer's `current` settings are wrong. The endpoint is set if the table names a new endpoint, or if
    /// the endpoint that WireGuard uses does not work.
    fn change(&mut self, peer: &WantedPeer, current: Option<&PeerState>) -> Option<PeerSettings> {
        let resolved = peer
            .endpoint
            .as_deref()
            .map(tcp::last_resolved)
            .unwrap_or_default();
        let address = resolved.into_iter().min_by_key(SocketAddr::is_ipv6);
        let has_moved = self.dialed.is_some() && self.dialed != address;
        self.dialed = address;
        self.is_dialed = peer.endpoint.is_some();

        let current = current.map(|state| &state.settings);
        let endpoint_in_use = current.and_then(|settings| settings.endpoint);
        // Without an endpoint in the change, WireGuard keeps the endpoint that it has learned.
        let keeps_learned_endpoint = self.has_handshake && !has_moved;
        let endpoint = if keeps_learned_endpoint || address == endpoint_in_use {
            None
        } else {
            address
        };
        let wanted = PeerSettings {
            endpoint,
            keepalive_s: if self.is_dialed { KEEPALIVE_S } else { 0 },
            allowed: peer.allowed.clone(),
        };
        let Some(current) = current else {
            return Some(wanted);
        };
        let needs_change = wanted.endpoint.is_some()
            || current.keepalive_s != wanted.keepalive_s
            || BTreeSet::from_iter(&current.allowed) != BTreeSet::from_iter(&wanted.allowed);
        needs_change.then_some(wanted)
    }
}

fn has_handshake(peer: &PeerState) -> bool {
    let age = (SystemTime::UNIX_EPOCH + peer.handshake_at)
        .elapsed()
        .unwrap_or_default();
    !peer.handshake_at.is_zero() && age < HANDSHAKE_AGE_MAX
}
