//! Scalable targets.

use std::collections::BTreeMap;

use quorate_aws::arn;
use quorate_aws::exception::{Exception, Kind};
use quorate_aws::paging::{Order, Page, Paging};
use quorate_core::State;
use quorate_core::command::Tagged;
use quorate_core::documents::Scheduling;
use quorate_core::ids::ServiceKey;
use quorate_core::state::{Service, ServiceStatus};
use quorate_core::table::RowKey;
use quorate_resources::Empty;
use quorate_resources::autoscaling::{Bounds, Policy, ScalableTarget, Suspensions, TargetName};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::NAME;
use super::actions::Action;
use super::memory::Memory;
use super::types::*;

const DIMENSION: &str = "ecs:service:DesiredCount";
const PAGE_DEFAULT: usize = 50;

/// A scalable target. The row's id is its `ResourceId`, and its activities are stored as parts.
#[derive(Serialize, Deserialize)]
pub struct ScalableTargetRow {
    #[serde(rename = "shown")]
    pub settings: ScalableTarget,
    /// The scaling policies, by name.
    pub policies: BTreeMap<String, Policy>,
    pub actions: BTreeMap<String, Action>,
    pub memory: Memory,
    /// What changed the bounds, set until the desired count is brought within them. At other times a user may set a count outside
    /// the bounds, as in AWS.
    pub bounds_changed_by: Option<String>,
    /// The number of the last activity.
    pub activities: u64,
    /// The activity that waits for the service to have its tasks.
    pub open_activity: Option<u64>,
}

impl Resource for ScalableTargetRow {
    const KIND: &'static str = "application-autoscaling:scalable-target";
}

impl ScalableTargetRow {
    pub fn bounds(&self) -> (u64, u64) {
        (self.settings.min_capacity, self.settings.max_capacity)
    }

    /// The ARN of one of the target's policies or scheduled actions.
    pub(super) fn arn_of(&self, cx: &Context<'_>, kind: &str, name: &str) -> String {
        let id = self.settings.arn.rsplit('/').next().unwrap_or_default();
        arn::regional(
            cx.arn_scope,
            "autoscaling",
            &format!(
                "{kind}:{id}:resource/ecs/{}:{name}",
                self.settings.name.resource_id
            ),
        )
    }
}

/// The target that a request names.
macro_rules! name_in {
    ($request:expr) => {{
        use quorate_resources::autoscaling::TargetName;
        quorate_services_base::request::members!($request => TargetName { service_namespace, resource_id, scalable_dimension })
    }};
}
pub(super) use name_in;
use quorate_services_base::access::{Need, each_named, texts};
use quorate_services_base::context::Context;
use quorate_services_base::operation::Operation;
use quorate_services_base::ownership::OWNER_KEY;
use quorate_services_base::quotas;
use quorate_services_base::records::{Changes, Record, Resource};
use quorate_services_base::request::{Given as _, derived_id, error, validation};
use quorate_services_ecs::ecs::services::DESIRED_MAX;

fn service_key(resource_id: &str) -> Option<ServiceKey> {
    let (cluster, name) = resource_id.strip_prefix("service/")?.split_once('/')?;
    Some(ServiceKey {
        cluster: cluster.parse().ok()?,
        name: name.parse().ok()?,
    })
}

pub fn service_of<'a>(state: &'a State, resource_id: &str) -> Option<&'a Service> {
    state
        .service(&service_key(resource_id)?)
        .filter(|service| service.status == ServiceStatus::Active)
}

/// The maximum number of tasks for the service, which is 1 if it has a sticky volume. A service can gain such a volume after its
/// target was registered.
pub fn tasks_max(state: &State, service: &Service) -> u64 {
    let definition = service
        .primary()
        .and_then(|primary| state.definition(&primary.definition));
    if definition.is_some_and(|one| !one.spec.sticky_volumes.is_empty()) {
        1
    } else {
        u64::MAX
    }
}

/// A target's ARN. It derives from the `ResourceId`, so an IAM policy can name a target before it exists.
fn target_arn(cx: &Context<'_>, resource_id: &str) -> String {
    arn::regional(
        cx.arn_scope,
        NAME,
        &format!("scalable-target/{}", &derived_id("ecs", resource_id)[4..]),
    )
}

fn with_arn(cx: &Context<'_>, arn: &str) -> Option<RowKey> {
    let mut rows = cx.state.table().resources(ScalableTargetRow::KIND, "");
    rows.find(|row| target_arn(cx, &row.key.id) == arn)
        .map(|row| row.key.clone())
}

