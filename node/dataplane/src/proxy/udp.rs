//! A UDP listener. Each client address is a flow, with one target and one socket toward it.

use std::collections::HashMap;
use std::io;
use std::net::{SocketAddr, SocketAddrV4};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use socket2::Type;
use tokio::net::UdpSocket;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::Shared;
use super::connection::affinity;
use super::dial::{self, Origin};
use super::frontend::Frontend;
use super::group::Lease;
use crate::security::UDP;

const DATAGRAM_BYTES: usize = 65_536;
const FLOWS_MAX: usize = 16_384;
/// NLB's.
const IDLE_LIMIT: Duration = Duration::from_secs(120);
/// How long a target that has left its group can still answer.
const LAST_REPLIES: Duration = Duration::from_secs(2);

struct Flow {
    socket: UdpSocket,
    lease: Lease,
    /// The PROXY header that precedes each datagram, or nothing.
    prefix: Vec<u8>,
    has_sent: AtomicBool,
}

pub(super) async fn serve(
    shared: Arc<Shared>,
    socket: UdpSocket,
    frontend: Arc<ArcSwap<Frontend>>,
    local: SocketAddrV4,
) {
    let (socket, mut buffer) = (Arc::new(socket), vec![0; DATAGRAM_BYTES]);
    let (mut flows, mut replies) = (HashMap::<SocketAddrV4, Arc<Flow>>::new(), JoinSet::new());
    loop {
        let (length, client) = tokio::select! {
            Some(Ok((client, ended))) = replies.join_next() => {
                if flows.get(&client).is_some_and(|flow| Arc::ptr_eq(flow, &ended)) {
                    flows.remove(&client);
                }
                continue;
            }
            received = socket.recv_from(&mut buffer) => match received {
                Ok((length, SocketAddr::V4(client))) => (length, client),
                _ => continue,
            },
        };
        if flows
            .get(&client)
            .is_none_or(|flow| flow.lease.removed.is_cancelled() || !flow.lease.is_routable())
        {
            let opened = (replies.len() < FLOWS_MAX)
                .then(|| open(&shared, &frontend.load(), client, local))
                .flatten();
            let Some(flow) = opened.map(Arc::new) else {
                continue;
            };
            flows.insert(client, Arc::clone(&flow));
            replies.spawn(relay_replies(flow, Arc::clone(&socket), client));
        }
        let flow = &flows[&client];
        flow.has_sent.store(true, Ordering::Relaxed);
        let datagram = [
            io::IoSlice::new(&flow.prefix),
            io::IoSlice::new(&buffer[..length]),
        ];
        if socket2::SockRef::from(&flow.socket)
            .send_vectored(&datagram)
            .is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
        {
            flow.lease.eject(io::ErrorKind::ConnectionRefused);
        }
    }
}

fn open(
    shared: &Shared,
    frontend: &Frontend,
    client: SocketAddrV4,
    local: SocketAddrV4,
) -> Option<Flow> {
    let group = frontend
        .forward()
        .filter(|_| frontend.admits(&shared.policy.read(), *client.ip(), UDP))?
        .choose_for((*client.ip()).into())?;
    let settings = group.settings.load();
    let lease = group.pick(&settings, affinity(&settings, client), &[])?;
    let origin = Origin {
        party: frontend.ingress.as_ref().map(|ingress| &ingress.party),
        client: Some((client, local)),
    };
    let socket = dial::socket(shared, lease.address, &origin, Type::DGRAM).ok()?;
    socket.connect(&lease.address.into()).ok()?;
    group.metrics.connections.increment(1);
    let prefix = if settings.sends_proxy_header {
        dial::proxy_header(origin.client, Type::DGRAM)
    } else {
        Vec::new()
    };
    Some(Flow {
        socket: UdpSocket::from_std(socket.into()).ok()?,
        lease,
        prefix,
        has_sent: false.into(),
    })
}

async fn relay_replies(
    flow: Arc<Flow>,
    listener: Arc<UdpSocket>,
    client: SocketAddrV4,
) -> (SocketAddrV4, Arc<Flow>) {
    let relay = async {
        loop {
            // The buffer exists only while there is a datagram, so that idle flows are small.
            if timeout(IDLE_LIMIT, flow.socket.readable()).await.is_err()
                && !flow.has_sent.swap(false, Ordering::Relaxed)
            {
                return;
            }
            let mut reply = Vec::with_capacity(DATAGRAM_BYTES);
            match flow.socket.try_recv_buf(&mut reply) {
                Ok(_) => drop(listener.send_to(&reply, client).await),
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
    }
    (client, flow)
}
