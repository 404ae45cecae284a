//! `GET /http_sd`: the endpoints of a cluster as targets for Prometheus.
//!
//! Prometheus cannot sign this request, so the route also takes an access key by HTTP basic authentication.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::Method;
use http::header::AUTHORIZATION;
use http::request::Parts;
use percent_encoding::percent_decode_str;
use quorate_aws::exception::Exception;
use quorate_aws::sigv4::canonical_path;
use serde_json::{Map, Value, json};

pub(super) const OPERATION: &str = "ListEndpoints";
const PATH: &str = "/http_sd";
const LABELS: [(&str, &str); 7] = [
    ("cluster", "clusterName"),
    ("service", "serviceName"),
    ("task_id", "taskId"),
    ("family", "family"),
    ("revision", "revision"),
    ("instance_id", "instanceId"),
    ("zone", "availabilityZone"),
];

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
    let output: Value = serde_json::from_slice(output).unwrap_or_default();
    let text = |value: &Value| {
        value
            .as_str()
            .map_or_else(|| value.to_string(), str::to_owned)
    };
    let mut groups = Vec::new();
    for endpoint in output["endpoints"].as_array().into_iter().flatten() {
        for port in endpoint["ports"]
            .as_array()
            .into_iter()
            .flatten()
            .filter(|port| port["protocol"] == "tcp")
        {
            let own = [
                ("healthy", &endpoint["healthy"]),
                ("container", &port["containerName"]),
                ("container_port", &port["containerPort"]),
                ("port_name", &port["name"]),
            ];
            let labels = LABELS
                .iter()
                .map(|(label, member)| (*label, &endpoint[member]))
                .chain(own)
                .filter(|(_, value)| !value.is_null());
            let labels: Map<String, Value> = labels
                .map(|(label, value)| (format!("__meta_quorate_{label}"), text(value).into()))
                .collect();
            groups.push(json!({"targets": [format!("{}:{}", text(&endpoint["address"]), port["port"])], "labels": labels}));
        }
    }
    Value::Array(groups).to_string().into()
}
