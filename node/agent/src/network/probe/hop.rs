//! The network paths (hops) that probes test, and the ufw, firewalld or nftables commands that unblock each path.

use std::collections::BTreeSet;
use std::fmt;
use std::net::Ipv4Addr;

use serde::Deserialize;

use crate::network::names::{OVERLAY, VETH_PREFIX};
use crate::network::netfilter::run;

const DOCKER_BRIDGE: &str = "docker0";

/// A port of a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostPort {
    /// True for UDP, false for TCP.
    pub is_udp: bool,
    /// The port number.
    pub number: u16,
    /// What it is for, such as "DNS".
    pub purpose: &'static str,
}

impl HostPort {
    /// A TCP port.
    #[must_use]
    pub fn tcp(number: u16, purpose: &'static str) -> Self {
        Self {
            is_udp: false,
            number,
            purpose,
        }
    }

    /// A UDP port.
    #[must_use]
    pub fn udp(number: u16, purpose: &'static str) -> Self {
        Self {
            is_udp: true,
            number,
            purpose,
        }
    }

    /// `tcp` or `udp`.
    #[must_use]
    pub fn protocol(self) -> &'static str {
        if self.is_udp { "udp" } else { "tcp" }
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.number, self.protocol())
    }
}

/// What manages the firewall of a machine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum HostFirewall {
    /// ufw is enabled.
    Ufw,
    /// firewalld runs.
    Firewalld(Zones),
    /// The machine has hand-written rules, or no firewall.
    #[default]
    Other,
}

/// The firewalld zones of the machine's interfaces. `None` means the default zone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Zones {
    /// The zone of the interface through which other machines connect.
    pub uplink: Option<String>,
    /// The zone of Docker's bridge.
    pub bridge: Option<String>,
}

/// A route or a link, as `ip -json` prints it.
#[derive(Default, Deserialize)]
#[serde(default)]
struct IpEntry {
    dev: String,
    ifname: String,
    addr_info: Vec<IpAddress>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct IpAddress {
    local: Option<Ipv4Addr>,
}

/// Asks firewalld for the zones. Returns `None` if firewalld is not running.
async fn zones(host: Option<Ipv4Addr>) -> Option<Zones> {
    let default = run("firewall-cmd", &["--get-default-zone"], "")
        .await
        .ok()?;
    run("firewall-cmd", &["--state"], "").await.ok()?;
    let active = run("firewall-cmd", &["--get-active-zones"], "")
        .await
        .ok()?;
    let ip = async |words: &[&str]| {
        let listing = run("ip", &[&["-json", "-4"], words].concat(), "").await;
        serde_json::from_str::<Vec<IpEntry>>(&listing.unwrap_or_default()).unwrap_or_default()
    };
    let links = match (host, ip(&["route", "show", "default"]).await.first()) {
        (Some(host), _) => ip(&["address", "show", "to", &host.to_string()]).await,
        (None, Some(route)) => ip(&["address", "show", &route.dev]).await,
        (None, None) => Vec::new(),
    };
    let uplink = links
        .iter()
        .find_map(|link| Some((link.ifname.as_str(), link.addr_info.first()?.local?)));
    Some(Zones::parse(&active, default.trim(), uplink))
}

impl Zones {
    /// Parses the output of `firewall-cmd --get-active-zones`. A zone that matches the machine's address wins over the interface's zone.
    fn parse(active: &str, default: &str, uplink: Option<(&str, Ipv4Addr)>) -> Self {
        let (mut zone, mut members) = ("", Vec::new());
        for line in active.lines() {
            match line.split_once(':') {
                Some((_, names)) => {
                    members.extend(names.split_whitespace().map(|name| (zone, name)));
                }
                None => zone = line.split(' ').next().unwrap_or_default(),
            }
        }
        let find =
            |is_it: &dyn Fn(&str) -> bool| Some(members.iter().find(|(_, name)| is_it(name))?.0);
        let of_uplink = uplink.and_then(|(link, address)| {
            let by_source = find(&|name| {
                name.parse()
                    .is_ok_and(|net: ipnet::Ipv4Net| net.contains(&address))
            });
            by_source.or(find(&|name| name == link))
        });
        let unless_default =
            |zone: Option<&str>| zone.filter(|zone| *zone != default).map(str::to_owned);
        Self {
            uplink: unless_default(of_uplink),
            bridge: unless_default(find(&|name| name == DOCKER_BRIDGE)),
        }
    }
}

impl HostFirewall {
    /// Detects the firewall. `host` is the address by which other instances know this machine.
    pub(crate) async fn detect(host: Option<Ipv4Addr>) -> Self {
        let ufw = tokio::fs::read_to_string("/etc/ufw/ufw.conf").await;
        if let Some(zones) = zones(host).await {
            Self::Firewalld(zones)
        } else if ufw.is_ok_and(|text| text.lines().any(|line| line == "ENABLED=yes")) {
            Self::Ufw
        } else {
            Self::Other
        }
    }

