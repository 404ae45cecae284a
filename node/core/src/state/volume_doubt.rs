//! Compares the state's choice of a sticky volume's copy with the marks that agents report. The two differ after the restore of an older state.

use std::collections::BTreeSet;

use super::{CopyStatus, Instance, InstanceStatus, State, VolumeBlock, VolumeCopy};
use crate::ids::ClusterName;
use crate::migrate::ReplayRule;
use crate::restoration::Restoration;

/// A copy, and the instance that has it.
type Located<'a> = (&'a Instance, &'a VolumeCopy);

fn is_usable((instance, copy): &Located<'_>) -> bool {
    instance.status != InstanceStatus::Inactive
        && copy.status == CopyStatus::Present
        && !copy.is_partial
}

/// Orders copies from the oldest to the newest.
fn recency((_, copy): &Located<'_>) -> (u64, u64) {
    (copy.marked_epoch(), copy.generation)
}

impl State {
    /// Every recorded copy of a volume.
    pub fn volume_copies<'a>(
        &'a self,
        cluster: &'a ClusterName,
        name: &'a str,
    ) -> impl Iterator<Item = Located<'a>> {
        let copies = self
            .instances_in(cluster)
            .flat_map(|one| one.volume_copies.iter().map(move |it| (one, it)));
        copies.filter(move |(_, copy)| copy.name == name)
    }

    /// The epoch of the newest decision about a volume that the state has.
    pub(crate) fn decided_epoch(&self, cluster: &ClusterName, name: &str) -> u64 {
        let current = self
            .volume_holder(cluster, name)
            .map(|one| one.sticky_volumes[name].epoch);
        let superseded = self
            .volume_copies(cluster, name)
            .map(|(_, copy)| copy.superseded_in);
        superseded.chain(current).max().unwrap_or(0)
    }

    /// The copies that were current after the state's newest decision. A copy without an epoch is judged by its generation.
    pub fn newer_copies<'a>(
        &'a self,
        cluster: &'a ClusterName,
        name: &'a str,
    ) -> impl Iterator<Item = Located<'a>> {
        let all = move || self.volume_copies(cluster, name);
        // Instances that share an engine all report a partial copy.
        let partial = BTreeSet::from_iter(
            all()
                .filter(|(_, copy)| copy.is_partial)
                .map(|(_, copy)| copy.generation),
        );
        let retired = all().filter(|(_, copy)| copy.is_retired && !copy.is_partial);
        let holder = self.volume_holder(cluster, name);
        let current = holder.map(|one| one.sticky_volumes[name].generation);
        let known_generation = retired.map(|(_, copy)| copy.generation).max().max(current);
        let marked_epoch = holder
            .and_then(|one| one.current_record(name))
            .map_or(0, VolumeCopy::marked_epoch);
        let known_epoch = self.decided_epoch(cluster, name).max(marked_epoch);
        all().filter(move |(_, copy)| {
            known_generation.is_some_and(|known| match copy.marked_epoch() {
                0 => copy.generation > known && !partial.contains(&copy.generation),
                epoch => epoch > known_epoch,
            })
        })
    }

    /// Whether `copy` looks like the current copy, whose holder is gone. That is the case on a machine that has joined again as a new instance.
    #[must_use]
    pub fn may_be_rejoined_copy(&self, instance: &Instance, copy: &VolumeCopy) -> bool {
        let holder = self.volume_holder(&instance.cluster, &copy.name);
        instance.connected
            && is_usable(&(instance, copy))
            && !copy.is_retired
            && !copy.is_marked_superseded()
            && holder.is_some_and(|it| !it.connected && it.is_current(copy))
    }

    /// Advice on keeping the data of a machine that joined again as a new instance. It starts with a space, or is empty if no
    /// instance has such a copy.
    #[must_use]
    pub fn rejoin_advice(&self, cluster: &ClusterName, name: &str) -> String {
        let found = self
            .volume_copies(cluster, name)
            .find(|(instance, copy)| self.may_be_rejoined_copy(instance, copy));
        found.map_or_else(String::new, |(instance, copy)| format!(
            " If the machine has joined again as {id}, it still has the data. To keep that data, run `quorate volume use {name} --cluster {cluster} --instance {id} --generation {} --force`.",
            copy.generation, id = instance.id))
    }

    /// The newest copies of a volume that the state has neither tied nor released. Instances that share an engine each report that copy.
    #[must_use]
    pub fn unclaimed_copies<'a>(
        &'a self,
        cluster: &'a ClusterName,
        name: &'a str,
    ) -> Vec<Located<'a>> {
        let all = || self.volume_copies(cluster, name);
        // The deletion of an old copy retires that copy too, and does not ask for an empty volume.
        let newest = all()
            .filter(|it| is_usable(it) || it.1.is_retired && !it.1.is_partial)
            .map(|it| recency(&it))
            .max();
        let copies = Vec::from_iter(all().filter(|it| Some(recency(it)) == newest));
        let is_released =
            copies.iter().any(|(_, copy)| copy.is_retired) || self.decided_epoch(cluster, name) > 0;
        if !self.follows(ReplayRule::VolumeEpochs)
            || is_released
            || self.volume_holder(cluster, name).is_some()
        {
            return Vec::new();
        }
        copies.into_iter().filter(is_usable).collect()
    }

    fn unreported_instance(&self, cluster: &ClusterName) -> Option<&Instance> {
        Restoration::row(self)?;
        self.instances_in(cluster)
            .find(|one| one.awaits_volume_report)
    }

    /// Why the copy that the next task would get is not known to be the newest.
    #[must_use]
    pub fn volume_doubt(&self, cluster: &ClusterName, name: &str) -> Option<VolumeBlock> {
        if let Some((instance, _)) = self.newer_copies(cluster, name).max_by_key(recency) {
            return Some(VolumeBlock::NewerCopy(name.to_owned(), instance.id));
        }
        let unreported = || {
            self.unreported_instance(cluster)
                .map(|one| VolumeBlock::Unreported(name.to_owned(), one.id))
        };
        let Some(holder) = self.volume_holder(cluster, name) else {
            return unreported().or_else(|| self.unclaimed_doubt(cluster, name));
        };
        let volume = &holder.sticky_volumes[name];
        let is_superseded =
            |copy: &VolumeCopy| copy.is_marked_superseded() && copy.marked_epoch() >= volume.epoch;
        if !volume.is_fenced && holder.current_record(name).is_some_and(is_superseded) {
            return Some(VolumeBlock::Superseded(name.to_owned(), holder.id));
        }
        volume.is_restored.then(unreported)?
    }

    fn unclaimed_doubt(&self, cluster: &ClusterName, name: &str) -> Option<VolumeBlock> {
        let copies = self.unclaimed_copies(cluster, name);
        let (first, copy) = copies.first()?;
        if copy.is_marked_superseded() {
            return Some(VolumeBlock::Superseded(name.to_owned(), first.id));
        }
        copies
            .iter()
            .any(|(other, _)| other.hostname != first.hostname)
            .then(|| VolumeBlock::Ambiguous(name.to_owned()))
    }

    /// The copy that replaced the restored state's current copy, if the marks leave no doubt and no task may still use the replaced copy.
    #[must_use]
    pub fn adoptable_copy<'a>(
        &'a self,
        cluster: &'a ClusterName,
        name: &'a str,
    ) -> Option<Located<'a>> {
        let holder = self.volume_holder(cluster, name)?;
        let volume = &holder.sticky_volumes[name];
        let is_replaced = volume.is_restored
            && holder
                .current_record(name)
                .is_none_or(VolumeCopy::is_marked_superseded);
        let is_idle = !volume.is_held && self.tasks_mounting(holder, name).next().is_none();
        if !is_replaced || !is_idle || self.unreported_instance(cluster).is_some() {
            return None;
        }
        let newest = self
            .newer_copies(cluster, name)
            .max_by_key(|it| (recency(it), it.0.is_reporting()))?;
        let is_current = newest.1.marked_epoch() > 0 && !newest.1.is_marked_superseded();
        // A task with the newer copy on the same machine keeps the agent from confirming a stop. The adopted copy then waits for that confirmation.
        let has_no_other_writer = volume.unconfirmed_stop.is_none() || newest.0.id == holder.id;
        (is_current && has_no_other_writer && is_usable(&newest) && newest.0.is_reporting())
            .then_some(newest)
    }

    /// Whether, after a restore, this copy may be the newest while no task is allowed to start with it.
    /// Its agent then keeps a running task that the restored state does not know.
    #[must_use]
    pub fn is_undecided(&self, instance: &Instance, copy: &VolumeCopy) -> bool {
        let cluster = &instance.cluster;
        Restoration::row(self).is_some()
            && copy.status != CopyStatus::Gone
            && !copy.is_partial
            && !copy.is_marked_superseded()
            && (self.volume_doubt(cluster, &copy.name).is_some()
                || !self.unclaimed_copies(cluster, &copy.name).is_empty())
    }
}
