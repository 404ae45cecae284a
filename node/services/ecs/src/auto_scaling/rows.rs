//! The rows of EC2 Auto Scaling, their ARNs, and the permissions of its calls.

use std::collections::{BTreeMap, BTreeSet};

use quorate_aws::arn;
use quorate_aws::exception::Exception;
use quorate_aws::paging::{Order, Page, Paging};
use quorate_core::State;
use quorate_core::ids::ClusterName;
use quorate_core::placement::GROUP;
use quorate_core::state::{Instance, InstanceStatus};
use quorate_services_base::access::{Need, values_at};
use quorate_services_base::context::Context;
use quorate_services_base::operation::Operation;
use quorate_services_base::records::{Changes, Record, Resource};
use quorate_services_base::request::{check_size, derived_uuid, validation};
use quorate_services_network::ec2::launch_templates;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::members::{ConfigurationMembers, GroupMembers, LaunchData};

/// The size limit of a group with its hooks, policies and scheduled actions, and of a launch configuration.
pub(super) const BYTES_MAX: usize = 64 << 10;
/// The most names or tags in one request.
pub(super) const NAMES_MAX: usize = 100;

/// An Auto Scaling group. The row's id is its name.
#[derive(Clone, Serialize, Deserialize)]
pub struct Group {
    /// The members of the group, as DescribeAutoScalingGroups returns them.
    pub(super) members: GroupMembers,
    /// The keys of the tags whose `PropagateAtLaunch` is false.
    pub(super) unpropagated: BTreeSet<String>,
    /// The hooks, policies and scheduled actions, by the member that holds their name, and by name.
    pub(super) parts: BTreeMap<String, BTreeMap<String, Value>>,
}

impl Resource for Group {
    const KIND: &'static str = "autoscaling:group";
}

/// A launch configuration, as DescribeLaunchConfigurations returns it. The row's id is its name.
#[derive(Serialize, Deserialize)]
pub struct LaunchConfiguration {
    pub(super) members: ConfigurationMembers,
}

impl Resource for LaunchConfiguration {
    const KIND: &'static str = "autoscaling:launch-configuration";
}

impl Group {
    pub fn name(&self) -> &str {
        &self.members.auto_scaling_group_name
    }

    pub fn min(&self) -> usize {
        usize::try_from(self.members.min_size).unwrap_or(0)
    }

    pub fn max(&self) -> usize {
        usize::try_from(self.members.max_size).unwrap_or(0)
    }

    pub fn desired(&self) -> usize {
        usize::try_from(self.members.desired_capacity).unwrap_or(0)
    }

    /// Sets the desired capacity, within the group's sizes. Returns whether it has changed.
    pub fn set_desired(&mut self, size: usize) -> bool {
        let (before, size) = (self.desired(), size.min(self.max()).max(self.min()));
        self.members.desired_capacity = i64::try_from(size).unwrap_or(i64::MAX);
        before != size
    }

    /// Whether the group was deleted, and waits for its machines to be destroyed.
    pub fn is_deleted(&self) -> bool {
        self.members.status.is_some()
    }

    /// Whether a scale-in must spare the group's busy machines. A maximum size of 0 ends the protection, because Terraform empties a
    /// group in that way before it deletes the group.
    pub fn is_protected(&self) -> bool {
        self.members.protects_instances && self.max() > 0
    }

    /// Whether SuspendProcesses has turned off `process`, such as `Launch`.
    pub fn is_suspended(&self, process: &str) -> bool {
        let mut suspended = self.members.suspended_processes.iter().flatten();
        suspended.any(|one| one.process_name == process)
    }

    /// The registered instances that have the group's attribute.
    pub fn instances<'a>(&'a self, state: &'a State) -> impl Iterator<Item = &'a Instance> {
        state.instances().filter(|it| {
            it.status != InstanceStatus::Inactive && it.attribute(GROUP) == Some(self.name())
        })
    }

    /// The cluster that the user data sets as `ECS_CLUSTER`. The user data is only read, and never run.
    pub fn named_cluster(&self, state: &State) -> Option<ClusterName> {
        self.cluster_setting(state)?.parse().ok()
    }

    /// Whether the user data sets `ECS_CLUSTER` to something that is not a name, such as a shell variable.
    pub fn has_unreadable_cluster(&self, state: &State) -> bool {
        self.cluster_setting(state)
            .is_some_and(|it| it.parse::<ClusterName>().is_err())
    }

