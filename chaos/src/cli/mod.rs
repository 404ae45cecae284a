//! The subcommands and exit codes of `quorate-chaos`.

/// Like `println!`, but ignores write errors. A closed pipe (`| head`) must not abort the tool, especially while faults are active.
macro_rules! print_line {
    ($($text:tt)*) => {{
        use std::io::Write as _;
        let _ = writeln!(std::io::stdout(), $($text)*);
    }};
}

mod application;
mod catalog;
mod check;
mod cluster;
mod experiment;
mod maintenance;
mod soak;

use std::future::Future;
use std::path::PathBuf;

use clap::{Parser, Subcommand};
use quorate_chaos::cluster::{Cluster, ClusterError};
use quorate_chaos::run::{RunError, TestbedError};

/// Inject faults into a local Quorate cluster and check that it behaves correctly.
#[derive(Debug, Parser)]
#[command(version, after_help = EXIT_CODES)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    tool: Tool,
}

const EXIT_CODES: &str = "Exit codes:\n  \
    0  Success\n  \
    1  An invariant was broken, or the cluster was unhealthy for too long\n  \
    2  The arguments or the experiment file are invalid\n  \
    3  The cluster was unhealthy at the start\n  \
    4  The run was interrupted or aborted\n  \
    5  A fault could not be injected or had no effect\n  \
    6  Cleanup failed";

#[derive(Debug, Subcommand)]
enum Tool {
    /// Run a built-in experiment or an experiment file.
    Run(experiment::Run),
    /// Run the saved plan of an earlier run again.
    Replay(experiment::Replay),
    /// Run rounds of random faults until the time is up or a round fails.
    Soak(soak::Arguments),
    /// List the built-in experiments, or print the file of one experiment.
    Experiments(catalog::Experiments),
    /// List the actions that experiment files can use.
    Actions,
    /// Check which faults can be injected on this machine, and show what is missing.
    Doctor(maintenance::Doctor),
    /// Start and control a local test cluster.
    Cluster(cluster::Arguments),
    /// Stop the running experiment and undo its faults.
    Stop(maintenance::ClusterDirectory),
    /// Remove the cluster and all its faults, even after a run has crashed.
    Clean(maintenance::ClusterDirectory),
    #[command(hide = true)]
    Guard(maintenance::Guard),
    #[command(hide = true)]
    Delay(maintenance::Delay),
    /// Check the history of an earlier run again and regenerate its report.
    Check(check::Arguments),
}

/// Why a command failed. Each variant has an exit code, which is part of the tool's public interface.
#[derive(Debug)]
pub(crate) enum Failure {
    /// An invariant was violated, or the cluster was unhealthy for too long.
    Broken(String),
    /// An argument is invalid, or names something that does not exist.
    Usage(String),
    /// The cluster is not ready, so the experiment cannot start.
    NotServing(String),
    /// The user or an abort condition stopped the run.
    Interrupted(String),
    /// The fault could not be injected, or had no effect.
    NoEffect(String),
    /// Cleanup left a process, file or fault behind.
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

impl From<TestbedError> for Failure {
    fn from(error: TestbedError) -> Self {
        match error {
            TestbedError::Unfit(what) => Self::Usage(what),
            TestbedError::Cluster(error) => error.into(),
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

/// Runs the selected subcommand.
pub(crate) fn run(arguments: Arguments) -> Result<(), Failure> {
    match arguments.tool {
        Tool::Run(arguments) => experiment::run(arguments),
        Tool::Replay(arguments) => experiment::replay(arguments),
        Tool::Check(arguments) => check::run(&arguments),
        Tool::Soak(arguments) => soak::run(&arguments),
        Tool::Experiments(arguments) => catalog::experiments(&arguments),
        Tool::Actions => {
            catalog::actions();
            Ok(())
        }
        Tool::Doctor(arguments) => maintenance::doctor(&arguments),
        Tool::Cluster(arguments) => cluster::run(arguments),
        Tool::Stop(at) => maintenance::stop(&at),
        Tool::Clean(at) => maintenance::clean(&at),
        Tool::Guard(arguments) => maintenance::guard(&arguments),
        Tool::Delay(arguments) => maintenance::delay(arguments),
    }
}

/// The cluster's directory when `--dir` is not given.
fn default_directory() -> PathBuf {
    std::env::temp_dir().join("quorate-chaos")
}

/// Finds the quorate binary: the given path, or `quorate` in the same directory as this tool.
fn binary(named: Option<PathBuf>) -> Result<PathBuf, Failure> {
    let own = || std::env::current_exe().map(|own| own.with_file_name("quorate"));
    let binary = match named {
        Some(binary) => binary,
        None => own().map_err(|error| {
            Failure::Usage(format!("cannot find this tool's executable: {error}"))
        })?,
    };
    if binary.is_file() {
        return Ok(binary);
    }
    Err(Failure::Usage(format!(
        "the binary {} does not exist; build it, or give its path with --binary",
        binary.display()
    )))
}

/// Enters the cluster's network namespace and runs `future` to completion.
fn block_on_in_cluster<T>(
    cluster: &Cluster,
    future: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    cluster.enter()?;
    // Create the runtime after entering the namespace, so that its threads inherit the namespace.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime
        .map_err(|error| Failure::Usage(format!("cannot start the async runtime: {error}")))?
        .block_on(future)
}
