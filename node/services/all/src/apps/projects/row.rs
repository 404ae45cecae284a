//! The row of a project. The specification of each version is a part of the row, named after the version's number.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::ids::{ClusterName, DefinitionId, DeploymentId, ServiceKey, TaskId};
use quorate_core::state::{ImagePin, RegisteredDefinition, Service, ServiceStatus};
use quorate_core::table::RowKey;
use quorate_core::{Millis, State};
use quorate_operations as api;
use quorate_operations::project::{
    Action, Origin, PROJECT_TAG, Specification, Status, Variable, Version,
};
use quorate_services_base::records::{Record, Resource};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::mounts::Mount;
use super::progress::Progress;
use super::tag;

/// A project. The row's id is the project's name, which is unique across clusters.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Project {
    pub(super) name: String,
    pub(super) written_name: String,
    pub(crate) cluster: ClusterName,
    /// The cluster that the project was in before it was taken down and moved.
    pub(super) former_cluster: Option<ClusterName>,
    /// The last versions, newest first.
    pub(super) versions: Vec<Version>,
    /// The numbers of the versions that have been applied at least once.
    pub(super) applied: BTreeSet<u64>,
    /// For versions that deployed only some services: the other services that may have run differently than the version's
    /// specification says. A rollback to such a version leaves these services alone.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) uncertain: BTreeMap<u64, BTreeSet<String>>,
    pub(super) work: Work,
    /// What each checkout submitted last. The newest submission comes first.
    pub(super) checkouts: Vec<Checkout>,
    pub(super) volumes: BTreeMap<String, Volume>,
    /// Where containers last mounted data. An entry outlives its service for as long as the data exists.
    pub(super) mounts: BTreeSet<Mount>,
    /// The network resources of each service, by family.
    pub(super) attachments: BTreeMap<String, Attachments>,
    /// Where each URL leads that a specification has set.
    pub(super) domains: BTreeMap<String, Route>,
    /// Target groups that have lost a domain, and are deleted once nothing uses them.
    pub(super) retired_groups: BTreeSet<String>,
    /// The revision with which each job last succeeded, by family.
    pub(super) completed_jobs: BTreeMap<String, DefinitionId>,
    /// The services that get a circuit breaker once they have a deployment to roll back to.
    pub(super) without_breaker: BTreeSet<String>,
    /// The schedules that the project has created, each with the family of its service.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) schedules: BTreeMap<String, String>,
    /// The host names that services with data had before host names were lasting, by family. The data may be in a directory of that name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) host_names: BTreeMap<String, String>,
}

/// A part of a project's row.
#[derive(Deserialize)]
#[serde(untagged)]
#[expect(
    dead_code,
    reason = "it is parsed only to check that a part is readable"
)]
pub(crate) enum Part {
    Version(Specification),
    Pin(ImagePin),
}

impl Resource for Project {
    const KIND: &'static str = quorate_services_base::ownership::PROJECT;
}

/// The options and the progress of the newest version.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Work {
    /// The submitter, whose permissions apply. `None` for an administrator.
    pub(super) author: Option<Map<String, Value>>,
    /// The id of the cluster's last restore at the time of the submission.
    pub(super) restoration: Option<String>,
    /// The revision of the generic table at the time of the submission.
    pub(super) table_revision: u64,

    pub(super) reset: bool,
    pub(super) delete_volumes: BTreeSet<String>,
    /// The volumes whose content is yet to be replaced by an edited directory.
    pub(super) refilled: BTreeSet<String>,
    /// The services that must be restarted, on request or because a dependency was deployed. A later version takes this set over.
    pub(super) restarts: BTreeSet<String>,
    pub(super) phase: VersionPhase,
    /// When the controller began to wait for the agents to confirm the content of `refilled`.
    pub(super) refill_awaited_at: Option<Millis>,
    pub(super) waiting_for: Option<String>,
    /// The services whose deployment has begun, by their names in the file.
    pub(super) members: BTreeMap<String, Member>,
}

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(super) enum VersionPhase {
    /// Creates networks, names, ports and domains.
    #[default]
    Prepare,
    /// Removes the services that have left the file. A renamed service must give up its volumes before its successor can start.
    Remove,
    /// Deploys each service as soon as its dependencies are ready.
    Deploy,
    /// Removes what only the old tasks needed.
    Clean,
}

/// The deployment of one service, or the run of one job.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Member {
    pub(super) began_at: Millis,
    pub(super) deployment: Option<DeploymentId>,
    pub(super) task: Option<TaskId>,
    /// How many tasks of the deployment had failed at `began_at`.
    pub(super) earlier_failures: u64,
    /// How often a job that failed has been started again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) restarts: Option<u32>,
    /// Whether new tasks were started.
    pub(super) is_changed: bool,
    /// Set once the member is stable or has failed.
    pub(super) outcome: Option<Progress>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Checkout {
    pub(super) origin: Origin,
    /// The families and URLs that this checkout has deployed, and may therefore remove.
    pub(super) deployed: BTreeSet<String>,
    /// The fingerprints of its directories, by volume name.
    pub(super) fingerprints: BTreeMap<String, String>,
    /// The hashes of its directories' owners and modes, by volume name.
    pub(super) permissions: BTreeMap<String, String>,
    pub(super) variables: BTreeMap<String, Variable>,
    /// The variables that this checkout was the first to set from an `env_file`, and may therefore remove, by container name.
    #[serde(default)]
    pub(super) env_file_keys: BTreeMap<String, BTreeSet<String>>,
}

