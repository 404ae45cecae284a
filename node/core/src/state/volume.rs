//! The stored records of sticky volumes. Each instance records the volumes that are tied to it, and every copy on its disk.
//!
//! A release makes the next task start with an empty volume, which is a copy of the next generation. The old copy stays where it is, and no
//! task uses it again unless an operator chooses it.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use quorate_bugs::{Bug, is_seeded};
use quorate_resources::copy_mark::{self, CopyMark};
use serde::{Deserialize, Serialize};

use super::{Instance, RegisteredDefinition, State, Task};
use crate::documents::Overrides;
use crate::ids::{ClusterName, InstanceId, TaskId};
use crate::migrate::ReplayRule;
use crate::time::Millis;

/// The attribute of an agent that keeps generations apart and reports its copies. Any other has only generation 1.
pub const COPIES_CAPABILITY: &str = "quorate.capability.volume-copies";

/// A sticky volume on the instance that holds its current copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StickyVolume {
    /// When the first task that mounts it was placed.
    pub tied_at: Millis,
    /// Whether a task has run with it.
    pub has_data: bool,
    /// The generation of the current copy.
    #[serde(default = "first_generation", skip_serializing_if = "is_first")]
    pub generation: u64,
    /// The log index at which a task that mounts it became STOPPED without its agent. That task may still run, until the agent reports otherwise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unconfirmed_stop: Option<u64>,
    /// Whether the volume is on hold: no task may start with it, because it is being copied or replaced.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_held: bool,
    /// A restore or a move has filled it, and each task since has failed before it had a container.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_untouched: bool,
    /// The epoch of the newest decision about the current copy; see [`copy_mark`].
    #[serde(default, skip_serializing_if = "is_zero")]
    pub epoch: u64,
    /// The agent is to mark the copy as superseded, because a job is about to replace it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_fenced: bool,
    /// The choice of this copy comes from a restored state, and no operator has confirmed it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_restored: bool,
}

impl StickyVolume {
    /// A volume with which no task has run.
    pub(crate) const fn new(tied_at: Millis, generation: u64, epoch: u64) -> Self {
        Self {
            tied_at,
            has_data: false,
            generation,
            unconfirmed_stop: None,
            is_held: false,
            is_untouched: false,
            epoch,
            is_fenced: false,
            is_restored: false,
        }
    }
}

const fn is_zero(epoch: &u64) -> bool {
    *epoch == 0
}

const fn first_generation() -> u64 {
    1
}

const fn is_first(generation: &u64) -> bool {
    *generation == 1
}

/// A copy of a sticky volume on one instance, current or not.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeCopy {
    /// The volume's name in task definitions.
    pub name: String,
    /// With the name, it identifies the copy on its instance.
    pub generation: u64,
    /// The runtime's name for it; empty until the agent has reported it.
    pub runtime_name: String,
    /// Its size, if the agent can measure it.
    pub bytes: Option<u64>,
    /// When a task that mounts it ended, or a file in it was written, whichever is later.
    pub last_used_at: Option<Millis>,
    /// Whether the copy was released or deleted. The record stays, so that its generation is never reused.
    pub is_retired: bool,
    /// A restore or a move has not finished filling it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_partial: bool,
    /// Whether it is on the disk.
    pub status: CopyStatus,
    /// The epoch in which another copy replaced this copy; 0 if none did.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub superseded_in: u64,
    /// Whether a failed job, rather than an operator, requested the deletion.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_discarded: bool,
    /// The mark on its machine, as last reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mark: Option<CopyMark>,
    /// The `sha256:` digest of the seed whose content the copy still has, unwritten. It is empty for a copy that was created without a seed and
    /// is still empty, and `None` if the copy was written to or its agent cannot tell.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seed: Option<String>,
}

/// Whether a copy is on its instance's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyStatus {
    /// The copy is on the disk.
    Present,
    /// An operator has deleted it, and the agent has not confirmed that yet.
    Deleting,
    /// The copy is not on the disk.
    Gone,
}

/// What an agent reports of the sticky volumes on its machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeReport {
    /// The log index through which the agent knows its assignments.
    pub assignments_index: u64,
    /// The names of the volumes that containers are using.
    pub in_use: BTreeSet<String>,
    /// All copies.
    pub copies: Vec<FoundCopy>,
}

