//! Amazon EC2: VPCs and what belongs to them, security groups, and container instances as machines.

mod acls;
pub mod dhcp;
mod endpoints;
mod filter;
mod flow_logs;
mod gateways;
pub mod given_ids;
mod groups;
mod images;
mod instances;
mod interfaces;
mod ipv6;
pub mod key_pairs;
pub mod launch_templates;
pub mod migration;
mod needs;
mod peering;
pub mod prefix_lists;
mod resource;
mod routes;
mod rules;
mod tags;
mod types;
pub mod vpcs;
mod zones;

use quorate_aws::codec::Protocol;
use quorate_aws::exception::Kind;
use quorate_services_base::operation::{ServiceDefinition, embedded_model};
use quorate_services_base::typed::operation;

const NAME: &str = "ec2";

const NOT_ROUTED: &str =
    "Routing is not affected. Tasks reach other networks through their machine.";
const NOMINAL: &str = "Tasks get their addresses from their instance, not from this range. The range is used only to match tasks in security group rules and network ACLs.";
/// What happens to a launch template or a launch configuration.
pub const NOT_LAUNCHED: &str = "No machine is started from it, and its user data is never run. Only ECS_CLUSTER is read from the user data.";
const NO_DHCP: &str = "Tasks keep the DNS of the cluster and of their machine.";
const NO_IPV6: &str = "Tasks get no IPv6 address.";

