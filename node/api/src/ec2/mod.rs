//! Amazon EC2: VPCs and what belongs to them, security groups, and container instances as machines.

mod acls;
mod filter;
mod gateways;
mod groups;
mod instances;
mod interfaces;
mod needs;
mod resource;
mod routes;
mod rules;
mod tags;
mod vpcs;
mod zones;

use quorate_aws::codec::Protocol;
use quorate_aws::exception::Kind;

use crate::operation::{ServiceDefinition, embedded_model};
use crate::untyped::json_operation;

const NAME: &str = "ec2";

#[rustfmt::skip]
pub(crate) const SERVICE: ServiceDefinition = ServiceDefinition {
    name: NAME,
    signing_name: NAME,
    protocol: Protocol::Ec2Query,
    model: embedded_model!(Kind::InvalidParameter),
    needs: needs::of,
    operations: &[
        json_operation!(NAME, list, "DescribeInstances", "*", instances::describe),
        json_operation!(NAME, list, "DescribeNetworkInterfaces", "*", interfaces::describe),
        json_operation!(NAME, read, "DescribeAvailabilityZones", "*", zones::describe),
        json_operation!(NAME, write, "CreateVpc", "vpc/*", vpcs::create),
        json_operation!(NAME, write, "CreateDefaultVpc", "*", vpcs::create_default),
        json_operation!(NAME, list, "DescribeVpcs", "*", vpcs::describe),
        json_operation!(NAME, read, "DescribeVpcAttribute", "vpc/{VpcId}", vpcs::describe_attribute),
        json_operation!(NAME, write, "ModifyVpcAttribute", "vpc/{VpcId}", vpcs::modify_attribute),
        json_operation!(NAME, write, "DeleteVpc", "vpc/{VpcId}", vpcs::delete),
        json_operation!(NAME, write, "CreateSubnet", "vpc/{VpcId}", vpcs::create_subnet).also(&["subnet/*"]),
        json_operation!(NAME, list, "DescribeSubnets", "*", vpcs::describe_subnets),
        json_operation!(NAME, write, "ModifySubnetAttribute", "subnet/{SubnetId}", vpcs::modify_subnet),
        json_operation!(NAME, write, "DeleteSubnet", "subnet/{SubnetId}", vpcs::delete_subnet),
        json_operation!(NAME, write, "CreateSecurityGroup", "vpc/{VpcId}", groups::create).also(&["security-group/*"]),
        json_operation!(NAME, list, "DescribeSecurityGroups", "*", groups::describe),
        json_operation!(NAME, write, "DeleteSecurityGroup", "security-group/{GroupId}", groups::delete),
        json_operation!(NAME, write, "AuthorizeSecurityGroupIngress", "security-group/{GroupId}", rules::authorize),
        json_operation!(NAME, write, "AuthorizeSecurityGroupEgress", "security-group/{GroupId}", rules::authorize),
        json_operation!(NAME, write, "RevokeSecurityGroupIngress", "security-group/{GroupId}", rules::revoke),
        json_operation!(NAME, write, "RevokeSecurityGroupEgress", "security-group/{GroupId}", rules::revoke),
        json_operation!(NAME, write, "UpdateSecurityGroupRuleDescriptionsIngress", "security-group/{GroupId}", rules::update_descriptions),
        json_operation!(NAME, write, "UpdateSecurityGroupRuleDescriptionsEgress", "security-group/{GroupId}", rules::update_descriptions),
        json_operation!(NAME, write, "ModifySecurityGroupRules", "security-group/{GroupId}", rules::modify).also(&["security-group-rule/{SecurityGroupRules}"]),
        json_operation!(NAME, list, "DescribeSecurityGroupRules", "*", rules::describe),
        json_operation!(NAME, write, "CreateRouteTable", "vpc/{VpcId}", routes::create).also(&["route-table/*"]),
        json_operation!(NAME, list, "DescribeRouteTables", "*", routes::describe),
        json_operation!(NAME, write, "DeleteRouteTable", "route-table/{RouteTableId}", routes::delete),
        json_operation!(NAME, write, "CreateRoute", "route-table/{RouteTableId}", routes::create_route),
        json_operation!(NAME, write, "ReplaceRoute", "route-table/{RouteTableId}", routes::replace_route),
        json_operation!(NAME, write, "DeleteRoute", "route-table/{RouteTableId}", routes::delete_route),
        json_operation!(NAME, write, "AssociateRouteTable", "route-table/{RouteTableId}", routes::associate).also(&["subnet/{SubnetId}"]),
        json_operation!(NAME, write, "DisassociateRouteTable", "route-table/{AssociationId}", routes::disassociate),
        json_operation!(NAME, write, "ReplaceRouteTableAssociation", "route-table/{RouteTableId}", routes::replace_association).also(&["route-table/{AssociationId}"]),
        json_operation!(NAME, list, "DescribeNetworkAcls", "*", acls::describe),
        json_operation!(NAME, write, "CreateNetworkAclEntry", "network-acl/{NetworkAclId}", acls::create_entry),
        json_operation!(NAME, write, "ReplaceNetworkAclEntry", "network-acl/{NetworkAclId}", acls::replace_entry),
        json_operation!(NAME, write, "DeleteNetworkAclEntry", "network-acl/{NetworkAclId}", acls::delete_entry),
        json_operation!(NAME, write, "CreateInternetGateway", "internet-gateway/*", gateways::create),
        json_operation!(NAME, list, "DescribeInternetGateways", "*", gateways::describe),
        json_operation!(NAME, write, "AttachInternetGateway", "internet-gateway/{InternetGatewayId}", gateways::attach).also(&["vpc/{VpcId}"]),
        json_operation!(NAME, write, "DetachInternetGateway", "internet-gateway/{InternetGatewayId}", gateways::detach).also(&["vpc/{VpcId}"]),
        json_operation!(NAME, write, "DeleteInternetGateway", "internet-gateway/{InternetGatewayId}", gateways::delete),
        json_operation!(NAME, write, "CreateNatGateway", "subnet/{SubnetId}", gateways::create_nat).also(&["natgateway/*", "elastic-ip/{AllocationId}"]),
        json_operation!(NAME, list, "DescribeNatGateways", "*", gateways::describe_nat),
        json_operation!(NAME, write, "DeleteNatGateway", "natgateway/{NatGatewayId}", gateways::delete_nat),
        json_operation!(NAME, read, "DescribeVpnGateways", "*", gateways::describe_vpn),
        json_operation!(NAME, write, "AllocateAddress", "elastic-ip/*", gateways::allocate_address),
        json_operation!(NAME, list, "DescribeAddresses", "*", gateways::describe_addresses),
        json_operation!(NAME, list, "DescribeAddressesAttribute", "*", gateways::describe_address_attribute),
        json_operation!(NAME, write, "DisassociateAddress", "*", gateways::disassociate_address),
        json_operation!(NAME, write, "ReleaseAddress", "elastic-ip/{AllocationId}", gateways::release_address),
        json_operation!(NAME, write, "CreateTags", "{Resources}", tags::create),
        json_operation!(NAME, write, "DeleteTags", "{Resources}", tags::delete),
        json_operation!(NAME, list, "DescribeTags", "*", tags::describe),
    ],
};
