//! The IAM resources and condition keys of ECS's operations, and of Quorate's own operations on a cluster.
//!
//! Names are resolved in the same way as in the handlers. A name that cannot be resolved goes into the ARN unchanged, and the
//! handler rejects it.

use std::collections::BTreeSet;

use quorate_aws::arn;
use quorate_core::arn::DefinitionReference;
use quorate_core::command::Tagged;
use quorate_core::documents::definition::privileges::{self, Roles};
use quorate_core::ids::{ClusterName, ServiceKey};
use quorate_core::placement::{GROUP, PROVIDER};
use quorate_resources::task_definition::TaskDefinition;
use quorate_services_base::access::{ATTRIBUTE_KEY, SET_ATTRIBUTE};
use quorate_services_base::access::{Need, each_named, texts, values_at};
use quorate_services_base::context::Context;
use quorate_services_base::operation::Operation;
use quorate_services_base::ownership;
use quorate_services_ecs::ecs::{definitions, tags};
use serde_json::{Map, Value};

use crate::launch::{self, RequestedLaunch};

type Members = Map<String, Value>;

/// Whether setting the attribute needs an extra permission. Attributes that are known to matter only within their cluster do not.
fn is_privileged(attribute: &str) -> bool {
    attribute.starts_with("quorate.") && ![PROVIDER, GROUP].contains(&attribute)
}

pub(crate) fn of(cx: &Context<'_>, operation: &Operation, input: &Members) -> Vec<Need> {
    let operation = equivalent_listing(operation.name).map_or(operation, |name| {
        crate::find("ecs", name).expect("ECS has these operations")
    });
    let named = texts(input, "cluster").next();
    if named.is_none() && matches!(operation.name, "DescribeChanges" | "WatchEvents") {
        return vec![Need::new(operation.action(), "*")];
    }
    let cluster = cx.arn_scope.parse_cluster(named.unwrap_or_default()).ok();
    let call = Call { cx, input, cluster };
    let mut needs = on_named_resources(&call, operation);
    match operation.name {
        "RegisterTaskDefinition" => {
            // The handler refuses a definition that cannot be read.
            let definition = TaskDefinition::from_object(input).unwrap_or_default();
            launch::add_privileges(
                cx,
                &mut needs,
                &Roles::of(&definition),
                &privileges::host_access(&definition),
            );
        }
        "RunTask"
        | "StartTask"
        | "CreateService"
        | "UpdateService"
        | "CreateTaskSet"
        | "UpdateExpressGatewayService" => {
            call.add_launch(&mut needs);
        }
        "CreateExpressGatewayService" => {
            call.add_launch(&mut needs);
            needs.extend(texts(input, "infrastructureRoleArn").map(|role| {
                quorate_services_identity::iam::task_roles::pass_role_to(
                    cx.state,
                    cx.arn_scope,
                    role,
                    crate::apps::express::PRINCIPAL,
                )
            }));
        }
        // The tag takes effect with the next update of the service, whoever makes that update.
        "TagResource" | "UntagResource"
            if ["tags.key", "tagKeys"]
                .iter()
                .flat_map(|it| values_at(input, it))
                .any(|key| key == quorate_resources::elbv2::URL_TAG) =>
        {
            needs.extend(to_route(&needs[0]));
        }
        "ExecuteCommand" | "ForwardPort" => call.add_session(operation, &mut needs),
        "PutAttributes" | "DeleteAttributes" | "RegisterContainerInstance" => {
            call.add_attributes(&mut needs);
        }
        _ if operation.other_resources == ["service/*"] => {
            let services = needs
                .iter()
                .filter_map(|need| call.deployment(&need.resource));
            let services = services
                .map(|(key, _)| call.of_resource(operation.action(), &Tagged::Service(key)));
            needs.extend(services.collect::<Vec<_>>());
        }
        _ => {}
    }
    needs
}

