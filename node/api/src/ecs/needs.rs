//! The resources and condition keys of ECS's operations, and of Quorate's own that concern a cluster.
//!
//! A name is resolved as its handler resolves it. Text that names nothing stays in the ARN as it is, and the handler refuses it.

use quorate_aws::arn;
use quorate_core::arn::DefinitionReference;
use quorate_core::command::Tagged;
use quorate_core::documents::definition::privileges::{self, Roles, role_key};
use quorate_core::ids::{ClusterName, ServiceKey};
use quorate_core::state::TaskDefinition;
use serde_json::{Map, Value};

use super::{definitions, tags};
use crate::access::{Need, each_named, texts};
use crate::context::Context;
use crate::iam::task_roles::pass_role;
use crate::operation::Operation;
use crate::task_secrets;

type Members = Map<String, Value>;

pub(crate) fn of(cx: &Context<'_>, operation: &Operation, input: &Members) -> Vec<Need> {
    let listing = match operation.name {
        "DescribeAttention" => Some("ListClusters"),
        "SearchTasks" => Some("ListTasks"),
        "ListServiceSummaries" => Some("ListServices"),
        "ListInstanceSummaries" => Some("ListContainerInstances"),
        _ => None,
    };
    let operation = listing.map_or(operation, |name| {
        crate::find("ecs", name).expect("ECS has these operations")
    });
    let named = texts(input, "cluster").next();
    if named.is_none() && matches!(operation.name, "DescribeChanges" | "WatchEvents") {
        return vec![Need::new(operation.action(), "*")];
    }
    let cluster = cx.arn_scope.parse_cluster(named.unwrap_or_default()).ok();
    let call = Call { cx, input, cluster };
    let mut needs = match operation.name {
        "RegisterTaskDefinition" => each_named(operation, input, "*", |action, family| {
            Need::new(action, call.arn(&format!("task-definition/{family}:*")))
        }),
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
    match operation.name {
        "RegisterTaskDefinition" => call.add_privileges(
            &mut needs,
            &Roles::of(input),
            &privileges::host_access(input),
        ),
        "RunTask" | "StartTask" | "CreateService" | "UpdateService" | "CreateTaskSet" => {
            call.add_launch(&mut needs);
            needs.extend(super::services::hooks::targets(input).flat_map(|arn| call.of_hook(arn)));
        }
        "ExecuteCommand" | "ForwardPort" => call.add_session(operation, &mut needs),
        _ => {}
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
            _ if kind.starts_with('{') => match self.service_of_deployment(text) {
                Some(key) => self
                    .in_service(Need::new(action, text), key)
                    .tagged(self.cx.state.tags_of(&Tagged::Service(key.clone()))),
                None => Need::new(action, text),
            },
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

    fn service_of_deployment(&self, arn: &str) -> Option<&ServiceKey> {
        let (state, scope) = (self.cx.state, self.cx.arn_scope);
        match scope.parse_service_deployment(arn) {
            Ok(id) => Some(&state.service_deployment(id)?.service),
            Err(_) => Some(
                &state
                    .revision(scope.parse_service_revision(arn).ok()?)?
                    .service,
            ),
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
            .take(crate::access::LIST_MAX)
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
                super::execute::implied_container(self.cx.state.task(&id)?, port)?
                    .name
                    .as_str(),
            )
        };
        if let Some(name) = texts(self.input, "container").next().or_else(implied) {
            need.keys.add("ecs:container-name", name);
        }
    }

    /// A launch needs its roles. Without an execution role that exists, the caller also needs the task's secrets.
    fn add_launch(&self, needs: &mut Vec<Need>) {
        let exec = self
            .input
            .get("enableExecuteCommand")
            .and_then(Value::as_bool);
        for need in needs.iter_mut() {
            exec.inspect(|is_enabled| {
                need.keys
                    .add("ecs:enable-execute-command", is_enabled.to_string());
            });
        }
        let definition = texts(self.input, "taskDefinition")
            .next()
            .and_then(|text| definitions::usable(self.cx, text).ok());
        if let Some(definition) = definition {
            self.add_definition(needs, definition);
        }
    }

    /// A hook's task needs what RunTask needs. A hook of the service's own family runs the deployed revision, not the newest.
    fn of_hook(&self, arn: &str) -> Vec<Need> {
        let state = self.cx.state;
        let deployed = self
            .service("service")
            .and_then(|key| state.definition(&state.service(&key)?.primary()?.definition));
        let requested = texts(self.input, "taskDefinition")
            .next()
            .and_then(|text| definitions::usable(self.cx, text).ok());
        let own = requested
            .or(deployed)
            .filter(|one| arn.ends_with(&format!("/{}", one.id.family)));
        let each = definitions::usable(self.cx, arn)
            .ok()
            .into_iter()
            .chain(own)
            .flat_map(|definition| {
                let mut needs = vec![self.of_resource(
                    "ecs:RunTask".to_owned(),
                    &Tagged::Definition(definition.id.clone()),
                )];
                self.add_cluster(&mut needs[0], self.cluster.as_ref());
                self.add_definition(&mut needs, definition);
                needs
            });
        each.collect()
    }

    fn add_definition(&self, needs: &mut Vec<Need>, definition: &TaskDefinition) {
        let (state, scope) = (self.cx.state, self.cx.arn_scope);
        needs.iter_mut().for_each(|need| {
            need.keys
                .add("ecs:task-definition", scope.definition(&definition.id));
        });
        let features = definition.features();
        let roles = features.roles.overridden(
            self.input
                .get("overrides")
                .and_then(Value::as_object)
                .unwrap_or(&Map::new()),
        );
        self.add_privileges(needs, &roles, &features.host_access);
        if roles
            .execution
            .is_none_or(|role| state.table().get(&role_key(&role)).is_none())
        {
            let references = features
                .containers
                .iter()
                .flat_map(|container| &container.secrets);
            needs.extend(
                references
                    .flat_map(|reference| task_secrets::needs_at_launch(state, scope, reference)),
            );
        }
    }

    fn add_privileges(&self, needs: &mut Vec<Need>, roles: &Roles, host_access: &[&str]) {
        for need in needs.iter_mut() {
            need.keys.add(
                "ecs:privileged",
                host_access.contains(&"privileged").to_string(),
            );
            host_access
                .iter()
                .for_each(|kind| need.keys.add("quorate:HostAccess", *kind));
        }
        needs.extend(
            roles
                .all()
                .map(|role| pass_role(self.cx.state, self.cx.arn_scope, role)),
        );
    }
}
