//! Creates and updates the ECS services of a project. An update sends only the members that the file decides.

use quorate_core::Rejection;
use quorate_core::documents::Scheduling;
use quorate_core::state::{self, ServiceStatus};
use quorate_operations::ecs;
use quorate_operations::project::{PROJECT_TAG, Service};
use quorate_resources::extensions::COLOCATION_SUFFIX;
use quorate_resources::stateful;
use quorate_resources::task_definition;
use quorate_resources::task_definition::ContainerDefinition;
use quorate_services_base::records::Record;
use quorate_services_ecs::ecs::rejection;
use quorate_services_monitoring::autoscaling::targets::ScalableTargetRow;

use super::pass::{Flow, Pass, Stop};
use super::row::Member;
use super::{groups, invalid, mounts};
use crate::apps::ingress::{self, Backend};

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
    service
        .definition
        .container_definitions
        .iter()
        .any(|container| container.label(stateful::LABEL) == Some("true"))
}

/// The grace period of a service, which covers the `start_period` of its health checks.
fn grace_s(service: &Service) -> u64 {
    let start_period_s = |container: &ContainerDefinition| {
        container
            .extensions()
            .health_timing
            .start_period_ms
            .map_or(0, |ms| u64::from(ms).div_ceil(1000))
    };
    service
        .definition
        .container_definitions
        .iter()
        .map(start_period_s)
        .fold(GRACE_S, u64::max)
}

fn breaker(is_enabled: bool) -> ecs::DeploymentCircuitBreaker {
    ecs::DeploymentCircuitBreaker {
        enable: is_enabled,
        rollback: is_enabled,
    }
}

/// A service that was scaled up outside the file must not stop all its tasks at once.
fn percentages(service: &Service, count: u64) -> ecs::DeploymentConfiguration {
    let (minimum, maximum) = match service.replicas {
        None => return ecs::DeploymentConfiguration::default(),
        Some(_) if service.stops_first && count <= 1 => (0, 100),
        Some(_) => (100, 200),
    };
    ecs::DeploymentConfiguration {
        minimum_healthy_percent: Some(minimum),
        maximum_percent: Some(maximum),
        ..Default::default()
    }
}

fn has_same_items<T: PartialEq>(one: &[T], other: &[T]) -> bool {
    one.len() == other.len() && one.iter().all(|item| other.contains(item))
}