    /// The command that opens `ports` on `link`, or on all interfaces if `link` is `None`.
    fn allow(&self, link: Option<&str>, ports: &[HostPort]) -> String {
        let by_protocol = ["tcp", "udp"].into_iter().filter_map(|protocol| {
            let ports = ports.iter().filter(|port| port.protocol() == protocol);
            let numbers = BTreeSet::from_iter(ports.map(|port| port.number));
            (!numbers.is_empty())
                .then(|| (protocol, Vec::from_iter(numbers.iter().map(u16::to_string))))
        });
        match self {
            Self::Ufw => {
                // One rule of ufw holds 15 ports.
                let rules = by_protocol.flat_map(|(protocol, numbers)| {
                    Vec::from_iter(numbers.chunks(15).map(|numbers| match link {
                        Some(link) => format!(
                            "ufw allow in on {link} to any port {} proto {protocol}",
                            numbers.join(",")
                        ),
                        None => format!("ufw allow {}/{protocol}", numbers.join(",")),
                    }))
                });
                Vec::from_iter(rules).join(" && ")
            }
            Self::Firewalld(zones) => {
                let zone = if link.is_some() {
                    &zones.bridge
                } else {
                    &zones.uplink
                };
                let zone = zone.iter().map(|zone| format!("--zone={zone}"));
                firewall_cmd(zone.chain(ports.iter().map(|port| format!("--add-port={port}"))))
            }
            Self::Other => {
                let link = link
                    .map(|link| format!("iifname \"{}\" ", link.replace('+', "*")))
                    .unwrap_or_default();
                let rules = by_protocol.map(|(protocol, numbers)| {
                    format!("{link}{protocol} dport {{ {} }} accept", numbers.join(", "))
                });
                format!(
                    "in the firewall's input chain: {}",
                    Vec::from_iter(rules).join("; ")
                )
            }
        }
    }
}

fn firewall_cmd(options: impl IntoIterator<Item = String>) -> String {
    format!(
        "firewall-cmd --permanent {} && firewall-cmd --reload",
        Vec::from_iter(options).join(" ")
    )
}

/// Advice for opening `port` on another machine, whose firewall is unknown.
pub(super) fn allow_elsewhere(port: HostPort) -> String {
    let [ufw, firewalld] = [HostFirewall::Ufw, HostFirewall::Firewalld(Zones::default())]
        .map(|it| it.allow(None, &[port]));
    format!("`{ufw}`, `{firewalld}` or what its `quorate doctor` prints")
}

/// A path on which a probe got no answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BlockedHop {
    /// From an `awsvpc` task to these ports of its machine.
    FromTask(Vec<HostPort>),
    /// From a container on Docker's bridge to these ports of its machine.
    FromBridge(Vec<HostPort>),
    /// From another machine to these ports.
    FromOtherMachine(Vec<HostPort>),
    /// From one task of the machine to another.
    BetweenTasks,
    /// From a container on Docker's bridge to anything beyond its machine's own addresses.
    BeyondBridge,
    /// From a container on Docker's bridge to the host ports of other tasks of its machine.
    ToHostPorts,
    /// From the machine's proxy to a task.
    FromProxy,
    /// Packets reach these ports, and Quorate does not answer on them.
    NotServed(Vec<HostPort>),
}

impl BlockedHop {
    /// Whether an operator may have blocked this path on purpose.
    #[must_use]
    pub fn is_optional(&self) -> bool {
        *self == Self::ToHostPorts
    }

