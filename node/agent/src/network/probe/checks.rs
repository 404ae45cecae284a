//! Schedules the agent's network probes: for each round of `quorate network check`, and periodically, so that `status` shows a
//! faulty machine.

use std::collections::BTreeMap;
use std::io;
use std::net::UdpSocket;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_dataplane::{OwnNetwork, gateway};
use quorate_proto::agent::NetworkCheck;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

use super::gateways;
use super::hop::{BlockedHop, HostFirewall};
use super::local::{LocalProbes, Site};
use super::peers::{self, Listeners};
use super::silence::Paths;
use crate::network::firewall::Peer;
use crate::network::{TaskNetwork, support};
use crate::runtime::Docker;

/// A check probes this many instances: those whose subnets follow this one's.
const PEERS_MAX: usize = 256;
/// How long heartbeats repeat the result of a check.
const CHECK_REPEATED: Duration = Duration::from_secs(20);
/// How long the probe still answers after a check, for instances that began later.
const ANSWERS_AFTER_CHECK: Duration = Duration::from_secs(10);
/// The delay before the first probe, and before the retry after a first failure. A failure counts only if it repeats.
const PROBE_SOON: Duration = Duration::from_secs(5);
const PROBE_WHILE_FAILING: Duration = Duration::from_secs(30);
const PROBE_WHILE_PASSING: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(crate) struct Checks {
    /// The round that the table asks for.
    round: watch::Sender<u64>,
    checked: Mutex<Option<(NetworkCheck, Instant)>>,
    /// What the local probes found the last two times.
    local: Mutex<[Option<String>; 2]>,
}

/// The parts of the endpoint table that a round of checks needs.
struct Targets {
    own: OwnNetwork,
    peers: Vec<Peer>,
    paths: Paths,
    listeners: Option<Listeners>,
    /// This instance has a loopback address, but some other instance does not.
    is_isolated: bool,
}

impl Checks {
    pub(crate) fn request(&self, round: u64) {
        self.round.send_replace(round);
    }

    pub(crate) fn recent(&self) -> Option<NetworkCheck> {
        let checked = self.checked.lock();
        let (check, at) = checked.as_ref()?;
        (at.elapsed() < CHECK_REPEATED).then(|| check.clone())
    }

    /// A warning for the machine's health report, if the last two local probes both failed.
    pub(crate) fn warning(&self) -> Option<String> {
        let [before, last] = self.local.lock().clone();
        before.and(last).map(|found| {
            format!("A probe failed: {found}. `quorate doctor` on that machine prints the fix")
        })
    }

    pub(crate) async fn run(&self, network: &TaskNetwork, docker: &Docker) -> ! {
        let (mut rounds, mut probe_at) = (self.round.subscribe(), Instant::now() + PROBE_SOON);
        loop {
            tokio::select! {
                _ = rounds.changed() => {
                    let round = *rounds.borrow_and_update();
                    if let Some(probes) = Box::pin(self.run_round(network, docker, round)).await {
                        let _ = timeout(ANSWERS_AFTER_CHECK, rounds.clone().changed()).await;
                        probes.remove(&network.netlink).await;
                    }
                }
                () = sleep_until(probe_at) => Box::pin(self.probe_locally(network, docker)).await,
            }
            probe_at = Instant::now()
                + match &*self.local.lock() {
                    [Some(_), Some(_)] => PROBE_WHILE_FAILING,
                    [None, Some(_)] => PROBE_SOON,
                    _ if !network.is_serving() => PROBE_SOON,
                    _ => PROBE_WHILE_PASSING,
                };
        }
    }

    /// Runs the local probes. Skips development instances (at a loopback address), where unexpected probe containers would confuse the user.
    async fn probe_locally(&self, network: &TaskNetwork, docker: &Docker) {
        let own = network
            .installed
            .lock()
            .await
            .subnet
            .as_ref()
            .map(|it| it.own);
        let Some(own) = own.filter(|own| !own.host.is_loopback() && network.is_serving()) else {
            return;
        };
        let blocked = async {
            let probes = start(network, docker, own).await?;
            let blocked = probes.blocked_hops(docker, &network.netlink).await;
            probes.remove(&network.netlink).await;
            blocked
        };
        self.note_local(&blocked.await);
    }

    fn note_local(&self, blocked: &io::Result<Vec<BlockedHop>>) {
        let found = match blocked {
            Ok(hops) => hops
                .iter()
                .find(|hop| !hop.is_optional())
                .map(BlockedHop::to_string),
            // Use a fixed text: the error names a container, and every new text costs an entry in the Raft log.
            Err(_) => Some("its container or link could not be created".to_owned()),
        };
        let mut local = self.local.lock();
        *local = [local[1].take(), found];
    }

    /// Publishes the result, and returns the probe that other instances may still need.
    async fn run_round(
        &self,
        network: &TaskNetwork,
        docker: &Docker,
        round: u64,
    ) -> Option<LocalProbes> {
        let mut check = NetworkCheck {
            round,
            ..NetworkCheck::default()
        };
        let mut probes = None;
        if let Some(targets) = targets(network).await {
            check.peers_probed = targets.peers.len() as u32;
            let started = start(network, docker, targets.own).await;
            probes = started
                .map_err(|error| check.problems.push(error.to_string()))
                .ok();
            if let Err(error) = self
                .examine((network, docker), probes.as_ref(), &targets, &mut check)
                .await
            {
                check.problems.push(format!("the check failed: {error}"));
            }
        }
        check.problems.extend(network.status.borrow().error.clone());
        *self.checked.lock() = Some((check, Instant::now()));
        probes
    }

