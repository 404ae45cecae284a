//! Finds out what the machine's firewall blocks, by sending real packets. The nftables rules are read too, because they may admit
//! other machines although they block a probe.

use std::collections::BTreeMap;

use quorate_agent::{
    BlockedHop, HostFirewall, HostPort, Reach, RuntimeChoice, TaskNetworkChoice, TaskProbes, Zones,
};

use super::checks::{Problem, fail, warn};
use super::facts::output;

/// Where load balancers usually listen.
const WEB_PORTS: [u16; 2] = [80, 443];

#[derive(Default)]
pub(super) struct Firewall {
    pub(super) kind: HostFirewall,
    /// What `nft list ruleset` prints.
    pub(super) ruleset: Option<String>,
    /// The results of the probe containers. `None` with the process runtime.
    pub(super) tasks: Option<TaskProbes>,
    /// Whether each port could be reached from outside. `None` without root.
    pub(super) reached: Option<Result<BTreeMap<HostPort, Reach>, String>>,
    pub(super) ports: Ports,
}

/// Ports that other machines connect to.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Ports {
    pub(super) needed: Vec<HostPort>,
    /// Ports that may be needed. Before the machine is set up, these are a node's ports and the usual load balancer ports.
    /// Afterwards they are the ports of load balancer targets, which may be UDP.
    pub(super) likely: Vec<HostPort>,
}

/// Returns a node's API and peer ports, each with whether the node listens beyond loopback.
pub(super) fn node_ports(node: &quorate_server::Config) -> impl Iterator<Item = (bool, HostPort)> {
    let ports = [
        (node.api, "a node's API"),
        (node.peer, "a node's peers and agents"),
    ];
    ports.into_iter().map(|(address, purpose)| {
        (
            !address.ip().is_loopback(),
            HostPort::tcp(address.port(), purpose),
        )
    })
}

impl Ports {
    /// `node` is `None` for `join`, which sets up only an agent.
    pub(super) fn of(node: Option<&quorate_server::Config>, agent: &quorate_agent::Config) -> Self {
        let (mut ports, served) = (Self::default(), quorate_agent::served_ports(agent));
        let has_joined = served.is_some() || !quorate_agent::first_nodes(agent).is_empty();
        for (is_public, port) in node.into_iter().flat_map(node_ports) {
            if is_public {
                ports.needed.push(port);
            } else if !has_joined {
                ports.likely.push(port);
            }
        }
        if let Some(served) = served {
            ports.needed.extend(served);
            ports.likely.extend(quorate_agent::target_ports(agent));
            return ports;
        }
        if agent.runtime != RuntimeChoice::Process && agent.task_network != TaskNetworkChoice::Off {
            let port = node.map_or_else(
                || quorate_server::Config::default().vxlan_port,
                |node| node.vxlan_port,
            );
            ports.needed.push(HostPort::udp(port, "the task network"));
        }
        ports
            .likely
            .extend(WEB_PORTS.map(|port| HostPort::tcp(port, "load balancers")));
        ports
    }

    async fn probe(&self) -> Result<BTreeMap<HostPort, Reach>, String> {
        let all = [self.needed.as_slice(), &self.likely].concat();
        let reached = quorate_agent::reach_from_outside(&all).await;
        Ok(all
            .iter()
            .copied()
            .zip(reached.map_err(|error| error.to_string())?)
            .collect())
    }
}

impl Firewall {
    /// With `expects_agent`, an agent that has joined has to answer the probes.
    pub(super) async fn probe(
        agent: &quorate_agent::Config,
        ports: Ports,
        expects_agent: bool,
    ) -> Self {
        let tasks = async {
            match agent.runtime {
                RuntimeChoice::Process => None,
                _ => Some(Box::pin(quorate_agent::probe_tasks(agent, expects_agent)).await),
            }
        };
        let reached = async {
            match rustix::process::geteuid().is_root() {
                true => Some(Box::pin(ports.probe()).await),
                false => None,
            }
        };
        let (tasks, reached, kind) =
            tokio::join!(tasks, reached, quorate_agent::host_firewall(agent));
        Self {
            kind,
            ruleset: output("nft", &["list", "ruleset"]).await,
            tasks,
            reached,
            ports,
        }
    }

    pub(super) fn task_problems(&self) -> Vec<Problem> {
        match &self.tasks {
            Some(TaskProbes::Ran(hops)) => hops
                .iter()
                .map(|hop| if hop.is_optional() { warn } else { fail }(hop.to_string(), hop.fix(&self.kind)))
                .collect(),
            Some(TaskProbes::Failed(error)) => {
                vec![fail(error, "see why in Docker's log: journalctl -u docker")]
            }
            Some(TaskProbes::NotRun(why)) => vec![warn(
                format!("no probe container was started: {why}"),
                "run doctor as root, on the machine of a running Docker",
            )],
            None => Vec::new(),
        }
    }

