//! Amazon EC2 Auto Scaling. A group's sizes drive managed scaling, and everything else about a group is only stored.
//!
//! Most members only have to be returned unchanged, so only those in `members` have a type. The model validates all of them.

mod group_lists;
mod groups;
mod launch_configurations;
mod members;
mod parts;
mod rows;

use quorate_aws::codec::Protocol;
use quorate_aws::exception::Kind;
use quorate_services_base::operation::{ServiceDefinition, embedded_model};
use quorate_services_base::typed::operation;

pub use self::rows::{Group, LaunchConfiguration};

const NAME: &str = "autoscaling";
const NOT_RESIZED: &str = "The group is not resized. Use a capacity provider with managed scaling.";

#[rustfmt::skip]
pub static SERVICE: ServiceDefinition = ServiceDefinition {
    name: NAME,
    signing_name: NAME,
    protocol: Protocol::Query,
    model: embedded_model!(Kind::VALIDATION),
    needs: rows::needs,
    operations: &[
        operation!(NAME, write, "CreateAutoScalingGroup", "autoScalingGroup/{AutoScalingGroupName}", groups::create),
        operation!(NAME, write, "UpdateAutoScalingGroup", "autoScalingGroup/{AutoScalingGroupName}", groups::update),
        operation!(NAME, write, "SetDesiredCapacity", "autoScalingGroup/{AutoScalingGroupName}", groups::update),
        operation!(NAME, write, "DeleteAutoScalingGroup", "autoScalingGroup/{AutoScalingGroupName}", groups::delete),
        operation!(NAME, list, "DescribeAutoScalingGroups", "*", groups::describe),
        operation!(NAME, list, "DescribeAutoScalingInstances", "*", groups::describe_instances),
        operation!(NAME, read, "DescribeScalingActivities", "*", groups::describe_activities),
        operation!(NAME, write, "StartInstanceRefresh", "autoScalingGroup/{AutoScalingGroupName}", groups::refresh),
        operation!(NAME, read, "DescribeInstanceRefreshes", "*", groups::describe_activities),
        operation!(NAME, write, "SuspendProcesses", "autoScalingGroup/{AutoScalingGroupName}", group_lists::suspend),
        operation!(NAME, write, "ResumeProcesses", "autoScalingGroup/{AutoScalingGroupName}", group_lists::suspend),
        operation!(NAME, write, "EnableMetricsCollection", "autoScalingGroup/{AutoScalingGroupName}", group_lists::collect_metrics).stored_only("No metrics of the group are published."),
        operation!(NAME, write, "DisableMetricsCollection", "autoScalingGroup/{AutoScalingGroupName}", group_lists::collect_metrics),
        operation!(NAME, write, "AttachLoadBalancerTargetGroups", "autoScalingGroup/{AutoScalingGroupName}", group_lists::attach).stored_only("The machines are not registered as targets. An ECS service registers its own tasks."),
        operation!(NAME, write, "DetachLoadBalancerTargetGroups", "autoScalingGroup/{AutoScalingGroupName}", group_lists::attach),
        operation!(NAME, read, "DescribeLoadBalancerTargetGroups", "*", group_lists::describe_target_groups),
        operation!(NAME, write, "CreateOrUpdateTags", "autoScalingGroup/{Tags.ResourceId}", group_lists::retag),
        operation!(NAME, write, "DeleteTags", "autoScalingGroup/{Tags.ResourceId}", group_lists::retag),
        operation!(NAME, list, "DescribeTags", "*", group_lists::describe_tags),
        operation!(NAME, write, "PutLifecycleHook", "autoScalingGroup/{AutoScalingGroupName}", parts::put).stored_only("The hook is never run. A machine is drained before it is destroyed."),
        operation!(NAME, list, "DescribeLifecycleHooks", "*", parts::describe),
        operation!(NAME, write, "DeleteLifecycleHook", "autoScalingGroup/{AutoScalingGroupName}", parts::delete),
        operation!(NAME, write, "PutScalingPolicy", "autoScalingGroup/{AutoScalingGroupName}", parts::put).stored_only(NOT_RESIZED),
        operation!(NAME, list, "DescribePolicies", "*", parts::describe),
        operation!(NAME, write, "DeletePolicy", "autoScalingGroup/{AutoScalingGroupName}", parts::delete),
        operation!(NAME, write, "PutScheduledUpdateGroupAction", "autoScalingGroup/{AutoScalingGroupName}", parts::put).stored_only(NOT_RESIZED),
        operation!(NAME, list, "DescribeScheduledActions", "*", parts::describe),
        operation!(NAME, write, "DeleteScheduledAction", "autoScalingGroup/{AutoScalingGroupName}", parts::delete),
        operation!(NAME, write, "CreateLaunchConfiguration", "launchConfiguration/{LaunchConfigurationName}", launch_configurations::create).stored_only(quorate_services_network::ec2::NOT_LAUNCHED),
        operation!(NAME, list, "DescribeLaunchConfigurations", "*", launch_configurations::describe),
        operation!(NAME, write, "DeleteLaunchConfiguration", "launchConfiguration/{LaunchConfigurationName}", launch_configurations::delete),
    ],
};
