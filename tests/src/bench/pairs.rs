//! Takes back-to-back samples of a peer system and of Quorate, prints them as a table, and computes their ratios.

use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use serde_json::json;

use super::Options;
use super::ceiling::Ceiling;
use super::load::{Ask, Sample, Shape, closed_loop};
use super::report::{Goal, conclude, median};

/// Identifies a measurement by its name and number of clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Measure {
    pub(super) name: &'static str,
    pub(super) clients: usize,
}

/// One of the compared systems: the request to send and the processes to measure.
pub(super) struct Side<'a, A> {
    /// The name shown in tables.
    pub(super) name: &'static str,
    pub(super) asked: Arc<A>,
    pub(super) pids: &'a [u32],
}

/// One sample of each system.
#[derive(Debug, Serialize)]
struct Pair {
    #[serde(flatten)]
    measure: Measure,
    peer: &'static str,
    theirs: Sample,
    ours: Sample,
}

/// Selects a statistic of a sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Figure {
    PerSecond,
    P50,
    P99,
}

/// All pairs of a benchmark.
pub(super) struct Pairs<'a> {
    options: &'a Options,
    pairs: Vec<Pair>,
    ceilings: Vec<Ceiling>,
}

impl<'a> Pairs<'a> {
    /// Creates an empty set of pairs and prints the table header.
    pub(super) fn new(options: &'a Options) -> Self {
        if !options.json {
            println!(
                "\n{:<18}{:>7}  {:<9}{:>10}{:>10}{:>10}{:>9}{:>22}",
                "", "CLIENTS", "", "PER S", "P50 MS", "P99 MS", "FAILED", "CPU US: NODES + LOAD"
            );
        }
        Self {
            options,
            pairs: Vec::new(),
            ceilings: Vec::new(),
        }
    }

    /// Measures the peer and then Quorate, for the configured number of rounds.
    pub(super) async fn take<P: Ask, Q: Ask>(
        &mut self,
        measure: &Measure,
        peer: &Side<'_, P>,
        ours: &Side<'_, Q>,
    ) {
        for _ in 0..self.options.pairs() {
            let theirs = self.row(measure, peer).await;
            let ours = self.row(measure, ours).await;
            self.pairs.push(Pair {
                measure: measure.clone(),
                peer: peer.name,
                theirs,
                ours,
            });
        }
    }

    async fn row<A: Ask>(&self, measure: &Measure, side: &Side<'_, A>) -> Sample {
        let (warm_up, length) = if self.options.quick { (1, 2) } else { (2, 6) };
        let shape = Shape {
            clients: measure.clients,
            warm_up: Duration::from_secs(warm_up),
            measure: Duration::from_secs(length),
            pids: side.pids,
        };
        let row = closed_loop(&side.asked, &shape).await;
        if !self.options.json {
            let cpu = format!("{:.0} + {:.0}", row.cluster_cpu_us, row.generator_cpu_us);
            println!(
                "{:<18}{:>7}  {:<9}{:>10.0}{:>10.2}{:>10.2}{:>9}{cpu:>22}",
                measure.name,
                measure.clients,
                side.name,
                row.per_second,
                row.p50_ms,
                row.p99_ms,
                row.failures
            );
        }
        row
    }

    /// Adds the load generator's maximum rates to the report.
    pub(super) fn add(&mut self, ceilings: Vec<Ceiling>) {
        if !self.options.json {
            ceilings.iter().for_each(|ceiling| println!("{ceiling}"));
        }
        self.ceilings.extend(ceilings);
    }

    /// The median of the rates of one side.
    pub(super) fn rate(&self, measure: &Measure, side: &str) -> f64 {
        let pairs = self.pairs.iter().filter(|pair| pair.measure == *measure);
        median(pairs.map(|pair| {
            let is_peer = side == pair.peer;
            let row = if is_peer { &pair.theirs } else { &pair.ours };
            row.per_second
        }))
    }

    /// The median of the pairs' ratios of one figure, ours over the peer's.
    pub(super) fn ratio(&self, measure: &Measure, figure: Figure) -> f64 {
        let of = |row: &Sample| match figure {
            Figure::PerSecond => row.per_second,
            Figure::P50 => row.p50_ms,
            Figure::P99 => row.p99_ms,
        };
        let pairs = self.pairs.iter().filter(|pair| pair.measure == *measure);
        median(pairs.map(|pair| of(&pair.ours) / of(&pair.theirs)))
    }

    /// Prints the results. Returns true if every goal is met and no call to Quorate failed.
    pub(super) fn finish(&self, name: &str, goals: &[Goal]) -> bool {
        let failures: u64 = self.pairs.iter().map(|pair| pair.ours.failures).sum();
        if self.options.json {
            println!(
                "{}",
                json!({"benchmark": name, "pairs": self.pairs, "generator": self.ceilings, "goals": goals, "failures": failures})
            );
            return failures == 0 && goals.iter().all(Goal::is_met);
        }
        let met = conclude(goals);
        if failures > 0 {
            println!("{failures} calls to quorate failed: a rate with failures meets nothing");
        }
        met && failures == 0
    }
}
