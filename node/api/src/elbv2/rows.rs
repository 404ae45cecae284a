//! Finds ELBv2's rows by ARN, and what its handlers share.

use quorate_aws::arn;
use quorate_aws::exception::Exception;
use quorate_aws::paging::{Order, Paging};
use quorate_core::balancing::rows::{self, BALANCER, CERTIFICATE, GROUP, LISTENER, RULE};
use quorate_core::table::RowKey;
use serde_json::{Map, Value, json};

use crate::access::{LIST_MAX, Need, each_named};
use crate::context::Context;
use crate::operation::Operation;
use crate::records::Record;
use crate::untyped::{Request, Response, derived_id, error, items, text};

/// Members of a row that no response shows.
const INTERNAL: [&str; 4] = [
    "Attributes",
    "FloatingAddress",
    "MoreCertificates",
    "CreatedAt",
];

pub(crate) type Stored = Record<Value>;

pub(super) fn invalid(message: impl Into<String>) -> Exception {
    error("ValidationError", message)
}

pub(super) fn misconfigured(message: impl Into<String>) -> Exception {
    error("InvalidConfigurationRequestException", message)
}

pub(super) fn arn_of(cx: &Context<'_>, key: &RowKey) -> String {
    let (service, kind) = key.kind.split_once(':').unwrap_or_default();
    arn::regional(cx.arn_scope, service, &format!("{kind}/{}", key.id))
}

/// AWS's error for a missing resource.
pub(super) fn not_found(kind: &str, given: &str) -> Exception {
    let (code, what) = match kind {
        BALANCER => ("LoadBalancerNotFoundException", "Load balancers"),
        GROUP => ("TargetGroupNotFoundException", "Target groups"),
        LISTENER => ("ListenerNotFoundException", "Listeners"),
        CERTIFICATE => ("CertificateNotFoundException", "Certificates"),
        _ => ("RuleNotFoundException", "Rules"),
    };
    error(code, format!("{what} '[{given}]' not found"))
}

pub(crate) fn find(cx: &Context<'_>, kind: &str, arn: &str) -> Result<Stored, Exception> {
    let Some(key) = rows::key(arn).filter(|key| key.kind == kind) else {
        return Err(invalid(format!(
            "'{arn}' is not a valid {} ARN",
            kind.rsplit(':').next().unwrap_or_default()
        )));
    };
    Record::at(cx.state, &key)
        .filter(|_| arn_of(cx, &key) == arn)
        .ok_or_else(|| not_found(kind, arn))
}

/// `None` for a well-formed ARN that names nothing.
pub(super) fn unless_missing(
    found: Result<Stored, Exception>,
) -> Result<Option<Stored>, Exception> {
    match found {
        Err(error) if error.kind().name().ends_with("NotFoundException") => Ok(None),
        other => other.map(Some),
    }
}

/// The resources of a kind whose id starts with `prefix`.
pub(super) fn all(cx: &Context<'_>, kind: &str, prefix: &str) -> Vec<Stored> {
    cx.state
        .table()
        .resources(kind, prefix)
        .map(Record::of)
        .collect()
}

/// The listeners of a balancer, the rules of either, or the registered targets of a group.
pub(super) fn children(cx: &Context<'_>, kind: &str, parent: &Stored) -> Vec<Stored> {
    all(cx, kind, &format!("{}/", parent.id()))
}

/// The balancer of a listener or a rule.
pub(super) fn balancer_key(key: &RowKey) -> RowKey {
    RowKey::new(
        BALANCER,
        &key.id.split('/').take(3).collect::<Vec<_>>().join("/"),
    )
}

/// The balancers that forward to a group, without repeats.
pub(crate) fn balancers_of(state: &quorate_core::State, group: &RowKey) -> Vec<RowKey> {
    let referrers = [LISTENER, RULE]
        .into_iter()
        .flat_map(|kind| state.table().referrers_of_kind(group, kind));
    referrers
        .map(|row| balancer_key(&row.key))
        .collect::<std::collections::BTreeSet<_>>()
        .into_iter()
        .collect()
}

/// A new row with the request's tags. `member` gets its ARN.
pub(super) fn create(
    cx: &Context<'_>,
    request: &Request,
    (kind, member): (&str, &str),
    parent: &str,
    mut data: Value,
) -> Result<Stored, Exception> {
    let key = RowKey::new(
        kind,
        &format!("{parent}/{}", &derived_id("", cx.request)[1..17]),
    );
    data[member] = arn_of(cx, &key).into();
    let mut record = Record::with_key(key, data);
    record.tag(request.tags())?;
    Ok(record)
}