/// The permission to give the service of `own` a route: on all listeners, or on the service's cluster.
fn to_route(own: &Need) -> Vec<Need> {
    let cluster = own.keys.get("ecs:cluster").next().unwrap_or("*");
    let forms = [
        ("elasticloadbalancing:CreateRule", "*"),
        (crate::apps::steps::MANAGE_NETWORK, cluster),
    ];
    let mut needs = Need::any_of(&forms);
    // A Deny of the cluster's permission leaves the permission on listeners in force.
    needs.retain(|it| it.action != crate::apps::steps::MANAGE_NETWORK);
    needs
        .into_iter()
        .map(|it| it.with_key("ecs:cluster", cluster))
        .collect()
}

/// The ECS listing whose permission also covers the operation `name`.
fn equivalent_listing(name: &str) -> Option<&'static str> {
    match name {
        "DescribeAttention" => Some("ListClusters"),
        "SearchTasks" => Some("ListTasks"),
        "ListServiceSummaries" => Some("ListServices"),
        "ListInstanceSummaries" => Some("ListContainerInstances"),
        _ => None,
    }
}

/// The operation's own action on each resource that the request names.
fn on_named_resources(call: &Call<'_>, operation: &Operation) -> Vec<Need> {
    let input = call.input;
    let mut needs = match operation.name {
        "RegisterTaskDefinition" => each_named(operation, input, "*", |action, family| {
            let mut need = Need::new(action, call.arn(&format!("task-definition/{family}:*")));
            if let Ok(family) = family.parse() {
                need = ownership::in_family(call.cx.state, &family, need);
                ownership::add_users(call.cx, &mut need, |it| it.id.family == family);
            } else {
                need.is_absent = true;
            }
            need
        }),
        // As in AWS, the resource is `*`. Only the family's owner is added.
        "DescribeTaskDefinition" | "DeregisterTaskDefinition" => {
            let text = texts(input, "taskDefinition").next().unwrap_or_default();
            let named = call.need(operation.action(), "task-definition", text);
            let mut need = Need::new(operation.action(), "*");
            if let Some(owner) = named.owner() {
                need.keys.add(ownership::OWNER_KEY, owner);
            }
            vec![need]
        }
        "PutAttributes" | "DeleteAttributes" => call.attribute_targets(operation),
        _ => {
            let kind = operation.resource.split('/').next().unwrap_or_default();
            each_named(
                operation,
                input,
                if kind == "cluster" { "" } else { "*" },
                |action, text| call.need(action, kind, text),
            )
        }
    };
    if operation.name == "CreateTaskSet" {
        needs = vec![call.need(operation.action(), "task-set", "*")];
    }
    if matches!(operation.name, "RunTask" | "StartTask" | "ListServices") {
        needs
            .iter_mut()
            .for_each(|need| call.add_cluster(need, call.cluster.as_ref()));
    }
    needs
}

struct Call<'a> {
    cx: &'a Context<'a>,
    input: &'a Members,
    /// The request's cluster; `None` if it is malformed.
    cluster: Option<ClusterName>,
}

