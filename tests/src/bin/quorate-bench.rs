//! The command line of the benchmarks; `tests/bench` builds what they need and calls it.

use std::process::ExitCode;

use clap::{Args, Parser, Subcommand};
use quorate_tests::bench::{Options, api, containers, cost, failover, network, policy, steady};
use quorate_tests::harness::quorate_binary;

/// As in the product, whose agents run in here: what they and the callers cost is taken from the nodes.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// A benchmark ran, but not every goal was met.
const GOALS_MISSED: u8 = 1;
/// A benchmark could not run.
const DID_NOT_RUN: u8 = 3;

/// Measures Quorate beside etcd, Docker Swarm or moto, in one run, on one machine.
#[derive(Debug, Parser)]
#[command(
    version,
    after_help = "Exit codes: 0 every goal met; 1 a goal missed; 2 wrong usage; 3 it could not run"
)]
struct Arguments {
    #[command(subcommand)]
    benchmark: Benchmark,
}

#[derive(Debug, Subcommand)]
enum Benchmark {
    /// Replicated writes of 512 bytes at 1, 64 and 256 clients, beside etcd's puts
    Writes(How),
    /// Linearizable reads at 1 and 64 clients, beside etcd's
    Reads(How),
    /// The time without service after kill -9 of the leader, beside etcd's
    Failover(How),
    /// Processor time that a call takes from each node: compares two builds on a busy machine
    Cost {
        #[command(flatten)]
        how: How,
        /// The only operation to measure, by its name in the table
        #[arg(long, value_name = "OPERATION")]
        only: Option<String>,
    },
    /// Services of 20, 50 and 100 real containers, beside Docker Swarm's and `docker run`
    Containers(How),
    /// Calls of the API at 16 clients, beside moto's server, and linearizable DescribeTasks beside etcd's reads
    Api(How),
    /// Throughput beside a plain vxlan link, set-up time, and the time and work that a change takes to reach the machines
    Network(How),
    /// The load balancer beside nginx and HAProxy
    Proxy(How),
    /// Collecting beside `docker logs`, searching beside `zstd | grep`, and writes during a flood
    Logs(How),
    /// Ticks and idle CPU use with 10,000 schedules, and the delay of a scale-out
    Schedules(How),
    /// Time and size of the console's pages with 100,000 tasks, and writes beside 50 open pages
    Console(How),
    /// Task starts, the idle leader and the loss of a node, with 1,000 and 10,000 agents
    Agents(How),
    /// Pull and push beside docker-registry, memory with a large layer, and elections during many pulls
    Registry(How),
    /// A backup of 2 GB beside restic, its pause, and the outage of a move
    Volumes(How),
    /// Calls, idle CPU and memory with ten times as many rows of each kind
    Growth {
        #[command(flatten)]
        how: How,
        /// The only kind of row to measure
        #[arg(long, value_name = "KIND")]
        only: Option<String>,
    },
    /// CPU and memory on one machine, beside Swarm and Nomad
    Footprint(How),
    /// The time of one decision over 20 policies
    Policy,
}

#[derive(Args, Debug)]
struct How {
    /// Fewer and shorter rounds: to see that it runs, not to quote
    #[arg(long)]
    quick: bool,
    /// Print JSON in place of tables
    #[arg(long)]
    json: bool,
    /// How many pairs (writes, reads, api, network), kills of each (failover) or services of each size (containers)
    #[arg(long, value_name = "N")]
    rounds: Option<usize>,
    /// What keeps the nodes' logs, sled or segments, if not their default (writes, reads, failover, cost)
    #[arg(long, value_name = "ENGINE")]
    log_engine: Option<String>,
    /// TLS for clients and between members of both, and a policy for each call to Quorate (writes, reads, failover)
    #[arg(long)]
    tls: bool,
}

impl How {
    fn options(&self) -> Options {
        Options {
            quick: self.quick,
            json: self.json,
            rounds: self.rounds,
            binary: quorate_binary(),
            log_engine: self.log_engine.clone(),
            tls: self.tls,
            only: None,
        }
    }
}

#[tokio::main]
async fn main() -> ExitCode {
    let outcome = match Arguments::parse().benchmark {
        Benchmark::Cost { how, .. }
        | Benchmark::Containers(how)
        | Benchmark::Api(how)
        | Benchmark::Network(how)
        | Benchmark::Proxy(how)
        | Benchmark::Logs(how)
        | Benchmark::Registry(how)
        | Benchmark::Volumes(how)
        | Benchmark::Growth { how, .. }
        | Benchmark::Footprint(how)
        | Benchmark::Console(how)
        | Benchmark::Schedules(how)
            if how.tls =>
        {
            Err(anyhow::anyhow!(
                "--tls applies to writes, reads and failover only"
            ))
        }
        Benchmark::Console(how) => quorate_tests::bench::console::console(&how.options()).await,
        Benchmark::Agents(how) => quorate_tests::bench::agents::agents(&how.options()).await,
        Benchmark::Writes(how) => steady::writes(&how.options()).await,
        Benchmark::Reads(how) => steady::reads(&how.options()).await,
        Benchmark::Failover(how) => failover::failover(&how.options()).await,
        Benchmark::Cost { how, only } => {
            cost::cost(&Options {
                only,
                ..how.options()
            })
            .await
        }
        Benchmark::Containers(how) => containers::containers(&how.options()).await,
        Benchmark::Network(how) => network::network(&how.options()),
        Benchmark::Proxy(how) => quorate_tests::bench::proxy::proxy(&how.options()),
        Benchmark::Logs(how) => quorate_tests::bench::logs::logs(&how.options()).await,
        Benchmark::Schedules(how) => {
            quorate_tests::bench::schedules::schedules(&how.options()).await
        }
        Benchmark::Growth { how, only } => {
            quorate_tests::bench::growth::growth(&Options {
                only,
                ..how.options()
            })
            .await
        }
        Benchmark::Footprint(how) => containers::footprint(&how.options()).await,
        Benchmark::Volumes(how) => quorate_tests::bench::volumes::volumes(&how.options()).await,
        Benchmark::Registry(how) => quorate_tests::bench::registry::registry(&how.options()).await,
        Benchmark::Policy => policy::policy(),
        Benchmark::Api(how) => api::api(&how.options()).await,
    };
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(GOALS_MISSED),
        Err(error) => {
            eprintln!("quorate-bench: {error:#}");
            ExitCode::from(DID_NOT_RUN)
        }
    }
}
