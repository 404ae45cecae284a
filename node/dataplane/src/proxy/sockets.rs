//! The listening sockets: opened, kept across changes of configuration, closed, and tried again while their ports are taken.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, SocketAddrV4};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use socket2::{Domain, SockRef, Socket, Type};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::connection::Connection;
use super::frontend::Frontend;
use super::{Shared, telemetry, udp};
use crate::security::TCP;

const BACKLOG: i32 = 4096;
/// The pause after `accept` fails, as it does without file descriptors.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);
/// TCP's first retransmission timeout.
const RULE_REPLACEMENT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Port {
    pub(super) address: SocketAddrV4,
    pub(super) is_udp: bool,
}

#[derive(Clone)]
pub(super) enum Purpose {
    /// With the ARN of its balancer.
    Listener(String, Arc<Frontend>),
    /// Where the firewall sends connections to aliases.
    Aliases,
    /// The names of balancers, for resolvers outside.
    Dns,
    Metrics,
}

impl Purpose {
    /// The ARN of the balancer, or nothing.
    fn owner(&self) -> &str {
        match self {
            Self::Listener(balancer, _) => balancer,
            Self::Aliases | Self::Dns | Self::Metrics => "",
        }
    }
}

struct Open {
    owner: String,
    /// Absent once a successor has it.
    socket: Option<Socket>,
    frontend: Option<Arc<ArcSwap<Frontend>>>,
    closed: CancellationToken,
    /// Absent once a successor accepts.
    accepting: Option<AbortOnDropHandle<()>>,
}

#[derive(Default)]
pub(super) struct Sockets {
    open: BTreeMap<Port, Open>,
    /// Those that could not be opened, with the error.
    failed: BTreeMap<Port, (Purpose, String)>,
    /// A predecessor's, until the first configuration.
    pub(super) inherited: Vec<Socket>,
    is_retired: bool,
}

impl Sockets {
    pub(super) fn configure(&mut self, shared: &Arc<Shared>, mut wanted: BTreeMap<Port, Purpose>) {
        let is_gone = |port: &Port, open: &mut Open| {
            wanted
                .get(port)
                .is_none_or(|purpose| purpose.owner() != open.owner)
        };
        self.open
            .extract_if(.., is_gone)
            .for_each(|(_, open)| open.closed.cancel());
        for (port, open) in &self.open {
            if let (Some(Purpose::Listener(_, new)), Some(frontend)) =
                (wanted.remove(port), &open.frontend)
            {
                frontend.store(new);
            }
        }
        self.failed = wanted
            .into_iter()
            .map(|(port, purpose)| (port, (purpose, String::new())))
            .collect();
        self.retry(shared);
        self.inherited.clear();
    }

    pub(super) fn retry(&mut self, shared: &Arc<Shared>) {
        for (port, (purpose, _)) in std::mem::take(&mut self.failed)
            .into_iter()
            .filter(|_| !self.is_retired)
        {
            let is_it = |socket: &Socket| {
                socket
                    .local_addr()
                    .is_ok_and(|own| own.as_socket_ipv4() == Some(port.address))
                    && socket
                        .r#type()
                        .is_ok_and(|kind| (kind == Type::DGRAM) == port.is_udp)
            };
            let socket = self
                .inherited
                .iter()
                .position(is_it)
                .map_or_else(|| bind(port), |known| Ok(self.inherited.swap_remove(known)));
            match socket.and_then(|socket| start(shared, socket, port, &purpose)) {
                Ok(open) => drop(self.open.insert(port, open)),
                Err(error) => drop(self.failed.insert(port, (purpose, error.to_string()))),
            }
        }
    }