/// A copy as its agent sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundCopy {
    /// See [`VolumeCopy::name`].
    pub name: String,
    /// See [`VolumeCopy::generation`].
    pub generation: u64,
    /// See [`VolumeCopy::runtime_name`].
    pub runtime_name: String,
    /// See [`VolumeCopy::bytes`].
    pub bytes: Option<u64>,
    /// When a file in it was last written.
    pub written_at: Option<Millis>,
    /// The mark that the agent has stored beside the copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mark: Option<CopyMark>,
    /// See [`VolumeCopy::seed`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seed: Option<String>,
}

/// Why no task can start with a sticky volume now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VolumeBlock {
    /// This task writes to the volume, and the new one would too.
    Written(String, TaskId),
    /// This instance has a copy of a generation that the state has never given out, as after the restore of an older backup.
    NewerCopy(String, InstanceId),
    /// See [`StickyVolume::is_held`].
    Held(String),
    /// The copy on this instance is marked as superseded, by a decision that the state does not have.
    Superseded(String, InstanceId),
    /// This instance has not reported its copies since the restore.
    Unreported(String, InstanceId),
    /// The state does not know the volume, and several machines have a copy that could be the newest.
    Ambiguous(String),
}

impl fmt::Display for VolumeBlock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Written(name, task) => write!(
                f,
                "Task {task} has the sticky volume {name}, and no second writer starts until that task is known to have stopped."
            ),
            Self::Superseded(name, instance) => write!(
                f,
                "The copy of the sticky volume {name} on container instance {instance} is marked as replaced by a newer copy. \
                 If the machine with the newer copy is not in quorate volume ls, run quorate join on that machine. \
                 Otherwise restore a backup with quorate volume restore, or choose a copy with quorate volume use."
            ),
            Self::Unreported(name, instance) => write!(
                f,
                "Container instance {instance} has not reported since the control plane was restored, and may have the newest copy of the sticky volume {name}. \
                 Start its agent. After the loss of a site, use `quorate volume recover --all`. If only that machine is gone, run: quorate instance give-up {instance}"
            ),
            Self::Ambiguous(name) => write!(
                f,
                "Several machines have a copy of the sticky volume {name}, and none is known to be the newest. \
                 Compare them with quorate volume ls, and choose one with quorate volume use."
            ),
            Self::Held(name) => write!(
                f,
                "The sticky volume {name} is being backed up, restored or moved."
            ),
            Self::NewerCopy(name, instance) => write!(
                f,
                "Container instance {instance} has a newer copy of the sticky volume {name} than the current one. \
                 Compare them with quorate volume ls, and choose one with quorate volume use."
            ),
        }
    }
}

impl RegisteredDefinition {
    /// Whether a task of this definition must wait while another task writes to the sticky volume.
    #[must_use]
    pub fn writes_alone(&self, volume: &str, overrides: &Overrides) -> bool {
        self.writes_to(volume, overrides)
            && !self
                .spec
                .multi_writer_volumes
                .iter()
                .any(|name| name == volume)
    }

    /// Whether a task of this definition counts as the sticky volume's single writer. A task with a command override does not,
    /// because it is a job that is meant to run next to the writer.
    #[must_use]
    pub fn writes_to(&self, volume: &str, overrides: &Overrides) -> bool {
        let mut read_only = self.features().read_only_volumes.iter();
        !overrides.has_command() && !read_only.any(|name| name == volume)
    }
}

impl VolumeCopy {
    /// Whether it has this name and generation.
    #[must_use]
    pub fn is(&self, name: &str, generation: u64) -> bool {
        self.name == name && self.generation == generation
    }

    /// The epoch of its mark; 0 without a mark.
    #[must_use]
    pub fn marked_epoch(&self) -> u64 {
        self.mark.map_or(0, |mark| mark.epoch)
    }

    /// Whether its agent has marked it as superseded.
    #[must_use]
    pub fn is_marked_superseded(&self) -> bool {
        self.mark.is_some_and(|mark| mark.is_superseded)
    }

    /// Corrects the record by the mark that `instance` has reported.
    fn take_mark(&mut self, mark: Option<CopyMark>, instance: &Instance) {
        self.mark = mark;
        // The agent refuses to discard such a copy.
        if self.is_discarded && instance.stores_marks() && mark.is_none_or(|it| it.is_written) {
            self.status = CopyStatus::Present;
            self.is_discarded = false;
        }
        // After a restore, the job that was filling a copy may have finished long ago.
        let may_be_complete = mark.map_or(instance.awaits_volume_report, |it| !it.is_partial());
        if self.is_partial && may_be_complete {
            self.is_partial = false;
            self.is_retired = false;
        } else if !self.is_retired && !instance.is_current(self) {
            self.is_partial = mark.is_some_and(CopyMark::is_partial);
        }
    }
}

