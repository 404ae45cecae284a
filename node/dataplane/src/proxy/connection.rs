//! An accepted TCP connection: TLS, then HTTP or a tunnel to one target.

use std::net::SocketAddrV4;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use serde_json::json;
use tokio::io::{AsyncRead, AsyncWrite, copy_bidirectional};
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::dial::{self, ATTEMPTS_MAX, Options, Origin};
use super::frontend::Frontend;
use super::group::{Affinity, Group, Lease, Settings, Stickiness};
use super::watched::Watched;
use super::{Shared, http};
use crate::security::Party;

const HANDSHAKE_LIMIT: Duration = Duration::from_secs(10);

pub(super) struct Connection {
    pub(super) shared: Arc<Shared>,
    /// Read again for each request.
    pub(super) frontend: Arc<ArcSwap<Frontend>>,
    /// Cancelled when the listener or the alias is deleted.
    pub(super) closed: CancellationToken,
    pub(super) peer: SocketAddrV4,
    pub(super) local: SocketAddrV4,
    /// The client of an alias.
    pub(super) party: Option<Party>,
    /// Counts it against the limit of connections.
    pub(super) seat: Arc<OwnedSemaphorePermit>,
}

impl Connection {
    /// Each kind runs as a task of its own size, which is most of an idle connection's memory.
    pub(super) fn spawn(self, stream: TcpStream) {
        let (_, frontend) = (stream.set_nodelay(true), self.frontend.load());
        let Some(acceptor) = frontend.tls.clone() else {
            return self.spawn_plain(stream);
        };
        tokio::spawn(async move {
            if let Ok(Ok(stream)) = timeout(HANDSHAKE_LIMIT, acceptor.accept(stream)).await {
                self.spawn_plain(Box::new(stream));
            }
        });
    }

    fn spawn_plain(self, stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) {
        if self.frontend.load().is_http {
            tokio::spawn(http::serve(self, stream));
        } else {
            tokio::spawn(self.relay(stream));
        }
    }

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

    async fn relay(self, stream: impl AsyncRead + AsyncWrite + Unpin) {
        let (frontend, began) = (self.frontend.load_full(), Instant::now());
        let group = frontend
            .forward()
            .and_then(|forward| forward.choose_for((*self.peer.ip()).into()));
        let connected = match group {
            Some(group) => self.connect(&frontend, group).await,
            None => None,
        };
        let target = connected.as_ref().map(|(lease, _)| lease.address);
        if let Some((lease, upstream)) = connected {
            tunnel(stream, upstream, frontend.idle_limit, &lease).await;
        }
        if frontend
            .ingress
            .as_ref()
            .is_some_and(|ingress| ingress.logs)
        {
            self.shared.access_log.write(json!({"balancer": frontend.name, "port": frontend.port, "client": self.peer, "target": target, "seconds": began.elapsed().as_secs_f64()}));
        }
    }

    async fn connect(&self, frontend: &Frontend, group: &Group) -> Option<(Lease, dial::Stream)> {
        let (settings, mut tried) = (group.settings.load_full(), Vec::new());
        while tried.len() < ATTEMPTS_MAX {
            let lease = group.pick(&settings, affinity(&settings, self.peer), &tried)?;
            match Box::pin(dial::connect(
                &self.shared,
                lease.address,
                &self.origin(frontend),
                Options::of(&settings),
            ))
            .await
            {
                Ok(stream) => {
                    group.metrics.connections.increment(1);
                    return Some((lease, stream));
                }
                // A refusal by security groups concerns this client alone.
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

/// Copies both ways until both have closed, nothing moves for `idle_limit`, or the target's deregistration delay is over.
pub(super) async fn tunnel(
    client: impl AsyncRead + AsyncWrite + Unpin,
    mut target: impl AsyncRead + AsyncWrite + Unpin,
    idle_limit: Duration,
    lease: &Lease,
) {
    let (mut client, activity) = Watched::new(client, false);
    tokio::select! {
        _ = copy_bidirectional(&mut client, &mut target) => {}
        () = activity.idle(|| idle_limit) => {}
        () = lease.expired.cancelled() => {}
    }
}
