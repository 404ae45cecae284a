//! Executes a complete run: starts the clients and observers, injects the faults, then checks the history and writes the report.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_judge::history::Recorder;

use super::{Guard, INTERRUPTED, Progress, Run, Stop, lock, plan_file, testbed};
use crate::cluster::{Cluster, ClusterError};
use crate::inject::Injector;
use crate::observer::{self, Observers};
use crate::plan::Plan;
use crate::report::{self, Outcome, ReportError, RunFailure};
use crate::workload::{self, Caller, NotReady, Workload};

/// How long the cluster may take to become ready. This allows for fourteen processes starting on two cores.
const SERVING_LIMIT: Duration = Duration::from_secs(60);

/// The timeout of the cleanup calls, which are made before any fault is injected.
const CALL_LIMIT: Duration = Duration::from_secs(10);

/// Why a run ended without a verdict.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// An operation on the cluster failed.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// The workload could not be set up.
    #[error(transparent)]
    NotReady(#[from] NotReady),
    /// The history could not be checked, or the report could not be written.
    #[error(transparent)]
    Report(#[from] ReportError),
    /// The output directory could not be written, or a helper process could not be started.
    #[error("cannot write the run's output or start its helper processes")]
    System(#[from] io::Error),
}

/// Runs a plan on a cluster and writes the plan, history, logs and reports to `out`. `repeat` is the command that repeats the run.
///
/// # Errors
/// See [`RunError`]. No fault is left active after an error.
pub fn carry_out(
    plan: &Plan,
    cluster: Cluster,
    out: &Path,
    next_program: Option<PathBuf>,
    repeat: String,
    stop: &Stop,
) -> Result<Outcome, RunError> {
    fs::create_dir_all(out)?;
    fs::write(
        plan_file(out),
        serde_json::to_vec_pretty(plan).map_err(io::Error::from)?,
    )?;
    let recorder = Recorder::create(out)?;
    let guard = Guard::post(cluster.directory())?;
    cluster.enter()?;
    let cluster = Arc::new(Mutex::new(cluster));
    let mut injector = Injector::new(lock(&cluster).directory());
    injector.next_program = next_program;
    let progress = Progress::default();
    // Create the runtime after entering the cluster's network namespace, so that its threads inherit the namespace.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let run = Run::new(
        plan,
        Arc::clone(&cluster),
        injector,
        recorder.clone(),
        &progress,
        stop,
    );
    run.introduce(repeat);
    runtime.block_on(with_clients(run))?;
    drop(guard);
    testbed::keep_logs(&lock(&cluster), out)?;
    recorder.finish()?;
    let outcome = report::judge(out)?;
    report::write(out, &outcome.verdict)?;
    Ok(outcome)
}

/// Runs the plan under client load. After a stop request the run shuts down gracefully, so that the history so far can still be checked.
async fn with_clients(run: Run<'_>) -> Result<(), RunError> {
    let (stop, progress, recorder) = (run.stop, run.progress, run.recorder.clone());
    let give_up = || {
        let failure = RunFailure::Aborted(INTERRUPTED.to_owned());
        recorder.note(failure.event());
        progress.say(&failure.to_string());
    };
    progress.phase("start");
    let started = start(run.plan, &run.directory, &recorder);
    let Some(started) = stop.unless_requested(started).await else {
        give_up();
        return Ok(());
    };
    let (caller, observers, clients) = started?;
    let has_ended = run.carry_out().await;
    clients.stop().await;
    if has_ended {
        progress.phase("final check");
        match stop
            .unless_requested(workload::wait_for_convergence(&caller))
            .await
        {
            Some(()) => workload::final_read(&caller).await,
            None => give_up(),
        }
    }
    observers.stop().await;
    Ok(())
}

/// Waits until the cluster is ready, removes the leftovers of earlier runs, and starts the observers and clients.
async fn start(
    plan: &Plan,
    directory: &Path,
    recorder: &Recorder,
) -> Result<(Caller, Observers, Workload), RunError> {
    let mut cluster = Cluster::open(directory)?;
    cluster.serving(SERVING_LIMIT).await?;
    let nodes: Vec<&str> = cluster
        .living_nodes()
        .map(|(member, _)| member.name.as_str())
        .collect();
    workload::sweep(&cluster.client(&nodes, CALL_LIMIT)?).await?;
    let caller = Caller::new(&cluster, recorder)?;
    let load = plan.frame.workload;
    let options = workload::Options {
        seed: plan.seed,
        clients: load.clients,
        rate: load.rate,
        services: load.services,
        ..workload::Options::default()
    };
    let observers = observer::start(&cluster, recorder)?;
    let clients = workload::start(caller.clone(), &options).await?;
    Ok((caller, observers, clients))
}