#[rustfmt::skip]
pub static SERVICE: ServiceDefinition = ServiceDefinition {
    name: NAME,
    signing_name: NAME,
    protocol: Protocol::Ec2Query,
    model: embedded_model!(Kind::InvalidParameter),
    needs: needs::of,
    operations: &[
        operation!(NAME, list, "DescribeInstances", "*", instances::describe),
        operation!(NAME, list, "DescribeNetworkInterfaces", "*", interfaces::describe),
        operation!(NAME, read, "DescribeAvailabilityZones", "*", zones::describe),
        operation!(NAME, write, "CreateVpc", "vpc/*", vpcs::create).stored_only(NOMINAL),
        operation!(NAME, write, "CreateDefaultVpc", "*", vpcs::create_default).stored_only(NOMINAL),
        operation!(NAME, list, "DescribeVpcs", "*", vpcs::describe),
        operation!(NAME, read, "DescribeVpcAttribute", "vpc/{VpcId}", vpcs::describe_attribute),
        operation!(NAME, write, "ModifyVpcAttribute", "vpc/{VpcId}", vpcs::modify_attribute),
        operation!(NAME, write, "DeleteVpc", "vpc/{VpcId}", vpcs::delete),
        operation!(NAME, write, "CreateSubnet", "vpc/{VpcId}", vpcs::create_subnet).also(&["subnet/*"]).stored_only(NOMINAL),
        operation!(NAME, list, "DescribeSubnets", "*", vpcs::describe_subnets),
        operation!(NAME, write, "ModifySubnetAttribute", "subnet/{SubnetId}", vpcs::modify_subnet),
        operation!(NAME, write, "DeleteSubnet", "subnet/{SubnetId}", vpcs::delete_subnet),
        operation!(NAME, write, "CreateSecurityGroup", "vpc/{VpcId}", groups::create).also(&["security-group/*"]),
        operation!(NAME, list, "DescribeSecurityGroups", "*", groups::describe),
        operation!(NAME, write, "DeleteSecurityGroup", "security-group/{GroupId}", groups::delete),
        operation!(NAME, write, "AuthorizeSecurityGroupIngress", "security-group/{GroupId}", rules::authorize),
        operation!(NAME, write, "AuthorizeSecurityGroupEgress", "security-group/{GroupId}", rules::authorize),
        operation!(NAME, write, "RevokeSecurityGroupIngress", "security-group/{GroupId}", rules::revoke),
        operation!(NAME, write, "RevokeSecurityGroupEgress", "security-group/{GroupId}", rules::revoke),
        operation!(NAME, write, "UpdateSecurityGroupRuleDescriptionsIngress", "security-group/{GroupId}", rules::update_descriptions),
        operation!(NAME, write, "UpdateSecurityGroupRuleDescriptionsEgress", "security-group/{GroupId}", rules::update_descriptions),
        operation!(NAME, write, "ModifySecurityGroupRules", "security-group/{GroupId}", rules::modify).also(&["security-group-rule/{SecurityGroupRules}"]),
        operation!(NAME, list, "DescribeSecurityGroupRules", "*", rules::describe),
        operation!(NAME, write, "CreateRouteTable", "vpc/{VpcId}", routes::create).also(&["route-table/*"]),
        operation!(NAME, list, "DescribeRouteTables", "*", routes::describe),
        operation!(NAME, write, "DeleteRouteTable", "route-table/{RouteTableId}", routes::delete),
        operation!(NAME, write, "CreateRoute", "route-table/{RouteTableId}", routes::create_route),
        operation!(NAME, write, "ReplaceRoute", "route-table/{RouteTableId}", routes::replace_route),
        operation!(NAME, write, "DeleteRoute", "route-table/{RouteTableId}", routes::delete_route),
        operation!(NAME, write, "AssociateRouteTable", "route-table/{RouteTableId}", routes::associate).also(&["subnet/{SubnetId}"]),
        operation!(NAME, write, "DisassociateRouteTable", "route-table/{AssociationId}", routes::disassociate),
        operation!(NAME, write, "ReplaceRouteTableAssociation", "route-table/{RouteTableId}", routes::replace_association).also(&["route-table/{AssociationId}"]),
        operation!(NAME, list, "DescribeNetworkAcls", "*", acls::describe),
        operation!(NAME, write, "CreateNetworkAclEntry", "network-acl/{NetworkAclId}", acls::create_entry),
        operation!(NAME, write, "ReplaceNetworkAclEntry", "network-acl/{NetworkAclId}", acls::replace_entry),
        operation!(NAME, write, "DeleteNetworkAclEntry", "network-acl/{NetworkAclId}", acls::delete_entry),
        operation!(NAME, write, "CreateInternetGateway", "internet-gateway/*", gateways::create).stored_only(NOT_ROUTED),
        operation!(NAME, list, "DescribeInternetGateways", "*", gateways::describe),
        operation!(NAME, write, "AttachInternetGateway", "internet-gateway/{InternetGatewayId}", gateways::attach).also(&["vpc/{VpcId}"]).stored_only(NOT_ROUTED),
        operation!(NAME, write, "DetachInternetGateway", "internet-gateway/{InternetGatewayId}", gateways::detach).also(&["vpc/{VpcId}"]),
        operation!(NAME, write, "DeleteInternetGateway", "internet-gateway/{InternetGatewayId}", gateways::delete),
        operation!(NAME, write, "CreateNatGateway", "subnet/{SubnetId}", gateways::create_nat).also(&["natgateway/*", "elastic-ip/{AllocationId}"]).stored_only(NOT_ROUTED),
        operation!(NAME, list, "DescribeNatGateways", "*", gateways::describe_nat),
        operation!(NAME, write, "DeleteNatGateway", "natgateway/{NatGatewayId}", gateways::delete_nat),
        operation!(NAME, read, "DescribeVpnGateways", "*", gateways::describe_vpn),
        operation!(NAME, write, "AllocateAddress", "elastic-ip/*", gateways::allocate_address).stored_only(NOT_ROUTED),
        operation!(NAME, list, "DescribeAddresses", "*", gateways::describe_addresses),
        operation!(NAME, list, "DescribeAddressesAttribute", "*", gateways::describe_address_attribute),
        operation!(NAME, write, "DisassociateAddress", "*", gateways::disassociate_address),
        operation!(NAME, write, "ReleaseAddress", "elastic-ip/{AllocationId}", gateways::release_address),
        operation!(NAME, write, "CreateTags", "{Resources}", tags::create),
        operation!(NAME, write, "DeleteTags", "{Resources}", tags::delete),
        operation!(NAME, list, "DescribeTags", "*", tags::describe),
        operation!(NAME, read, "DescribeRegions", "*", zones::describe_regions),
        operation!(NAME, write, "AssociateVpcCidrBlock", "vpc/{VpcId}", ipv6::associate_vpc).stored_only(NO_IPV6),
        operation!(NAME, write, "DisassociateVpcCidrBlock", "vpc/{AssociationId}", ipv6::disassociate_vpc),
        operation!(NAME, write, "AssociateSubnetCidrBlock", "subnet/{SubnetId}", ipv6::associate_subnet).stored_only(NO_IPV6),
        operation!(NAME, write, "DisassociateSubnetCidrBlock", "subnet/{AssociationId}", ipv6::disassociate_subnet),
        operation!(NAME, write, "CreateEgressOnlyInternetGateway", "vpc/{VpcId}", ipv6::create_gateway).also(&["egress-only-internet-gateway/*"]).stored_only(NO_IPV6),
        operation!(NAME, list, "DescribeEgressOnlyInternetGateways", "*", ipv6::describe_gateways),
        operation!(NAME, write, "DeleteEgressOnlyInternetGateway", "egress-only-internet-gateway/{EgressOnlyInternetGatewayId}", ipv6::delete_gateway),
        operation!(NAME, write, "CreateNetworkAcl", "vpc/{VpcId}", acls::create).also(&["network-acl/*"]),
        operation!(NAME, write, "DeleteNetworkAcl", "network-acl/{NetworkAclId}", acls::delete),
        operation!(NAME, write, "ReplaceNetworkAclAssociation", "network-acl/{NetworkAclId}", acls::replace_association).also(&["subnet/{AssociationId}"]),
        operation!(NAME, write, "CreateVpcEndpoint", "vpc/{VpcId}", endpoints::create).also(&["vpc-endpoint/*"]).stored_only(NOT_ROUTED),
        operation!(NAME, write, "ModifyVpcEndpoint", "vpc-endpoint/{VpcEndpointId}", endpoints::modify).stored_only(NOT_ROUTED),
        operation!(NAME, list, "DescribeVpcEndpoints", "*", endpoints::describe),
        operation!(NAME, write, "DeleteVpcEndpoints", "vpc-endpoint/{VpcEndpointIds}", endpoints::delete),
        operation!(NAME, list, "DescribeVpcEndpointServices", "*", endpoints::describe_services),
        operation!(NAME, write, "CreateFlowLogs", "{ResourceIds}", flow_logs::create).also(&["vpc-flow-log/*"]).stored_only("No traffic is logged."),
        operation!(NAME, list, "DescribeFlowLogs", "*", flow_logs::describe),
        operation!(NAME, write, "DeleteFlowLogs", "vpc-flow-log/{FlowLogIds}", flow_logs::delete),
        operation!(NAME, write, "CreateManagedPrefixList", "prefix-list/*", prefix_lists::create),
        operation!(NAME, write, "ModifyManagedPrefixList", "prefix-list/{PrefixListId}", prefix_lists::modify),
        operation!(NAME, write, "DeleteManagedPrefixList", "prefix-list/{PrefixListId}", prefix_lists::delete),
        operation!(NAME, list, "DescribeManagedPrefixLists", "*", prefix_lists::describe),
        operation!(NAME, list, "DescribePrefixLists", "*", prefix_lists::describe),
        operation!(NAME, list, "GetManagedPrefixListEntries", "prefix-list/{PrefixListId}", prefix_lists::entries),
        operation!(NAME, list, "DescribeImages", "*", images::describe),
        operation!(NAME, write, "CreateLaunchTemplate", "launch-template/*", launch_templates::create).serialized().stored_only(NOT_LAUNCHED),
        operation!(NAME, write, "CreateLaunchTemplateVersion", "launch-template/{LaunchTemplateId}", launch_templates::create_version).stored_only(NOT_LAUNCHED),
        operation!(NAME, write, "ModifyLaunchTemplate", "launch-template/{LaunchTemplateId}", launch_templates::modify),
        operation!(NAME, write, "DeleteLaunchTemplate", "launch-template/{LaunchTemplateId}", launch_templates::delete),
        operation!(NAME, list, "DescribeLaunchTemplates", "*", launch_templates::describe),
        operation!(NAME, list, "DescribeLaunchTemplateVersions", "*", launch_templates::describe_versions),
        operation!(NAME, write, "ImportKeyPair", "key-pair/*", key_pairs::import).serialized().stored_only("The key is installed on no machine."),
        operation!(NAME, list, "DescribeKeyPairs", "*", key_pairs::describe),
        operation!(NAME, write, "DeleteKeyPair", "key-pair/{KeyPairId}", key_pairs::delete),
        operation!(NAME, write, "CreateDhcpOptions", "dhcp-options/*", dhcp::create).stored_only(NO_DHCP),
        operation!(NAME, write, "AssociateDhcpOptions", "vpc/{VpcId}", dhcp::associate).also(&["dhcp-options/{DhcpOptionsId}"]).stored_only(NO_DHCP),
        operation!(NAME, list, "DescribeDhcpOptions", "*", dhcp::describe),
        operation!(NAME, write, "DeleteDhcpOptions", "dhcp-options/{DhcpOptionsId}", dhcp::delete),
        operation!(NAME, write, "CreateVpcPeeringConnection", "vpc/{VpcId}", peering::create).also(&["vpc/{PeerVpcId}", "vpc-peering-connection/*"]),
        operation!(NAME, write, "AcceptVpcPeeringConnection", "vpc-peering-connection/{VpcPeeringConnectionId}", peering::accept).also(&["vpc/*"]),
        operation!(NAME, list, "DescribeVpcPeeringConnections", "*", peering::describe),
        operation!(NAME, write, "DeleteVpcPeeringConnection", "vpc-peering-connection/{VpcPeeringConnectionId}", peering::delete),
    ],
};
