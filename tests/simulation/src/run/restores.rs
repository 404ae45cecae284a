//! A backup from any earlier moment is restored in the middle of a run, several times, while a database is moved and machines join.
//!
//! I31: no copy that a container has written to is deleted, since no operator asks for that.
//! I32: no container starts with a superseded copy, so one copy always has every write. In the end the database runs with that copy.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::ids::ClusterName;
use quorate_core::restoration::Mode;
use quorate_core::state::{TaskStatus, VolumeBlock};
use quorate_core::{Millis, State};
use quorate_raft::{Backup, BootstrapOptions, force_new_cluster};
use quorate_services::lifecycle::restoration::first_commands;
use quorate_services::security::Machine;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::client_api::ClientApi;
use super::cluster::Cluster;
use super::nodes::Node;
use super::{Failure, failure, moves};
use crate::workload::VOLUME;
use crate::workload::setup::call;
use crate::world::clocks::BEGINNING_MS;

const DELETIONS: &str = "I31 written copies";
const STARTS: &str = "I32 superseded copies";
const BACKUP_EVERY: Duration = Duration::from_millis(100);
/// The hosts that join during the run. Host 3 is skipped, because it simulates an older agent.
const LATE_HOSTS: [u32; 2] = [4, 5];
/// How many seconds the database may take to run again after the faults end.
const SETTLING_S: u32 = 300;
/// After this many seconds every machine has reported its copies. If the current copy is still ambiguous, the operator chooses it.
const CHOICE_AFTER_S: u32 = 100;

pub(super) fn leaders_backup(cluster: &Cluster) -> Option<Backup> {
    let mut running = cluster
        .nodes()
        .into_values()
        .filter_map(|node| node.consensus());
    running
        .find(|it| it.status().leadership.is_me)
        .map(|it| it.backup())
}

/// Runs until the faults are over and the database runs.
pub(super) async fn run(cluster: &Cluster) -> Result<(), Failure> {
    let mut rng = SmallRng::seed_from_u64(!cluster.plan().seed);
    let end = Instant::now() + cluster.plan().safety();
    let mut backups = Vec::<Backup>::new();
    if cluster.plan().scenario == Some(crate::plan::Scenario::Clones) {
        tokio::spawn(super::clones::run(cluster.clone()));
    } else {
        tokio::spawn(join_machines(cluster.clone(), rng.random()));
    }
    while Instant::now() < end {
        let restore_at = Instant::now() + Duration::from_millis(rng.random_range(20_000..120_000));
        while Instant::now() < restore_at {
            cluster.monitor().wait_unless_failed(BACKUP_EVERY).await?;
            check_disks(cluster)?;
            // A state that lacks the machine of the first copy cannot know that the volume exists.
            let backup = leaders_backup(cluster)
                .filter(|it| it.state().instances().count() >= cluster.plan().hosts as usize);
            backups.extend(backup.filter(|new| {
                backups
                    .last()
                    .is_none_or(|last| last.about().index != new.about().index)
            }));
        }
        if let Some(backup) = backups.choose(&mut rng) {
            restore(cluster, backup).await;
        }
    }
    cluster.end_faults().await;
    settle(cluster).await
}

/// At random intervals, joins a machine that is new or that the restored state does not know.
async fn join_machines(cluster: Cluster, seed: u64) {
    let mut rng = SmallRng::seed_from_u64(seed);
    loop {
        sleep(Duration::from_millis(rng.random_range(10_000..40_000))).await;
        let Some(backup) = leaders_backup(&cluster) else {
            continue;
        };
        let is_unknown =
            |number: &u32| Machine::find(backup.state(), &moves::key_of(*number)).is_none();
        if let Some(number) = LATE_HOSTS.into_iter().find(is_unknown) {
            let _ = moves::join(&cluster, number).await;
        }
    }
}

/// All nodes are lost, and the backup becomes a new cluster on the first node's machine.
async fn restore(cluster: &Cluster, backup: &Backup) {
    let nodes = Vec::from_iter(cluster.nodes().into_values());
    nodes.iter().for_each(Node::hold);
    sleep(Duration::from_secs(1)).await;
    let now = Millis(BEGINNING_MS.unsigned_abs() + cluster.trace().now().as_millis() as u64);
    let written = write_node(&nodes[0], backup, now);
    cluster.trace().note(format_args!(
        "restore of the backup at index {}: {written:?}",
        backup.about().index
    ));
    if written.is_ok() {
        cluster.monitor().note_rewind();
        cluster.freeze_applied_count(1);
        nodes[1..].iter().for_each(Node::abandon);
    }
    nodes.iter().for_each(Node::release);
}

