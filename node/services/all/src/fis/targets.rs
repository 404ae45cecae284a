//! Resolves an experiment's targets with the rights of its role, and checks that an action can run on them.

use quorate_core::State;
use quorate_core::documents::definition::privileges::role_key;
use quorate_core::documents::{NetworkMode, Tags};
use quorate_core::ids::{ClusterName, ServiceKey};
use quorate_core::state::health::unhealthy_at;
use quorate_core::state::{
    ClusterStatus, DesiredStatus, Instance, InstanceStatus, Task, TaskStatus,
};
use quorate_resources::experiment::Amount;
use quorate_resources::fault::{CAPABILITY, Fault, NETEM_CAPABILITY};
use quorate_services_base::access::{self, Author};
use quorate_services_base::context::{Caller, Context};
use quorate_services_base::identity::rows::Entity;
use quorate_services_base::records::{Record, object};
use quorate_services_base::request::derived_id;
use quorate_services_base::shared_rows::account_aliases::AccountAliases;
use quorate_services_ecs::ecs::render::task::TaskJson;
use quorate_services_identity::iam::task_roles::TaskRoles;
use serde_json::{Value, json};

use super::actions::{CLUSTER, Effect};
use super::rows::{Experiment, ExperimentTarget, Selected};
use super::{PRINCIPAL, arn_of, injections};

/// The role with the ARN's name and path. `iam:PassRole` was checked for that path, so a role with another path does not count.
pub(super) fn find_role(cx: &Context<'_>, arn: &str) -> Result<Record<Entity>, String> {
    let has_path = |role: &Record<Entity>| {
        role.arn(cx.arn_scope)
            .split(":role/")
            .skip(1)
            .eq(arn.split(":role/").skip(1))
    };
    Record::<Entity>::at(cx.state, &role_key(arn))
        .filter(has_path)
        .ok_or_else(|| format!("The role {arn} does not exist."))
}

/// The session of an experiment's role.
pub(super) struct Role<'a> {
    cx: &'a Context<'a>,
    caller: Caller,
    experiment: &'a str,
}

impl<'a> Role<'a> {
    pub(super) fn assume(
        cx: &'a Context<'a>,
        arn: &str,
        experiment: &'a str,
    ) -> Result<Self, String> {
        let role = find_role(cx, arn)?;
        if !TaskRoles::of(cx).trusts(&role, PRINCIPAL, &arn_of::<Experiment>(cx, experiment)) {
            return Err(format!(
                "The trust policy of the role {arn} does not allow {PRINCIPAL}."
            ));
        }
        Ok(Self {
            cx,
            caller: Author::of_role(cx, &role, experiment).into_caller(cx),
            experiment,
        })
    }

    /// Checks a permission on a task, a cluster or an instance, with the condition keys that ECS's own operations have.
    pub(super) fn check(
        &self,
        action: &str,
        cluster: &ClusterName,
        arn: &str,
    ) -> Result<(), String> {
        let cx = Context {
            caller: &self.caller,
            ..*self.cx
        };
        let like = action.strip_prefix("ecs:").unwrap_or("StopTask");
        let input = json!({"cluster": cluster, "task": arn, "tasks": [arn], "clusters": [arn], "containerInstances": [arn]});
        let mut needs = crate::find("ecs", like)
            .expect("ECS has these operations")
            .needs(&cx, &object(&input));
        needs
            .iter_mut()
            .for_each(|it| action.clone_into(&mut it.action));
        access::check_all(&cx, &needs, &Default::default()).map_err(|it| it.message().to_owned())
    }

    /// Puts items into a random order that is the same whenever this experiment asks with the same `purpose`.
    fn shuffle<T>(&self, purpose: &str, items: &mut [T], key: impl Fn(&T) -> String) {
        items
            .sort_by_cached_key(|it| derived_id(self.experiment, format!("{purpose} {}", key(it))));
    }

    /// The resources that a target selects, among those that the role may describe.
    pub(super) fn resolve(&self, name: &str, target: &ExperimentTarget) -> Vec<Selected> {
        let cx = self.cx;
        let aliases = AccountAliases::of(cx.state, cx.arn_scope);
        let arns = Vec::from_iter(target.resource_arns.iter().map(|it| aliases.resolve(it)));
        let mut found = candidates(cx, target);
        found.retain(|one| {
            let describe = if one.task.is_some() {
                "ecs:DescribeTasks"
            } else {
                "ecs:DescribeClusters"
            };
            (arns.is_empty() || arns.iter().any(|it| *it == one.arn))
                && target
                    .filters
                    .iter()
                    .all(|it| has_value(&described(cx, one), &it.path, &it.values))
                && self.check(describe, &one.cluster, &one.arn).is_ok()
        });
        self.shuffle(name, &mut found, |it| it.arn.clone());
        found.truncate(match Amount::parse(&target.selection_mode) {
            // FIS rounds down.
            Some(Amount::Percent(percent)) => found.len() * percent as usize / 100,
            other => other.map_or(0, |it| it.of(found.len())),
        });
        found
    }

