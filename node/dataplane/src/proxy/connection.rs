//! An accepted TCP connection: TLS, then HTTP or a tunnel to one target.

use std::net::SocketAddrV4;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use serde_json::json;
use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::LazyConfigAcceptor;
use tokio_util::sync::CancellationToken;

use super::dial::{self, ATTEMPTS_MAX, Options, Origin};
use super::frontend::Frontend;
use super::group::{Affinity, Group, Lease, Settings, Stickiness};
use super::hosts::VirtualHosts;
use super::stream::Stream;
use super::tls::Session;
use super::{Shared, http, tunnel};
use crate::security::{Distance, FilterPolicy, Party, TCP};

const HANDSHAKE_LIMIT: Duration = Duration::from_secs(10);
/// How long a rejected connection waits for a security rule to be replaced. This is TCP's first retransmission timeout.
const RULE_REPLACEMENT: Duration = Duration::from_secs(1);

/// What a listening socket or an alias serves.
#[derive(Clone)]
pub(super) struct Served {
    /// The current listeners, which are loaded again for each request.
    pub(super) hosts: Arc<ArcSwap<VirtualHosts>>,
    /// Cancelled when its last listener, or the alias, is deleted.
    pub(super) closed: CancellationToken,
}

pub(super) struct Connection {
    pub(super) shared: Arc<Shared>,
    pub(super) served: Served,
    pub(super) peer: SocketAddrV4,
    pub(super) local: SocketAddrV4,
    /// The token of a listener that lets the client in.
    pub(super) admitted_by: u64,
    pub(super) tls: Option<Session>,
    /// The client's identity for security groups. Set only for a Service Connect alias.
    party: Option<Party>,
    /// Counts this connection against the connection limit.
    pub(super) permit: Arc<OwnedSemaphorePermit>,
}

/// Starts serving a connection to `listener`, or else to a Service Connect alias. `None` if the client is rejected or cannot see the alias.
pub(super) async fn open(
    shared: Arc<Shared>,
    listener: Option<Served>,
    stream: TcpStream,
    peer: SocketAddrV4,
    permit: OwnedSemaphorePermit,
) -> Option<()> {
    let (_, socket, client) = (stream.set_nodelay(true), SockRef::from(&stream), *peer.ip());
    let party = listener
        .is_none()
        .then(|| shared.policy.read().party(client));
    let local = if listener.is_some() {
        socket.local_addr()
    } else {
        socket.original_dst_v4()
    };
    let local = local.ok()?.as_socket_ipv4()?;
    let served = listener.or_else(|| shared.names.read().alias(client.into(), local).cloned())?;
    let admitted_by = admit(&shared, |policy| {
        Some(served.hosts.load().admitting(policy, client, TCP)?.token)
    })
    .await?;
    let hosts = served.hosts.load_full();
    let (stream, tls) = match hosts.first().tls {
        None => (Stream::Plain(stream), None),
        Some(_) => Box::pin(timeout(
            HANDSHAKE_LIMIT,
            handshake(&hosts, stream, || shared.policy.read().distance(client)),
        ))
        .await
        .ok()??,
    };
    let connection = Connection {
        shared,
        served,
        peer,
        local: hosts.stable_address.unwrap_or(local),
        admitted_by,
        tls,
        party,
        permit: Arc::new(permit),
    };
    // Spawn a separate future for each protocol, because the future's size is most of an idle connection's memory.
    if hosts.first().is_http {
        tokio::spawn(http::serve(connection, stream));
    } else {
        tokio::spawn(connection.relay(Arc::clone(hosts.first()), stream));
    }
    Some(())
}

/// Runs a security group check, and retries once after a delay if a rule was just removed.
///
/// Terraform replaces a rule by removing it and then adding the new rule. AWS drops a SYN in between, and the client's
/// retransmission gets through. Here the connection is already accepted, so the delay imitates that retransmission.
pub(super) async fn admit<T>(
    shared: &Shared,
    check: impl Fn(&FilterPolicy) -> Option<T>,
) -> Option<T> {
    {
        let policy = shared.policy.read();
        let admitted = check(&policy);
        if admitted.is_some() || policy.rule_removed_at?.elapsed() >= RULE_REPLACEMENT {
            return admitted;
        }
    }
    Box::pin(sleep(RULE_REPLACEMENT)).await;
    check(&shared.policy.read())
}

async fn handshake(
    hosts: &VirtualHosts,
    stream: TcpStream,
    distance: impl FnOnce() -> Distance,
) -> Option<(Stream, Option<Session>)> {
    let start = LazyConfigAcceptor::new(Default::default(), stream)
        .await
        .ok()?;
    let named = start
        .client_hello()
        .server_name()
        .and_then(|name| hosts.named(name, distance));
    let config = named
        .unwrap_or(hosts.first())
        .tls
        .as_ref()?
        .choose(&start.client_hello());
    let stream = start.into_stream(config).await.ok()?;
    let session = Session::of(stream.get_ref().1, named.map(|one| one.token));
    Some((Stream::Tls(Box::new(stream.into())), Some(session)))
}

impl Connection {
    pub(super) fn origin<'a>(&'a self, frontend: &'a Frontend) -> Origin<'a> {
        Origin {
            party: frontend
                .ingress
                .as_ref()
                .map(|ingress| &ingress.party)
                .or(self.party.as_ref()),
            client: Some((self.peer, self.local)),
        }
    }

    async fn relay(self, frontend: Arc<Frontend>, stream: Stream) {
        let began = Instant::now();
        let group = frontend
            .forward()
            .and_then(|forward| forward.choose_for((*self.peer.ip()).into()));
        let connected = match group {
            Some(group) => self.connect(&frontend, group).await,
            None => None,
        };
        let target = connected.as_ref().map(|(lease, _)| lease.address);
        match connected {
            Some((lease, upstream)) => {
                let of_group = group.and_then(|it| it.settings.load().idle_limit);
                tunnel::run(
                    stream,
                    upstream,
                    of_group.unwrap_or(frontend.idle_limit),
                    Some(&lease),
                )
                .await;
            }
            None => stream.reset(),
        }
        if let Some(ingress) = frontend.ingress.as_ref().filter(|it| it.logs) {
            self.shared.access_log.write(json!({"balancer": frontend.name, "port": frontend.port, "client": self.peer, "target": target, "s3": ingress.log_destination, "seconds": began.elapsed().as_secs_f64()}));
        }
    }

    async fn connect(&self, frontend: &Frontend, group: &Group) -> Option<(Lease, Stream)> {
        let (settings, mut tried) = (group.settings.load_full(), Vec::new());
        while tried.len() < ATTEMPTS_MAX {
            let machine_of = |target| dial::machine_of(&self.shared, target);
            let affinity = affinity(&settings, self.peer);
            let lease = dial::pick(group, &settings, affinity, &tried, machine_of)?;
            match Box::pin(dial::connect(
                &self.shared,
                lease.address,
                &self.origin(frontend),
                Options::of(&settings).hurried_if(group.has_other(&lease, &tried)),
            ))
            .await
            {
                Ok(stream) => {
                    group.metrics.connections.increment(1);
                    return Some((lease, stream));
                }
                // Do not eject the target: a security group rejection affects only this client.
                Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => {}
                Err(error) => lease.eject(error.kind()),
            }
            group.metrics.errors.increment(1);
            tried.push(lease.token);
        }
        None
    }
}

pub(super) fn affinity(settings: &Settings, client: SocketAddrV4) -> Affinity {
    if settings.stickiness == Stickiness::SourceAddress {
        Affinity::Client((*client.ip()).into())
    } else {
        Affinity::None
    }
}
