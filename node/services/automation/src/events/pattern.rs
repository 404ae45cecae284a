//! Parses EventBridge's event patterns, and matches events against them.

use std::net::IpAddr;

use ipnet::IpNet;
use quorate_aws::exception::Exception;
use quorate_services_base::context::Context;
use quorate_services_base::request::{Given as _, error, validation};
use serde_json::{Map, Value, json};

use super::types::*;

/// Conditions on an object, all of which must hold.
pub struct Pattern(Vec<Condition>);

enum Condition {
    Nested(String, Pattern),
    /// One of the tests must hold for the member.
    Leaf(String, Vec<Test>),
    Or(Vec<Pattern>),
}

enum Test {
    Equals(Value),
    /// The parts between wildcards, and whether they are in lower case because case is ignored.
    Parts(Vec<String>, bool),
    Numeric(Vec<Bound>),
    Cidr(IpNet),
    AnythingBut(Vec<Test>),
    Exists(bool),
}

impl Pattern {
    /// Parses a pattern from a request. Also applies EventBridge's stricter checks, which stored patterns may fail.
    pub fn parse_new(text: &str) -> Result<Self, Exception> {
        let pattern = Self::parse(text)?;
        match objection(&serde_json::from_str(text).unwrap_or_default()) {
            Some(why) => Err(error(
                "InvalidEventPatternException",
                format!("Event pattern is not valid. Reason: {why}"),
            )),
            None => Ok(pattern),
        }
    }

    /// Parses a stored pattern.
    pub fn parse(text: &str) -> Result<Self, Exception> {
        serde_json::from_str(text)
            .map_err(|_| "it must be a JSON object".to_owned())
            .and_then(|members| Self::of(&members))
            .map_err(|why| {
                error(
                    "InvalidEventPatternException",
                    format!("Event pattern is not valid. Reason: {why}"),
                )
            })
    }

    fn of(members: &Map<String, Value>) -> Result<Self, String> {
        if members.is_empty() {
            return Err("Empty objects are not allowed".to_owned());
        }
        let conditions = members.iter().map(|(name, value)| match value {
            Value::Array(items) if items.is_empty() => {
                Err("Empty arrays are not allowed".to_owned())
            }
            Value::Array(items) if name == "$or" => {
                let each = items
                    .iter()
                    .map(|item| Self::of(item.as_object().ok_or("$or takes objects")?));
                each.collect::<Result<_, _>>().map(Condition::Or)
            }
            Value::Array(items) => Ok(Condition::Leaf(
                name.clone(),
                items.iter().map(Test::of).collect::<Result<_, _>>()?,
            )),
            Value::Object(members) => Ok(Condition::Nested(name.clone(), Self::of(members)?)),
            _ => Err(format!("{name:?} must be an object or an array")),
        });
        conditions.collect::<Result<_, _>>().map(Self)
    }

    /// Whether the event meets every condition.
    pub fn matches(&self, event: &Value) -> bool {
        // A name with dots is a path, as in EventBridge.
        let member = |name: &str| {
            event.get(name).or_else(|| {
                name.split('.')
                    .try_fold(event, |value, part| value.get(part))
            })
        };
        self.0.iter().all(|condition| match condition {
            Condition::Or(patterns) => patterns.iter().any(|pattern| pattern.matches(event)),
            Condition::Nested(name, pattern) => match each(member(name)) {
                [] => pattern.matches(&dotted(event, name).into()),
                values => values.iter().any(|value| pattern.matches(value)),
            },
            Condition::Leaf(name, tests) => {
                let mut leaves = each(member(name)).iter().filter(|value| !value.is_object());
                let exists = leaves.clone().next().is_some();
                tests
                    .iter()
                    .any(|test| matches!(test, Test::Exists(wanted) if *wanted == exists))
                    || leaves.any(|value| tests.iter().any(|test| test.holds(value)))
            }
        })
    }
}

fn objection(pattern: &Value) -> Option<&'static str> {
    pattern
        .as_object()?
        .iter()
        .find_map(|(name, value)| match value {
            Value::Array(items) if name == "$or" && items.len() < 2 => {
                Some("There must have at least 2 Objects in $or relationship.")
            }
            Value::Array(items) if name == "$or" => items.iter().find_map(objection),
            Value::Array(tests) => tests
                .iter()
                .filter_map(Value::as_object)
                .flatten()
                .find_map(|(name, operand)| objection_to_test(name, operand)),
            nested => objection(nested),
        })
}

