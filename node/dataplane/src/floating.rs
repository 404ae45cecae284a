//! A floating IP address that fails over between the machines of one LAN. The election uses only ARP, so it needs no quorum.
//!
//! The holder announces the address twice a second. A machine takes the address after two seconds without an announcement or a
//! reply to its probes. If there are two holders, the lower MAC address wins. The kernel removes the address unless it is
//! renewed, so a dead process releases it.

use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::StreamExt;
use ipnet::Ipv4Net;
use rtnetlink::AddressMessageBuilder;
use rtnetlink::packet_route::link::LinkFlags;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::UdpSocket;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tracing::{info, warn};

const TICK: Duration = Duration::from_millis(100);
const ANNOUNCE_EVERY: Duration = Duration::from_millis(500);
const PROBE_AFTER: Duration = Duration::from_secs(1);
const TAKE_AFTER: Duration = Duration::from_secs(2);
/// How long the kernel keeps the address without a renewal.
const LIFETIME_S: u32 = 3;
const ETHERTYPE_ARP: u16 = 0x0806;

type Mac = [u8; 6];

#[derive(Debug, PartialEq, Eq)]
enum AddressStep {
    Wait,
    Probe,
    Announce,
}

/// One machine's part in the election. Does no I/O.
struct Candidate {
    mac: Mac,
    is_holder: bool,
    heard_at: Instant,
    sent_at: Option<Instant>,
}

impl Candidate {
    fn step(&mut self, now: Instant) -> AddressStep {
        // Stagger the timeout by MAC address, so that the other machines hear the first claim in time.
        let takeover_delay = TAKE_AFTER + TICK * u32::from(self.mac[5] % 8);
        let (silence, was_holder) = (now - self.heard_at, self.is_holder);
        self.is_holder |= silence >= takeover_delay;
        let is_due = self.is_holder != was_holder
            || self.sent_at.is_none_or(|at| now - at >= ANNOUNCE_EVERY);
        if !is_due || !self.is_holder && silence < PROBE_AFTER {
            return AddressStep::Wait;
        }
        self.sent_at = Some(now);
        if self.is_holder {
            AddressStep::Announce
        } else {
            AddressStep::Probe
        }
    }

    /// Records that the machine `other` uses the address. Returns whether this machine must give it up.
    fn hear(&mut self, other: Mac, now: Instant) -> bool {
        self.heard_at = now;
        let yields = self.is_holder && other < self.mac;
        self.is_holder &= !yields;
        yields
    }
}

/// A broadcast ARP request for `address`: an announcement if it is also the sender, a probe if the sender is 0.0.0.0.
fn request(mac: Mac, sender: Ipv4Addr, address: Ipv4Addr) -> Vec<u8> {
    [
        &[0xff; 6][..],
        &mac,
        &ETHERTYPE_ARP.to_be_bytes(),
        &[0, 1, 8, 0, 6, 4, 0, 1],
        &mac,
        &sender.octets(),
        &[0; 6],
        &address.octets(),
    ]
    .concat()
}

/// The sender of an ARP frame that comes from `address`.
fn user_of(frame: &[u8], address: Ipv4Addr) -> Option<Mac> {
    (frame.get(28..32)? == address.octets()).then(|| frame[22..28].try_into().ok())?
}

/// This machine as a candidate for one address.
pub struct FloatingAddress {
    address: Ipv4Addr,
    link: u32,
    mac: Mac,
    /// A packet socket. Only `recv` and `send` are used, which are the same for every datagram socket.
    socket: UdpSocket,
    is_held: Arc<AtomicBool>,
}

impl FloatingAddress {
    /// Finds the interface whose network contains the address. It needs `CAP_NET_RAW`, and holding needs `CAP_NET_ADMIN`.
    pub fn open(address: Ipv4Addr) -> io::Result<Self> {
        let all: Vec<_> = nix::ifaddrs::getifaddrs()?.collect();
        let network = |one: &nix::ifaddrs::InterfaceAddress| {
            Ipv4Net::with_netmask(
                one.address?.as_sockaddr_in()?.ip(),
                one.netmask?.as_sockaddr_in()?.ip(),
            )
            .ok()
        };
        let mut own = all
            .iter()
            .filter_map(network)
            .filter(|network| network.addr() == address);
        if own.clone().any(|network| network.prefix_len() < 32) {
            return Err(io::Error::other(format!(
                "{address} is a fixed address of this machine"
            )));
        }
        let lan = all.iter().find(|one| {
            network(one)
                .is_some_and(|network| network.prefix_len() < 32 && network.contains(&address))
        });
        let mut links = all
            .iter()
            .filter(|one| lan.is_some_and(|lan| lan.interface_name == one.interface_name));
        let Some((link, mac)) = links.find_map(|one| {
            one.address?
                .as_link_addr()
                .and_then(|link| Some((*link, link.addr()?)))
        }) else {
            return Err(io::Error::other(format!(
                "no interface of this machine is in the network of {address}"
            )));
        };
        let socket = Socket::new(
            Domain::PACKET,
            Type::RAW.nonblocking(),
            Some(Protocol::from(i32::from(ETHERTYPE_ARP.to_be()))),
        )?;
        nix::sys::socket::bind(socket.as_raw_fd(), &link)?;
        // If the previous data-plane process holds the address, keep holding it.
        let is_held = Arc::new(own.next().is_some().into());
        Ok(Self {
            address,
            link: link.ifindex() as u32,
            mac,
            socket: UdpSocket::from_std(socket.into())?,
            is_held,
        })
    }

