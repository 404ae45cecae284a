//! The listening sockets: opened, kept across changes of configuration, closed, and tried again while their ports are taken.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, SocketAddrV4};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use socket2::{Socket, Type};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::bind::{Claim, bind, end_sharing};
use super::connection::{self, Served};
use super::frontend::Frontend;
use super::hosts::VirtualHosts;
use super::{Shared, client_address, telemetry, tunnel, udp};
use crate::dns::outside;

/// The pause after `accept` fails, as it does without file descriptors.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);
/// The delay before a bind error is reported. A port can be briefly in use while it passes between proxies on one machine.
const REPORT_AFTER: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Port {
    pub(super) address: SocketAddrV4,
    pub(super) is_udp: bool,
}

impl Port {
    fn of(socket: &Socket) -> Option<Self> {
        Some(Self {
            address: socket.local_addr().ok()?.as_socket_ipv4()?,
            is_udp: socket.r#type().ok()? == Type::DGRAM,
        })
    }

    fn overlaps(self, other: Self) -> bool {
        (self.is_udp, self.address.port()) == (other.is_udp, other.address.port())
            && [self, other]
                .iter()
                .any(|one| one.address.ip().is_unspecified())
    }
}

#[derive(Clone)]
pub(super) enum Purpose {
    Listener(Arc<VirtualHosts>),
    /// Where the firewall sends connections to aliases.
    Aliases,
    /// DNS for the names of load balancers, served to resolvers outside the cluster.
    Dns,
    Metrics,
    /// Connects to this machine's tasks on behalf of other machines' proxies.
    Relay,
}

impl Purpose {
    fn frontends(&self) -> &[Arc<Frontend>] {
        match self {
            Self::Listener(hosts) => &hosts.frontends,
            Self::Aliases | Self::Dns | Self::Metrics | Self::Relay => &[],
        }
    }

    fn token(&self) -> Option<u64> {
        self.frontends().first().map(|one| one.token)
    }

    /// Whether connections that were accepted for `old` can go on.
    fn continues(&self, old: &Self) -> bool {
        match (self, old) {
            (Self::Listener(new), Self::Listener(old)) => {
                new.first().tls.is_some() == old.first().tls.is_some()
                    && old
                        .frontends
                        .iter()
                        .any(|one| new.with_token(one.token).is_some())
            }
            _ => std::mem::discriminant(self) == std::mem::discriminant(old),
        }
    }
}

struct Open {
    purpose: Purpose,
    /// Set if the socket serves load balancer listeners.
    served: Option<Served>,
    /// `socket`, `claim` and `accepting` are `None` once a new process has taken over the port.
    socket: Option<Socket>,
    claim: Option<Claim>,
    accepting: Option<AbortOnDropHandle<()>>,
}

#[derive(Default)]
pub(super) struct Sockets {
    open: BTreeMap<Port, Open>,
    /// The ports that are needed but not open yet.
    pending: BTreeMap<Port, Purpose>,
    /// The bind error of each pending port, and when it began. A port that another agent's proxy serves has no entry.
    errors: BTreeMap<Port, (String, Instant)>,
    /// Sockets received from the previous process, kept until the first configuration.
    pub(super) inherited: Vec<Socket>,
    is_retired: bool,
}

impl Sockets {
    pub(super) fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    pub(super) fn configure(&mut self, shared: &Arc<Shared>, mut wanted: BTreeMap<Port, Purpose>) {
        let is_gone = |port: &Port, open: &mut Open| {
            wanted
                .get(port)
                .is_none_or(|purpose| !purpose.continues(&open.purpose))
        };
        for (_, open) in self.open.extract_if(.., is_gone) {
            open.served.inspect(|served| served.closed.cancel());
            // Offer the socket for reuse. Its accept task still holds a duplicate, so a new bind would fail.
            self.inherited.extend(open.socket);
        }
        for (port, open) in &mut self.open {
            let purpose = wanted.remove(port).expect("the others were closed");
            if let (Purpose::Listener(hosts), Some(served)) = (&purpose, &open.served) {
                served.hosts.store(Arc::clone(hosts));
            }
            open.claim
                .take_if(|_| purpose.token() != open.purpose.token());
            open.purpose = purpose;
        }
        self.pending = wanted;
        self.retry(shared);
        self.inherited.clear();
    }

    pub(super) fn retry(&mut self, shared: &Arc<Shared>) {
        let (pending, before) = (
            std::mem::take(&mut self.pending),
            std::mem::take(&mut self.errors),
        );
        if self.is_retired {
            return;
        }
        for (port, purpose) in pending {
            match self
                .socket_for(port)
                .and_then(|socket| start(shared, socket, port, &purpose))
            {
                Ok(open) => drop(self.open.insert(port, open)),
                Err(error) => {
                    if purpose
                        .token()
                        .is_some_and(|token| !Claim::exists(port, token))
                    {
                        let since = before
                            .get(&port)
                            .map_or_else(Instant::now, |(_, since)| *since);
                        self.errors.insert(port, (error.to_string(), since));
                    }
                    self.pending.insert(port, purpose);
                }
            }
        }
        for (port, open) in self
            .open
            .iter_mut()
            .filter(|(_, open)| open.claim.is_none())
        {
            open.claim = open
                .purpose
                .token()
                .and_then(|token| Claim::take(*port, token));
        }
    }

