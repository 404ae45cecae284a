//! Operators' changes to instances: custom attributes, and whether an instance takes tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Applier;
use crate::command::{Change, InstanceAttribute, Rejection, Reply};
use crate::ids::InstanceId;
use crate::state::{Instance, InstanceStatus};

/// ECS's limit on custom attributes per instance.
const CUSTOM_ATTRIBUTES_MAX: usize = 10;

impl Applier<'_> {
    /// Sets all attributes atomically. If a name is given twice, the last value wins.
    pub(super) fn put_attributes(
        &mut self,
        attributes: &[InstanceAttribute],
    ) -> Result<Reply, Rejection> {
        let mut changed: BTreeMap<InstanceId, Instance> = BTreeMap::new();
        for one in attributes {
            let instance = self.working_copy(&mut changed, one.instance)?;
            let custom = Arc::make_mut(&mut instance.custom_attributes);
            custom.insert(one.name.clone(), one.value.clone());
            if custom.len() > CUSTOM_ATTRIBUTES_MAX {
                return Err(Rejection::TooManyAttributes(one.instance));
            }
        }
        self.put_changed(changed);
        Ok(Reply::Attributes(attributes.to_vec()))
    }

    /// Deletes attributes. The reply lists the attributes that existed, with their values.
    pub(super) fn delete_attributes(
        &mut self,
        attributes: &[InstanceAttribute],
    ) -> Result<Reply, Rejection> {
        let mut changed: BTreeMap<InstanceId, Instance> = BTreeMap::new();
        let mut deleted = Vec::new();
        for one in attributes {
            let instance = self.working_copy(&mut changed, one.instance)?;
            let custom = Arc::make_mut(&mut instance.custom_attributes);
            deleted.extend(custom.remove(&one.name).map(|value| InstanceAttribute {
                value,
                ..one.clone()
            }));
        }
        self.put_changed(changed);
        Ok(Reply::Attributes(deleted))
    }

    /// Sets instances to DRAINING or ACTIVE. Unknown and deregistered instances are skipped and omitted from the reply. Services
    /// with tasks on the changed instances become due for reconciliation. Standalone tasks are not affected.
    pub(super) fn set_draining(&mut self, instances: &[InstanceId], is_draining: bool) -> Reply {
        let status = if is_draining {
            InstanceStatus::Draining
        } else {
            InstanceStatus::Active
        };
        let (mut changed, mut done) = (BTreeMap::new(), Vec::new());
        for id in instances {
            if let Ok(instance) = self.working_copy(&mut changed, *id) {
                instance.status = status;
                done.push(*id);
            }
        }
        for instance in self.put_changed(changed) {
            let tasks: Vec<_> = self
                .state
                .live_tasks_on(&instance)
                .map(|task| task.id)
                .collect();
            tasks.iter().for_each(|task| self.mark_due(task));
        }
        Reply::Instances(done)
    }

    /// Returns the working copy of an instance in `changed`, adding it if necessary. Rejects a deregistered instance.
    fn working_copy<'a>(
        &self,
        changed: &'a mut BTreeMap<InstanceId, Instance>,
        id: InstanceId,
    ) -> Result<&'a mut Instance, Rejection> {
        let instance = self.state.instance(&id);
        let instance = instance.ok_or(Rejection::InstanceNotFound(id))?;
        if instance.status == InstanceStatus::Inactive {
            return Err(Rejection::InstanceInactive(id));
        }
        Ok(changed.entry(id).or_insert_with(|| instance.clone()))
    }

    /// Stores the instances that differ from the state, and returns their ids. Services that depend on the cluster's instances become due.
    fn put_changed(&mut self, mut changed: BTreeMap<InstanceId, Instance>) -> Vec<InstanceId> {
        changed.retain(|id, instance| self.state.instance(id) != Some(instance));
        let ids = changed.keys().copied().collect();
        let mut clusters = BTreeSet::new();
        for (id, mut instance) in changed {
            instance.change_count += 1;
            clusters.insert(instance.cluster.clone());
            let before = self.state.instance(&id).cloned();
            self.put_instance(instance);
            self.touch(Change::Instance(id));
            self.schedule_rebalancing(before.as_ref(), id);
        }
        for cluster in &clusters {
            self.mark_followers_due(cluster);
        }
        ids
    }
}
