//! The addresses and links of probes. Several processes may probe one machine at once, so each claims its addresses first.

use std::fs::File;
use std::io;
use std::net::Ipv4Addr;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use ipnet::Ipv4Net;
use tokio::time::{Instant, sleep};

use crate::network::links::{Veth, add_veth};
use crate::network::names::{OUTSIDE_PROBE_PREFIX, VETH_PREFIX};
use crate::network::netlink::{Link, Netlink};

/// The start of the spare address range. It is link-local, so no network routes it.
const SPARE_FIRST: Ipv4Addr = Ipv4Addr::new(169, 254, 81, 0);
const SPARE_BLOCKS: u32 = 64;
/// How long to wait for a claim. It exceeds the time that an agent keeps its probe after a check.
const CLAIM_LIMIT: Duration = Duration::from_secs(30);
const CLAIM_RETRY: Duration = Duration::from_millis(100);

/// The address of an instance's probe: the last of its subnet, which no task gets.
pub(crate) fn probe_address(subnet: Ipv4Net) -> Ipv4Addr {
    subnet.broadcast()
}

/// Takes a machine-wide lock by binding an abstract socket, which the kernel frees when the process exits.
pub(crate) fn claim(name: &str) -> io::Result<UnixDatagram> {
    UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(format!(
        "quorate-probe-{name}"
    ))?)
}

pub(super) async fn claim_when_free(name: &str) -> io::Result<UnixDatagram> {
    let deadline = Instant::now() + CLAIM_LIMIT;
    loop {
        match claim(name) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && Instant::now() < deadline => {
                sleep(CLAIM_RETRY).await;
            }
            claimed => return claimed,
        }
    }
}

/// Addresses outside the task network, reserved for this process until the value is dropped.
pub(super) struct SpareAddresses {
    /// The address for the machine's end of a link.
    pub(super) host: Ipv4Addr,
    pub(super) probes: [Ipv4Addr; 2],
    _claim: UnixDatagram,
}

impl SpareAddresses {
    pub(super) fn claim() -> io::Result<Self> {
        let free =
            (0..SPARE_BLOCKS).find_map(|block| Some((block, claim(&block.to_string()).ok()?)));
        let (block, claim) =
            free.ok_or_else(|| io::Error::other("too many probes run on this machine"))?;
        let address = |offset| Ipv4Addr::from_bits(SPARE_FIRST.to_bits() + 4 * block + offset);
        Ok(Self {
            host: address(1),
            probes: [address(2), address(3)],
            _claim: claim,
        })
    }
}

/// How a firewall sees a probe's link.
#[derive(Clone, Copy)]
pub(super) enum LinkKind {
    Task,
    /// No firewall rule names this link, so it is treated like an unknown outside host.
    Outside,
}

/// A network namespace whose only link leads to this machine. The link ends with the namespace, and so with this process at the latest.
pub(super) struct Probe {
    pub(super) namespace: File,
    pub(super) address: Ipv4Addr,
    link: Link,
    _claim: UnixDatagram,
}

impl Probe {
    pub(super) async fn connect(
        netlink: &Netlink,
        namespace: File,
        kind: LinkKind,
        (gateway, address): (Ipv4Addr, Ipv4Addr),
        mtu: u32,
    ) -> io::Result<Self> {
        let name = match kind {
            // The `p` keeps the agent from deleting this link as the leftover of an ended task.
            LinkKind::Task => format!("{VETH_PREFIX}p{:08x}", address.to_bits()),
            LinkKind::Outside => format!("{OUTSIDE_PROBE_PREFIX}{:08x}", address.to_bits()),
        };
        let claim = claim_when_free(&name).await?;
        if let Some(left_over) = netlink.link(&name).await? {
            netlink.delete_link(&left_over).await?;
        }
        let veth = Veth {
            name: &name,
            inner_name: "eth0",
            gateway,
            address,
            destination: Ipv4Net::default(),
            mtu,
        };
        let link = add_veth(netlink, &namespace, &veth).await?;
        Ok(Self {
            namespace,
            address,
            link,
            _claim: claim,
        })
    }

    /// Removes the link immediately. The kernel's own cleanup after the namespace closes is delayed.
    pub(super) async fn remove(self, netlink: &Netlink) {
        let _ = netlink.delete_link(&self.link).await;
    }
}
