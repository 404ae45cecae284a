//! Machines are cloned, rolled back, and rebooted without a leader, while a database is moved and backups are restored.
//!
//! I21: at most one container runs with the volume.
//! I33: a clone runs nothing, and its original keeps the instance.
//! I34: no task stops needlessly. A clone causes no task to stop, and a task that the cluster has recorded as exited does not
//! run. A machine that reboots without a leader runs exactly the service tasks that it ran before.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::state::StopCode;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::sleep;

use super::cluster::Cluster;
use super::hosts::Host;
use super::restores::leaders_backup;
use super::{Failure, failure, moves};
use crate::workload::{DATABASE, VOLUME};
use crate::world::Place;
use crate::world::machine::DiskImage;

const WRITERS: &str = "I21 one writer";
const IDENTITY: &str = "I33 one identity";
const STOPS: &str = "I34 no needless stop";
const FIRST_CLONE: u32 = 10;
const CHECK_EVERY: Duration = Duration::from_millis(100);
/// Longer than an agent waits for a leader after a boot.
const BOOTING: Duration = Duration::from_secs(18);

/// Injects clones, rollbacks and reboots, and checks the invariants until the run ends.
pub(super) async fn run(cluster: Cluster) {
    // The other invariants assume that no disk goes back in time.
    cluster.monitor().note_rewind();
    let Err(failure) = tokio::try_join!(keep_checking(&cluster), act(&cluster));
    cluster.monitor().fail(failure);
}

async fn keep_checking(cluster: &Cluster) -> Result<!, Failure> {
    loop {
        sleep(CHECK_EVERY).await;
        check(cluster)?;
    }
}

/// The running containers, each as its name and its task.
fn running(host: &Host) -> BTreeSet<(String, String)> {
    let all = host.machine().view();
    all.iter()
        .filter(|it| it.ended.is_none())
        .map(|it| (it.name.clone(), it.task.clone()))
        .collect()
}

fn check(cluster: &Cluster) -> Result<(), Failure> {
    let state = cluster
        .nodes()
        .into_values()
        .find_map(|it| Some(it.consensus()?.state()));
    let mut writers = Vec::new();
    for host in cluster.hosts() {
        for (name, task) in running(&host) {
            let what = || format!("h{} runs {name} of task {task}", host.number());
            if host.number() >= FIRST_CLONE {
                return Err(failure(IDENTITY, &format!("the clone {}", what())));
            }
            let code = state
                .as_ref()
                .and_then(|it| it.task(&task.parse().ok()?)?.stop_code);
            if matches!(
                code,
                Some(StopCode::EssentialContainerExited | StopCode::TerminationNotice)
            ) {
                return Err(failure(
                    STOPS,
                    &format!("{}, which the cluster has stopped with {code:?}", what()),
                ));
            }
            writers.extend((name == DATABASE).then(what));
        }
    }
    if writers.len() > 1 {
        return Err(failure(WRITERS, &writers.join(", and ")));
    }
    Ok(())
}

async fn act(cluster: &Cluster) -> Result<(), Failure> {
    let mut rng = SmallRng::seed_from_u64(cluster.plan().seed.rotate_left(17));
    let originals = cluster.hosts();
    let mut images = Vec::new();
    let end = tokio::time::Instant::now() + cluster.plan().safety() - 3 * BOOTING;
    for number in (FIRST_CLONE..).take_while(|_| tokio::time::Instant::now() < end) {
        sleep(Duration::from_millis(rng.random_range(8_000..15_000))).await;
        images.push(Vec::from_iter(
            originals.iter().map(|it| it.machine().disk_image()),
        ));
        let has_database = |it: &&Host| running(it).iter().any(|(name, _)| name == DATABASE);
        let host = originals
            .iter()
            .find(has_database)
            .filter(|_| rng.random_bool(0.5));
        let host = host
            .or_else(|| originals.choose(&mut rng))
            .expect("there are machines");
        let image =
            images.choose(&mut rng).expect("one was just taken")[host.number() as usize].clone();
        match rng.random_range(0..5) {
            0 => boot_clone(cluster, host, number, image).await?,
            1 => boot_clone(cluster, host, number, host.machine().disk_image()).await?,
            2 => {
                cluster
                    .trace()
                    .note(format_args!("h{} is rolled back", host.number()));
                let writes = originals
                    .iter()
                    .map(|it| it.machine().writes(VOLUME, 0).0)
                    .sum();
                host.kill(Duration::from_millis(rng.random_range(500..8_000)));
                sleep(Duration::from_millis(400)).await;
                host.machine().boot_from(image, writes);
                sleep(BOOTING).await;
            }
            _ => reboot_without_leader(cluster, host).await?,
        }
        if let Some(loser) = originals.iter().find(|it| it.is_duplicate()) {
            return Err(failure(
                IDENTITY,
                &format!("the original h{} was refused", loser.number()),
            ));
        }
    }
    Ok(())
}

