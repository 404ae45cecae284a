//! `schedules`: the delay from a tick to its task and the idle leader's CPU use with 10,000 schedules, and the time from a load step to a scale-out.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_chaos::cluster::Cluster;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::Options;
use super::figure::{Figure, conclude};
use super::load::cpu_us;
use crate::ecs::{Ecs, IMAGE};
use crate::harness::eventually;
use crate::tools::Operator;

const LIMIT: Duration = Duration::from_secs(120);
const SCHEDULES: u64 = 10_000;
/// Each schedule fires once per period. The schedules are spread evenly over the period.
const PERIOD_S: u64 = 600;

fn now_s() -> f64 {
    jiff::Timestamp::now().as_millisecond() as f64 / 1000.0
}

/// Runs the benchmark, and returns whether every goal is met.
pub async fn schedules(options: &Options) -> Result<bool> {
    let folder = tempfile::tempdir()?;
    let mut wanted = options.cluster(folder.path().join("quorate"));
    (wanted.agents, wanted.agent_arguments) = (1, vec!["--cleanup-wait=0s".to_owned()]);
    let mut cluster = Cluster::launch(&wanted)?;
    cluster.serving(LIMIT).await?;
    let ecs = Ecs::new(cluster.client(&["n1", "n2", "n3"], LIMIT)?);
    let mut delays = Vec::new();
    for round in 0..options.pairs() {
        delays
            .push(scale_out_s(&cluster, &ecs, &folder.path().join(format!("load{round}"))).await?);
    }
    let mut figures = vec![
        Figure::new(
            "a load step to the scale-out: longest delay",
            delays.into_iter().fold(0.0, f64::max),
            "s",
        )
        .at_most(30.0),
    ];
    figures.extend(ticks(options, &cluster, &ecs).await?);
    Ok(conclude("schedules", &figures, options))
}

/// The task starts to burn CPU time once `trigger` exists.
async fn scale_out_s(cluster: &Cluster, ecs: &Ecs, trigger: &Path) -> Result<f64> {
    let name = trigger
        .file_name()
        .and_then(|name| name.to_str())
        .context("no name")?;
    let script = format!(
        "while :; do [ -e {} ] || sleep 0.2; done",
        trigger.display()
    );
    ecs.call("RegisterTaskDefinition", json!({"family": name, "containerDefinitions": [{"name": "main", "image": IMAGE, "cpu": 512, "memory": 32, "command": ["sh", "-c", script]}]})).await;
    ecs.call(
        "CreateService",
        json!({"serviceName": name, "taskDefinition": name, "desiredCount": 1}),
    )
    .await;
    let _ = Operator::of(cluster).ok(&[
        "service",
        "autoscale",
        name,
        "--min",
        "1",
        "--max",
        "2",
        "--cpu",
        "60",
    ]);
    sleep(Duration::from_secs(33)).await;
    std::fs::write(trigger, "")?;
    let began = Instant::now();
    eventually("it scales out", LIMIT, || async {
        (ecs.service(name).await["desiredCount"] == 2).then_some(())
    })
    .await;
    let took = began.elapsed();
    ecs.call("DeleteService", json!({"service": name, "force": true}))
        .await;
    Ok(took.as_secs_f64())
}

pub(super) async fn idle_cpu_percent(cluster: &Cluster, span: Duration) -> Result<f64> {
    let leader = eventually("a leader", LIMIT, || cluster.leader()).await;
    let pids = [cluster
        .member(&leader)?
        .process
        .context("it does not run")?
        .pid as u32];
    sleep(Duration::from_secs(5)).await;
    let before = cpu_us(&pids);
    sleep(span).await;
    Ok((cpu_us(&pids) - before) / span.as_micros() as f64 * 100.0)
}

async fn ticks(options: &Options, cluster: &Cluster, ecs: &Ecs) -> Result<Vec<Figure>> {
    let span = Duration::from_secs(if options.quick { 10 } else { 30 });
    let model = create_model_schedule(cluster, ecs).await?;
    let (few, first_s) = (
        idle_cpu_percent(cluster, span).await?,
        now_s() + 45.0 + span.as_secs_f64(),
    );
    let tick_s = |number: u64| first_s + (number * PERIOD_S) as f64 / SCHEDULES as f64;
    let create = |number| {
        let mut schedule = model.clone();
        (
            schedule["Name"],
            schedule["StartDate"],
            schedule["ScheduleExpression"],
        ) = (
            format!("{number}").into(),
            tick_s(number).into(),
            format!("rate({} minutes)", PERIOD_S / 60).into(),
        );
        ecs.client()
            .call_service("scheduler", "CreateSchedule", schedule)
    };
    stream::iter(0..SCHEDULES)
        .map(create)
        .buffer_unordered(32)
        .try_collect::<Vec<Value>>()
        .await?;
    let many = idle_cpu_percent(cluster, span).await?;
    ensure!(now_s() < first_s, "creating the schedules took too long");
    let due = 2 * span.as_secs() * SCHEDULES / PERIOD_S;
    sleep(Duration::from_secs_f64(tick_s(due) + 2.0 - now_s())).await;
    let mut delays = Vec::new();
    for number in 0..due {
        delays.push(1000.0 * (task_created_at_s(ecs, number).await? - tick_s(number)));
    }
    delays.sort_by(f64::total_cmp);
    Ok(vec![
        Figure::new(
            "a tick to its placed task, among 10,000 schedules: p99",
            delays[delays.len() * 99 / 100],
            "ms",
        )
        .at_most(1000.0),
        Figure::new("idle leader with 1 schedule", few, "% of a core"),
        Figure::new("idle leader with 10,000 schedules", many, "% of a core"),
        Figure::new(
            "idle leader: CPU with 10,000 over that with 1",
            many / few,
            "x",
        )
        .at_most(1.5),
    ])
}

/// Creates a schedule that is never due during the benchmark, and returns it to be copied.
async fn create_model_schedule(cluster: &Cluster, ecs: &Ecs) -> Result<Value> {
    let container = json!({"name": "main", "image": IMAGE, "memory": 8, "command": ["true"]});
    ecs.call(
        "RegisterTaskDefinition",
        json!({"family": "job", "containerDefinitions": [container]}),
    )
    .await;
    let _ = Operator::of(cluster).ok(&[
        "schedule",
        "create",
        "model",
        "job",
        "--once",
        "2199-01-01T00:00:00",
    ]);
    let model = ecs
        .client()
        .call_service("scheduler", "GetSchedule", json!({"Name": "model"}))
        .await?;
    Ok(model)
}

/// When the schedule with this number created its task, in seconds since the epoch.
async fn task_created_at_s(ecs: &Ecs, number: u64) -> Result<f64> {
    let shown = ecs
        .client()
        .call_quorate(
            "DescribeSchedules",
            json!({"source": format!("schedule/default/{number}")}),
        )
        .await?;
    let task = shown["schedules"][0]["runs"][0]["tasks"][0]
        .as_str()
        .context("a schedule has started no task")?
        .to_owned();
    ecs.describe_tasks(&[task]).await[0]["createdAt"]
        .as_f64()
        .context("no time")
}
