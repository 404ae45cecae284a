//! The `growth` benchmark checks how costs grow with the state. For each kind of row in `growth.txt`, one cluster holds the usual
//! number of rows and another holds ten times as many. Calls alternate between the clusters.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use quorate_chaos::cluster::Cluster;
use quorate_client::Client;
use serde_json::Value;

use super::Options;
use super::agents::metrics;
use super::figure::{Figure, conclude};
use super::report::median;
use super::schedules::idle_cpu_percent;

const FACTOR: usize = 10;
const PAGE: usize = 20;
const SAMPLES: usize = 40;
const LIMIT: Duration = Duration::from_secs(60);
/// A smaller difference in CPU use, in percent of a core, counts as noise.
const CPU_NOISE: f64 = 0.3;
/// Smaller memory growth counts as allocator noise.
const MEMORY_NOISE_MIB: f64 = 4.0;

struct Filled {
    cluster: Cluster,
    client: Client,
    rows: usize,
    values: BTreeMap<String, String>,
    _folder: tempfile::TempDir,
}

fn remember(response: &Value, values: &mut BTreeMap<String, String>) {
    response
        .as_array()
        .into_iter()
        .flatten()
        .for_each(|it| remember(it, values));
    // A change of Route 53 has an `Id` too.
    for (name, value) in response
        .as_object()
        .into_iter()
        .flatten()
        .filter(|it| it.0 != "ChangeInfo")
    {
        values.extend(
            value
                .as_str()
                .map(|text| (format!("\"${name}\""), format!("{text:?}"))),
        );
        remember(value, values);
    }
}

impl Filled {
    async fn start(options: &Options) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let mut wanted = options.cluster(folder.path().join("quorate"));
        wanted.nodes = 1;
        let mut cluster = Cluster::launch(&wanted)?;
        cluster.serving(LIMIT).await?;
        Ok(Self {
            client: cluster.client(&["n1"], LIMIT)?,
            cluster,
            rows: 0,
            values: BTreeMap::new(),
            _folder: folder,
        })
    }

    /// Makes the call that `line` describes, and returns its latency in milliseconds.
    async fn call(&mut self, line: &'static str, remembers: bool) -> Result<f64> {
        let (service, rest) = line.split_once(' ').context(line)?;
        let (operation, input) = rest.split_once(' ').context(line)?;
        let input = self.values.iter().fold(
            input.replace("#N", &self.rows.to_string()),
            |text, (name, value)| text.replace(name, value),
        );
        let mut input: serde_json::Map<String, Value> = serde_json::from_str(&input)?;
        // A first page has no token.
        input.retain(|_, it| it.as_str().is_none_or(|text| !text.starts_with('$')));
        let (input, began) = (input.into(), Instant::now());
        let response = if service == "ecs" {
            self.client.call(operation, input).await
        } else {
            self.client.call_service(service, operation, input).await
        }
        .context(line)?;
        let took = began.elapsed();
        if remembers {
            remember(&response, &mut self.values);
        }
        Ok(took.as_secs_f64() * 1000.0)
    }

    async fn add(&mut self, before: &[&'static str], write: &'static str) -> Result<f64> {
        self.rows += 1;
        for line in before {
            let (every, call) = line
                .split_once(' ')
                .and_then(|(first, rest)| Some((first.parse().ok()?, rest)))
                .unwrap_or((usize::MAX, line));
            if self.rows % every == 1 {
                self.call(call, true).await?;
            }
        }
        self.call(write, true).await
    }

    /// Pages to the middle of the list, and saves the pagination token for later calls.
    async fn seek(&mut self, page: &'static str) -> Result<()> {
        for _ in 0..self.rows / PAGE / 2 {
            self.call(page, true).await?;
        }
        Ok(())
    }

    async fn mib(&self) -> Result<f64> {
        Ok(
            metrics(&self.cluster, "n1").await?["process_resident_memory_bytes"]
                / f64::from(1 << 20),
        )
    }
}

async fn compare(
    options: &Options,
    kind: &str,
    usual: usize,
    calls: &[&'static str],
) -> Result<Vec<Figure>> {
    let (before, [write, read, page]) =
        calls.split_last_chunk().context("three calls are needed")?;
    let (mut both, mut grown, mut times) = (
        [Filled::start(options).await?, Filled::start(options).await?],
        Vec::new(),
        [Vec::new(), Vec::new()],
    );
    for (one, count) in both.iter_mut().zip([usual, usual * FACTOR]) {
        let empty = one.mib().await?;
        while one.rows < count {
            one.add(before, write).await?;
        }
        grown.push(one.mib().await? - empty);
        let known = one.values.clone();
        one.seek(page).await?;
        one.values.extend(known);
    }
    for _ in 0..SAMPLES {
        for (one, times) in both.iter_mut().zip(&mut times) {
            times.push([
                one.add(before, write).await?,
                one.call(read, false).await?,
                one.call(page, false).await?,
            ]);
        }
    }
    let span = Duration::from_secs(if options.quick { 10 } else { 60 });
    let (few, many) = tokio::try_join!(
        idle_cpu_percent(&both[0].cluster, span),
        idle_cpu_percent(&both[1].cluster, span)
    )?;
    let calls = ["write", "read", "page"]
        .into_iter()
        .enumerate()
        .map(|(place, call)| {
            let [few, many] = times
                .each_ref()
                .map(|all| median(all.iter().map(|it| it[place])));
            Figure::new(
                format!("{kind}: a {call}, over {few:.2} ms with {usual}"),
                many / few,
                "",
            )
            .at_most(2.0)
        });
    Ok(calls
        .chain([
            Figure::new(
                format!("{kind}: idle CPU, above {few:.2}"),
                many - few,
                "% core",
            )
            .at_most(CPU_NOISE),
            Figure::new(
                format!("{kind}: memory, against {:.0} MiB", grown[0]),
                grown[1],
                "MiB",
            )
            .at_most(grown[0].max(MEMORY_NOISE_MIB).round() * FACTOR as f64),
        ])
        .collect())
}

/// Runs the benchmark, and returns whether every goal is met.
pub async fn growth(options: &Options) -> Result<bool> {
    let mut figures = Vec::new();
    for block in include_str!("growth.txt").split("\n\n").skip(1) {
        let lines = Vec::from_iter(block.lines());
        let (kind, usual) = lines[0].split_once(' ').context(block)?;
        if options.measures(kind) {
            figures.extend(compare(options, kind, usual.parse()?, &lines[1..]).await?);
        }
    }
    anyhow::ensure!(!figures.is_empty(), "--only names no kind of growth.txt");
    Ok(conclude("growth", &figures, options))
}