    /// Says whether this machine holds the address.
    #[must_use]
    pub fn is_held(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.is_held)
    }

    /// Takes part in the election until it is dropped, or the kernel refuses the address.
    pub async fn run(self) -> io::Result<!> {
        let (connection, netlink, _) = rtnetlink::new_connection()?;
        tokio::select! {
            _ = connection => Err(io::Error::other("the netlink socket closed")),
            ended = self.compete(&netlink) => ended,
        }
    }

    async fn has_carrier(&self, netlink: &rtnetlink::Handle) -> bool {
        let links = netlink.link().dump().match_ifindex(self.link).execute();
        let link = std::pin::pin!(links).next().await;
        matches!(link, Some(Ok(link)) if link.header.flags.contains(LinkFlags::LowerUp))
    }

    async fn compete(&self, netlink: &rtnetlink::Handle) -> io::Result<!> {
        let mut candidate = Candidate {
            mac: self.mac,
            is_holder: self.is_held.load(Ordering::Relaxed),
            heard_at: Instant::now(),
            sent_at: None,
        };
        let (mut ticks, mut frame) = (interval(TICK), [0; 64]);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let address = || {
            AddressMessageBuilder::<Ipv4Addr>::new()
                .ifindex(self.link)
                .address(self.address, 32)
        };
        loop {
            // Read frames first. After this process was paused, queued frames may show that the holder is still alive.
            tokio::select! {
                biased;
                read = self.socket.recv(&mut frame) => {
                    let other = read.ok().and_then(|length| user_of(&frame[..length], self.address)).filter(|mac| *mac != self.mac);
                    if other.is_some_and(|other| candidate.hear(other, Instant::now())) {
                        warn!(address = %self.address, "another machine holds the floating address");
                        let _ = netlink.address().del(address().build()).execute().await;
                    }
                }
                _ = ticks.tick() => {}
            }
            let sender = match candidate.step(Instant::now()) {
                AddressStep::Wait => None,
                // Silence on a link that is down says nothing about the holder.
                _ if !self.has_carrier(netlink).await => {
                    (candidate.is_holder, candidate.heard_at) = (false, Instant::now());
                    None
                }
                AddressStep::Probe => Some(Ipv4Addr::UNSPECIFIED),
                AddressStep::Announce => {
                    let message = address().lifetimes(LIFETIME_S, LIFETIME_S).build();
                    let renewal = netlink.address().replace(message);
                    renewal.execute().await.map_err(io::Error::other)?;
                    Some(self.address)
                }
            };
            // Ignore send errors. They occur while the link is down, and it recovers by itself.
            let _ = sender.map(|sender| {
                socket2::SockRef::from(&self.socket).send(&request(self.mac, sender, self.address))
            });
            if !self.is_held.swap(candidate.is_holder, Ordering::Relaxed) && candidate.is_holder {
                info!(address = %self.address, "took the floating address");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_is_probed_before_the_address_is_taken_and_the_lower_mac_keeps_it() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut one = Candidate {
            mac: [2, 0, 0, 0, 0, 8],
            is_holder: false,
            heard_at: start,
            sent_at: None,
        };
        assert_eq!(
            [900, 1000, 1100].map(|ms| one.step(at(ms))),
            [AddressStep::Wait, AddressStep::Probe, AddressStep::Wait]
        );
        assert!(!one.hear([9; 6], at(1200)), "the holder answered");
        assert_eq!(
            [3100, 3200, 3300].map(|ms| one.step(at(ms))),
            [AddressStep::Probe, AddressStep::Announce, AddressStep::Wait]
        );
        assert_eq!(
            [[9; 6], [1; 6]].map(|other| one.hear(other, at(3400))),
            [false, true]
        );
        assert_eq!(one.step(at(3900)), AddressStep::Wait);
    }

    #[test]
    fn a_probe_claims_nothing() {
        let address = Ipv4Addr::new(192, 0, 2, 9);
        let senders = [address, Ipv4Addr::UNSPECIFIED]
            .map(|sender| user_of(&request([7; 6], sender, address), address));
        assert_eq!(
            (senders, user_of(&[0; 20], address)),
            ([Some([7; 6]), None], None)
        );
    }
}
