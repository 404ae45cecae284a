//! Keeps tasks closed while their subnet's table is missing, as after `nft flush ruleset` or a reload of the machine's firewall.
//!
//! The subnet's table marks each new connection that it sees. The guard is a second table, which drops the new connections of tasks
//! that lack the mark. A flush spares it because an `nft` process owns it, which outlives the agent. The subnet's table is not owned
//! itself, because only the owner could change it, and the kernel would delete it if the owner were killed.
//!
//! The guard's comment has the owner's process id and a hash of the rules, so a restarted agent needs no stored state.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::process::Stdio;
use std::time::Duration;

use ipnet::Ipv4Net;
use quorate_dataplane::PROXY_MARK;
use rustix::net::{self, AddressFamily, RecvFlags, SocketFlags, SocketType, netlink};
use rustix::process::{Pid, Signal, kill_process};
use sha2::{Digest as _, Sha256};
use tokio::io::unix::AsyncFd;
use tokio::time::{Instant, sleep};

use super::firewall::CLIENT_CONNECTION;
use super::names::{GUARD_SUFFIX, VETH_PREFIX, table_name};
use super::netfilter;
use super::netlink::REPLY_MARK;
use super::perimeter::SEEN_MARK;
use crate::config::PortRange;

/// A script that only Linux 5.12 and nft 1.0 or newer accept.
pub(super) const SUPPORT_PROBE: &str = "add table ip quorate_probe { flags owner; }\n";
/// How long an owner may take to create its table, or to exit.
const OWNER_LIMIT: Duration = Duration::from_secs(20);
const OWNER_POLL: Duration = Duration::from_millis(20);
/// The multicast group `NFNLGRP_NFTABLES`, as a mask.
const NFTABLES_GROUP: u32 = 1 << 6;
/// `NFT_MSG_DELTABLE` in the subsystem of nftables.
const TABLE_DELETED: u16 = 0x0a02;

pub(super) struct Guard {
    subnet: Ipv4Net,
    /// The commands that follow the creation of the IPv4 table.
    rules: String,
    /// The process that owned the guard with these rules at the last look. While it runs, the guard exists.
    known_owner: Option<Pid>,
}

/// What the comment of an installed guard says.
struct Owner {
    process: Pid,
    rules_hash: String,
}

fn guard_name(subnet: Ipv4Net) -> String {
    format!("{}{GUARD_SUFFIX}", table_name(subnet))
}

impl Guard {
    pub(super) fn new(subnet: Ipv4Net, dynamic_ports: PortRange, has_ipv6: bool) -> Self {
        let name = guard_name(subnet);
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
        let mut commands = chain(&format!("ip {name}"), "prerouting", &arriving);
        commands.extend(chain(&format!("ip {name}"), "output", &leaving));
        // This rule is here so that a flush does not send a task's replies past the proxy, which would reset their connections.
        commands.push(format!(
            "insert rule ip {name} on_prerouting iifname {veth} ct mark & {CLIENT_CONNECTION} != 0 meta mark set {REPLY_MARK}"
        ));
        if has_ipv6 {
            commands.push(format!("add table ip6 {name} {{ flags owner; }}"));
            commands.extend(chain(&format!("ip6 {name}"), "prerouting", &[ports]));
        }
        Self {
            subnet,
            rules: commands.join("; "),
            known_owner: None,
        }
    }

    /// Installs the guard unless it exists. The subnet's table must be installed first, or the guard would drop everything.
    pub(super) async fn ensure(&mut self) -> io::Result<()> {
        if self.known_owner.is_some_and(is_nft) {
            return Ok(());
        }
        let hash = hex::encode(&Sha256::digest(&self.rules)[..8]);
        match owner(self.subnet).await? {
            Some(owner) if owner.rules_hash == hash => {
                self.known_owner = Some(owner.process);
                return Ok(());
            }
            Some(_) => remove(self.subnet).await?,
            None => {}
        }
        // The owner holds a writing end of its own input, so it never reads the end of that input.
        let (reader, mut writer) = io::pipe()?;
        let input = File::options()
            .read(true)
            .write(true)
            .open(format!("/proc/self/fd/{}", reader.as_raw_fd()))?;
        // Without a home directory, nft would write its history into the working directory.
        let mut child = netfilter::command("nft", &["--interactive"])
            .env("HOME", "/nonexistent")
            .current_dir("/")
            .stdin(input)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .kill_on_drop(false)
            .spawn()?;
        let process = child.id().expect("it has not been awaited");
        let table = format!(
            "add table ip {} {{ flags owner; comment \"{process} {hash}\"; }}",
            guard_name(self.subnet)
        );
        writeln!(writer, "{table}; {}", self.rules)?;
        let installed = await_presence(self.subnet, true).await;
        if installed.is_err() {
            child.kill().await?;
        }
        installed
    }
}

/// Whether the process runs `nft --interactive`. A process that has exited has no command line.
fn is_nft(process: Pid) -> bool {
    std::fs::read(format!("/proc/{}/cmdline", process.as_raw_nonzero()))
        .is_ok_and(|words| words == b"nft\0--interactive\0")
}

/// The owner of the subnet's guard, or `None` if there is no guard.
async fn owner(subnet: Ipv4Net) -> io::Result<Option<Owner>> {
    let name = guard_name(subnet);
    let Some(listing) = netfilter::table(&name).await? else {
        return Ok(None);
    };
    let parse = || {
        let comment = listing.split_once("comment \"")?.1.split_once('"')?.0;
        let (process, hash) = comment.split_once(' ')?;
        Some(Owner {
            process: Pid::from_raw(process.parse().ok().filter(|id| *id > 0)?)?,
            rules_hash: hash.to_owned(),
        })
    };
    let unknown = || io::Error::other(format!("another program has created the table {name}"));
    parse().map(Some).ok_or_else(unknown)
}

async fn await_presence(subnet: Ipv4Net, is_wanted: bool) -> io::Result<()> {
    let name = guard_name(subnet);
    let deadline = Instant::now() + OWNER_LIMIT;
    while netfilter::table(&name).await?.is_some() != is_wanted {
        if Instant::now() > deadline {
            let verb = if is_wanted { "create" } else { "delete" };
            return Err(io::Error::other(format!(
                "nft did not {verb} the table {name}"
            )));
        }
        sleep(OWNER_POLL).await;
    }
    Ok(())
}

/// Ends the guard's owner, which makes the kernel delete the guard.
pub(super) async fn remove(subnet: Ipv4Net) -> io::Result<()> {
    let Some(Owner { process, .. }) = owner(subnet).await? else {
        return Ok(());
    };
    // In another PID namespace, the number means another process.
    if is_nft(process) {
        kill_process(process, Signal::KILL)?;
    }
    await_presence(subnet, false).await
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
