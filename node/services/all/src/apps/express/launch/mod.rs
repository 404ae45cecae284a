//! LaunchService, which `quorate launch` and the console's form call. It registers a task definition and creates or updates an
//! Express service in one write, and each step is authorized as the ECS call that it stands for.

pub(super) mod definition;
mod kept;

use quorate_aws::exception::Exception;
use quorate_aws::input::Input;
use quorate_core::ids::ServiceKey;
use quorate_core::state::{RegisteredDefinition, Service};
use quorate_operations as api;
use quorate_operations::Request;
use quorate_operations::admin::{LaunchRequest, Launched};
use quorate_resources::elbv2::{Rule, URL_TAG};
use quorate_resources::task_definition;
use quorate_resources::task_definition::TaskDefinition;
use quorate_services_base::access::{self, Need};
use quorate_services_base::context::{Context, Intent, json_body};
use quorate_services_base::records::Record;
use quorate_services_ecs::ecs::definitions;
use quorate_services_identity::iam::task_roles::pass_role_to;

use super::{Express, deploy, route, row};
use crate::apps::image_pins;
use crate::apps::ingress::operations::{self, finish, service_of, usage};
use crate::apps::ingress::{Address, by_arn};
use crate::apps::steps::Steps;
use crate::launch::images::missing_image;

/// The balancer's HTTP port under `quorate dev`. The HTTPS port is the next port.
const DEV_PORT: u16 = 6578;

/// The number of past deployments whose image digests are kept for a rollback.
const PINS_KEPT: usize = 10;

fn express_operation(exists: bool) -> &'static str {
    if exists {
        "UpdateExpressGatewayService"
    } else {
        "CreateExpressGatewayService"
    }
}

/// The permissions for the call. `own` is the need for the action `quorate:LaunchService`.
pub(crate) fn needs(cx: &Context<'_>, own: Need) -> Vec<Need> {
    let named = cx.arn_scope.parse_service(&own.resource).ok();
    let key = named.and_then(|it| {
        Some(ServiceKey {
            cluster: it.cluster?,
            name: it.id,
        })
    });
    let mut needs = operations::needs_as(
        cx,
        express_operation(service_of(cx, &own.resource).is_some()),
        own,
    );
    needs[0].keys.add("ecs:privileged", "false");
    if let Some(key) = key {
        let revisions = format!("task-definition/{}:*", definition::family(cx.state, &key));
        needs[0].keys.add(
            "ecs:task-definition",
            quorate_aws::arn::regional(cx.arn_scope, "ecs", &revisions),
        );
    }
    needs
}

fn address_of(service: &Service) -> Option<Address> {
    let tag = service.tags.iter().find(|it| it.key == URL_TAG);
    Address::parse(tag.map_or(route::DEFAULT_URL, |it| &it.value))
}

/// Each part of the URL that the request omits stays as it is. A new scheme gets its default port.
fn address(request: &LaunchRequest, before: Option<&Address>) -> Result<Address, Exception> {
    let has_tls = request
        .tls
        .unwrap_or(request.port != Some(80) && before.is_some_and(|it| it.has_tls));
    let host = request.host.as_deref().or(before.map(|it| &*it.host));
    let port = request
        .port
        .or(before.filter(|it| it.has_tls == has_tls).map(|it| it.port))
        .or(request.is_dev.then_some(DEV_PORT + u16::from(has_tls)));
    operations::address(has_tls, host.unwrap_or_default(), port)
}

fn register(
    steps: &mut Steps<'_>,
    definition: &TaskDefinition,
) -> Result<RegisteredDefinition, Exception> {
    let registered = steps.call(definition)?;
    definitions::usable(
        &steps.current(),
        &registered.task_definition.task_definition_arn,
    )
    .cloned()
}

/// What a request asks for, after all defaults.
struct Wanted<'a> {
    key: &'a ServiceKey,
    address: Address,
    definition: TaskDefinition,
    health_path: &'a str,
    /// `None` keeps the number of tasks, and any autoscaling.
    count: Option<u64>,
}

fn parse(input: Input) -> Result<LaunchRequest, Exception> {
    let request: LaunchRequest = input.read()?;
    if request.container_port == 0
        || request.count == Some(0)
        || request.environment.contains_key("")
    {
        return Err(usage(
            "The container port and the count must be at least 1, and each variable needs a name.",
        ));
    }
    if request.image.is_empty()
        || !request
            .image
            .bytes()
            .all(|it| it.is_ascii_alphanumeric() || b"._-/:@[]".contains(&it))
    {
        return Err(usage(format!(
            "{:.256} is not the name of an image, such as nginx:1.27.",
            request.image
        )));
    }
    Ok(request)
}

