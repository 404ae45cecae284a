//! Creating, resizing, describing and deleting Auto Scaling groups.

use std::collections::BTreeSet;

use quorate_aws::arn;
use quorate_aws::exception::Exception;
use quorate_aws::input::unreadable;
use quorate_aws::paging::Paging;
use quorate_core::state::{Instance, InstanceStatus};
use quorate_resources::Empty;
use quorate_resources::ec2::Subnet;
use quorate_services_base::context::Context;
use quorate_services_base::json::member;
use quorate_services_base::records::{Changes, Record, refuse_members};
use quorate_services_base::request::{error, validation};
use quorate_services_network::ec2::launch_templates;
use serde::Serialize;
use serde_json::{Value, json};

use super::members::{GroupChange, GroupMembers, GroupTag, Request, TemplateVersion};
use super::rows::{self, Group, LaunchConfiguration, arn_of, names, page};
use super::{group_lists, parts};
use crate::fleet::scaling;

/// A group has exactly one of these members.
const LAUNCH_SOURCES: [&str; 3] = [
    "LaunchConfigurationName",
    "LaunchTemplate",
    "MixedInstancesPolicy",
];

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ShownGroup {
    #[serde(flatten)]
    members: GroupMembers,
    tags: Vec<GroupTag>,
    instances: Option<Vec<ShownInstance>>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ShownInstance {
    instance_id: String,
    auto_scaling_group_name: String,
    availability_zone: String,
    instance_type: String,
    lifecycle_state: &'static str,
    health_status: &'static str,
    protected_from_scale_in: bool,
}

pub(super) fn create(
    cx: &Context<'_>,
    request: GroupChange,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let name = request.auto_scaling_group_name.as_str();
    let is_set = |member: &'static str| {
        let given = request.stored.get(member);
        (
            member,
            given.is_some_and(|value| value.as_array().is_none_or(|list| !list.is_empty())),
        )
    };
    refuse_members(&["InstanceId", "LoadBalancerNames", "Operator"].map(is_set))?;
    if name.contains(':') || name.chars().any(char::is_control) {
        return Err(validation(
            "AutoScalingGroupName cannot contain a colon or a control character.",
        ));
    }
    if Record::<Group>::get(cx.state, name).is_some() {
        return Err(error(
            "AlreadyExistsFault",
            format!(
                "AutoScalingGroup by this name already exists - A group with the name {name} already exists"
            ),
        ));
    }
    let role = "role/aws-service-role/autoscaling.amazonaws.com/AWSServiceRoleForAutoScaling";
    let defaults = json!({
        "AutoScalingGroupName": name, "AutoScalingGroupARN": arn_of(cx, "autoScalingGroup", name), "CreatedTime": cx.now.as_epoch_seconds(),
        "DefaultCooldown": 300, "HealthCheckType": "EC2", "HealthCheckGracePeriod": 0, "TerminationPolicies": ["Default"],
        "ServiceLinkedRoleARN": arn::global(cx.arn_scope, "iam", role),
    });
    let members = typed(defaults)?;
    let mut group = Record::new(
        name,
        Group {
            members,
            unpropagated: BTreeSet::new(),
            parts: Default::default(),
        },
    );
    for tag in &request.tags {
        group_lists::put_tag(&mut group, tag)?;
    }
    for hook in &request.lifecycle_hook_specification_list {
        parts::insert(cx, &mut group.data, parts::HOOK, name, hook.clone());
    }
    apply(cx, &mut group.data, &request)?;
    rows::save(&group, changes)?;
    Ok(Empty {})
}

/// UpdateAutoScalingGroup and SetDesiredCapacity.
pub(super) fn update(
    cx: &Context<'_>,
    request: GroupChange,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    refuse_members(&[("HonorCooldown", request.honor_cooldown)])?;
    let mut group = rows::find(cx, &request.auto_scaling_group_name)?;
    apply(cx, &mut group.data, &request)?;
    rows::save(&group, changes)?;
    Ok(Empty {})
}

