//! The command line of `tests/sim`.
//!
//! Each seed runs in its own child process, so that no state carries over between seeds, not even a counter in a library. The
//! parent runs one child per core and collects their verdicts.

mod bugs;
mod child;
mod determinism;
mod regressions;
mod report;
mod shrink;

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::Parser;

use crate::plan::{Application, Plan, Scenario, Schedules};

/// Runs the control plane in simulated worlds and checks its invariants.
#[derive(Clone, Debug, Parser)]
#[command(name = "tests/sim", about, long_about = None)]
struct Arguments {
    /// How many seeds to run.
    #[arg(long, value_name = "N", default_value_t = 50)]
    seeds: u64,
    /// The first seed to run.
    #[arg(long, value_name = "S", default_value_t = 1)]
    first_seed: u64,
    /// Run this seed only, and write its whole trace.
    #[arg(long, value_name = "S")]
    seed: Option<u64>,
    /// Print the plan of this seed, for --plan.
    #[arg(long, value_name = "S")]
    show: Option<u64>,
    /// Find the smallest plan of this seed that still fails, print it, and write its trace.
    #[arg(long, value_name = "S")]
    shrink: Option<u64>,
    /// Run the seeds and plans in regressions.txt, which failed in the past.
    #[arg(long)]
    regressions: bool,
    /// Run each seed twice, in two processes, and compare the hashes of their traces.
    #[arg(long)]
    check_determinism: bool,
    /// Check that the simulation finds each deliberate bug within 200 seeds.
    #[arg(long)]
    bugs: bool,
    /// With --bugs, search for this bug only. Without --bugs, run with this bug enabled.
    #[arg(long, value_name = "NAME")]
    bug: Option<String>,
    /// With --bugs, search for three bugs only. Consecutive numbers rotate through all bugs.
    #[arg(long, value_name = "NUMBER")]
    turn: Option<usize>,
    /// Use only worlds of 3 nodes, 3 agents and 4 clients, the size used to measure speed.
    #[arg(long)]
    usual: bool,
    /// Create services in every world, or in none. By default the seed decides.
    #[arg(long, value_name = "true|false")]
    services: Option<bool>,
    /// Worlds of 200 schedules that fire five times each, while leaders die and clocks jump.
    #[arg(long, conflicts_with_all = ["usual", "services"])]
    schedules: bool,
    /// Use only worlds with a web service and a database on a sticky volume. By default these are a sixth of all worlds.
    #[arg(long, conflicts_with_all = ["usual", "services", "schedules", "permanent_faults", "slow"])]
    application: bool,
    /// Worlds in which a service and its machines are scaled, instances are rolled, or images are collected, while leaders fail.
    #[arg(long, conflicts_with_all = ["usual", "services", "schedules", "application", "permanent_faults", "slow"])]
    controllers: bool,
    /// Worlds in which backups from earlier moments are restored while a database is moved.
    #[arg(long, conflicts_with_all = ["usual", "services", "schedules", "application", "controllers", "permanent_faults", "slow"])]
    restores: bool,
    /// Like --restores, but machines are also cloned, rolled back, and rebooted without a leader.
    #[arg(long, conflicts_with_all = ["usual", "services", "schedules", "application", "controllers", "restores", "permanent_faults", "slow"])]
    clones: bool,
    /// Use only worlds in which a project is edited, rolled back and taken down. By default these are a twelfth of all worlds.
    #[arg(long, conflicts_with_all = ["usual", "services", "schedules", "application", "controllers", "restores", "clones", "permanent_faults", "slow"])]
    projects: bool,
    /// Run a stateful service in every world.
    #[arg(long, conflicts_with_all = ["usual", "services", "schedules", "application", "controllers", "restores", "clones", "projects", "permanent_faults", "slow"])]
    stateful: bool,
    /// Add faults that never end to every world.
    #[arg(long, conflicts_with = "schedules")]
    permanent_faults: bool,
    /// Give every world slow disks, slow links or both.
    #[arg(long, conflicts_with = "schedules")]
    slow: bool,
    /// Run a plan from a file instead of drawing one from a seed.
    #[arg(long, value_name = "FILE")]
    plan: Option<PathBuf>,
    /// How many seeds to run at once. The default is the number of cores.
    #[arg(long, value_name = "N")]
    jobs: Option<NonZeroUsize>,
    /// The directory for the traces of failed seeds.
    #[arg(long, value_name = "DIR", default_value = "target/simulation")]
    traces: PathBuf,
    /// Print one line of JSON for each seed.
    #[arg(long)]
    json: bool,
    /// Read one plan from standard input, run it in this process, and print the verdict.
    #[arg(long, hide = true)]
    child: bool,
    /// Where a child writes its trace.
    #[arg(long, hide = true, value_name = "FILE")]
    trace: Option<PathBuf>,
}

