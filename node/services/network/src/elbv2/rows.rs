//! Lookup of ELBv2's rows by ARN, and other helpers for its handlers.

use quorate_aws::arn;
use quorate_aws::exception::Exception;
use quorate_aws::paging::{Order, Page, Paging};
use quorate_core::balancing::rows::{self, BALANCER, CERTIFICATE, GROUP, LISTENER, RULE};
use quorate_core::table::RowKey;
use quorate_services_base::access::{LIST_MAX, Need, each_named, values_at};
use quorate_services_base::context::Context;
use quorate_services_base::operation::Operation;
use quorate_services_base::records::{Changes, Record, Resource};
use quorate_services_base::request::{Given, derived_id, error};
use quorate_services_base::tags::{TagItem, pairs};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

/// Sets a balancer's floating address. It is a tag, because Terraform has no other way to pass a setting that AWS lacks.
pub(super) const FLOATING_TAG: &str = "quorate:floating-address";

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

pub fn find<T: Resource>(cx: &Context<'_>, arn: &str) -> Result<Record<T>, Exception> {
    find_as(cx, T::KIND, arn)
}

pub(super) fn find_as<T: DeserializeOwned>(
    cx: &Context<'_>,
    kind: &str,
    arn: &str,
) -> Result<Record<T>, Exception> {
    let Some(key) = rows::key(arn).filter(|key| key.kind == kind) else {
        return Err(invalid(format!(
            "'{arn}' is not a valid {} ARN",
            kind.rsplit(':').next().unwrap_or_default()
        )));
    };
    Record::try_at(cx.state, &key)?
        .filter(|_| arn_of(cx, &key) == arn)
        .ok_or_else(|| not_found(kind, arn))
}

/// Turns a not-found error into `None`. A malformed ARN is still an error.
pub(super) fn unless_missing<T>(found: Result<T, Exception>) -> Result<Option<T>, Exception> {
    match found {
        Err(error) if error.kind().name().ends_with("NotFoundException") => Ok(None),
        other => other.map(Some),
    }
}

/// The listeners of a balancer, the rules of a balancer or a listener, or the registered targets of a group.
pub(super) fn children<T: Resource>(cx: &Context<'_>, parent: &RowKey) -> Vec<Record<T>> {
    Record::list(cx.state, &format!("{}/", parent.id)).collect()
}

/// The balancer of a listener or a rule.
pub(super) fn balancer_key(key: &RowKey) -> RowKey {
    RowKey::new(
        BALANCER,
        &key.id.split('/').take(3).collect::<Vec<_>>().join("/"),
    )
}

/// Whether a balancer, a listener or a rule belongs to a balancer that all clusters share.
pub(crate) fn is_shared(key: &RowKey) -> bool {
    let name = key.id.split('/').nth(1).unwrap_or_default();
    matches!(
        name.strip_prefix(quorate_resources::elbv2::SHARED_BALANCER),
        Some("" | "-internal")
    )
}

/// The balancers that forward to a group, without repeats.
pub fn balancers_of(state: &quorate_core::State, group: &RowKey) -> Vec<RowKey> {
    let referrers = [LISTENER, RULE]
        .into_iter()
        .flat_map(|kind| state.table().referrers_of_kind(group, kind));
    referrers
        .map(|row| balancer_key(&row.key))
        .collect::<std::collections::BTreeSet<_>>()
        .into_iter()
        .collect()
}

/// A new row with these tags. `data` gets its ARN.
pub(super) fn create<T: Resource>(
    cx: &Context<'_>,
    parent: &str,
    tags: &[TagItem],
    data: impl FnOnce(String) -> T,
) -> Result<Record<T>, Exception> {
    let key = RowKey::new(
        T::KIND,
        &format!("{parent}/{}", &derived_id("", cx.request)[1..17]),
    );
    let mut record = Record::with_key(key.clone(), data(arn_of(cx, &key)));
    record.tag(pairs(tags))?;
    Ok(record)
}

/// Serializes concurrent creations, so that they cannot take the same name or port.
pub(super) fn lock_names(cx: &Context<'_>, changes: &mut Changes) {
    changes.serialize_on(cx.state, RowKey::new("elasticloadbalancing:names", "all"));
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
            "A name can have at most 32 letters, digits and hyphens, and cannot begin or end with a hyphen.",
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

/// Rejects a member unless it is absent or has the only value that works here.
pub(super) fn only(member: &str, given: &impl Given, value: &str) -> Result<(), Exception> {
    match given.given().filter(|given| *given != value) {
        Some(other) => Err(Exception::unsupported(&format!("{member} {other}"))),
        None => Ok(()),
    }
}

/// The resources that a Describe call names by ARN or by name; `None` if it names none.
pub(super) fn named<T: Resource>(
    cx: &Context<'_>,
    arns: &[String],
    names: &[String],
) -> Result<Option<Vec<Record<T>>>, Exception> {
    let by_name = |name: &String| {
        let types: &[&str] = if T::KIND == BALANCER {
            &["app/", "net/"]
        } else {
            &[""]
        };
        let last = |kind: &&str| Record::list(cx.state, &format!("{kind}{name}/")).last();
        types
            .iter()
            .find_map(last)
            .ok_or_else(|| not_found(T::KIND, name))
    };
    let found = arns
        .iter()
        .map(|arn| find(cx, arn))
        .chain(names.iter().map(by_name));
    let mut found: Vec<Record<T>> = found.collect::<Result<_, _>>()?;
    found.sort_by(|one, other| one.key.cmp(&other.key));
    found.dedup_by(|one, other| one.key == other.key);
    Ok(Some(found).filter(|found| !found.is_empty()))
}

/// One page of rows that are in id order.
pub(super) fn page<T: Resource>(
    paging: &Paging,
    found: Vec<Record<T>>,
) -> Result<Page<Record<T>>, Exception> {
    paging
        .clamped()
        .page(Order::Ascending, found.into_iter(), |one| {
            one.id().to_owned()
        })
}

pub(super) fn needs(
    cx: &Context<'_>,
    operation: &Operation,
    input: &Map<String, Value>,
) -> Vec<Need> {
    if operation.name == "DescribeTargetGroups"
        && values_at(input, "Names").is_empty()
        && let [arn] = &values_at(input, "TargetGroupArns")[..]
        && let Some(group) = rows::key(arn)
    {
        return vec![Need::new(operation.action(), "*").owned(cx.state, &group)];
    }
    if operation.name == "DescribeTargetHealth"
        && let Some(arn) = input.get("TargetGroupArn").and_then(Value::as_str)
        && let Some(group) = rows::key(arn)
    {
        return vec![Need::new(operation.action(), "*").owned(cx.state, &group)];
    }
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
    let rules = values_at(input, "RulePriorities.RuleArn");
    if rules.is_empty() {
        return each_named(operation, input, "*", resolve);
    }
    rules
        .iter()
        .take(LIST_MAX)
        .map(|arn| resolve(operation.action(), arn))
        .collect()
}
