//! Runs `nft` for our own table, and `iptables` for the exceptions to Docker's policy of dropping forwarded packets.

use std::collections::BTreeMap;
use std::io;
use std::process::Stdio;
use std::time::Duration;

use ipnet::Ipv4Net;
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt as _;
use tokio::process::{Child, Command};
use tokio::time::timeout;

use super::names::{OVERLAY, VETH_PREFIX, subnets_in, table_name};
use super::probe::probe_address;

const COMMAND_LIMIT: Duration = Duration::from_secs(20);
/// Docker evaluates this chain first and never changes it. An accept in our own table would not override its policy.
const DOCKER_CHAIN: &str = "DOCKER-USER";
const ERROR_MAX_CHARS: usize = 300;

pub(crate) async fn run(program: &str, arguments: &[&str], input: &str) -> io::Result<String> {
    finish(program, spawn(program, arguments)?, input).await
}

/// A command with piped streams, whose process is killed when it is dropped.
pub(super) fn command(program: &str, arguments: &[&str]) -> Command {
    let path = format!(
        "{}:/usr/sbin:/sbin",
        std::env::var("PATH").unwrap_or_default()
    );
    let mut command = Command::new(program);
    command
        .args(arguments)
        .env("PATH", path)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    command
}

/// Starts a program in the network namespace of the calling thread.
pub(crate) fn spawn(program: &str, arguments: &[&str]) -> io::Result<Child> {
    command(program, arguments)
        .spawn()
        .map_err(|error| io::Error::new(error.kind(), format!("{program} cannot be run: {error}")))
}

