//! What a person may ask of the chaos tool, and how it ends.

/// Writes a line to standard output. That nobody reads it any more (`| head`) is no failure, least of all while faults are open.
macro_rules! tell {
    ($($text:tt)*) => {{
        use std::io::Write as _;
        let _ = writeln!(std::io::stdout(), $($text)*);
    }};
}

mod application;
mod check;
mod cluster;
mod experiment;
mod shelf;
mod soak;
mod upkeep;

use std::future::Future;
use std::path::PathBuf;

use clap::{Parser, Subcommand};
use quorate_chaos::cluster::{Cluster, ClusterError};
use quorate_chaos::run::{ArenaError, RunError};

/// Breaks real Quorate clusters on purpose, and says what became of them.
#[derive(Debug, Parser)]
#[command(version, after_help = EXIT_CODES)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    tool: Tool,
}

const EXIT_CODES: &str = "Exit codes: 0 all went well; 1 a promise was broken, or the cluster was not well (again) when it had to be; 2 wrong usage, or a\n\
     mistake in a file; 3 the cluster was not well at the start; 4 interrupted or given up; 5 a fault could not be injected or had no\n\
     effect; 6 something was left behind";

#[derive(Debug, Subcommand)]
enum Tool {
    /// Run an experiment: a file, or the name of a ready one.
    Run(experiment::Run),
    /// Run a plan again, as it was written by `run`.
    Replay(experiment::Replay),
    /// Run drawn experiments one after the other, until time is over or a promise is broken.
    Soak(soak::Arguments),
    /// List the ready experiments, or print one.
    Experiments(shelf::Experiments),
    /// List the actions that experiments may name.
    Actions,
    /// Say what can be injected on this machine, by what, and why the rest cannot.
    Doctor(upkeep::Doctor),
    /// A cluster of real processes, each on a machine of its own.
    Cluster(cluster::Arguments),
    /// End the run that is going on, with all its faults.
    Stop(upkeep::At),
    /// Undo all faults and end the cluster, whatever became of who started them.
    Clean(upkeep::At),
    #[command(hide = true)]
    Guard(upkeep::Guard),
    #[command(hide = true)]
    Delay(upkeep::Delay),
    /// Judge the history of a run again, and write its report anew.
    Check(check::Arguments),
}

/// How a run of the tool failed. The number of each kind is part of the tool's interface.
#[derive(Debug)]
pub(crate) enum Failure {
    /// A promise was broken, or the cluster was not as it had to be.
    Broken(String),
    /// A wrong argument, or something named that is not there.
    Usage(String),
    /// The cluster does not serve, so nothing can be tried on it.
    NotServing(String),
    /// Ended by the user, or by a condition of the experiment.
    Interrupted(String),
    /// The fault could not be injected, or had no effect.
    NoEffect(String),
    /// Something is still there that should not be.
    LeftBehind(String),
}

impl Failure {
    /// The exit code.
    pub(crate) fn code(&self) -> u8 {
        match self {
            Self::Broken(_) => 1,
            Self::Usage(_) => 2,
            Self::NotServing(_) => 3,
            Self::Interrupted(_) => 4,
            Self::NoEffect(_) => 5,
            Self::LeftBehind(_) => 6,
        }
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Broken(why)
            | Self::Usage(why)
            | Self::NotServing(why)
            | Self::Interrupted(why)
            | Self::NoEffect(why)
            | Self::LeftBehind(why) => f.write_str(why),
        }
    }
}

impl From<ClusterError> for Failure {
    fn from(error: ClusterError) -> Self {
        let mut text = error.to_string();
        let mut cause = std::error::Error::source(&error);
        while let Some(inner) = cause {
            text.push_str(&format!(": {inner}"));
            cause = inner.source();
        }
        match error {
            ClusterError::Missing { .. }
            | ClusterError::Exists { .. }
            | ClusterError::NoMachines { .. }
            | ClusterError::Unknown { .. } => Self::Usage(text),
            ClusterError::NotServing { .. } | ClusterError::Client(_) => Self::NotServing(text),
            ClusterError::Condition { .. }
            | ClusterError::NoEffect { .. }
            | ClusterError::System { .. } => Self::NoEffect(text),
            ClusterError::LeftBehind { .. } => Self::LeftBehind(text),
        }
    }
}

impl From<ArenaError> for Failure {
    fn from(error: ArenaError) -> Self {
        match error {
            ArenaError::Unfit(what) => Self::Usage(what),
            ArenaError::Cluster(error) => error.into(),
        }
    }
}

impl From<RunError> for Failure {
    fn from(error: RunError) -> Self {
        let causes = std::iter::successors(Some(&error as &dyn std::error::Error), |error| {
            error.source()
        });
        let text = causes
            .map(ToString::to_string)
            .collect::<Vec<_>>()
            .join(": ");
        match error {
            RunError::Cluster(error) => error.into(),
            RunError::NotReady(_) => Self::NotServing(text),
            RunError::Report(_) | RunError::System(_) => Self::Usage(text),
        }
    }
}

/// Does what was asked.
pub(crate) fn run(arguments: Arguments) -> Result<(), Failure> {
    match arguments.tool {
        Tool::Run(arguments) => experiment::run(arguments),
        Tool::Replay(arguments) => experiment::replay(arguments),
        Tool::Check(arguments) => check::run(&arguments),
        Tool::Soak(arguments) => soak::run(&arguments),
        Tool::Experiments(arguments) => shelf::experiments(&arguments),
        Tool::Actions => {
            shelf::actions();
            Ok(())
        }
        Tool::Doctor(arguments) => upkeep::doctor(&arguments),
        Tool::Cluster(arguments) => cluster::run(arguments),
        Tool::Stop(at) => upkeep::stop(&at),
        Tool::Clean(at) => upkeep::clean(&at),
        Tool::Guard(arguments) => upkeep::guard(&arguments),
        Tool::Delay(arguments) => upkeep::delay(arguments),
    }
}

/// Where a cluster is if nobody says so.
fn usual_directory() -> PathBuf {
    std::env::temp_dir().join("quorate-chaos")
}

/// The quorate binary, if nobody names one: the one beside this tool.
fn binary(named: Option<PathBuf>) -> Result<PathBuf, Failure> {
    let own = || std::env::current_exe().map(|own| own.with_file_name("quorate"));
    let binary = match named {
        Some(binary) => binary,
        None => {
            own().map_err(|error| Failure::Usage(format!("find this tool's own file: {error}")))?
        }
    };
    if binary.is_file() {
        return Ok(binary);
    }
    Err(Failure::Usage(format!(
        "{} is not there; build it, or name it by --binary",
        binary.display()
    )))
}

/// Waits for something, where a cluster's addresses are known.
fn within<T>(
    cluster: &Cluster,
    future: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    cluster.enter()?;
    // Made only now: its threads are where this one is.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime
        .map_err(|error| Failure::Usage(format!("start a runtime: {error}")))?
        .block_on(future)
}
