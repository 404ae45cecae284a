//! Network probes within one machine: from tasks to the agent's services, between tasks, and from a simulated outside host.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};

use futures::future::try_join_all;
use quorate_dataplane::{CONNECT_PORT, DNS_PORT, OwnNetwork, gateway};
use tokio_util::task::AbortOnDropHandle;

use super::hop::{BlockedHop, HostPort};
use super::sockets::{
    ANSWER_LIMIT, ECHO_PORT, FORWARD_LIMIT, IP_AND_UDP_HEADER_BYTES, Origin, SMALL_BYTES,
    TestListener,
};
use super::wiring::{LinkKind, Probe, SpareAddresses, claim_when_free, probe_address};
use crate::network::netlink::Netlink;
use crate::network::support::ETHERNET_MTU;
use crate::network::{namespace, netfilter};
use crate::runtime::Docker;

/// A sample port that represents any host port of a task.
const HOST_PORT: u16 = 6579;

/// Describes which parts of Quorate are installed on the machine under test.
#[derive(Clone, Copy)]
pub(crate) struct Site {
    pub(crate) wants_task_network: bool,
    /// The installed task network. With it, the agent's own DNS server and metadata endpoint have to answer.
    pub(crate) own: Option<OwnNetwork>,
    pub(crate) metadata_port: u16,
}

/// A port that tasks need, and where they find it once the agent runs.
struct Service {
    port: HostPort,
    address: Option<SocketAddrV4>,
}

#[derive(PartialEq)]
enum Outcome {
    Reached,
    Blocked,
    NotServed,
}

impl Site {
    fn services(self, bridge: Ipv4Addr) -> Vec<Service> {
        let dns = self
            .own
            .map(|own| SocketAddrV4::new(gateway(own.subnet), 53));
        let metadata = self
            .own
            .map(|_| SocketAddrV4::new(bridge, self.metadata_port));
        let of_network = [
            (HostPort::udp(DNS_PORT, "DNS"), dns),
            (HostPort::tcp(DNS_PORT, "DNS"), dns),
            // The data plane listens only while there are aliases.
            (HostPort::tcp(CONNECT_PORT, "Service Connect"), None),
        ];
        let of_network = of_network.into_iter().filter(|_| self.wants_task_network);
        let metadata = (
            HostPort::tcp(self.metadata_port, "metadata and role credentials"),
            metadata,
        );
        of_network
            .chain([metadata])
            .map(|(port, address)| Service { port, address })
            .collect()
    }
}

impl Service {
    async fn probe(&self, from: Origin<'_>, listener: &TestListener) -> io::Result<Outcome> {
        let is_served = async {
            match self.address {
                Some(address) if self.port.is_udp => from.resolves(address).await,
                Some(address) => from.connects(address).await,
                None => listener.is_reached(from).await,
            }
        };
        Ok(if is_served.await? {
            Outcome::Reached
        } else if self.address.is_some() && listener.is_reached(from).await? {
            Outcome::NotServed
        } else {
            Outcome::Blocked
        })
    }
}

/// A simulated task: a probe container's network namespace, connected by the same kind of link as a real task.
pub(super) struct LocalProbes {
    site: Site,
    mtu: u32,
    pub(super) task: Probe,
    _echo: AbortOnDropHandle<()>,
    spare: SpareAddresses,
}

impl LocalProbes {
    /// Creates the simulated task. Other instances can reach it once this returns.
    pub(super) async fn start(
        docker: &Docker,
        netlink: &Netlink,
        site: Site,
        mtu: u32,
    ) -> io::Result<Self> {
        let spare = SpareAddresses::claim()?;
        let addresses = site.own.map_or((spare.host, spare.probes[0]), |own| {
            (gateway(own.subnet), probe_address(own.subnet))
        });
        let namespace = docker
            .with_probe_container("none", async |namespace| Ok(namespace))
            .await?;
        let task = Probe::connect(netlink, namespace, LinkKind::Task, addresses, mtu).await?;
        let echo =
            Origin::Namespace(&task.namespace).echo(SocketAddrV4::new(task.address, ECHO_PORT))?;
        Ok(Self {
            site,
            mtu,
            task,
            _echo: echo,
            spare,
        })
    }

    pub(super) async fn blocked_hops(
        &self,
        docker: &Docker,
        netlink: &Netlink,
    ) -> io::Result<Vec<BlockedHop>> {
        let addresses = (self.spare.host, self.spare.probes[1]);
        let other = Probe::connect(
            netlink,
            namespace::create()?,
            LinkKind::Task,
            addresses,
            self.mtu,
        )
        .await?;
        let probed = async {
            let address = SocketAddrV4::new(other.address, ECHO_PORT);
            let _echo = Origin::Namespace(&other.namespace).echo(address)?;
            let (to_machine, to_tasks) =
                tokio::join!(self.to_machine(docker, address), self.to_tasks(address));
            Ok([to_machine?, to_tasks?].concat())
        };
        let probed = probed.await;
        other.remove(netlink).await;
        probed
    }

