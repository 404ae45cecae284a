//! Keeps tasks from filling the engine's disk, which a node often shares.
//!
//! A task's *storage* is the writable layers of its containers, and the volumes that end with the task. Measuring it reads every file,
//! so that is done only when the disk has grown or is nearly full. This module needs no control plane, because a full disk may have
//! stopped the nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::{FutureExt as _, StreamExt as _, stream};
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::api::{ContainerSummary, InspectContainerOptions};
use super::eviction::{is_running, number};
use super::{Docker, labels};
use crate::runtime::{Runtime as _, RuntimeError, TaskId};

const CHECK_EVERY: Duration = Duration::from_millis(250);
/// The time to measure the tasks and to kill one of them, on a disk that is busy.
const REACTION: Duration = Duration::from_secs(4);
/// How many tasks are measured at once.
const MEASURED_AT_ONCE: usize = 8;
/// The pause between measurements while the disk is nearly full, if the last measurement found nothing to do.
const MEASURE_AGAIN: Duration = Duration::from_secs(10);
/// The longest wait for a killed task's files to be deleted. Meanwhile, the full disk is no reason to kill another task.
const SETTLE: Duration = Duration::from_secs(30);
const GIB: u64 = 1 << 30;
/// A tenth of a large disk is more than the machine needs.
const KEPT_FREE_MAX: u64 = 10 * GIB;

#[derive(Clone, Copy)]
struct Disk {
    used_bytes: u64,
    free_bytes: u64,
    device: u64,
}

impl Disk {
    fn of(directory: &str) -> Option<Self> {
        let disk = rustix::fs::statvfs(directory).ok()?;
        Some(Self {
            used_bytes: disk.f_blocks.saturating_sub(disk.f_bfree) * disk.f_frsize,
            free_bytes: disk.f_bavail * disk.f_frsize,
            device: std::fs::metadata(directory).ok()?.dev(),
        })
    }

    fn is_fuller_than(self, percent: u8) -> bool {
        self.used_bytes * 100 > (self.used_bytes + self.free_bytes) * u64::from(percent)
    }

    fn kept_free_bytes(self) -> u64 {
        ((self.used_bytes + self.free_bytes) / 10).min(KEPT_FREE_MAX)
    }

    fn is_critical(self) -> bool {
        self.free_bytes < self.kept_free_bytes()
    }

    /// Whether writing at this rate would fill the disk before a later eviction could stop it. A burst on a disk that is mostly
    /// empty does not count.
    fn is_filled_soon(self, bytes_per_s: u64) -> bool {
        self.is_fuller_than(50) && bytes_per_s.saturating_mul(REACTION.as_secs()) > self.free_bytes
    }
}

/// A size, and when it was measured.
#[derive(Clone, Copy)]
struct Sample {
    bytes: u64,
    at: Instant,
}

impl Sample {
    fn of(bytes: u64) -> Self {
        Self {
            bytes,
            at: Instant::now(),
        }
    }

    fn bytes_per_s_since(self, earlier: Self) -> u64 {
        let elapsed = (self.at - earlier.at).max(CHECK_EVERY);
        (self.bytes.saturating_sub(earlier.bytes) as f64 / elapsed.as_secs_f64()) as u64
    }
}

/// What one task has written.
struct Storage {
    bytes: u64,
    /// The part of `bytes` that is on the fullest disk. Layers and volumes can be on different disks.
    bytes_on_disk: u64,
    /// How fast `bytes_on_disk` has grown since the last measurement.
    bytes_per_s: u64,
    /// Its `ephemeralStorage`.
    limit_gib: Option<u64>,
    has_ended: bool,
}

