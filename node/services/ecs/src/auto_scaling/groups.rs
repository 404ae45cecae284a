//! Creating, resizing, describing and deleting Auto Scaling groups.

use std::collections::BTreeSet;

use quorate_aws::arn;
use quorate_aws::exception::Exception;
use quorate_aws::paging::Paging;
use quorate_core::state::{Instance, InstanceStatus};
use quorate_resources::Empty;
use quorate_resources::ec2::Subnet;
use quorate_services_base::context::Context;
use quorate_services_base::json::{items, text};
use quorate_services_base::records::{Changes, Record, refuse_members};
use quorate_services_base::request::{error, validation};
use quorate_services_network::ec2::launch_templates;
use serde_json::{Value, json};

use super::rows::{
    self, Group, LaunchConfiguration, TEMPLATE_POINTERS, arn_of, named, names, page,
};
use super::{group_lists, parts};
use crate::fleet::scaling;

/// A group has exactly one of these members.
const LAUNCH_SOURCES: [&str; 3] = [
    "LaunchConfigurationName",
    "LaunchTemplate",
    "MixedInstancesPolicy",
];
/// Members of requests that change how the call works, and that are no part of the group.
const NOT_STORED: [&str; 4] = [
    "HonorCooldown",
    "LifecycleHookSpecificationList",
    "SkipZonalShiftValidation",
    "Tags",
];