fn write_node(node: &Node, backup: &Backup, at: Millis) -> anyhow::Result<()> {
    let config = node.offline_config();
    let state = backup.state();

    let options = BootstrapOptions {
        state,
        replaces: &backup.about().cluster_id,
        commands: first_commands(state, Mode::Standby, at),
        term: backup.about().term,
        node: config.members[0].clone(),
        store: state
            .node(config.node)
            .and_then(|it| it.store)
            .ok_or_else(|| anyhow::anyhow!("the backup lacks the node"))?,
        engine: config.engine,
        files: Arc::clone(&config.files),
        at,
    };
    let parent = Path::new("/quorate");
    let directory = parent.join(format!("restored-{}", at.0));
    force_new_cluster(&directory, &options)?;
    config.files.sync_dir(parent)?;
    node.move_to(directory);
    Ok(())
}

fn check_disks(cluster: &Cluster) -> Result<(), Failure> {
    let hosts = cluster.hosts();
    if let Some(host) = hosts.iter().find(|it| it.machine().has_deleted_writes()) {
        return Err(failure(
            DELETIONS,
            &format!(
                "h{} has deleted a copy that a container had written to",
                host.number()
            ),
        ));
    }
    let made: u64 = hosts
        .iter()
        .map(|it| it.machine().writes(VOLUME, 0).0)
        .sum();
    let kept = hosts
        .iter()
        .map(|it| it.machine().most_writes())
        .max()
        .unwrap_or(0);
    if made != kept {
        return Err(failure(
            STARTS,
            &format!(
                "{made} containers have written, and the fullest copy has the writes of {kept}"
            ),
        ));
    }
    Ok(())
}

async fn settle(cluster: &Cluster) -> Result<(), Failure> {
    let name = ClusterName::default_cluster();
    let mut doubt = None;
    for second in 0..SETTLING_S {
        cluster
            .monitor()
            .wait_unless_failed(Duration::from_secs(1))
            .await?;
        check_disks(cluster)?;
        let Some(backup) = leaders_backup(cluster).filter(|_| second > CHOICE_AFTER_S) else {
            continue;
        };
        let state = backup.state();
        doubt = state.volume_doubt(&name, VOLUME);
        let runs = |holder| {
            state
                .tasks_mounting(holder, VOLUME)
                .any(|it| it.last == TaskStatus::Running)
        };
        match doubt {
            None if state.volume_holder(&name, VOLUME).is_some_and(runs) => return Ok(()),
            Some(VolumeBlock::Superseded(..) | VolumeBlock::NewerCopy(..)) => {
                choose_last_current_copy(cluster, state).await;
            }
            _ => {}
        }
    }
    Err(failure(
        STARTS,
        &format!(
            "the database is not running; its volume is blocked by {doubt:?}{}",
            leaders_backup(cluster)
                .map(|it| copies(it.state()))
                .unwrap_or_default()
        ),
    ))
}

/// Describes the volume's copies in `state`, with a line for each instance.
fn copies(state: &State) -> String {
    let lines = state.instances().map(|it| {
        format!(
            "\n  {}: reporting {}, awaited {}, tasks {}, {:?}, {:?}",
            it.id,
            it.is_reporting(),
            it.awaits_volume_report,
            state.tasks_mounting(it, VOLUME).count(),
            it.sticky_volumes,
            it.volume_copies
        )
    });
    Vec::from_iter(lines).concat()
}

/// If the nodes were lost during the outage of a move, every complete copy is marked as superseded, and the operator has to choose.
async fn choose_last_current_copy(cluster: &Cluster, state: &State) {
    let name = ClusterName::default_cluster();
    let last = state
        .volume_copies(&name, VOLUME)
        .max_by_key(|(_, copy)| copy.marked_epoch());
    // The operator also has to choose if the rollback of a disk has erased the mark of a replaced copy.
    let unmarked = state
        .volume_copies(&name, VOLUME)
        .filter(|(_, copy)| copy.marked_epoch() > 0 && !copy.is_marked_superseded());
    let has_lost_mark =
        cluster.plan().scenario == Some(crate::plan::Scenario::Clones) && unmarked.count() > 1;
    if let Some((instance, copy)) =
        last.filter(|(_, copy)| has_lost_mark || copy.is_marked_superseded())
    {
        let input = json!({"name": VOLUME, "containerInstance": instance.id.to_string(), "generation": copy.generation});
        let _ = call(
            &ClientApi::new(cluster.clone()),
            "quorate",
            "UseVolumeCopy",
            input,
        )
        .await;
    }
}
