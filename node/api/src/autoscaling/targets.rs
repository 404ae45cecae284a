//! Scalable targets.

use std::collections::BTreeMap;

use quorate_aws::arn;
use quorate_aws::exception::{Exception, Kind};
use quorate_aws::paging::{Order, Paging};
use quorate_core::State;
use quorate_core::command::Tagged;
use quorate_core::documents::Scheduling;
use quorate_core::ids::ServiceKey;
use quorate_core::state::{Service, ServiceStatus};
use quorate_core::table::RowKey;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::NAME;
use super::actions::ScheduledAction;
use super::decide::Memory;
use crate::access::{Need, each_named, texts};
use crate::context::Context;
use crate::ecs::services::DESIRED_MAX;
use crate::operation::Operation;
use crate::quotas;
use crate::records::{Changes, Record, Resource};
use crate::untyped::{Request, Response, derived_id, error, pick, text, validation};

const DIMENSION: &str = "ecs:service:DesiredCount";
const PAGE_DEFAULT: usize = 50;
const SUSPENSIONS: [&str; 3] = [
    "DynamicScalingInSuspended",
    "DynamicScalingOutSuspended",
    "ScheduledScalingSuspended",
];

/// Its id is its `ResourceId`. Its parts are its activities.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Target {
    pub(super) shown: Value,
    /// By name, as DescribeScalingPolicies shows them.
    pub(super) policies: BTreeMap<String, Value>,
    pub(super) actions: BTreeMap<String, ScheduledAction>,
    pub(super) memory: Memory,
    /// Why the desired count has yet to be brought within the bounds. At other times it may be set outside them by hand, as in AWS.
    pub(super) bounds_changed_by: Option<String>,
    /// The number of the last activity.
    pub(super) activities: u64,
    /// The activity that waits for the service to have its tasks.
    pub(super) open_activity: Option<u64>,
}

impl Resource for Target {
    const KIND: &'static str = "application-autoscaling:scalable-target";
}

impl Target {
    pub(super) fn bounds(&self) -> (u64, u64) {
        let bound = |member: &str| self.shown[member].as_u64().unwrap_or(0);
        (bound("MinCapacity"), bound("MaxCapacity"))
    }

    pub(super) fn is_suspended(&self, what: &str) -> bool {
        self.shown["SuspendedState"][what] == true
    }

    /// An object of a policy, an action or an activity, with the members that name this target.
    pub(super) fn owned(&self, mut object: Value) -> Value {
        for member in ["ServiceNamespace", "ResourceId", "ScalableDimension"] {
            object[member] = self.shown[member].clone();
        }
        object
    }

    /// Of a policy or a scheduled action.
    pub(super) fn arn_of(&self, cx: &Context<'_>, kind: &str, name: &str) -> String {
        let id = text(&self.shown["ScalableTargetARN"])
            .rsplit('/')
            .next()
            .unwrap_or_default();
        arn::regional(
            cx.arn_scope,
            "autoscaling",
            &format!(
                "{kind}:{id}:resource/ecs/{}:{name}",
                text(&self.shown["ResourceId"])
            ),
        )
    }
}

fn service_key(resource_id: &str) -> Option<ServiceKey> {
    let (cluster, name) = resource_id.strip_prefix("service/")?.split_once('/')?;
    Some(ServiceKey {
        cluster: cluster.parse().ok()?,
        name: name.parse().ok()?,
    })
}

pub(super) fn service_of<'a>(state: &'a State, resource_id: &str) -> Option<&'a Service> {
    state
        .service(&service_key(resource_id)?)
        .filter(|service| service.status == ServiceStatus::Active)
}

/// A service with a sticky volume has at most one task. It can get one after its target was registered.
pub(super) fn tasks_max(state: &State, service: &Service) -> u64 {
    let definition = service
        .primary()
        .and_then(|primary| state.definition(&primary.definition));
    if definition.is_some_and(|one| !one.spec.sticky_volumes.is_empty()) {
        1
    } else {
        u64::MAX
    }
}

/// It follows from the `ResourceId`, so a policy can name a target before it exists.
fn target_arn(cx: &Context<'_>, resource_id: &str) -> String {
    arn::regional(
        cx.arn_scope,
        NAME,
        &format!("scalable-target/{}", &derived_id("ecs", resource_id)[4..]),
    )
}

fn with_arn(cx: &Context<'_>, arn: &str) -> Option<RowKey> {
    let mut rows = cx.state.table().resources(Target::KIND, "");
    rows.find(|row| target_arn(cx, &row.key.id) == arn)
        .map(|row| row.key.clone())
}

/// Whoever sets up scaling must be allowed to update the service.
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
                Some(RowKey::new(Target::KIND, named)),
            )
        };
        Need::new(action, arn).tagged(
            key.and_then(|key| cx.state.table().get(&key))
                .map(|row| &row.value.tags),
        )
    });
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
    with_arn(cx, text(&input["ResourceARN"])).ok_or_else(|| {
        Exception::new(
            Kind::ResourceNotFound,
            "The scalable target does not exist.",
        )
    })
}

fn is_about_ecs(request: &Request) -> bool {
    let dimension = request.text("ScalableDimension");
    *request.get("ServiceNamespace") == "ecs"
        && dimension.is_none_or(|dimension| dimension == DIMENSION)
}

