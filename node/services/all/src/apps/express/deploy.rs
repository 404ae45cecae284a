//! The steps that creating and updating an Express service share: its task definition, network, route, deployment and scaling.

use quorate_aws::exception::Exception;
use quorate_aws::input::Input;
use quorate_core::documents::{NetworkMode, Tags};
use quorate_core::ids::{DeploymentId, ServiceKey};
use quorate_core::state::{RegisteredDefinition, Service};
use quorate_operations as api;
use quorate_operations::ecs;
use quorate_operations::project::Proxying;
use quorate_resources::elbv2::URL_TAG;
use quorate_resources::task_definition;
use quorate_services_base::context::{Context, Intent};
use quorate_services_base::records::{Changes, Record};
use quorate_services_base::request::Given as _;
use quorate_services_ecs::ecs::definitions;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::launch::definition::available_family;
use super::row::Express;
use super::{definition, network, scaling};
use crate::apps::steps::Steps;

/// How long a task may take to start listening.
const GRACE_S: u64 = 120;

/// A create or update request, without the members that go into the task definition.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Request {
    task_definition_arn: Option<String>,
    health_check_path: Option<String>,
    network_configuration: Option<GivenNetwork>,
    scaling_target: Map<String, Value>,
    tags: Tags,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct GivenNetwork {
    subnets: Vec<String>,
    security_groups: Option<Vec<String>>,
}

struct Deployer<'a, 'r> {
    steps: Steps<'a>,
    key: &'r ServiceKey,
    service: Option<&'r Service>,
    row: &'r mut Express,
    request: Request,
}

/// Creates or updates an Express service. `service` is `None` when creating.
pub(super) fn run<'a>(
    steps: Steps<'a>,
    input: &Input,
    key: &ServiceKey,
    service: Option<&Service>,
    mut record: Record<Express>,
) -> Result<Steps<'a>, Exception> {
    let cx = steps.cx;
    let (mut request, row): (Request, _) = (input.clone().read()?, &mut record.data);
    row.scaling
        .change(std::mem::take(&mut request.scaling_target))?;
    if let Some(service) = service {
        row.settings = service
            .deployments
            .iter()
            .map(|it| it.id)
            .chain(service.completed)
            .map(|id| (id.to_string(), row.settings_of(id).clone()))
            .collect();
        if let Some(primary) = service.primary() {
            row.newest = row.settings_of(primary.id).clone();
        }
        request.tags.clone_from(&service.tags);
    }
    let mut deployer = Deployer {
        steps,
        key,
        service,
        row,
        request,
    };
    deployer.deploy(input)?;
    let (mut steps, mut changes) = (deployer.steps, Changes::default());
    record.data.settings.insert(
        DeploymentId::of(cx.request).to_string(),
        record.data.newest.clone(),
    );
    (record.data.updated_at, record.expires_at) = (cx.now.as_epoch_seconds(), None);
    changes.put(&record);
    steps.apply(Intent::Change(changes.into_command()))?;
    Ok(steps)
}

impl Deployer<'_, '_> {
    /// Returns the definition that the request names, or registers one from the request's members. If the request has neither,
    /// the service keeps its definition.
    fn definition(&mut self, input: &Input) -> Result<RegisteredDefinition, Exception> {
        let cx = self.steps.cx;
        let before = self
            .service
            .and_then(|it| cx.state.definition(&it.primary()?.definition));
        let member = input.object().keys().find(|it| definition::is_member(it));
        let arn = if let Some(arn) = self.request.task_definition_arn.given() {
            if let Some(member) = member {
                return Err(Exception::invalid_parameter(format!(
                    "taskDefinitionArn and {member} cannot both be specified."
                )));
            }
            arn.to_owned()
        } else {
            if member.is_none()
                && let Some(before) = before
            {
                return Ok(before.clone());
            }
            if before.is_none() && !input.object().contains_key("primaryContainer") {
                return Err(Exception::invalid_parameter(
                    "primaryContainer or taskDefinitionArn is required.",
                ));
            }
            let mut task = definition::from_request(
                self.key,
                &cx.arn_scope.region,
                before,
                input.clone().read()?,
            );
            task.family = available_family(cx.state, self.key, &task.family);
            self.steps.call(&task)?.task_definition.task_definition_arn
        };
        self.row.newest.has_own_definition = self.request.task_definition_arn.given().is_some();
        definitions::usable(
            &Context {
                state: &self.steps.state,
                ..*cx
            },
            &arn,
        )
        .cloned()
    }