/// Boots a clone from `image`, and checks that it is rejected without harming the original. The clone stays up for the rest of the run.
async fn boot_clone(
    cluster: &Cluster,
    original: &Host,
    number: u32,
    image: DiskImage,
) -> Result<(), Failure> {
    cluster.trace().note(format_args!(
        "h{number} is a clone of h{}",
        original.number()
    ));
    let before = running(original);
    let cluster_id = leaders_backup(cluster).map(|it| it.about().cluster_id.clone());
    let clone = Host::new(
        cluster.plan(),
        number,
        Some(original),
        cluster.network(),
        cluster.trace(),
    );
    clone.machine().boot_from(image, 0);
    clone.set_key(moves::key_of(original.number()));
    cluster.add_host(clone.clone());
    sleep(BOOTING).await;
    if !clone.is_duplicate() {
        return Err(failure(
            IDENTITY,
            &format!("the clone h{number} was not refused"),
        ));
    }
    let Some(now) =
        leaders_backup(cluster).filter(|it| Some(&it.about().cluster_id) == cluster_id.as_ref())
    else {
        return Ok(());
    };
    // Deployments and moves continue meanwhile, so some tasks stop for valid reasons.
    for (_, task) in before.difference(&running(original)) {
        let known = task.parse().ok().and_then(|id| now.state().task(&id));
        if let Some(known) = known.filter(|it| {
            it.stop_code
                .is_none_or(|code| code == StopCode::InfrastructureHealth)
                && it.lost_at.is_none()
        }) {
            return Err(failure(
                STOPS,
                &format!(
                    "task {task} has stopped beside the clone h{number}: {:?}",
                    known.stopped_reason
                ),
            ));
        }
    }
    Ok(())
}

async fn reboot_without_leader(cluster: &Cluster, host: &Host) -> Result<(), Failure> {
    cluster
        .trace()
        .note(format_args!("h{} reboots without a leader", host.number()));
    let here = Place::Host(host.number());
    let links = Vec::from_iter(
        (1..=cluster.plan().nodes)
            .map(Place::Node)
            .flat_map(|node| [(here, node), (node, here)]),
    );
    links
        .iter()
        .for_each(|(from, to)| cluster.network().cut(*from, *to));
    // Let the starts and stops in progress finish.
    sleep(Duration::from_secs(6)).await;
    let before = running(host);
    host.kill(Duration::from_secs(1));
    host.machine().lose_power();
    sleep(BOOTING).await;
    let after = running(host);
    links
        .iter()
        .for_each(|(from, to)| cluster.network().heal(*from, *to));
    // The database may stay down in two cases: a restored cluster has no assignment for its task, or a move has fenced its copy.
    let is_excused = |it: &(String, String)| {
        it.0 == DATABASE
            && (host.has_seen_a_recovery() || host.machine().is_fenced())
            && before.contains(it)
    };
    match before.symmetric_difference(&after).all(is_excused) {
        true => Ok(()),
        false => Err(failure(
            STOPS,
            &format!(
                "h{} ran {before:?} before its reboot, and runs {after:?}",
                host.number()
            ),
        )),
    }
}
