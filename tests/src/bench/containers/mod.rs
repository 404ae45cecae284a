//! The `containers` benchmark measures the time from an API call until N real containers run.
//!
//! Quorate, Docker Swarm, Nomad and `docker run` (four at a time) take turns on the same engine and image. A container counts as
//! started when its control plane reports it as running.

mod footprint;
mod nomad;
mod quorate;
mod run;
mod swarm;

use std::collections::HashMap;
use std::time::Duration;

use anyhow::{Context, Result};
use bollard::Docker;
use bollard::query_parameters::ListContainersOptionsBuilder;
use serde::Serialize;
use serde_json::json;
use tokio::time::Instant;

use super::Options;
use super::report::{Goal, conclude, median};

pub use footprint::footprint;
use nomad::Nomad;
use quorate::Quorate;
use swarm::Swarm;

/// The test image that `tests/needs.sh` builds. Its containers sleep for an hour.
const IMAGE: &str = "quorate-test/busybox";
const COMMAND: [&str; 2] = ["sleep", "3600"];

/// How often a control plane is polled.
const LOOK_EVERY: Duration = Duration::from_millis(25);
/// A generous timeout for starting or removing a hundred containers.
const LIMIT: Duration = Duration::from_secs(180);

/// The start-up times of one service on one control plane.
#[derive(Clone, Debug, Serialize)]
struct Sample {
    who: &'static str,
    containers: usize,
    /// Seconds until the first container ran.
    first_s: f64,
    /// Seconds until all containers ran.
    all_s: f64,
}

/// Runs the benchmark, and returns whether every goal is met.
///
/// # Errors
/// If the engine, the swarm or the cluster does not serve.
pub async fn containers(options: &Options) -> Result<bool> {
    let rounds = options.rounds.unwrap_or(if options.quick { 1 } else { 5 });
    let sizes: &[usize] = if options.quick { &[20] } else { &[20, 50, 100] };
    let engine = Docker::connect_with_local_defaults().context("find the Docker engine")?;
    let engine = engine
        .negotiate_version()
        .await
        .context("ask the Docker engine")?;
    let version = engine.version().await.context("ask the Docker engine")?;
    let swarm = Swarm::start(&engine).await?;
    let measured = measure(options, &engine, &swarm, rounds, sizes, &version.version).await;
    swarm.end().await?;
    Ok(finish(options, sizes, &measured?))
}

async fn measure(
    options: &Options,
    engine: &Docker,
    swarm: &Swarm<'_>,
    rounds: usize,
    sizes: &[usize],
    version: &Option<String>,
) -> Result<Vec<Sample>> {
    let (quorate, nomad) = (Quorate::start(options, false).await?, Nomad::start().await?);
    if !options.json {
        println!(
            "quorate {}: three nodes and an agent; Docker {}, its Swarm of one node; all on this machine",
            env!("CARGO_PKG_VERSION"),
            version.as_deref().unwrap_or("of unknown version"),
        );
        println!(
            "\n{:<12}{:>12}{:>12}{:>12}{:>12}",
            "", "CONTAINERS", "FIRST S", "ALL S", "PER S"
        );
    }
    let mut samples = Vec::new();
    let mut take = |sample: Sample| {
        if !options.json {
            print(&sample);
        }
        samples.push(sample);
    };
    for &size in sizes {
        for round in 0..rounds {
            let name = format!("bench-{size}-{round}");
            take(run::start(size).await?);
            run::end(engine).await?;
            take(swarm.create(&name, size).await?);
            swarm.delete(&name).await?;
            take(nomad.create(&name, size).await?);
            nomad.delete(&name).await?;
            none_left(engine, "nomad", nomad::LABEL).await?;
            take(quorate.create(&name, size).await?);
            quorate.delete(&name).await?;
            none_left(engine, "quorate", quorate.label()).await?;
        }
    }
    Ok(samples)
}

/// Polls until the desired number of containers run.
async fn watch<F: Future<Output = Result<usize>>>(
    who: &'static str,
    containers: usize,
    began: Instant,
    mut running: impl FnMut() -> F,
) -> Result<Sample> {
    let mut first_s = None;
    loop {
        let count = running().await?;
        let elapsed_s = began.elapsed().as_secs_f64();
        if count > 0 {
            first_s.get_or_insert(elapsed_s);
        }
        if let Some(first_s) = first_s.filter(|_| count >= containers) {
            return Ok(Sample {
                who,
                containers,
                first_s,
                all_s: elapsed_s,
            });
        }
        anyhow::ensure!(
            began.elapsed() < LIMIT,
            "after {LIMIT:?} {count} of {containers} containers of {who} run"
        );
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Waits until the engine has no container with this label, so that cleanup does not slow the next measurement.
async fn none_left(engine: &Docker, whose: &str, label: &str) -> Result<()> {
    let filters = HashMap::from([("label", vec![label])]);
    let options = ListContainersOptionsBuilder::default()
        .all(true)
        .filters(&filters)
        .build();
    let began = Instant::now();
    loop {
        let listed = engine.list_containers(Some(options.clone())).await;
        let left = listed.context("list containers")?.len();
        if left == 0 {
            return Ok(());
        }
        anyhow::ensure!(
            began.elapsed() < LIMIT,
            "after {LIMIT:?} {left} containers of {whose} are still there"
        );
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

fn print(sample: &Sample) {
    let per_second = sample.containers as f64 / sample.all_s;
    println!(
        "{:<12}{:>12}{:>12.2}{:>12.2}{per_second:>12.2}",
        sample.who, sample.containers, sample.first_s, sample.all_s
    );
}

/// Divides Quorate's result by another system's in each round, and returns the median.
fn ratio(
    samples: &[Sample],
    whose: &'static str,
    size: Option<usize>,
    figure: impl Fn(&Sample) -> f64,
) -> f64 {
    let of = |who: &'static str| {
        let chosen =
            move |one: &&Sample| one.who == who && size.is_none_or(|n| n == one.containers);
        samples.iter().filter(chosen).map(&figure)
    };
    median(
        of("quorate")
            .zip(of(whose))
            .map(|(ours, theirs)| ours / theirs),
    )
}

fn finish(options: &Options, sizes: &[usize], samples: &[Sample]) -> bool {
    let mut goals: Vec<Goal> = sizes
        .iter()
        .map(|&size| Goal {
            id: "G13",
            measure: format!("time to {size} containers"),
            peer: "swarm",
            ratio: ratio(samples, "swarm", Some(size), |one| one.all_s),
            must: 1.25,
            greater_is_better: false,
        })
        .collect();
    goals.push(Goal {
        id: "G14",
        measure: "time to the first".into(),
        peer: "swarm",
        ratio: ratio(samples, "swarm", None, |one| one.first_s),
        must: 1.0,
        greater_is_better: false,
    });
    let by_hand: Vec<(usize, f64)> = sizes
        .iter()
        .map(|&size| {
            let times = ratio(samples, "docker run", Some(size), |one| one.all_s);
            (size, 1.0 / times)
        })
        .collect();
    if options.json {
        println!(
            "{}",
            json!({"benchmark": "containers", "samples": samples, "goals": goals, "rate_beside_docker_run": by_hand})
        );
        return goals.iter().all(Goal::is_met);
    }
    let met = conclude(&goals);
    for (size, rate) in by_hand {
        println!(
            "    {size} containers: {rate:.2}x the rate of docker run four at a time (the aim of G13 is 0.9)"
        );
    }
    for &size in sizes {
        println!(
            "    {size} containers: {:.2}x the time of Nomad",
            ratio(samples, "nomad", Some(size), |one| one.all_s)
        );
    }
    met
}