/// The exit code when a check failed.
const EXIT_CHECK_FAILED: u8 = 1;
/// The exit code for a usage error or an error in the tool itself.
const EXIT_ERROR: u8 = 2;

/// Runs the command.
pub fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let done = if arguments.child {
        child::main_of_child(&arguments).map(|()| true)
    } else {
        command(&arguments)
    };
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(EXIT_CHECK_FAILED),
        Err(error) => {
            eprintln!("tests/sim: {error:#}");
            ExitCode::from(EXIT_ERROR)
        }
    }
}

/// Runs the selected mode. Returns whether all its checks passed.
fn command(arguments: &Arguments) -> Result<bool> {
    if let Some(seed) = arguments.show {
        println!("{}", serde_json::to_string_pretty(&arguments.draw(seed))?);
        return Ok(true);
    }
    if let Some(seed) = arguments.shrink {
        return shrink::shrink(arguments, arguments.draw(seed));
    }
    if arguments.bugs {
        return bugs::find_all(arguments);
    }
    if arguments.regressions && !arguments.check_determinism {
        return regressions::run(arguments);
    }
    let plans = arguments.plans()?;
    if arguments.check_determinism {
        return determinism::check(arguments, &plans);
    }
    report::run_all(arguments, &plans)
}

impl Arguments {
    fn draw(&self, seed: u64) -> Plan {
        if self.projects {
            return Plan::of_project(seed);
        }
        if self.stateful {
            return Plan::of_scenario(seed, Scenario::Stateful);
        }
        if self.clones {
            return Plan::of_scenario(seed, Scenario::Clones);
        }
        if self.restores {
            return Plan::of_scenario(seed, Scenario::Restores);
        }
        if self.controllers {
            return Plan::of_scenario(seed, Scenario::of(seed));
        }
        if self.application {
            return Plan::of_application(seed, Application::of(seed));
        }
        let is_narrowed = self.usual
            || self.services.is_some()
            || self.schedules
            || self.permanent_faults
            || self.slow;
        let application = Plan::draw_application(seed)
            .or_else(|| Plan::draw_project(seed))
            .filter(|_| !is_narrowed);
        application.unwrap_or_else(|| self.draw_without_application(seed))
    }

    fn draw_without_application(&self, seed: u64) -> Plan {
        if self.schedules {
            return Plan::of_schedules(
                seed,
                Schedules {
                    count: 200,
                    minutes: 5,
                },
            );
        }
        let mut drawn = if self.usual {
            Plan::draw_usual(seed)
        } else {
            Plan::draw(seed)
        };
        if self.permanent_faults {
            drawn = drawn.with_permanent_faults();
        }
        if self.slow {
            drawn = drawn.with_slow_hardware();
        }
        match self.services {
            Some(true) => drawn.with_services(),
            Some(false) => drawn.without_services(),
            None => drawn,
        }
    }

    fn plans(&self) -> Result<Vec<Plan>> {
        if let Some(path) = &self.plan {
            let text = std::fs::read_to_string(path)
                .with_context(|| format!("read {}", path.display()))?;
            return Ok(vec![serde_json::from_str(&text).context("read the plan")?]);
        }
        if self.regressions {
            return regressions::plans();
        }
        let seeds = match self.seed {
            Some(seed) => seed..seed + 1,
            None => self.first_seed..self.first_seed + self.seeds,
        };
        Ok(seeds.map(|seed| self.draw(seed)).collect())
    }

    /// Whether the whole trace of every run is to be written.
    fn wants_traces(&self) -> bool {
        self.seed.is_some() || self.plan.is_some()
    }

    fn jobs(&self) -> usize {
        let cores = || std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
        self.jobs.map_or_else(cores, NonZeroUsize::get)
    }
}
