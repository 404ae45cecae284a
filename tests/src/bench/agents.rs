//! The `agents` benchmark runs 1,000 and 10,000 agents over mutual TLS. It measures the rate of task starts, the idle leader's
//! resource use, and recovery from the loss of a node.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_chaos::cluster::{Cluster, ask};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::Options;
use super::figure::{Figure, conclude};
use super::report::median;
use super::schedules::idle_cpu_percent;
use crate::ecs::{CLUSTER, Ecs, IMAGE};
use crate::fleet::Fleet;
use crate::harness::eventually;

const LIMIT: Duration = Duration::from_secs(600);
const POLL: Duration = Duration::from_millis(200);
/// Agents that join at once.
const WAVE: usize = 200;
const SERVICES_A_ROUND: usize = 10;
const ROUNDS: usize = 10;

/// Runs the benchmark, and returns whether every goal is met.
pub async fn agents(options: &Options) -> Result<bool> {
    let scale = if options.quick { 10 } else { 1 };
    let mut figures = Vec::new();
    for (count, rounds, goal) in [
        (1000 / scale, options.pairs(), 1000.0),
        (10_000 / scale, ROUNDS, 1200.0),
    ] {
        let folder = tempfile::tempdir()?;
        let mut wanted = options.cluster(folder.path().join("quorate"));
        wanted.lost_after = Duration::from_secs(60);
        let mut cluster = Cluster::launch(&wanted)?;
        cluster.serving(LIMIT).await?;
        let ecs = Ecs::new(cluster.client(&["n1", "n2", "n3"], LIMIT)?);
        let began = Instant::now();
        let fleet = join(&cluster, &ecs, count, folder.path()).await?;
        figures.push(Figure::new(
            format!("{count} agents: joining"),
            count as f64 / began.elapsed().as_secs_f64(),
            "/s",
        ));
        ecs.call("RegisterTaskDefinition", json!({"family": "web", "containerDefinitions": [{"name": "main", "image": IMAGE, "memory": 8}]})).await;
        let (each, mut rates) = (1000 / scale, Vec::new());
        for round in 0..rounds {
            rates.push(start_tasks(&ecs, round, each).await?);
        }
        eprintln!("{count} agents, tasks a second in each round: {rates:.0?}");
        figures.push(
            Figure::new(
                format!(
                    "{count} agents: {} tasks to RUNNING",
                    each * SERVICES_A_ROUND
                ),
                median(rates),
                "/s",
            )
            .at_least(goal),
        );
        if rounds == ROUNDS {
            figures.extend(idle(&cluster, options).await?);
            figures.extend(lose_node(&mut cluster, &ecs, count, options).await?);
        }
        fleet.check()?;
    }
    Ok(conclude("agents", &figures, options))
}

async fn join(
    cluster: &Cluster,
    ecs: &Ecs,
    count: usize,
    directory: &std::path::Path,
) -> Result<Fleet> {
    let made = ecs
        .client()
        .call_quorate("CreateJoinToken", json!({"role": "agent", "uses": count}))
        .await?;
    let (token, mut fleet) = (
        made["token"].as_str().context("no token")?.parse()?,
        Fleet::join(cluster, 0)?,
    );
    for first in (0..count).step_by(WAVE) {
        fleet.absorb(Fleet::join_with_token(
            cluster,
            WAVE.min(count - first),
            &token,
            &directory.join(format!("agents-{first}")),
        )?);
        fleet.joined(ecs.client()).await;
    }
    Ok(fleet)
}

/// Tasks a second, from the first CreateService until all are RUNNING.
async fn start_tasks(ecs: &Ecs, round: usize, each: usize) -> Result<f64> {
    let (names, began) = (
        Vec::from_iter((0..SERVICES_A_ROUND).map(|number| format!("s{round}-{number}"))),
        Instant::now(),
    );
    for name in &names {
        ecs.call(
            "CreateService",
            json!({"serviceName": name, "taskDefinition": "web", "desiredCount": each}),
        )
        .await;
    }
    for name in &names {
        while ecs.service(name).await["runningCount"] != each {
            ensure!(began.elapsed() < LIMIT, "the tasks of {name} do not run");
            sleep(POLL).await;
        }
    }
    Ok((each * SERVICES_A_ROUND) as f64 / began.elapsed().as_secs_f64())
}

async fn idle(cluster: &Cluster, options: &Options) -> Result<[Figure; 2]> {
    // Deployments complete once their tasks have run for 40 s.
    sleep(Duration::from_secs(45)).await;
    let cpu = idle_cpu_percent(
        cluster,
        Duration::from_secs(if options.quick { 10 } else { 30 }),
    )
    .await?;
    let leader = eventually("a leader", LIMIT, || cluster.leader()).await;
    let memory =
        metrics(cluster, &leader).await?["process_resident_memory_bytes"] / f64::from(1 << 20);
    Ok([
        Figure::new("idle leader: CPU", cpu, "% core").at_most(10.0),
        Figure::new("idle leader: resident memory", memory, "MiB").at_most(1536.0),
    ])
}

/// A node's metrics without labels.
pub(super) async fn metrics(cluster: &Cluster, node: &str) -> Result<BTreeMap<String, f64>> {
    let page = ask(
        &cluster
            .member(node)?
            .addresses
            .as_ref()
            .context("not a node")?
            .health,
        "/metrics",
    )
    .await?
    .body;
    Ok(page
        .lines()
        .filter_map(|line| line.split_once(' '))
        .filter_map(|(name, value)| Some((name.to_owned(), value.parse().ok()?)))
        .collect())
}

/// Kills a follower, and watches until `lost-after` has passed.
async fn lose_node(
    cluster: &mut Cluster,
    ecs: &Ecs,
    count: usize,
    options: &Options,
) -> Result<[Figure; 4]> {
    let leader = eventually("a leader", LIMIT, || cluster.leader()).await;
    let victim = if leader == "n1" { "n2" } else { "n1" };
    let (moved, term) = (
        metrics(cluster, victim).await?["quorate_agents_connected"],
        metrics(cluster, &leader).await?["quorate_raft_term"],
    );
    cluster.kill(victim)?;
    let (began, mut connected) = (Instant::now(), 0.0);
    while connected < count as f64 {
        ensure!(
            began.elapsed() < LIMIT,
            "only {connected} agents are connected"
        );
        sleep(POLL).await;
        connected = 0.0;
        for (member, _) in cluster.living_nodes() {
            connected += metrics(cluster, &member.name)
                .await
                .map_or(0.0, |all| all["quorate_agents_connected"]);
        }
    }
    let took = began.elapsed();
    sleep(Duration::from_secs(if options.quick { 0 } else { 70 }).saturating_sub(took)).await;
    let stopped = ecs
        .client()
        .paginate(
            "ListTasks",
            json!({"cluster": CLUSTER, "desiredStatus": "STOPPED"}),
            "taskArns",
        )
        .await?;
    Ok([
        Figure::new("a node is killed: its agents", moved, ""),
        Figure::new(
            "a node is killed: all are connected again after",
            took.as_secs_f64(),
            "s",
        )
        .at_most(25.0),
        Figure::new("a node is killed: tasks lost", stopped.len() as f64, "").at_most(0.0),
        Figure::new(
            "a node is killed: elections",
            metrics(cluster, &leader).await?["quorate_raft_term"] - term,
            "",
        )
        .at_most(0.0),
    ])
}
