//! Launching a service, and its routes on the shared load balancer.

use std::collections::BTreeMap;

/// The error code for a request that is wrong in itself, or does not fit the service.
pub const INVALID_USAGE: &str = "InvalidUsageException";

responses! {
    /// The request of ExposeService.
    #[serde(deny_unknown_fields)]
    pub struct ExposeRequest {
        pub cluster: Option<String>,
        pub service: String,
        /// Without a host name, the service gets the listener's default route.
        pub host: Option<String>,
        pub port: Option<u16>,
        pub tls: bool,
        pub container_port: Option<u16>,
        pub health_path: Option<String>,
    }

    /// The response of ExposeService.
    pub struct Exposed {
        pub url: String,
        pub load_balancer_name: String,
        pub dns_name: String,
        pub target_group_arn: String,
        pub deploys: bool,
    }

    /// The request of LaunchService. An existing service keeps whatever the request omits.
    #[serde(deny_unknown_fields)]
    pub struct LaunchRequest {
        pub cluster: Option<String>,
        pub service: String,
        pub image: String,
        pub command: Vec<String>,
        pub container_port: u16,
        /// The user did not name the port, so a service that stays with its image's repository keeps its port.
        pub is_port_guessed: bool,
        /// The variables and secrets to remove.
        pub unset: Vec<String>,
        /// Whatever the request omits returns to its default, except for the volumes and the URL.
        pub reset: bool,
        pub environment: BTreeMap<String, String>,
        /// Pairs of a `name` and a `valueFrom`.
        pub secrets: Vec<(String, String)>,
        pub docker_labels: BTreeMap<String, String>,
        /// Each volume is `/PATH` or `NAME:/PATH`.
        pub volumes: Vec<String>,
        pub memory: Option<u32>,
        pub count: Option<u32>,
        pub health_path: Option<String>,
        /// An empty host name stands for the generated name.
        pub host: Option<String>,
        pub port: Option<u16>,
        pub tls: Option<bool>,
        /// Selects the defaults of `quorate dev`: bridge mode and unprivileged ports.
        pub is_dev: bool,
        /// Deploys even if nothing differs.
        pub force: bool,
        /// Refuses to change an existing service.
        pub must_be_new: bool,
    }

    /// The response of LaunchService.
    pub struct Launched {
        pub url: String,
        pub service_arn: String,
        /// `FAMILY:REVISION`.
        pub task_definition: String,
        pub deploys: bool,
        pub container_port: u16,
        /// Maps container paths to volume names.
        pub volumes: BTreeMap<String, String>,
        /// What the service loses through `unset` or `reset`, such as `the variable MODE`.
        pub removed: Vec<String>,
    }

    /// The response of DescribeServiceRoute.
    pub struct ServiceRoute {
        /// For a request without a URL: the service's URLs on the shared balancer. The other members are then empty.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub urls: Vec<String>,
        pub host: String,
        pub port: u16,
        pub tls: bool,
        /// The addresses that serve the port. Those of connected instances come first.
        pub addresses: Vec<std::net::IpAddr>,
        /// Why no ingress instance can serve the URL.
        pub port_problem: Option<String>,
        pub is_certificate_pending: bool,
        /// Why the last order of the pending certificate failed.
        pub certificate_failure: Option<String>,
        pub has_healthy_target: bool,
        /// Why a running task does not pass the health check.
        pub target_problem: Option<String>,
    }
}
