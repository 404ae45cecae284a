//! Assigns epochs to sticky volumes, and handles copies that are newer than a state restored from backup.
//!
//! An epoch orders the decisions about which copy of a volume is current. Agents store those decisions on disk as marks.

use std::sync::Arc;

use quorate_bugs::{Bug, is_seeded};

use super::Applier;
use crate::command::{Rejection, Reply, VolumeChange};
use crate::ids::ClusterName;
use crate::migrate::ReplayRule;
use crate::restoration::Restoration;
use crate::state::{CopyStatus, Instance, InstanceStatus, StickyVolume};

impl Applier<'_> {
    /// The epoch of an automatic decision. It overrides only the marks that agents have reported.
    pub(super) fn next_epoch(&self, cluster: &ClusterName, name: &str) -> u64 {
        if !self.state.follows(ReplayRule::VolumeEpochs) {
            return 0;
        }
        let marked = self
            .state
            .volume_copies(cluster, name)
            .map(|(_, copy)| copy.marked_epoch());
        marked
            .fold(self.state.decided_epoch(cluster, name), u64::max)
            .saturating_add(1)
    }

    /// The epoch of an operator's decision. It is at least the current time in milliseconds, so it also overrides the marks on
    /// unreachable machines.
    pub(super) fn overriding_epoch(&self, cluster: &ClusterName, name: &str) -> u64 {
        match self.next_epoch(cluster, name) {
            0 => 0,
            next => next.max(self.now.0),
        }
    }

    /// Sets or lifts the fence that marks the current copy as superseded. A copy that is in doubt is not fenced, because lifting
    /// the fence would confirm that copy.
    pub(super) fn fence(
        &mut self,
        VolumeChange { cluster, name, .. }: &VolumeChange,
        is_fenced: bool,
    ) -> Reply {
        let holder = self
            .state
            .volume_holder(cluster, name)
            .filter(|one| one.sticky_volumes[name].is_fenced != is_fenced);
        let is_in_doubt = self.state.volume_doubt(cluster, name).is_some();
        let Some(id) = holder
            .filter(|_| !(is_fenced && is_in_doubt))
            .map(|one| one.id)
        else {
            return Reply::Done;
        };
        let epoch = (!is_in_doubt).then(|| self.next_epoch(cluster, name));
        // After a restore, a task that the state does not know may still be stopping. The job then waits until the agent reports the volume as unused.
        let may_have_unknown_writer = is_fenced
            && self.state.follows(ReplayRule::UnknownWriters)
            && Restoration::row(self.state).is_some()
            && self.state.instance(&id).is_some_and(Instance::stores_marks);
        self.edit_volume(id, name, |volume| {
            volume.is_fenced = is_fenced;
            volume.unconfirmed_stop = volume
                .unconfirmed_stop
                .or(may_have_unknown_writer.then_some(0));
            volume.epoch = epoch.unwrap_or(volume.epoch);
        })
    }

    /// Makes a copy current because the agents' marks show that it was chosen after the backup. It keeps the epoch of that decision.
    pub(super) fn adopt_copy(&mut self, change: &VolumeChange) -> Result<Reply, Rejection> {
        let VolumeChange { cluster, name, .. } = change;
        let found = self
            .state
            .adoptable_copy(cluster, name)
            .zip(self.state.current_copy(cluster, name));
        let ((instance, copy), (holder, replaced)) =
            found.ok_or_else(|| Rejection::VolumeCopyNotFound(name.clone()))?;
        let id = instance.id;
        let volume = StickyVolume {
            has_data: true,
            unconfirmed_stop: instance
                .sticky_volumes
                .get(name)
                .and_then(|it| it.unconfirmed_stop),
            is_restored: true,
            ..StickyVolume::new(self.now, copy.generation, copy.marked_epoch())
        };
        self.edit_instance(holder, |one| {
            one.sticky_volumes.remove(name);
            one.copy_mut(name, replaced).is_retired = true;
        });
        self.end_backoff(change);
        Ok(self.edit_instance(id, |one| {
            one.sticky_volumes.insert(name.clone(), volume);
        }))
    }

    pub(super) fn distrust_volumes(&mut self) -> Reply {
        let affected = self
            .state
            .instances()
            .filter(|one| one.knows_generations() || one.has_volume_data());
        for id in Vec::from_iter(affected.map(|one| one.id)) {
            self.edit_instance(id, |instance| {
                instance.awaits_volume_report =
                    instance.knows_generations() && instance.status != InstanceStatus::Inactive;
                for volume in instance.sticky_volumes.values_mut() {
                    *volume = StickyVolume {
                        is_held: false,
                        is_untouched: false,
                        is_fenced: false,
                        is_restored: true,
                        ..*volume
                    };
                }
                for copy in Arc::make_mut(&mut instance.volume_copies) {
                    copy.is_discarded = copy.is_partial && is_seeded(Bug::WrittenCopyDiscarded);
                    copy.status = match copy.status {
                        _ if copy.is_discarded => CopyStatus::Deleting,
                        CopyStatus::Deleting => CopyStatus::Present,
                        other => other,
                    };
                }
            });
        }
        Reply::Done
    }
}
