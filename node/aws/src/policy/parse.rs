//! Parses a policy document. Whatever could not be evaluated as written is refused.

use serde_json::{Map, Value};

use super::condition::Condition;
use super::pattern::Pattern;
use super::{FEDERATED, GOOGLE, Policy, Selector, Statement};
use crate::model;

/// The longest document, white space included. IAM's own limits, which count without it, are lower.
pub const DOCUMENT_BYTES_MAX: usize = 64 * 1024;

/// What a document is attached to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PolicyKind {
    /// A user, group, role or session. Its statements name resources.
    Identity,
    /// A role, as the policy that says who may assume it. Its statements name principals.
    Trust,
    /// A resource such as a repository. Its statements name principals, and may name resources.
    Resource,
}

/// What is wrong with a document.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct PolicyError(String);

type Members = Map<String, Value>;

impl Policy {
    /// Parses a document.
    pub fn parse(text: &str, kind: PolicyKind) -> Result<Self, PolicyError> {
        document(text, kind).map_err(|why| PolicyError(format!("The policy is malformed: {why}.")))
    }
}

fn document(text: &str, kind: PolicyKind) -> Result<Policy, String> {
    if text.len() > DOCUMENT_BYTES_MAX {
        return Err(format!("it has more than {DOCUMENT_BYTES_MAX} bytes"));
    }
    let mut members = model::parse_object(text.as_bytes())
        .map_err(|error| error.message().trim_end_matches('.').to_owned())?;
    let has_variables = match members.remove("Version") {
        Some(version) if version == "2012-10-17" => true,
        Some(version) if version != "2008-10-17" => {
            return Err(format!("Version must be \"2012-10-17\", not {version}"));
        }
        _ => false,
    };
    members.remove("Id");
    let statements = match members.remove("Statement") {
        Some(Value::Array(statements)) if !statements.is_empty() => statements,
        Some(statement @ Value::Object(_)) => vec![statement],
        _ => return Err("it has no Statement".to_owned()),
    };
    refuse_rest(&members)?;
    let parsed = statements.into_iter().zip(1..).map(|(value, number)| {
        statement(value, number, kind, has_variables)
            .map_err(|why| format!("in statement {number}, {why}"))
    });
    Ok(Policy {
        statements: parsed.collect::<Result<_, _>>()?,
    })
}

fn statement(
    value: Value,
    number: usize,
    kind: PolicyKind,
    has_variables: bool,
) -> Result<Statement, String> {
    let mut members = object(value, "the statement")?;
    let sid = match members.remove("Sid") {
        Some(Value::String(sid)) if sid.chars().all(|c| c == ' ' || c.is_ascii_graphic()) => {
            Some(sid).filter(|sid| !sid.is_empty())
        }
        Some(_) => return Err("Sid must be printable ASCII".to_owned()),
        None => None,
    };
    let allows = match members.remove("Effect").as_ref().and_then(Value::as_str) {
        Some("Allow") => true,
        Some("Deny") => false,
        _ => return Err("Effect must be Allow or Deny".to_owned()),
    };
    let actions = selector(&mut members, "Action", "SERVICE:NAME", action)?;
    let names_resources = members.contains_key("Resource") || members.contains_key("NotResource");
    let resources = (kind == PolicyKind::Identity
        || kind == PolicyKind::Resource && names_resources)
        .then(|| {
            selector(&mut members, "Resource", "an ARN", |text| {
                resource(text, has_variables)
            })
        })
        .transpose()?;
    let principals = match kind {
        PolicyKind::Identity => Vec::new(),
        _ if members.contains_key("NotPrincipal") => {
            return Err("NotPrincipal is not supported".to_owned());
        }
        _ => principals(
            members.remove("Principal").ok_or("Principal is missing")?,
            kind,
        )?,
    };
    let conditions = members
        .remove("Condition")
        .map(|block| conditions(block, has_variables))
        .transpose()?;
    refuse_rest(&members)?;
    Ok(Statement {
        number,
        sid,
        allows,
        actions,
        resources,
        principals,
        conditions: conditions.unwrap_or_default(),
    })
}

