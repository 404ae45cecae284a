//! Keeps memory and processes for the machine itself, and decides which task the kernel kills when memory runs out.

use std::io;

use super::Docker;
use super::task_cgroup::{Driver, Limits};
use crate::machine::host;
use crate::runtime::ContainerSpec;

/// The share of the kernel's processes that all tasks together, and one task, may have.
const ALL_TASKS_PERCENT: u64 = 80;
const ONE_TASK_PERCENT: u64 = 25;
/// The range of CPU shares that the kernel accepts.
const SHARES: (u64, u64) = (2, 262_144);
/// The kernel's score of a process that uses all of the memory.
const SCORE_MAX: u64 = 1000;

/// The number of processes and threads that the kernel allows, or 0 if that is unknown.
fn machine_processes() -> u64 {
    let read = |name| {
        std::fs::read_to_string(format!("/proc/sys/kernel/{name}"))
            .ok()?
            .trim()
            .parse::<u64>()
            .ok()
    };
    ["pid_max", "threads-max"]
        .into_iter()
        .filter_map(read)
        .min()
        .unwrap_or(0)
}

/// The container's `oom_score_adj`. The kernel adds it to the thousandths of all tasks' memory that a process uses, and kills the
/// process with the highest sum. Subtracting the reservation makes that the process which is furthest above its reservation. A task
/// with a sticky volume gets a lead of half that memory, so that it goes last unless it is the cause.
fn oom_score(reserved_mib: u64, all_tasks_mib: u64, has_sticky_volume: bool) -> u64 {
    let start = if has_sticky_volume {
        SCORE_MAX / 2
    } else {
        SCORE_MAX
    };
    let reserved = reserved_mib.saturating_mul(SCORE_MAX) / all_tasks_mib.max(1);
    start.saturating_sub(reserved).max(1)
}

impl Docker {
    /// The memory that all tasks together may use.
    pub(super) fn all_tasks_mib(&self) -> u64 {
        self.machine_mib()
            .saturating_sub(host::reserved_mib(&self.config, self.machine_mib()))
    }

    fn machine_mib(&self) -> u64 {
        u64::try_from(self.info.mem_total.unwrap_or(0)).unwrap_or(0) >> 20
    }

    pub(super) fn oom_score(&self, spec: &ContainerSpec) -> Option<i64> {
        let stated = [
            spec.memory_reservation_mib,
            spec.memory_mib,
            spec.task.memory_mib,
        ];
        let reserved_mib = stated.into_iter().find(|mib| *mib > 0).unwrap_or(0);
        let has_sticky_volume = spec
            .task
            .options
            .volumes
            .iter()
            .any(crate::runtime::options::Volume::is_sticky);
        oom_score(reserved_mib, self.all_tasks_mib(), has_sticky_volume)
            .try_into()
            .ok()
    }

    /// The limit on one task's processes, or 0 for none.
    pub(super) fn task_processes(&self) -> u64 {
        match self.config.task_processes {
            _ if self.info.pids_limit == Some(false) => 0,
            Some(limit) => limit.into(),
            None => machine_processes() * ONE_TASK_PERCENT / 100,
        }
    }

    /// Creates the task's cgroup, if cgroups are available, and returns its name. Idempotent.
    pub(super) async fn create_cgroup(&self, spec: &ContainerSpec) -> io::Result<Option<String>> {
        let Some(driver) = self.cgroups else {
            return Ok(None);
        };
        self.limit_all_tasks(driver).await;
        let (task, setup) = (spec.tag.key.task, &spec.task);
        let shares = if setup.cpu_units > 0 {
            setup.cpu_units
        } else {
            setup.container_cpu_units
        };
        let limits = Limits {
            memory_mib: setup.memory_mib,
            reserved_mib: setup.memory_mib.max(setup.container_memory_mib),
            denies_swap: setup.memory_mib > 0 && !setup.uses_swap,
            cpu_units: setup.cpu_units,
            cpu_shares: shares.clamp(SHARES.0, SHARES.1),
            processes: self.task_processes(),
        };
        self.task_files.create_directory(task)?;
        driver
            .create(Some(task), limits.supported_by(&self.info))
            .await?;
        Ok(Some(driver.parent(task)))
    }

    /// Limits the parent of all tasks, once. A failure does not keep tasks from starting, and becomes a warning.
    async fn limit_all_tasks(&self, driver: Driver) {
        let limit = async || {
            let limits = Limits {
                memory_mib: self.all_tasks_mib(),
                processes: machine_processes() * ALL_TASKS_PERCENT / 100,
                ..Limits::default()
            };
            driver
                .create(None, limits.supported_by(&self.info))
                .await
                .err()
                .map(|error| error.to_string())
        };
        self.reserve_error.get_or_init(limit).await;
    }

    /// Names a limit that this machine cannot apply.
    pub(super) fn limit_warning(&self) -> Option<String> {
        let controllers = [
            (self.info.memory_limit, "memory"),
            (self.info.cpu_cfs_quota, "cpu"),
            (self.info.pids_limit, "pids"),
        ];
        if let Some((_, name)) = controllers.iter().find(|(has, _)| *has == Some(false)) {
            return Some(format!(
                "Docker has no {name} cgroup controller, so one task can exhaust that resource for all. Enable the controller on the kernel's command line"
            ));
        }
        let error = self.reserve_error.get()?.as_ref()?;
        Some(format!(
            "Memory and processes cannot be kept for the machine: {error}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_task_furthest_above_its_reservation_is_killed_first() {
        // The machine has 1000 MiB, so that a process's own score equals its usage.
        let score = |used, reserved, is_sticky| used + oom_score(reserved, 1000, is_sticky);
        assert!(score(150, 50, false) > score(600, 600, false));
        assert!(score(10, 50, false) > score(400, 50, true));
        assert!(score(800, 50, true) > score(50, 50, false));
        assert_eq!(oom_score(u64::MAX, 0, true), 1);
    }
}