    pub(super) fn port_problems(&self) -> Vec<Problem> {
        if let Some(Err(error)) = &self.reached {
            let detail = format!("the ports for other machines were not probed: {error}");
            return vec![warn(detail, "quorate network check")];
        }
        let (rules, drops): (Vec<_>, Vec<_>) =
            input_rules(self.ruleset.as_deref().unwrap_or_default())
                .into_iter()
                .partition(|(_, rule)| !is_drop(rule));
        // Explicit drop rules are reported separately, because an allow rule that is appended after them would have no effect.
        let dropped = self.ports.needed.iter().filter(|port| {
            drops
                .iter()
                .any(|(_, rule)| names(rule, **port) && !is_limited(rule))
        });
        let is_allowed_first = |port: &HostPort| {
            rules
                .iter()
                .any(|(_, rule)| names(rule, *port) && is_limited(rule))
        };
        let is_open = |port: &HostPort| !port.is_udp && self.reach(*port) == Some(Reach::Open);
        let dropped = Vec::from_iter(
            dropped
                .copied()
                .filter(|port| !is_open(port) && !is_allowed_first(port)),
        );
        if !dropped.is_empty() {
            let detail = format!(
                "{}, because a rule denies it",
                BlockedHop::FromOtherMachine(dropped)
            );
            return vec![fail(
                detail,
                "delete that rule, or allow the other machines in a rule before it",
            )];
        }
        let hop = |ports: &[HostPort], wanted: &[Verdict]| {
            let ports = Vec::from_iter(
                ports
                    .iter()
                    .copied()
                    .filter(|port| wanted.contains(&self.classify(*port, &rules))),
            );
            let hop = (!ports.is_empty()).then_some(BlockedHop::FromOtherMachine(ports))?;
            Some((hop.to_string(), hop.fix(&self.kind)))
        };
        let Ports { needed, likely } = &self.ports;
        let closed = hop(needed, &[Verdict::Closed]).map(|(what, fix)| fail(what, fix));
        let unsure = hop(needed, &[Verdict::MaybeClosed]).map(|(what, fix)| {
            warn(
                format!(
                    "probably {what}; `quorate network check` tests it from the other instances"
                ),
                fix,
            )
        });
        let likely = hop(likely, &[Verdict::Closed, Verdict::MaybeClosed])
            .map(|(what, fix)| warn(format!("{what}; open those that this machine serves"), fix));
        [closed, unsure, likely].into_iter().flatten().collect()
    }

    fn reach(&self, port: HostPort) -> Option<Reach> {
        self.reached.as_ref()?.as_ref().ok()?.get(&port).copied()
    }

    fn classify(&self, port: HostPort, rules: &[Rule<'_>]) -> Verdict {
        let Some(reach) = self.reach(port) else {
            return Verdict::Open;
        };
        // The probe's interface was in firewalld's default zone, so its result does not apply to an uplink in another zone.
        if let HostFirewall::Firewalld(Zones {
            uplink: Some(zone), ..
        }) = &self.kind
        {
            let of_zone = format!("filter_IN_{zone}_");
            let is_named = rules
                .iter()
                .any(|(chain, rule)| chain.starts_with(&of_zone) && names(rule, port));
            return if is_named || zone == "trusted" {
                Verdict::Open
            } else {
                Verdict::MaybeClosed
            };
        }
        match reach {
            Reach::Open => Verdict::Open,
            _ if rules.iter().any(|(_, rule)| names(rule, port)) => Verdict::Open,
            Reach::Closed if !rules.iter().any(|(_, rule)| trusts_a_source(rule)) => {
                Verdict::Closed
            }
            Reach::Closed | Reach::ClosedByDefault => Verdict::MaybeClosed,
        }
    }
}

#[derive(PartialEq)]
enum Verdict {
    Open,
    MaybeClosed,
    Closed,
}

/// The name of an nftables chain, and one of its rules.
type Rule<'a> = (&'a str, &'a str);

/// The IPv4 rules that decide on packets which may come from another machine.
fn input_rules(ruleset: &str) -> Vec<Rule<'_>> {
    const OTHER_CHAINS: [&str; 5] = ["output", "forward", "_out", "fwd", "docker"];
    const OTHER_LINKS: [&str; 6] = ["oifname", "\"lo\"", "docker", "\"br-", "qtask", "quorate0"];
    let tables = ruleset
        .trim_start_matches("table ")
        .split("\ntable ")
        .filter(|table| !table.starts_with("ip6 ") && !table.starts_with("ip quorate_"));
    let chains = tables
        .flat_map(|table| table.split("\n\tchain "))
        .filter_map(|chain| chain.split_once(' '));
    let chains = chains.filter(|(name, _)| {
        !OTHER_CHAINS
            .iter()
            .any(|word| name.to_lowercase().contains(word))
    });
    chains
        .flat_map(|(name, rules)| rules.lines().map(move |rule| (name, rule)))
        .filter(|(_, rule)| {
            rule.contains(" accept") || rule.contains("IN_trusted") || is_drop(rule)
        })
        .filter(|(_, rule)| !OTHER_LINKS.iter().any(|word| rule.contains(word)))
        .collect()
}

