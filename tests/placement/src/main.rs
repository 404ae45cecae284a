//! `tests/bench placement` measures the placement rate and memory use of the pure core, without a cluster, disk or network.
//!
//! A placement includes both the decision and applying it to the state, because SwarmKit's figure includes the write to its
//! in-memory store. Time is CPU time on one core. As in a node, readers hold the previous state while an entry is applied.
//!
//! Start reading in `runs`.

mod check;
mod report;
mod runs;
mod world;

use std::process::ExitCode;

use clap::Parser;

use report::{Goal, Row};

/// The allocator that nodes use, so that the results are representative.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// A goal was missed, or a placement was wrong.
const MISSED: u8 = 1;
/// The benchmark could not run.
const DID_NOT_RUN: u8 = 3;
/// The clusters' sizes.
const SIZES: [usize; 3] = [1_000, 10_000, 100_000];

/// Measures placement over the pure core, and checks every placement.
#[derive(Debug, Parser)]
#[command(name = "tests/bench placement")]
struct Arguments {
    /// Run one round as a smoke test; the results are not reliable
    #[arg(long)]
    quick: bool,
    /// Print JSON in place of the table
    #[arg(long)]
    json: bool,
    /// Number of rounds for each measurement; the median is reported
    #[arg(long, value_name = "N", default_value_t = 3)]
    rounds: usize,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let rounds = if arguments.quick {
        1
    } else {
        arguments.rounds.max(1)
    };
    match measure(rounds) {
        Ok(rows) => {
            let goals: Vec<Goal> = rows.iter().filter_map(Goal::of).collect();
            report::print(&rows, &goals, arguments.json);
            if goals.iter().all(Goal::is_met) {
                ExitCode::SUCCESS
            } else {
                ExitCode::from(MISSED)
            }
        }
        Err(runs::Failed::Wrong(what)) => {
            eprintln!("tests/bench: wrong placement: {what}");
            ExitCode::from(MISSED)
        }
        Err(runs::Failed::NoFigure(what)) => {
            eprintln!("tests/bench: {what}");
            ExitCode::from(DID_NOT_RUN)
        }
    }
}

fn measure(rounds: usize) -> Result<Vec<Row>, runs::Failed> {
    // Measure memory first. Later, reuse of freed memory would hide the growth.
    let mut rows = vec![runs::memory()?];
    for instances in SIZES {
        let world = world::World::new(instances);
        for shape in runs::Shape::ALL {
            eprintln!("{} at {instances} instances", shape.name());
            let figures: Result<Vec<_>, _> =
                (0..rounds).map(|_| runs::run(&world, shape)).collect();
            rows.push(Row::rates(shape, instances, &figures?));
        }
    }
    Ok(rows)
}