/// A sticky volume that the project has mounted.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Volume {
    /// The local path, `image` or `anonymous`. Empty for a named volume.
    pub(super) source: String,
    pub(super) is_external: bool,
    /// Whether the volume has been seen with data.
    pub(super) had_data: bool,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Attachments {
    pub(super) subnet: String,
    pub(super) security_groups: Vec<String>,
    /// The ARN of the Cloud Map service.
    pub(super) registry: Option<String>,
    /// The ARNs of target groups, each with its container port.
    pub(super) targets: Vec<(String, u16)>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Route {
    pub(super) family: String,
    pub(super) container_port: u16,
    /// The container port for which the target group was created, and after which it is named.
    pub(super) group_port: u16,
    /// The ARN of the target group.
    pub(super) group: String,
}

impl Attachments {
    pub(super) fn network_configuration(&self) -> api::ecs::NetworkConfiguration {
        api::ecs::NetworkConfiguration {
            awsvpc_configuration: Some(api::ecs::AwsVpcConfiguration {
                subnets: vec![self.subnet.clone()],
                security_groups: self.security_groups.clone(),
                assign_public_ip: "DISABLED".into(),
            }),
        }
    }
}

impl Volume {
    pub(super) fn is_directory(&self) -> bool {
        self.source.starts_with(['.', '~'])
    }
}

impl Project {
    pub(super) fn new(name: &str, written_name: &str, cluster: ClusterName) -> Self {
        Self {
            name: name.to_owned(),
            written_name: written_name.to_owned(),
            cluster,
            former_cluster: None,
            versions: Vec::new(),
            applied: BTreeSet::new(),
            uncertain: BTreeMap::new(),
            work: Work::default(),
            checkouts: Vec::new(),
            volumes: BTreeMap::new(),
            mounts: BTreeSet::new(),
            attachments: BTreeMap::new(),
            domains: BTreeMap::new(),
            retired_groups: BTreeSet::new(),
            completed_jobs: BTreeMap::new(),
            without_breaker: BTreeSet::new(),
            host_names: BTreeMap::new(),
            schedules: BTreeMap::new(),
        }
    }

    pub(super) fn key(&self) -> RowKey {
        RowKey::new(Self::KIND, &self.name)
    }

    /// Whether the controller has work to do for the newest version.
    #[must_use]
    pub fn is_applying(&self) -> bool {
        self.versions
            .first()
            .is_some_and(|it| it.status == Status::Applying)
    }

    pub(super) fn action(&self) -> Option<Action> {
        self.versions.first().map(|it| it.action)
    }

    /// Whether `down` has completed.
    pub(super) fn is_down(&self) -> bool {
        self.action() == Some(Action::Down) && self.versions[0].status == Status::Applied
    }

    /// The kept versions that have been applied at least once, newest first.
    pub(super) fn applied_versions<'a>(
        &'a self,
        history: &'a History,
    ) -> impl Iterator<Item = (&'a Version, &'a Specification)> {
        self.versions
            .iter()
            .filter(|it| self.applied.contains(&it.number))
            .filter_map(|it| Some((it, history.get(&it.number)?)))
    }

    /// Whether the version has been applied to all services.
    pub(super) fn is_baseline(&self, version: &Version) -> bool {
        version.only.is_empty() && self.applied.contains(&version.number)
    }

    /// The service with this name in the project's cluster, even if it is draining or belongs to no project.
    pub(super) fn service<'a>(&self, state: &'a State, family: &str) -> Option<&'a Service> {
        let key = ServiceKey {
            cluster: self.cluster.clone(),
            name: family.parse().ok()?,
        };
        state
            .service(&key)
            .filter(|it| it.status != ServiceStatus::Inactive)
    }

    pub(super) fn has(&self, service: &Service) -> bool {
        service.status != ServiceStatus::Inactive
            && service.key.name.as_str().starts_with(&self.name)
            && tag(&service.tags, PROJECT_TAG) == Some(&self.name)
    }

    /// The project's services, including those that are draining.
    pub(super) fn services<'a>(&'a self, state: &'a State) -> impl Iterator<Item = &'a Service> {
        state
            .services_with_prefix(&self.cluster, &self.name)
            .filter(|it| self.has(it))
    }

    /// The task definition of a service's newest deployment.
    pub(super) fn running<'a>(
        &self,
        state: &'a State,
        family: &str,
    ) -> Option<&'a RegisteredDefinition> {
        let service = self
            .service(state, family)
            .filter(|it| self.has(it) && it.status == ServiceStatus::Active)?;
        state.definition(&service.primary()?.definition)
    }

    /// The name of the Cloud Map namespace, which is also the containers' search domain.
    pub(super) fn domain(&self) -> String {
        format!("{}.local", self.name)
    }
}

/// The stored specifications of a project, by version.
pub(super) type History = BTreeMap<u64, Specification>;

pub(super) fn history(state: &State, record: &Record<Project>) -> History {
    let numbers = record.data.versions.iter().map(|it| it.number);
    numbers
        .filter_map(|number| Some((number, record.part(state, &number.to_string())?)))
        .collect()
}
