//! A UDP listener. Each client address is a flow, with one target and one socket toward it.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::net::{SocketAddr, SocketAddrV4};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};
use socket2::Type;
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout_at};

use super::Shared;
use super::client_address::TargetRoute;
use super::connection::affinity;
use super::dial::{self, Origin};
use super::group::Lease;
use super::hosts::VirtualHosts;
use crate::security::UDP;

pub(super) const DATAGRAM_BYTES: usize = 65_536;
/// The limit on flows across all listeners. Each flow takes one of the machine's 28,232 ephemeral ports.
pub(super) const FLOWS_MAX: usize = 16_384;
/// The number of flows that each listener may have even when the overall limit is reached.
const FLOWS_MIN: usize = 256;
/// A flow's idle timeout, as in NLB.
pub(super) const IDLE_LIMIT: Duration = Duration::from_secs(120);
/// How long a target that has left its group can still answer.
const LAST_REPLIES: Duration = Duration::from_secs(2);

struct Flow {
    socket: UdpSocket,
    lease: Lease,
    /// What precedes each datagram: the request to a relay and the PROXY header, as far as they are needed.
    prefix: Vec<u8>,
    /// When the last datagram passed in either direction.
    used_at: Mutex<Instant>,
    _counted: Arc<()>,
}

#[derive(Default)]
struct Flows {
    /// Each client's flow, with the time under which it is listed in `by_age`.
    by_client: HashMap<SocketAddrV4, (Arc<Flow>, Instant)>,
    /// The eviction order. It is updated lazily: a flow that was used since is moved only when it reaches the front.
    by_age: BTreeMap<(Instant, SocketAddrV4), AbortHandle>,
}

impl Flows {
    fn get(&self, client: SocketAddrV4) -> Option<&Arc<Flow>> {
        self.by_client.get(&client).map(|(flow, _)| flow)
    }

    fn insert(&mut self, client: SocketAddrV4, flow: Arc<Flow>, task: AbortHandle) {
        let used_at = *flow.used_at.lock();
        self.by_client.insert(client, (flow, used_at));
        self.by_age.insert((used_at, client), task);
    }

    fn remove(&mut self, client: SocketAddrV4) -> Option<(Arc<Flow>, AbortHandle)> {
        let (flow, at) = self.by_client.remove(&client)?;
        Some((flow, self.by_age.remove(&(at, client))?))
    }

    /// Ends the flow that has been idle the longest.
    fn evict(&mut self) {
        let began = Instant::now();
        while let Some(&(at, client)) = self.by_age.keys().next()
            && let Some((flow, task)) = self.remove(client)
        {
            if *flow.used_at.lock() == at || at > began {
                return task.abort();
            }
            self.insert(client, flow, task);
        }
    }
}

pub(super) async fn serve(
    shared: Arc<Shared>,
    socket: UdpSocket,
    hosts: Arc<ArcSwap<VirtualHosts>>,
    local: SocketAddrV4,
) {
    let (socket, mut buffer) = (Arc::new(socket), vec![0; DATAGRAM_BYTES]);
    let (mut flows, mut replies, flows_max) = (Flows::default(), JoinSet::new(), flows_max());
    loop {
        let (length, client) = tokio::select! {
            biased;
            Some(joined) = replies.join_next() => {
                if let Ok((client, ended)) = joined && flows.get(client).is_some_and(|flow| Arc::ptr_eq(flow, &ended)) {
                    flows.remove(client);
                }
                continue;
            }
            received = socket.recv_from(&mut buffer) => match received {
                Ok((length, SocketAddr::V4(client))) => (length, client),
                _ => continue,
            },
        };
        if flows
            .get(client)
            .is_none_or(|flow| flow.lease.removed.is_cancelled())
        {
            let Some(opened) = open(&shared, &hosts.load(), client, local) else {
                continue;
            };
            let flow = match opened {
                Ok(flow) => Arc::new(flow),
                Err(error) => {
                    // The machine is out of file descriptors or ports. Evict a flow to make room for the client's next datagram.
                    if matches!(
                        Errno::from_io_error(&error),
                        Some(Errno::MFILE | Errno::NFILE | Errno::AGAIN)
                    ) {
                        flows.evict();
                    }
                    continue;
                }
            };
            if flows.remove(client).is_none()
                && Arc::strong_count(&shared.flows) > flows_max
                && flows.by_client.len() >= FLOWS_MIN
            {
                flows.evict();
            }
            let task = replies.spawn(relay_replies(
                Arc::clone(&flow),
                Arc::clone(&socket),
                client,
            ));
            flows.insert(client, flow, task);
        }
        let (flow, _) = &flows.by_client[&client];
        *flow.used_at.lock() = Instant::now();
        let datagram = [
            io::IoSlice::new(&flow.prefix),
            io::IoSlice::new(&buffer[..length]),
        ];
        if socket2::SockRef::from(&flow.socket)
            .send_vectored(&datagram)
            .is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
        {
            flow.lease.eject(io::ErrorKind::ConnectionRefused);
            flows.remove(client).inspect(|(_, task)| task.abort());
        }
    }
}

