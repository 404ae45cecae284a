//! The stored records of task definition revisions and their families.

use std::sync::Arc;

use quorate_resources::profile::Profile;
use quorate_resources::task_definition::TaskDefinition;
use serde::{Deserialize, Serialize};

use super::{State, Task};
use crate::documents::definition::privileges::{TASK_ROLE_CAPABILITY, role_key};
use crate::documents::{
    DefinitionSpec, Document, FeatureCache, Features, Launch, NetworkMode, Overrides, Tags,
};
use crate::ids::DefinitionId;
use crate::monitoring::{AWSLOGS_CAPABILITY, LOG_GROUP};
use crate::table::{RowKey, Table};
use crate::time::Millis;

/// The lifecycle status of a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DefinitionStatus {
    /// New tasks may use it.
    Active,
    /// Deregistered. Only existing tasks and services may keep using it.
    Inactive,
    /// To be deleted once it has no users left.
    DeleteInProgress,
}

impl DefinitionStatus {
    /// Its name in ECS.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Active => "ACTIVE",
            Self::Inactive => "INACTIVE",
            Self::DeleteInProgress => "DELETE_IN_PROGRESS",
        }
    }
}

/// One revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisteredDefinition {
    /// family:revision.
    pub id: DefinitionId,
    /// ACTIVE, INACTIVE or DELETE_IN_PROGRESS.
    pub status: DefinitionStatus,
    /// The request, verbatim, without its tags.
    pub document: Document,
    /// What placement and `apply` need of `document`, validated.
    pub spec: Arc<DefinitionSpec>,
    /// Its tags.
    pub tags: Tags,
    /// When it was registered.
    pub registered_at: Millis,
    /// The principal's ARN.
    pub registered_by: String,
    /// When it was deregistered.
    pub deregistered_at: Option<Millis>,
    /// When it was asked to be deleted (`deleteRequestedAt`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delete_requested_at: Option<Millis>,
    /// When to check whether a revision that is being deleted is still in use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub purge_at: Option<Millis>,
    /// See [`Self::features`].
    #[serde(skip)]
    pub feature_cache: FeatureCache,
}

impl RegisteredDefinition {
    /// The document in its type. It is parsed on first use. Every release has checked the types before it stored a document. If one
    /// is damaged all the same, the result has no containers, and [`Features`] refuses to run it.
    #[must_use]
    pub fn parsed(&self) -> &TaskDefinition {
        self.feature_cache.get_or_parse(|| {
            TaskDefinition::from_object(&self.document.object()).unwrap_or_default()
        })
    }

    /// The document's features beyond `spec`. Derived on first use.
    #[must_use]
    pub fn features(&self) -> &Features {
        self.feature_cache
            .get_or_derive(|| Features::of(self.parsed()))
    }

    /// The members that are accepted and not applied on an instance. `has_attribute` looks up that instance's attributes.
    pub fn not_applied(&self, table: &Table, has_attribute: impl Fn(&str) -> bool) -> Vec<&str> {
        let features = self.features();
        let exists = |role: &Option<String>| {
            role.as_ref()
                .is_some_and(|role| table.get(&role_key(role)).is_some())
        };
        let mut members = features.not_applied(&has_attribute);
        members.retain(|member| match *member {
            "executionRoleArn" => !exists(&features.roles.execution),
            "taskRoleArn" => !(exists(&features.roles.task) && has_attribute(TASK_ROLE_CAPABILITY)),
            _ => true,
        });
        let awslogs = features
            .containers
            .iter()
            .filter_map(|one| one.awslogs.as_ref());
        for log in awslogs.filter(|log| {
            !log.creates_group && table.get(&RowKey::new(LOG_GROUP, &log.group)).is_none()
        }) {
            if has_attribute(AWSLOGS_CAPABILITY) && !members.contains(&log.missing_group.as_str()) {
                members.push(&log.missing_group);
            }
        }
        members
    }

    /// The definition with `overrides` applied and its port ranges expanded.
    #[must_use]
    pub fn launch(&self, overrides: &Overrides) -> Launch {
        let mut launch = Launch::new(&self.spec, overrides);
        let uses_host_ports = launch.network_mode == NetworkMode::Host;
        for (container, features) in launch
            .containers
            .iter_mut()
            .zip(&self.features().containers)
        {
            container
                .ports
                .extend(features.range_ports.iter().cloned().map(|mut port| {
                    if uses_host_ports {
                        port.host_port = port.container_port;
                    }
                    port
                }));
        }
        launch
    }

    /// The attributes that an instance needs to run it.
    pub fn required_attributes(&self) -> impl Iterator<Item = &String> {
        let (stored, derived) = (
            &self.spec.requires_attributes,
            &self.features().required_attributes,
        );
        stored
            .iter()
            .chain(derived.iter().filter(|name| !stored.contains(name)))
    }

    /// The longest that a task may take to stop. Containers that depend on each other stop one after the other.
    #[must_use]
    pub fn stop_timeout_ms(&self) -> u64 {
        let dependents = self
            .features()
            .containers
            .iter()
            .filter(|one| one.has_dependencies);
        self.spec.stop_timeout_ms() * (1 + dependents.count() as u64)
    }
}

impl State {
    /// Set for a task that behaves as under Docker Compose.
    #[must_use]
    pub fn profile_of(&self, task: &Task) -> Option<&Profile> {
        let profile = self
            .definition(&task.definition)?
            .features()
            .profile
            .as_ref();
        profile.filter(|_| self.is_migrated())
    }
}

/// A family: which revisions exist.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FamilyRecord {
    /// The highest revision ever given; never falls.
    pub last_revision: u64,
    /// How many revisions are ACTIVE.
    pub active_count: u64,
}