impl Call<'_> {
    fn arn(&self, resource: &str) -> String {
        arn::regional(self.cx.arn_scope, "ecs", resource)
    }

    fn need(&self, action: String, kind: &str, text: &str) -> Need {
        if let Some(resource) = self.resolve(kind, text) {
            return self.of_resource(action, &resource);
        }
        let (cluster, service) = (self.cluster.as_ref(), self.service("service"));
        match (kind, cluster) {
            ("task" | "container-instance" | "service", Some(name)) => {
                let mut need = Need::new(action, self.arn(&format!("{kind}/{name}/{text}")));
                self.add_cluster(&mut need, cluster);
                need
            }
            ("task-set", _) if let Some(key) = &service => self.in_service(
                Need::new(
                    action,
                    self.arn(&format!("task-set/{}/{}/{text}", key.cluster, key.name)),
                ),
                key,
            ),
            _ if kind.starts_with('{') => match self.deployment(text) {
                Some((key, arn)) => self
                    .in_service(Need::new(action, arn), &key)
                    .tagged(self.cx.state.tags_of(&Tagged::Service(key.clone()))),
                None => Need::new(action, text),
            },
            // The family has no active revision now, but a point-in-time read may find one.
            ("task-definition", _)
                if let Ok(DefinitionReference::Newest(family)) =
                    self.cx.arn_scope.parse_definition(text) =>
            {
                let need = Need::new(action, self.arn(&format!("{kind}/{text}")));
                ownership::in_family(self.cx.state, &family, need)
            }
            _ => Need::new(action, self.arn(&format!("{kind}/{text}"))),
        }
    }

    fn resolve(&self, kind: &str, text: &str) -> Option<Tagged> {
        let scope = self.cx.arn_scope;
        Some(match kind {
            "cluster" => Tagged::Cluster(scope.parse_cluster(text).ok()?),
            "capacity-provider" => Tagged::Provider(scope.parse_provider(text).ok()?),
            "task" => Tagged::Task(scope.parse_task(text).ok()?.id),
            "container-instance" => Tagged::Instance(scope.parse_instance(text).ok()?.id),
            "service" => Tagged::Service(self.service_key(text)?),
            "task-set" => {
                Tagged::TaskSet(scope.parse_task_set(text, &self.service("service")?).ok()?)
            }
            "task-definition" => Tagged::Definition(match scope.parse_definition(text).ok()? {
                DefinitionReference::Exact(id) => id,
                DefinitionReference::Newest(family) => {
                    self.cx.state.newest_definition(&family)?.id.clone()
                }
            }),
            "{resourceArn}" => tags::named(self.cx, text).ok()?,
            _ => return None,
        })
    }

    /// A task or an instance is in the cluster that the state has for it, whatever the request says.
    fn of_resource(&self, action: String, resource: &Tagged) -> Need {
        let (state, scope) = (self.cx.state, self.cx.arn_scope);
        let requested = self
            .cluster
            .clone()
            .unwrap_or_else(ClusterName::default_cluster);
        let (arn, cluster) = match resource {
            Tagged::Cluster(name) => (scope.cluster(name), Some(name)),
            Tagged::Definition(id) => (scope.definition(id), None),
            Tagged::Provider(name) => (scope.provider(name), None),
            Tagged::Task(id) => {
                let cluster = state.cluster_of_task(id).unwrap_or(&requested);
                (scope.task(cluster, *id), Some(cluster))
            }
            Tagged::Instance(id) => {
                let cluster = state
                    .instance(id)
                    .map_or(&requested, |instance| &instance.cluster);
                (scope.instance(cluster, *id), Some(cluster))
            }
            Tagged::Service(key) => (scope.service(key), None),
            Tagged::TaskSet(key) => (scope.task_set(key), None),
        };
        let mut need = Need::new(action, arn).tagged(state.tags_of(resource));
        self.add_cluster(&mut need, cluster);
        match resource {
            Tagged::Service(key) => self.in_service(need, key),
            Tagged::TaskSet(key) => self.in_service(need, &key.service),
            Tagged::Definition(id) => ownership::in_family(state, &id.family, need),
            _ => need,
        }
    }

    fn service(&self, member: &str) -> Option<ServiceKey> {
        self.service_key(texts(self.input, member).next()?)
    }

    fn service_key(&self, text: &str) -> Option<ServiceKey> {
        let named = self.cx.arn_scope.parse_service(text).ok()?;
        Some(ServiceKey {
            cluster: named.cluster.or_else(|| self.cluster.clone())?,
            name: named.id,
        })
    }

    /// The service and the ARN of a deployment or a revision. The service comes from the state, and not from the ARN that the caller gave.
    fn deployment(&self, arn: &str) -> Option<(ServiceKey, String)> {
        let (state, scope) = (self.cx.state, self.cx.arn_scope);
        let named = || {
            let mut parts = arn.split('/').skip(1);
            Some(ServiceKey {
                cluster: parts.next()?.parse().ok()?,
                name: parts.next()?.parse().ok()?,
            })
        };
        if let Ok(id) = scope.parse_service_deployment(arn) {
            let stored = state.service_deployment(id).map(|one| one.service.clone());
            let key = stored.or_else(named)?;
            return Some((key.clone(), scope.service_deployment(&key, id)));
        }
        let id = scope.parse_service_revision(arn).ok()?;
        let key = state
            .revision(id)
            .map(|one| one.service.clone())
            .or_else(named)?;
        Some((key.clone(), scope.service_revision(&key, id)))
    }

    /// Attributes that concern more than their cluster need a right of their own, on the same resource.
    fn add_attributes(&self, needs: &mut Vec<Need>) {
        let mut names = values_at(self.input, "attributes.name");
        // The list is truncated only at a length at which the call is denied anyway.
        names.retain(|name| is_privileged(name));
        let resources: BTreeSet<String> = needs.iter().map(|it| it.resource.clone()).collect();
        for resource in resources.into_iter().filter(|_| !names.is_empty()) {
            let mut need = Need::new(SET_ATTRIBUTE, resource);
            self.add_cluster(&mut need, self.cluster.as_ref());
            for name in &names {
                need.keys.add(ATTRIBUTE_KEY, name);
            }
            needs.push(need);
        }
    }

    fn attribute_targets(&self, operation: &Operation) -> Vec<Need> {
        let attributes = self
            .input
            .get("attributes")
            .and_then(Value::as_array)
            .into_iter()
            .flatten();
        let mut targets: Vec<&str> = attributes
            .filter_map(|one| one["targetId"].as_str())
            .take(quorate_services_base::access::LIST_MAX)
            .collect();
        if targets.is_empty() {
            targets.push("*");
        }
        targets
            .into_iter()
            .map(|text| self.need(operation.action(), "container-instance", text))
            .collect()
    }

    fn add_cluster(&self, need: &mut Need, cluster: Option<&ClusterName>) {
        if let Some(name) = cluster {
            need.keys
                .add("ecs:cluster", self.cx.arn_scope.cluster(name));
        }
    }

    fn in_service(&self, mut need: Need, key: &ServiceKey) -> Need {
        self.add_cluster(&mut need, Some(&key.cluster));
        need.keys.add("ecs:service", self.cx.arn_scope.service(key));
        need
    }

    /// As in AWS, a session needs `ecs:ExecuteCommand` on the task and on its cluster. A forwarded port needs that too.
    fn add_session(&self, operation: &Operation, needs: &mut Vec<Need>) {
        let (action, task) = (
            || "ecs:ExecuteCommand".to_owned(),
            texts(self.input, "task").next().unwrap_or("*"),
        );
        if operation.action() != action() {
            needs.push(self.need(action(), "task", task));
        }
        needs.push(self.need(
            action(),
            "cluster",
            texts(self.input, "cluster").next().unwrap_or_default(),
        ));
        let task_arn = needs[0].resource.clone();
        for need in needs {
            need.keys.add("ecs:task", &task_arn);
            self.add_container(need);
        }
    }

    fn add_container(&self, need: &mut Need) {
        let port = self
            .input
            .get("port")
            .and_then(Value::as_u64)
            .and_then(|port| port.try_into().ok())
            .unwrap_or(0);
        let implied = || {
            let id = self
                .cx
                .arn_scope
                .parse_task(texts(self.input, "task").next()?)
                .ok()?
                .id;
            Some(
                quorate_services_ecs::ecs::execute::implied_container(
                    self.cx.state.task(&id)?,
                    port,
                )?
                .name
                .as_str(),
            )
        };
        if let Some(name) = texts(self.input, "container").next().or_else(implied) {
            need.keys.add("ecs:container-name", name);
        }
    }

    /// The call's own condition keys depend on the revision that it names. [`launch::authorize`] decides again on what the handler has resolved.
    fn add_launch(&self, needs: &mut Vec<Need>) {
        let definition = texts(self.input, "taskDefinition")
            .chain(texts(self.input, "taskDefinitionArn"))
            .next()
            .and_then(|text| definitions::usable(self.cx, text).ok());
        let overrides = self.input.get("overrides").and_then(Value::as_object);
        let of_service = self
            .service("service")
            .or_else(|| self.service("serviceArn"))
            .map(|key| key.cluster);
        if let Some((definition, cluster)) =
            definition.zip(of_service.as_ref().or(self.cluster.as_ref()))
        {
            RequestedLaunch::new(definition, overrides.cloned().unwrap_or_default(), cluster)
                .add_needs(self.cx, needs);
        }
    }
}
