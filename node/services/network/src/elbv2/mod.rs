//! Elastic Load Balancing v2: application and network load balancers, listeners, rules, target groups and targets.

mod actions;
mod attributes;
mod balancers;
mod conditions;
mod groups;
mod listeners;
mod ports;
pub mod rows;
mod rules;
pub mod settings;
mod ssl_policies;
mod tags;
mod targets;
mod types;

use quorate_aws::codec::Protocol;
use quorate_aws::exception::Kind;
use quorate_services_base::operation::{ServiceDefinition, embedded_model};
use quorate_services_base::typed::operation;

pub use self::balancers::{SECURITY_GROUPS_MAX, impaired};
pub use self::ports::{GATEWAY_PORTS, names_of_others};
pub use self::rows::{balancers_of, find};
pub use self::rules::listener_of_default;

const NAME: &str = "elasticloadbalancing";

#[rustfmt::skip]
pub static SERVICE: ServiceDefinition = ServiceDefinition {
    name: NAME,
    signing_name: NAME,
    protocol: Protocol::Query,
    model: embedded_model!(Kind::VALIDATION),
    needs: rows::needs,
    operations: &[
        operation!(NAME, write, "CreateLoadBalancer", "loadbalancer/{Name}", balancers::create),
        operation!(NAME, list, "DescribeLoadBalancers", "*", balancers::describe).point_in_time(),
        operation!(NAME, write, "DeleteLoadBalancer", "{LoadBalancerArn}", balancers::delete),
        operation!(NAME, write, "SetSecurityGroups", "{LoadBalancerArn}", balancers::set_security_groups),
        operation!(NAME, write, "SetSubnets", "{LoadBalancerArn}", balancers::set_subnets),
        operation!(NAME, write, "SetIpAddressType", "{LoadBalancerArn}", balancers::set_address_type),
        operation!(NAME, read, "DescribeCapacityReservation", "*", balancers::describe_reservation).point_in_time(),
        operation!(NAME, read, "DescribeLoadBalancerAttributes", "*", attributes::describe_of_balancer).point_in_time(),
        operation!(NAME, write, "ModifyLoadBalancerAttributes", "{LoadBalancerArn}", attributes::modify_of_balancer),
        operation!(NAME, write, "CreateTargetGroup", "targetgroup/{Name}", groups::create),
        operation!(NAME, list, "DescribeTargetGroups", "*", groups::describe).point_in_time(),
        operation!(NAME, write, "ModifyTargetGroup", "{TargetGroupArn}", groups::modify),
        operation!(NAME, write, "DeleteTargetGroup", "{TargetGroupArn}", groups::delete),
        operation!(NAME, read, "DescribeTargetGroupAttributes", "*", attributes::describe_of_group).point_in_time(),
        operation!(NAME, write, "ModifyTargetGroupAttributes", "{TargetGroupArn}", attributes::modify_of_group),
        operation!(NAME, write, "RegisterTargets", "{TargetGroupArn}", targets::register),
        operation!(NAME, write, "DeregisterTargets", "{TargetGroupArn}", targets::deregister),
        operation!(NAME, read, "DescribeTargetHealth", "*", targets::describe_health).point_in_time(),
        operation!(NAME, write, "CreateListener", "{LoadBalancerArn}", listeners::create),
        operation!(NAME, list, "DescribeListeners", "*", listeners::describe).point_in_time(),
        operation!(NAME, write, "ModifyListener", "{ListenerArn}", listeners::modify),
        operation!(NAME, write, "DeleteListener", "{ListenerArn}", listeners::delete),
        operation!(NAME, read, "DescribeListenerAttributes", "*", attributes::describe_of_listener).point_in_time(),
        operation!(NAME, write, "ModifyListenerAttributes", "{ListenerArn}", attributes::modify_of_listener),
        operation!(NAME, write, "AddListenerCertificates", "{ListenerArn}", listeners::add_certificates),
        operation!(NAME, write, "RemoveListenerCertificates", "{ListenerArn}", listeners::remove_certificates),
        operation!(NAME, list, "DescribeListenerCertificates", "*", listeners::describe_certificates).point_in_time(),
        operation!(NAME, list, "DescribeSSLPolicies", "*", ssl_policies::describe).point_in_time(),
        operation!(NAME, write, "CreateRule", "{ListenerArn}", rules::create),
        operation!(NAME, list, "DescribeRules", "*", rules::describe).point_in_time(),
        operation!(NAME, write, "ModifyRule", "{RuleArn}", rules::modify),
        operation!(NAME, write, "SetRulePriorities", "{RuleArn}", rules::set_priorities),
        operation!(NAME, write, "DeleteRule", "{RuleArn}", rules::delete),
        operation!(NAME, write, "AddTags", "{ResourceArns}", tags::add),
        operation!(NAME, write, "RemoveTags", "{ResourceArns}", tags::remove),
        operation!(NAME, read, "DescribeTags", "*", tags::describe).point_in_time(),
    ],
};
