//! `quorate doctor`: checks this machine. `facts`, `firewall` and `latency` collect data, and `checks` evaluates the data without I/O.

mod checks;
mod facts;
mod firewall;
mod latency;

use std::path::PathBuf;

use clap::Args;

pub(crate) use self::checks::{LIVE_RESTORE_FIX, NO_LIVE_RESTORE};
pub(crate) use self::facts::output;
use crate::escape;
use crate::failure::{Exit, Failure};
use crate::render::{Format, show_text};
use crate::unit::Unit;

#[derive(Args, Debug, Default)]
pub(crate) struct DoctorArgs {
    /// The agent's settings file [default: agent.toml in /etc/quorate, or without systemd in /var/lib/quorate/agent]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The node's settings file [default: node.toml in /etc/quorate, or without systemd in /var/lib/quorate/server]
    #[arg(long, value_name = "FILE")]
    node_config: Option<PathBuf>,
    /// Output format
    #[arg(long, short, value_enum, default_value_t)]
    output: Format,
}

pub(crate) async fn run(args: &DoctorArgs) -> Result<(), Failure> {
    let report = report(args).await;
    let text: String = report.findings.iter().map(lines).collect();
    show_text(args.output, &report, &text)?;
    match report
        .findings
        .iter()
        .filter(|one| one.level == "FAIL")
        .count()
    {
        0 => Ok(()),
        count => Err(Failure::new(
            Exit::Failed,
            format!("{count} of the checks failed"),
        )),
    }
}

#[derive(serde::Serialize)]
pub(crate) struct Report {
    findings: Vec<checks::Finding>,
}

pub(crate) async fn report(args: &DoctorArgs) -> Report {
    let facts = facts::read(
        args.config.clone().or_else(|| Unit::AGENT.existing_file()),
        args.node_config
            .clone()
            .or_else(|| Unit::SERVER.existing_file()),
    )
    .await;
    Report {
        findings: checks::all(&facts),
    }
}

/// Probes the firewall for `quorate join`, before the agent starts. Returns each problem with its fix.
pub(crate) async fn probe_before_joining(agent: &quorate_agent::Config) -> Vec<(String, String)> {
    let mut ports = firewall::Ports::of(None, agent);
    ports.likely.clear();
    let mut probed = firewall::Firewall::probe(agent, ports, false).await;
    probed
        .tasks
        .take_if(|tasks| matches!(tasks, quorate_agent::TaskProbes::NotRun(_)));
    let problems = [probed.task_problems(), probed.port_problems()].concat();
    problems
        .into_iter()
        .map(|(_, what, fix)| (what, fix))
        .collect()
}

/// For `init` and `join`: the ports of a node that the firewall closes, with the fix.
pub(crate) async fn probe_node_ports(node: &quorate_server::Config) -> Vec<(String, String)> {
    let no_agent = quorate_agent::Config {
        runtime: quorate_agent::RuntimeChoice::Process,
        ..Default::default()
    };
    let ports = firewall::Ports {
        needed: firewall::node_ports(node)
            .filter(|(is_public, _)| *is_public)
            .map(|(_, port)| port)
            .collect(),
        likely: Vec::new(),
    };
    let mut probed = firewall::Firewall::probe(&no_agent, ports, false).await;
    probed.reached.take_if(|reached| reached.is_err());
    probed
        .port_problems()
        .into_iter()
        .map(|(_, what, fix)| (what, fix))
        .collect()
}

fn lines(finding: &checks::Finding) -> String {
    let fix = finding
        .fix
        .as_ref()
        .map(|fix| format!("{:16}fix: {fix}\n", ""))
        .unwrap_or_default();
    format!(
        "{:6}{:10}{}\n{fix}",
        finding.level,
        finding.check,
        escape::value(&finding.detail)
    )
}
