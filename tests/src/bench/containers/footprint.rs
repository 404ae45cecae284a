//! The `footprint` benchmark measures the CPU and memory use of Quorate, Swarm and Nomad on one machine, idle and with 50 tasks.
//! Only one orchestrator runs at a time.

use std::fs;
use std::time::Duration;

use anyhow::Result;
use bollard::Docker;
use tokio::time::sleep;

use super::{Nomad, Options, Quorate, Swarm, nomad, none_left};
use crate::bench::figure::{Figure, conclude};

const TASKS: usize = 50;
const NAME: &str = "footprint";
const ENGINE: [&str; 2] = ["dockerd", "containerd"];

/// Returns the CPU time and proportional set size (MiB) of the named processes in this network namespace. CPU time is in
/// hundredths of a second and includes exited children.
fn usage(names: &[&str]) -> Result<(f64, f64)> {
    let own_network = fs::read_link("/proc/self/ns/net")?;
    let each = fs::read_dir("/proc")?.flatten().filter_map(|entry| {
        let read = |file| fs::read_to_string(entry.path().join(file)).ok();
        names
            .contains(
                &fs::read_link(entry.path().join("exe"))
                    .ok()?
                    .file_name()?
                    .to_str()?,
            )
            .then_some(())?;
        (fs::read_link(entry.path().join("ns/net")).ok()? == own_network).then_some(())?;
        let ticks: f64 = read("stat")?
            .rsplit_once(") ")?
            .1
            .split(' ')
            .skip(11)
            .take(4)
            .filter_map(|it| it.parse::<f64>().ok())
            .sum();
        let kib: f64 = read("smaps_rollup")?
            .split_once("Pss:")?
            .1
            .split_whitespace()
            .next()?
            .parse()
            .ok()?;
        Some((ticks, kib / 1024.0))
    });
    Ok(each.fold((0.0, 0.0), |sum, one| (sum.0 + one.0, sum.1 + one.1)))
}

/// What an orchestrator and the engine use in one state. CPU use is in percent of a core.
struct Footprint {
    own_cpu: f64,
    engine_cpu: f64,
    figures: Vec<Figure>,
}

/// Swarm is a part of the engine, so it has only the engine's figures.
async fn measure(options: &Options, who: &str, state: &str) -> Result<Footprint> {
    let span = Duration::from_secs(if options.quick { 15 } else { 60 });
    sleep(span).await;
    let (own_before, engine_before) = (usage(&[who])?.0, usage(&ENGINE)?.0);
    sleep(span).await;
    let ((own_ticks, own_memory), (engine_ticks, engine_memory)) =
        (usage(&[who])?, usage(&ENGINE)?);
    let own_cpu = (own_ticks - own_before) / span.as_secs_f64();
    let engine_cpu = (engine_ticks - engine_before) / span.as_secs_f64();
    let parts = [
        ("own", own_cpu, own_memory),
        ("the engine's", engine_cpu, engine_memory),
    ];
    let figures = parts
        .into_iter()
        .filter(|(_, _, memory)| *memory > 0.0)
        .flat_map(|(whose, cpu, memory)| {
            [
                Figure::new(format!("{who}, {state}: {whose} CPU"), cpu, "% core"),
                Figure::new(format!("{who}, {state}: {whose} memory"), memory, "MiB"),
            ]
        })
        .collect();
    Ok(Footprint {
        own_cpu,
        engine_cpu,
        figures,
    })
}

/// Runs the benchmark, and returns whether every goal is met.
pub async fn footprint(options: &Options) -> Result<bool> {
    let (engine, busy) = (
        Docker::connect_with_local_defaults()?
            .negotiate_version()
            .await?,
        format!("{TASKS} tasks"),
    );
    let swarm = Swarm::start(&engine).await?;
    let of_swarm = async {
        let idle = measure(options, "swarm", "idle").await?;
        swarm.create(NAME, TASKS).await?;
        let with_tasks = measure(options, "swarm", &busy).await?;
        swarm.delete(NAME).await.map(|()| [idle, with_tasks])
    }
    .await;
    swarm.end().await?;

    let nomad = Nomad::start().await?;
    let nomad_idle = measure(options, "nomad", "idle").await?;
    nomad.create(NAME, TASKS).await?;
    let nomad_with_tasks = measure(options, "nomad", &busy).await?;
    nomad.delete(NAME).await?;
    none_left(&engine, "nomad", nomad::LABEL).await?;
    drop(nomad);

    let quorate = Quorate::start(options, true).await?;
    let idle = measure(options, "quorate", "idle").await?;
    quorate.create(NAME, TASKS).await?;
    let with_tasks = measure(options, "quorate", &busy).await?;
    quorate.delete(NAME).await?;
    none_left(&engine, "quorate", quorate.label()).await?;

    let idle_ratio = idle.own_cpu / nomad_idle.own_cpu;
    let goals = [
        Figure::new("idle CPU, over Nomad's", idle_ratio, "").at_most(1.0),
        Figure::new(
            format!("CPU with {busy}, with the engine"),
            with_tasks.own_cpu + with_tasks.engine_cpu,
            "% core",
        )
        .at_most(1.5),
    ];
    let figures: Vec<Figure> = [idle, with_tasks, nomad_idle, nomad_with_tasks]
        .into_iter()
        .chain(of_swarm?)
        .flat_map(|it| it.figures)
        .chain(goals)
        .collect();
    Ok(conclude(NAME, &figures, options))
}