/// Handles LaunchService.
pub(crate) fn run(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let mut request = parse(input)?;
    let key = super::key(cx, request.cluster.as_deref(), &request.service)?;
    let service_arn = cx.arn_scope.service(&key);
    let service = service_of(cx, &service_arn);
    let record = service.and_then(|it| Express::of(cx.state, it));
    let is_retry = super::earlier(cx).is_some();
    if service.is_some() && (record.is_none() || request.must_be_new && !is_retry) {
        return Err(name_taken(&key, record.is_some()));
    }
    let before =
        definition::document(service.and_then(|it| cx.state.definition(&it.primary()?.definition)));
    kept::complete_request(&mut request, &before)?;
    let volumes = definition::mounts(cx.state, &key, &request, &before)?;
    let mut definition = definition::build(cx.state, &key, &request, &volumes, &before);
    let running = service.zip(record.as_ref()).filter(|_| !request.reset);
    if running.is_some() {
        kept::complete_definition(&mut definition, &before);
    }
    definition::pin_image(cx, &key, request.force, &before, &mut definition);
    let kept_path = running.map(|(service, record)| health_path(service, &record.data).to_owned());
    let path = request.health_path.as_deref().or(kept_path.as_deref());
    let wanted = Wanted {
        key: &key,
        address: address(&request, service.and_then(address_of).as_ref())?,
        definition,
        health_path: path.unwrap_or("/"),
        count: wanted_count(&request, running.map(|(service, _)| service)),
    };
    // A trial registration gives the definition in the form in which it is stored.
    let trial = register(&mut Steps::new(cx, &key.cluster), &wanted.definition)?;
    let after = definition::document(Some(&trial));
    let operation = crate::find("ecs", express_operation(service.is_some()))?;
    let cx = Context {
        operation: operation.name,
        model: operation.model(),
        ..*cx
    };
    let mut steps = Steps::new(&cx, &key.cluster);
    let mut removed = definition::removed(&before, &after);
    let mut deploys = is_retry || request.force || before != after;
    if let Some((service, record)) = service.zip(record.as_ref()) {
        deploys |= !wanted.is_running(&steps, service, &record.data);
        if request.reset {
            removed.extend(reset_settings(&request, service, &record.data));
        }
    }
    if deploys && !is_retry {
        wanted.check_image(&cx, &before)?;
        steps = wanted.deploy(steps, service, record)?;
        super::secrets::assign(&mut steps, &key)?;
    }
    let service = steps
        .state
        .service(&key)
        .ok_or_else(Exception::service_not_found)?;
    let response = Launched {
        url: Express::of(&steps.state, service)
            .map(|it| it.data.ingress.url)
            .unwrap_or_default(),
        service_arn,
        task_definition: service
            .primary()
            .map(|it| it.definition.to_string())
            .unwrap_or_default(),
        deploys,
        container_port: request.container_port,
        volumes,
        removed,
    };
    Ok(finish(steps, &response))
}

fn name_taken(key: &ServiceKey, is_launched: bool) -> Exception {
    let why = if is_launched {
        ""
    } else {
        ", and `quorate launch` did not create it"
    };
    usage(format!(
        "The service {} already exists{why}. Choose another name, or use `quorate deploy`.",
        key.name
    ))
}

/// `None` keeps the count of the running service.
fn wanted_count(request: &LaunchRequest, running: Option<&Service>) -> Option<u64> {
    match (request.count, running) {
        (Some(count), _) => Some(count.into()),
        (None, Some(service)) if service.spec.desired_count > 0 => None,
        (None, _) => Some(1),
    }
}

fn health_path<'a>(service: &Service, row: &'a Express) -> &'a str {
    &service
        .primary()
        .map_or(&row.newest, |it| row.settings_of(it.id))
        .health_check_path
}

/// The service's settings that return to their defaults because the request omits them.
fn reset_settings(request: &LaunchRequest, service: &Service, row: &Express) -> Vec<String> {
    let mut all = Vec::new();
    let path = health_path(service, row);
    if request.health_path.is_none() && path != "/" {
        all.push(format!("the health check path {path}"));
    }
    if request.count.is_none() && service.spec.desired_count > 1 {
        all.push(format!(
            "all but one of the {} tasks",
            service.spec.desired_count
        ));
    }
    if row.scaling.min_task_count != row.scaling.max_task_count {
        all.push("autoscaling".to_owned());
    }
    all
}