    async fn examine(
        &self,
        (network, docker): (&TaskNetwork, &Docker),
        probes: Option<&LocalProbes>,
        targets: &Targets,
        check: &mut NetworkCheck,
    ) -> io::Result<()> {
        let local = async {
            let Some(probes) = probes else {
                return Ok(Vec::new());
            };
            let blocked = probes.blocked_hops(docker, &network.netlink).await;
            self.note_local(&blocked);
            io::Result::Ok(with_fixes(&blocked?, targets.own).await)
        };
        let between = async {
            let by_gateway =
                gateways::problems(targets.own, network.mtu(), &targets.peers, |peer| {
                    targets.paths.why_silent(peer)
                })
                .await?;
            let answering = targets
                .peers
                .iter()
                .filter(|peer| !by_gateway.contains_key(&peer.instance));
            let unreached = match probes {
                Some(probes) => {
                    peers::unreached(
                        &probes.task,
                        network.mtu(),
                        &Vec::from_iter(answering.cloned()),
                    )
                    .await?
                }
                None => BTreeMap::new(),
            };
            io::Result::Ok((by_gateway, unreached))
        };
        let listeners = async {
            match &targets.listeners {
                Some(listeners) => listeners.problems().await,
                None => Ok(Vec::new()),
            }
        };
        let (local, between, listeners) =
            tokio::join!(Box::pin(local), Box::pin(between), listeners);
        check
            .problems
            .extend(local.unwrap_or_else(|error| vec![error.to_string()]));
        check
            .problems
            .extend(misconfigurations(network, targets).await?);
        check.problems.extend(listeners?);
        let (by_gateway, unreached) = between?;
        check.problems.extend(by_gateway.into_values());
        check.unreached_probes = unreached.into_iter().collect();
        Ok(())
    }
}

async fn start(network: &TaskNetwork, docker: &Docker, own: OwnNetwork) -> io::Result<LocalProbes> {
    let site = Site {
        wants_task_network: true,
        own: Some(own),
        metadata_port: network.metadata_port,
    };
    Box::pin(LocalProbes::start(
        docker,
        &network.netlink,
        site,
        network.mtu(),
    ))
    .await
}

async fn with_fixes(hops: &[BlockedHop], own: OwnNetwork) -> Vec<String> {
    let hops = Vec::from_iter(hops.iter().filter(|hop| !hop.is_optional()));
    if hops.is_empty() {
        return Vec::new();
    }
    let firewall = HostFirewall::detect(Some(own.host)).await;
    hops.iter()
        .map(|hop| format!("{hop}; fix: {}", hop.fix(&firewall)))
        .collect()
}

async fn targets(network: &TaskNetwork) -> Option<Targets> {
    let installed = network.installed.lock().await;
    let subnet = installed.subnet.as_ref()?;
    let (own, hosts) = (subnet.own, &subnet.firewall.hosts);
    let mut peers = Vec::from_iter(subnet.links(&network.netlink).remote(hosts).cloned());
    peers.sort_by_key(|peer| (peer.subnet < own.subnet, peer.subnet));
    peers.truncate(PEERS_MAX);
    let handshakes = subnet.tunnel.as_ref().map(|it| it.peers_with_handshake());
    Some(Targets {
        own,
        peers,
        paths: Paths {
            own,
            hosts: hosts.clone(),
            handshakes: handshakes.unwrap_or_default(),
        },
        listeners: Listeners::after(&installed.table, own.host).filter(|_| !own.host.is_loopback()),
        is_isolated: own.host.is_loopback() && hosts.values().any(|peer| !peer.host.is_loopback()),
    })
}

async fn misconfigurations(network: &TaskNetwork, targets: &Targets) -> io::Result<Vec<String>> {
    let range = targets.own.range;
    let isolated = targets.is_isolated.then(|| "other machines cannot reach this one at its loopback address; set the agent's attribute quorate.address".to_owned());
    let used = support::used_ranges(&network.netlink, &network.config).await?;
    let overlaps = used
        .iter()
        .filter(|route| route.contains(&range) || range.contains(*route));
    let overlaps = overlaps.map(|route| {
        format!("task-network-range {range} overlaps {route}, which this machine uses")
    });
    // The agents of one machine share an address too, but their gateways are local.
    let own = targets.own;
    let same_address = targets.paths.hosts.values().filter(|peer| {
        !own.is_encrypted
            && !own.host.is_loopback()
            && peer.host == own.host
            && UdpSocket::bind((gateway(peer.subnet), 0)).is_err()
    });
    Ok(isolated
        .into_iter()
        .chain(overlaps)
        .chain(same_address.map(Paths::same_address))
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_reported_when_it_repeats_and_until_a_probe_passes() {
        let checks = Checks::default();
        let after = |hops: &[BlockedHop]| {
            checks.note_local(&Ok(hops.to_vec()));
            checks.warning().is_some()
        };
        let blocked = [BlockedHop::BetweenTasks];
        assert_eq!(
            [
                after(&blocked),
                after(&[]),
                after(&blocked),
                after(&blocked),
                after(&[])
            ],
            [false, false, false, true, false]
        );
    }
}