    /// Refuses a target with an ARN that names no resource. A resource that the role may not describe gets the same message.
    pub(super) fn check_arns(&self, name: &str, target: &ExperimentTarget) -> Result<(), String> {
        if target.resource_arns.is_empty() {
            return Ok(());
        }
        let by_arns = ExperimentTarget {
            resource_type: target.resource_type.clone(),
            selection_mode: "ALL".to_owned(),
            resource_arns: target.resource_arns.clone(),
            ..ExperimentTarget::default()
        };
        let found = self.resolve(name, &by_arns);
        let aliases = AccountAliases::of(self.cx.state, self.cx.arn_scope);
        let Some(arn) = target.resource_arns.iter().find(|arn| {
            let resolved = aliases.resolve(arn);
            found.iter().all(|it| resolved != it.arn)
        }) else {
            return Ok(());
        };
        let why = if target.resource_type == CLUSTER {
            "No cluster has that ARN, or the role lacks ecs:DescribeClusters."
        } else {
            "No running task has that ARN, or the role lacks ecs:DescribeTasks."
        };
        Err(format!(
            "The ARN {arn} of the target {name} matches nothing. {why}"
        ))
    }

    /// Says why [`Self::resolve`] found nothing. It does not reveal resources that the role may not describe.
    pub(super) fn why_empty(&self, name: &str, target: &ExperimentTarget) -> String {
        let mut wider = target.clone();
        "ALL".clone_into(&mut wider.selection_mode);
        let count = self.resolve(name, &wider).len();
        wider.filters.clear();
        if count > 0 {
            format!(
                "{} of {count} resources rounds down to 0.",
                target.selection_mode
            )
        } else if !self.resolve(name, &wider).is_empty() {
            "Its filters exclude every resource.".to_owned()
        } else if target.resource_type == CLUSTER {
            "No cluster matches the target's ARNs or tags. The role also needs ecs:DescribeClusters to find a cluster.".to_owned()
        } else {
            "No running task matches the target's ARNs, tags or parameters. The role also needs ecs:DescribeTasks to find a task. \
             To select a service's tasks, use the parameters cluster and service.".to_owned()
        }
    }

    /// The instances that a drain takes now: a share of each cluster's active instances, rounded down, but at least one.
    pub(super) fn instances_to_drain(
        &self,
        resources: &[Selected],
        percent: u32,
    ) -> Vec<&'a Instance> {
        let mut chosen = Vec::new();
        for one in resources {
            let mut active = Vec::from_iter(
                self.cx
                    .state
                    .instances_in(&one.cluster)
                    .filter(|it| it.status == InstanceStatus::Active && it.is_reporting()),
            );
            self.shuffle("drain", &mut active, |it| it.id.to_string());
            active.truncate((active.len() * percent as usize / 100).max(1));
            chosen.extend(active);
        }
        chosen
    }

    /// The ARN of everything that an action would change, each with the denial if the role may not change it.
    pub(super) fn authorize(
        &self,
        effect: &Effect,
        resources: &[Selected],
    ) -> Vec<(String, Option<String>)> {
        let decide = |cluster: &ClusterName, arn: String| {
            let denial = self.check(effect.permission(), cluster, &arn).err();
            (arn, denial)
        };
        match effect {
            Effect::Drain { percent } => {
                let all = self.instances_to_drain(resources, *percent).into_iter();
                all.map(|it| decide(&it.cluster, self.cx.arn_scope.instance(&it.cluster, it.id)))
                    .collect()
            }
            _ => resources
                .iter()
                .map(|it| decide(&it.cluster, it.arn.clone()))
                .collect(),
        }
    }
}

pub(super) fn is_running(task: &Task) -> bool {
    task.last == TaskStatus::Running
        && task.desired == DesiredStatus::Running
        && task.lost_at.is_none()
}