impl Wanted<'_> {
    /// A service with a volume stops before its successor starts, so the new image must exist.
    fn check_image(&self, cx: &Context<'_>, running: &TaskDefinition) -> Result<(), Exception> {
        if self.definition.volumes.is_empty() {
            return Ok(());
        }
        match missing_image(cx, running, &self.definition, None) {
            Some(why) => Err(usage(format!("Nothing was deployed: {why}"))),
            None => Ok(()),
        }
    }

    /// Compares everything but the task definition.
    fn is_running(&self, steps: &Steps<'_>, service: &Service, row: &Express) -> bool {
        service.primary().is_some_and(|it| !it.has_given_up())
            && service.spec.desired_count > 0
            && self.count.is_none_or(|count| {
                [row.scaling.min_task_count, row.scaling.max_task_count] == [count; 2]
            })
            && health_path(service, row) == self.health_path
            && address_of(service).as_ref() == Some(&self.address)
            && self.address.or_host(&row.ingress.host).url() == row.ingress.url
            && by_arn::<Rule>(&steps.state, &row.ingress.rule).is_some()
            && !route::lacks_certificate(&row.ingress, steps)
    }

    fn deploy<'a>(
        &self,
        mut steps: Steps<'a>,
        service: Option<&Service>,
        record: Option<Record<Express>>,
    ) -> Result<Steps<'a>, Exception> {
        let cx = steps.cx;
        let arn = cx.arn_scope.service(self.key);
        let tags = vec![task_definition::Tag::new(URL_TAG, self.address.url())];
        if service.is_some_and(|it| address_of(it).as_ref() != Some(&self.address)) {
            // The tag needs rights on the balancer because a later update would apply it. Here the same write checks and applies it.
            let principals = steps.principals.clone();
            if steps.manages_network {
                steps.principals.clear();
            }
            steps.write(&api::ecs::TagResource {
                resource_arn: arn.clone(),
                tags: tags.clone(),
            })?;
            steps.principals = principals;
        }
        let role = infrastructure_role(&steps);
        let definition = cx
            .arn_scope
            .definition(&register(&mut steps, &self.definition)?.id);
        let scaling = self
            .count
            .map(|count| api::ecs::ExpressGatewayScalingTarget {
                min_task_count: Some(count),
                max_task_count: Some(count),
            });
        let call = match service {
            Some(_) => api::ecs::UpdateExpressGatewayService {
                service_arn: arn,
                task_definition_arn: definition,
                health_check_path: self.health_path.to_owned(),
                scaling_target: scaling,
            }
            .to_call(),
            None => api::ecs::CreateExpressGatewayService {
                cluster: self.key.cluster.to_string(),
                service_name: self.key.name.to_string(),
                tags,
                infrastructure_role_arn: role.clone(),
                task_definition_arn: definition,
                health_check_path: self.health_path.to_owned(),
                scaling_target: scaling,
            }
            .to_call(),
        };
        let operation = crate::find("ecs", cx.operation)?;
        let input = operation.input(&json_body(&call.input))?;
        if let Some(denial) = access::authorize(&steps.current(), operation, &input).denial {
            return Err(denial);
        }
        let record = record.unwrap_or_else(|| {
            Record::upsert(
                cx.state,
                &row::id(self.key),
                Express {
                    role: role.unwrap_or_default(),
                    ..Express::default()
                },
            )
        });
        let tagged = service.and(steps.state.service(self.key)).cloned();
        let owner = record.key.clone();
        let mut steps = deploy::run(steps, &input, self.key, tagged.as_ref(), record)?;
        let containers = self.definition.container_definitions.iter();
        image_pins::create(&mut steps, &owner, &self.key.cluster, containers)?;
        let kept = steps
            .state
            .service(self.key)
            .map(|it| image_pins::used_by(&steps.state, it, PINS_KEPT));
        image_pins::prune(&mut steps, &owner, &kept.unwrap_or_default())?;
        Ok(steps)
    }
}

/// A caller who manages the network does not need the infrastructure role, and gets it only with the right to pass it.
fn infrastructure_role(steps: &Steps<'_>) -> Option<String> {
    let cx = steps.cx;
    let role = super::usual_role(cx);
    let may_pass = || {
        access::check(
            cx,
            pass_role_to(cx.state, cx.arn_scope, &role, super::PRINCIPAL),
        )
        .is_ok()
    };
    (!steps.manages_network || may_pass()).then_some(role)
}