fn selector(
    members: &mut Members,
    name: &str,
    form: &str,
    parse: impl Fn(&str) -> Option<Pattern>,
) -> Result<Selector, String> {
    let (value, is_negated) = match (members.remove(name), members.remove(&format!("Not{name}"))) {
        (Some(value), None) => (value, false),
        (None, Some(value)) => (value, true),
        _ => return Err(format!("exactly one of {name} and Not{name} is required")),
    };
    let patterns = texts(value, name)?.into_iter().map(|text| {
        parse(&text).ok_or_else(|| format!("the {name} {text:?} is neither \"*\" nor {form}"))
    });
    Ok(Selector {
        patterns: patterns.collect::<Result<_, _>>()?,
        is_negated,
    })
}

fn action(text: &str) -> Option<Pattern> {
    let is_of = |part: &str, others: &str| {
        !part.is_empty()
            && part
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || others.contains(c))
    };
    let is_valid = text == "*"
        || text
            .split_once(':')
            .is_some_and(|(service, name)| is_of(service, "-") && is_of(name, "*?-"));
    Pattern::parse(&text.to_ascii_lowercase(), false).filter(|_| is_valid)
}

fn resource(text: &str, has_variables: bool) -> Option<Pattern> {
    let is_valid = text == "*"
        || text.starts_with("arn:") && (text.ends_with('*') || text.matches(':').count() >= 5);
    Pattern::parse(text, has_variables).filter(|_| is_valid)
}

fn principals(value: Value, policy_kind: PolicyKind) -> Result<Vec<String>, String> {
    if value == "*" {
        return Ok(vec!["*".to_owned()]);
    }
    let mut all = Vec::new();
    for (kind, names) in object(value, "Principal")? {
        for name in texts(names, "Principal")? {
            let is_account = name.len() == 12 && name.bytes().all(|byte| byte.is_ascii_digit());
            let is_valid = match kind.as_str() {
                "AWS" => {
                    name == "*" || is_account || name.starts_with("arn:") && !name.contains('*')
                }
                "Service" => name.contains('.') && !name.contains([':', '*']),
                "Federated"
                    if name.starts_with("arn:")
                        && name.contains(":oidc-provider/")
                        && !name.contains('*')
                        || name == GOOGLE && policy_kind == PolicyKind::Trust =>
                {
                    all.push(format!("{FEDERATED}{name}"));
                    continue;
                }
                "Federated" => {
                    return Err(format!(
                        "the Federated principal {name:?} is not the ARN of an OpenID Connect provider"
                    ));
                }
                _ => return Err(format!("principals of type {kind} are not supported")),
            };
            if !is_valid {
                return Err(format!("{name:?} is not a principal of type {kind}"));
            }
            all.push(name);
        }
    }
    Some(all)
        .filter(|all| !all.is_empty())
        .ok_or_else(|| "Principal is empty".to_owned())
}

fn conditions(block: Value, has_variables: bool) -> Result<Vec<Condition>, String> {
    let mut all = Vec::new();
    for (operator, keys) in object(block, "Condition")? {
        // An operator without keys must be known too.
        Condition::parse(&operator, "", &[], false)?;
        for (key, values) in object(keys, &operator)? {
            all.push(Condition::parse(
                &operator,
                &key,
                &texts(values, &key)?,
                has_variables,
            )?);
        }
    }
    Ok(all)
}

/// One scalar, or a list of at least one.
fn texts(value: Value, what: &str) -> Result<Vec<String>, String> {
    let items = match value {
        Value::Array(items) if !items.is_empty() => items,
        other => vec![other],
    };
    let text = |item| match item {
        Value::String(text) => Ok(text),
        Value::Number(_) | Value::Bool(_) => Ok(item.to_string()),
        _ => Err(format!("{what} must be a value or a list of at least one")),
    };
    items.into_iter().map(text).collect()
}

fn object(value: Value, what: &str) -> Result<Members, String> {
    match value {
        Value::Object(members) => Ok(members),
        _ => Err(format!("{what} must be an object")),
    }
}

fn refuse_rest(members: &Members) -> Result<(), String> {
    members
        .keys()
        .next()
        .map_or(Ok(()), |name| Err(format!("{name:?} is not allowed here")))
}
