//! The requests and responses of the operations on projects.

macro_rules! requests {
    ($($item:item)*) => { $(
        #[derive(Clone, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
        #[serde(rename_all = "camelCase", default, deny_unknown_fields)]
        $item
    )* };
}

macro_rules! responses {
    ($($item:item)*) => { $(
        #[derive(Clone, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
        #[serde(rename_all = "camelCase", default)]
        $item
    )* };
}

mod names;
mod specification;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub use self::names::{UPLOADS_PREFIX, repository_part, unique};
pub use self::specification::*;

/// The error code for a submission that is wrong in itself, or does not fit the existing project.
pub const INVALID_PROJECT: &str = "InvalidProjectException";
/// The error code of `ApplyProject` for risks that were not accepted.
pub const RISKS_NOT_ACCEPTED: &str = "RisksNotAcceptedException";
/// The error code for a port or a host name that something else uses.
pub const ADDRESS_IN_USE: &str = "AddressInUseException";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Action {
    #[default]
    Up,
    Down,
    Rollback,
}

requests! {
    /// A change of a project.
    #[expect(clippy::struct_excessive_bools, reason = "they are independent flags")]
    pub struct Submission {
        /// The DNS-safe name, which the names of resources start with.
        pub name: String,
        /// The name as Docker Compose spells it. Empty matches any spelling.
        #[serde(skip_serializing_if = "quorate_resources::is_default")]
        pub written_name: String,
        /// The default is the project's cluster, or else the cluster of the caller's key, or else `default`.
        pub cluster: Option<String>,
        pub action: Action,
        /// For `up`. In `PlanProject`, it may refer to images and secrets that are not uploaded yet.
        pub specification: Option<Specification>,
        /// For `up`: deploys only these services and their dependencies, and removes nothing.
        #[serde(skip_serializing_if = "quorate_resources::is_default")]
        pub only: BTreeSet<String>,
        /// For a rollback. The default is the last version that was applied before the newest version.
        pub to_version: Option<u64>,
        /// For `down`: the project's volumes to delete.
        #[serde(skip_serializing_if = "quorate_resources::is_default")]
        pub delete_volumes: BTreeSet<String>,
        /// For `up`: the images whose tags are pulled again, each with the digests that the client found for the tag. An image that
        /// already has one of those digests stays as it is.
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        pub pulls: BTreeMap<String, BTreeSet<String>>,
        /// Deploys services even if they are unchanged, and pulls all their images again.
        #[serde(skip_serializing_if = "quorate_resources::is_default")]
        pub force_recreate: bool,
        /// Drops the members of task definitions that the file does not set.
        #[serde(skip_serializing_if = "quorate_resources::is_default")]
        pub reset: bool,
        /// Allows removing services that another checkout deployed.
        #[serde(skip_serializing_if = "quorate_resources::is_default")]
        pub remove_orphans: bool,
        pub accept_risks: bool,
    }

    pub struct Query {
        /// Only the project with this name. The list is empty if there is no such project.
        pub name: Option<String>,
        /// Only the projects of this cluster.
        pub cluster: Option<String>,
        /// Adds the images and the changes of each version.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        pub with_details: bool,
    }
}

/// The state of a version of a project.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Status {
    #[default]
    Applying,
    Applied,
    Failed,
    /// A newer version was submitted before this version was applied.
    Superseded,
}

/// The state of a whole project: that of its newest version, and whether its services still run as that version says.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Health {
    Applying,
    /// Every service has its tasks.
    #[default]
    Applied,
    /// The version was applied, but a service lacks tasks, has failed or was deleted.
    Degraded,
    /// Every service has its tasks, but a task definition was changed outside the file.
    Changed,
    Failed,
    Down,
}

/// How far a service's deployment has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Stage {
    Failed,
    /// The deployment has not begun, usually because a dependency is not ready.
    #[default]
    Waiting,
    Pending,
    Started,
    /// The containers pass their health checks.
    Healthy,
    /// The deployment is complete, or the job has succeeded.
    Stable,
}