    /// Stops accepting. Open connections still follow the configuration.
    pub(super) fn retire(&mut self) {
        self.is_retired = true;
        self.open
            .values_mut()
            .for_each(|open| (open.accepting, open.socket) = (None, None));
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Socket> {
        self.open.values().filter_map(|open| open.socket.as_ref())
    }

    pub(super) fn has_open(&self, balancer: &str) -> bool {
        self.open.values().any(|open| open.owner == balancer)
    }

    /// By the ARN of the balancer.
    pub(super) fn problems(&self) -> impl Iterator<Item = (String, String)> {
        let of_listeners = self
            .failed
            .iter()
            .filter(|(_, (purpose, _))| !purpose.owner().is_empty());
        of_listeners.map(|(port, (purpose, error))| {
            (
                purpose.owner().to_owned(),
                format!("cannot listen on port {}: {error}", port.address.port()),
            )
        })
    }
}

/// `SO_REUSEPORT` lets a floating address share a port with the other addresses, and several agents share a machine.
fn bind(port: Port) -> io::Result<Socket> {
    let socket = Socket::new(
        Domain::IPV4,
        if port.is_udp {
            Type::DGRAM
        } else {
            Type::STREAM
        }
        .nonblocking(),
        None,
    )?;
    socket.set_reuse_port(true)?;
    socket.set_reuse_address(!port.is_udp)?;
    socket.set_freebind_v4(true)?;
    socket.bind(&port.address.into())?;
    if !port.is_udp {
        socket.listen(BACKLOG)?;
    }
    Ok(socket)
}

fn start(shared: &Arc<Shared>, socket: Socket, port: Port, purpose: &Purpose) -> io::Result<Open> {
    let (shared, closed, copy) = (
        Arc::clone(shared),
        CancellationToken::new(),
        socket.try_clone()?,
    );
    let frontend = match purpose {
        Purpose::Listener(_, frontend) => Some(Arc::new(ArcSwap::new(Arc::clone(frontend)))),
        Purpose::Aliases | Purpose::Dns | Purpose::Metrics => None,
    };
    let task = match (frontend.clone(), purpose) {
        (Some(frontend), _) if port.is_udp => tokio::spawn(udp::serve(
            shared,
            UdpSocket::from_std(copy.into())?,
            frontend,
            port.address,
        )),
        (_, Purpose::Dns) => tokio::spawn(serve_dns(shared, UdpSocket::from_std(copy.into())?)),
        (listener, _) => {
            let (is_metrics, listener) = (
                matches!(purpose, Purpose::Metrics),
                listener.map(|frontend| (frontend, closed.clone())),
            );
            tokio::spawn(accept(
                Arc::clone(&shared),
                TcpListener::from_std(copy.into())?,
                move |stream, peer, seat| {
                    if is_metrics {
                        tokio::spawn(async move { (telemetry::serve_scrape(stream).await, seat) });
                    } else if may_be_admitted_soon(&shared, listener.as_ref(), peer) {
                        let (shared, listener) = (Arc::clone(&shared), listener.clone());
                        tokio::spawn(async move {
                            sleep(RULE_REPLACEMENT).await;
                            if let Some(connection) =
                                admit(&shared, listener.as_ref(), &stream, peer, seat)
                            {
                                connection.spawn(stream);
                            }
                        });
                    } else if let Some(connection) =
                        admit(&shared, listener.as_ref(), &stream, peer, seat)
                    {
                        connection.spawn(stream);
                    }
                },
            ))
        }
    };
    Ok(Open {
        owner: purpose.owner().to_owned(),
        socket: Some(socket),
        frontend,
        closed,
        accepting: Some(AbortOnDropHandle::new(task)),
    })
}

/// A connection beyond the limit is closed at once.
async fn accept(
    shared: Arc<Shared>,
    listener: TcpListener,
    take: impl Fn(TcpStream, SocketAddrV4, OwnedSemaphorePermit),
) {
    loop {
        match listener.accept().await {
            Ok((stream, SocketAddr::V4(peer))) => drop(
                Arc::clone(&shared.seats)
                    .try_acquire_owned()
                    .map(|seat| take(stream, peer, seat)),
            ),
            _ => sleep(ACCEPT_RETRY).await,
        }
    }
}

/// Terraform replaces a rule by removing it and then adding the new one. AWS drops a SYN in between, and the client's next one gets through.
/// Here the connection exists already, so it waits as long and is judged again.
fn may_be_admitted_soon(
    shared: &Shared,
    listener: Option<&(Arc<ArcSwap<Frontend>>, CancellationToken)>,
    peer: SocketAddrV4,
) -> bool {
    let policy = shared.policy.read();
    policy
        .rule_removed_at
        .is_some_and(|at| at.elapsed() < RULE_REPLACEMENT)
        && listener.is_some_and(|(frontend, _)| !frontend.load().admits(&policy, *peer.ip(), TCP))
}

/// `None` if the client is not let in, or wants no alias that it can see.
fn admit(
    shared: &Arc<Shared>,
    listener: Option<&(Arc<ArcSwap<Frontend>>, CancellationToken)>,
    stream: &TcpStream,
    peer: SocketAddrV4,
    seat: OwnedSemaphorePermit,
) -> Option<Connection> {
    let (socket, policy) = (SockRef::from(stream), shared.policy.read());
    let local = if listener.is_some() {
        socket.local_addr()
    } else {
        socket.original_dst_v4()
    }
    .ok()?
    .as_socket_ipv4()?;
    let (frontend, closed) = match listener {
        Some(listener) => listener.clone(),
        None => shared
            .names
            .read()
            .alias((*peer.ip()).into(), local)
            .map(|alias| (Arc::clone(&alias.frontend), alias.closed.clone()))?,
    };
    let party = listener.is_none().then(|| policy.party(*peer.ip()));
    let is_admitted = frontend.load().admits(&policy, *peer.ip(), TCP);
    is_admitted.then(|| Connection {
        shared: Arc::clone(shared),
        frontend,
        closed,
        peer,
        local,
        party,
        seat: Arc::new(seat),
    })
}

async fn serve_dns(shared: Arc<Shared>, socket: UdpSocket) {
    let mut query = [0; 512];
    loop {
        let Ok((length, peer)) = socket.recv_from(&mut query).await else {
            continue;
        };
        if let Some(response) = crate::dns::answer_outsider(
            &|name| shared.names.read().for_outsider(name),
            &query[..length],
        ) {
            let _ = socket.try_send_to(&response, peer);
        }
    }
}
