//! Kills the task that is furthest above its reservation, just before the tasks together run out of memory.
//!
//! The kernel's own choice compares single processes, so it would spare a task that has many small processes.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use tokio::time::sleep;
use tracing::warn;

use super::eviction::{is_running, number};
use super::task_cgroup::Driver;
use super::{Docker, labels};
use crate::machine::host::meminfo_bytes;
use crate::runtime::{RuntimeError, TaskId};

const CHECK_EVERY: Duration = Duration::from_millis(500);
/// The time for a killed task to give up its memory, before another task is chosen.
const SETTLE: Duration = Duration::from_secs(2);
/// With less available memory, the kernel drops the code of running programs from its cache, and the machine all but stops.
const AVAILABLE_MIN_MIB: u64 = 100;

struct Usage {
    used_mib: u64,
    reserved_mib: u64,
    has_sticky_volume: bool,
}

/// The part of a cgroup's usage that the kernel cannot take back, by its `memory.stat` of cgroup v1 or v2. That includes the kernel's
/// own memory for the processes, such as stacks and pipes.
fn unreclaimable_mib(usage_bytes: u64, stat: &str) -> u64 {
    let bytes = |name: &str| {
        stat.lines()
            .find_map(|line| line.strip_prefix(name)?.parse::<u64>().ok())
    };
    let of = |v1, v2| bytes(v1).or_else(|| bytes(v2)).unwrap_or(0);
    let anonymous = of("total_rss ", "anon ");
    let kernel = usage_bytes.saturating_sub(anonymous + of("total_cache ", "file "));
    // cgroup v1 does not say how much of the kernel's memory is a cache of file names.
    let kernel = bytes("slab_reclaimable ")
        .map_or(kernel.min(anonymous / 4), |it| kernel.saturating_sub(it));
    (anonymous + of("total_shmem ", "shmem ") + kernel) >> 20
}

fn used_mib(cgroup: &Path) -> u64 {
    let read = |name| std::fs::read_to_string(cgroup.join(name));
    let usage = read("memory.current").or_else(|_| read("memory.usage_in_bytes"));
    let usage_bytes = usage.unwrap_or_default().trim().parse().unwrap_or(0);
    unreclaimable_mib(usage_bytes, &read("memory.stat").unwrap_or_default())
}

/// The machine can run short before the tasks reach their limit, if its other programs need more than the reserve.
fn is_machine_short(meminfo: &str) -> bool {
    let swap_bytes = meminfo_bytes(meminfo, "SwapFree:").unwrap_or(0);
    let available = meminfo_bytes(meminfo, "MemAvailable:");
    available.is_some_and(|bytes| bytes + swap_bytes < AVAILABLE_MIN_MIB << 20)
}

/// Whether the tasks have left too little of their memory for the code of their programs.
fn are_tasks_short(used_mib: u64, all_tasks_mib: u64) -> bool {
    let headroom_mib = (all_tasks_mib / 50).max(AVAILABLE_MIN_MIB.min(all_tasks_mib / 10));
    used_mib + headroom_mib > all_tasks_mib
}

/// Chooses among the tasks that exceed their reservation by more than `margin_mib`.
///
/// A task with a sticky volume gets a lead of half of all tasks' memory, so that it goes last unless it is the cause.
fn victim(tasks: &BTreeMap<TaskId, Usage>, all_tasks_mib: u64, margin_mib: u64) -> Option<TaskId> {
    let above = tasks
        .iter()
        .filter(|(_, task)| task.used_mib > task.reserved_mib + margin_mib);
    let score = |task: &Usage| {
        task.used_mib - task.reserved_mib
            + if task.has_sticky_volume {
                0
            } else {
                all_tasks_mib / 2
            }
    };
    above.max_by_key(|(_, task)| score(task)).map(|(id, _)| *id)
}

impl Docker {
    pub(super) async fn relieve_memory(&self) -> ! {
        let Some(driver) = self.cgroups else {
            match std::future::pending::<!>().await {}
        };
        loop {
            sleep(CHECK_EVERY).await;
            if self.eviction_margin_mib(driver).is_some() {
                if let Err(error) = Box::pin(self.evict_for_memory(driver)).await {
                    warn!(%error, "cannot free memory; will retry");
                }
                sleep(SETTLE).await;
            }
        }
    }