responses! {
    pub struct Plan {
        pub cluster: String,
        /// The version to watch. 0 if there is nothing to do.
        pub version: u64,
        pub changes: Vec<Change>,
        /// How the change could lose data or leave a service unreachable. Each text ends with what to do.
        pub risks: Vec<String>,
        /// Where the cluster differs from the file, and whether that difference is kept.
        pub drift: Vec<String>,
        /// The numbers of replicas that autoscaling keeps although the specification has other numbers, by family.
        pub autoscaled: BTreeMap<String, u64>,
        /// The volumes whose [`Directory`] has to be uploaded before `ApplyProject`.
        pub uploads: BTreeSet<String>,
        /// The sticky volumes of the specification that have no data yet.
        pub new_volumes: BTreeSet<String>,
        pub endpoints: Vec<Endpoint>,
    }

    /// A line of the plan.
    pub struct Change {
        /// Such as `create`, `update` or `remove`.
        pub action: String,
        /// Such as `service`, `task definition` or `volume`.
        pub kind: String,
        pub name: String,
        /// The members that change, one in each line. The values of environment variables are left out.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub details: Vec<String>,
    }

    pub struct Endpoint {
        pub service: String,
        /// `HOST:PORT` for a published port, or the URL of a domain.
        pub address: String,
    }

    pub struct ProjectList {
        pub projects: Vec<Project>,
    }

    pub struct Project {
        pub name: String,
        pub written_name: String,
        pub cluster: String,
        /// The last versions, newest first. Empty for a project that only an earlier release has deployed.
        pub versions: Vec<Version>,
        pub health: Health,
        /// What the newest version is waiting for, apart from its services.
        pub waiting_for: Option<String>,
        pub services: Vec<ServiceState>,
        pub volumes: Vec<Volume>,
        pub endpoints: Vec<Endpoint>,
        /// Why some ingress instances cannot listen on one of the project's ports.
        pub port_problem: Option<String>,
        /// Whether `port_problem` concerns every ingress instance.
        pub is_port_unreachable: bool,
        /// Further things that the user should know, such as a certificate that is not issued yet.
        pub warnings: Vec<String>,
    }

    pub struct Version {
        pub number: u64,
        pub action: Action,
        /// For a rollback, the version whose specification it has.
        pub restores: Option<u64>,
        /// If not empty, only these services were deployed.
        pub only: BTreeSet<String>,
        pub origin: Origin,
        /// The ARN of the principal.
        pub submitted_by: String,
        /// In seconds since the epoch.
        pub submitted_at: f64,
        pub status: Status,
        /// Why the version failed.
        pub reason: String,
        /// The id of the task that made the version fail.
        pub failed_task: Option<String>,
        /// With `withDetails`: each container's image, followed by its digest once that is known.
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        pub images: BTreeMap<String, String>,
        /// With `withDetails`: how the version differs from the kept version before it.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub changes: Vec<String>,
    }

    pub struct ServiceState {
        /// The name in the Compose file.
        pub name: String,
        /// The name of the ECS service, and the family of the task definition.
        pub family: String,
        pub is_job: bool,
        /// The services on which this service depends with `restart: true`.
        pub restarts_with: Vec<String>,
        /// The ARN of the revision that the service runs, or that the job ran last.
        pub task_definition: Option<String>,
        /// The `networkConfiguration` with which RunTask starts a task in the service's networks.
        pub network_configuration: Option<crate::ecs::NetworkConfiguration>,
        /// The image of the first container.
        pub image: String,
        pub desired_count: u64,
        pub running_count: u64,
        pub stage: Stage,
        /// The members of its task definition that were changed outside the file.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub drift: Vec<String>,
        /// What the deployment is waiting for, or why it failed.
        pub detail: String,
        /// The id of the job's task, or of the task that failed.
        pub task: Option<String>,
    }

    /// A sticky volume that the project uses or has used.
    pub struct Volume {
        pub name: String,
        /// The volume's [`SOURCE_LABEL`]. Empty for a named volume.
        pub source: String,
        /// Where the volume was last mounted.
        pub mounts: Vec<Mount>,
        /// The host name of the instance that has the volume.
        pub machine: Option<String>,
        pub size_bytes: Option<u64>,
        /// Whether `down --volumes` deletes it. As in Compose, external volumes and mounted directories are kept.
        pub is_disposable: bool,
    }

    pub struct Mount {
        pub container: String,
        pub path: String,
    }
}

impl Submission {
    /// Whether the service is deployed even if it is unchanged.
    pub fn recreates(&self, service: &str) -> bool {
        self.force_recreate && (self.only.is_empty() || self.only.contains(service))
    }
}

impl Change {
    pub fn new(action: &str, kind: &str, name: &str) -> Self {
        Self {
            action: action.to_owned(),
            kind: kind.to_owned(),
            name: name.to_owned(),
            details: Vec::new(),
        }
    }
}

operations! {
    /// Changes nothing.
    PlanProject(Submission) => Plan;
    /// The leader then applies the version [`Plan::version`].
    ApplyProject(Submission) => Plan;
    DescribeProjects(Query) => ProjectList;
}
