//! The `logs` benchmark compares log collection with `docker logs -f`, and search with `zstd -dc | grep`. It also measures the
//! delivery delay of a line, and API write latency during a flood of logs.

mod search;

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result, ensure};
use quorate_chaos::cluster::{Cluster, Runtime};
use quorate_chaos::inject::Group;
use quorate_client::Client;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::Options;
use super::figure::{Figure, conclude};
use super::report::median;
use crate::ecs::{Ecs, IMAGE};
use crate::tools::{Operator, run};

const LIMIT: Duration = Duration::from_secs(120);
const DEFINITION: &str = "bench";
/// The log rotation options that the agent also uses.
const ROTATION: [&str; 2] = ["--log-opt=max-size=20m", "--log-opt=max-file=5"];

fn now_ms() -> i64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |since| since.as_millis() as i64)
}

/// A script that prints numbered lines of 100 bytes as fast as the engine takes them, after a second in which readers attach.
fn flood(lines: u64) -> String {
    format!(
        r#"sleep 1; awk 'BEGIN {{ for (i = 1; i <= {lines}; i++) printf "%09d GET /api/v1/orders/%07d status=200 bytes=%05d agent=curl/7.88.1 upstream=orders-v2:80\n", i, i * 7 % 9999991, i * 31 % 99991 }}'"#
    )
}

/// Runs the benchmark, and returns whether every goal is met.
pub async fn logs(options: &Options) -> Result<bool> {
    let folder = tempfile::tempdir()?;
    let mut wanted = options.cluster(folder.path().join("quorate"));
    (wanted.agents, wanted.runtime, wanted.agent_arguments) =
        (1, Runtime::Docker, vec!["--cleanup-wait=0s".to_owned()]);
    let mut cluster = Cluster::launch(&wanted)?;
    cluster.serving(LIMIT).await?;
    let ecs = Ecs::new(cluster.client(&["n1", "n2", "n3"], LIMIT)?);
    ecs.register_sleeper(DEFINITION).await;
    let mut figures = vec![
        Figure::new(
            "a line to `quorate logs -f`: longest delay",
            longest_delay_ms(&cluster, &ecs).await?,
            "ms",
        )
        .at_most(1000.0),
    ];
    figures.extend(collecting(options, &cluster, &ecs).await?);
    figures.extend(writes(options, &cluster, &ecs).await?);
    figures.extend(search::search(options, ecs.client(), folder.path()).await?);
    Ok(conclude("logs", &figures, options))
}

/// Returns the task's id.
async fn start(ecs: &Ecs, script: &str) -> Result<String> {
    let overrides =
        json!({"containerOverrides": [{"name": "main", "command": ["sh", "-c", script]}]});
    let ran = ecs
        .call(
            "RunTask",
            json!({"taskDefinition": DEFINITION, "overrides": overrides}),
        )
        .await;
    Ok(ran["tasks"][0]["taskArn"]
        .as_str()
        .and_then(|arn| arn.rsplit('/').next())
        .context("no task")?
        .to_owned())
}

fn start_in_docker(script: &str) -> String {
    run(
        "docker",
        &[
            "run",
            "-d",
            ROTATION[0],
            ROTATION[1],
            IMAGE,
            "sh",
            "-c",
            script,
        ],
    )
    .trim()
    .to_owned()
}

/// Returns the longest delay from a line's Docker timestamp until `quorate logs -f` prints the line.
async fn longest_delay_ms(cluster: &Cluster, ecs: &Ecs) -> Result<f64> {
    let task = start(
        ecs,
        "sleep 1; for i in $(seq 100); do echo $i; sleep 0.07; done",
    )
    .await?;
    let mut follower = Operator::of(cluster)
        .command(&["logs", "-f", "-o", "json", &task])
        .stdout(Stdio::piped())
        .spawn()?;
    let lines = BufReader::new(follower.stdout.take().context("no pipe")?)
        .lines()
        .take(100);
    let delays = lines
        .map(|line| {
            Ok(now_ms()
                - serde_json::from_str::<Value>(&line?)?["timestamp"]
                    .as_i64()
                    .context("no time")?)
        })
        .collect::<Result<Vec<_>>>();
    follower.kill().and_then(|()| follower.wait())?;
    Ok(delays?.into_iter().max().context("no line")? as f64)
}

fn pid(cluster: &Cluster, member: &str) -> Result<i32> {
    Ok(cluster
        .member(member)?
        .process
        .context("it does not run")?
        .pid)
}

fn memory_mib(pid: i32, field: &str) -> Result<f64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    Ok(status
        .lines()
        .find_map(|line| {
            line.strip_prefix(field)?
                .trim()
                .strip_suffix(" kB")?
                .parse::<f64>()
                .ok()
        })
        .context("no such field")?
        / 1024.0)
}

