//! The lists of a group that have operations of their own: tags, suspended processes, collected metrics and target groups.

use quorate_aws::exception::Exception;
use quorate_aws::input::check_at_most;
use quorate_aws::paging::Paging;
use quorate_resources::Empty;
use quorate_services_base::context::Context;

use quorate_services_base::records::{Changes, Record};
use quorate_services_base::request::validation;
use serde_json::{Value, json};

use super::members::{EnabledMetric, GroupTag, Request, SuspendedProcess, TagFilter};
use super::rows::{self, Group, NAMES_MAX, names, page};

const RESOURCE_TYPE: &str = "auto-scaling-group";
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

/// Removes the `given` items from `list`, and then adds them at its end if `is_added`.
fn edit<T: PartialEq>(
    list: &mut Option<Vec<T>>,
    given: impl IntoIterator<Item = T>,
    is_added: bool,
) {
    let list = list.get_or_insert_default();
    for item in given {
        list.retain(|old| *old != item);
        if is_added {
            list.push(item);
        }
    }
}

/// SuspendProcesses and ResumeProcesses. The controller `machines` reads the processes that exist here.
pub(super) fn suspend(
    cx: &Context<'_>,
    request: Request,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let given = names("ScalingProcesses", &request.scaling_processes)?;
    if let Some(unknown) = given.iter().find(|it| !PROCESSES.contains(it)) {
        return Err(validation(format!("{unknown} is not a scaling process.")));
    }
    let processes = if given.is_empty() { PROCESSES } else { &given };
    let processes = processes.iter().map(|name| SuspendedProcess {
        process_name: (*name).to_owned(),
        suspension_reason: "User suspended".to_owned(),
    });
    let mut group = rows::find(cx, request.group_name())?;
    let is_added = cx.operation == "SuspendProcesses";
    edit(
        &mut group.data.members.suspended_processes,
        processes,
        is_added,
    );
    rows::save(&group, changes)?;
    Ok(Empty {})
}

/// EnableMetricsCollection and DisableMetricsCollection.
pub(super) fn collect_metrics(
    cx: &Context<'_>,
    request: Request,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let is_enabled = cx.operation == "EnableMetricsCollection";
    if is_enabled && request.granularity != "1Minute" {
        return Err(validation("The only valid Granularity is 1Minute."));
    }
    let given = names("Metrics", &request.metrics)?;
    let mut group = rows::find(cx, request.group_name())?;
    let enabled = &mut group.data.members.enabled_metrics;
    if given.is_empty() && !is_enabled {
        *enabled = Some(Vec::new());
    } else {
        let names = if given.is_empty() { METRICS } else { &given };
        let metrics = names.iter().map(|name| EnabledMetric {
            metric: (*name).to_owned(),
            granularity: "1Minute".to_owned(),
        });
        edit(enabled, metrics, is_enabled);
    }
    rows::save(&group, changes)?;
    Ok(Empty {})
}

/// AttachLoadBalancerTargetGroups and DetachLoadBalancerTargetGroups.
pub(super) fn attach(
    cx: &Context<'_>,
    request: Request,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    check_at_most("TargetGroupARNs", &request.target_group_arns, NAMES_MAX)?;
    let mut group = rows::find(cx, request.group_name())?;
    let is_added = cx.operation.starts_with("Attach");
    edit(
        &mut group.data.members.target_group_arns,
        request.target_group_arns,
        is_added,
    );
    rows::save(&group, changes)?;
    Ok(Empty {})
}

pub(super) fn describe_target_groups(
    cx: &Context<'_>,
    request: Request,
) -> Result<Value, Exception> {
    let group = rows::find(cx, request.group_name())?;
    let states = group
        .data
        .members
        .target_group_arns
        .iter()
        .flatten()
        .map(|it| json!({"LoadBalancerTargetGroupARN": it, "State": "Added"}));
    Ok(json!({"LoadBalancerTargetGroups": Value::from_iter(states)}))
}

pub(super) fn put_tag(group: &mut Record<Group>, tag: &GroupTag) -> Result<(), Exception> {
    let is_of_group = ["", RESOURCE_TYPE].contains(&tag.resource_type.as_str())
        && ["", group.id()].contains(&tag.resource_id.as_str());
    if !is_of_group {
        return Err(validation(
            "A tag's ResourceType must be auto-scaling-group, and its ResourceId the group's name.",
        ));
    }
    if tag.propagate_at_launch == Some(false) {
        group.data.unpropagated.insert(tag.key.clone());
    } else {
        group.data.unpropagated.remove(&tag.key);
    }
    group.tag([(tag.key.clone(), tag.value.clone())])
}

/// CreateOrUpdateTags and DeleteTags.
pub(super) fn retag(
    cx: &Context<'_>,
    request: Request,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let tags = &request.tags;
    check_at_most("Tags", tags, NAMES_MAX)?;
    for name in
        std::collections::BTreeSet::from_iter(tags.iter().map(|tag| tag.resource_id.as_str()))
    {
        let mut group = rows::find(cx, name)?;
        for tag in tags.iter().filter(|tag| tag.resource_id == name) {
            if cx.operation == "DeleteTags" {
                group.data.unpropagated.remove(&tag.key);
                group.untag(std::slice::from_ref(&tag.key));
            } else {
                put_tag(&mut group, tag)?;
            }
        }
        rows::save(&group, changes)?;
    }
    Ok(Empty {})
}

pub(super) fn tags(group: &Record<Group>) -> impl Iterator<Item = GroupTag> {
    group.tags.iter().map(|tag| GroupTag {
        resource_id: group.id().to_owned(),
        resource_type: RESOURCE_TYPE.to_owned(),
        key: tag.key.clone(),
        value: tag.value.clone(),
        propagate_at_launch: Some(!group.data.unpropagated.contains(&tag.key)),
    })
}

pub(super) fn describe_tags(
    cx: &Context<'_>,
    request: Request,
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
        found.extend(passing.map(|tag| (format!("{}:{}", group.id(), tag.key), tag)));
    }
    found.sort_by(|(one, _), (other, _)| one.cmp(other));
    page(paging, "Tags", found.into_iter())
}

/// The filters of DescribeTags or DescribeAutoScalingGroups. All filters are about tags.
pub(super) struct Filters<'a>(&'a [TagFilter]);

impl<'a> Filters<'a> {
    pub(super) fn of(request: &'a Request) -> Result<Self, Exception> {
        let filters = &request.filters;
        check_at_most("Filters", filters, NAMES_MAX)?;
        match filters
            .iter()
            .find(|it| passes(it, &GroupTag::default()).is_none())
        {
            Some(unknown) => Err(validation(format!(
                "Filter type {} is not correct.",
                unknown.name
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
fn passes(filter: &TagFilter, tag: &GroupTag) -> Option<bool> {
    let has = |value: &String| filter.values.contains(value);
    Some(match filter.name.as_str() {
        RESOURCE_TYPE => has(&tag.resource_id),
        "key" | "tag-key" => has(&tag.key),
        "value" | "tag-value" => has(&tag.value),
        "propagate-at-launch" => tag
            .propagate_at_launch
            .is_some_and(|flag| has(&flag.to_string())),
        other => tag.key == other.strip_prefix("tag:")? && has(&tag.value),
    })
}
