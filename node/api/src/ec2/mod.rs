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
mod types;
mod vpcs;
mod zones;

use quorate_aws::codec::Protocol;
use quorate_aws::exception::Kind;
use quorate_core::StateVersion;

use crate::operation::{ServiceDefinition, embedded_model};
use crate::typed::operation;

const NAME: &str = "ec2";
const SINCE: StateVersion = StateVersion::NETWORK;

#[rustfmt::skip]
pub(crate) const SERVICE: ServiceDefinition = ServiceDefinition {
    name: NAME,
    signing_name: NAME,
    protocol: Protocol::Ec2Query,
    model: embedded_model!(Kind::InvalidParameter),
    needs: needs::of,
    operations: &[
        operation!(NAME, list, "DescribeInstances", "*", instances::describe),
        operation!(NAME, list, "DescribeNetworkInterfaces", "*", interfaces::describe),
        operation!(NAME, read, "DescribeAvailabilityZones", "*", zones::describe),
        operation!(NAME, write, "CreateVpc", "vpc/*", vpcs::create).since(SINCE),
        operation!(NAME, write, "CreateDefaultVpc", "*", vpcs::create_default).since(SINCE),
        operation!(NAME, list, "DescribeVpcs", "*", vpcs::describe),
        operation!(NAME, read, "DescribeVpcAttribute", "vpc/{VpcId}", vpcs::describe_attribute),
        operation!(NAME, write, "ModifyVpcAttribute", "vpc/{VpcId}", vpcs::modify_attribute).since(SINCE),
        operation!(NAME, write, "DeleteVpc", "vpc/{VpcId}", vpcs::delete).since(SINCE),
        operation!(NAME, write, "CreateSubnet", "vpc/{VpcId}", vpcs::create_subnet).also(&["subnet/*"]).since(SINCE),
        operation!(NAME, list, "DescribeSubnets", "*", vpcs::describe_subnets),
        operation!(NAME, write, "ModifySubnetAttribute", "subnet/{SubnetId}", vpcs::modify_subnet).since(SINCE),
        operation!(NAME, write, "DeleteSubnet", "subnet/{SubnetId}", vpcs::delete_subnet).since(SINCE),
        operation!(NAME, write, "CreateSecurityGroup", "vpc/{VpcId}", groups::create).also(&["security-group/*"]).since(SINCE),
        operation!(NAME, list, "DescribeSecurityGroups", "*", groups::describe),
        operation!(NAME, write, "DeleteSecurityGroup", "security-group/{GroupId}", groups::delete).since(SINCE),
        operation!(NAME, write, "AuthorizeSecurityGroupIngress", "security-group/{GroupId}", rules::authorize).since(SINCE),
        operation!(NAME, write, "AuthorizeSecurityGroupEgress", "security-group/{GroupId}", rules::authorize).since(SINCE),
        operation!(NAME, write, "RevokeSecurityGroupIngress", "security-group/{GroupId}", rules::revoke).since(SINCE),
        operation!(NAME, write, "RevokeSecurityGroupEgress", "security-group/{GroupId}", rules::revoke).since(SINCE),
        operation!(NAME, write, "UpdateSecurityGroupRuleDescriptionsIngress", "security-group/{GroupId}", rules::update_descriptions).since(SINCE),
        operation!(NAME, write, "UpdateSecurityGroupRuleDescriptionsEgress", "security-group/{GroupId}", rules::update_descriptions).since(SINCE),
        operation!(NAME, write, "ModifySecurityGroupRules", "security-group/{GroupId}", rules::modify).also(&["security-group-rule/{SecurityGroupRules}"]).since(SINCE),
        operation!(NAME, list, "DescribeSecurityGroupRules", "*", rules::describe),
        operation!(NAME, write, "CreateRouteTable", "vpc/{VpcId}", routes::create).also(&["route-table/*"]).since(SINCE),
        operation!(NAME, list, "DescribeRouteTables", "*", routes::describe),
        operation!(NAME, write, "DeleteRouteTable", "route-table/{RouteTableId}", routes::delete).since(SINCE),
        operation!(NAME, write, "CreateRoute", "route-table/{RouteTableId}", routes::create_route).since(SINCE),
        operation!(NAME, write, "ReplaceRoute", "route-table/{RouteTableId}", routes::replace_route).since(SINCE),
        operation!(NAME, write, "DeleteRoute", "route-table/{RouteTableId}", routes::delete_route).since(SINCE),
        operation!(NAME, write, "AssociateRouteTable", "route-table/{RouteTableId}", routes::associate).also(&["subnet/{SubnetId}"]).since(SINCE),
        operation!(NAME, write, "DisassociateRouteTable", "route-table/{AssociationId}", routes::disassociate).since(SINCE),
        operation!(NAME, write, "ReplaceRouteTableAssociation", "route-table/{RouteTableId}", routes::replace_association).also(&["route-table/{AssociationId}"]).since(SINCE),
        operation!(NAME, list, "DescribeNetworkAcls", "*", acls::describe),
        operation!(NAME, write, "CreateNetworkAclEntry", "network-acl/{NetworkAclId}", acls::create_entry).since(SINCE),
        operation!(NAME, write, "ReplaceNetworkAclEntry", "network-acl/{NetworkAclId}", acls::replace_entry).since(SINCE),
        operation!(NAME, write, "DeleteNetworkAclEntry", "network-acl/{NetworkAclId}", acls::delete_entry).since(SINCE),
        operation!(NAME, write, "CreateInternetGateway", "internet-gateway/*", gateways::create).since(SINCE),
        operation!(NAME, list, "DescribeInternetGateways", "*", gateways::describe),
        operation!(NAME, write, "AttachInternetGateway", "internet-gateway/{InternetGatewayId}", gateways::attach).also(&["vpc/{VpcId}"]).since(SINCE),
        operation!(NAME, write, "DetachInternetGateway", "internet-gateway/{InternetGatewayId}", gateways::detach).also(&["vpc/{VpcId}"]).since(SINCE),
        operation!(NAME, write, "DeleteInternetGateway", "internet-gateway/{InternetGatewayId}", gateways::delete).since(SINCE),
        operation!(NAME, write, "CreateNatGateway", "subnet/{SubnetId}", gateways::create_nat).also(&["natgateway/*", "elastic-ip/{AllocationId}"]).since(SINCE),
        operation!(NAME, list, "DescribeNatGateways", "*", gateways::describe_nat),
        operation!(NAME, write, "DeleteNatGateway", "natgateway/{NatGatewayId}", gateways::delete_nat).since(SINCE),
        operation!(NAME, read, "DescribeVpnGateways", "*", gateways::describe_vpn),
        operation!(NAME, write, "AllocateAddress", "elastic-ip/*", gateways::allocate_address).since(SINCE),
        operation!(NAME, list, "DescribeAddresses", "*", gateways::describe_addresses),
        operation!(NAME, list, "DescribeAddressesAttribute", "*", gateways::describe_address_attribute),
        operation!(NAME, write, "DisassociateAddress", "*", gateways::disassociate_address).since(SINCE),
        operation!(NAME, write, "ReleaseAddress", "elastic-ip/{AllocationId}", gateways::release_address).since(SINCE),
        operation!(NAME, write, "CreateTags", "{Resources}", tags::create).since(SINCE),
        operation!(NAME, write, "DeleteTags", "{Resources}", tags::delete).since(SINCE),
        operation!(NAME, list, "DescribeTags", "*", tags::describe),
    ],
};
