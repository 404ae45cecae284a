//! Kills tasks to protect the machine. `disk_pressure` and `memory_pressure` choose those tasks.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::atomic::AtomicBool;

use parking_lot::Mutex;
use quorate_resources::reason::StoppedReason;
use tracing::warn;

use super::api::{
    ContainerSummary, ContainerSummaryStateEnum, ListContainersOptionsBuilder, failed,
};
use super::{Docker, labels};
use crate::runtime::{Runtime as _, RuntimeError, StopSignal, TaskId};

#[derive(Default)]
pub(super) struct Evictions {
    /// Whether the disk is fuller than `image-cleanup-disk-percent`.
    pub(super) is_disk_full: AtomicBool,
    /// This agent's tasks, each with whether it has ended. Other agents may use the same engine.
    tasks: Mutex<BTreeMap<TaskId, bool>>,
    /// Why the agent has killed a container, by the container's id.
    reasons: Mutex<BTreeMap<String, String>>,
}

impl Evictions {
    pub(super) fn note_listing(&self, listed: &BTreeSet<TaskId>) {
        let mut tasks = self.tasks.lock();
        *tasks = listed
            .iter()
            .map(|id| (*id, tasks.get(id) == Some(&true)))
            .collect();
    }

    pub(super) fn note_end(&self, task: TaskId) {
        self.tasks.lock().insert(task, true);
    }

    pub(super) fn has_ended(&self, task: TaskId) -> bool {
        self.tasks.lock().get(&task) == Some(&true)
    }

    pub(super) fn take_reason(&self, container: &str) -> Option<String> {
        self.reasons.lock().remove(container)
    }
}

pub(super) fn is_running(container: &ContainerSummary) -> bool {
    container.state == Some(ContainerSummaryStateEnum::RUNNING)
}

/// The number in a container's label.
pub(super) fn number(container: &ContainerSummary, label: &str) -> Option<u64> {
    container.labels.as_ref()?.get(label)?.parse().ok()
}

impl Docker {
    /// The containers that have this label, of all agents' tasks.
    pub(super) async fn containers_by_task(
        &self,
        label: &str,
    ) -> Result<BTreeMap<TaskId, Vec<ContainerSummary>>, RuntimeError> {
        let filters = HashMap::from([("label", vec![label])]);
        let options = ListContainersOptionsBuilder::default()
            .all(true)
            .filters(&filters)
            .build();
        let mut tasks = BTreeMap::<_, Vec<_>>::new();
        for container in self
            .corrected_list(options)
            .await
            .map_err(failed("list containers"))?
        {
            if let Some(tag) = container.labels.as_ref().and_then(labels::tag) {
                tasks.entry(tag.key.task).or_default().push(container);
            }
        }
        Ok(tasks)
    }

    /// Kills the task's running containers, unless the task is another agent's.
    pub(super) async fn evict(
        &self,
        task: TaskId,
        containers: &[ContainerSummary],
        why: &str,
    ) -> Result<(), RuntimeError> {
        if !self.evictions.tasks.lock().contains_key(&task) {
            return Ok(());
        }
        warn!(%task, why, "evicting the task");
        let running = Vec::from_iter(
            containers
                .iter()
                .filter(|it| is_running(it))
                .filter_map(|it| it.id.as_ref()),
        );
        let reasons = running
            .iter()
            .map(|&id| (id.clone(), format!("{} {why}", StoppedReason::Evicted)));
        self.evictions.reasons.lock().extend(reasons);
        // Docker is slow on a machine under pressure. The kernel has this file with cgroup v2, and Docker's signal covers the rest.
        if let Some(driver) = self.cgroups {
            let _ = std::fs::write(driver.memory_directory(Some(task)).join("cgroup.kill"), "1");
        }
        for id in running {
            self.signal(id, StopSignal::Kill).await?;
        }
        Ok(())
    }
}