/// The tasks to evict, each with the reason. A task with little storage is not the cause of a full disk, and stays.
///
/// On a nearly full disk, an ended task goes before a running task, and a running task goes only if `may_kill`. A task that is
/// itself about to fill the disk always goes.
fn victims(
    disk: Disk,
    tasks: &BTreeMap<TaskId, Storage>,
    may_kill: bool,
) -> BTreeMap<TaskId, String> {
    let mut victims = BTreeMap::new();
    let large = tasks
        .iter()
        .filter(|(_, task)| task.bytes_on_disk >= disk.kept_free_bytes() / 2);
    let largest = large
        .clone()
        .filter(|(_, task)| disk.is_critical() && (task.has_ended || may_kill))
        .max_by_key(|(_, task)| (task.has_ended, task.bytes_on_disk));
    let fast = large.filter(|(_, task)| disk.is_filled_soon(task.bytes_per_s));
    for (id, task) in fast.chain(largest) {
        let (free_mib, written_mib) = (disk.free_bytes >> 20, task.bytes_on_disk >> 20);
        let why = format!(
            "The machine's disk had only {free_mib} MiB free, and this task had written {written_mib} MiB. Write lasting data to a volume."
        );
        victims.insert(*id, why);
    }
    for (id, task) in tasks.iter().filter(|(_, task)| !task.has_ended) {
        if let Some(limit) = task
            .limit_gib
            .filter(|limit| task.bytes > limit.saturating_mul(GIB))
        {
            let written_mib = task.bytes >> 20;
            victims.insert(*id, format!("The task had written {written_mib} MiB, and its ephemeralStorage is {limit} GiB."));
        }
    }
    victims
}

/// Whether Docker removes the volume with its container, or the agent with its task.
fn ends_with_task(volume: &str, task: TaskId) -> bool {
    let is_anonymous = volume.len() == 64 && volume.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_anonymous || volume.starts_with(&format!("quorate-{task}-"))
}

/// What one measurement of the tasks leaves for the next.
#[derive(Default)]
struct History {
    sizes: BTreeMap<TaskId, Sample>,
    /// The killed tasks whose files still exist, each with the time of its kill.
    killed: BTreeMap<TaskId, Instant>,
}

impl History {
    /// Records a task's size, and returns how fast it grows. A task that is measured for the first time has grown since its creation.
    fn growth_per_s(&mut self, task: TaskId, bytes: u64, containers: &[ContainerSummary]) -> u64 {
        let size = Sample::of(bytes);
        if let Some(earlier) = self.sizes.insert(task, size) {
            return size.bytes_per_s_since(earlier);
        }
        let created_s = containers
            .iter()
            .filter_map(|it| it.created)
            .max()
            .unwrap_or(0);
        bytes
            / jiff::Timestamp::now()
                .as_second()
                .abs_diff(created_s)
                .max(1)
    }
}

impl Docker {
    pub(super) async fn relieve_disk(&self) -> ! {
        // The least usage since the last measurement, so that a deletion does not hide later growth.
        let mut lowest_bytes = 0;
        let mut idle_until = Instant::now();
        let mut last_look = Sample::of(u64::MAX);
        let mut history = History::default();
        loop {
            sleep(CHECK_EVERY).await;
            if let Err(error) = Box::pin(self.remove_killed(&mut history)).await {
                warn!(%error, "cannot delete the files of an evicted task; will retry");
            }
            let Some(disk) = self.fullest_disk() else {
                continue;
            };
            let earlier = std::mem::replace(&mut last_look, Sample::of(disk.used_bytes));
            let is_filled_soon = disk.is_filled_soon(last_look.bytes_per_s_since(earlier));
            let is_full = disk.is_fuller_than(self.config.image_cleanup_disk_percent);
            self.evictions
                .is_disk_full
                .store(is_full, Ordering::Relaxed);
            lowest_bytes = disk.used_bytes.min(lowest_bytes);
            let growth_bytes = disk.used_bytes - lowest_bytes;
            let is_due = if disk.is_critical() {
                Instant::now() >= idle_until || growth_bytes > disk.kept_free_bytes() / 4
            } else {
                growth_bytes > GIB
            };
            if !is_due && !is_filled_soon {
                continue;
            }
            lowest_bytes = disk.used_bytes;
            let label = if disk.is_critical() || is_filled_soon {
                labels::CONTAINER
            } else {
                labels::STORAGE_GIB
            };
            match Box::pin(self.evict_for_disk(disk, label, &mut history)).await {
                Ok(true) => {}
                Ok(false) if !history.killed.is_empty() => {}
                Ok(false) => idle_until = Instant::now() + MEASURE_AGAIN,
                Err(error) => {
                    warn!(%error, "cannot limit the storage of tasks; will retry");
                    idle_until = Instant::now() + MEASURE_AGAIN;
                }
            }
        }
    }