impl Instance {
    /// Whether tasks use this copy of the instance.
    #[must_use]
    pub fn is_current(&self, copy: &VolumeCopy) -> bool {
        self.sticky_volumes
            .get(&copy.name)
            .is_some_and(|it| it.generation == copy.generation)
    }

    /// The record of the volume's current copy, if that is on this instance's disk.
    #[must_use]
    pub fn current_record(&self, name: &str) -> Option<&VolumeCopy> {
        self.volume_copies
            .iter()
            .find(|it| it.name == name && self.is_current(it) && it.status == CopyStatus::Present)
    }

    /// Whether its agent stores and enforces the marks of copies.
    #[must_use]
    pub fn stores_marks(&self) -> bool {
        self.attributes.contains_key(copy_mark::CAPABILITY)
    }

    /// Whether the volume is fenced, and the agent has yet to confirm that it has marked the copy.
    #[must_use]
    pub fn awaits_fence(&self, name: &str) -> bool {
        let fenced = self
            .sticky_volumes
            .get(name)
            .filter(|it| it.is_fenced && self.stores_marks());
        fenced
            .zip(self.current_record(name))
            .is_some_and(|(volume, copy)| {
                copy.marked_epoch() < volume.epoch
                    || !(copy.is_marked_superseded() || is_seeded(Bug::SupersededNotMarked))
            })
    }

    /// Whether it holds a sticky volume or an old copy of one, or may do so.
    #[must_use]
    pub fn has_volume_data(&self) -> bool {
        let is_present = |copy: &VolumeCopy| copy.status == CopyStatus::Present;
        self.awaits_volume_report
            || !self.sticky_volumes.is_empty()
            || self.volume_copies.iter().any(is_present)
    }

    /// Whether its agent keeps the generations of a volume apart.
    #[must_use]
    pub fn knows_generations(&self) -> bool {
        self.attributes.contains_key(COPIES_CAPABILITY)
    }

    /// Whether a task that expects an empty volume `name` would get an old copy here.
    #[must_use]
    pub fn would_reuse_copy(&self, name: &str) -> bool {
        let is_old = |copy: &VolumeCopy| copy.name == name && copy.status != CopyStatus::Gone;
        self.volume_copies.iter().any(is_old) && !self.knows_generations()
    }

    /// The record of a copy, which is added as present if there is none.
    pub(crate) fn copy_mut(&mut self, name: &str, generation: u64) -> &mut VolumeCopy {
        let copies = Arc::make_mut(&mut self.volume_copies);
        let found = copies.iter().position(|copy| copy.is(name, generation));
        let place = found.unwrap_or_else(|| {
            copies.push(VolumeCopy {
                name: name.to_owned(),
                generation,
                runtime_name: String::new(),
                bytes: None,
                last_used_at: None,
                is_retired: false,
                is_partial: false,
                status: CopyStatus::Present,
                superseded_in: 0,
                is_discarded: false,
                mark: None,
                seed: None,
            });
            copies.len() - 1
        });
        &mut copies[place]
    }

    /// A copy of the instance with the report applied, or `None` if the report changes nothing.
    #[must_use]
    pub fn with_volume_report(&self, report: &VolumeReport) -> Option<Self> {
        let mut after = self.clone();
        after.awaits_volume_report = false;
        for (name, volume) in &mut after.sticky_volumes {
            let is_idle = !report.in_use.contains(name);
            let stop = &mut volume.unconfirmed_stop;
            stop.take_if(|index| is_idle && *index <= report.assignments_index);
        }
        for found in &report.copies {
            let copy = after.copy_mut(&found.name, found.generation);
            copy.runtime_name.clone_from(&found.runtime_name);
            copy.bytes = found.bytes;
            copy.seed.clone_from(&found.seed);
            copy.take_mark(found.mark, self);
            copy.last_used_at = copy.last_used_at.max(found.written_at);
            if copy.status == CopyStatus::Gone {
                copy.status = CopyStatus::Present;
            }
        }
        Arc::make_mut(&mut after.volume_copies).retain_mut(|copy| {
            let mut found = report.copies.iter();
            if !found.any(|found| copy.is(&found.name, found.generation)) {
                copy.status = CopyStatus::Gone;
                copy.seed = None;
            }
            copy.is_retired || copy.status != CopyStatus::Gone
        });
        let is_same = !self.awaits_volume_report
            && after.sticky_volumes == self.sticky_volumes
            && after.volume_copies == self.volume_copies;
        (!is_same).then_some(after)
    }
}

