//! Validates the conditions of a rule, and normalizes them into the form that proxies read.

use std::collections::BTreeSet;

use quorate_aws::exception::Exception;
use quorate_resources::elbv2::{Condition, HeaderValues, QueryPair, Values};
use quorate_services_base::request::Given as _;

use super::rows::invalid;
use super::types::RuleCondition;

/// The maximum number of values in all conditions of a rule. AWS's quota is 5.
const VALUES_MAX: usize = 20;
const VALUE_MAX_BYTES: usize = 128;

pub(super) fn parse(given: Vec<RuleCondition>) -> Result<Vec<Condition>, Exception> {
    let (mut all, mut fields, mut count) = (Vec::new(), BTreeSet::new(), 0);
    for condition in given {
        let field = condition.field.clone().unwrap_or_default();
        if configurations(&condition) > 1 {
            return Err(invalid(
                "A condition can only have the configuration of its own field.",
            ));
        }
        let condition = parse_one(&field, condition, &mut count)?;
        let may_repeat = matches!(
            condition,
            Condition::HttpHeader { .. } | Condition::QueryString { .. }
        );
        if !may_repeat && !fields.insert(field.clone()) {
            return Err(invalid(format!(
                "A rule can only have one '{field}' condition"
            )));
        }
        all.push(condition);
    }
    if !(1..=VALUES_MAX).contains(&count) {
        return Err(invalid(format!(
            "A rule needs 1 to {VALUES_MAX} condition values."
        )));
    }
    Ok(all)
}

fn configurations(of: &RuleCondition) -> usize {
    [
        of.host_header_config.as_ref().map(|it| it.values.len()),
        of.http_header_config.as_ref().map(|it| it.values.len()),
        of.http_request_method_config
            .as_ref()
            .map(|it| it.values.len()),
        of.path_pattern_config.as_ref().map(|it| it.values.len()),
        of.query_string_config.as_ref().map(|it| it.values.len()),
        of.source_ip_config.as_ref().map(|it| it.values.len()),
    ]
    .into_iter()
    .filter(|count| *count > Some(0))
    .count()
}

/// Parses one condition, and adds the number of its values to `count`.
fn parse_one(field: &str, given: RuleCondition, count: &mut usize) -> Result<Condition, Exception> {
    let mut check = |regex_values: &[String], validity: Vec<bool>| {
        *count += validity.len();
        let has_regex = !regex_values.is_empty() || !given.regex_values.is_empty();
        check_values(field, has_regex, &validity)
    };
    let mut patterns = |regex_values: &[String], values: Vec<String>| {
        let values = if values.is_empty() {
            given.values.clone()
        } else {
            values
        };
        check(regex_values, are_texts(&values)).map(|()| (values.clone(), Values { values }))
    };
    Ok(match field {
        "host-header" => {
            let config = given.host_header_config.unwrap_or_default();
            let (values, host_header_config) = patterns(&config.regex_values, config.values)?;
            Condition::HostHeader {
                values,
                host_header_config,
            }
        }
        "path-pattern" => {
            let config = given.path_pattern_config.unwrap_or_default();
            let (values, path_pattern_config) = patterns(&config.regex_values, config.values)?;
            Condition::PathPattern {
                values,
                path_pattern_config,
            }
        }
        "http-header" => {
            let config = given.http_header_config.unwrap_or_default();
            check(&config.regex_values, are_texts(&config.values))?;
            http_header(config.http_header_name, config.values)?
        }
        "query-string" => {
            let values = given.query_string_config.unwrap_or_default().values;
            let is_valid = |pair: &QueryPair| {
                is_text(pair.value.or_empty()) && pair.key.given().is_none_or(is_text)
            };
            check(&[], values.iter().map(is_valid).collect())?;
            Condition::QueryString {
                query_string_config: Values { values },
            }
        }
        "http-request-method" => {
            let values = given.http_request_method_config.unwrap_or_default().values;
            check(&[], values.iter().map(|value| is_token(value)).collect())?;
            Condition::HttpRequestMethod {
                http_request_method_config: Values { values },
            }
        }
        "source-ip" => {
            let values = given.source_ip_config.unwrap_or_default().values;
            let is_cidr = |value: &String| value.parse::<ipnet::IpNet>().is_ok();
            check(&[], values.iter().map(is_cidr).collect())?;
            Condition::SourceIp {
                source_ip_config: Values { values },
            }
        }
        _ => {
            return Err(invalid(
                "The Field of a condition must be one of host-header, path-pattern, http-header, query-string, http-request-method, source-ip.",
            ));
        }
    })
}

/// `validity` says for each value of the condition whether it is valid.
fn check_values(field: &str, has_regex: bool, validity: &[bool]) -> Result<(), Exception> {
    if has_regex {
        Err(Exception::unsupported("RegexValues"))
    } else if validity.is_empty() || validity.contains(&false) {
        Err(invalid(format!(
            "A {field} condition needs valid values, each of 1 to {VALUE_MAX_BYTES} printable ASCII characters."
        )))
    } else {
        Ok(())
    }
}

fn http_header(name: Option<String>, values: Vec<String>) -> Result<Condition, Exception> {
    let http_header_name = name
        .filter(|name| is_token(name))
        .ok_or_else(|| invalid("An http-header condition needs a valid HttpHeaderName."))?;
    Ok(Condition::HttpHeader {
        http_header_config: HeaderValues {
            http_header_name,
            values,
        },
    })
}

fn are_texts(values: &[String]) -> Vec<bool> {
    values.iter().map(|value| is_text(value)).collect()
}

fn is_text(value: &str) -> bool {
    (1..=VALUE_MAX_BYTES).contains(&value.len())
        && value.bytes().all(|byte| (b' '..=b'~').contains(&byte))
}

fn is_token(name: &str) -> bool {
    (1..=VALUE_MAX_BYTES).contains(&name.len())
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}