    /// How far above its reservation a task must be to be killed now. `None` if there is enough memory.
    fn eviction_margin_mib(&self, driver: Driver) -> Option<u64> {
        if are_tasks_short(
            used_mib(&driver.memory_directory(None)),
            self.all_tasks_mib(),
        ) {
            return Some(0);
        }
        // Another program may be the cause, and then the deaths of small tasks would not help.
        let meminfo = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
        is_machine_short(&meminfo).then_some(AVAILABLE_MIN_MIB)
    }

    async fn evict_for_memory(&self, driver: Driver) -> Result<(), RuntimeError> {
        let tasks = self.containers_by_task(labels::RESERVED_MIB).await?;
        let mut usages = BTreeMap::new();
        for (id, containers) in tasks.iter().filter(|(_, all)| all.iter().any(is_running)) {
            let mut tags = containers
                .iter()
                .filter_map(|it| labels::tag(it.labels.as_ref()?));
            let usage = Usage {
                used_mib: used_mib(&driver.memory_directory(Some(*id))),
                reserved_mib: number(&containers[0], labels::RESERVED_MIB).unwrap_or(0),
                has_sticky_volume: tags.any(|tag| !tag.sticky_volumes.is_empty()),
            };
            usages.insert(*id, usage);
        }
        // The kernel may have killed a task meanwhile.
        let margin_mib = self.eviction_margin_mib(driver);
        let Some(id) = margin_mib.and_then(|it| victim(&usages, self.all_tasks_mib(), it)) else {
            return Ok(());
        };
        let Usage {
            used_mib,
            reserved_mib,
            ..
        } = usages[&id];
        let why = format!(
            "The machine ran out of memory. This task used {used_mib} MiB, and had reserved {reserved_mib} MiB."
        );
        self.evict(id, &tasks[&id], &why).await
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn the_task_furthest_above_its_reservation_goes_first_and_a_sticky_task_last() {
        let id = |number: usize| TaskId::parse(&format!("{number:032x}")).unwrap();
        let chosen = |tasks: [(u64, u64, bool); 2]| {
            let usages = tasks.map(|(used_mib, reserved_mib, has_sticky_volume)| Usage {
                used_mib,
                reserved_mib,
                has_sticky_volume,
            });
            victim(&(0..).map(id).zip(usages).collect(), 1000, 5)
        };
        assert_eq!(chosen([(600, 550, false), (300, 100, false)]), Some(id(1)));
        assert_eq!(chosen([(450, 0, true), (20, 10, false)]), Some(id(1)));
        assert_eq!(chosen([(850, 0, true), (20, 10, false)]), Some(id(0)));
        assert_eq!(chosen([(450, 450, false), (450, 450, false)]), None);
        assert_eq!(chosen([(450, 450, false), (5, 0, false)]), None);
    }

    #[test]
    fn the_tasks_keep_headroom_on_small_and_large_machines() {
        for (all, most) in [(500, 450), (3_000, 2_900), (100_000, 98_000)] {
            assert!(!are_tasks_short(most, all) && are_tasks_short(most + 1, all));
        }
    }

    #[test]
    fn the_machine_is_short_once_memory_and_swap_are_nearly_used_up() {
        let is_short = |available: u64, swap: u64| {
            is_machine_short(&format!(
                "MemAvailable: {available} kB\nSwapFree: {swap} kB\n"
            ))
        };
        assert!(is_short(90_000, 0));
        assert!(!is_short(110_000, 0) && !is_short(90_000, 20_000) && !is_machine_short(""));
    }

    #[test]
    fn the_kernels_memory_counts_and_its_caches_do_not() {
        let used = |usage_mib: u64, stat: &[(&str, u64)]| {
            let lines = stat
                .iter()
                .map(|(name, mib)| format!("{name} {}", mib << 20));
            unreclaimable_mib(usage_mib << 20, &Vec::from_iter(lines).join("\n"))
        };
        let v2 = [
            ("anon", 40),
            ("file", 30),
            ("shmem", 2),
            ("slab_reclaimable", 25),
        ];
        assert_eq!(used(100, &v2), 47);
        let v1 = [
            ("shmem", 0),
            ("total_cache", 30),
            ("total_rss", 40),
            ("total_shmem", 2),
        ];
        assert_eq!([used(75, &v1), used(100, &v1)], [47, 52]);
    }
}
