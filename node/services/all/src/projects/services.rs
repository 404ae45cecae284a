//! Creates and updates the ECS services of a project. An update sends only the members that the file decides.

use quorate_core::Rejection;
use quorate_core::documents::Scheduling;
use quorate_core::state::{self, ServiceStatus};
use quorate_resources::extensions::{self, COLOCATION_SUFFIX, Extensions};
use quorate_resources::stateful;
use quorate_responses::project::{PROJECT_TAG, Service};
use quorate_services_base::json::{items, text};
use quorate_services_base::records::Record;
use quorate_services_ecs::ecs::rejection;
use quorate_services_monitoring::autoscaling::targets::Target;
use serde_json::{Map, Value, json};

use super::definition::document;
use super::pass::{Flow, Pass, Stop};
use super::row::Member;
use super::{groups, invalid, mounts};
use crate::ingress::{self, Backend};

/// The health check grace period. It is long because Compose never stops a container for starting slowly.
const GRACE_S: u64 = 300;
/// The grace period in the first deployment of a service with volumes. A database that is stopped during its initial import would
/// restart with half of its data.
const FIRST_GRACE_S: u64 = 86_400;

/// Whether UpdateService can turn `found` into `service`.
pub(super) fn can_become(found: &state::Service, service: &Service) -> bool {
    !service.is_job() && service.replicas.is_none() == (found.spec.scheduling == Scheduling::Daemon)
}

pub(super) fn is_stateful(service: &Service) -> bool {
    items(&service.definition["containerDefinitions"])
        .iter()
        .any(|it| it["dockerLabels"][stateful::LABEL] == "true")
}

/// The grace period of a service, which covers the `start_period` of its health checks.
fn grace_s(service: &Service) -> u64 {
    let start_period_s = |container: &Value| {
        let options = Extensions::parse(container["dockerLabels"][extensions::LABEL].as_str());
        options
            .health_timing
            .start_period_ms
            .map_or(0, |ms| u64::from(ms).div_ceil(1000))
    };
    items(&service.definition["containerDefinitions"])
        .iter()
        .map(start_period_s)
        .fold(GRACE_S, u64::max)
}

fn breaker(is_enabled: bool) -> Value {
    json!({"enable": is_enabled, "rollback": is_enabled})
}

/// A service that was scaled up outside the file must not stop all its tasks at once.
fn percentages(service: &Service, count: u64) -> Value {
    match service.replicas {
        None => json!({}),
        Some(_) if service.stops_first && count <= 1 => {
            json!({"minimumHealthyPercent": 0, "maximumPercent": 100})
        }
        Some(_) => json!({"minimumHealthyPercent": 100, "maximumPercent": 200}),
    }
}

fn has_same_items(one: &Value, other: &Value) -> bool {
    items(one).len() == items(other).len() && items(one).iter().all(|it| items(other).contains(it))
}

