//! Removes unused images that this agent pulled, by age and under disk pressure. Images that were already there are never removed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;
use tracing::{info, warn};

use super::{Docker, labels};

use super::api::{InspectImageOptions, ListContainersOptionsBuilder, failed, is_status};
use crate::clock;
use crate::config::PullBehavior;
use crate::runtime::{ContainerKey, Runtime as _, RuntimeError};

/// The longest pause between cleanup rounds. A shorter `image-cleanup-age` shortens the pause.
const ROUND_EVERY: Duration = Duration::from_secs(60);
const ROUND_EVERY_LEAST: Duration = Duration::from_secs(1);
/// Under disk pressure an image is kept this long, so that it is not removed between its pull and the creation of its container.
const AGE_UNDER_PRESSURE: Duration = Duration::from_secs(120);
/// How long an image stays reserved for a task of another machine, whose volumes are being moved here.
const RESERVED_FOR_MOVE_MS: i64 = 7 * 86_400_000;

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Record {
    /// The names under which the image was pulled.
    references: BTreeSet<String>,
    /// The image was on this machine before the agent pulled it, so it is never removed.
    is_foreign: bool,
    last_used_ms: i64,
    /// The containers whose successors will use the image, as `TASK/CONTAINER`. The value is the time of the pull, until the task is
    /// seen on this machine.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    reserved_for: BTreeMap<String, Option<i64>>,
}

impl Record {
    /// Ends the reservations of tasks that have left this machine, and those of moves that are over.
    fn release(&mut self, local_tasks: &BTreeSet<String>, is_in_use: bool, now_ms: i64) {
        self.reserved_for.retain(|container, pulled_ms| {
            let task = container.split('/').next().unwrap_or_default();
            if local_tasks.contains(task) {
                *pulled_ms = None;
                return true;
            }
            pulled_ms.is_some_and(|it| !is_in_use && now_ms - it < RESERVED_FOR_MOVE_MS)
        });
    }
}

/// The images that this agent pulled, by id. Kept in `images.json` in the data directory.
pub(super) struct PulledImages {
    path: PathBuf,
    records: Mutex<BTreeMap<String, Record>>,
}

impl PulledImages {
    /// Loads the records. If the file is unreadable, the images that it listed are never removed.
    pub(super) fn load(path: PathBuf) -> Self {
        let records = std::fs::read(&path)
            .ok()
            .and_then(|bytes| serde_json::from_slice(&bytes).ok());
        Self {
            path,
            records: Mutex::new(records.unwrap_or_default()),
        }
    }

    pub(super) fn has(&self, id: &str) -> bool {
        self.records.lock().contains_key(id)
    }

    /// Whether this agent pulled the image under a name that `is_name` accepts.
    pub(super) fn has_as(&self, id: &str, is_name: impl Fn(&str) -> bool) -> bool {
        let records = self.records.lock();
        records
            .get(id)
            .is_some_and(|record| record.references.iter().any(|name| is_name(name)))
    }

    /// Records that a container is about to use the image. `pull` is the pulled reference, and whether the image was new to this machine.
    pub(super) fn note_use(&self, id: &str, pull: Option<(&str, bool)>) {
        let mut records = self.records.lock();
        let is_changed = pull.is_some_and(|(reference, is_new)| {
            let record = records.entry(id.to_owned()).or_insert_with(|| Record {
                is_foreign: !is_new,
                ..Record::default()
            });
            // A concurrent pull for another container may have wrongly recorded the image as foreign.
            record.is_foreign &= !is_new;
            record.references.insert(reference.to_owned())
        });
        if let Some(record) = records.get_mut(id) {
            record.last_used_ms = clock::wall_ms();
        }
        if is_changed {
            self.save(&records);
        }
    }

    /// Keeps the image for the successor of `container`, whose task is stopped only because this machine has the image. The
    /// container's earlier reservation ends.
    pub(super) fn reserve(&self, id: &str, container: &ContainerKey, now_ms: i64) {
        let name = format!("{}/{}", container.task, container.container);
        let mut records = self.records.lock();
        for record in records.values_mut() {
            record.reserved_for.remove(&name);
        }
        if let Some(record) = records.get_mut(id) {
            record.reserved_for.insert(name, Some(now_ms));
        }
        self.save(&records);
    }

    fn save(&self, records: &BTreeMap<String, Record>) {
        let bytes = serde_json::to_vec(records).expect("records are strings and numbers");
        if let Err(error) = quorate_files::write_private(&self.path, &bytes) {
            warn!(%error, path = %self.path.display(), "cannot record pulled images");
        }
    }

    /// Marks the images that are in use or reserved, and returns the others, least recently used first.
    fn unused(
        &self,
        in_use: &BTreeSet<String>,
        local_tasks: &BTreeSet<String>,
        now_ms: i64,
    ) -> Vec<(String, Record)> {
        let mut records = self.records.lock();
        let mut unused = Vec::new();
        for (id, record) in records.iter_mut().filter(|(_, record)| !record.is_foreign) {
            let was_reserved = !record.reserved_for.is_empty();
            record.release(local_tasks, in_use.contains(id), now_ms);
            if in_use.contains(id) || was_reserved {
                record.last_used_ms = now_ms;
            } else {
                unused.push((id.clone(), record.clone()));
            }
        }
        self.save(&records);
        unused.sort_by_key(|(_, record)| record.last_used_ms);
        unused
    }
}

