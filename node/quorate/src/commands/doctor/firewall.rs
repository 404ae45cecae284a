//! What the machine's firewall blocks: probes send real packets, and the rules only say whether some other machines may be exempt.

use quorate_agent::{
    BlockedHop, HostFirewall, HostPort, RuntimeChoice, TaskNetworkChoice, TaskProbes,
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
    /// `None` if the agent runs processes.
    pub(super) tasks: Option<TaskProbes>,
    /// `None` without root.
    pub(super) closed: Option<Result<Ports, String>>,
}

/// Ports that other machines connect to.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Ports {
    pub(super) needed: Vec<HostPort>,
    /// Those of a node and of load balancers, on a machine that is not set up yet.
    pub(super) likely: Vec<HostPort>,
}

impl Ports {
    /// `node` is `None` for `join`, which sets up only an agent.
    pub(super) fn of(node: Option<&quorate_server::Config>, agent: &quorate_agent::Config) -> Self {
        let (mut ports, served) = (Self::default(), quorate_agent::served_ports(agent));
        let has_joined = served.is_some() || !quorate_agent::first_nodes(agent).is_empty();
        for (address, purpose) in node.into_iter().flat_map(|node| {
            [
                (node.api, "a node's API"),
                (node.peer, "a node's peers and agents"),
            ]
        }) {
            let port = HostPort::tcp(address.port(), purpose);
            if !address.ip().is_loopback() {
                ports.needed.push(port);
            } else if !has_joined {
                ports.likely.push(port);
            }
        }
        if let Some(served) = served {
            ports.needed.extend(served);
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

    async fn closed(mut self) -> Result<Self, String> {
        let all = [self.needed.as_slice(), &self.likely].concat();
        let closed = quorate_agent::closed_to_other_machines(&all)
            .await
            .map_err(|error| error.to_string())?;
        self.needed.retain(|port| closed.contains(port));
        self.likely.retain(|port| closed.contains(port));
        Ok(self)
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
        let closed = async {
            match rustix::process::geteuid().is_root() {
                true => Some(Box::pin(ports.closed()).await),
                false => None,
            }
        };
        let (tasks, closed, kind) = tokio::join!(tasks, closed, HostFirewall::detect());
        Self {
            kind,
            ruleset: output("nft", &["list", "ruleset"]).await,
            tasks,
            closed,
        }
    }

    pub(super) fn task_problems(&self) -> Vec<Problem> {
        match &self.tasks {
            Some(TaskProbes::Ran(hops)) => hops
                .iter()
                .map(|hop| fail(hop.to_string(), hop.fix(self.kind)))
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
        let closed = match &self.closed {
            Some(Ok(closed)) => closed,
            Some(Err(error)) => {
                return vec![warn(
                    format!("the ports for other machines were not probed: {error}"),
                    "quorate network check",
                )];
            }
            None => return Vec::new(),
        };
        let rules = input_rules(self.ruleset.as_deref().unwrap_or_default());
        let hop = |ports: &[HostPort]| {
            let unnamed = Vec::from_iter(
                ports
                    .iter()
                    .copied()
                    .filter(|port| !rules.iter().any(|rule| names(rule, *port))),
            );
            (!unnamed.is_empty()).then_some(BlockedHop::FromOtherMachine(unnamed))
        };
        let needed = hop(&closed.needed).map(|hop| match rules.iter().any(|rule| trusts_a_source(rule)) {
            true => warn(format!("{hop}, unless they are among the sources that a rule trusts; `quorate network check` tests the instances"), hop.fix(self.kind)),
            false => fail(hop.to_string(), hop.fix(self.kind)),
        });
        let likely = hop(&closed.likely).map(|hop| {
            warn(
                format!("{hop}; open those that this machine will serve"),
                hop.fix(self.kind),
            )
        });
        needed.into_iter().chain(likely).collect()
    }
}

/// The IPv4 rules that let in packets which may come from another machine.
fn input_rules(ruleset: &str) -> Vec<&str> {
    const NOT_FROM_OUTSIDE: [&str; 6] =
        ["oifname", "\"lo\"", "docker", "\"br-", "qtask", "quorate0"];
    let tables = ruleset
        .split("table ")
        .filter(|table| !table.starts_with("ip6 ") && !table.starts_with("ip quorate_"));
    let rules = tables
        .flat_map(str::lines)
        .filter(|rule| rule.contains(" accept") || rule.contains("IN_trusted"));
    rules
        .filter(|rule| !NOT_FROM_OUTSIDE.iter().any(|word| rule.contains(word)))
        .collect()
}

/// A probe has none of the sources or links to which such a rule may be limited.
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

fn trusts_a_source(rule: &str) -> bool {
    (rule.contains("ip saddr") || rule.contains("iifname")) && !rule.contains("dport")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_closed_port_fails_unless_a_rule_may_let_the_other_instances_in() {
        let level = |table: &str, rule: &str| {
            let firewall = Firewall {
                ruleset: Some(format!(
                    "table {table} {{\n iifname \"lo\" counter accept\n {rule}\n}}"
                )),
                closed: Some(Ok(Ports {
                    needed: vec![HostPort::udp(6573, "the task network")],
                    likely: Vec::new(),
                })),
                ..Firewall::default()
            };
            firewall
                .port_problems()
                .first()
                .map_or("OK", |problem| problem.0)
        };
        for (expected, table, rule) in [
            ("FAIL", "ip filter", "tcp dport 6573 accept"),
            (
                "FAIL",
                "ip filter",
                "udp dport 53 counter packets 6573 bytes 0 accept",
            ),
            ("FAIL", "ip6 filter", "udp dport 6573 accept"),
            (
                "FAIL",
                "ip filter",
                "iifname \"qtask*\" udp dport 6573 accept",
            ),
            (
                "OK",
                "ip filter",
                "ip saddr 10.0.0.2 udp dport 6573 counter accept",
            ),
            (
                "OK",
                "inet filter",
                "iifname \"eth1\" udp dport { 53, 6570-6579 } accept",
            ),
            ("WARN", "ip filter", "ip saddr 10.0.0.0/24 counter accept"),
            (
                "WARN",
                "inet firewalld",
                "iifname \"wg0\" goto filter_IN_trusted",
            ),
        ] {
            assert_eq!(level(table, rule), expected, "{rule}");
        }
    }
}