fn objection_to_test(name: &str, operand: &Value) -> Option<&'static str> {
    let items = each(Some(operand));
    match (name, operand) {
        ("wildcard", Value::String(text)) => {
            let plain = text.replace(r"\\", " ").replace(r"\*", " ");
            (plain.contains("**") || plain.contains('\\')).then_some(
                "A wildcard has consecutive wildcard characters, or an invalid escape character",
            )
        }
        ("numeric", _) => match items {
            [_, _] => None,
            [above, low, below, high]
                if (above == ">" || above == ">=")
                    && (below == "<" || below == "<=")
                    && low.as_f64() < high.as_f64() =>
            {
                None
            }
            _ => Some("A numeric range is a lower bound and then a greater upper bound"),
        },
        ("anything-but", Value::Object(members)) => {
            let is_valid = |(inner, values): (&String, &Value)| {
                each(Some(values)).iter().all(|value| {
                    value.is_string()
                        && match inner.as_str() {
                            "prefix" | "suffix" => value != "",
                            "wildcard" | "equals-ignore-case" => {
                                objection_to_test(inner, value).is_none()
                            }
                            _ => false,
                        }
                })
            };
            (members.len() != 1 || !members.iter().all(is_valid)).then_some("anything-but takes one prefix, suffix, wildcard or equals-ignore-case, with strings that are valid and not empty")
        }
        ("anything-but", _)
            if items.is_empty()
                || !(items.iter().all(Value::is_string) || items.iter().all(Value::is_number)) =>
        {
            Some("Value of anything-but must be an array or single string/number value.")
        }
        _ => None,
    }
}

/// The members that are named `parent.NAME`, as an object of their own.
fn dotted(event: &Value, parent: &str) -> Map<String, Value> {
    let all = event.as_object().into_iter().flatten();
    all.filter_map(|(name, value)| {
        Some((
            name.strip_prefix(parent)?.strip_prefix('.')?.to_owned(),
            value.clone(),
        ))
    })
    .collect()
}

/// The items of an array, or a single value.
fn each(value: Option<&Value>) -> &[Value] {
    value.map_or(&[], |value| {
        value
            .as_array()
            .map_or(std::slice::from_ref(value), Vec::as_slice)
    })
}

impl Test {
    fn of(value: &Value) -> Result<Self, String> {
        let (name, operand) = match value {
            Value::Object(members) if members.len() == 1 => {
                members.iter().next().expect("it has one member")
            }
            Value::Object(_) | Value::Array(_) => return Err(
                "Match value must be String, number, true, false, null, or an object with one key"
                    .to_owned(),
            ),
            plain => return Ok(Self::Equals(plain.clone())),
        };
        let invalid = || format!("{name} cannot take {operand}");
        let ignoring_case = operand["equals-ignore-case"]
            .as_str()
            .map(|text| (text.to_lowercase(), true));
        let affix = ignoring_case.or(operand.as_str().map(|text| (text.to_owned(), false)));
        match name.as_str() {
            "prefix" => affix
                .map(|(text, ignores_case)| Self::Parts(vec![text, String::new()], ignores_case)),
            "suffix" => affix
                .map(|(text, ignores_case)| Self::Parts(vec![String::new(), text], ignores_case)),
            "equals-ignore-case" => operand
                .as_str()
                .map(|text| Self::Parts(vec![text.to_lowercase()], true)),
            "wildcard" => operand
                .as_str()
                .map(|text| Self::Parts(wildcard_parts(text), false)),
            "exists" => operand.as_bool().map(Self::Exists),
            "cidr" => operand
                .as_str()
                .and_then(|text| text.parse().ok())
                .map(Self::Cidr),
            "numeric" => operand
                .as_array()
                .filter(|items| !items.is_empty())
                .and_then(|items| items.chunks(2).map(bound).collect())
                .map(Self::Numeric),
            "anything-but" => {
                let excluded: Vec<Value> = match operand
                    .as_object()
                    .and_then(|members| members.iter().next())
                {
                    Some((inner, values)) => each(Some(values))
                        .iter()
                        .map(|one| json!({inner: one}))
                        .collect(),
                    None => each(Some(operand)).to_vec(),
                };
                Some(Self::AnythingBut(
                    excluded.iter().map(Self::of).collect::<Result<_, _>>()?,
                ))
            }
            _ => return Err(format!("Unrecognized match type {name}")),
        }
        .ok_or_else(invalid)
    }

    fn holds(&self, value: &Value) -> bool {
        match self {
            Self::Equals(wanted) => {
                wanted == value
                    || wanted
                        .as_f64()
                        .is_some_and(|number| value.as_f64() == Some(number))
            }
            Self::Parts(parts, false) => value.as_str().is_some_and(|text| has_parts(text, parts)),
            Self::Parts(parts, true) => value
                .as_str()
                .is_some_and(|text| has_parts(&text.to_lowercase(), parts)),
            Self::Numeric(bounds) => value.as_f64().is_some_and(|number| {
                bounds
                    .iter()
                    .all(|(compare, bound)| compare(&number, bound))
            }),
            Self::Cidr(network) => value
                .as_str()
                .and_then(|text| text.parse::<IpAddr>().ok())
                .is_some_and(|address| network.contains(&address)),
            Self::AnythingBut(tests) => !tests.iter().any(|test| test.holds(value)),
            Self::Exists(_) => false,
        }
    }
}

