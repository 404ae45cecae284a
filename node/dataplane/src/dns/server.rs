//! The UDP and TCP listeners. They serve only this instance's tasks and containers.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::Arc;
use std::time::Duration;

use ipnet::Ipv4Net;
use nix::sys::socket::{setsockopt, sockopt};
use parking_lot::RwLock;
use socket2::{Domain, SockRef, Socket, Type};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::backlog::Backlog;
use super::forward::{self, DATAGRAM_BYTES, Forwarder};
use super::hosted::Directory;
use super::names::Names;
use super::respond::{Decision, Forward, Transport, decide};
use super::{mute, tcp};
use crate::proxy::ProxiedNames;
use crate::shares::{Shares, Slot};
use crate::table::{Change, Table};

/// The forwarded queries in flight, of all tasks. Beyond its share, a task's forwards fail at once, but cluster names are still answered.
const FORWARDS_MAX: usize = 1024;
/// The TCP connections of all tasks. Beyond its share, a task's connections are closed.
const CONNECTIONS_MAX: usize = 256;
const ACCEPT_RETRY: Duration = Duration::from_millis(100);
/// Holds the bursts that the firewall allows several tasks to send at once.
const RECEIVE_BUFFER_BYTES: usize = 4 << 20;
/// The most datagrams that are read between two rounds of answers.
const READS_MAX: usize = 1024;
const UPSTREAM_PORT: u16 = 53;

pub(crate) struct Server {
    view: RwLock<View>,
    forwarder: Forwarder,
    proxied: Arc<RwLock<ProxiedNames>>,
}

#[derive(Default)]
struct View {
    names: Names,
    aliases: super::aliases::Aliases,
    /// The networks that may send queries: the instance's subnet and Docker's bridge.
    clients: Vec<Ipv4Net>,
    resolv_conf: String,
}

/// The running listeners.
pub(crate) struct Serving {
    listeners: JoinSet<()>,
    stop: watch::Sender<()>,
}

impl Serving {
    /// Takes no more queries, and answers those in progress.
    pub(crate) async fn drain(self) {
        self.stop.send_replace(());
        let _ = timeout(tcp::IDLE_LIMIT, self.listeners.join_all()).await;
    }
}

impl Server {
    pub(crate) fn new(proxied: Arc<RwLock<ProxiedNames>>) -> Self {
        Self {
            view: RwLock::default(),
            forwarder: Forwarder::default(),
            proxied,
        }
    }

    pub(crate) fn update(&self, changes: &[Change], table: &Table) {
        let mut view = self.view.write();
        view.names.apply(changes);
        view.aliases.apply(changes, table);
        let bridge = table.local().and_then(|local| local.bridge?.net());
        view.clients = table
            .own()
            .map(|own| own.subnet)
            .into_iter()
            .chain(bridge)
            .collect();
        view.resolv_conf = table
            .local()
            .map(|local| local.resolv_conf.clone())
            .unwrap_or_default();
    }

    pub(crate) fn listen(self: &Arc<Self>, address: SocketAddrV4) -> io::Result<Serving> {
        let bind = |kind| {
            let socket = Socket::new(Domain::IPV4, kind, None)?;
            socket.set_reuse_port(true)?;
            socket.set_nonblocking(true)?;
            socket.bind(&address.into()).map(|()| socket)
        };
        let (udp, tcp) = (
            UdpSocket::from_std(bind(Type::DGRAM)?.into())?,
            bind(Type::STREAM)?,
        );
        // Only root may exceed the machine's limit on buffers, and only root has tasks that share this socket.
        let _ = setsockopt(&udp, sockopt::RcvBufForce, &RECEIVE_BUFFER_BYTES);
        tcp.listen(CONNECTIONS_MAX as i32)?;
        let (mut listeners, (stop, stopped)) = (JoinSet::new(), watch::channel(()));
        listeners.spawn(Arc::clone(self).serve_udp(Arc::new(udp), stopped.clone()));
        listeners.spawn(Arc::clone(self).serve_tcp(TcpListener::from_std(tcp.into())?, stopped));
        Ok(Serving { listeners, stop })
    }

    fn is_client(&self, peer: SocketAddr) -> bool {
        matches!(peer.ip(), IpAddr::V4(address) if self.view.read().clients.iter().any(|net| net.contains(&address)))
    }

    fn decide(&self, query: &[u8], peer: SocketAddr, transport: Transport) -> Decision {
        let (view, names) = (self.view.read(), self.proxied.read());
        let directory = Directory {
            // `localhost` is answered here, as RFC 6761 asks. Probes query it because it needs no upstream server.
            proxied: &|name| {
                let alias = match peer.ip() {
                    IpAddr::V4(client) => view.aliases.resolve(&view.names, name, client),
                    IpAddr::V6(_) => None,
                };
                alias
                    .or_else(|| names.for_task(name, peer.ip()))
                    .or_else(|| (name == "localhost").then(|| vec![Ipv4Addr::LOCALHOST]))
            },
            zones: &names.hosted,
            name_servers: &names.name_servers,
        };
        decide((&view.names, &directory), query, transport)
    }