    fn network(
        &mut self,
        definition: &RegisteredDefinition,
    ) -> Result<Option<ecs::NetworkConfiguration>, Exception> {
        let (is_awsvpc, own) = (
            definition.spec.network_mode == NetworkMode::Awsvpc,
            &mut self.row.newest.network,
        );
        if let Some(given) = self.request.network_configuration.take() {
            if !is_awsvpc {
                return Err(Exception::invalid_parameter(
                    "networkConfiguration needs the network mode awsvpc.",
                ));
            }
            if let Some(groups) = given.security_groups {
                own.security_groups = groups;
            }
            if !given.subnets.is_empty() {
                let is_private = network::is_private(&mut self.steps, &given.subnets)?;
                if self.service.is_some() && is_private != self.row.ingress.is_private {
                    return Err(Exception::invalid_parameter(
                        "A service cannot move between public and private subnets.",
                    ));
                }
                (own.subnets, self.row.ingress.is_private) = (given.subnets, is_private);
            }
        }
        if is_awsvpc {
            network::configuration(
                &mut self.steps,
                &self.key.cluster,
                own,
                definition::port(definition)?,
                self.row.ingress.is_private,
            )
            .map(Some)
        } else {
            Ok(None)
        }
    }

    /// Returns the entry for `loadBalancers`, and the target group for the new tasks. A new health check is applied to the idle
    /// group, so a wrong health check stops no running task.
    fn target(
        &mut self,
        definition: &RegisteredDefinition,
    ) -> Result<(ecs::LoadBalancer, String), Exception> {
        // The health check path of the last completed deployment.
        let proven_path = self
            .service
            .and_then(|service| service.completed)
            .map(|id| self.row.settings_of(id).health_check_path.clone());
        let url = self.request.tags.iter().find(|tag| tag.key == URL_TAG);
        let port = definition::port(definition)?;
        let path = self
            .request
            .health_check_path
            .given()
            .or(self.row.newest.health_check_path.given())
            .unwrap_or("/ping")
            .to_owned();
        self.row.newest.health_check_path.clone_from(&path);
        let is_new_path = proven_path.is_some_and(|proven| proven != path);
        let is_sticky = !definition.spec.sticky_volumes.is_empty();
        // Two tasks cannot mount a sticky volume at once. After a rollback the old revision is therefore checked on the new path,
        // and its 404 must count as healthy.
        let changes_path_in_place = is_new_path && is_sticky;
        // `quorate launch` sets the URL tag, and its default path is "/".
        let has_launch_default = url.is_some() && path == "/";
        let is_lenient = changes_path_in_place || has_launch_default;
        let is_awsvpc = definition.spec.network_mode == NetworkMode::Awsvpc;
        let group = crate::apps::ingress::group_settings(is_awsvpc, port, &path, is_lenient);
        let matcher = group.matcher.clone();
        let [serving, idle] = super::route::ensure(
            &mut self.row.ingress,
            &mut self.steps,
            self.key,
            url.map(|it| &*it.value),
            group,
        )?;
        let target = self.load_balancer(&serving, &idle, port);
        let shifts_traffic = is_new_path && !is_sticky;
        let changed = if shifts_traffic { idle } else { serving };
        self.steps.write(&api::elbv2::ModifyTargetGroup {
            target_group_arn: changed.clone(),
            health_check_path: path,
            matcher,
            ..Default::default()
        })?;
        if definition.features().profile.is_some() {
            for group in &self.row.ingress.groups {
                crate::apps::ingress::set_proxying(&mut self.steps, group, &Proxying::default())?;
            }
        }
        Ok((target, changed))
    }

    /// The service's entry in `loadBalancers`. `serving` and `idle` are the ARNs of its two target groups.
    fn load_balancer(&self, serving: &str, idle: &str, port: u16) -> ecs::LoadBalancer {
        // ECS requires this role's ARN, but Quorate shifts traffic without assuming the role.
        let role = self
            .row
            .role
            .given()
            .map_or_else(|| super::usual_role(self.steps.cx), str::to_owned);
        ecs::LoadBalancer {
            target_group_arn: serving.to_owned(),
            container_name: definition::CONTAINER.to_owned(),
            container_port: Some(port.into()),
            advanced_configuration: ecs::AdvancedConfiguration {
                alternate_target_group_arn: idle.to_owned(),
                production_listener_rule: self.row.ingress.rule.clone(),
                role_arn: role,
                ..Default::default()
            },
            ..Default::default()
        }
    }