    fn fullest_disk(&self) -> Option<Disk> {
        let directories = self.is_local().then(|| self.directories())?;
        directories
            .iter()
            .filter_map(|path| Disk::of(path))
            .min_by_key(|disk| disk.free_bytes)
    }

    /// Deletes the files of the killed tasks that have ended, because their replacements need the space.
    async fn remove_killed(&self, history: &mut History) -> Result<(), RuntimeError> {
        history.killed.retain(|_, at| at.elapsed() < SETTLE);
        let ended = Vec::from_iter(
            history
                .killed
                .keys()
                .copied()
                .filter(|it| self.evictions.has_ended(*it)),
        );
        for task in ended {
            let mut tasks = self.containers_by_task(labels::CONTAINER).await?;
            self.remove_files(task, &tasks.remove(&task).unwrap_or_default())
                .await?;
            history.killed.remove(&task);
        }
        Ok(())
    }

    async fn remove_files(
        &self,
        task: TaskId,
        containers: &[ContainerSummary],
    ) -> Result<(), RuntimeError> {
        for container in containers {
            self.remove(container.id.as_deref().unwrap_or_default())
                .await?;
        }
        self.remove_volumes(task).await
    }

    /// Measures the tasks that have `label`, kills running victims, and removes the files of ended victims. Returns whether there
    /// was a victim.
    async fn evict_for_disk(
        &self,
        disk: Disk,
        label: &str,
        history: &mut History,
    ) -> Result<bool, RuntimeError> {
        let tasks = self.containers_by_task(label).await?;
        let mut measuring = Vec::new();
        for (id, containers) in &tasks {
            // A task between two of its containers has nothing to kill, and still needs its files.
            if self.evictions.has_ended(*id) || containers.iter().any(is_running) {
                measuring
                    .push(async move { (*id, self.storage(*id, containers, disk).await) }.boxed());
            }
        }
        let measured = stream::iter(measuring).buffer_unordered(MEASURED_AT_ONCE);
        let mut storages: BTreeMap<_, _> = measured.collect().await;
        history.sizes.retain(|id, _| storages.contains_key(id));
        for (id, storage) in &mut storages {
            storage.bytes_per_s = history.growth_per_s(*id, storage.bytes_on_disk, &tasks[id]);
        }
        // Measuring takes time, in which space may have become free.
        let Some(disk) = self.fullest_disk().filter(|now| now.device == disk.device) else {
            return Ok(false);
        };
        let victims = victims(disk, &storages, history.killed.is_empty());
        for (task, why) in &victims {
            if storages[task].has_ended {
                self.remove_files(*task, &tasks[task]).await?;
                history.killed.remove(task);
            } else {
                self.evict(*task, &tasks[task], why).await?;
                history.killed.entry(*task).or_insert_with(Instant::now);
            }
        }
        Ok(!victims.is_empty())
    }

