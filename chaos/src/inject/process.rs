//! Injects and measures process faults: pauses, upgrades and killed tasks.

use std::fs;
use std::path::Path;

use rustix::process::Signal;

use super::Amount;
use crate::cluster::{Cluster, ClusterError, failed_to};

/// Pauses a member. Returns its CPU time so far, which must not increase during the pause.
pub(super) fn pause(cluster: &mut Cluster, member: &str) -> Result<u64, ClusterError> {
    cluster.pause(member)?;
    Ok(processor_ticks(cluster, member))
}

/// Returns `lasted` if the member is still paused and its CPU time is still `ticks`. Returns 0 if it was resumed in between.
pub(super) fn paused_for(
    cluster: &Cluster,
    member: &str,
    ticks: u64,
    lasted: u64,
) -> Result<u64, ClusterError> {
    let is_paused = cluster.member(member)?.condition() == "paused";
    // Allow one tick, because a thread may have been returning from the kernel when the signal arrived.
    let stood_still = processor_ticks(cluster, member) <= ticks + 1;
    Ok(if is_paused && stood_still { lasted } else { 0 })
}

/// Stops a member gracefully and restarts it, with `program` if given. Returns the start time of the old process.
pub(super) fn upgrade(
    cluster: &mut Cluster,
    member: &str,
    program: Option<&Path>,
) -> Result<u64, ClusterError> {
    let old = cluster.member(member)?.process;
    cluster.stop(member)?;
    if let Some(program) = program {
        cluster.install(member, program)?;
    }
    cluster.start(member)?;
    Ok(old.map_or(0, |process| process.started))
}

/// Returns 1 if the member is alive and its process has a start time other than `started`, otherwise 0.
pub(super) fn replaced(cluster: &Cluster, member: &str, started: u64) -> Result<u64, ClusterError> {
    let process = cluster.member(member)?.process;
    let is_new = process.is_some_and(|process| process.is_alive() && process.started != started);
    Ok(u64::from(is_new))
}

/// Kills `amount` of an agent's task processes. Returns the number killed.
pub(super) fn kill_tasks(
    cluster: &Cluster,
    agent: &str,
    amount: Amount,
) -> Result<u64, ClusterError> {
    let processes = cluster.task_processes_of(agent)?;
    let count = amount.of(processes.len());
    let mut killed = 0;
    for process in processes.into_iter().take(count) {
        match process.signal(Signal::KILL) {
            // The process has already exited.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            outcome => {
                outcome.map_err(failed_to(format!("kill a task of {agent}")))?;
                killed += 1;
            }
        }
    }
    Ok(killed)
}

/// The CPU time of all threads of a member, in clock ticks.
fn processor_ticks(cluster: &Cluster, member: &str) -> u64 {
    let process = cluster
        .member(member)
        .ok()
        .and_then(|member| member.process);
    let text = process
        .and_then(|process| fs::read_to_string(format!("/proc/{}/stat", process.pid)).ok())
        .unwrap_or_default();
    let fields = text
        .rsplit_once(')')
        .map_or("", |(_, fields)| fields)
        .split_ascii_whitespace();
    // User and system time are fields 14 and 15. `fields` starts at field 3, which follows the program name.
    fields
        .skip(11)
        .take(2)
        .filter_map(|ticks| ticks.parse::<u64>().ok())
        .sum()
}
