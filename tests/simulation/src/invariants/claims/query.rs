//! The reference model for reads. Evaluates a query against a state, in the normalized form that `response` gives to API responses.

use std::collections::BTreeSet;

use quorate_core::State;
use quorate_core::ids::{ClusterName, DefinitionId, Family, InstanceId, ServiceKey, TaskId};
use quorate_core::state::{
    ClusterStatus, DefinitionStatus, Instance, InstanceStatus, RegisteredDefinition, Task,
    TaskStatus, WaitingTask,
};
use quorate_judge::history::last_part;
use serde_json::{Value, json};

/// The default page size of ECS.
const PAGE: usize = 100;

/// A read of the replicated state.
#[derive(Debug)]
pub(super) enum Query {
    /// Describes the named clusters.
    Clusters(Vec<String>),
    /// Lists the ACTIVE clusters.
    ClusterNames { limit: usize },
    /// Describes the given tasks of a cluster.
    Tasks { cluster: String, ids: Vec<String> },
    /// Lists a cluster's tasks that match the filter.
    TaskIds { cluster: String, filter: Value },
    /// Describes a task definition revision, or the newest revision of a family.
    Definition(String),
    /// Lists the revisions that match the filter.
    DefinitionIds { filter: Value },
    /// Lists the families that match the filter.
    Families { filter: Value },
    /// Describes the given instances of a cluster.
    Instances { cluster: String, ids: Vec<String> },
    /// Lists a cluster's instances that match the filter.
    InstanceIds { cluster: String, filter: Value },
}

impl Query {
    /// Parses a request. Returns `None` unless the operation is a modelled read.
    pub(super) fn asked(operation: &str, input: &Value) -> Option<Self> {
        let cluster = || {
            last_part(
                input["cluster"]
                    .as_str()
                    .filter(|text| !text.is_empty())
                    .unwrap_or("default"),
            )
            .to_owned()
        };
        let list = |member: &str| -> Vec<String> {
            let texts = input[member]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(Value::as_str);
            texts.map(|text| last_part(text).to_owned()).collect()
        };
        let filter = || input.clone();
        Some(match operation {
            "DescribeClusters" => Self::Clusters(list("clusters")),
            "ListClusters" => Self::ClusterNames {
                limit: limit(input),
            },
            "DescribeTasks" => Self::Tasks {
                cluster: cluster(),
                ids: list("tasks"),
            },
            "ListTasks" => Self::TaskIds {
                cluster: cluster(),
                filter: filter(),
            },
            "DescribeTaskDefinition" => {
                Self::Definition(last_part(input["taskDefinition"].as_str()?).to_owned())
            }
            "ListTaskDefinitions" => Self::DefinitionIds { filter: filter() },
            "ListTaskDefinitionFamilies" => Self::Families { filter: filter() },
            "DescribeContainerInstances" => Self::Instances {
                cluster: cluster(),
                ids: list("containerInstances"),
            },
            "ListContainerInstances" => Self::InstanceIds {
                cluster: cluster(),
                filter: filter(),
            },
            _ => return None,
        })
    }

    /// Computes the result of this query in `state`.
    pub(super) fn evaluate(&self, state: &State) -> Value {
        let missing_cluster = |cluster: &str| cluster_of(state, cluster).is_none();
        match self {
            Self::Tasks { cluster, .. }
            | Self::TaskIds { cluster, .. }
            | Self::Instances { cluster, .. }
            | Self::InstanceIds { cluster, .. }
                if missing_cluster(cluster) =>
            {
                json!({ "error": "ClusterNotFoundException" })
            }
            Self::Clusters(names) => described(names, |name| {
                cluster_of(state, name).map(|name| cluster(state, &name))
            }),
            Self::ClusterNames { limit } => {
                let active = state
                    .clusters()
                    .filter(|one| one.status == ClusterStatus::Active);
                listed(active.map(|one| one.name.to_string()).collect(), *limit)
            }
            Self::Tasks { cluster, ids } => described(ids, |id| {
                let id = id.parse::<TaskId>().ok()?;
                let placed = state
                    .task(&id)
                    .filter(|one| one.cluster.as_str() == cluster);
                let waiting = state.waiting_task(&id);
                let waiting = waiting.filter(|one| one.new.cluster.as_str() == cluster);
                placed.map(task).or_else(|| waiting.map(waiting_task))
            }),
            Self::TaskIds { cluster, filter } => task_ids(state, cluster, filter),
            Self::Definition(text) => definition_named(state, text)
                .map_or_else(|| json!({ "error": "ClientException" }), definition),
            Self::DefinitionIds { filter } => definition_ids(state, filter),
            Self::Families { filter } => families(state, filter),
            Self::Instances { cluster, ids } => described(ids, |id| {
                let instance = id
                    .parse::<InstanceId>()
                    .ok()
                    .and_then(|id| state.instance(&id));
                instance
                    .filter(|one| one.cluster.as_str() == cluster)
                    .map(|one| self::instance(state, one))
            }),
            Self::InstanceIds { cluster, filter } => {
                let status = filter["status"].as_str();
                let wanted = state
                    .instances()
                    .filter(|one| one.cluster.as_str() == cluster)
                    .filter(|one| match status {
                        Some(status) => one.status.as_str() == status,
                        None => one.status != InstanceStatus::Inactive,
                    });
                listed(
                    wanted.map(|one| one.id.to_string()).collect(),
                    limit(filter),
                )
            }
        }
    }
}