    /// Forwards a query. `resolv.conf` is read each time, so changes apply at once. This server's own address is skipped to avoid a loop.
    async fn forward(&self, pending: Box<Forward>, transport: Transport) -> Option<Vec<u8>> {
        let (path, own) = {
            let view = self.view.read();
            (
                view.resolv_conf.clone(),
                view.clients
                    .first()
                    .map(|subnet| IpAddr::V4(crate::table::gateway(*subnet))),
            )
        };
        let servers = forward::name_servers(&std::fs::read_to_string(path).unwrap_or_default());
        let servers = servers
            .into_iter()
            .filter(|server| Some(*server) != own)
            .map(|server| SocketAddr::new(server, UPSTREAM_PORT));
        let response = self
            .forwarder
            .forward(&Vec::from_iter(servers), &pending.query, transport)
            .await;
        pending.finish(response)
    }

    async fn serve_udp(self: Arc<Self>, socket: Arc<UdpSocket>, mut stop: watch::Receiver<()>) {
        let (mut forwards, mut buffer) = (JoinSet::new(), vec![0; DATAGRAM_BYTES]);
        let shares = Shares::new(FORWARDS_MAX);
        let (mut backlog, mut is_stopping) = (Backlog::default(), false);
        let mut muted = BTreeSet::new();
        // Keep serving while forwards are pending: they hold the socket open, so the kernel still sends it a share of the queries.
        while !(is_stopping && forwards.is_empty() && backlog.is_empty()) {
            tokio::select! {
                biased;
                Some(_) = forwards.join_next() => continue,
                _ = stop.changed(), if !is_stopping => is_stopping = true,
                // Yielding lets the runtime notice new datagrams.
                () = tokio::task::yield_now(), if !backlog.is_empty() => {}
                _ = socket.readable(), if backlog.is_empty() => {}
            }
            for _ in 0..READS_MAX {
                match socket.try_recv_from(&mut buffer) {
                    Ok((length, peer)) if self.is_client(peer) => {
                        backlog.push(peer, &buffer[..length]);
                    }
                    Ok(_) => {}
                    Err(_) => break,
                }
            }
            let round = backlog.next_round();
            let flooding = backlog.flooding_clients();
            // A failed change is tried again in the next round.
            if flooding != muted && mute::only(&SockRef::from(&*socket), &flooding).is_ok() {
                muted = flooding;
            }
            for (peer, query) in round {
                let response = match self.decide(&query, peer, Transport::Udp) {
                    Decision::Drop => None,
                    Decision::Forward(pending) if let Some(slot) = shares.take(peer.ip()) => {
                        let (server, socket) = (Arc::clone(&self), Arc::clone(&socket));
                        forwards.spawn(async move {
                            let _slot = slot;
                            let response = server.forward(pending, Transport::Udp).await?;
                            socket.send_to(&response, peer).await.ok()
                        });
                        None
                    }
                    Decision::Forward(pending) => pending.finish(None),
                    Decision::Respond(response) => Some(response),
                };
                if let Some(response) = response {
                    drop(socket.send_to(&response, peer).await);
                }
            }
        }
    }

    async fn serve_tcp(self: Arc<Self>, listener: TcpListener, mut stop: watch::Receiver<()>) {
        let mut connections = JoinSet::new();
        let shares = Shares::new(CONNECTIONS_MAX);
        loop {
            tokio::select! {
                biased;
                Some(_) = connections.join_next() => {}
                accepted = listener.accept() => match accepted {
                    Ok((stream, peer)) if self.is_client(peer) && let Some(slot) = shares.take(peer.ip()) => {
                        connections.spawn(Arc::clone(&self).serve_connection(stream, peer, slot));
                    }
                    Ok(_) => {}
                    Err(_) => sleep(ACCEPT_RETRY).await,
                },
                _ = stop.changed() => break,
            }
        }
        drop(listener);
        connections.join_all().await;
    }

    async fn serve_connection(
        self: Arc<Self>,
        stream: TcpStream,
        peer: SocketAddr,
        _slot: Slot<IpAddr>,
    ) {
        let server = &*self;
        tcp::serve(stream, |query| async move {
            match server.decide(&query, peer, Transport::Tcp) {
                Decision::Drop => None,
                Decision::Respond(response) => Some(response),
                Decision::Forward(pending) => server.forward(pending, Transport::Tcp).await,
            }
        })
        .await;
    }
}