/// Whether the rule's destination ports include `port`. Such a rule may be limited to sources or interfaces that a probe cannot imitate.
fn names(rule: &str, port: HostPort) -> bool {
    let after = [port.protocol(), "th"]
        .iter()
        .find_map(|word| rule.split_once(&format!("{word} dport ")));
    let words = after.into_iter().flat_map(|(_, after)| {
        after
            .split([' ', ',', '{', '}'])
            .filter(|word| !word.is_empty())
    });
    let mut ranges = words.map_while(|word| {
        let (first, last) = word.split_once('-').unwrap_or((word, word));
        Some(first.parse::<u16>().ok()?..=last.parse().ok()?)
    });
    ranges.any(|range| range.contains(&port.number))
}

fn is_drop(rule: &str) -> bool {
    rule.split(' ')
        .any(|word| matches!(word, "drop" | "reject"))
}

fn is_limited(rule: &str) -> bool {
    rule.contains("ip saddr") || rule.contains("iifname")
}

fn trusts_a_source(rule: &str) -> bool {
    is_limited(rule) && !rule.contains("dport")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn level(
        kind: HostFirewall,
        reach: Reach,
        (table, chain, rule): (&str, &str, &str),
    ) -> &'static str {
        let port = HostPort::udp(6573, "the task network");
        let firewall = Firewall {
            kind,
            ruleset: Some(format!(
                "table {table} {{\n\tchain {chain} {{\n iifname \"lo\" counter accept\n {rule}\n}}\n}}"
            )),
            reached: Some(Ok([(port, reach)].into())),
            ports: Ports {
                needed: vec![port],
                likely: Vec::new(),
            },
            tasks: None,
        };
        firewall
            .port_problems()
            .first()
            .map_or("OK", |problem| problem.0)
    }

    #[test]
    fn a_name_that_ends_in_table_starts_no_table() {
        let ruleset = "table ip quorate_a {\n\tchain stable {\n\t}\n\tchain in {\n\t\tudp dport 6573 drop\n\t}\n}";
        assert_eq!(input_rules(ruleset), []);
    }

    #[test]
    fn a_closed_port_fails_unless_a_rule_may_let_the_other_instances_in() {
        for (expected, table, chain, rule) in [
            ("FAIL", "ip filter", "INPUT", "tcp dport 6573 accept"),
            (
                "FAIL",
                "ip filter",
                "INPUT",
                "udp dport 53 counter packets 6573 bytes 0 accept",
            ),
            (
                "FAIL",
                "ip filter",
                "INPUT",
                "udp dport 6573 drop\nudp dport 6573 accept",
            ),
            (
                "OK",
                "ip filter",
                "INPUT",
                "ip saddr 10.0.0.0/24 udp dport 6573 accept\nudp dport 6573 drop",
            ),
            ("FAIL", "ip6 filter", "INPUT", "udp dport 6573 accept"),
            (
                "FAIL",
                "ip filter",
                "ufw-user-output",
                "udp dport 6573 accept",
            ),
            (
                "FAIL",
                "ip filter",
                "INPUT",
                "iifname \"qtask*\" udp dport 6573 accept",
            ),
            (
                "OK",
                "ip filter",
                "INPUT",
                "ip saddr 10.0.0.2 udp dport 6573 counter accept",
            ),
            (
                "OK",
                "inet filter",
                "input",
                "iifname \"eth1\" udp dport { 53, 6570-6579 } accept",
            ),
            (
                "WARN",
                "ip filter",
                "INPUT",
                "ip saddr 10.0.0.0/24 counter accept",
            ),
            (
                "WARN",
                "inet firewalld",
                "filter_INPUT_ZONES",
                "iifname \"wg0\" goto filter_IN_trusted",
            ),
        ] {
            assert_eq!(
                level(HostFirewall::Other, Reach::Closed, (table, chain, rule)),
                expected,
                "{rule}"
            );
        }
    }

    #[test]
    fn a_port_that_is_closed_by_default_is_a_warning() {
        assert_eq!(
            level(
                HostFirewall::Other,
                Reach::ClosedByDefault,
                ("ip filter", "INPUT", "")
            ),
            "WARN"
        );
    }

    #[test]
    fn under_firewalld_the_zone_of_the_uplink_decides() {
        let internal = || {
            HostFirewall::Firewalld(Zones {
                uplink: Some("internal".to_owned()),
                bridge: None,
            })
        };
        let opened_in = |chain| ("inet firewalld", chain, "udp dport 6573 accept");
        assert_eq!(
            level(internal(), Reach::Open, opened_in("filter_IN_public_allow")),
            "WARN"
        );
        assert_eq!(
            level(
                internal(),
                Reach::Closed,
                opened_in("filter_IN_internal_allow")
            ),
            "OK"
        );
    }
}