    fn ensure_log_group(&mut self, definition: &RegisteredDefinition) -> Result<(), Exception> {
        let exists = |name: &str| {
            self.steps
                .cx
                .state
                .table()
                .get(&quorate_core::table::RowKey::new("logs:log-group", name))
                .is_some()
        };
        match definition::log_group(definition) {
            Some(name) if !exists(&name) => self.steps.write(&api::logs::CreateLogGroup {
                log_group_name: name,
            }),
            _ => Ok(()),
        }
    }

    /// The members that only CreateService sets.
    fn new_service(&self, definition: &RegisteredDefinition) -> ecs::CreateService {
        let launch_type = definition
            .parsed()
            .requires_compatibilities
            .iter()
            .find(|it| *it == "FARGATE");
        let tags = self.request.tags.iter();
        ecs::CreateService {
            cluster: self.key.cluster.to_string(),
            service_name: self.key.name.to_string(),
            task_definition: definition.id.to_string(),
            tags: tags
                .map(|tag| task_definition::Tag::new(&tag.key, &tag.value))
                .collect(),
            launch_type: launch_type.cloned().unwrap_or_default(),
            health_check_grace_period_seconds: Some(GRACE_S),
            enable_execute_command: self.request.tags.iter().any(|it| it.key == URL_TAG),
            ..Default::default()
        }
    }

    fn deploy(&mut self, input: &Input) -> Result<(), Exception> {
        let (cx, definition) = (self.steps.cx, self.definition(input)?);
        self.steps
            .principals
            .extend(super::role(cx, &self.row.role));
        self.ensure_log_group(&definition)?;
        let (network, (target, group), limits) = (
            self.network(&definition)?,
            self.target(&definition)?,
            &self.row.scaling,
        );
        if !definition.spec.sticky_volumes.is_empty() && limits.max_task_count > 1 {
            return Err(Exception::invalid_parameter(
                "A service with a sticky volume needs a maxTaskCount of 1.",
            ));
        }
        let count = self
            .service
            .map_or(1, |it| it.spec.desired_count)
            .clamp(limits.min_task_count, limits.max_task_count);
        let configuration = deployment_configuration(target.target_group_arn != group);
        if self.service.is_some() {
            let update = ecs::UpdateService {
                cluster: self.key.cluster.to_string(),
                service: self.key.name.to_string(),
                task_definition: definition.id.to_string(),
                network_configuration: network,
                load_balancers: Some(vec![target]),
                desired_count: Some(count),
                deployment_configuration: configuration,
                force_new_deployment: true,
                ..Default::default()
            };
            self.steps.deploy(&update, input)?;
            // The deployment keeps its strategy.
            self.steps.deploy(
                &ecs::UpdateService {
                    cluster: self.key.cluster.to_string(),
                    service: self.key.name.to_string(),
                    deployment_configuration: ecs::DeploymentConfiguration {
                        strategy: "ROLLING".into(),
                        ..Default::default()
                    },
                    ..Default::default()
                },
                input,
            )?;
        } else {
            let create = ecs::CreateService {
                network_configuration: network,
                load_balancers: vec![target],
                desired_count: Some(count),
                deployment_configuration: configuration,
                ..self.new_service(&definition)
            };
            self.steps.deploy(&create, input)?;
        }
        // The next step concerns only this service, so the permission for the call itself is enough.
        self.steps.principals.clear();
        scaling::ensure(&mut self.steps, self.key, self.row, &group)
    }
}

fn deployment_configuration(shifts_traffic: bool) -> ecs::DeploymentConfiguration {
    let strategy = if shifts_traffic {
        "BLUE_GREEN"
    } else {
        "ROLLING"
    };
    ecs::DeploymentConfiguration {
        strategy: strategy.to_owned(),
        bake_time_in_minutes: Some(0),
        deployment_circuit_breaker: Some(ecs::DeploymentCircuitBreaker {
            enable: true,
            rollback: true,
        }),
        ..Default::default()
    }
}