/// Copies the request's members into the group, and validates the result.
fn apply(cx: &Context<'_>, group: &mut Group, request: &GroupChange) -> Result<(), Exception> {
    let names_source = LAUNCH_SOURCES
        .iter()
        .any(|name| request.stored.contains_key(*name));
    let mut merged = quorate_services_base::records::object(&group.members);
    if names_source {
        merged.retain(|name, _| !LAUNCH_SOURCES.contains(&name.as_str()));
    }
    merged.extend(request.stored.clone());
    let mut members = typed(merged.into())?;
    if members.launch_sources() != 1 {
        return Err(validation(
            "Valid requests must contain either LaunchTemplate, LaunchConfigurationName or MixedInstancesPolicy parameter.",
        ));
    }
    if names_source {
        resolve_launch_source(cx, &mut members)?;
    }
    let subnets: &str = member(&request.stored, "VPCZoneIdentifier")?;
    if !subnets.is_empty() {
        members.availability_zones = Vec::from_iter(zones_of(cx, subnets)?);
    }
    resize(&mut members, request.desired_capacity)?;
    group.members = members;
    Ok(())
}

fn typed(members: Value) -> Result<GroupMembers, Exception> {
    serde_json::from_value(members).map_err(|error| unreadable("AutoScalingGroup", &error))
}

/// Checks the sizes. Without `desired`, the desired capacity moves into them.
fn resize(members: &mut GroupMembers, desired: Option<i64>) -> Result<(), Exception> {
    let GroupMembers {
        min_size: min,
        max_size: max,
        ..
    } = *members;
    if min < 0 || max < min {
        return Err(validation(format!(
            "Max bound, {max}, must be greater than or equal to min bound, {min}, and neither may be negative"
        )));
    }
    if let Some(desired) = desired.filter(|desired| !(min..=max).contains(desired)) {
        return Err(validation(format!(
            "Desired capacity:{desired} must be between the specified min size:{min} and max size:{max}"
        )));
    }
    if !matches!(
        members.desired_capacity_type.as_deref(),
        None | Some("" | "units")
    ) {
        return Err(Exception::unsupported(
            "A DesiredCapacityType other than units",
        ));
    }
    members.desired_capacity = desired.unwrap_or(members.desired_capacity).clamp(min, max);
    Ok(())
}

/// Checks that the launch template or configuration exists, and completes the template's id, name and version.
fn resolve_launch_source(cx: &Context<'_>, members: &mut GroupMembers) -> Result<(), Exception> {
    if let Some(name) = &members.launch_configuration_name
        && Record::<LaunchConfiguration>::get(cx.state, name).is_none()
    {
        return Err(validation(format!(
            "Launch configuration name not found - Launch configuration {name} not found"
        )));
    }
    if let Some(given) = members.template_mut() {
        let found = launch_templates::find(
            cx,
            given.launch_template_id.as_deref(),
            given.launch_template_name.as_deref(),
        );
        let template = found.map_err(|why| validation(why.message()))?.data;
        let version = given.version.as_deref().unwrap_or("$Default");
        template
            .number(version)
            .map_err(|why| validation(why.message()))?;
        *given = TemplateVersion {
            launch_template_id: Some(template.launch_template_id),
            launch_template_name: Some(template.launch_template_name),
            version: Some(version.to_owned()),
        };
    }
    Ok(())
}

fn zones_of(cx: &Context<'_>, subnets: &str) -> Result<BTreeSet<String>, Exception> {
    let zone = |id: &str| {
        let subnet = Record::<Subnet>::get(cx.state, id.trim());
        subnet
            .map(|it| it.data.availability_zone)
            .ok_or_else(|| validation(format!("The subnet ID '{id}' does not exist")))
    };
    subnets.split(',').map(zone).collect()
}

/// A group with machines of managed scaling remains until the controller has destroyed those machines.
pub(super) fn delete(
    cx: &Context<'_>,
    request: Request,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let mut group = rows::find(cx, request.group_name())?;
    let is_forced = request.force_delete;
    let protection = group
        .data
        .members
        .deletion_protection
        .as_deref()
        .unwrap_or_default();
    if protection == "prevent-all-deletion" || protection == "prevent-force-deletion" && is_forced {
        return Err(validation(format!(
            "The group cannot be deleted, because its DeletionProtection is {protection}."
        )));
    }
    if scaling::machines_in(cx.state, group.id()).is_empty() {
        changes.delete(&group);
        scaling::forget_group(cx.state, group.id(), changes);
    } else if is_forced {
        let members = &mut group.data.members;
        members.min_size = 0;
        members.max_size = 0;
        members.desired_capacity = 0;
        members.suspended_processes = Some(Vec::new());
        members.status = Some("Delete in progress".to_owned());
        changes.put(&group);
    } else {
        return Err(error(
            "ResourceInUseFault",
            "You cannot delete an AutoScalingGroup while there are instances or pending Spot instance request(s) still in the group.",
        ));
    }
    Ok(Empty {})
}

