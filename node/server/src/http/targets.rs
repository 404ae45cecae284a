//! `GET /http_sd`: the endpoints of a cluster as targets for Prometheus.
//!
//! Prometheus cannot sign this request, so the route also takes an access key by HTTP basic authentication.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::Method;
use http::header::AUTHORIZATION;
use http::request::Parts;
use percent_encoding::percent_decode_str;
use quorate_aws::exception::Exception;
use quorate_aws::sigv4::canonical_path;
use quorate_operations::admin;
use serde::Serialize;
use serde_json::{Map, Value};

pub(super) const OPERATION: &str = "ListEndpoints";
const PATH: &str = "/http_sd";

/// An item of Prometheus's HTTP service discovery.
#[derive(Serialize)]
struct TargetGroup {
    targets: [String; 1],
    labels: BTreeMap<String, String>,
}

pub(super) fn handles(parts: &Parts) -> bool {
    parts.method == Method::GET && canonical_path(parts.uri.path()) == PATH
}

/// The id and the secret of the request's basic authentication.
pub(super) fn basic_credentials(parts: &Parts) -> Option<(String, String)> {
    let encoded = parts
        .headers
        .get(AUTHORIZATION)?
        .to_str()
        .ok()?
        .strip_prefix("Basic ")?;
    let text = String::from_utf8(STANDARD.decode(encoded).ok()?).ok()?;
    text.split_once(':')
        .map(|(id, secret)| (id.to_owned(), secret.to_owned()))
}

/// The query string as the input of [`OPERATION`].
pub(super) fn input(parts: &Parts) -> Result<Value, Exception> {
    let mut input = Map::new();
    for pair in parts
        .uri
        .query()
        .unwrap_or_default()
        .split('&')
        .filter(|pair| !pair.is_empty())
    {
        match pair.split_once('=') {
            Some((name @ ("cluster" | "service"), value)) => input.insert(
                name.to_owned(),
                percent_decode_str(value).decode_utf8_lossy().into(),
            ),
            _ => {
                return Err(Exception::invalid_parameter(format!(
                    "{PATH} takes the parameters cluster and service."
                )));
            }
        };
    }
    Ok(input.into())
}

/// One target group for each TCP port of each endpoint in the output of [`OPERATION`].
pub(super) fn render(output: &[u8]) -> Bytes {
    let output: admin::EndpointList = serde_json::from_slice(output).unwrap_or_default();
    let mut groups = Vec::new();
    for endpoint in &output.endpoints {
        for port in endpoint.ports.iter().filter(|port| port.protocol == "tcp") {
            groups.push(TargetGroup {
                targets: [format!("{}:{}", endpoint.address, port.port)],
                labels: labels(endpoint, port),
            });
        }
    }
    quorate_services::json_body(&groups)
}

fn labels(endpoint: &admin::Endpoint, port: &admin::EndpointPort) -> BTreeMap<String, String> {
    let all = [
        ("cluster", Some(endpoint.cluster_name.clone())),
        ("service", endpoint.service_name.clone()),
        ("task_id", Some(endpoint.task_id.clone())),
        ("family", Some(endpoint.family.clone())),
        ("revision", Some(endpoint.revision.to_string())),
        ("instance_id", Some(endpoint.instance_id.clone())),
        ("zone", endpoint.availability_zone.clone()),
        ("healthy", Some(endpoint.healthy.to_string())),
        ("container", Some(port.container_name.clone())),
        ("container_port", Some(port.container_port.to_string())),
        ("port_name", port.name.clone()),
    ];
    all.into_iter()
        .filter_map(|(label, value)| Some((format!("__meta_quorate_{label}"), value?)))
        .collect()
}