fn limit(input: &Value) -> usize {
    input["maxResults"]
        .as_u64()
        .map_or(PAGE, |limit| usize::try_from(limit).unwrap_or(PAGE))
}

fn cluster_of(state: &State, name: &str) -> Option<ClusterName> {
    let name: ClusterName = name.parse().ok()?;
    state.cluster(&name).map(|cluster| cluster.name.clone())
}

fn described(names: &[String], one: impl Fn(&str) -> Option<Value>) -> Value {
    let found: Vec<Value> = names.iter().filter_map(|name| one(name)).collect();
    let missing: Vec<&String> = names.iter().filter(|name| one(name).is_none()).collect();
    json!({ "found": found, "missing": missing })
}

/// Returns the first page of `all`, and whether more entries follow.
fn listed(all: Vec<String>, limit: usize) -> Value {
    let more = all.len() > limit;
    let page: Vec<String> = all.into_iter().take(limit).collect();
    json!({ "listed": page, "more": more })
}

fn cluster(state: &State, name: &ClusterName) -> Value {
    let status = state.cluster(name).map(|cluster| cluster.status.as_str());
    let instances = state
        .instances()
        .filter(|one| one.cluster == *name && one.status != InstanceStatus::Inactive);
    let tasks = || state.tasks().filter(|task| task.cluster == *name);
    let running = tasks()
        .filter(|task| task.last == TaskStatus::Running)
        .count();
    let pending = tasks()
        .filter(|task| task.last < TaskStatus::Running)
        .count();
    let waiting = state.waiting_in(name).count();
    json!([
        name.as_str(),
        status,
        instances.count(),
        running,
        pending + waiting
    ])
}

fn task(task: &Task) -> Value {
    let containers: Vec<Value> = task
        .containers
        .iter()
        .map(|one| json!([one.name, one.status.as_str(), task.shown_exit_code(one)]))
        .collect();
    json!([
        task.id.to_string(),
        task.shown_status().as_str(),
        task.desired.as_str(),
        task.version,
        task.definition.to_string(),
        task.instance.to_string(),
        task.started_by,
        task.stop_code.map(|code| code.as_str()),
        containers,
    ])
}

fn waiting_task(task: &WaitingTask) -> Value {
    let new = &task.new;
    let status = if task.stopped.is_some() {
        "STOPPED"
    } else {
        "PENDING"
    };
    let containers = new.containers.iter();
    let containers = containers.map(|one| json!([one.name, status, task.shown_exit_code()]));
    json!([
        new.id.to_string(),
        task.last().as_str(),
        task.desired().as_str(),
        task.version(),
        new.wish.definition.to_string(),
        "",
        new.started_by,
        task.stopped.as_ref().map(|stop| stop.code.as_str()),
        containers.collect::<Vec<Value>>(),
    ])
}