pub(super) fn describe(
    cx: &Context<'_>,
    request: Request,
    paging: &Paging,
) -> Result<Value, Exception> {
    let wanted = names("AutoScalingGroupNames", &request.auto_scaling_group_names)?;
    let filters = group_lists::Filters::of(&request)?;
    let found = Record::<Group>::resumed(cx.state, "", paging)
        .filter(|it| (wanted.is_empty() || wanted.contains(&it.id())) && filters.pass_group(it))
        .map(|group| {
            let has_instances = request.include_instances != Some(false);
            let shown = ShownGroup {
                tags: group_lists::tags(&group).collect(),
                instances: has_instances.then(|| instances(cx, &group.data)),
                members: group.data.members,
            };
            (group.key.id, shown)
        });
    page(paging, "AutoScalingGroups", found)
}

pub(super) fn describe_instances(
    cx: &Context<'_>,
    request: Request,
    paging: &Paging,
) -> Result<Value, Exception> {
    let wanted = names("InstanceIds", &request.instance_ids)?;
    let mut all =
        Vec::from_iter(Record::<Group>::list(cx.state, "").flat_map(|it| instances(cx, &it.data)));
    all.retain(|one| wanted.is_empty() || wanted.contains(&one.instance_id.as_str()));
    all.sort_by(|one, other| one.instance_id.cmp(&other.instance_id));
    let by_id = all.into_iter().map(|one| (one.instance_id.clone(), one));
    page(paging, "AutoScalingInstances", by_id)
}

/// The group's instances, by id. Terraform empties a group before it deletes the group, and Quorate never removes a machine that
/// was joined by hand. Such machines are therefore not listed while the maximum size is 0.
fn instances(cx: &Context<'_>, group: &Group) -> Vec<ShownInstance> {
    let created = BTreeSet::from_iter(
        scaling::machines_in(cx.state, group.name())
            .iter()
            .filter_map(|it| it.data.instance),
    );
    let render = |it: &Instance| {
        let is_leaving = it.status == InstanceStatus::Draining && created.contains(&it.id);
        ShownInstance {
            instance_id: it.id.to_string(),
            auto_scaling_group_name: group.name().to_owned(),
            availability_zone: quorate_services_base::ecs_state::instances::zone(cx.arn_scope, it),
            instance_type: it
                .attribute("ecs.instance-type")
                .unwrap_or("external")
                .to_owned(),
            lifecycle_state: if is_leaving {
                "Terminating"
            } else {
                "InService"
            },
            health_status: if it.connected { "Healthy" } else { "Unhealthy" },
            protected_from_scale_in: false,
        }
    };
    let listed = group
        .instances(cx.state)
        .filter(|it| group.max() > 0 || created.contains(&it.id));
    listed.map(render).collect()
}

/// DescribeScalingActivities and DescribeInstanceRefreshes. Both lists are empty, because scaling is recorded as fleet events.
pub(super) fn describe_activities(cx: &Context<'_>, request: Request) -> Result<Value, Exception> {
    if let Some(name) = &request.auto_scaling_group_name {
        rows::find(cx, name)?;
    }
    Ok(json!({"Activities": [], "InstanceRefreshes": []}))
}

/// StartInstanceRefresh. A success would tell a pipeline that a patched image has been rolled out.
pub(super) fn refresh(
    cx: &Context<'_>,
    request: Request,
    _: &mut Changes,
) -> Result<Value, Exception> {
    rows::find(cx, request.group_name())?;
    Err(Exception::new(
        quorate_aws::exception::Kind::UnsupportedFeature,
        "Quorate cannot replace a group's machines. To update them in place, run: quorate instance roll",
    ))
}