type Bound = (fn(&f64, &f64) -> bool, f64);

fn bound(pair: &[Value]) -> Option<Bound> {
    let compare: fn(&f64, &f64) -> bool = match pair[0].as_str()? {
        "<" => f64::lt,
        "<=" => f64::le,
        "=" => f64::eq,
        ">=" => f64::ge,
        ">" => f64::gt,
        _ => return None,
    };
    Some((compare, pair.get(1)?.as_f64()?))
}

/// Splits at each `*` that has no backslash before it.
fn wildcard_parts(text: &str) -> Vec<String> {
    let (mut parts, mut part, mut characters) = (Vec::new(), String::new(), text.chars());
    while let Some(character) = characters.next() {
        match character {
            '*' => parts.push(std::mem::take(&mut part)),
            '\\' => part.extend(characters.next()),
            other => part.push(other),
        }
    }
    parts.push(part);
    parts
}

fn has_parts(text: &str, parts: &[String]) -> bool {
    let [first, middle @ .., last] = parts else {
        return parts == [text];
    };
    let rest = text
        .strip_prefix(first)
        .and_then(|rest| rest.strip_suffix(last));
    rest.and_then(|rest| {
        middle
            .iter()
            .try_fold(rest, |rest, part| Some(rest.split_once(part)?.1))
    })
    .is_some()
}

/// Handles TestEventPattern.
pub(super) fn test(
    _: &Context<'_>,
    request: TestEventPatternRequest,
) -> Result<TestEventPatternResponse, Exception> {
    let event: Map<String, Value> = serde_json::from_str(request.event.required("Event")?)
        .map_err(|_| validation("Parameter Event is not valid."))?;
    Ok(TestEventPatternResponse {
        result: Pattern::parse_new(request.event_pattern.required("EventPattern")?)?
            .matches(&event.into()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_eventbridge() {
        let event = json!({"source": "aws.ecs", "resources": ["a/web", "b"], "detail": {"ip": "10.0.0.7", "none": null, "containers": [{"name": "app", "exitCode": 3}, {"name": "side", "exitCode": 0}]}});
        for (pattern, expected) in [
            (r#"{"source": ["x", "aws.ecs"], "resources": ["b"]}"#, true),
            (r#"{"source": ["aws.ecs"], "resources": ["c"]}"#, false),
            (
                r#"{"source": [{"prefix": "aws."}], "resources": [{"suffix": {"equals-ignore-case": "/WEB"}}]}"#,
                true,
            ),
            (r#"{"source": [{"wildcard": "a*.*s"}]}"#, true),
            (r#"{"source": [{"wildcard": "aws.ecs*s"}]}"#, false),
            (r#"{"source": [{"equals-ignore-case": "AWS.ecs"}]}"#, true),
            (
                r#"{"source": [{"anything-but": {"prefix": ["x", "aws"]}}]}"#,
                false,
            ),
            (r#"{"missing": [{"anything-but": "x"}]}"#, false),
            (
                r#"{"detail": {"containers": {"exitCode": [{"anything-but": 0}]}}}"#,
                true,
            ),
            (
                r#"{"detail": {"containers": {"name": ["side"], "exitCode": [{"numeric": [">", 0, "<=", 3]}]}}}"#,
                false,
            ),
            (
                r#"{"detail.ip": [{"cidr": "10.0.0.0/24"}], "detail": {"none": [null]}}"#,
                true,
            ),
            (
                r#"{"other": {"a": [{"exists": false}]}, "source": [{"exists": true}]}"#,
                true,
            ),
            (r#"{"detail": [{"exists": true}]}"#, false),
            (
                r#"{"$or": [{"source": ["x"]}, {"resources": ["b"]}]}"#,
                true,
            ),
        ] {
            assert_eq!(
                Pattern::parse(pattern).map(|parsed| parsed.matches(&event)),
                Ok(expected),
                "{pattern}"
            );
        }
        for pattern in [
            "",
            "[]",
            "{}",
            r#"{"a": "b"}"#,
            r#"{"a": []}"#,
            r#"{"a": [{"like": "b"}]}"#,
            r#"{"a": [{"numeric": [">"]}]}"#,
            r#"{"$or": [1]}"#,
        ] {
            assert!(Pattern::parse(pattern).is_err(), "{pattern}");
        }
    }
}