fn task_ids(state: &State, cluster: &str, filter: &Value) -> Value {
    let on = filter["containerInstance"].as_str().map(last_part);
    let is_known = |id: &str| {
        let instance = id
            .parse::<InstanceId>()
            .ok()
            .and_then(|id| state.instance(&id));
        instance.is_some_and(|one| one.cluster.as_str() == cluster)
    };
    if on.is_some_and(|id| !is_known(id)) {
        return json!({ "error": "InvalidParameterException" });
    }
    let service = filter["serviceName"].as_str();
    let service = service.map(|name| format!("{cluster}/{}", last_part(name)));
    let is_there = |key: &String| state.services().any(|one| one.key.to_string() == *key);
    if service.as_ref().is_some_and(|key| !is_there(key)) {
        return json!({ "error": "ServiceNotFoundException" });
    }
    let is = |member: &str, have: &str| filter[member].as_str().is_none_or(|wanted| wanted == have);
    let desired = filter["desiredStatus"].as_str().unwrap_or("RUNNING");
    let is_of = |own: Option<ServiceKey>| {
        let wanted = service.as_ref();
        wanted.is_none_or(|key| own.is_some_and(|own| own.to_string() == *key))
    };
    let placed = state.tasks().filter(|task| {
        task.cluster.as_str() == cluster
            && task.desired.as_str() == desired
            && is("family", task.definition.family.as_str())
            && is("startedBy", &task.started_by)
            && on.is_none_or(|id| task.instance.to_string() == id)
            && is_of(task.service_key())
    });
    let waiting = state.waiting_tasks().filter(|task| {
        task.new.cluster.as_str() == cluster
            && task.desired().as_str() == desired
            && is("family", task.new.wish.definition.family.as_str())
            && is("startedBy", &task.new.started_by)
            && on.is_none()
            && is_of(task.new.service_key())
    });
    let ids = placed.map(|task| task.id);
    let ids: BTreeSet<TaskId> = ids.chain(waiting.map(|task| task.new.id)).collect();
    listed(ids.iter().map(ToString::to_string).collect(), limit(filter))
}

fn definition_named<'a>(state: &'a State, text: &str) -> Option<&'a RegisteredDefinition> {
    if text.contains(':') {
        return text
            .parse::<DefinitionId>()
            .ok()
            .and_then(|id| state.definition(&id));
    }
    let family: Family = text.parse().ok()?;
    let active = state
        .definitions()
        .filter(|one| one.id.family == family && one.status == DefinitionStatus::Active);
    active.max_by_key(|one| one.id.revision)
}

fn definition(definition: &RegisteredDefinition) -> Value {
    json!([definition.id.to_string(), definition.status.as_str()])
}

fn definition_ids(state: &State, filter: &Value) -> Value {
    let status = filter["status"].as_str().unwrap_or("ACTIVE");
    let family = filter["familyPrefix"]
        .as_str()
        .filter(|family| !family.is_empty());
    let wanted = state.definitions().filter(|one| {
        one.status.as_str() == status
            && family.is_none_or(|family| one.id.family.as_str() == family)
    });
    let mut ids: Vec<&DefinitionId> = wanted.map(|one| &one.id).collect();
    if filter["sort"] == "DESC" {
        ids.reverse();
    }
    listed(ids.iter().map(ToString::to_string).collect(), limit(filter))
}

fn families(state: &State, filter: &Value) -> Value {
    let prefix = filter["familyPrefix"].as_str().unwrap_or_default();
    let has_active = |family: &Family| {
        state
            .definitions()
            .any(|one| one.id.family == *family && one.status == DefinitionStatus::Active)
    };
    let wanted = state
        .families()
        .map(|(family, _)| family)
        .filter(|family| match filter["status"].as_str() {
            Some("ACTIVE") => has_active(family),
            Some("INACTIVE") => !has_active(family),
            _ => true,
        });
    let names = wanted
        .map(Family::as_str)
        .filter(|name| name.starts_with(prefix));
    listed(names.map(str::to_owned).collect(), limit(filter))
}

fn instance(state: &State, instance: &Instance) -> Value {
    let tasks = || state.tasks().filter(|task| task.instance == instance.id);
    let held = |amount: fn(&Task) -> u64| {
        tasks()
            .filter(|task| task.last != TaskStatus::Stopped)
            .map(amount)
            .sum::<u64>()
    };
    let cpu_units = instance
        .registered
        .cpu_units
        .saturating_sub(held(|task| task.reserved.cpu_units));
    let memory_mib = instance
        .registered
        .memory_mib
        .saturating_sub(held(|task| task.reserved.memory_mib));
    json!([
        instance.id.to_string(),
        instance.status.as_str(),
        instance.connected,
        tasks()
            .filter(|task| task.last == TaskStatus::Running)
            .count(),
        tasks()
            .filter(|task| task.last < TaskStatus::Running)
            .count(),
        cpu_units,
        memory_mib,
    ])
}
