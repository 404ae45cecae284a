//! Sticky volumes: the first task that mounts one ties it to its instance, until an operator releases it.

use std::collections::BTreeMap;

use super::Applier;
use crate::command::{Change, NewTask, Rejection, Reply};
use crate::ids::{ClusterName, DefinitionId, InstanceId};
use crate::state::{Instance, StickyVolume, Task};

impl Applier<'_> {
    fn sticky_volumes(&self, definition: &DefinitionId) -> &[String] {
        let definition = self.state.definition(definition);
        definition.map_or(&[], |one| &one.spec.sticky_volumes)
    }

    /// Whether another instance holds a volume of the task. `pending` has the instances that earlier tasks of the same command changed.
    pub(super) fn is_tied_elsewhere(
        &self,
        new: &NewTask,
        pending: &BTreeMap<InstanceId, Instance>,
    ) -> bool {
        self.sticky_volumes(&new.definition).iter().any(|name| {
            let holders = pending
                .values()
                .filter(|one| one.sticky_volumes.contains_key(name));
            let mut holders = holders.chain(self.state.volume_holder(&new.cluster, name));
            holders.any(|holder| holder.id != new.instance)
        })
    }

    pub(super) fn tie_volumes(&self, instance: &mut Instance, new: &NewTask) {
        for name in self.sticky_volumes(&new.definition) {
            let volume = StickyVolume {
                tied_at: self.now,
                has_data: false,
            };
            instance
                .sticky_volumes
                .entry(name.clone())
                .or_insert(volume);
        }
    }

    /// The task runs, so its volumes exist. From now on an agent that does not find one must not create it.
    pub(super) fn confirm_volumes(&mut self, task: &Task) {
        let names = self.sticky_volumes(&task.definition);
        let Some(instance) = self
            .state
            .instance(&task.instance)
            .filter(|_| !names.is_empty())
        else {
            return;
        };
        let mut instance = instance.clone();
        for (name, volume) in &mut instance.sticky_volumes {
            volume.has_data |= names.contains(name);
        }
        self.put_instance(instance);
    }

    pub(super) fn release_volume(
        &mut self,
        cluster: &ClusterName,
        name: &str,
    ) -> Result<Reply, Rejection> {
        let holder = self.state.volume_holder(cluster, name);
        let mut instance = holder
            .ok_or_else(|| Rejection::VolumeNotTied(name.to_owned()))?
            .clone();
        let mounts_it = |task: &&Task| {
            self.sticky_volumes(&task.definition)
                .iter()
                .any(|one| one == name)
        };
        if let Some(task) = self.state.live_tasks_on(&instance.id).find(mounts_it) {
            return Err(Rejection::VolumeInUse {
                name: name.to_owned(),
                task: task.id,
            });
        }
        let id = instance.id;
        instance.sticky_volumes.remove(name);
        instance.change_count += 1;
        self.put_instance(instance);
        self.touch(Change::Instance(id));
        self.stir_followers(cluster);
        Ok(Reply::Instances(vec![id]))
    }
}
