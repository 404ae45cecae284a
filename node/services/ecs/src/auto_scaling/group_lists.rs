//! The lists of a group that have operations of their own: tags, suspended processes, collected metrics and target groups.

use quorate_aws::exception::Exception;
use quorate_aws::input::check_at_most;
use quorate_aws::paging::Paging;
use quorate_resources::Empty;
use quorate_services_base::context::Context;
use quorate_services_base::json::{items, text};
use quorate_services_base::records::{Changes, Record};
use quorate_services_base::request::validation;
use serde_json::{Value, json};

use super::rows::{self, Group, NAMES_MAX, named, names, page};

#[rustfmt::skip]
const PROCESSES: &[&str] = &[
    "Launch", "Terminate", "AddToLoadBalancer", "AlarmNotification", "AZRebalance", "HealthCheck", "InstanceRefresh", "ReplaceUnhealthy",
    "ScheduledActions", "RemoveFromLoadBalancerLowPriority",
];
/// The metrics that a request without names enables.
#[rustfmt::skip]
const METRICS: &[&str] = &[
    "GroupMinSize", "GroupMaxSize", "GroupDesiredCapacity", "GroupInServiceInstances", "GroupPendingInstances", "GroupStandbyInstances",
    "GroupTerminatingInstances", "GroupTotalInstances",
];

/// Removes the items of `list` that equal one of `named`, and then adds `named` if `is_added`.
fn edit(
    cx: &Context<'_>,
    request: &Value,
    (list, is_added): (&str, bool),
    given: Vec<Value>,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let mut group = named(cx, request)?;
    let mut all = items(&group.data.members[list]).to_vec();
    for item in given {
        all.retain(|it| *it != item);
        all.extend(is_added.then_some(item));
    }
    group.data.members[list] = all.into();
    rows::save(&group, changes)?;
    Ok(Empty {})
}

/// SuspendProcesses and ResumeProcesses. The controller `machines` reads the processes that exist here.
pub(super) fn suspend(
    cx: &Context<'_>,
    request: Value,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let given = names(&request, "ScalingProcesses")?;
    if let Some(unknown) = given.iter().find(|it| !PROCESSES.contains(it)) {
        return Err(validation(format!("{unknown} is not a scaling process.")));
    }
    let processes = if given.is_empty() { PROCESSES } else { &given };
    let processes = processes
        .iter()
        .map(|it| json!({"ProcessName": it, "SuspensionReason": "User suspended"}));
    edit(
        cx,
        &request,
        ("SuspendedProcesses", cx.operation == "SuspendProcesses"),
        processes.collect(),
        changes,
    )
}

/// EnableMetricsCollection and DisableMetricsCollection.
pub(super) fn collect_metrics(
    cx: &Context<'_>,
    request: Value,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let is_enabled = cx.operation == "EnableMetricsCollection";
    if is_enabled && request["Granularity"] != "1Minute" {
        return Err(validation("The only valid Granularity is 1Minute."));
    }
    let given = names(&request, "Metrics")?;
    let entries = |names: &[&str]| {
        Vec::from_iter(
            names
                .iter()
                .map(|it| json!({"Metric": it, "Granularity": "1Minute"})),
        )
    };
    let metrics = match (given.is_empty(), is_enabled) {
        (false, _) => entries(&given),
        (true, true) => entries(METRICS),
        (true, false) => items(&named(cx, &request)?.data.members["EnabledMetrics"]).to_vec(),
    };
    edit(
        cx,
        &request,
        ("EnabledMetrics", is_enabled),
        metrics,
        changes,
    )
}

/// AttachLoadBalancerTargetGroups and DetachLoadBalancerTargetGroups.
pub(super) fn attach(
    cx: &Context<'_>,
    request: Value,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let arns = names(&request, "TargetGroupARNs")?
        .into_iter()
        .map(Value::from)
        .collect();
    edit(
        cx,
        &request,
        ("TargetGroupARNs", cx.operation.starts_with("Attach")),
        arns,
        changes,
    )
}

pub(super) fn describe_target_groups(cx: &Context<'_>, request: Value) -> Result<Value, Exception> {
    let group = named(cx, &request)?;
    let states = items(&group.data.members["TargetGroupARNs"])
        .iter()
        .map(|it| json!({"LoadBalancerTargetGroupARN": it, "State": "Added"}));
    Ok(json!({"LoadBalancerTargetGroups": Value::from_iter(states)}))
}