fn is_due(unused_ms: i64, age: Duration, is_disk_full: bool) -> bool {
    let age = if is_disk_full {
        age.min(AGE_UNDER_PRESSURE)
    } else {
        age
    };
    u128::try_from(unused_ms).is_ok_and(|unused_ms| unused_ms >= age.as_millis())
}

impl Docker {
    pub(super) async fn clean_images(&self) -> ! {
        loop {
            sleep(
                self.config
                    .image_cleanup_age
                    .duration()
                    .clamp(ROUND_EVERY_LEAST, ROUND_EVERY),
            )
            .await;
            let has_work = self.config.image_pull_behavior != PullBehavior::PreferCached
                && !self.pulled_images.records.lock().is_empty();
            if has_work && let Err(error) = self.clean_images_once().await {
                warn!(%error, "cannot remove unused images; will retry");
            }
        }
    }

    async fn clean_images_once(&self) -> Result<(), RuntimeError> {
        let options = ListContainersOptionsBuilder::default().all(true).build();
        let containers = self
            .engine
            .list_containers(Some(options))
            .await
            .map_err(failed("list containers"))?;
        let local_tasks = containers
            .iter()
            .filter_map(|one| one.labels.as_ref()?.get(labels::TASK).cloned())
            .collect();
        let in_use = containers
            .into_iter()
            .filter_map(|one| one.image_id)
            .collect();
        let now_ms = clock::wall_ms();
        for (id, record) in self.pulled_images.unused(&in_use, &local_tasks, now_ms) {
            if is_due(
                now_ms - record.last_used_ms,
                self.config.image_cleanup_age.duration(),
                self.is_disk_full(),
            ) {
                self.remove_pulled(&id, &record).await?;
            }
        }
        Ok(())
    }

    async fn remove_pulled(&self, id: &str, record: &Record) -> Result<(), RuntimeError> {
        for reference in &record.references {
            // A tag that has moved names another image now.
            if self
                .engine
                .inspect_image(reference, None::<InspectImageOptions>)
                .await
                .is_ok_and(|found| found.id.as_deref() == Some(id))
            {
                self.remove_image(reference).await?;
            }
        }
        match self
            .engine
            .inspect_image(id, None::<InspectImageOptions>)
            .await
        {
            // Keep an image that someone else has tagged.
            Ok(found)
                if found
                    .repo_tags
                    .as_ref()
                    .is_some_and(|tags| !tags.is_empty()) => {}
            Ok(_) => self.remove_image(id).await?,
            Err(error) if is_status(&error, 404) => {}
            Err(error) => return Err(failed("inspect an image")(error)),
        }
        info!(id, references = ?record.references, "removed an unused image");
        let mut records = self.pulled_images.records.lock();
        records.remove(id);
        self.pulled_images.save(&records);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_pressure_shortens_the_age() {
        let day = Duration::from_secs(86_400);
        assert!(!is_due(3_600_000, day, false) && is_due(86_400_000, day, false));
        assert!(
            is_due(120_000, day, true) && !is_due(119_999, day, true) && !is_due(-1, day, true)
        );
    }

    #[test]
    fn an_image_for_a_successor_is_kept_until_its_task_is_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("images.json");
        let key = |task: u128| ContainerKey {
            task: crate::runtime::TaskId::parse(&format!("{task:032x}")).unwrap(),
            container: "app".to_owned(),
        };
        let images = PulledImages::load(path.clone());
        for (id, task) in [("abandoned", 1), ("next", 1), ("moved", 2)] {
            images.note_use(id, Some((id, true)));
            images.reserve(id, &key(task), 0);
        }
        let images = PulledImages::load(path);
        let unused = |tasks: &[u128], now_ms| {
            let tasks = tasks.iter().map(|it| key(*it).task.to_string()).collect();
            let unused = images.unused(&BTreeSet::new(), &tasks, now_ms);
            BTreeSet::from_iter(unused.into_iter().map(|(id, _)| id))
        };
        let ids = |ids: &[&str]| ids.iter().map(|it| (*it).to_owned()).collect();
        assert_eq!(unused(&[1], 1), ids(&["abandoned"]));
        // The round that ends a reservation still counts as a use.
        assert_eq!(unused(&[1], RESERVED_FOR_MOVE_MS), ids(&["abandoned"]));
        assert_eq!(
            unused(&[], RESERVED_FOR_MOVE_MS),
            ids(&["abandoned", "moved"])
        );
        assert_eq!(
            unused(&[], RESERVED_FOR_MOVE_MS),
            ids(&["abandoned", "moved", "next"])
        );
    }

    #[test]
    fn only_unused_images_that_this_agent_brought_are_candidates() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("images.json");
        let images = PulledImages::load(path.clone());
        for (id, is_new) in [("used", true), ("unused", true), ("foreign", false)] {
            images.note_use(id, Some((id, is_new)));
        }
        images.note_use("local", None);
        let unused =
            PulledImages::load(path).unused(&["used".to_owned()].into(), &BTreeSet::new(), 0);
        assert_eq!(
            unused.iter().map(|(id, _)| id.as_str()).collect::<Vec<_>>(),
            ["unused"]
        );
    }
}