    fn socket_for(&mut self, port: Port) -> io::Result<Socket> {
        if let Some(known) = self
            .inherited
            .iter()
            .position(|socket| Port::of(socket) == Some(port))
        {
            let socket = self.inherited.swap_remove(known);
            // Release 16aaf3d leaves `SO_REUSEPORT` set.
            socket.set_reuse_port(false)?;
            end_sharing(port);
            return Ok(socket);
        }
        let overlapping = self.open.iter().filter(|(other, _)| port.overlaps(**other));
        bind(
            port,
            &Vec::from_iter(overlapping.filter_map(|(_, open)| open.socket.as_ref())),
        )
    }

    /// Stops accepting. Open connections still follow the configuration.
    pub(super) fn retire(&mut self) {
        self.is_retired = true;
        for open in self.open.values_mut() {
            (open.accepting, open.socket, open.claim) = (None, None, None);
        }
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Socket> {
        self.open.values().filter_map(|open| open.socket.as_ref())
    }

    pub(super) fn has_open(&self, balancer: &str) -> bool {
        self.open
            .values()
            .flat_map(|open| open.purpose.frontends())
            .any(|one| one.arn == balancer)
    }

    /// The persistent bind errors, each with the ARN of the affected load balancer.
    pub(super) fn problems(&self) -> impl Iterator<Item = (String, String)> {
        let lasting = self
            .errors
            .iter()
            .filter(|(_, (_, since))| since.elapsed() >= REPORT_AFTER);
        lasting.flat_map(|(port, (error, _))| {
            let problem = format!("cannot listen on port {}: {error}", port.address.port());
            self.pending[port]
                .frontends()
                .iter()
                .map(move |one| (one.arn.clone(), problem.clone()))
        })
    }
}

fn start(shared: &Arc<Shared>, socket: Socket, port: Port, purpose: &Purpose) -> io::Result<Open> {
    let served = match purpose {
        Purpose::Listener(hosts) => Some(Served {
            hosts: Arc::new(ArcSwap::new(Arc::clone(hosts))),
            closed: CancellationToken::new(),
        }),
        Purpose::Aliases | Purpose::Dns | Purpose::Metrics | Purpose::Relay => None,
    };
    // Accepted sockets inherit this. It finds the dead client of a quiet request, which no idle timeout may end.
    match purpose.frontends().first() {
        Some(frontend) if frontend.is_http => socket.set_tcp_keepalive(&tunnel::PROBES)?,
        _ => socket.set_keepalive(false)?,
    }
    let (shared, names) = (Arc::clone(shared), Arc::clone(&shared.names));
    let (udp, tcp) = (
        || UdpSocket::from_std(socket.try_clone()?.into()),
        || TcpListener::from_std(socket.try_clone()?.into()),
    );
    let task = match (served.clone(), purpose) {
        (Some(served), _) if port.is_udp => {
            tokio::spawn(udp::serve(shared, udp()?, served.hosts, port.address))
        }
        (_, Purpose::Dns) if port.is_udp => tokio::spawn(outside::serve_udp(names, udp()?)),
        (_, Purpose::Dns) => tokio::spawn(accept(shared, tcp()?, move |stream, _, permit| {
            let names = Arc::clone(&names);
            async move { drop((outside::serve_tcp(names, stream).await, permit)) }
        })),
        (_, Purpose::Relay) if port.is_udp => {
            tokio::spawn(client_address::relay_udp(shared, udp()?))
        }
        (_, Purpose::Relay) => tokio::spawn(accept(
            Arc::clone(&shared),
            tcp()?,
            move |stream, peer, permit| {
                let shared = Arc::clone(&shared);
                async move {
                    drop((
                        client_address::relay_tcp(&shared, stream, peer).await,
                        permit,
                    ));
                }
            },
        )),
        (_, Purpose::Metrics) => {
            tokio::spawn(accept(shared, tcp()?, |stream, _, permit| async move {
                drop((telemetry::serve_scrape(stream).await, permit));
            }))
        }
        (listener, _) => tokio::spawn(accept(
            Arc::clone(&shared),
            tcp()?,
            move |stream, peer, permit| {
                connection::open(Arc::clone(&shared), listener.clone(), stream, peer, permit)
            },
        )),
    };
    Ok(Open {
        purpose: purpose.clone(),
        served,
        socket: Some(socket),
        claim: None,
        accepting: Some(AbortOnDropHandle::new(task)),
    })
}

/// Accepts connections forever. A connection over the limit is closed at once.
async fn accept<F: Future<Output: Send> + Send + 'static>(
    shared: Arc<Shared>,
    listener: TcpListener,
    serve: impl Fn(TcpStream, SocketAddrV4, OwnedSemaphorePermit) -> F,
) {
    loop {
        match listener.accept().await {
            Ok((stream, SocketAddr::V4(peer))) => drop(
                Arc::clone(&shared.permits)
                    .try_acquire_owned()
                    .map(|permit| tokio::spawn(serve(stream, peer, permit))),
            ),
            _ => sleep(ACCEPT_RETRY).await,
        }
    }
}
