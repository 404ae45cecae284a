//! Requests and responses, generated from `model.json` by `reduce.py`. Do not edit.

use serde::{Deserialize, Serialize};

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct DescribeInstancesRequest {
    pub(super) dry_run: Option<bool>,
    pub(super) filters: Vec<Filter>,
    pub(super) instance_ids: Vec<String>,
    pub(super) max_results: Option<i64>,
    pub(super) next_token: Option<String>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct DescribeInstancesResult {
    pub(super) next_token: Option<String>,
    pub(super) reservations: Vec<Reservation>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct DescribeNetworkInterfacesRequest {
    pub(super) dry_run: Option<bool>,
    pub(super) network_interface_ids: Vec<String>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct DescribeNetworkInterfacesResult {
    pub(super) network_interfaces: Vec<NetworkInterface>,
    pub(super) next_token: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Filter {
    pub(super) name: Option<String>,
    pub(super) values: Vec<String>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Instance {
    pub(super) architecture: Option<String>,
    pub(super) instance_id: Option<String>,
    pub(super) instance_type: Option<String>,
    pub(super) launch_time: Option<f64>,
    pub(super) network_interfaces: Vec<InstanceNetworkInterface>,
    pub(super) placement: Option<Placement>,
    pub(super) private_dns_name: Option<String>,
    pub(super) private_ip_address: Option<String>,
    pub(super) state: Option<InstanceState>,
    pub(super) tags: Vec<Tag>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct InstanceNetworkInterface {}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct InstanceState {
    pub(super) code: Option<i64>,
    pub(super) name: Option<String>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct NetworkInterface {}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Placement {
    pub(super) availability_zone: Option<String>,
    pub(super) tenancy: Option<String>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Reservation {
    pub(super) instances: Vec<Instance>,
    pub(super) owner_id: Option<String>,
    pub(super) reservation_id: Option<String>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Tag {
    pub(super) key: Option<String>,
    pub(super) value: Option<String>,
}