    /// The value of `ECS_CLUSTER` in the user data. An ARN is reduced to its name.
    fn cluster_setting(&self, state: &State) -> Option<String> {
        let user_data = launch_templates::decoded(&self.launch_data(state)?.user_data)?;
        // Bottlerocket's user data is TOML.
        let (_, rest) = user_data
            .split_once("ECS_CLUSTER=")
            .or_else(|| user_data.split_once("\ncluster = "))?;
        let name = rest
            .trim_start_matches(['"', '\''])
            .split(['"', '\'', ' ', '\\', '\r', '\n', '>', ';'])
            .next()?;
        name.rsplit('/').next().map(str::to_owned)
    }

    /// Whether the group's machines would have security groups on AWS.
    pub fn has_security_groups(&self, state: &State) -> bool {
        self.launch_data(state)
            .is_some_and(|data| data.has_security_groups())
    }

    /// The data of the group's launch template, or its launch configuration.
    fn launch_data(&self, state: &State) -> Option<LaunchData> {
        let data = if let Some(template) = self.members.template() {
            let id = template.launch_template_id.as_deref()?;
            launch_templates::data(state, id, template.version.as_deref()?)?
        } else {
            let name = self.members.launch_configuration_name.as_deref()?;
            quorate_resources::without_nulls(
                &Record::<LaunchConfiguration>::get(state, name)?
                    .data
                    .members,
            )
        };
        serde_json::from_value(data).ok()
    }
}

pub(super) fn find(cx: &Context<'_>, name: &str) -> Result<Record<Group>, Exception> {
    Record::get(cx.state, name).ok_or_else(|| {
        validation(format!(
            "AutoScalingGroup name not found - AutoScalingGroup '{name}' not found"
        ))
    })
}

pub(super) fn save(group: &Record<Group>, changes: &mut Changes) -> Result<(), Exception> {
    if group.data.is_deleted() {
        return Err(validation(format!(
            "AutoScalingGroup {} is pending delete.",
            group.id()
        )));
    }
    check_size("An Auto Scaling group", &group.data, BYTES_MAX)?;
    changes.put(group);
    Ok(())
}

/// `kind` is `autoScalingGroup` or `launchConfiguration`. The UUID follows from the name, so that the ARN is known before the creation.
pub(super) fn arn_of(cx: &Context<'_>, kind: &str, name: &str) -> String {
    let resource = format!(
        "{kind}:{}:{kind}Name/{name}",
        derived_uuid(format_args!("{kind} {name}"))
    );
    arn::regional(cx.arn_scope, super::NAME, &resource)
}

/// Checks the length of a list of names in a request.
pub(super) fn names<'a>(member: &str, list: &'a [String]) -> Result<Vec<&'a str>, Exception> {
    quorate_aws::input::check_at_most(member, list, NAMES_MAX)?;
    Ok(list.iter().map(String::as_str).collect())
}

/// A response with one page of `found` as its `member`. The items must be sorted by key.
pub(super) fn page(
    paging: &Paging,
    member: &str,
    found: impl Iterator<Item = (String, impl Serialize)>,
) -> Result<Value, Exception> {
    let Page { items, next_token } =
        paging
            .clamped()
            .page(Order::Ascending, found, |(key, _)| key.clone())?;
    let items = Vec::from_iter(items.into_iter().map(|(_, item)| item));
    Ok(serde_json::json!({member: items, "NextToken": next_token}))
}

pub(super) fn needs(
    cx: &Context<'_>,
    operation: &Operation,
    input: &Map<String, Value>,
) -> Vec<Need> {
    let Some((kind, member)) = operation.resource.split_once("/{") else {
        return vec![Need::new(operation.action(), "*")];
    };
    let mut names = values_at(input, member.trim_end_matches('}'));
    if names.is_empty() {
        names.push("*".to_owned());
    }
    let need = |name: String| {
        let group = Record::<Group>::get(cx.state, &name).filter(|_| kind == "autoScalingGroup");
        Need::new(operation.action(), arn_of(cx, kind, &name))
            .tagged(group.as_ref().map(|it| &it.tags))
    };
    names.into_iter().map(need).collect()
}
