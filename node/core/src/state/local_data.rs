//! Data that a task writes to its machine without a sticky volume: host paths and shared Docker volumes. A single writer of such data
//! returns to the machine that has it, because it would find an empty directory anywhere else.

use quorate_resources::Resource;
use serde::{Deserialize, Serialize};

use super::{Instance, InstanceStatus, RegisteredDefinition, Service, ServiceStatus, State, Task};
use crate::documents::{Document, Scheduling};
use crate::ids::{ClusterName, InstanceId, ServiceKey};
use crate::table::{Row, RowKey, RowValue, Transaction};

/// Where a service, or the standalone tasks of a family, last wrote local data. The row outlives the service, so that a service
/// which is created again finds its data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataHome {
    /// The instance that has the data.
    pub instance: InstanceId,
    /// See [`Features::local_data`](crate::documents::definition::features::Features::local_data).
    pub places: Vec<String>,
}

impl Resource for DataHome {
    const KIND: &'static str = "quorate:data-home";
}

fn service_row(key: &ServiceKey) -> String {
    format!("{}/service/{}", key.cluster, key.name)
}

fn family_row(cluster: &ClusterName, definition: &RegisteredDefinition) -> String {
    format!("{cluster}/family/{}", definition.id.family)
}

impl State {
    /// Whether the service is the single writer of local data when it runs `definition`. A sticky volume ties it already.
    #[must_use]
    pub fn writes_local_data_alone(
        &self,
        service: &Service,
        definition: &RegisteredDefinition,
    ) -> bool {
        self.is_migrated()
            && service.spec.scheduling == Scheduling::Replica
            && service.spec.desired_count <= 1
            && definition.spec.sticky_volumes.is_empty()
            && !definition.features().local_data.is_empty()
    }

    /// The machine to which the service's next task must return, with the places that it shares with `definition`.
    #[must_use]
    pub fn data_home_of_service(
        &self,
        service: &Service,
        definition: &RegisteredDefinition,
    ) -> Option<DataHome> {
        if !self.writes_local_data_alone(service, definition) {
            return None;
        }
        let running = self
            .live_tasks_of(&service.key)
            .find_map(|task| self.data_of(task));
        self.usable(
            running.or_else(|| self.table().read(&service_row(&service.key)))?,
            definition,
        )
    }

    /// The machine to which a standalone task must return, unless other tasks of its family are running.
    #[must_use]
    pub fn data_home_of_family(
        &self,
        cluster: &ClusterName,
        definition: &RegisteredDefinition,
    ) -> Option<DataHome> {
        if definition.features().local_data.is_empty() || !definition.spec.sticky_volumes.is_empty()
        {
            return None;
        }
        let home = self.table().read(&family_row(cluster, definition))?;
        let mut others = self.tasks_in(cluster).filter(|task| task.holds_resources());
        if others.any(|task| task.definition.family == definition.id.family) {
            return None;
        }
        self.usable(home, definition)
    }

    /// Whether the instance has the local data of an active service, or of a family whose standalone tasks return to it.
    #[must_use]
    pub fn is_data_home(&self, instance: &Instance) -> bool {
        let is_home_of = |service: &Service| {
            let definition = service
                .primary()
                .and_then(|it| self.definition(&it.definition));
            definition
                .and_then(|it| self.data_home_of_service(service, it))
                .is_some_and(|home| home.instance == instance.id)
        };
        let prefix = format!("{}/family/", instance.cluster);
        let families = self.table().resources(DataHome::KIND, &prefix);
        families
            .filter_map(Row::read::<DataHome>)
            .any(|home| home.instance == instance.id)
            || self
                .services_in(&instance.cluster)
                .filter(|it| it.status == ServiceStatus::Active)
                .any(is_home_of)
    }

    /// Removing an instance gives up its data.
    fn usable(&self, mut home: DataHome, definition: &RegisteredDefinition) -> Option<DataHome> {
        home.places
            .retain(|place| definition.features().local_data.contains(place));
        let is_registered = self.instance(&home.instance)?.status != InstanceStatus::Inactive;
        (is_registered && !home.places.is_empty()).then_some(home)
    }

    fn data_of(&self, task: &Task) -> Option<DataHome> {
        let places = &self.definition(&task.definition)?.features().local_data;
        (task.started_at.is_some() && !places.is_empty()).then(|| DataHome {
            instance: task.instance,
            places: places.clone(),
        })
    }

    /// The transaction that records where a stopping task has left its data, unless the table has that record already.
    pub(crate) fn record_data_home(&self, task: &Task) -> Option<Transaction> {
        let home = self.data_of(task).filter(|_| self.is_migrated())?;
        let definition = self.definition(&task.definition)?;
        let id = match task.service_key() {
            Some(key) => service_row(&key),
            None => family_row(&task.cluster, definition),
        };
        let recorded = self.table().read::<DataHome>(&id);
        // A standalone task may have run elsewhere only because it overlapped with another task of its family.
        let is_visitor = task.service.is_none()
            && recorded
                .clone()
                .and_then(|it| self.usable(it, definition))
                .is_some_and(|it| it.instance != task.instance);
        if is_visitor || recorded.as_ref() == Some(&home) {
            return None;
        }
        Some(Transaction {
            puts: vec![(
                RowKey::new(DataHome::KIND, &id),
                RowValue::of(Document::of(&home)),
            )],
            ..Transaction::default()
        })
    }
}
