//! Simulates the agent's steps of volume jobs. The steps have no safety checks, so the control plane alone must prevent lost writes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_agent::VolumeRunner;
use quorate_agent::runtime::ListedState;
use quorate_proto::agent::volume_step::Action;
use quorate_proto::agent::{SavedVolume, VolumeStep, VolumeStepReport};
use quorate_resources::copy_mark::CopyMark;
use rand::RngExt as _;
use tokio::time::Instant;

use super::Machine;

/// One copy of a sticky volume.
#[derive(Clone, Default)]
pub(super) struct DiskCopy {
    /// The number of container runs, on any machine, whose writes this copy contains.
    pub(super) writes: u64,
    /// Whether a container has mounted this copy.
    pub(super) was_mounted: bool,
    pub(super) mark: Option<CopyMark>,
    /// The job that created it.
    job: String,
}

impl Machine {
    /// Creates the volume job runner for one incarnation of the agent.
    #[must_use]
    pub fn volume_runner(&self) -> VolumeRunner {
        let (machine, begun) = (self.clone(), Mutex::new(BTreeMap::new()));
        Arc::new(move |steps| {
            let report = |step: &VolumeStep| {
                let (ends_at, report) = begun
                    .lock()
                    .entry((step.job.clone(), step.number))
                    .or_insert_with(|| machine.do_step(step))
                    .clone();
                VolumeStepReport {
                    has_ended: Instant::now() >= ends_at,
                    ..report
                }
            };
            steps.iter().map(report).collect()
        })
    }

    /// Executes a step, and returns its end time and report. The `tree` of a saved volume is simply the copy's number of writes.
    fn do_step(&self, step: &VolumeStep) -> (Instant, VolumeStepReport) {
        let (mut inner, volume) = (self.inner.lock(), &step.volumes[0]);
        let (key, mut report) = (
            (volume.name.clone(), volume.generation),
            VolumeStepReport {
                job: step.job.clone(),
                number: step.number,
                ..VolumeStepReport::default()
            },
        );
        match step.action() {
            _ if inner.rng.random_ratio(1, 25) => report.error = "the disk has failed".to_owned(),
            Action::Copy | Action::BackUpStopped => {
                let running = inner
                    .containers
                    .values()
                    .filter(|it| {
                        !it.tag.sticky_volumes.is_empty()
                            && !matches!(it.state, ListedState::Exited(_))
                    })
                    .count();
                let whole = inner
                    .volumes
                    .get(&key)
                    .map_or(0, |held| held.writes.saturating_sub(running as u64));
                report.saved.push(SavedVolume {
                    tree: whole.to_string(),
                    ..SavedVolume::default()
                });
            }
            // A real agent records a finished load, and does not repeat it.
            Action::Load => {
                let new = DiskCopy {
                    mark: Some(CopyMark::default()),
                    job: step.job.clone(),
                    ..DiskCopy::default()
                };
                let held = inner.volumes.entry(key).or_insert(new);
                if held.job == step.job {
                    held.writes = volume.tree.parse().unwrap_or(0).max(held.writes);
                } else {
                    report.error = "that generation exists already on this machine".to_owned();
                }
            }
            _ => {}
        }
        (
            Instant::now() + Duration::from_millis(inner.rng.random_range(0..2500)),
            report,
        )
    }

    /// Returns the number of writes made on this machine, and the number of writes that the given copy contains.
    #[must_use]
    pub fn writes(&self, name: &str, generation: u64) -> (u64, u64) {
        let inner = self.inner.lock();
        (
            inner.writers,
            inner
                .volumes
                .get(&(name.to_owned(), generation))
                .map_or(0, |it| it.writes),
        )
    }

    /// The highest number of writes that any copy on this machine contains.
    #[must_use]
    pub fn most_writes(&self) -> u64 {
        self.inner
            .lock()
            .volumes
            .values()
            .map(|it| it.writes)
            .max()
            .unwrap_or(0)
    }

    /// Whether the copy with the most writes is marked as superseded, as it is in the last step of a move.
    #[must_use]
    pub fn is_fenced(&self) -> bool {
        let inner = self.inner.lock();
        let newest = inner
            .volumes
            .values()
            .filter(|it| it.was_mounted)
            .max_by_key(|it| it.writes);
        newest
            .and_then(|it| it.mark)
            .is_some_and(|it| it.is_superseded)
    }

    /// Whether a copy was deleted after a container had mounted it.
    #[must_use]
    pub fn has_deleted_writes(&self) -> bool {
        self.inner.lock().has_deleted_writes
    }
}