/// Writes `input` to a child of [`spawn`], and returns the child's output.
pub(crate) async fn finish(program: &str, mut child: Child, input: &str) -> io::Result<String> {
    let mut stdin = child.stdin.take().expect("it is piped");
    let write = async move { drop(stdin.write_all(input.as_bytes()).await) };
    let finished = timeout(COMMAND_LIMIT, async {
        tokio::join!(write, child.wait_with_output()).1
    })
    .await;
    let output = finished.map_err(|_| {
        let why = format!("{program} did not finish in {COMMAND_LIMIT:?}");
        io::Error::new(io::ErrorKind::TimedOut, why)
    })??;
    if !output.status.success() {
        let stderr: String = String::from_utf8_lossy(&output.stderr)
            .lines()
            .next()
            .unwrap_or_default()
            .chars()
            .take(ERROR_MAX_CHARS)
            .collect();
        return Err(io::Error::other(format!("{program}: {stderr}")));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Runs a command that lists rules. Its output is cached until the nftables generation changes, because these commands would
/// otherwise be most of an idle agent's work.
async fn list(program: &str, arguments: &[&str]) -> io::Result<String> {
    static LISTED: Mutex<BTreeMap<String, (u32, String)>> = Mutex::new(BTreeMap::new());
    // The legacy iptables has no generation.
    let may_be_legacy = program != "nft"
        && std::fs::read("/proc/net/ip_tables_names").is_ok_and(|it| !it.is_empty());
    let (key, generation) = (
        format!("{program} {arguments:?}"),
        super::conntrack::nftables_generation().filter(|_| !may_be_legacy),
    );
    if let Some((_, output)) = LISTED
        .lock()
        .get(&key)
        .filter(|it| Some(it.0) == generation)
    {
        return Ok(output.clone());
    }
    let output = run(program, arguments, "").await?;
    LISTED
        .lock()
        .extend(generation.map(|it| (key, (it, output.clone()))));
    Ok(output)
}

/// Applies a script as one transaction.
pub(super) async fn apply(script: &str) -> io::Result<()> {
    run("nft", &["-f", "-"], script).await.map(drop)
}

/// Asks the kernel whether it would accept a script.
pub(super) async fn check(script: &str) -> io::Result<()> {
    run("nft", &["--check", "-f", "-"], script).await.map(drop)
}

/// The subnets that have a table on this machine.
pub(super) async fn tables() -> io::Result<Vec<Ipv4Net>> {
    Ok(subnets_in(
        &run("nft", &["list", "tables", "ip"], "").await?,
    ))
}

/// The number of objects in a subnet's table. Set elements are not read.
pub(super) async fn object_count(subnet: Ipv4Net) -> io::Result<usize> {
    Ok(list(
        "nft",
        &[
            "--handle",
            "--terse",
            "list",
            "table",
            "ip",
            &table_name(subnet),
        ],
    )
    .await?
    .matches("# handle ")
    .count())
}

/// The listing of an IPv4 table, if the table exists.
pub(super) async fn table(name: &str) -> io::Result<Option<String>> {
    // The generation does not change when the kernel deletes the table of an owner that has exited.
    let tables = run("nft", &["list", "tables", "ip"], "").await?;
    if !tables.lines().any(|line| line.ends_with(name)) {
        return Ok(None);
    }
    Ok(run("nft", &["list", "table", "ip", name], "").await.ok())
}

/// Whether the kernel has IPv6.
pub(super) fn has_ipv6() -> bool {
    std::path::Path::new("/proc/net/if_inet6").exists()
}

pub(super) async fn delete_table(subnet: Ipv4Net) -> io::Result<()> {
    let name = table_name(subnet);
    let families = std::iter::once("ip").chain(has_ipv6().then_some("ip6"));
    let lines =
        families.map(|family| format!("add table {family} {name}\ndelete table {family} {name}\n"));
    apply(&String::from_iter(lines)).await
}

/// Adds or removes the exceptions. An engine that does not use iptables has no such chain, and needs none.
pub(super) async fn set_docker_exceptions(are_wanted: bool) -> io::Result<()> {
    let Ok(listing) = list("iptables", &["--wait", "-S", DOCKER_CHAIN]).await else {
        return Ok(());
    };
    let veths = format!("{VETH_PREFIX}+");
    for (direction, link) in [("-i", veths.as_str()), ("-o", &veths), ("-o", OVERLAY)] {
        let count = listing
            .lines()
            .filter(|line| line.ends_with(&format!("{DOCKER_CHAIN} {direction} {link} -j ACCEPT")))
            .count();
        // Agents that start together may each have added it.
        let (action, times) = if are_wanted {
            ("-I", usize::from(count == 0))
        } else {
            ("-D", count)
        };
        for _ in 0..times {
            run(
                "iptables",
                &[
                    "--wait",
                    action,
                    DOCKER_CHAIN,
                    direction,
                    link,
                    "-j",
                    "ACCEPT",
                ],
                "",
            )
            .await?;
        }
    }
    Ok(())
}

/// Whether the subnet's table is installed and has the rule that accepts probes.
pub(super) async fn admits_probes(subnet: Ipv4Net) -> bool {
    let chain = run(
        "nft",
        &["list", "chain", "ip", &table_name(subnet), "from_tasks"],
        "",
    )
    .await;
    chain.is_ok_and(|rules| rules.contains(&format!("saddr {} accept", probe_address(subnet))))
}

/// Whether Docker's NAT rules exist, in iptables or in a table of its own in nftables; `None` if the rules cannot be read.
pub(crate) async fn has_docker_chains() -> Option<bool> {
    let has_chain = async |program| {
        let rules = list(program, &["--wait", "-t", "nat", "-S"]).await.ok()?;
        Some(rules.lines().any(|line| line == "-N DOCKER"))
    };
    if has_chain("iptables").await? {
        return Some(true);
    }
    // An engine may bring its own iptables. Asking the legacy one where it is not in use would create its tables.
    let legacy = tokio::fs::read_to_string("/proc/net/ip_tables_names").await;
    if legacy.is_ok_and(|tables| tables.contains("nat")) && has_chain("iptables-legacy").await? {
        return Some(true);
    }
    let tables = list("nft", &["list", "tables"]).await;
    Some(tables.is_ok_and(|tables| tables.contains("docker-bridges")))
}
