//! VPCs and what belongs to them.

use std::net::Ipv4Addr;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};

use crate::Empty;

kinds! {
    Vpc = "ec2:vpc",
    Subnet = "ec2:subnet",
    SecurityGroup = "ec2:security-group",
    SecurityGroupRule = "ec2:security-group-rule",
    RouteTable = "ec2:route-table",
    NetworkAcl = "ec2:network-acl",
    InternetGateway = "ec2:internet-gateway",
    NatGateway = "ec2:natgateway",
    Address = "ec2:elastic-ip",
    EgressOnlyGateway = "ec2:egress-only-internet-gateway",
    VpcEndpoint = "ec2:vpc-endpoint",
    FlowLog = "ec2:vpc-flow-log",
    PrefixList = "ec2:prefix-list",
    Peering = "ec2:vpc-peering-connection",
}

/// The name of the group that every VPC has.
pub const DEFAULT_GROUP: &str = "default";

pascal_case! {
    pub struct Vpc {
        pub vpc_id: String,
        pub cidr_block: Ipv4Net,
        pub cidr_block_association_set: Vec<CidrAssociation>,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub ipv6_cidr_block_association_set: Vec<Ipv6Association>,
        /// Set for the default VPC of a new cluster, until `CreateDefaultVpc` has returned it.
        pub is_automatic: Option<bool>,
        pub instance_tenancy: String,
        pub is_default: bool,
        pub owner_id: String,
        pub state: String,
        pub dhcp_options_id: String,
        #[serde(rename = "enableDnsSupport")]
        pub enable_dns_support: Option<bool>,
        #[serde(rename = "enableDnsHostnames")]
        pub enable_dns_hostnames: Option<bool>,
        #[serde(rename = "enableNetworkAddressUsageMetrics")]
        pub enable_network_address_usage_metrics: Option<bool>,
    }

    pub struct CidrAssociation {
        pub association_id: String,
        pub cidr_block: Ipv4Net,
        pub cidr_block_state: AssociationState,
    }

    pub struct AssociationState {
        pub state: String,
    }

    pub struct Subnet {
        pub subnet_id: String,
        pub vpc_id: String,
        /// The range only selects tasks in security group rules. No address is allocated from it.
        pub cidr_block: Ipv4Net,
        pub availability_zone: String,
        pub availability_zone_id: String,
        pub owner_id: String,
        pub state: String,
        pub available_ip_address_count: u32,
        pub default_for_az: bool,
        pub map_public_ip_on_launch: bool,
        pub assign_ipv6_address_on_creation: bool,
        pub enable_dns64: bool,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub ipv6_cidr_block_association_set: Vec<Ipv6Association>,
        /// `None` if the subnet uses its VPC's default ACL.
        pub network_acl_id: Option<String>,
        pub ipv6_native: bool,
        pub private_dns_name_options_on_launch: PrivateDnsNameOptions,
    }

    pub struct PrivateDnsNameOptions {
        pub hostname_type: String,
        pub enable_resource_name_dns_a_record: bool,
        #[serde(rename = "EnableResourceNameDnsAAAARecord")]
        pub enable_resource_name_dns_aaaa_record: bool,
    }

    pub struct SecurityGroup {
        pub group_id: String,
        pub group_name: String,
        pub description: String,
        pub vpc_id: String,
        pub owner_id: String,
    }

    pub struct SecurityGroupRule {
        pub security_group_rule_id: String,
        pub group_id: String,
        pub group_owner_id: String,
        pub description: Option<String>,
        #[serde(flatten)]
        pub traffic: Traffic,
    }

    /// What a rule allows. Two rules of a group with the same traffic are duplicates.
    pub struct Traffic {
        pub is_egress: bool,
        /// `-1` for all, a well-known name, or a number.
        pub ip_protocol: String,
        /// -1 for all. For ICMP, the type and the code.
        pub from_port: i32,
        pub to_port: i32,
        #[serde(flatten)]
        pub peer: Peer,
    }

    pub enum Peer {
        CidrIpv4(Ipv4Net),
        CidrIpv6(Ipv6Net),
        ReferencedGroupInfo(ReferencedGroup),
        PrefixListId(String),
    }

    pub struct ReferencedGroup {
        pub group_id: String,
        pub user_id: String,
    }

    pub struct RouteTable {
        pub route_table_id: String,
        pub vpc_id: String,
        pub owner_id: String,
        pub routes: Vec<Route>,
        pub associations: Vec<RouteTableAssociation>,
        pub propagating_vgws: Vec<Empty>,
    }

    pub struct Route {
        #[serde(flatten)]
        pub destination: Destination,
        #[serde(flatten)]
        pub target: RouteTarget,
        pub origin: String,
        pub state: String,
    }

    pub enum Destination {
        DestinationCidrBlock(Ipv4Net),
        DestinationIpv6CidrBlock(Ipv6Net),
    }

    pub enum RouteTarget {
        /// An internet gateway, or `local`.
        GatewayId(String),
        NatGatewayId(String),
        EgressOnlyInternetGatewayId(String),
        VpcPeeringConnectionId(String),
        TransitGatewayId(String),
    }

    pub struct RouteTableAssociation {
        pub route_table_association_id: String,
        pub route_table_id: String,
        /// Absent for the main table.
        pub subnet_id: Option<String>,
        pub main: bool,
        pub association_state: AssociationState,
    }

    pub struct NetworkAcl {
        pub network_acl_id: String,
        pub vpc_id: String,
        pub owner_id: String,
        pub is_default: bool,
        pub entries: Vec<AclEntry>,
    }

    pub struct AclEntry {
        pub egress: bool,
        pub rule_number: i64,
        pub rule_action: String,
        pub protocol: String,
        pub cidr_block: Option<Ipv4Net>,
        pub ipv6_cidr_block: Option<Ipv6Net>,
        pub port_range: Option<PortRange>,
        pub icmp_type_code: Option<IcmpTypeCode>,
    }

    pub struct PortRange {
        pub from: Option<i64>,
        pub to: Option<i64>,
    }

    pub struct IcmpTypeCode {
        pub r#type: Option<i64>,
        pub code: Option<i64>,
    }

    pub struct InternetGateway {
        pub internet_gateway_id: String,
        pub owner_id: String,
        pub attachments: Vec<GatewayAttachment>,
    }

    pub struct GatewayAttachment {
        pub vpc_id: String,
        pub state: String,
    }

    pub struct NatGateway {
        pub nat_gateway_id: String,
        pub subnet_id: String,
        pub vpc_id: String,
        pub state: String,
        pub connectivity_type: String,
        pub availability_mode: String,
        pub create_time: f64,
        pub nat_gateway_addresses: Vec<NatAddress>,
    }

    pub struct NatAddress {
        pub allocation_id: Option<String>,
        pub public_ip: Option<Ipv4Addr>,
        #[serde(default)]
        pub private_ip: Option<Ipv4Addr>,
        pub is_primary: bool,
        pub status: String,
    }

    pub struct Ipv6Association {
        pub association_id: String,
        pub ipv6_cidr_block: Ipv6Net,
        pub ipv6_cidr_block_state: AssociationState,
        pub ipv6_pool: String,
        pub network_border_group: String,
    }

    pub struct EgressOnlyGateway {
        pub egress_only_internet_gateway_id: String,
        pub attachments: Vec<GatewayAttachment>,
    }

    pub struct VpcEndpoint {
        pub vpc_endpoint_id: String,
        pub vpc_endpoint_type: String,
        pub vpc_id: String,
        pub service_name: String,
        pub service_region: String,
        pub state: String,
        pub owner_id: String,
        pub creation_timestamp: f64,
        pub policy_document: String,
        pub ip_address_type: String,
        pub private_dns_enabled: bool,
        pub dns_options: Option<DnsOptions>,
        pub route_table_ids: Vec<String>,
        pub subnet_ids: Vec<String>,
        pub groups: Vec<EndpointGroup>,
        /// Infrastructure stacks read the first entry. Its name does not resolve.
        pub dns_entries: Vec<DnsEntry>,
    }

    pub struct DnsEntry {
        pub dns_name: String,
    }

    pub struct EndpointGroup {
        pub group_id: String,
    }

    pub struct DnsOptions {
        pub dns_record_ip_type: Option<String>,
        pub private_dns_only_for_inbound_resolver_endpoint: Option<bool>,
        pub private_dns_preference: Option<String>,
        pub private_dns_specified_domains: Option<Vec<String>>,
    }

    pub struct FlowLog {
        pub flow_log_id: String,
        pub resource_id: String,
        pub creation_time: f64,
        pub flow_log_status: String,
        pub traffic_type: Option<String>,
        pub log_destination_type: String,
        pub log_destination: Option<String>,
        pub log_group_name: Option<String>,
        pub log_format: Option<String>,
        pub deliver_logs_permission_arn: Option<String>,
        pub deliver_cross_account_role: Option<String>,
        pub max_aggregation_interval: i64,
        pub destination_options: Option<DestinationOptions>,
    }

    pub struct DestinationOptions {
        pub file_format: Option<String>,
        pub hive_compatible_partitions: Option<bool>,
        pub per_hour_partition: Option<bool>,
    }

    pub struct PrefixList {
        pub prefix_list_id: String,
        pub prefix_list_arn: String,
        pub prefix_list_name: String,
        pub address_family: String,
        pub owner_id: String,
        pub state: String,
        pub max_entries: i64,
        pub version: i64,
        pub entries: Vec<PrefixListEntry>,
    }

    pub struct PrefixListEntry {
        pub cidr: IpNet,
        pub description: Option<String>,
    }

    pub struct Peering {
        pub vpc_peering_connection_id: String,
        pub status: PeeringStatus,
        pub requester_vpc_info: PeeredVpc,
        pub accepter_vpc_info: PeeredVpc,
    }

    pub struct PeeringStatus {
        pub code: String,
        pub message: String,
    }

    pub struct PeeredVpc {
        pub vpc_id: String,
        pub cidr_block: Ipv4Net,
        pub owner_id: String,
        pub region: String,
    }

    pub struct Address {
        pub allocation_id: String,
        pub public_ip: Ipv4Addr,
        pub domain: String,
        pub public_ipv4_pool: String,
        pub network_border_group: String,
    }
}

impl AssociationState {
    pub fn associated() -> Self {
        Self {
            state: "associated".to_owned(),
        }
    }
}

impl Peering {
    /// The VPC that this peering connects to `vpc`, if `vpc` is one of its ends.
    pub fn other_end(&self, vpc: &str) -> Option<&PeeredVpc> {
        if self.requester_vpc_info.vpc_id == vpc {
            Some(&self.accepter_vpc_info)
        } else {
            (self.accepter_vpc_info.vpc_id == vpc).then_some(&self.requester_vpc_info)
        }
    }
}

impl Traffic {
    pub fn has_ports(&self) -> bool {
        matches!(self.ip_protocol.as_str(), "tcp" | "udp" | "icmp" | "icmpv6")
    }
}

/// On a security group: the name of a Compose network. Tasks of any VPC can join it.
pub const COMPOSE_NETWORK_TAG: &str = "quorate:compose-network";
/// On a subnet: Express services that name no subnet use it in place of the default subnets.
pub const EXPRESS_SUBNET_TAG: &str = "quorate:express";
/// On a resource that an upgrade created or changed in order to keep existing connections.
pub const UPGRADE_TAG: &str = "quorate:kept-by-upgrade";
