//! `network`: throughput, set-up time and propagation of the task network, on three machines in network namespaces.

mod encrypted;
mod scale;
mod timings;

use std::io::Read as _;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, anyhow};
use serde_json::{Value, json};

use super::Options;
use super::figure::{Figure, conclude};
use super::report::median;
use crate::hosts::{Hosts, SERVER, address};

/// A port that the group `db` opens to the group `app`.
const IPERF_PORT: &str = "8081";

/// Returns whether every goal is met.
///
/// # Errors
/// If the machines do not start, or a measurement fails.
pub fn network(options: &Options) -> Result<bool> {
    // Only the thread that starts the machines enters their network, so everything runs on that thread.
    let run = || {
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?
            .block_on(measure(options))
    };
    let figures = std::thread::scope(|scope| scope.spawn(run).join())
        .map_err(|_| anyhow!("a step failed"))??;
    Ok(conclude("network", &figures, options))
}

async fn measure(options: &Options) -> Result<Vec<Figure>> {
    let mut hosts = Hosts::start(|cluster| {
        cluster
            .node_arguments
            .push("--task-subnet-prefix=22".to_owned());
    })
    .await;
    hosts.register("own", "awsvpc", SERVER, json!({})).await;
    let mut launch = hosts.launch("own", "a1", Some("db"));
    launch["serviceRegistries"] = hosts.stable_name("stable").await;
    let (db, app, other) = tokio::join!(
        hosts.serve("db", launch),
        hosts.serve("app", hosts.launch("own", "a2", Some("app"))),
        hosts.serve("other", hosts.launch("own", "a2", Some("other"))),
    );
    let rounds = options.rounds.unwrap_or(if options.quick { 2 } else { 9 });
    let mut figures = throughput(&hosts, &db, &app, rounds)?;
    figures.push(stable_throughput(&hosts, &db, &app, rounds).await?);
    figures.push(timings::rule_change(&hosts, &db, &other, rounds)?);
    figures.push(timings::dns(&hosts, rounds).await?);
    figures.extend(timings::set_up(&mut hosts, rounds).await?);
    figures.extend(encrypted::throughput(&hosts, &db, &app, rounds).await?);
    figures.extend(scale::work_per_change(&hosts, options.quick).await?);
    Ok(figures)
}

/// Compares TCP throughput between tasks on a1 and a2 with a plain vxlan link between the same machines.
fn throughput(hosts: &Hosts, db: &Value, app: &Value, rounds: usize) -> Result<Vec<Figure>> {
    let (a1, a2) = (hosts.cluster.machine("a1")?, hosts.cluster.machine("a2")?);
    for (machine, peer, own) in [(a1, a2.address, "192.0.2.1"), (a2, a1.address, "192.0.2.2")] {
        let script = format!(
            "ip link add plain type vxlan id 9 remote {peer} dstport 4789 dev eth0 && ip address add {own}/30 dev plain && ip link set plain up"
        );
        machine.run("sh", &["-c", &script])?;
    }
    compare(
        ["plain vxlan", "task to task"],
        (rounds, 0.8),
        || iperf(a1.command("iperf3"), a2.command("iperf3"), "192.0.2.1"),
        || {
            iperf(
                hosts.in_network_of(db, "iperf3"),
                hosts.in_network_of(app, "iperf3"),
                address(db),
            )
        },
    )
}

/// Alternates between a peer's link and the task network. Returns the medians of both, and of their ratio.
fn compare(
    [peer_name, name]: [&str; 2],
    (rounds, ratio_min): (usize, f64),
    peer: impl Fn() -> Result<f64>,
    ours: impl Fn() -> Result<f64>,
) -> Result<Vec<Figure>> {
    let pairs: Vec<(f64, f64)> = (0..rounds)
        .map(|_| Ok((peer()?, ours()?)))
        .collect::<Result<_>>()?;
    Ok(vec![
        Figure::new(
            format!("throughput, {peer_name}"),
            median(pairs.iter().map(|pair| pair.0)),
            "Gbit/s",
        ),
        Figure::new(
            format!("throughput, {name}"),
            median(pairs.iter().map(|pair| pair.1)),
            "Gbit/s",
        ),
        Figure::new(
            format!("throughput, tasks over {peer_name}"),
            median(pairs.iter().map(|pair| pair.1 / pair.0)),
            "x",
        )
        .at_least(ratio_min),
    ])
}

/// Compares TCP throughput to a service's stable address with throughput directly to its task.
async fn stable_throughput(
    hosts: &Hosts,
    db: &Value,
    app: &Value,
    rounds: usize,
) -> Result<Figure> {
    let stable = hosts.resolve("stable.shop.local").await;
    let to = |address| {
        iperf(
            hosts.in_network_of(db, "iperf3"),
            hosts.in_network_of(app, "iperf3"),
            address,
        )
    };
    let ratios: Vec<f64> = (0..rounds)
        .map(|_| Ok(to(&stable)? / to(address(db))?))
        .collect::<Result<_>>()?;
    Ok(Figure::new(
        "throughput, stable address over direct",
        median(ratios),
        "x",
    )
    .at_least(0.9))
}

/// Runs iperf3 for two seconds, and returns Gbit/s.
fn iperf(mut server: Command, mut client: Command, address: &str) -> Result<f64> {
    let mut server = server
        .args([
            "--server",
            "--one-off",
            "--forceflush",
            "--port",
            IPERF_PORT,
        ])
        .stdout(Stdio::piped())
        .spawn()?;
    // The server prints its first line once it is listening.
    server
        .stdout
        .as_mut()
        .context("iperf3 has an output")?
        .read_exact(&mut [0])?;
    let output = client
        .args([
            "--json", "--time", "2", "--port", IPERF_PORT, "--client", address,
        ])
        .output();
    let _ = server.kill();
    server.wait()?;
    let report: Value = serde_json::from_slice(&output?.stdout)?;
    let bits = report["end"]["sum_received"]["bits_per_second"]
        .as_f64()
        .with_context(|| format!("iperf3: {}", report["error"]))?;
    Ok(bits / 1e9)
}
