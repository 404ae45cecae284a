//! Keeps tasks closed while their subnet's table is missing, as after `nft flush ruleset` or a reload of the machine's firewall.
//!
//! The subnet's table marks each new connection that it sees. The guard is a second table, which drops the new connections of tasks
//! that lack the mark. A flush spares it because a running `nft` process owns it. The subnet's table cannot be owned itself,
//! because the kernel deletes an owned table when its owner exits, and filtering must outlive the agent.

use std::io;
use std::os::fd::OwnedFd;
use std::process::Stdio;

use ipnet::Ipv4Net;
use quorate_dataplane::PROXY_MARK;
use rustix::net::{self, AddressFamily, RecvFlags, SocketFlags, SocketType, netlink};
use tokio::io::AsyncWriteExt as _;
use tokio::io::unix::AsyncFd;
use tokio::process::Child;
use tracing::warn;

use super::names::{VETH_PREFIX, table_name};
use super::netfilter;
use super::perimeter::SEEN_MARK;
use crate::config::PortRange;

/// Linux before 5.12 has no owned tables, so further attempts would be futile.
const ATTEMPTS_MAX: u32 = 3;
/// The multicast group `NFNLGRP_NFTABLES`, as a mask.
const NFTABLES_GROUP: u32 = 1 << 6;
/// `NFT_MSG_DELTABLE` in the subsystem of nftables.
const TABLE_DELETED: u16 = 0x0a02;

pub(super) struct Guard {
    name: String,
    script: String,
    /// The `nft` process. It exits when its input is closed, which includes the agent's death.
    owner: Option<Child>,
    attempts: u32,
}

impl Guard {
    pub(super) fn new(subnet: Ipv4Net, dynamic_ports: PortRange, has_ipv6: bool) -> Self {
        let name = format!("{}_guard", table_name(subnet));
        let veth = format!("\"{VETH_PREFIX}*\"");
        let ports = format!(
            "iifname != \"lo\" fib daddr type local meta l4proto {{ tcp, udp }} th dport {}-{} drop",
            dynamic_ports.first(),
            dynamic_ports.last()
        );
        let arriving = [
            format!("iifname {veth} ip saddr {subnet} drop"),
            format!("ip daddr {subnet} fib daddr type != local drop"),
            ports.clone(),
        ];
        // The proxy applies the rules itself.
        let leaving = [format!(
            "meta mark != {PROXY_MARK} oifname {veth} ip daddr {subnet} drop"
        )];
        let mut commands = vec![format!("add table ip {name} {{ flags owner; }}")];
        commands.extend(chain(&format!("ip {name}"), "prerouting", &arriving));
        commands.extend(chain(&format!("ip {name}"), "output", &leaving));
        if has_ipv6 {
            commands.push(format!("add table ip6 {name} {{ flags owner; }}"));
            commands.extend(chain(&format!("ip6 {name}"), "prerouting", &[ports]));
        }
        Self {
            name,
            script: commands.join("; ") + "\n",
            owner: None,
            attempts: 0,
        }
    }

    /// Installs the guard unless it exists. The subnet's table must be installed first, or the guard would drop everything.
    pub(super) async fn ensure(&mut self) -> io::Result<()> {
        if self.attempts > ATTEMPTS_MAX {
            return Ok(());
        }
        if self.owner.is_some() && netfilter::has_table(&self.name).await? {
            self.attempts = 0;
            return Ok(());
        }
        self.attempts += 1;
        if self.attempts > ATTEMPTS_MAX {
            warn!(
                "cannot create an owned nftables table, which needs Linux 5.12 and nft 1.0; a firewall reload will open tasks until their rules are restored"
            );
            return Ok(());
        }
        // Without a home directory, nft would write its history into the working directory.
        let mut owner = netfilter::command("nft", &["--interactive"])
            .env("HOME", "/nonexistent")
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        let input = owner.stdin.as_mut().expect("it is piped");
        input.write_all(self.script.as_bytes()).await?;
        self.owner = Some(owner);
        Ok(())
    }
}

/// A base chain that applies `drops` to new connections without the mark.
fn chain(table: &str, hook: &str, drops: &[String]) -> Vec<String> {
    let mut commands = vec![
        format!("add chain {table} on_{hook} {{ type filter hook {hook} priority -140; }}"),
        format!("add rule {table} on_{hook} ct state != new accept"),
    ];
    let unseen = format!("ct mark & {SEEN_MARK} == 0");
    commands.extend(
        drops
            .iter()
            .map(|rule| format!("add rule {table} on_{hook} {unseen} {rule}")),
    );
    commands
}

/// Reports deleted nftables tables, so that the guard blocks new connections only for a moment.
pub(super) struct Deletions(AsyncFd<OwnedFd>);

impl Deletions {
    #[expect(
        deprecated,
        reason = "it is unsound only if the descriptor is not owned"
    )]
    pub(super) fn watch() -> io::Result<Self> {
        let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
        let socket = net::socket_with(
            AddressFamily::NETLINK,
            SocketType::RAW,
            flags,
            Some(netlink::NETFILTER),
        )?;
        net::bind(&socket, &netlink::SocketAddrNetlink::new(0, NFTABLES_GROUP))?;
        AsyncFd::new(socket).map(Self)
    }

    /// Waits until a table has been deleted, or until the kernel has dropped notifications. Cancel-safe.
    pub(super) async fn next(&self) {
        let mut buffer = vec![0; 32 << 10];
        loop {
            let read =
                |socket: &OwnedFd| Ok(net::recv(socket, &mut buffer[..], RecvFlags::empty())?.0);
            match self.0.async_io(tokio::io::Interest::READABLE, read).await {
                Ok(length) if !has_deletion(&buffer[..length]) => {}
                Ok(_) | Err(_) => return,
            }
        }
    }
}

fn has_deletion(mut messages: &[u8]) -> bool {
    while let [a, b, c, d, e, f, ..] = *messages {
        if u16::from_ne_bytes([e, f]) == TABLE_DELETED {
            return true;
        }
        let length = (u32::from_ne_bytes([a, b, c, d]) as usize)
            .max(1)
            .next_multiple_of(4);
        messages = messages.get(length..).unwrap_or_default();
    }
    false
}
