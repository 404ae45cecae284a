//! The maintenance commands `doctor`, `stop` and `clean`, and the hidden helper commands `guard` and `delay`.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use quorate_chaos::cluster::{Cluster, ClusterError, ProcessId, end_leftovers};
use quorate_chaos::inject::{self, Backend, delay_packets, examine, undo_all, undo_what_outlives};
use quorate_chaos::run::watch_over;

use super::Failure;

/// The file in the cluster's directory that identifies the process of the running experiment.
const RUN_FILE: &str = "run.json";

/// How long `stop` waits for a run to exit. The run first undoes its faults, and undoing a power cut takes longest.
const STOP_LIMIT: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
pub(super) struct ClusterDirectory {
    /// Directory of the cluster [default: quorate-chaos in the system's temporary directory]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(super) struct Doctor {
    /// Output format
    #[arg(long, short, value_enum, default_value_t)]
    output: Format,
}

#[derive(Clone, Copy, Debug, Default, ValueEnum)]
enum Format {
    /// A human-readable table.
    #[default]
    Table,
    /// A list of objects with the keys `faults`, `by` and `missing` (null if the faults can be injected).
    Json,
}

#[derive(Debug, Args)]
pub(super) struct Guard {
    #[arg(long)]
    dir: PathBuf,
    #[arg(long)]
    pid: i32,
    #[arg(long)]
    started: u64,
}

#[derive(Debug, Args)]
pub(super) struct Delay {
    #[arg(long)]
    queue: u16,
    #[arg(long)]
    latency_ms: u64,
    #[arg(long)]
    jitter_ms: u64,
    #[arg(long)]
    loss_percent: u32,
    #[arg(long)]
    seed: u64,
    #[arg(long)]
    report: PathBuf,
}

/// Prints a row for each fault injection backend. Fails if any backend is unavailable.
pub(super) fn doctor(arguments: &Doctor) -> Result<(), Failure> {
    let all = examine();
    match arguments.output {
        Format::Table => all.iter().for_each(print),
        Format::Json => {
            let text = serde_json::to_string_pretty(&all).expect("they are plain data");
            print_line!("{text}");
        }
    }
    match all
        .iter()
        .filter(|backend| backend.missing.is_some())
        .count()
    {
        0 => Ok(()),
        missing => Err(Failure::NoEffect(format!(
            "{missing} of {} kinds of faults cannot be injected here",
            all.len()
        ))),
    }
}

fn print(backend: &Backend) {
    let verdict = if backend.missing.is_none() {
        "works"
    } else {
        "missing"
    };
    print_line!("{verdict:<9}{:<48}{}", backend.faults, backend.by);
    if let Some(why) = &backend.missing {
        print_line!("         {why}");
    }
}

/// Records that this process is running an experiment on the cluster, so that `stop` can find it.
pub(super) fn register_run(directory: &Path) -> io::Result<()> {
    let own = ProcessId::of(std::process::id());
    fs::write(directory.join(RUN_FILE), serde_json::to_vec(&own)?)
}

/// Removes the record of the running experiment.
pub(super) fn unregister_run(directory: &Path) {
    // Another process may already have removed the file.
    let _ = fs::remove_file(directory.join(RUN_FILE));
}

/// Stops the running experiment. If its process has died, undoes the faults that it left.
pub(super) fn stop(at: &ClusterDirectory) -> Result<(), Failure> {
    let directory = at.directory();
    let cluster = Cluster::open(&directory)?;
    if !directory.join(RUN_FILE).exists() {
        print_line!(
            "No experiment is running on the cluster in {}.",
            directory.display()
        );
        return Ok(());
    }
    let text = fs::read(directory.join(RUN_FILE)).unwrap_or_default();
    let run: Option<ProcessId> = serde_json::from_slice(&text).unwrap_or_default();
    if let Some(run) = run.filter(|run| run.is_alive()) {
        let sent = run.signal(rustix::process::Signal::TERM);
        sent.map_err(|error| {
            Failure::LeftBehind(format!(
                "cannot send SIGTERM to process {}: {error}",
                run.pid
            ))
        })?;
        let deadline = Instant::now() + STOP_LIMIT;
        while run.is_alive() {
            if Instant::now() > deadline {
                return Err(Failure::LeftBehind(format!(
                    "process {} did not exit in time; run `quorate-chaos clean` to remove the cluster",
                    run.pid
                )));
            }
            sleep(Duration::from_millis(50));
        }
        print_line!("The run has stopped.");
    }
    if !directory.join(RUN_FILE).exists() {
        return Ok(());
    }
    cluster.enter()?;
    let undone = undo_all(&directory)?;
    print_line!(
        "{}",
        if undone.is_empty() {
            "No faults are active.".to_owned()
        } else {
            format!("Undid these faults: {}", undone.join(", "))
        }
    );
    Ok(())
}

/// Removes the cluster and its faults, even if the cluster's startup was interrupted.
pub(super) fn clean(at: &ClusterDirectory) -> Result<(), Failure> {
    let directory = at.directory();
    if !directory.exists() {
        print_line!("Nothing to clean: {} does not exist.", directory.display());
        return Ok(());
    }
    take_down(&directory)?;
    print_line!(
        "Removed the cluster in {} with its processes, machines, disks and faults.",
        directory.display()
    );
    Ok(())
}

/// Shuts a cluster down and removes its directory.
pub(super) fn take_down(directory: &Path) -> Result<(), Failure> {
    match Cluster::open(directory) {
        Ok(mut cluster) => {
            undo_what_outlives(&mut cluster)?;
            cluster.down()?;
        }
        Err(ClusterError::Missing { .. }) if is_ours(directory) => end_leftovers(directory)?,
        Err(error) => return Err(error.into()),
    }
    fs::remove_dir_all(directory).map_err(|error| {
        Failure::LeftBehind(format!("cannot remove {}: {error}", directory.display()))
    })
}

/// Whether the directory belongs to a cluster. This keeps a mistyped `--dir` from deleting unrelated files.
fn is_ours(directory: &Path) -> bool {
    directory.join("secret.key").exists()
}

pub(super) fn guard(arguments: &Guard) -> Result<(), Failure> {
    let tool = ProcessId {
        pid: arguments.pid,
        started: arguments.started,
    };
    Ok(watch_over(&arguments.dir, tool)?)
}

pub(super) fn delay(arguments: Delay) -> Result<(), Failure> {
    let delay = inject::Delay {
        queue: arguments.queue,
        latency_ms: arguments.latency_ms,
        jitter_ms: arguments.jitter_ms,
        loss_percent: arguments.loss_percent,
        seed: arguments.seed,
        report: arguments.report,
    };
    delay_packets(&delay)
        .map_err(|error| Failure::NoEffect(format!("cannot delay packets: {error}")))
}

impl ClusterDirectory {
    fn directory(&self) -> PathBuf {
        self.dir.clone().unwrap_or_else(super::default_directory)
    }
}