impl Pass<'_> {
    pub(super) fn existing(&self, service: &Service) -> Option<&state::Service> {
        self.project
            .service(&self.steps.state, &service.family)
            .filter(|it| it.status == ServiceStatus::Active)
    }

    /// The members of the service's newest revision, such as its load balancers.
    fn revision(&self, service: &Service) -> Value {
        let revision = self
            .existing(service)
            .and_then(|it| self.steps.state.revision(it.primary()?.id));
        revision
            .map(|it| it.document.object().into())
            .unwrap_or_default()
    }

    /// The entries of `loadBalancers` that the file has not set.
    pub(super) fn foreign_targets(&self, service: &Service) -> Vec<Value> {
        let mut all = items(&self.revision(service)["loadBalancers"]).to_vec();
        let of_ports = if all.is_empty() {
            Vec::new()
        } else {
            self.port_groups()
        };
        all.retain(|target| {
            let group = text(&target["targetGroupArn"]);
            let is_of_domain = self.project.domains.values().any(|it| it.group == group);
            !is_of_domain
                && !self.is_retired(group)
                && of_ports.iter().all(|it| it.target_group_arn != group)
        });
        all
    }

    /// The service's network, load balancers and registry, as far as they differ from its newest revision.
    fn changed_attachments(&self, service: &Service) -> Map<String, Value> {
        let mut own = self
            .project
            .attachments
            .get(&service.family)
            .cloned()
            .unwrap_or_default();
        let before = self.revision(service);
        let container = &service.definition["containerDefinitions"][0]["name"];
        let targets = own.targets.iter().map(|(group, port)| json!({"targetGroupArn": group, "containerName": container, "containerPort": port}));
        let mut changed = Map::new();
        changed.insert(
            "loadBalancers".into(),
            targets.chain(self.foreign_targets(service)).collect(),
        );
        changed.insert(
            "serviceRegistries".into(),
            own.registry
                .iter()
                .map(|arn| json!({"registryArn": arn}))
                .collect(),
        );
        changed.retain(|member, value| !has_same_items(value, &before[member]));
        let old_groups = &before["networkConfiguration"]["awsvpcConfiguration"]["securityGroups"];
        let added = items(old_groups)
            .iter()
            .map(text)
            .filter(|id| !groups::is_of_any_project(&self.steps.state, id));
        own.security_groups.extend(added.map(str::to_owned));
        if service.has_own_address()
            && (old_groups.is_null() || !has_same_items(&json!(own.security_groups), old_groups))
        {
            changed.insert("networkConfiguration".into(), own.network_configuration());
        }
        changed
    }

    pub(super) fn deploy_service(&mut self, service: &Service, is_forced: bool) -> Flow<Member> {
        let found = self
            .project
            .service(&self.steps.state, &service.family)
            .cloned();
        match &found {
            Some(it) if !self.project.has(it) => {
                return Err(self.taken(&format!("service {}", service.family)));
            }
            Some(it) if it.status != ServiceStatus::Active => {
                self.wait_for(format!("the deleted service {} to stop", service.family))?;
            }
            _ => {}
        }
        let definition = self.ensure_definition(service)?;
        let mut body = Value::from(self.changed_attachments(service));
        let before = found.as_ref().and_then(state::Service::primary);
        if self.existing(service).is_none() || before.is_none_or(|it| it.definition != definition) {
            body["taskDefinition"] = self.steps.cx.arn_scope.definition(&definition).into();
        }
        match &found {
            None => self.create_service(service, body)?,
            Some(it) if it.status == ServiceStatus::Active => {
                self.update_service(service, it, body, is_forced)?;
            }
            // Only a rehearsal gets here, because it cannot wait for the old service to stop.
            Some(it) => self.rehearse_recreation(service, it, body)?,
        }
        let primary = self.existing(service).and_then(state::Service::primary);
        Ok(Member {
            began_at: self.steps.cx.now,
            deployment: primary.map(|it| it.id),
            earlier_failures: primary.map_or(0, |it| it.failed_in_all),
            is_changed: primary.map(|it| it.id) != before.map(|it| it.id),
            ..Member::default()
        })
    }

    /// Finds the errors of CreateService while the deleted service `old` still has the name. The state machine rejects that name
    /// only after the request has been authorized and validated, so that rejection means that the request is valid.
    fn rehearse_recreation(
        &mut self,
        service: &Service,
        old: &state::Service,
        body: Value,
    ) -> Flow {
        let draining = Rejection::ServiceDraining(old.key.clone());
        let expected = rejection(&draining, &self.steps.state, self.steps.cx.arn_scope);
        match self.create_service(service, body) {
            Err(Stop::Failed(error)) if error.message() == expected.message() => Ok(()),
            other => other,
        }
    }

    fn create_service(&mut self, service: &Service, mut body: Value) -> Flow {
        let has_volumes = service.definition.get("volumes").is_some();
        body["cluster"] = json!(self.project.cluster);
        body["serviceName"] = json!(service.family);
        body["schedulingStrategy"] = if service.replicas.is_some() {
            "REPLICA"
        } else {
            "DAEMON"
        }
        .into();
        body["desiredCount"] = json!(service.replicas);
        body["enableExecuteCommand"] = true.into();
        body["tags"] = json!([{"key": PROJECT_TAG, "value": self.project.name}]);
        body["healthCheckGracePeriodSeconds"] = grace_s(service)
            .max(if has_volumes && service.restarts_max().is_none() {
                FIRST_GRACE_S
            } else {
                0
            })
            .into();
        body["deploymentConfiguration"] =
            percentages(service, service.replicas.unwrap_or(0).into());
        // There is nothing to roll back to yet, and Compose keeps restarting a failing container.
        body["deploymentConfiguration"]["deploymentCircuitBreaker"] = breaker(false);
        if service.restarts_max().is_none() {
            self.project.without_breaker.insert(service.family.clone());
        }
        self.list("create", "service", &service.family);
        Ok(self.steps.write("ecs:CreateService", body)?)
    }

    fn update_service(
        &mut self,
        service: &Service,
        found: &state::Service,
        mut body: Value,
        is_forced: bool,
    ) -> Flow {
        let labels = [
            ("loadBalancers", "ports and domains"),
            ("networkConfiguration", "networks"),
            ("serviceRegistries", "name"),
        ];
        let mut details = Vec::from_iter(
            labels
                .iter()
                .filter(|it| body.get(it.0).is_some())
                .map(|it| format!("{}: changed", it.1)),
        );
        if let Some(count) = self
            .replicas(service, found)
            .filter(|it| *it != found.spec.desired_count)
        {
            details.push(format!("replicas: {} -> {count}", found.spec.desired_count));
            body["desiredCount"] = count.into();
        }
        self.update_deployment_settings(service, found, &mut body, &mut details);
        // Only a new task replaces the content of a volume, and the last one did not.
        let is_stale = body["taskDefinition"].is_null()
            && found.deployments.len() == 1
            && mounts::sticky_volumes(&service.definition)
                .any(|it| self.project.work.refilled.contains(&it.0));
        let has_failed = found
            .primary()
            .is_some_and(|it| it.rollout == state::Rollout::Failed);
        let given_up = found.primary().filter(|it| it.has_given_up());
        if is_forced || is_stale || has_failed {
            details.push("the tasks are replaced".to_owned());
            body["forceNewDeployment"] = true.into();
        } else if let Some(deployment) = given_up
            && body["taskDefinition"].is_null()
        {
            details.push("the replicas that have failed start again".to_owned());
            self.revive_replicas(found, deployment.restarts.ended, &mut body)?;
        }
        self.note_other_routes(found);
        self.keep_reachable(found, &body)?;
        if body == json!({}) {
            return Ok(());
        }
        body["cluster"] = json!(self.project.cluster);
        body["service"] = json!(service.family);
        body["placementConstraints"] = self.pin_to_instance(service, found)?;
        *self.list("update", "service", &service.family) = details;
        Ok(self.steps.write("ecs:UpdateService", body)?)
    }

    /// Removes the replicas that have ended, and makes `update` add new replicas. The scheduler sees only both writes together, so
    /// the other replicas keep their tasks.
    fn revive_replicas(&mut self, found: &state::Service, ended: u64, update: &mut Value) -> Flow {
        let count = found.spec.desired_count;
        if update["desiredCount"].is_null() {
            update["desiredCount"] = count.into();
        }
        let body = json!({"cluster": found.key.cluster, "service": found.key.name, "desiredCount": count.saturating_sub(ended)});
        Ok(self.steps.write("ecs:UpdateService", body)?)
    }

    /// Adds to an update the order, the grace period and the circuit breaker, as far as the file changes them.
    fn update_deployment_settings(
        &mut self,
        service: &Service,
        found: &state::Service,
        body: &mut Value,
        details: &mut Vec<String>,
    ) {
        let earlier = self.earlier(&service.family);
        let count = body["desiredCount"]
            .as_u64()
            .unwrap_or(found.spec.desired_count);
        let stops_first = service.stops_first && count <= 1;
        let is_reordered = earlier
            .iter()
            .any(|it| it.stops_first || service.stops_first)
            || earlier.is_empty() && *body != json!({});
        if is_reordered
            && service.replicas.is_some()
            && stops_first != (found.spec.maximum_percent == 100)
        {
            let first = if stops_first {
                "stop-first"
            } else {
                "start-first"
            };
            details.push(format!("update order: {first}"));
            body["deploymentConfiguration"] = percentages(service, count);
        }
        let (grace, now) = (grace_s(service), found.spec.grace_ms / 1000);
        if grace > now.max(GRACE_S) || grace < now && earlier.iter().any(|it| grace_s(it) == now) {
            details.push(format!(
                "no health check stops a task in its first {grace} s"
            ));
            body["healthCheckGracePeriodSeconds"] = grace.into();
        }
        // The breaker would run the old version again, or give up before the limit on restarts is reached.
        if service.restarts_max().is_some() {
            self.project.without_breaker.remove(&service.family);
            if found.spec.breaker.enabled {
                body["deploymentConfiguration"]["deploymentCircuitBreaker"] = breaker(false);
            }
        } else if earlier.iter().any(|it| it.restarts_max().is_some()) {
            self.project.without_breaker.insert(service.family.clone());
        }
    }

    /// If the service changes its security groups, lets the shared load balancer into the new groups.
    fn keep_reachable(&mut self, found: &state::Service, update: &Value) -> Flow {
        let state = self.steps.cx.state;
        let groups = Vec::from_iter(
            items(&update["networkConfiguration"]["awsvpcConfiguration"]["securityGroups"])
                .iter()
                .map(|it| text(it).to_owned()),
        );
        let revision = found
            .primary()
            .filter(|_| !groups.is_empty())
            .and_then(|it| state.revision(it.id));
        for target in revision.iter().flat_map(|it| &it.spec.balancing.targets) {
            if !ingress::urls_of(&self.steps.state, &target.group).is_empty() {
                let backend = Backend {
                    service: &found.key,
                    is_awsvpc: true,
                    container_port: target.container_port,
                    health_path: None,
                    security_groups: &groups,
                };
                let balancer = ingress::balancer(&mut self.steps, false)?;
                backend.admit(&mut self.steps, &balancer)?;
            }
        }
        Ok(())
    }

    pub(super) fn is_autoscaled(&self, family: &str) -> bool {
        let id = format!("service/{}/{family}", self.project.cluster);
        Record::<Target>::get(&self.steps.state, &id).is_some()
    }

    /// The desired count that the service is to get, or `None` if it keeps its count.
    fn replicas(&mut self, service: &Service, found: &state::Service) -> Option<u64> {
        let of_file = u64::from(service.replicas?);
        let name = &service.family;
        let now = found.spec.desired_count;
        if now == of_file {
            return None;
        }
        let earlier = self.earlier(name);
        let is_from_file = earlier
            .iter()
            .any(|it| it.sets_replicas && it.replicas.map(u64::from) == Some(now));
        if self.is_autoscaled(name) && !is_stateful(service) {
            self.autoscaled.insert(name.clone(), now);
            self.drift.push(if service.sets_replicas {
                format!("Autoscaling controls {name}, so the requested number of replicas ({of_file}) is not applied. The number stays at {now}.")
            } else {
                format!("Autoscaling has set the number of replicas of {name} to {now}. That number is kept.")
            });
            return None;
        }
        // The default of one replica could stop the primary of a stateful service.
        let may_reset = service.sets_replicas || !is_stateful(service);
        // As in Compose, `up` starts a service that was stopped or has completed.
        if is_from_file && may_reset || now == 0 {
            return Some(of_file);
        }
        if !service.sets_replicas {
            self.drift.push(format!(
                "{name} has {now} replicas, and the file sets no number. They are kept."
            ));
            return None;
        }
        if earlier
            .iter()
            .all(|it| it.replicas.map(u64::from) != Some(now))
            && !earlier.is_empty()
            && !(now < of_file
                && found
                    .primary()
                    .is_some_and(|it| self.steps.state.may_complete(&it.definition)))
        {
            self.drift.push(format!(
                "{name} was scaled to {now} outside the file. It returns to the file's number."
            ));
        }
        Some(of_file)
    }

    /// Enables the rollback of failed deployments for each service that now has a deployment to roll back to.
    pub(super) fn enable_breakers(&mut self) {
        for family in std::mem::take(&mut self.project.without_breaker) {
            let Some(found) = self
                .project
                .service(self.steps.cx.state, &family)
                .filter(|it| self.project.has(it))
            else {
                continue;
            };
            if found.completed.is_none() {
                self.project.without_breaker.insert(family);
                continue;
            }
            let of_file = self
                .specification
                .services
                .iter()
                .find(|it| it.family == family);
            let body = json!({
                "cluster": self.project.cluster, "service": family,
                "healthCheckGracePeriodSeconds": (found.spec.grace_ms == FIRST_GRACE_S * 1000).then(|| of_file.map_or(GRACE_S, grace_s)),
                "deploymentConfiguration": (!found.spec.breaker.enabled).then(|| json!({"deploymentCircuitBreaker": breaker(true)})),
            });
            self.steps.try_unchecked("ecs:UpdateService", &body);
        }
    }

    /// The constraint that keeps a service on its instance, if it writes to a host path and has no colocation volume yet.
    fn pin_to_instance(&mut self, service: &Service, found: &state::Service) -> Flow<Value> {
        let state = self.steps.cx.state;
        let running = self
            .current_definition(service)
            .map(document)
            .unwrap_or_default();
        let volumes = items(&running["volumes"]);
        let is_pinned = !found.spec.constraints.is_empty()
            || volumes
                .iter()
                .any(|it| text(&it["name"]).ends_with(COLOCATION_SUFFIX));
        let has_data = service.has_host_data
            && volumes
                .iter()
                .any(|it| it["host"]["sourcePath"].is_string());
        let instances = |of: &state::Service| {
            Vec::from_iter(
                state
                    .live_tasks_of(&of.key)
                    .filter(|it| !it.must_stop())
                    .map(|it| it.instance),
            )
        };
        let Some(instance) = instances(found).pop().filter(|_| has_data && !is_pinned) else {
            return Ok(Value::Null);
        };
        for other in self
            .specification
            .services
            .iter()
            .filter(|it| it.has_host_data)
        {
            if self
                .project
                .service(state, &other.family)
                .into_iter()
                .flat_map(instances)
                .any(|it| it != instance)
            {
                return Err(invalid(format!("The services {} and {} use paths of different instances, and must run on one instance. Move one service's data to the other instance, and then delete that service.", service.name, other.name)).into());
            }
        }
        let body =
            json!({"cluster": self.project.cluster, "containerInstances": [instance.to_string()]});
        let described: Value = self.steps.call("ecs:DescribeContainerInstances", body)?;
        let id = text(&described["containerInstances"][0]["ec2InstanceId"]);
        Ok(json!([{"type": "memberOf", "expression": format!("ec2InstanceId == {id}")}]))
    }
}
