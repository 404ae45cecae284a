//! Finds out whether small and full-size packets cross the task network, by ICMP echo to the gateways of other instances.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use quorate_dataplane::{OwnNetwork, gateway};
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::UdpSocket;
use tokio::time::{Instant, timeout_at};

use super::hop::{HostPort, allow_elsewhere};
use crate::network::VXLAN_OVERHEAD;
use crate::network::firewall::Peer;

const ECHO_REQUEST: u8 = 8;
const ECHO_REPLY: u8 = 0;
const IP_HEADER_BYTES: usize = 20;
const SMALL_BYTES: usize = 64;
const TRIES: usize = 4;
const TRY_WAIT: Duration = Duration::from_millis(500);

/// Pings each peer's gateway. Returns a description of the problem for each peer that fails, by instance id.
pub(super) async fn problems(
    own: OwnNetwork,
    mtu: u32,
    peers: &[Peer],
) -> io::Result<BTreeMap<String, String>> {
    let gateways = peers.iter().map(|peer| gateway(peer.subnet)).collect();
    let silent = unanswered(&gateways, SMALL_BYTES).await?;
    let too_large = unanswered(&(&gateways - &silent), mtu as usize).await?;
    let problem = |Peer {
                       instance,
                       host,
                       subnet,
                   }: &Peer| {
        if silent.contains(&gateway(*subnet)) {
            return Some(format!(
                "no answer from {instance} at {host} over vxlan; allow UDP port {} between the machines, and ICMP on the task network: {}",
                own.vxlan_port,
                allow_elsewhere(HostPort::udp(own.vxlan_port, "the task network"))
            ));
        }
        too_large.contains(&gateway(*subnet)).then(|| {
            format!("packets of {mtu} bytes do not reach {instance} at {host}, and small ones do; raise the path's MTU to {}, or lower task-mtu on every agent", mtu + VXLAN_OVERHEAD)
        })
    };
    Ok(peers
        .iter()
        .filter_map(|peer| Some((peer.instance.clone(), problem(peer)?)))
        .collect())
}

/// The targets that answer no echo request of `bytes`, IP header included.
async fn unanswered(targets: &BTreeSet<Ipv4Addr>, bytes: usize) -> io::Result<BTreeSet<Ipv4Addr>> {
    let socket = Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::ICMPV4))?;
    socket.set_nonblocking(true)?;
    let (socket, mut waiting) = (UdpSocket::from_std(socket.into())?, targets.clone());
    let (request, mut reply) = (echo_request(bytes - IP_HEADER_BYTES), vec![0; bytes + 1]);
    for _ in 0..TRIES {
        for target in &waiting {
            // An error, such as a missing route, counts as no answer.
            let _ = socket.send_to(&request, (*target, 0)).await;
        }
        let deadline = Instant::now() + TRY_WAIT;
        while !waiting.is_empty()
            && let Ok(received) = timeout_at(deadline, socket.recv_from(&mut reply)).await
        {
            let (length, from) = received?;
            if let IpAddr::V4(from) = from.ip()
                && length == bytes
                && reply[IP_HEADER_BYTES] == ECHO_REPLY
            {
                waiting.remove(&from);
            }
        }
    }
    Ok(waiting)
}

/// Builds an ICMP echo request. Only the type is nonzero, so the checksum is the complement of the first word.
fn echo_request(bytes: usize) -> Vec<u8> {
    let mut packet = vec![ECHO_REQUEST, 0, !ECHO_REQUEST, !0];
    packet.resize(bytes, 0);
    packet
}