    /// How to unblock the path: usually a command for ufw and firewalld, and the rules to add for other firewalls.
    #[must_use]
    pub fn fix(&self, firewall: &HostFirewall) -> String {
        use HostFirewall::{Firewalld, Other, Ufw};
        let veths = format!("{VETH_PREFIX}+");
        let links = format!("{{ \"{VETH_PREFIX}*\", \"{OVERLAY}\" }}");
        let on_both =
            |rule: &dyn Fn(&str) -> String| format!("{} && {}", rule(&veths), rule(OVERLAY));
        match (self, firewall) {
            (Self::NotServed(_), _) => "systemctl restart quorate-agent".to_owned(),
            (Self::FromOtherMachine(ports), _) => firewall.allow(None, ports),
            (Self::FromTask(_) | Self::BetweenTasks | Self::FromProxy, Firewalld(_)) => {
                let links = [&veths, OVERLAY].map(|link| format!("--add-interface={link}"));
                firewall_cmd(["--zone=trusted".to_owned()].into_iter().chain(links))
            }
            (Self::FromTask(ports), _) => firewall.allow(Some(&veths), ports),
            (Self::FromBridge(ports), _) => firewall.allow(Some(DOCKER_BRIDGE), ports),
            (Self::ToHostPorts, Ufw) => format!("ufw allow in on {DOCKER_BRIDGE}"),
            (Self::BeyondBridge, Ufw) => format!("ufw route allow in on {DOCKER_BRIDGE}"),
            (Self::ToHostPorts | Self::BeyondBridge, Firewalld(_)) => {
                "drain the instance, then restart Docker, which puts its bridge into the zone docker".to_owned()
            }
            (Self::ToHostPorts, Other) => format!("in the firewall's input chain: iifname \"{DOCKER_BRIDGE}\" accept"),
            (Self::BeyondBridge, Other) => format!(
                "in the firewall's forward chain: iifname \"{DOCKER_BRIDGE}\" accept; ct status dnat accept; ct state established accept"
            ),
            (Self::BetweenTasks, Ufw) => on_both(&|link| format!("ufw route allow in on {link}")),
            (Self::FromProxy, Ufw) => on_both(&|link| format!("ufw allow out on {link}")),
            (Self::BetweenTasks, Other) => format!(
                "in the firewall's forward chain: iifname {links} accept; ct state established accept"
            ),
            (Self::FromProxy, Other) => {
                format!("in the firewall's output chain: oifname {links} accept")
            }
        }
    }
}

impl fmt::Display for BlockedHop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (subject, ports) = match self {
            Self::FromTask(ports) => ("an awsvpc task cannot reach this machine's", ports),
            Self::FromBridge(ports) => (
                "a task on Docker's bridge cannot reach this machine's",
                ports,
            ),
            Self::FromOtherMachine(ports) => ("other machines cannot reach this machine's", ports),
            Self::NotServed(ports) => ("the agent does not answer tasks on", ports),
            Self::BetweenTasks => {
                return f
                    .write_str("this machine does not forward a packet from one task to another");
            }
            Self::BeyondBridge => return f.write_str("this machine does not forward the packets of tasks on Docker's bridge"),
            Self::ToHostPorts => return f.write_str("a task on Docker's bridge cannot reach the host ports of this machine's other tasks"),
            Self::FromProxy => {
                return f.write_str("this machine's load balancer cannot reach a task");
            }
        };
        let ports = Vec::from_iter(
            ports
                .iter()
                .map(|port| format!("{port} ({})", port.purpose)),
        );
        write!(f, "{subject} {}", ports.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fix_opens_only_the_blocked_ports_on_the_blocked_link() {
        let ports = vec![
            HostPort::udp(6574, "DNS"),
            HostPort::tcp(6577, "metadata"),
            HostPort::tcp(6574, "DNS"),
        ];
        let hop = BlockedHop::FromTask(ports.clone());
        assert_eq!(
            hop.fix(&HostFirewall::Ufw),
            "ufw allow in on qtask+ to any port 6574,6577 proto tcp && ufw allow in on qtask+ to any port 6574 proto udp"
        );
        assert_eq!(
            hop.fix(&HostFirewall::Other),
            r#"in the firewall's input chain: iifname "qtask*" tcp dport { 6574, 6577 } accept; iifname "qtask*" udp dport { 6574 } accept"#
        );
        assert_eq!(
            BlockedHop::FromOtherMachine(ports[..2].to_vec()).fix(&HostFirewall::Firewalld(
                Zones {
                    uplink: Some("internal".to_owned()),
                    bridge: None
                }
            )),
            "firewall-cmd --permanent --zone=internal --add-port=6574/udp --add-port=6577/tcp && firewall-cmd --reload"
        );
        let many = BlockedHop::FromOtherMachine(
            (1..=16).map(|number| HostPort::tcp(number, "")).collect(),
        );
        assert!(
            many.fix(&HostFirewall::Ufw)
                .ends_with(",15/tcp && ufw allow 16/tcp")
        );
    }

    #[test]
    fn a_zone_of_the_machines_network_wins_over_that_of_its_link() {
        let uplink = |active: &str| {
            Zones::parse(active, "public", Some(("eth0", Ipv4Addr::new(10, 0, 0, 2)))).uplink
        };
        assert_eq!(
            uplink("docker\n  interfaces: docker0\npublic (default)\n  interfaces: eth0\n"),
            None
        );
        assert_eq!(
            uplink("work\n  interfaces: eth1 eth0\n").as_deref(),
            Some("work")
        );
        assert_eq!(
            uplink("work\n  interfaces: eth0\ninternal\n  sources: 10.1.0.0/16 10.0.0.0/24\n")
                .as_deref(),
            Some("internal")
        );
    }
}