impl State {
    /// The instance that a sticky volume is tied to. Costs a walk over the cluster's instances.
    #[must_use]
    pub fn volume_holder(&self, cluster: &ClusterName, volume: &str) -> Option<&Instance> {
        self.instances_in(cluster)
            .find(|one| one.sticky_volumes.contains_key(volume))
    }

    /// The instance and the generation of the copy that tasks use.
    #[must_use]
    pub fn current_copy(&self, cluster: &ClusterName, name: &str) -> Option<(InstanceId, u64)> {
        self.volume_holder(cluster, name)
            .map(|one| (one.id, one.sticky_volumes[name].generation))
    }

    /// A generation number above that of every known copy of the volume.
    #[must_use]
    pub fn unused_generation(&self, cluster: &ClusterName, name: &str) -> u64 {
        let copies = self
            .instances_in(cluster)
            .flat_map(|one| one.volume_copies.iter())
            .filter(|copy| copy.name == name);
        let all = copies.map(|copy| copy.generation).chain(
            self.current_copy(cluster, name)
                .map(|(_, generation)| generation),
        );
        all.max().unwrap_or(0).saturating_add(1)
    }

    /// The names of the sticky volumes that a task mounts.
    #[must_use]
    pub fn sticky_volumes_of(&self, task: &Task) -> &[String] {
        let definition = self.definition_of(task);
        definition.map_or(&[], |one| &one.spec.sticky_volumes)
    }

    /// Whether a volume of the task is on hold: no other task can start with it until this task has stopped and the volume job has proceeded.
    pub(crate) fn has_held_volume(&self, task: &Task) -> bool {
        let volume = |name| self.instance(&task.instance)?.sticky_volumes.get(name);
        self.sticky_volumes_of(task)
            .iter()
            .filter_map(volume)
            .any(|it| it.is_held)
    }

    /// The tasks on an instance that mount a sticky volume and are not STOPPED.
    pub fn tasks_mounting<'a>(
        &'a self,
        instance: &'a Instance,
        name: &'a str,
    ) -> impl Iterator<Item = &'a Task> {
        let mounts_it =
            move |task: &&Task| self.sticky_volumes_of(task).iter().any(|it| it == name);
        self.live_tasks_on(&instance.id).filter(mounts_it)
    }

    /// What keeps a task from starting with a sticky volume on any instance.
    #[must_use]
    pub fn volume_block(
        &self,
        cluster: &ClusterName,
        name: &str,
        is_writer: bool,
    ) -> Option<VolumeBlock> {
        if let Some(doubt) = self.volume_doubt(cluster, name) {
            return Some(doubt);
        }
        let holder = self.volume_holder(cluster, name)?;
        if holder.sticky_volumes[name].is_held && !is_seeded(Bug::MoveWithoutHold) {
            return Some(VolumeBlock::Held(name.to_owned()));
        }
        let writer = self.volume_writer(holder, name).filter(|_| is_writer)?;
        Some(VolumeBlock::Written(name.to_owned(), writer.id))
    }

    /// The task that counts as the volume's single writer. If several tasks qualify, the oldest is returned.
    #[must_use]
    pub fn volume_writer<'a>(&'a self, holder: &'a Instance, name: &'a str) -> Option<&'a Task> {
        self.tasks_mounting(holder, name)
            .filter(|task| {
                let overrides = Overrides::parse(&task.overrides.object()).unwrap_or_default();
                self.definition_of(task)
                    .is_some_and(|one| one.writes_to(name, &overrides))
                    && !super::replica::is_overlooked(task)
            })
            .min_by_key(|task| task.assigned_index)
    }

    /// The generation that a volume gets when it is tied to `instance`.
    pub(crate) fn next_generation(&self, instance: &Instance, name: &str) -> u64 {
        let all = || {
            let instances = self.instances_in(&instance.cluster);
            let copies = instances.flat_map(|one| one.volume_copies.iter());
            copies.filter(|copy| copy.name == name)
        };
        if !instance.knows_generations() {
            return 1;
        }
        // Unless an empty volume was requested, the first task uses the copy that its machine already has.
        let found = self.unclaimed_copies(&instance.cluster, name);
        if let Some((_, copy)) = found.iter().find(|(one, _)| one.id == instance.id) {
            return copy.generation;
        }
        if self.follows(ReplayRule::VolumeEpochs) || all().any(|copy| copy.is_retired) {
            return self.unused_generation(&instance.cluster, name);
        }
        let own = instance.volume_copies.iter().filter(|it| it.name == name);
        own.map(|copy| copy.generation).max().unwrap_or(1)
    }
}