/// The permissions that a call needs. A caller who sets up scaling must also be allowed to update the service.
pub(super) fn needs(
    cx: &Context<'_>,
    operation: &Operation,
    input: &Map<String, Value>,
) -> Vec<Need> {
    let is_tagging = operation.resource == "{ResourceARN}";
    let mut needs = each_named(operation, input, "*", |action, named| {
        let (arn, key) = if is_tagging {
            (named.to_owned(), with_arn(cx, named))
        } else {
            (
                target_arn(cx, named),
                Some(RowKey::new(ScalableTargetRow::KIND, named)),
            )
        };
        Need::new(action, arn).tagged(
            key.and_then(|key| cx.state.table().get(&key))
                .map(|row| &row.value.tags),
        )
    });
    // A target belongs to its service's cluster. Only the member that the handler reads counts.
    let member = match operation.name {
        "DescribeScalableTargets" => "ResourceIds",
        _ => "ResourceId",
    };
    let mut clusters = texts(input, member).map(|id| service_key(id).map(|it| it.cluster));
    if !is_tagging
        && let Some(Some(owner)) = clusters.next()
        && clusters.all(|it| it.as_ref() == Some(&owner))
    {
        needs[0].keys.add(OWNER_KEY, owner.as_str());
    }
    let sets_up = operation.name.starts_with("Put") || operation.name.starts_with("Register");
    if let Some(key) = texts(input, "ResourceId")
        .next()
        .and_then(service_key)
        .filter(|_| sets_up)
    {
        let mut need = Need::new("ecs:UpdateService", cx.arn_scope.service(&key))
            .tagged(cx.state.tags_of(&Tagged::Service(key.clone())));
        need.keys
            .add("ecs:cluster", cx.arn_scope.cluster(&key.cluster));
        needs.push(need);
    }
    needs
}

pub(super) fn find_tagged(
    cx: &Context<'_>,
    input: &Map<String, Value>,
) -> Result<RowKey, Exception> {
    texts(input, "ResourceARN")
        .find_map(|arn| with_arn(cx, arn))
        .ok_or_else(|| {
            Exception::new(
                Kind::ResourceNotFound,
                "The scalable target does not exist.",
            )
        })
}

fn is_about_ecs(namespace: &str, dimension: Option<&str>) -> bool {
    namespace == "ecs" && dimension.is_none_or(|dimension| dimension == DIMENSION)
}

pub(super) fn find(
    cx: &Context<'_>,
    name: &TargetName,
) -> Result<Record<ScalableTargetRow>, Exception> {
    Record::get(cx.state, &name.resource_id)
        .filter(|_| is_about_ecs(&name.service_namespace, name.scalable_dimension.given()))
        .ok_or_else(|| not_found("scalable target", name))
}

pub(super) fn not_found(what: &str, name: &TargetName) -> Exception {
    let TargetName {
        service_namespace,
        resource_id,
        scalable_dimension,
    } = name;
    error(
        "ObjectNotFoundException",
        format!(
            "No {what} registered for service namespace: {service_namespace}, resource ID: {resource_id}, scalable dimension: {scalable_dimension}"
        ),
    )
}

/// The targets that a Describe request selects.
pub(super) fn selected<'a>(
    cx: &Context<'a>,
    namespace: &str,
    dimension: Option<&str>,
    id: Option<&'a str>,
) -> impl Iterator<Item = Record<ScalableTargetRow>> + use<'a> {
    let is_ecs = is_about_ecs(namespace, dimension);
    Record::<ScalableTargetRow>::list(cx.state, id.unwrap_or_default())
        .filter(move |target| is_ecs && id.is_none_or(|id| target.id() == id))
}

/// One page of `items`, which must be sorted by key.
pub(super) fn page<T>(
    paging: &Paging,
    order: Order,
    items: impl Iterator<Item = T>,
    key: impl Fn(&T) -> String,
) -> Result<Page<T>, Exception> {
    paging.clamped().page_of(PAGE_DEFAULT, order, items, key)
}

/// Validates the bounds. They may exceed the quota only up to `stored_max`.
pub(super) fn check_bounds(
    cx: &Context<'_>,
    Bounds {
        min_capacity: min,
        max_capacity: max,
    }: Bounds,
    stored_max: u64,
) -> Result<(), Exception> {
    if min
        .into_iter()
        .chain(max)
        .any(|bound| !(0..=DESIRED_MAX).contains(&bound))
    {
        return Err(validation(format!(
            "Capacity must be between 0 and {DESIRED_MAX}"
        )));
    }
    let largest = min.max(max).unwrap_or(0).unsigned_abs();
    if largest > stored_max {
        quotas::check_desired(cx.state, largest)
            .map_err(|refusal| validation(refusal.message()))?;
    }
    if min.zip(max).is_some_and(|(min, max)| min > max) {
        return Err(validation(
            "Maximum capacity cannot be less than minimum capacity",
        ));
    }
    Ok(())
}

/// Refuses the kinds of service that cannot use autoscaling.
fn check_scalable(cx: &Context<'_>, service: &Service) -> Result<(), Exception> {
    if service.spec.scheduling == Scheduling::Daemon {
        return Err(validation(
            "A service with the DAEMON scheduling strategy cannot be scaled",
        ));
    }
    if cx.state.stateful_definition(service).is_some() {
        return Err(validation(format!(
            "The service {} is stateful, so it cannot use autoscaling. Set its desired count instead.",
            service.key.name
        )));
    }
    Ok(())
}