/// The flow limit: `FLOWS_MAX`, or less on a machine that allows few open files or ephemeral ports.
fn flows_max() -> usize {
    let range =
        std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap_or_default();
    let ports = range
        .split_whitespace()
        .filter_map(|port| port.parse().ok())
        .reduce(u64::abs_diff);
    let limits = [ports, getrlimit(Resource::Nofile).current]
        .into_iter()
        .flatten();
    limits
        .map(|limit| (limit / 3 * 2) as usize)
        .fold(FLOWS_MAX, usize::min)
}

/// Opens a flow for a new client. Returns `None` if the client is rejected or there is no target.
fn open(
    shared: &Shared,
    hosts: &VirtualHosts,
    client: SocketAddrV4,
    local: SocketAddrV4,
) -> Option<io::Result<Flow>> {
    let frontend = hosts.admitting(&shared.policy.read(), *client.ip(), UDP)?;
    let group = frontend.forward()?.choose_for((*client.ip()).into())?;
    let settings = group.settings.load();
    let lease = group.pick(&settings, affinity(&settings, client), &[])?;
    let origin = Origin {
        party: frontend.ingress.as_ref().map(|ingress| &ingress.party),
        client: Some((client, hosts.stable_address.unwrap_or(local))),
    };
    let opened = dial::socket(
        shared,
        lease.address,
        &origin,
        (Type::DGRAM, settings.keeps_client_address),
    );
    let opened = opened.and_then(|(socket, to, way)| {
        socket.connect(&to.into())?;
        Ok((UdpSocket::from_std(socket.into())?, way))
    });
    group.metrics.connections.increment(1);
    let header = settings
        .sends_proxy_header
        .then(|| dial::proxy_header(origin.client, Type::DGRAM));
    let prefix = |way| {
        let request = if let TargetRoute::Relay(_, request) = way {
            Some(request.encode())
        } else {
            None
        };
        request.into_iter().chain(header).flatten().collect()
    };
    Some(opened.map(|(socket, way)| Flow {
        socket,
        lease,
        prefix: prefix(way),
        used_at: Mutex::new(Instant::now()),
        _counted: Arc::clone(&shared.flows),
    }))
}

async fn relay_replies(
    flow: Arc<Flow>,
    listener: Arc<UdpSocket>,
    client: SocketAddrV4,
) -> (SocketAddrV4, Arc<Flow>) {
    let relay = async {
        loop {
            let used_at = *flow.used_at.lock();
            match timeout_at(
                used_at + IDLE_LIMIT,
                flow.socket.ready(Interest::READABLE | Interest::ERROR),
            )
            .await
            {
                Err(_) if used_at == *flow.used_at.lock() => return,
                Ok(Ok(ready)) if ready.is_error() => {
                    return flow.lease.eject(io::ErrorKind::ConnectionRefused);
                }
                _ => {}
            }
            // The buffer exists only while there is a datagram, so that idle flows are small.
            let mut reply = Vec::with_capacity(DATAGRAM_BYTES);
            match flow.socket.try_recv_buf(&mut reply) {
                Ok(_) => {
                    *flow.used_at.lock() = Instant::now();
                    let _ = listener.send_to(&reply, client).await;
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return flow.lease.eject(error.kind()),
            }
        }
    };
    let removed = async {
        flow.lease.removed.cancelled().await;
        sleep(LAST_REPLIES).await;
    };
    tokio::select! {
        () = relay => {}
        () = removed => {}
        () = flow.lease.failed.notified() => {}
    }
    (client, flow)
}