impl Pass<'_> {
    pub(super) fn existing(&self, service: &Service) -> Option<&state::Service> {
        self.project
            .service(&self.steps.state, &service.family)
            .filter(|it| it.status == ServiceStatus::Active)
    }

    /// The members of the service's newest revision, such as its load balancers.
    fn revision(&self, service: &Service) -> ecs::ServiceRevision {
        let revision = self
            .existing(service)
            .and_then(|it| self.steps.state.revision(it.primary()?.id));
        revision
            .map(crate::apps::steps::revision_members)
            .unwrap_or_default()
    }

    /// The entries of `loadBalancers` that the file has not set.
    pub(super) fn foreign_targets(&self, service: &Service) -> Vec<ecs::LoadBalancer> {
        let mut all = self.revision(service).load_balancers;
        let of_ports = if all.is_empty() {
            Vec::new()
        } else {
            self.port_groups()
        };
        all.retain(|target| {
            let group = target.target_group_arn.as_str();
            let is_of_domain = self.project.domains.values().any(|it| it.group == group);
            !is_of_domain
                && !self.is_retired(group)
                && of_ports.iter().all(|it| it.target_group_arn != group)
        });
        all
    }

    /// The service's network, load balancers and registry, as far as they differ from its newest revision.
    fn changed_attachments(&self, service: &Service) -> ecs::UpdateService {
        let mut own = self
            .project
            .attachments
            .get(&service.family)
            .cloned()
            .unwrap_or_default();
        let before = self.revision(service);
        let targets = own.targets.iter().map(|(group, port)| ecs::LoadBalancer {
            target_group_arn: group.clone(),
            container_name: service.definition.main().name.clone(),
            container_port: Some((*port).into()),
            ..Default::default()
        });
        let targets = Vec::from_iter(targets.chain(self.foreign_targets(service)));
        let registries = Vec::from_iter(own.registry.iter().map(|arn| ecs::ServiceRegistry {
            registry_arn: arn.clone(),
            ..Default::default()
        }));
        let old_groups = before.network_configuration.security_groups();
        let added = old_groups
            .iter()
            .filter(|id| !groups::is_of_any_project(&self.steps.state, id));
        own.security_groups.extend(added.cloned());
        let has_same_groups = !old_groups.is_empty()
            && has_same_items(
                &Vec::from_iter(own.security_groups.iter().cloned()),
                old_groups,
            );
        ecs::UpdateService {
            load_balancers: (!has_same_items(&targets, &before.load_balancers)).then_some(targets),
            service_registries: (!has_same_items(&registries, &before.service_registries))
                .then_some(registries),
            network_configuration: (service.has_own_address() && !has_same_groups)
                .then(|| own.network_configuration()),
            ..Default::default()
        }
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
        let mut body = self.changed_attachments(service);
        let before = found.as_ref().and_then(state::Service::primary);
        if self.existing(service).is_none() || before.is_none_or(|it| it.definition != definition) {
            body.task_definition = self.steps.cx.arn_scope.definition(&definition);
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
        body: ecs::UpdateService,
    ) -> Flow {
        let draining = Rejection::ServiceDraining(old.key.clone());
        let expected = rejection(&draining, &self.steps.state, self.steps.cx.arn_scope);
        match self.create_service(service, body) {
            Err(Stop::Failed(error)) if error == expected => Ok(()),
            other => other,
        }
    }

    /// `changes` has the task definition and the attachments.
    fn create_service(&mut self, service: &Service, changes: ecs::UpdateService) -> Flow {
        let is_slow_at_first =
            !service.definition.volumes.is_empty() && service.restarts_max().is_none();
        let request =
            ecs::CreateService {
                cluster: self.project.cluster.to_string(),
                service_name: service.family.clone(),
                task_definition: changes.task_definition,
                load_balancers: changes.load_balancers.unwrap_or_default(),
                service_registries: changes.service_registries.unwrap_or_default(),
                network_configuration: changes.network_configuration,
                scheduling_strategy: if service.replicas.is_some() {
                    "REPLICA"
                } else {
                    "DAEMON"
                }
                .into(),
                desired_count: service.replicas.map(u64::from),
                enable_execute_command: true,
                tags: vec![task_definition::Tag::new(PROJECT_TAG, &self.project.name)],
                health_check_grace_period_seconds: Some(
                    grace_s(service).max(if is_slow_at_first { FIRST_GRACE_S } else { 0 }),
                ),
                deployment_configuration: ecs::DeploymentConfiguration {
                    // There is nothing to roll back to yet, and Compose keeps restarting a failing container.
                    deployment_circuit_breaker: Some(breaker(false)),
                    ..percentages(service, service.replicas.unwrap_or(0).into())
                },
                ..Default::default()
            };
        if service.restarts_max().is_none() {
            self.project.without_breaker.insert(service.family.clone());
        }
        self.list("create", "service", &service.family);
        Ok(self.steps.write(&request)?)
    }

    fn update_service(
        &mut self,
        service: &Service,
        found: &state::Service,
        mut body: ecs::UpdateService,
        is_forced: bool,
    ) -> Flow {
        let attachments = [
            ("ports and domains", body.load_balancers.is_some()),
            ("networks", body.network_configuration.is_some()),
            ("name", body.service_registries.is_some()),
        ];
        let changed = attachments.iter().filter(|(_, is_changed)| *is_changed);
        let mut details = Vec::from_iter(changed.map(|(what, _)| format!("{what}: changed")));
        if let Some(count) = self
            .replicas(service, found)
            .filter(|it| *it != found.spec.desired_count)
        {
            details.push(format!("replicas: {} -> {count}", found.spec.desired_count));
            body.desired_count = Some(count);
        }
        self.update_deployment_settings(service, found, &mut body, &mut details);
        // Only a new task replaces the content of a volume, and the last one did not.
        let is_stale = body.task_definition.is_empty()
            && found.deployments.len() == 1
            && mounts::sticky_volumes(&service.definition)
                .any(|it| self.project.work.refilled.contains(&it.0));
        let has_failed = found
            .primary()
            .is_some_and(|it| it.rollout == state::Rollout::Failed);
        let given_up = found.primary().filter(|it| it.has_given_up());
        if is_forced || is_stale || has_failed {
            details.push("the tasks are replaced".to_owned());
            body.force_new_deployment = true;
        } else if let Some(deployment) = given_up
            && body.task_definition.is_empty()
        {
            details.push("the replicas that have failed start again".to_owned());
            self.revive_replicas(found, deployment.restarts.ended, &mut body)?;
        }
        self.note_other_routes(found);
        self.keep_reachable(found, &body)?;
        if body == ecs::UpdateService::default() {
            return Ok(());
        }
        body.cluster = self.project.cluster.to_string();
        body.service.clone_from(&service.family);
        body.placement_constraints = self
            .pin_to_instance(service, found)?
            .map(|constraint| vec![constraint]);
        *self.list("update", "service", &service.family) = details;
        Ok(self.steps.write(&body)?)
    }

    /// Removes the replicas that have ended, and makes `update` add new replicas. The scheduler sees only both writes together, so
    /// the other replicas keep their tasks.
    fn revive_replicas(
        &mut self,
        found: &state::Service,
        ended: u64,
        update: &mut ecs::UpdateService,
    ) -> Flow {
        let count = found.spec.desired_count;
        update.desired_count.get_or_insert(count);
        let body = ecs::UpdateService {
            cluster: found.key.cluster.to_string(),
            service: found.key.name.to_string(),
            desired_count: Some(count.saturating_sub(ended)),
            ..Default::default()
        };
        Ok(self.steps.write(&body)?)
    }

    /// Adds to an update the order, the grace period and the circuit breaker, as far as the file changes them.
    fn update_deployment_settings(
        &mut self,
        service: &Service,
        found: &state::Service,
        body: &mut ecs::UpdateService,
        details: &mut Vec<String>,
    ) {
        let earlier = self.earlier(&service.family);
        let count = body.desired_count.unwrap_or(found.spec.desired_count);
        let stops_first = service.stops_first && count <= 1;
        // An order that was set outside the file is kept, unless this version or an earlier version asks for stop-first.
        // Without an earlier version, the order changes only together with another member.
        let file_decides_order = if earlier.is_empty() {
            *body != ecs::UpdateService::default()
        } else {
            service.stops_first || earlier.iter().any(|old| old.stops_first)
        };
        let stops_first_now = found.spec.maximum_percent == 100;
        if file_decides_order && service.replicas.is_some() && stops_first != stops_first_now {
            let first = if stops_first {
                "stop-first"
            } else {
                "start-first"
            };
            details.push(format!("update order: {first}"));
            body.deployment_configuration = percentages(service, count);
        }
        let grace = grace_s(service);
        let grace_now = found.spec.grace_ms / 1000;
        // The default never lengthens a grace period, and the file shortens only a period that an earlier version had.
        let file_lengthens = grace > grace_now.max(GRACE_S);
        let file_shortens =
            grace < grace_now && earlier.iter().any(|old| grace_s(old) == grace_now);
        if file_lengthens || file_shortens {
            details.push(format!(
                "no health check stops a task in its first {grace} s"
            ));
            body.health_check_grace_period_seconds = Some(grace);
        }
        // The breaker would run the old version again, or give up before the limit on restarts is reached.
        if service.restarts_max().is_some() {
            self.project.without_breaker.remove(&service.family);
            if found.spec.breaker.enabled {
                body.deployment_configuration.deployment_circuit_breaker = Some(breaker(false));
            }
        } else if earlier.iter().any(|it| it.restarts_max().is_some()) {
            self.project.without_breaker.insert(service.family.clone());
        }
    }

    /// If the service changes its security groups, lets the shared load balancer into the new groups.
    fn keep_reachable(&mut self, found: &state::Service, update: &ecs::UpdateService) -> Flow {
        let state = self.steps.cx.state;
        let groups = update
            .network_configuration
            .as_ref()
            .map_or(&[][..], ecs::NetworkConfiguration::security_groups);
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
                    security_groups: groups,
                };
                let balancer = ingress::balancer(&mut self.steps, false)?;
                backend.admit(&mut self.steps, &balancer)?;
            }
        }
        Ok(())
    }

    pub(super) fn is_autoscaled(&self, family: &str) -> bool {
        let id = format!("service/{}/{family}", self.project.cluster);
        Record::<ScalableTargetRow>::get(&self.steps.state, &id).is_some()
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
        let differs_from_earlier = !earlier.is_empty()
            && earlier
                .iter()
                .all(|old| old.replicas.map(u64::from) != Some(now));
        if differs_from_earlier && !self.may_have_completed_replicas(found, of_file) {
            self.drift.push(format!(
                "{name} was scaled to {now} outside the file. It returns to the file's number."
            ));
        }
        Some(of_file)
    }

    /// Whether the service may have fewer replicas than `of_file` because some replicas have completed their work.
    fn may_have_completed_replicas(&self, found: &state::Service, of_file: u64) -> bool {
        found.spec.desired_count < of_file
            && found
                .primary()
                .is_some_and(|primary| self.steps.state.may_complete(&primary.definition))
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
            let body = ecs::UpdateService {
                cluster: self.project.cluster.to_string(),
                service: family.clone(),
                health_check_grace_period_seconds: (found.spec.grace_ms == FIRST_GRACE_S * 1000)
                    .then(|| of_file.map_or(GRACE_S, grace_s)),
                deployment_configuration: ecs::DeploymentConfiguration {
                    deployment_circuit_breaker: (!found.spec.breaker.enabled)
                        .then(|| breaker(true)),
                    ..Default::default()
                },
                ..Default::default()
            };
            self.steps.try_unchecked(&body);
        }
    }

    /// The constraint that keeps a service on its instance, if it writes to a host path and has no colocation volume yet.
    fn pin_to_instance(
        &mut self,
        service: &Service,
        found: &state::Service,
    ) -> Flow<Option<ecs::PlacementConstraint>> {
        let state = self.steps.cx.state;
        let volumes = self
            .current_definition(service)
            .map_or(&[][..], |running| &running.parsed().volumes);
        let is_pinned = !found.spec.constraints.is_empty()
            || volumes
                .iter()
                .any(|it| it.name.ends_with(COLOCATION_SUFFIX));
        let has_data = service.has_host_data && volumes.iter().any(|it| it.host_path().is_some());
        let instances = |of: &state::Service| {
            Vec::from_iter(
                state
                    .live_tasks_of(&of.key)
                    .filter(|it| !it.must_stop())
                    .map(|it| it.instance),
            )
        };
        let Some(instance) = instances(found).pop().filter(|_| has_data && !is_pinned) else {
            return Ok(None);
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
        let body = ecs::DescribeContainerInstances {
            cluster: self.project.cluster.to_string(),
            container_instances: vec![instance.to_string()],
            ..Default::default()
        };
        let described = self
            .steps
            .call(&body)?
            .container_instances
            .pop()
            .unwrap_or_default();
        Ok(Some(ecs::PlacementConstraint {
            r#type: "memberOf".to_owned(),
            expression: format!("ec2InstanceId == {}", described.ec2_instance_id),
        }))
    }
}