pub(super) fn find(cx: &Context<'_>, request: &Request) -> Result<Record<Target>, Exception> {
    let id = text(request.get("ResourceId"));
    Record::get(cx.state, id)
        .filter(|_| is_about_ecs(request))
        .ok_or_else(|| not_found("scalable target", request))
}

pub(super) fn not_found(what: &str, request: &Request) -> Exception {
    let [namespace, id, dimension] = ["ServiceNamespace", "ResourceId", "ScalableDimension"]
        .map(|member| text(request.get(member)));
    error(
        "ObjectNotFoundException",
        format!(
            "No {what} registered for service namespace: {namespace}, resource ID: {id}, scalable dimension: {dimension}"
        ),
    )
}

/// The targets that a Describe request selects.
pub(super) fn selected<'a>(
    cx: &Context<'a>,
    request: &'a Request,
) -> impl Iterator<Item = Record<Target>> + use<'a> {
    let (is_ecs, id) = (is_about_ecs(request), request.text("ResourceId"));
    Record::<Target>::list(cx.state, id.unwrap_or_default())
        .filter(move |target| is_ecs && id.is_none_or(|id| target.id() == id))
}

/// A response with one page of `items` under `member`. They come in the order of their keys.
pub(super) fn page(
    paging: &Paging,
    member: &str,
    order: Order,
    items: impl Iterator<Item = (String, Value)>,
) -> Response {
    let page = paging
        .clamped()
        .page_of(PAGE_DEFAULT, order, items, |(key, _)| key.clone())?;
    Ok(
        json!({member: page.items.into_iter().map(|(_, item)| item).collect::<Vec<_>>(), "NextToken": page.next_token}),
    )
}

/// Refuses bounds that no service can have. Either may be absent. Up to `stored_max` they may exceed the quota.
pub(super) fn check_bounds(
    cx: &Context<'_>,
    bounds: &Value,
    stored_max: u64,
) -> Result<(), Exception> {
    let (min, max) = (
        bounds["MinCapacity"].as_i64(),
        bounds["MaxCapacity"].as_i64(),
    );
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

/// What the request leaves out stays.
pub(super) fn register(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let id = text(request.get("ResourceId"));
    if !is_about_ecs(request) {
        return Err(validation(format!(
            "Unsupported service namespace, resource type or scalable dimension. Quorate scales only {DIMENSION}"
        )));
    }
    let service = service_of(cx.state, id)
        .ok_or_else(|| validation(format!("ECS service doesn't exist: {id}")))?;
    if service.spec.scheduling == Scheduling::Daemon {
        return Err(validation(
            "A service with the DAEMON scheduling strategy cannot be scaled",
        ));
    }
    let mut target = find(cx, request).or_else(|_| new(cx, request))?;
    let (before, shown) = (target.data.bounds(), &mut target.data.shown);
    for member in ["MinCapacity", "MaxCapacity", "RoleARN"]
        .into_iter()
        .filter(|member| !request.get(member).is_null())
    {
        shown[member] = request.get(member).clone();
    }
    for member in SUSPENSIONS {
        let given = request.get("SuspendedState")[member].as_bool();
        shown["SuspendedState"][member] = given
            .unwrap_or(shown["SuspendedState"][member] == true)
            .into();
    }
    if shown["MinCapacity"].is_null() || shown["MaxCapacity"].is_null() {
        return Err(validation(
            "Minimum and maximum capacity are required for a new scalable target",
        ));
    }
    check_bounds(cx, shown, before.1)?;
    if target.data.bounds().1 > tasks_max(cx.state, service) {
        return Err(validation(
            "A service with a sticky volume can have at most one task",
        ));
    }
    if target.data.bounds() != before || target.data.activities == 0 {
        target.data.bounds_changed_by = Some("RegisterScalableTarget".to_owned());
    }
    let tags = request.get("Tags").as_object().into_iter().flatten();
    target.tag(tags.map(|(key, value)| (key.clone(), text(value).to_owned())))?;
    changes.put(&target);
    Ok(pick(&target.data.shown, &["ScalableTargetARN"]))
}

fn new(cx: &Context<'_>, request: &Request) -> Result<Record<Target>, Exception> {
    if cx.state.table().count(Target::KIND) >= quotas::limit(cx.state, Target::KIND) {
        return Err(error(
            "LimitExceededException",
            format!(
                "An account can have at most {} scalable targets",
                quotas::limit(cx.state, Target::KIND)
            ),
        ));
    }
    let id = text(request.get("ResourceId"));
    let role = "role/aws-service-role/ecs.application-autoscaling.amazonaws.com/AWSServiceRoleForApplicationAutoScaling_ECSService";
    let shown = json!({
        "ServiceNamespace": "ecs", "ResourceId": id, "ScalableDimension": DIMENSION, "ScalableTargetARN": target_arn(cx, id),
        "RoleARN": arn::global(cx.arn_scope, "iam", role), "CreationTime": cx.now.as_epoch_seconds(),
    });
    Ok(Record::new(
        id,
        Target {
            shown,
            ..Target::default()
        },
    ))
}

pub(super) fn deregister(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    changes.delete(&find(cx, request)?);
    Ok(json!({}))
}

pub(super) fn describe(cx: &Context<'_>, request: &Request, paging: &Paging) -> Response {
    let ids = request.texts("ResourceIds");
    let found = selected(cx, request).filter(|target| ids.is_empty() || ids.contains(&target.id()));
    page(
        paging,
        "ScalableTargets",
        Order::Ascending,
        found.map(|target| (target.key.id, target.data.shown)),
    )
}