/// Both rates are from the first line's time until the last line has been delivered; for Quorate that is to two nodes.
async fn collecting(options: &Options, cluster: &Cluster, ecs: &Ecs) -> Result<Vec<Figure>> {
    let (lines, agent) = (
        if options.quick { 50_000 } else { 500_000 },
        pid(cluster, "a1")?,
    );
    let (before_mib, mut pairs) = (memory_mib(agent, "VmRSS:")?, Vec::new());
    for _ in 0..options.pairs() {
        let id = start_in_docker(&flood(lines));
        let mut reader = Command::new("docker")
            .args(["logs", "-f", &id])
            .stdout(Stdio::piped())
            .spawn()?;
        let mut delivered = BufReader::new(reader.stdout.take().context("no pipe")?).lines();
        let began = delivered
            .next()
            .map(|_| Instant::now())
            .context("docker logs printed nothing")?;
        let docker = (delivered.count() + 1) as f64 / began.elapsed().as_secs_f64();
        reader.wait()?;
        let _ = run("docker", &["rm", "-f", &id]);
        pairs.push((collect(ecs, lines).await?, docker));
    }
    Ok(vec![
        Figure::new(
            "collected by the agent",
            median(pairs.iter().map(|pair| pair.0)),
            "lines a second",
        ),
        Figure::new(
            "delivered by `docker logs -f`",
            median(pairs.iter().map(|pair| pair.1)),
            "lines a second",
        ),
        Figure::new(
            "collecting: rate over Docker's",
            median(pairs.iter().map(|(ours, docker)| ours / docker)),
            "x",
        )
        .at_least(0.8),
        Figure::new(
            "collecting: growth of the agent's memory",
            memory_mib(agent, "VmHWM:")? - before_mib,
            "MiB",
        )
        .at_most(64.0),
    ])
}

async fn collect(ecs: &Ecs, lines: u64) -> Result<f64> {
    let (task, last, deadline) = (
        start(ecs, &flood(lines)).await?,
        format!("{lines:09} "),
        Instant::now() + LIMIT,
    );
    let read = async |more: (&str, Value)| {
        ecs.client()
            .call_quorate("ReadTaskLogs", json!({"task": task, more.0: more.1}))
            .await
            .map(|mut page| page["events"].take())
    };
    while !read(("tail", 1.into())).await?[0]["message"]
        .as_str()
        .is_some_and(|line| line.starts_with(&last))
    {
        ensure!(Instant::now() < deadline, "the last line did not arrive");
        sleep(Duration::from_millis(100)).await;
    }
    let ended_ms = now_ms();
    ensure!(
        read(("grep", "quorate".into())).await? == json!([]),
        "lines were dropped"
    );
    Ok(lines as f64 * 1000.0
        / (ended_ms
            - read(("grep", "000000001 GET".into())).await?[0]["timestamp"]
                .as_i64()
                .context("no first line")?) as f64)
}

/// The same flood in a container that is not collected shows what the engine alone costs.
async fn writes(options: &Options, cluster: &Cluster, ecs: &Ecs) -> Result<Vec<Figure>> {
    let (endless, mut rounds) = (flood(1_000_000_000), Vec::new());
    let p99 = async || {
        sleep(Duration::from_secs(3)).await;
        write_p99_ms(
            ecs.client(),
            Duration::from_secs(if options.quick { 2 } else { 5 }),
        )
        .await
    };
    let weighted_p99 = async || {
        let group = weigh_as_unit(cluster)?;
        let measured = p99().await;
        group.free();
        measured
    };
    for _ in 0..options.pairs() {
        let quiet = weighted_p99().await?;
        let id = start_in_docker(&endless);
        let uncollected = weighted_p99().await;
        let _ = run("docker", &["rm", "-f", &id]);
        let task = start(ecs, &endless).await?;
        rounds.push([quiet, uncollected?, weighted_p99().await?, p99().await?]);
        ecs.stop(&[task]).await;
    }
    let of = |figure: fn(&[f64; 4]) -> f64| median(rounds.iter().map(figure));
    Ok(vec![
        Figure::new("write p99: quiet", of(|round| round[0]), "ms"),
        Figure::new(
            "write p99: a flood that only Docker handles",
            of(|round| round[1]),
            "ms",
        ),
        Figure::new(
            "write p99: a flood that is collected",
            of(|round| round[2]),
            "ms",
        ),
        Figure::new(
            "write p99: the same without the unit's CPU weight",
            of(|round| round[3]),
            "ms",
        ),
        Figure::new(
            "write p99: collected over Docker only",
            of(|round| round[2] / round[1]),
            "x",
        ),
        Figure::new(
            "write p99: collected over quiet",
            of(|round| round[2] / round[0]),
            "x",
        )
        .at_most(1.5),
    ])
}

/// Gives the nodes the CPU weight of their systemd unit. This process shares it, in place of a client on another machine.
fn weigh_as_unit(cluster: &Cluster) -> Result<Group> {
    let weight = include_str!("../../../../deploy/systemd/quorate-server.service")
        .lines()
        .find_map(|line| line.strip_prefix("CPUWeight="))
        .context("the unit has no CPU weight")?;
    let own = std::process::id() as i32;
    let processes = [
        pid(cluster, "n1")?,
        pid(cluster, "n2")?,
        pid(cluster, "n3")?,
        own,
    ];
    Ok(Group::with_cpu_weight(
        format!("quorate-bench-{own}"),
        weight.parse()?,
        &processes,
    )?)
}

/// One client that pauses 2 ms between writes.
async fn write_p99_ms(client: &Client, span: Duration) -> Result<f64> {
    let cluster = client.call("ListClusters", json!({})).await?["clusterArns"][0].take();
    let (deadline, mut times) = (Instant::now() + span, Vec::new());
    while Instant::now() < deadline {
        let (began, tags) = (
            Instant::now(),
            json!([{"key": "n", "value": times.len().to_string()}]),
        );
        client
            .call("TagResource", json!({"resourceArn": cluster, "tags": tags}))
            .await?;
        times.push(began.elapsed());
        sleep(Duration::from_millis(2)).await;
    }
    times.sort();
    Ok(times[times.len() * 99 / 100].as_secs_f64() * 1000.0)
}
