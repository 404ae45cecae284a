//! Elastic Load Balancing v2: application and network load balancers, listeners, rules, target groups and targets.
//!
//! A row holds the resource as a Describe call shows it, with its attributes under `Attributes`. Proxies read the same JSON.

mod actions;
mod attributes;
mod balancers;
mod conditions;
mod groups;
mod listeners;
pub(crate) mod rows;
mod rules;
pub(crate) mod settings;
mod tags;
mod targets;

use quorate_aws::codec::Protocol;
use quorate_aws::exception::Kind;
use quorate_core::StateVersion;

pub(crate) use self::actions::forwarded;
pub(crate) use self::balancers::impaired;
pub(crate) use self::rows::{Stored, balancers_of, find};
pub(crate) use self::rules::listener_of_default;
use crate::operation::{ServiceDefinition, embedded_model};
use crate::untyped::json_operation;

const NAME: &str = "elasticloadbalancing";
const SINCE: StateVersion = StateVersion::BALANCING;

#[rustfmt::skip]
pub(crate) const SERVICE: ServiceDefinition = ServiceDefinition {
    name: NAME,
    signing_name: NAME,
    protocol: Protocol::Query,
    model: embedded_model!(Kind::VALIDATION),
    needs: rows::needs,
    operations: &[
        json_operation!(NAME, write, "CreateLoadBalancer", "loadbalancer/{Name}", balancers::create).since(SINCE),
        json_operation!(NAME, list, "DescribeLoadBalancers", "*", balancers::describe),
        json_operation!(NAME, write, "DeleteLoadBalancer", "{LoadBalancerArn}", balancers::delete).since(SINCE),
        json_operation!(NAME, write, "SetSecurityGroups", "{LoadBalancerArn}", balancers::set_security_groups).since(SINCE),
        json_operation!(NAME, write, "SetSubnets", "{LoadBalancerArn}", balancers::set_subnets).since(SINCE),
        json_operation!(NAME, write, "SetIpAddressType", "{LoadBalancerArn}", balancers::set_address_type).since(SINCE),
        json_operation!(NAME, read, "DescribeCapacityReservation", "*", balancers::describe_reservation),
        json_operation!(NAME, read, "DescribeLoadBalancerAttributes", "*", attributes::describe),
        json_operation!(NAME, write, "ModifyLoadBalancerAttributes", "{LoadBalancerArn}", attributes::modify).since(SINCE),
        json_operation!(NAME, write, "CreateTargetGroup", "targetgroup/{Name}", groups::create).since(SINCE),
        json_operation!(NAME, list, "DescribeTargetGroups", "*", groups::describe),
        json_operation!(NAME, write, "ModifyTargetGroup", "{TargetGroupArn}", groups::modify).since(SINCE),
        json_operation!(NAME, write, "DeleteTargetGroup", "{TargetGroupArn}", groups::delete).since(SINCE),
        json_operation!(NAME, read, "DescribeTargetGroupAttributes", "*", attributes::describe),
        json_operation!(NAME, write, "ModifyTargetGroupAttributes", "{TargetGroupArn}", attributes::modify).since(SINCE),
        json_operation!(NAME, write, "RegisterTargets", "{TargetGroupArn}", targets::register).since(SINCE),
        json_operation!(NAME, write, "DeregisterTargets", "{TargetGroupArn}", targets::deregister).since(SINCE),
        json_operation!(NAME, read, "DescribeTargetHealth", "*", targets::describe_health),
        json_operation!(NAME, write, "CreateListener", "{LoadBalancerArn}", listeners::create).since(SINCE),
        json_operation!(NAME, list, "DescribeListeners", "*", listeners::describe),
        json_operation!(NAME, write, "ModifyListener", "{ListenerArn}", listeners::modify).since(SINCE),
        json_operation!(NAME, write, "DeleteListener", "{ListenerArn}", listeners::delete).since(SINCE),
        json_operation!(NAME, read, "DescribeListenerAttributes", "*", attributes::describe),
        json_operation!(NAME, write, "ModifyListenerAttributes", "{ListenerArn}", attributes::modify).since(SINCE),
        json_operation!(NAME, write, "AddListenerCertificates", "{ListenerArn}", listeners::add_certificates).since(SINCE),
        json_operation!(NAME, write, "RemoveListenerCertificates", "{ListenerArn}", listeners::remove_certificates).since(SINCE),
        json_operation!(NAME, list, "DescribeListenerCertificates", "*", listeners::describe_certificates),
        json_operation!(NAME, write, "CreateRule", "{ListenerArn}", rules::create).since(SINCE),
        json_operation!(NAME, list, "DescribeRules", "*", rules::describe),
        json_operation!(NAME, write, "ModifyRule", "{RuleArn}", rules::modify).since(SINCE),
        json_operation!(NAME, write, "SetRulePriorities", "{RuleArn}", rules::set_priorities).since(SINCE),
        json_operation!(NAME, write, "DeleteRule", "{RuleArn}", rules::delete).since(SINCE),
        json_operation!(NAME, write, "AddTags", "{ResourceArns}", tags::add).since(SINCE),
        json_operation!(NAME, write, "RemoveTags", "{ResourceArns}", tags::remove).since(SINCE),
        json_operation!(NAME, read, "DescribeTags", "*", tags::describe),
    ],
};
