//! The `cost` benchmark measures each node's CPU time per call. Unlike throughput, CPU time barely depends on other load, so two
//! builds can be compared on a busy machine.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use quorate_chaos::cluster::Cluster;
use serde::Serialize;
use serde_json::json;

use super::Options;
use super::api::calls::{Call, Caller};
use super::api::{CLIENTS, INSTANCES};
use super::load::{Ask, Sample, Shape, closed_loop, cpu_us};
use super::report::median;
use super::steady::{CALL_LIMIT, CONNECTIONS_MAX, SERVING_LIMIT, fill, pid};
use super::target::{Api, Operation, Target};
use crate::fleet::Fleet;

/// The loads to measure: an operation and a number of clients.
const LOADS: [(Operation, usize); 6] = [
    (Operation::Register, 64),
    (Operation::Write, 1),
    (Operation::Write, 64),
    (Operation::Write, 256),
    (Operation::Read, 1),
    (Operation::Read, 64),
];

/// One measurement of one load.
#[derive(Debug, Serialize)]
struct Row {
    operation: &'static str,
    clients: usize,
    #[serde(flatten)]
    sample: Sample,
    /// The leader's CPU time per call.
    leader_cpu_us: f64,
    follower_cpu_us: f64,
    switches: f64,
}

/// Measures each load as often as the options say, and prints the medians. There is no goal to miss.
///
/// # Errors
/// If `--only` names an unknown row, or the cluster does not serve.
pub async fn cost(options: &Options) -> Result<bool> {
    if let Some(name) = &options.only {
        check_row_name(name)?;
    }
    let folder = tempfile::tempdir().context("make a folder for the data")?;
    let cluster = options.cluster(folder.path().join("quorate"));
    let mut quorate = Cluster::launch(&cluster).context("start quorate")?;
    let serving = quorate.serving(SERVING_LIMIT).await;
    serving.context("quorate does not serve")?;
    if !options.json {
        println!(
            "{:<9}{:>8}{:>9}{:>9}{:>9}{:>12}{:>12}{:>8}{:>12}",
            "",
            "CLIENTS",
            "PER S",
            "P50 MS",
            "P99 MS",
            "LEADER US",
            "OTHERS US",
            "LOAD",
            "SWITCHES"
        );
    }
    // Find the leader once, while the state is small: the response includes a digest of every node's state.
    let leader = quorate.leader().await.context("no node leads")?;
    fill(&target(&quorate, 1)?).await?;
    let mut rows = Vec::new();
    for (operation, clients) in LOADS {
        if options.measures(operation.name()) {
            let asked = target(&quorate, clients.min(CONNECTIONS_MAX))?.asked(operation);
            let load = (operation.name(), clients);
            rows.extend(taken(options, &quorate, &leader, load, &asked).await);
        }
    }
    let run_task = Call::RunTask.name();
    if options.measures(run_task) {
        let fleet = Fleet::join(&quorate, INSTANCES)?;
        let api = Api::of(&quorate, &quorate.names(), CLIENTS, CALL_LIMIT)?;
        fleet.joined(&api.clients[0]).await;
        let caller = Caller::prepared(api.clients).await?;
        caller.at_rest().await;
        let asked = Arc::new(caller.asked(Call::RunTask));
        let load = (run_task, CLIENTS);
        rows.extend(taken(options, &quorate, &leader, load, &asked).await);
        fleet.check()?;
    }
    if options.json {
        println!("{}", json!({"benchmark": "cost", "rows": rows}));
    }
    Ok(true)
}

/// Rejects a value of `--only` that would select no row.
fn check_row_name(name: &str) -> Result<()> {
    let mut names = LOADS.map(|(operation, _)| operation.name()).to_vec();
    names.dedup();
    names.push(Call::RunTask.name());
    anyhow::ensure!(
        names.contains(&name),
        "--only names the unknown row `{name}`. Choose one of: {}",
        names.join(", ")
    );
    Ok(())
}

/// Measures one load for the configured number of rounds.
async fn taken<A: Ask>(
    options: &Options,
    quorate: &Cluster,
    leader: &str,
    load: (&'static str, usize),
    asked: &Arc<A>,
) -> Vec<Row> {
    let mut rows = Vec::new();
    for _ in 0..options.pairs() {
        rows.push(row(options, quorate, leader, load, asked).await);
    }
    if !options.json {
        print(&rows);
    }
    rows
}

/// Opens connections to all nodes, round-robin.
fn target(quorate: &Cluster, connections: usize) -> Result<Target> {
    let api = Api::of(quorate, &quorate.names(), connections, CALL_LIMIT)?;
    Ok(Target::Quorate(api))
}

async fn row<A: Ask>(
    options: &Options,
    quorate: &Cluster,
    leader: &str,
    (operation, clients): (&'static str, usize),
    asked: &Arc<A>,
) -> Row {
    let (leads, follow): (Vec<_>, Vec<_>) = quorate
        .members()
        .iter()
        .partition(|member| member.name == *leader);
    let leads: Vec<u32> = leads.into_iter().filter_map(pid).collect();
    let follow: Vec<u32> = follow.into_iter().filter_map(pid).collect();
    let all = [&leads[..], &follow[..]].concat();
    let shape = Shape {
        clients,
        warm_up: Duration::from_secs(1),
        measure: Duration::from_secs(if options.quick { 2 } else { 5 }),
        pids: &all,
    };
    let before = (cpu_us(&leads), cpu_us(&follow), switches(&all));
    let sample = closed_loop(asked, &shape).await;
    let after = (cpu_us(&leads), cpu_us(&follow), switches(&all));
    // These times include the warm-up, so they only serve to split the measured CPU time between leader and followers.
    let (leader, followers) = (after.0 - before.0, after.1 - before.1);
    let share = sample.cluster_cpu_us / (leader + followers);
    Row {
        operation,
        clients,
        leader_cpu_us: leader * share,
        follower_cpu_us: followers * share,
        switches: (after.2 - before.2) as f64 * share,
        sample,
    }
}

fn print(rows: &[Row]) {
    let of = |figure: fn(&Row) -> f64| median(rows.iter().map(figure));
    println!(
        "{:<9}{:>8}{:>9.0}{:>9.2}{:>9.2}{:>12.0}{:>12.0}{:>8.0}{:>12.1}",
        rows[0].operation,
        rows[0].clients,
        of(|row| row.sample.per_second),
        of(|row| row.sample.p50_ms),
        of(|row| row.sample.p99_ms),
        of(|row| row.leader_cpu_us),
        of(|row| row.follower_cpu_us),
        of(|row| row.sample.generator_cpu_us),
        of(|row| row.switches)
    );
}

/// Returns the total voluntary and involuntary context switches of these processes.
fn switches(pids: &[u32]) -> u64 {
    let threads = pids
        .iter()
        .filter_map(|pid| std::fs::read_dir(format!("/proc/{pid}/task")).ok())
        .flatten()
        .flatten();
    let counts = threads
        .filter_map(|thread| std::fs::read_to_string(thread.path().join("status")).ok())
        .map(|status| {
            let lines = status.lines().filter(|line| line.contains("ctxt_switches"));
            let counts = lines.filter_map(|line| line.rsplit('\t').next()?.parse::<u64>().ok());
            counts.sum::<u64>()
        });
    counts.sum()
}