/// A row that every creation of a named resource writes, so that concurrent calls cannot take one name.
pub(super) fn name_lock(cx: &Context<'_>) -> Stored {
    let key = RowKey::new("elasticloadbalancing:names", "all");
    Record::at(cx.state, &key).unwrap_or_else(|| Record::with_key(key, json!({})))
}

pub(super) fn check_name(name: &str) -> Result<(), Exception> {
    let is_valid = name.len() <= 32
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        && !name.starts_with('-')
        && !name.ends_with('-');
    if is_valid {
        Ok(())
    } else {
        Err(invalid(
            "A name has at most 32 letters, digits and hyphens, and neither begins nor ends with a hyphen.",
        ))
    }
}

pub(super) fn check_limit(
    count: usize,
    max: usize,
    code: &'static str,
    what: &str,
) -> Result<(), Exception> {
    if count > max {
        Err(error(code, format!("There can be at most {max} {what}.")))
    } else {
        Ok(())
    }
}

/// Refuses a member unless it is absent or has the only value that works here.
pub(super) fn only(request: &Request, member: &'static str, value: &str) -> Result<(), Exception> {
    match request.text(member).filter(|given| *given != value) {
        Some(other) => Err(Exception::unsupported(&format!("{member} {other}"))),
        None => Ok(()),
    }
}

pub(super) fn shown(record: &Stored) -> Value {
    let members = record.data.as_object().into_iter().flatten();
    members
        .filter(|(name, _)| !INTERNAL.contains(&name.as_str()))
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect()
}

/// The resources that a Describe call names by ARN or by name; `None` if it names none.
pub(super) fn named(
    cx: &Context<'_>,
    request: &Request,
    kind: &str,
    arns: &'static str,
) -> Result<Option<Vec<Stored>>, Exception> {
    let by_name = |name: &str| {
        let prefixes = if kind == BALANCER {
            vec![format!("app/{name}/"), format!("net/{name}/")]
        } else {
            vec![format!("{name}/")]
        };
        prefixes
            .iter()
            .find_map(|prefix| all(cx, kind, prefix).pop())
            .ok_or_else(|| not_found(kind, name))
    };
    let found = request
        .texts(arns)
        .into_iter()
        .map(|arn| find(cx, kind, arn))
        .chain(request.texts("Names").into_iter().map(by_name));
    let mut found: Vec<Stored> = found.collect::<Result<_, _>>()?;
    found.sort_by(|one, other| one.key.cmp(&other.key));
    found.dedup_by(|one, other| one.key == other.key);
    Ok(Some(found).filter(|found| !found.is_empty()))
}

/// One page of rows that are in id order.
pub(super) fn page(
    paging: &Paging,
    member: &str,
    found: Vec<Stored>,
    render: impl Fn(&Stored) -> Value,
) -> Response {
    let page = paging
        .clamped()
        .page(Order::Ascending, found.into_iter(), |one| {
            one.id().to_owned()
        })?;
    Ok(
        json!({member: page.items.iter().map(render).collect::<Value>(), "NextMarker": page.next_token}),
    )
}

pub(super) fn needs(
    cx: &Context<'_>,
    operation: &Operation,
    input: &Map<String, Value>,
) -> Vec<Need> {
    let resolve = |action: String, given: &str| {
        let kind = match input.get("Type").and_then(Value::as_str) {
            _ if operation.name == "CreateTargetGroup" => "targetgroup",
            _ if operation.name != "CreateLoadBalancer" => {
                let row = rows::key(given).and_then(|key| cx.state.table().get(&key));
                return Need::new(action, given).tagged(row.map(|row| &row.value.tags));
            }
            Some("network") => "loadbalancer/net",
            _ => "loadbalancer/app",
        };
        Need::new(
            action,
            arn::regional(cx.arn_scope, super::NAME, &format!("{kind}/{given}/*")),
        )
    };
    match input
        .get("RulePriorities")
        .map(items)
        .filter(|pairs| !pairs.is_empty() && operation.name == "SetRulePriorities")
    {
        Some(pairs) => pairs
            .iter()
            .take(LIST_MAX)
            .map(|pair| resolve(operation.action(), text(&pair["RuleArn"])))
            .collect(),
        None => each_named(operation, input, "*", resolve),
    }
}
