//! Checks the conditions of a rule, and brings them into the one form that proxies read.

use quorate_aws::exception::Exception;
use serde_json::{Value, json};

use super::rows::invalid;
use crate::untyped::{items, pick, text};

/// Of all conditions of a rule together. AWS's quota is 5.
const VALUES_MAX: usize = 20;
const VALUE_MAX_BYTES: usize = 128;
/// Each field with the member that configures it.
const FIELDS: [(&str, &str); 6] = [
    ("host-header", "HostHeaderConfig"),
    ("path-pattern", "PathPatternConfig"),
    ("http-header", "HttpHeaderConfig"),
    ("query-string", "QueryStringConfig"),
    ("http-request-method", "HttpRequestMethodConfig"),
    ("source-ip", "SourceIpConfig"),
];

pub(super) fn parse(given: &[Value]) -> Result<Value, Exception> {
    let (mut all, mut count) = (Vec::<Value>::new(), 0);
    for condition in given {
        let Some((field, member)) = FIELDS
            .into_iter()
            .find(|(field, _)| condition["Field"] == *field)
        else {
            return Err(invalid(format!(
                "The Field of a condition is one of {}.",
                FIELDS.map(|(field, _)| field).join(", ")
            )));
        };
        if !items(&condition["RegexValues"]).is_empty()
            || !items(&condition[member]["RegexValues"]).is_empty()
        {
            return Err(Exception::unsupported("RegexValues"));
        }
        let (has_short_form, may_repeat) = (
            matches!(field, "host-header" | "path-pattern"),
            matches!(field, "http-header" | "query-string"),
        );
        let mut config = pick(&condition[member], &["Values", "HttpHeaderName"]);
        if has_short_form && config["Values"].is_null() {
            config["Values"] = condition["Values"].clone();
        }
        let values = items(&config["Values"]);
        if values.is_empty() || !values.iter().all(|value| is_valid(field, value)) {
            return Err(invalid(format!(
                "A {field} condition needs valid values, each of 1 to {VALUE_MAX_BYTES} printable ASCII characters."
            )));
        }
        if field == "http-header" && !is_token(text(&config["HttpHeaderName"])) {
            return Err(invalid(
                "An http-header condition needs a valid HttpHeaderName.",
            ));
        }
        if !may_repeat && all.iter().any(|other| other["Field"] == field) {
            return Err(invalid(format!(
                "A rule can only have one '{field}' condition"
            )));
        }
        count += values.len();
        all.push(
            json!({"Field": field, "Values": has_short_form.then_some(values), member: config}),
        );
    }
    if !(1..=VALUES_MAX).contains(&count) {
        return Err(invalid(format!(
            "A rule needs 1 to {VALUES_MAX} condition values."
        )));
    }
    Ok(all.into())
}

fn is_valid(field: &str, value: &Value) -> bool {
    let is_text = |value: &Value| {
        (1..=VALUE_MAX_BYTES).contains(&text(value).len())
            && text(value)
                .bytes()
                .all(|byte| (b' '..=b'~').contains(&byte))
    };
    match field {
        "source-ip" => text(value).parse::<ipnet::IpNet>().is_ok(),
        "http-request-method" => is_token(text(value)),
        "query-string" => {
            is_text(&value["Value"]) && (text(&value["Key"]).is_empty() || is_text(&value["Key"]))
        }
        _ => is_text(value),
    }
}

fn is_token(name: &str) -> bool {
    (1..=VALUE_MAX_BYTES).contains(&name.len())
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}