    /// Probes the paths from containers to this machine. `other` is the echo address of a second simulated task.
    async fn to_machine(
        &self,
        docker: &Docker,
        other: SocketAddrV4,
    ) -> io::Result<Vec<BlockedHop>> {
        let bridge = docker
            .bridge()
            .ok_or_else(|| io::Error::other("Docker has no default bridge"))?;
        let services = self.site.services(bridge.addr());
        let listeners = services
            .iter()
            .map(|one| TestListener::open(self.spare.host, one.port));
        let listeners = listeners.collect::<io::Result<Vec<_>>>()?;
        let any_port = TestListener::open(self.spare.host, HostPort::tcp(HOST_PORT, ""))?;
        let probe_all = async |from: Origin<'_>| {
            try_join_all(
                services
                    .iter()
                    .zip(&listeners)
                    .map(|(one, listener)| one.probe(from, listener)),
            )
            .await
        };
        let of_task = async {
            match self.site.wants_task_network {
                true => probe_all(Origin::Namespace(&self.task.namespace)).await,
                false => Ok(Vec::new()),
            }
        };
        let of_bridged = docker.with_probe_container("bridge", async |namespace| {
            let from = Origin::Namespace(&namespace);
            tokio::try_join!(
                probe_all(from),
                from.is_echoed(other, SMALL_BYTES, FORWARD_LIMIT),
                any_port.is_reached(from)
            )
        });
        // `try_join` could drop `of_bridged` before it has removed its container.
        let (of_task, of_bridged) = tokio::join!(of_task, of_bridged);
        let (of_bridged, is_forwarded, reaches_host_ports) = of_bridged?;
        let mut blocked = summarize(&services, &of_task?, &of_bridged);
        blocked.extend((!is_forwarded).then_some(BlockedHop::BeyondBridge));
        blocked.extend((!reaches_host_ports).then_some(BlockedHop::ToHostPorts));
        Ok(blocked)
    }

    async fn to_tasks(&self, other_address: SocketAddrV4) -> io::Result<Vec<BlockedHop>> {
        if !self.site.wants_task_network {
            return Ok(Vec::new());
        }
        let own = SocketAddrV4::new(self.task.address, ECHO_PORT);
        let full_size = self.mtu as usize - IP_AND_UDP_HEADER_BYTES;
        let (is_forwarded, is_proxied) = tokio::try_join!(
            Origin::Namespace(&self.task.namespace).is_echoed(
                other_address,
                full_size,
                FORWARD_LIMIT
            ),
            Origin::Proxy.is_echoed(own, SMALL_BYTES, ANSWER_LIMIT),
        )?;
        let hops = [
            (is_forwarded, BlockedHop::BetweenTasks),
            (is_proxied, BlockedHop::FromProxy),
        ];
        Ok(hops
            .into_iter()
            .filter(|(is_open, _)| !is_open)
            .map(|(_, hop)| hop)
            .collect())
    }

    pub(super) async fn remove(self, netlink: &Netlink) {
        self.task.remove(netlink).await;
    }
}

fn summarize(services: &[Service], of_task: &[Outcome], of_bridged: &[Outcome]) -> Vec<BlockedHop> {
    let ports = |outcomes: &[Outcome], wanted: Outcome| {
        let found = services
            .iter()
            .zip(outcomes)
            .filter(|(_, outcome)| **outcome == wanted);
        Some(Vec::from_iter(found.map(|(service, _)| service.port)))
            .filter(|ports| !ports.is_empty())
    };
    let not_served = ports(of_task, Outcome::NotServed).or(ports(of_bridged, Outcome::NotServed));
    [
        ports(of_task, Outcome::Blocked).map(BlockedHop::FromTask),
        ports(of_bridged, Outcome::Blocked).map(BlockedHop::FromBridge),
        not_served.map(BlockedHop::NotServed),
    ]
    .into_iter()
    .flatten()
    .collect()
}

/// Runs the local probes from a process other than the agent, such as `quorate doctor`.
pub(crate) async fn probe_tasks(docker: &Docker, mut site: Site) -> io::Result<Vec<BlockedHop>> {
    let (netlink, _turn) = (Netlink::connect()?, claim_when_free("doctor").await?);
    if let Some(own) = site.own
        && !netfilter::admits_probes(own.subnet).await
    {
        site.own = None;
    }
    let probes = LocalProbes::start(docker, &netlink, site, ETHERNET_MTU).await?;
    // An agent adds the same exceptions to Docker's policy, and needs them as long as it has a table.
    let has_no_agent = async || netfilter::tables().await.is_ok_and(|all| all.is_empty());
    let adds_exceptions = site.wants_task_network && has_no_agent().await;
    let blocked = async {
        if adds_exceptions {
            netfilter::set_docker_exceptions(true).await?;
        }
        probes.blocked_hops(docker, &netlink).await
    };
    let blocked = blocked.await;
    probes.remove(&netlink).await;
    if adds_exceptions && has_no_agent().await {
        netfilter::set_docker_exceptions(false).await?;
    }
    blocked
}

/// Whether the firewall lets an unknown outside host reach a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// A probe got through.
    Open,
    /// The probe got no response.
    Closed,
    /// The port is in use and cannot be probed. A free port was probed instead, and was closed.
    ClosedByDefault,
}

/// Probes each port from a simulated outside host. Needs root, but not Docker.
pub async fn reach_from_outside(ports: &[HostPort]) -> io::Result<Vec<Reach>> {
    let (netlink, spare) = (Netlink::connect()?, SpareAddresses::claim()?);
    let addresses = (spare.host, spare.probes[0]);
    let outside = Probe::connect(
        &netlink,
        namespace::create()?,
        LinkKind::Outside,
        addresses,
        ETHERNET_MTU,
    )
    .await?;
    let reached = try_join_all(ports.iter().map(async |port| {
        let listener = TestListener::open(spare.host, *port)?;
        let is_open = listener
            .is_reached(Origin::Namespace(&outside.namespace))
            .await?;
        io::Result::Ok(match is_open {
            true => Reach::Open,
            false if listener.address.port() == port.number => Reach::Closed,
            false => Reach::ClosedByDefault,
        })
    }))
    .await;
    outside.remove(&netlink).await;
    reached
}