pub(super) fn put_tag(group: &mut Record<Group>, tag: &Value) -> Result<(), Exception> {
    let is_of_group = matches!(text(&tag["ResourceType"]), "" | "auto-scaling-group")
        && ["", group.id()].contains(&text(&tag["ResourceId"]));
    if !is_of_group {
        return Err(validation(
            "A tag's ResourceType must be auto-scaling-group, and its ResourceId the group's name.",
        ));
    }
    let key = text(&tag["Key"]).to_owned();
    group.data.unpropagated.remove(&key);
    group
        .data
        .unpropagated
        .extend((tag["PropagateAtLaunch"] == false).then(|| key.clone()));
    group.tag([(key, text(&tag["Value"]).to_owned())])
}

/// CreateOrUpdateTags and DeleteTags.
pub(super) fn retag(
    cx: &Context<'_>,
    request: Value,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let tags = items(&request["Tags"]);
    check_at_most("Tags", tags, NAMES_MAX)?;
    for name in std::collections::BTreeSet::from_iter(tags.iter().map(|it| text(&it["ResourceId"])))
    {
        let mut group = rows::find(cx, name)?;
        for tag in tags.iter().filter(|it| it["ResourceId"] == name) {
            if cx.operation == "DeleteTags" {
                group.data.unpropagated.remove(text(&tag["Key"]));
                group.untag(&[text(&tag["Key"]).to_owned()]);
            } else {
                put_tag(&mut group, tag)?;
            }
        }
        rows::save(&group, changes)?;
    }
    Ok(Empty {})
}

pub(super) fn tags(group: &Record<Group>) -> impl Iterator<Item = Value> {
    group.tags.iter().map(|tag| {
        let propagates = !group.data.unpropagated.contains(&tag.key);
        json!({"ResourceId": group.id(), "ResourceType": "auto-scaling-group", "Key": tag.key, "Value": tag.value, "PropagateAtLaunch": propagates})
    })
}

pub(super) fn describe_tags(
    cx: &Context<'_>,
    request: Value,
    paging: &Paging,
) -> Result<Value, Exception> {
    let filters = Filters::of(&request)?;
    let mut found = Vec::new();
    for group in Record::<Group>::list(cx.state, "") {
        let passing = tags(&group).filter(|tag| {
            filters
                .0
                .iter()
                .all(|filter| passes(filter, tag) == Some(true))
        });
        found.extend(passing.map(|tag| (format!("{}:{}", group.id(), text(&tag["Key"])), tag)));
    }
    found.sort_by(|(one, _), (other, _)| one.cmp(other));
    page(paging, "Tags", found.into_iter())
}

/// The filters of DescribeTags or DescribeAutoScalingGroups. All filters are about tags.
pub(super) struct Filters<'a>(&'a [Value]);

impl<'a> Filters<'a> {
    pub(super) fn of(request: &'a Value) -> Result<Self, Exception> {
        let filters = items(&request["Filters"]);
        check_at_most("Filters", filters, NAMES_MAX)?;
        match filters.iter().find(|it| passes(it, &Value::Null).is_none()) {
            Some(unknown) => Err(validation(format!(
                "Filter type {} is not correct.",
                text(&unknown["Name"])
            ))),
            None => Ok(Self(filters)),
        }
    }

    pub(super) fn pass_group(&self, group: &Record<Group>) -> bool {
        self.0
            .iter()
            .all(|filter| tags(group).any(|tag| passes(filter, &tag) == Some(true)))
    }
}

/// Whether a tag passes a filter. Returns `None` for an unknown filter.
fn passes(filter: &Value, tag: &Value) -> Option<bool> {
    let has = |member: &str| {
        items(&filter["Values"]).iter().any(|it| {
            *it == tag[member]
                || tag[member]
                    .as_bool()
                    .is_some_and(|flag| text(it).parse() == Ok(flag))
        })
    };
    Some(match text(&filter["Name"]) {
        "auto-scaling-group" => has("ResourceId"),
        "key" | "tag-key" => has("Key"),
        "value" | "tag-value" => has("Value"),
        "propagate-at-launch" => has("PropagateAtLaunch"),
        other => tag["Key"] == other.strip_prefix("tag:")? && has("Value"),
    })
}
