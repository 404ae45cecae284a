//! Benchmarks beside a peer: the same load on both in one run, in turns, and the median of the pairs' ratios. Absolute
//! figures are of the machine and the minute; only the ratios mean something.

pub mod agents;
pub mod api;
mod ceiling;
pub mod console;
pub mod containers;
pub mod cost;
mod disk;
mod etcd;
pub mod failover;
mod figure;
pub mod growth;
mod load;
pub mod logs;
pub mod network;
mod pairs;
pub mod policy;
pub mod proxy;
pub mod registry;
mod report;
pub mod schedules;
pub mod steady;
mod target;
pub mod volumes;

use std::path::PathBuf;

use quorate_chaos::cluster::ClusterOptions;

/// What every benchmark is told.
#[derive(Clone, Debug)]
pub struct Options {
    /// Fewer and shorter rounds: to see that it runs, not to quote.
    pub quick: bool,
    /// Print JSON in place of tables.
    pub json: bool,
    /// How many pairs or rounds, if not the benchmark's own number.
    pub rounds: Option<usize>,
    /// The `quorate` binary.
    pub binary: PathBuf,
    /// What keeps the nodes' logs, if not their default.
    pub log_engine: Option<String>,
    /// Both sides use TLS, and Quorate's clients are a user with a policy.
    pub tls: bool,
    /// The one operation to measure, if not all.
    pub only: Option<String>,
}

impl Options {
    /// The nodes that are measured, with their data in `directory`.
    fn cluster(&self, directory: PathBuf) -> ClusterOptions {
        let mut cluster = ClusterOptions::new(self.binary.clone(), directory);
        cluster.agents = 0;
        if let Some(engine) = &self.log_engine {
            cluster.node_arguments = vec!["--log-engine".to_owned(), engine.clone()];
        }
        cluster
    }

    fn measures(&self, operation: &str) -> bool {
        self.only.as_deref().is_none_or(|only| only == operation)
    }

    /// How many pairs of samples a closed loop takes.
    fn pairs(&self) -> usize {
        self.rounds.unwrap_or(if self.quick { 1 } else { 3 })
    }
}
