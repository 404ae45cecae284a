//! Turns a case's JSON input into the method, URI and body of a REST JSON request.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Map, Value};

/// Stands in the path for a member that a case does not set.
const LABEL: &str = "a";

pub(super) struct RestRequest {
    pub(super) method: String,
    pub(super) uri: String,
    pub(super) body: String,
    /// The input that the node should decode, as JSON.
    pub(super) input: String,
}

/// `None` if the protocol cannot express the input: a path or query string has no types and no `null`.
pub(super) fn request(model: &Value, operation: &str, input: &str) -> Option<RestRequest> {
    let operation = &model["operations"][operation];
    let shape = &model["shapes"][operation["input"].as_str()?];
    let parsed = quorate_aws::model::parse_object(input.as_bytes()).ok();
    let mut whole = parsed.clone().unwrap_or_default();
    let mut body = whole.clone();
    let (mut path, mut query) = (
        operation["http"]["requestUri"].as_str()?.to_owned(),
        Vec::new(),
    );
    for (member, wire) in shape["wire"].as_object().unwrap_or(&Map::new()) {
        let name = wire["locationName"].as_str().unwrap_or(member);
        let kind = &model["shapes"][shape["members"][member].as_str()?]["type"];
        match (wire["location"].as_str(), body.get(member)) {
            (Some("uri"), given) => {
                let value = given.cloned().unwrap_or_else(|| LABEL.into());
                path = path.replace(
                    &format!("{{{name}}}"),
                    texts(kind, &value)?
                        .first()
                        .filter(|text| !text.is_empty())?,
                );
                whole.insert(member.clone(), value);
            }
            (Some("querystring"), Some(value)) => query.extend(
                texts(kind, value)?
                    .iter()
                    .map(|text| format!("{name}={text}")),
            ),
            (Some("header"), Some(_)) => return None,
            _ => continue,
        }
        body.remove(member);
    }
    let json = |members: Map<String, Value>| {
        parsed
            .as_ref()
            .map_or_else(|| input.to_owned(), |_| Value::from(members).to_string())
    };
    Some(RestRequest {
        method: operation["http"]["method"].as_str()?.to_owned(),
        uri: if query.is_empty() {
            path
        } else {
            format!("{path}?{}", query.join("&"))
        },
        body: json(body),
        input: json(whole),
    })
}

fn texts(kind: &Value, value: &Value) -> Option<Vec<String>> {
    match (kind.as_str()?, value) {
        ("string", Value::String(text)) => Some(vec![
            utf8_percent_encode(text, NON_ALPHANUMERIC).to_string(),
        ]),
        ("integer" | "long", Value::Number(number)) => {
            Some(vec![i32::try_from(number.as_i64()?).ok()?.to_string()])
        }
        ("list", Value::Array(items)) if !items.is_empty() => items
            .iter()
            .map(|item| texts(&"string".into(), item)?.pop())
            .collect(),
        _ => None,
    }
}
