//! Names of the task network's devices and tables. Each is derived from an address, so a restarted agent recognizes it without
//! stored state.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;

/// The vxlan or WireGuard device. Agents on one machine share a vxlan device.
pub(super) const OVERLAY: &str = "quorate0";
pub(super) const VETH_PREFIX: &str = "qtask";
/// The link by which a probe stands in for another machine.
pub(super) const OUTSIDE_PROBE_PREFIX: &str = "qprobe";
/// Follows a subnet's table name in the name of its [guard](super::guard).
pub(super) const GUARD_SUFFIX: &str = "_guard";
const TABLE_PREFIX: &str = "quorate_";

/// The host's end of a task's veth pair.
pub(super) fn veth_name(address: Ipv4Addr) -> String {
    format!("{VETH_PREFIX}{:08x}", address.to_bits())
}

pub(super) fn address_of_veth(name: &str) -> Option<Ipv4Addr> {
    parse_address(name.strip_prefix(VETH_PREFIX)?)
}

/// The nftables table of a subnet, and the abstract socket by which an agent claims it.
pub(super) fn table_name(subnet: Ipv4Net) -> String {
    format!(
        "{TABLE_PREFIX}{:08x}_{}",
        subnet.network().to_bits(),
        subnet.prefix_len()
    )
}

/// The subnets whose names, or whose guards' names, end a line of `listing`.
pub(super) fn subnets_in(listing: &str) -> Vec<Ipv4Net> {
    let parse = |line: &str| {
        let line = line.trim_end_matches(GUARD_SUFFIX);
        let (address, prefix) = line.rsplit_once(TABLE_PREFIX)?.1.split_once('_')?;
        Ipv4Net::new(parse_address(address)?, prefix.parse().ok()?).ok()
    };
    Vec::from_iter(BTreeSet::from_iter(listing.lines().filter_map(parse)))
}

fn parse_address(hex: &str) -> Option<Ipv4Addr> {
    u32::from_str_radix(hex, 16).ok().map(Ipv4Addr::from_bits)
}

/// The MAC address of a task's interface. It matches the MAC address that the API shows.
pub(super) fn task_mac(address: Ipv4Addr) -> Vec<u8> {
    [&[0x02, 0x51], &address.octets()[..]].concat()
}

/// The MAC address of the vxlan device on the machine at `host`.
pub(super) fn vxlan_mac(host: Ipv4Addr) -> Vec<u8> {
    [&[0x02, 0x56], &host.octets()[..]].concat()
}