/// Handles RegisterScalableTarget. Omitted members keep their values.
pub(super) fn register(
    cx: &Context<'_>,
    request: RegisterScalableTargetRequest,
    changes: &mut Changes,
) -> Result<RegisterScalableTargetResponse, Exception> {
    let name = name_in!(request);
    if !is_about_ecs(&name.service_namespace, name.scalable_dimension.given()) {
        return Err(validation(format!(
            "Unsupported service namespace, resource type or scalable dimension. Quorate scales only {DIMENSION}"
        )));
    }
    let service = service_of(cx.state, &name.resource_id)
        .ok_or_else(|| validation(format!("ECS service doesn't exist: {}", name.resource_id)))?;
    check_scalable(cx, service)?;
    let old = find(cx, &name).ok();
    let before = old.as_ref().map(|old| old.data.bounds());
    let mut target = old.map_or_else(|| new(cx, name), Ok)?;
    let (Some(min), Some(max)) = (
        request.min_capacity.or(before.map(|it| it.0 as i64)),
        request.max_capacity.or(before.map(|it| it.1 as i64)),
    ) else {
        return Err(validation(
            "Minimum and maximum capacity are required for a new scalable target",
        ));
    };
    check_bounds(
        cx,
        Bounds {
            min_capacity: Some(min),
            max_capacity: Some(max),
        },
        before.unwrap_or_default().1,
    )?;
    let settings = &mut target.data.settings;
    (settings.min_capacity, settings.max_capacity) = (min.unsigned_abs(), max.unsigned_abs());
    if settings.max_capacity > tasks_max(cx.state, service) {
        return Err(validation(
            "A service with a sticky volume can have at most one task",
        ));
    }
    if let Some(role) = request.role_arn {
        settings.role_arn = role;
    }
    let (given, kept) = (
        request.suspended_state.unwrap_or_default(),
        &settings.suspended_state,
    );
    settings.suspended_state = Suspensions {
        dynamic_scaling_in_suspended: given
            .dynamic_scaling_in_suspended
            .unwrap_or(kept.dynamic_scaling_in_suspended),
        dynamic_scaling_out_suspended: given
            .dynamic_scaling_out_suspended
            .unwrap_or(kept.dynamic_scaling_out_suspended),
        scheduled_scaling_suspended: given
            .scheduled_scaling_suspended
            .unwrap_or(kept.scheduled_scaling_suspended),
    };
    target.data.bounds_changed_by = Some("RegisterScalableTarget".to_owned());
    target.tag(request.tags)?;
    changes.put(&target);
    Ok(RegisterScalableTargetResponse {
        scalable_target_arn: target.data.settings.arn,
    })
}

fn new(cx: &Context<'_>, name: TargetName) -> Result<Record<ScalableTargetRow>, Exception> {
    let limit = quotas::limit(cx.state, ScalableTargetRow::KIND);
    if cx.state.table().count(ScalableTargetRow::KIND) >= limit {
        return Err(error(
            "LimitExceededException",
            format!("An account can have at most {limit} scalable targets"),
        ));
    }
    let (id, role) = (
        name.resource_id.clone(),
        "role/aws-service-role/ecs.application-autoscaling.amazonaws.com/AWSServiceRoleForApplicationAutoScaling_ECSService",
    );
    let settings = ScalableTarget {
        name,
        arn: target_arn(cx, &id),
        role_arn: arn::global(cx.arn_scope, "iam", role),
        creation_time: cx.now.as_epoch_seconds(),
        min_capacity: 0,
        max_capacity: 0,
        suspended_state: Suspensions::default(),
    };
    let target = ScalableTargetRow {
        settings,
        policies: BTreeMap::new(),
        actions: BTreeMap::new(),
        memory: Memory::default(),
        bounds_changed_by: None,
        activities: 0,
        open_activity: None,
    };
    Ok(Record::new(&id, target))
}

pub(super) fn deregister(
    cx: &Context<'_>,
    request: DeregisterScalableTargetRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    changes.delete(&find(cx, &name_in!(request))?);
    Ok(Empty {})
}

pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeScalableTargetsRequest,
    paging: &Paging,
) -> Result<DescribeScalableTargetsResponse, Exception> {
    let ids = &request.resource_ids;
    let found = selected(
        cx,
        &request.service_namespace,
        request.scalable_dimension.given(),
        None,
    )
    .filter(|target| ids.is_empty() || ids.contains(&target.key.id));
    let page = page(
        paging,
        Order::Ascending,
        found.map(|target| target.data.settings),
        |target| target.name.resource_id.clone(),
    )?;
    Ok(DescribeScalableTargetsResponse {
        scalable_targets: page.items,
        next_token: page.next_token,
    })
}