/// The resources that have the target's type, tags and parameters.
fn candidates(cx: &Context<'_>, target: &ExperimentTarget) -> Vec<Selected> {
    let has_tags = |tags: &Tags| {
        target
            .resource_tags
            .iter()
            .all(|(key, value)| tags.iter().any(|it| it.key == *key && it.value == *value))
    };
    if target.resource_type == CLUSTER {
        let clusters = cx
            .state
            .clusters()
            .filter(|it| it.status == ClusterStatus::Active && has_tags(&it.tags));
        return clusters
            .map(|it| Selected {
                arn: cx.arn_scope.cluster(&it.name),
                cluster: it.name.clone(),
                task: None,
                service: None,
            })
            .collect();
    }
    // A parameter is a name, or an ARN that ends with the name.
    let has = |parameter: &str, name: Option<&str>| {
        target
            .parameters
            .get(parameter)
            .is_none_or(|it| it.rsplit('/').next() == name)
    };
    let tasks = cx.state.tasks().filter(|it| {
        is_running(it)
            && has_tags(&it.tags)
            && has("cluster", Some(it.cluster.as_str()))
            && has("service", it.service.as_ref().map(|it| it.name.as_str()))
    });
    tasks
        .map(|it| Selected {
            arn: cx.arn_scope.task(&it.cluster, it.id),
            cluster: it.cluster.clone(),
            task: Some(it.id),
            service: it.service_key(),
        })
        .collect()
}

/// The description of a resource that filters look at.
fn described(cx: &Context<'_>, one: &Selected) -> Value {
    match one.task {
        Some(id) => json!(TaskJson::find(cx.state, cx.arn_scope, id, true)),
        None => json!({"clusterArn": one.arn, "clusterName": one.cluster, "status": "ACTIVE"}),
    }
}

/// Whether any value at the dotted path is one of `wanted`. FIS spells the members in Pascal case.
fn has_value(value: &Value, path: &str, wanted: &[String]) -> bool {
    let (first, rest) = path.split_once('.').unwrap_or((path, ""));
    match value {
        Value::Array(items) => items.iter().any(|it| has_value(it, path, wanted)),
        Value::Object(members) => members
            .iter()
            .any(|(name, it)| name.eq_ignore_ascii_case(first) && has_value(it, rest, wanted)),
        Value::String(text) => path.is_empty() && wanted.contains(text),
        other => path.is_empty() && wanted.contains(&other.to_string()),
    }
}

/// Checks that the task's agent can inject the fault, and that the fault would touch nothing but the task.
pub(super) fn check_fault(state: &State, fault: &Fault, task: &Task) -> Result<(), String> {
    let mode = state.definition_of(task).map(|it| it.spec.network_mode);
    let instance = state
        .instance(&task.instance)
        .filter(|it| it.is_reporting());
    let lacks = |attribute: &str| instance.is_none_or(|it| !it.attributes.contains_key(attribute));
    let why = match fault {
        _ if fault.is_of_network() && mode == Some(NetworkMode::Host) => {
            "has the network mode host, so a network fault would hit its whole machine"
        }
        _ if fault.is_of_network() && mode == Some(NetworkMode::None) => "has no network",
        _ if instance.is_none() => "is on an instance that does not report",
        _ if lacks(CAPABILITY) => {
            "is on an instance that cannot inject faults. That needs an up-to-date agent that runs as root, with a local Docker engine"
        }
        Fault::Latency { .. } if lacks(NETEM_CAPABILITY) => {
            "is on a machine without netem, which latency needs. Install tc and the kernel module sch_netem, and restart the agent"
        }
        Fault::Partition { service } if injections::peers(state, task, service).is_empty() => {
            &format!(
                "cannot be cut off from {service}, because its cluster has no such service with another awsvpc task"
            )
        }
        _ => return Ok(()),
    };
    Err(format!("Task {} {why}.", task.id))
}

/// Refuses a service that lacks working tasks before any fault is injected.
pub(super) fn check_health(state: &State, key: &ServiceKey) -> Result<(), String> {
    let works = |task: &&Task| {
        is_running(task)
            && unhealthy_at(task, 0).is_none()
            && state
                .instance(&task.instance)
                .is_some_and(Instance::is_reporting)
    };
    let working = state.live_tasks_of(key).filter(works).count() as u64;
    match state.service(key).map(|it| it.spec.desired_count) {
        Some(desired) if working < desired => Err(format!(
            "The service {} is unhealthy already: {working} of its {desired} tasks work. See: quorate status",
            key.name
        )),
        _ => Ok(()),
    }
}
