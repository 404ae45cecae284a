//! The soak test (`tests/soak`) keeps a cluster under steady load, for an hour by default, and checks the nodes' memory growth.
//!
//! The cluster has three nodes, and agents with a fake runtime. Calls are sent at a fixed rate, without waiting for earlier calls.

mod application;
mod load;
mod memory;
mod mix;
mod report;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use quorate_chaos::cluster::{Cluster, ClusterOptions};
use tokio::time::{Instant, sleep_until};

use self::application::Application;
use self::load::Load;
use self::memory::Memory;
use self::mix::Mix;
use self::report::Report;
use crate::fleet::Fleet;
use crate::harness::SERVING_LIMIT;

/// How many instances there are, and so how many agents report.
const INSTANCES: usize = 50;
/// Connections of the callers, spread over the nodes.
const CONNECTIONS: usize = 12;
const MINUTE: Duration = Duration::from_secs(60);
/// A shorter soak ends before the nodes reach their default retention limits.
const SHORT_MINUTES: u32 = 15;
/// The history limit in a short soak, which nodes reach within the first minute.
const SHORT_HISTORY: [&str; 2] = ["--history-mib", "8"];

/// Options of the soak test.
#[derive(Clone, Debug)]
pub struct Options {
    /// The duration of the test.
    pub minutes: u32,
    /// Calls a second.
    pub rate: u32,
    /// Print JSON in place of lines.
    pub json: bool,
    /// The `quorate` binary.
    pub binary: PathBuf,
}

impl Options {
    /// Whether to reach the retention limits early, by retaining less and writing more with each call.
    fn is_short(&self) -> bool {
        self.minutes < SHORT_MINUTES
    }
}

/// Runs the soak test, and returns whether all checks passed.
///
/// # Errors
/// If the cluster does not serve.
pub async fn soak(options: &Options) -> Result<bool> {
    let folder = tempfile::tempdir().context("make a folder for the data")?;
    let mut cluster = ClusterOptions::new(options.binary.clone(), folder.path().join("quorate"));
    cluster.agents = 1;
    cluster.agent_arguments = vec![format!("--attribute={}=yes", application::ATTRIBUTE)];
    if options.is_short() {
        cluster.node_arguments = SHORT_HISTORY.map(str::to_owned).to_vec();
    }
    let mut cluster = Cluster::launch(&cluster).context("start quorate")?;
    let serving = cluster.serving(SERVING_LIMIT).await;
    serving.context("quorate does not serve")?;
    let fleet = Fleet::join(&cluster, INSTANCES)?;
    let names = Vec::from_iter(cluster.living_nodes().map(|(it, _)| it.name.clone()));
    let client = |at: usize| cluster.client(&[&names[at % names.len()]], load::CALL_LIMIT);
    let clients = (0..CONNECTIONS)
        .map(client)
        .collect::<Result<Vec<_>, _>>()?;
    let mix = Mix::prepare(clients, options.is_short()).await;
    let mix = Arc::new(mix.context("fill quorate")?);

    let application = Application::deploy(&cluster).await?;
    let mut report = Report::begin(options);
    let mut memory = Memory::of(&cluster)?;
    let load = Load::start(mix, options.rate);
    let begun = Instant::now();
    for minute in 1..=options.minutes {
        let until = begun + minute * MINUTE;
        let (watched, used) = tokio::join!(memory.watch(until), application.round(minute));
        watched?;
        report
            .faults
            .extend(used.err().map(|why| format!("minute {minute}: {why:#}")));
        sleep_until(until).await;
        report.minute(load.take(), memory.take());
    }
    load.end().await;
    fleet.check()?;
    Ok(report.finish())
}