    /// Measures a task. What cannot be measured counts as empty, because files and containers come and go meanwhile.
    async fn storage(&self, task: TaskId, containers: &[ContainerSummary], disk: Disk) -> Storage {
        let mut layer_bytes = 0;
        let mut volumes = BTreeSet::new();
        for container in containers {
            let id = container.id.as_deref().unwrap_or_default();
            let found = self
                .engine
                .inspect_container(id, Some(InspectContainerOptions { size: true }))
                .await;
            layer_bytes += found
                .ok()
                .and_then(|it| u64::try_from(it.size_rw?).ok())
                .unwrap_or(0);
            let names = container
                .mounts
                .iter()
                .flatten()
                .filter_map(|mount| mount.name.clone());
            volumes.extend(names.filter(|name| ends_with_task(name, task)));
        }
        let mut volume_bytes = 0;
        for name in volumes {
            volume_bytes += Box::pin(self.measure(&name))
                .await
                .map_or(0, |(bytes, _)| bytes);
        }
        // Volumes are in the first directory, and layers in the last.
        let directories = self.directories();
        let on_disk = |directory: Option<&String>, bytes| {
            let own = directory.and_then(|path| Disk::of(path));
            if own.is_none_or(|it| it.device == disk.device) {
                bytes
            } else {
                0
            }
        };
        Storage {
            bytes: layer_bytes + volume_bytes,
            bytes_on_disk: on_disk(directories.first(), volume_bytes)
                + on_disk(directories.last(), layer_bytes),
            bytes_per_s: 0,
            limit_gib: number(&containers[0], labels::STORAGE_GIB),
            has_ended: self.evictions.has_ended(task),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// The numbers of the victims among tasks that are given as GiB written, limit, and whether they have ended.
    fn evicted(free_gib: u64, may_kill: bool, tasks: &[(u64, Option<u64>, bool)]) -> Vec<usize> {
        let id = |number: usize| TaskId::parse(&format!("{number:032x}")).unwrap();
        let storage = |&(gib, limit_gib, has_ended): &(u64, _, _)| Storage {
            bytes: gib * GIB,
            bytes_on_disk: gib * GIB,
            bytes_per_s: 0,
            limit_gib,
            has_ended,
        };
        let disk = Disk {
            used_bytes: (100 - free_gib) * GIB,
            free_bytes: free_gib * GIB,
            device: 0,
        };
        let found = victims(
            disk,
            &(0..).map(id).zip(tasks.iter().map(storage)).collect(),
            may_kill,
        );
        (0..tasks.len())
            .filter(|number| found.contains_key(&id(*number)))
            .collect()
    }

    #[test]
    fn only_a_task_that_is_about_to_fill_the_disk_is_evicted_early() {
        let is_evicted = |free_mib: u64, mib_per_s: u64| {
            let disk = Disk {
                used_bytes: (4096 - free_mib) << 20,
                free_bytes: free_mib << 20,
                device: 0,
            };
            let storage = Storage {
                bytes: GIB,
                bytes_on_disk: GIB,
                bytes_per_s: mib_per_s << 20,
                limit_gib: None,
                has_ended: false,
            };
            let task = TaskId::parse(&"0".repeat(32)).unwrap();
            !victims(disk, &[(task, storage)].into(), false).is_empty()
        };
        assert!(is_evicted(1500, 500));
        assert!(!is_evicted(1500, 100));
        assert!(!is_evicted(3000, 1000));
    }

    #[test]
    fn the_task_that_fills_the_disk_or_exceeds_its_limit_is_evicted() {
        let running = |gib| (gib, None, false);
        assert_eq!(evicted(11, true, &[running(80)]), [0; 0]);
        assert_eq!(
            evicted(9, true, &[running(6), running(30), running(1)]),
            [1]
        );
        assert_eq!(evicted(9, false, &[running(30)]), [0; 0]);
        assert_eq!(evicted(9, true, &[running(30), (6, None, true)]), [1]);
        assert_eq!(evicted(0, true, &[running(4), (1, None, true)]), [0; 0]);
        assert_eq!(
            evicted(50, false, &[(21, Some(21), false), (22, Some(21), false)]),
            [1]
        );
    }
}
