//! The task network and load balancing.

responses! {
    /// The response of CreateNetworkResource.
    pub struct NetworkResource {
        pub id: String,
        pub vpc_id: String,
        pub cidr_block: Option<ipnet::Ipv4Net>,
        pub existed: bool,
    }

    /// The response of StartNetworkCheck.
    pub struct NetworkCheck {
        pub round: u64,
    }

    /// The response of DescribeNetwork.
    pub struct Network {
        pub settings: NetworkSettings,
        pub instances: Vec<NetworkInstance>,
        pub unenforced_security_groups: Vec<UnenforcedGroup>,
    }

    /// The response of ConfigureNetwork.
    pub struct NetworkSettings {
        pub encrypted: bool,
        pub public_addresses: Vec<String>,
        pub outside_proxies: Vec<String>,
        pub drill_destinations: Vec<String>,
    }

    pub struct NetworkInstance {
        pub instance_id: String,
        pub cluster_name: String,
        pub hostname: String,
        pub address: Option<String>,
        pub agent_connected: bool,
        pub subnet: Option<String>,
        pub free_addresses: Option<u64>,
        pub site: Option<String>,
        pub has_wireguard: bool,
        pub public_endpoint: Option<String>,
        pub is_relay: bool,
        pub problem: Option<String>,
        pub check: Option<NetworkReport>,
    }

    pub struct NetworkReport {
        pub round: u64,
        pub peers_probed: u32,
        pub problems: Vec<String>,
    }

    pub struct UnenforcedGroup {
        pub group_id: String,
        pub task_count: u64,
        pub reason: String,
    }

    /// The response of ListEndpoints.
    pub struct EndpointList {
        pub endpoints: Vec<Endpoint>,
    }

    pub struct Endpoint {
        pub task_id: String,
        pub cluster_name: String,
        pub service_name: Option<String>,
        pub family: String,
        pub revision: u64,
        pub instance_id: String,
        pub availability_zone: Option<String>,
        pub address: String,
        pub healthy: bool,
        pub ports: Vec<EndpointPort>,
    }

    pub struct EndpointPort {
        pub container_name: String,
        pub container_port: u16,
        pub port: u16,
        pub protocol: String,
        pub name: Option<String>,
    }

    /// The response of DescribeLoadBalancing and ConfigureLoadBalancing.
    pub struct LoadBalancing {
        pub domain: String,
        pub acme_directory: Option<String>,
        pub ingress_instances: Vec<IngressInstance>,
    }

    pub struct IngressInstance {
        pub instance_id: String,
        pub hostname: String,
        pub address: Option<String>,
        pub agent_connected: bool,
        pub checks_targets: bool,
    }
}
