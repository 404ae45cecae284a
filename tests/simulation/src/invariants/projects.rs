//! I35 and I36: invariants for the jobs and the versions of a project. Each also fails if its scenario never exercised it.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::State;
use quorate_core::ids::{DefinitionId, DeploymentId, TaskId};
use quorate_core::state::{Service, ServiceStatus, StopCode, Task};
use quorate_core::table::RowKey;
use quorate_resources::Resource as _;
use quorate_services::apps::projects::Project;
use quorate_services::records::Record;
use serde_json::{Value, json};

use super::Context;
use super::controllers::Check;
use crate::plan::Scenario;
use crate::workload::project::{JOB, NEEDS_LABEL, PROJECT};

/// I35: jobs run one at a time, only `down` stops a job, and a dependent service is deployed only after its job has succeeded.
#[derive(Default)]
pub(super) struct Jobs {
    /// The tasks that existed while the newest version was a `down`.
    may_be_stopped: BTreeSet<TaskId>,
    /// The images with which the job has succeeded.
    succeeded: BTreeSet<String>,
    has_seen_dependent: bool,
}

impl Check for Jobs {
    const WORLD: Scenario = Scenario::Projects;

    fn step(&mut self, state: &State, _: &Context<'_>) -> Result<(), String> {
        let live: Vec<_> = job_tasks(state).filter(|it| it.holds_resources()).collect();
        if let [one, other, ..] = live[..] {
            return Err(format!(
                "the job runs twice, as {} and {}",
                one.id, other.id
            ));
        }
        if newest_version(state).is_some_and(|(version, _)| version["action"] == "down") {
            self.may_be_stopped.extend(job_tasks(state).map(|it| it.id));
        }
        for task in job_tasks(state) {
            if task.stop_code == Some(StopCode::UserInitiated)
                && !self.may_be_stopped.contains(&task.id)
            {
                return Err(format!("the job {} was stopped without a down", task.id));
            }
            let succeeded = task.containers.iter().filter(|it| it.exit_code == Some(0));
            self.succeeded.extend(succeeded.map(|it| it.image.clone()));
        }
        for deployment in services(state).flat_map(|it| &it.deployments) {
            let id = &deployment.definition;
            let container = first_container(state, id);
            if let Some(image) = container["dockerLabels"][NEEDS_LABEL].as_str() {
                self.has_seen_dependent = true;
                if !self.succeeded.contains(image) {
                    return Err(format!("{id} was deployed before {image} succeeded"));
                }
            }
        }
        Ok(())
    }

    fn missing(&self) -> Option<&'static str> {
        (!self.has_seen_dependent).then_some("the dependent service was never deployed")
    }
}

/// I36: the services of an APPLIED version match its specification, and submitting that version again starts nothing.
#[derive(Default)]
pub(super) struct Versions {
    /// Set from when a version is applied until a different version is submitted.
    applied: Option<AppliedVersion>,
    has_seen_repetition: bool,
}

struct AppliedVersion {
    /// The version's action and specification.
    content: [Value; 2],
    index: u64,
    deployments: BTreeSet<DeploymentId>,
}

impl Check for Versions {
    const WORLD: Scenario = Scenario::Projects;

    fn step(&mut self, state: &State, _: &Context<'_>) -> Result<(), String> {
        let Some((version, specification)) = newest_version(state) else {
            return Ok(());
        };
        let number = &version["number"];
        let is_applied = version["status"] == "APPLIED";
        if is_applied {
            check_services(state, &specification)
                .map_err(|why| format!("version {number} is APPLIED, but {why}"))?;
        }
        let content = [version["action"].clone(), specification];
        let deployments = services(state)
            .filter_map(|it| Some(it.primary()?.id))
            .collect();
        let Some(applied) = self.applied.as_ref().filter(|it| it.content == content) else {
            let index = state.applied_index();
            self.applied = is_applied.then_some(AppliedVersion {
                content,
                index,
                deployments,
            });
            return Ok(());
        };
        self.has_seen_repetition |= !is_applied;
        if deployments != applied.deployments {
            return Err(format!(
                "the unchanged version {number} started a deployment"
            ));
        }
        if job_tasks(state).any(|it| it.assigned_index > applied.index) {
            return Err(format!("the unchanged version {number} ran its job again"));
        }
        Ok(())
    }

    fn missing(&self) -> Option<&'static str> {
        (!self.has_seen_repetition).then_some("no applied version was submitted again")
    }
}

/// Compares the names of the services, and the members that the workload edits.
fn check_services(state: &State, specification: &Value) -> Result<(), String> {
    let summary = |container: &Value, replicas: Option<u64>| {
        json!([
            container["image"],
            container["dockerLabels"][NEEDS_LABEL],
            replicas
        ])
    };
    let mut wanted = BTreeMap::new();
    let specified = specification["services"].as_array().into_iter().flatten();
    for service in specified.filter(|it| it["name"] != JOB) {
        let container = &service["definition"]["containerDefinitions"][0];
        let name = service["family"].as_str().unwrap_or_default();
        wanted.insert(name, summary(container, service["replicas"].as_u64()));
    }
    let mut found = BTreeMap::new();
    for service in services(state) {
        let container = service
            .primary()
            .map(|it| first_container(state, &it.definition));
        let replicas = Some(service.spec.desired_count);
        found.insert(
            service.key.name.as_str(),
            summary(&container.unwrap_or_default(), replicas),
        );
    }
    if found == wanted {
        return Ok(());
    }
    Err(format!(
        "the services are {} instead of {}",
        json!(found),
        json!(wanted)
    ))
}

/// The project's newest version and its specification, as they are stored.
fn newest_version(state: &State) -> Option<(Value, Value)> {
    let record = Record::<Value>::at(state, &RowKey::new(Project::KIND, PROJECT))?;
    let version = record.data["versions"][0].clone();
    let specification = record.part(state, &version["number"].to_string())?;
    Some((version, specification))
}

/// The project's services. The scenario creates no other service.
fn services(state: &State) -> impl Iterator<Item = &Service> {
    state
        .services()
        .filter(|it| it.status != ServiceStatus::Inactive)
}

fn job_tasks(state: &State) -> impl Iterator<Item = &Task> {
    state
        .tasks()
        .filter(|task| task.containers.iter().any(|it| it.name == JOB))
}

fn first_container(state: &State, id: &DefinitionId) -> Value {
    let document = state
        .definition(id)
        .map(|it| Value::from(it.document.object()));
    document.unwrap_or_default()["containerDefinitions"][0].clone()
}