pub(super) fn create(
    cx: &Context<'_>,
    request: Value,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let name = text(&request["AutoScalingGroupName"]);
    let is_set = |member: &'static str| {
        (
            member,
            !request[member].is_null() && request[member] != json!([]),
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
    let members = json!({
        "AutoScalingGroupARN": arn_of(cx, "autoScalingGroup", name),
        "CreatedTime": cx.now.as_epoch_seconds(),
        "DesiredCapacity": request["MinSize"],
        "DefaultCooldown": 300,
        "AvailabilityZones": [],
        "HealthCheckType": "EC2",
        "HealthCheckGracePeriod": 0,
        "TerminationPolicies": ["Default"],
        "NewInstancesProtectedFromScaleIn": false,
        "ServiceLinkedRoleARN": arn::global(cx.arn_scope, "iam", role),
    });
    let mut group = Record::new(
        name,
        Group {
            members,
            unpropagated: BTreeSet::new(),
            parts: Default::default(),
        },
    );
    for tag in items(&request["Tags"]) {
        group_lists::put_tag(&mut group, tag)?;
    }
    for hook in items(&request["LifecycleHookSpecificationList"]) {
        parts::insert(cx, &mut group.data, parts::HOOK, name, hook.clone());
    }
    apply(cx, &mut group.data, &request)?;
    rows::save(&group, changes)?;
    Ok(Empty {})
}

/// UpdateAutoScalingGroup and SetDesiredCapacity.
pub(super) fn update(
    cx: &Context<'_>,
    request: Value,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    refuse_members(&[("HonorCooldown", request["HonorCooldown"] == true)])?;
    let mut group = named(cx, &request)?;
    apply(cx, &mut group.data, &request)?;
    rows::save(&group, changes)?;
    Ok(Empty {})
}

/// Copies the request's members into the group, and validates the result.
fn apply(cx: &Context<'_>, group: &mut Group, request: &Value) -> Result<(), Exception> {
    let sources = LAUNCH_SOURCES
        .iter()
        .filter(|it| !request[**it].is_null())
        .count();
    let members = group
        .members
        .as_object_mut()
        .expect("it was created as an object");
    members.retain(|name, _| sources == 0 || !LAUNCH_SOURCES.contains(&name.as_str()));
    let given = request.as_object().into_iter().flatten();
    let stored =
        given.filter(|(name, value)| !value.is_null() && !NOT_STORED.contains(&name.as_str()));
    members.extend(stored.map(|(name, value)| (name.clone(), value.clone())));
    if LAUNCH_SOURCES
        .iter()
        .filter(|it| members.contains_key(**it))
        .count()
        != 1
    {
        return Err(validation(
            "Valid requests must contain either LaunchTemplate, LaunchConfigurationName or MixedInstancesPolicy parameter.",
        ));
    }
    if sources > 0 {
        resolve_launch_source(cx, &mut group.members)?;
    }
    if let Some(subnets) = request["VPCZoneIdentifier"]
        .as_str()
        .filter(|it| !it.is_empty())
    {
        group.members["AvailabilityZones"] = json!(zones_of(cx, subnets)?);
    }
    let size = |member: &str| group.members[member].as_i64().unwrap_or_default();
    let (min, max) = (size("MinSize"), size("MaxSize"));
    if min < 0 || max < min {
        return Err(validation(format!(
            "Max bound, {max}, must be greater than or equal to min bound, {min}, and neither may be negative"
        )));
    }
    let desired = size("DesiredCapacity");
    if !request["DesiredCapacity"].is_null() && !(min..=max).contains(&desired) {
        return Err(validation(format!(
            "Desired capacity:{desired} must be between the specified min size:{min} and max size:{max}"
        )));
    }
    if !matches!(text(&group.members["DesiredCapacityType"]), "" | "units") {
        return Err(Exception::unsupported(
            "A DesiredCapacityType other than units",
        ));
    }
    group.members["DesiredCapacity"] = desired.clamp(min, max).into();
    Ok(())
}

/// Checks that the launch template or configuration exists, and completes the template's id, name and version.
fn resolve_launch_source(cx: &Context<'_>, members: &mut Value) -> Result<(), Exception> {
    if let Some(name) = members["LaunchConfigurationName"].as_str()
        && Record::<LaunchConfiguration>::get(cx.state, name).is_none()
    {
        return Err(validation(format!(
            "Launch configuration name not found - Launch configuration {name} not found"
        )));
    }
    for pointer in TEMPLATE_POINTERS {
        let Some(given) = members.pointer_mut(pointer) else {
            continue;
        };
        let found = launch_templates::find(
            cx,
            given["LaunchTemplateId"].as_str(),
            given["LaunchTemplateName"].as_str(),
        );
        let template = found.map_err(|why| validation(why.message()))?.data;
        let version = given["Version"].as_str().unwrap_or("$Default");
        template
            .number(version)
            .map_err(|why| validation(why.message()))?;
        *given = json!({"LaunchTemplateId": template.launch_template_id, "LaunchTemplateName": template.launch_template_name, "Version": version});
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
    request: Value,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let mut group = named(cx, &request)?;
    let is_forced = request["ForceDelete"] == true;
    let protection = text(&group.data.members["DeletionProtection"]);
    if protection == "prevent-all-deletion" || protection == "prevent-force-deletion" && is_forced {
        return Err(validation(format!(
            "The group cannot be deleted, because its DeletionProtection is {protection}."
        )));
    }
    if scaling::machines_in(cx.state, group.id()).is_empty() {
        changes.delete(&group);
        scaling::forget_group(cx.state, group.id(), changes);
    } else if is_forced {
        for member in ["MinSize", "MaxSize", "DesiredCapacity"] {
            group.data.members[member] = 0.into();
        }
        group.data.members["SuspendedProcesses"] = json!([]);
        group.data.members["Status"] = "Delete in progress".into();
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
    request: Value,
    paging: &Paging,
) -> Result<Value, Exception> {
    let wanted = names(&request, "AutoScalingGroupNames")?;
    let filters = group_lists::Filters::of(&request)?;
    let found = Record::<Group>::resumed(cx.state, "", paging)
        .filter(|it| (wanted.is_empty() || wanted.contains(&it.id())) && filters.pass_group(it))
        .map(|group| {
            let mut shown = group.data.members.clone();
            shown["Tags"] = group_lists::tags(&group).collect();
            if request["IncludeInstances"] != false {
                shown["Instances"] = instances(cx, &group.data)
                    .into_iter()
                    .map(|(_, it)| it)
                    .collect();
            }
            (group.key.id, shown)
        });
    page(paging, "AutoScalingGroups", found)
}

pub(super) fn describe_instances(
    cx: &Context<'_>,
    request: Value,
    paging: &Paging,
) -> Result<Value, Exception> {
    let wanted = names(&request, "InstanceIds")?;
    let mut all =
        Vec::from_iter(Record::<Group>::list(cx.state, "").flat_map(|it| instances(cx, &it.data)));
    all.retain(|(id, _)| wanted.is_empty() || wanted.contains(&id.as_str()));
    all.sort_by(|(one, _), (other, _)| one.cmp(other));
    page(paging, "AutoScalingInstances", all.into_iter())
}

/// The group's instances, by id. Terraform empties a group before it deletes the group, and Quorate never removes a machine that
/// was joined by hand. Such machines are therefore not listed while the maximum size is 0.
fn instances(cx: &Context<'_>, group: &Group) -> Vec<(String, Value)> {
    let created = BTreeSet::from_iter(
        scaling::machines_in(cx.state, group.name())
            .iter()
            .filter_map(|it| it.data.instance),
    );
    let render = |it: &Instance| {
        json!({
            "InstanceId": it.id.to_string(),
            "AutoScalingGroupName": group.name(),
            "AvailabilityZone": quorate_services_base::ecs_state::instances::zone(cx.arn_scope, it),
            "InstanceType": it.attribute("ecs.instance-type").unwrap_or("external"),
            "LifecycleState": if it.status == InstanceStatus::Draining && created.contains(&it.id) { "Terminating" } else { "InService" },
            "HealthStatus": if it.connected { "Healthy" } else { "Unhealthy" },
            "ProtectedFromScaleIn": false,
        })
    };
    let listed = group
        .instances(cx.state)
        .filter(|it| group.max() > 0 || created.contains(&it.id));
    listed.map(|it| (it.id.to_string(), render(it))).collect()
}

/// DescribeScalingActivities and DescribeInstanceRefreshes. Both lists are empty, because scaling is recorded as fleet events.
pub(super) fn describe_activities(cx: &Context<'_>, request: Value) -> Result<Value, Exception> {
    if !request["AutoScalingGroupName"].is_null() {
        named(cx, &request)?;
    }
    Ok(json!({"Activities": [], "InstanceRefreshes": []}))
}

/// StartInstanceRefresh. A success would tell a pipeline that a patched image has been rolled out.
pub(super) fn refresh(
    cx: &Context<'_>,
    request: Value,
    _: &mut Changes,
) -> Result<Value, Exception> {
    named(cx, &request)?;
    Err(Exception::new(
        quorate_aws::exception::Kind::UnsupportedFeature,
        "Quorate cannot replace a group's machines. To update them in place, run: quorate instance roll",
    ))
}
