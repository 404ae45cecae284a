//! Finds Cloud Map's rows by id or ARN, and what its handlers share. A row holds the resource as a Get call shows it.

use quorate_aws::arn;
use quorate_aws::exception::{Exception, Kind};
use quorate_aws::paging::{Order, Paging};
use quorate_core::network::rows::{NAMESPACE, SERVICE};
use quorate_core::table::RowKey;
use serde_json::{Map, Value, json};

use crate::context::Context;
use crate::records::Record;
use crate::untyped::{Request, Response, derived_id, error, items, text};

/// Registered instances of one service.
const INSTANCES_MAX: usize = 5000;

pub(super) type Stored = Record<Value>;

pub(super) fn invalid(message: impl Into<String>) -> Exception {
    error("InvalidInput", message)
}

pub(super) fn arn_of(cx: &Context<'_>, key: &RowKey) -> String {
    arn::regional(
        cx.arn_scope,
        super::NAME,
        &format!(
            "{}/{}",
            key.kind.trim_start_matches("servicediscovery:"),
            key.id
        ),
    )
}

/// The key that an id or an ARN names.
pub(super) fn key_of(cx: &Context<'_>, kind: &str, given: &str) -> RowKey {
    RowKey::new(
        kind,
        given
            .strip_prefix(&arn_of(cx, &RowKey::new(kind, "")))
            .unwrap_or(given),
    )
}

pub(super) fn namespace(cx: &Context<'_>, given: &str) -> Result<Stored, Exception> {
    Record::at(cx.state, &key_of(cx, NAMESPACE, given)).ok_or_else(|| {
        error(
            "NamespaceNotFound",
            format!("No namespace found with the ID {given}."),
        )
    })
}

/// The namespace with this name, id or ARN.
pub(crate) fn find_namespace(cx: &Context<'_>, given: &str) -> Result<Stored, Exception> {
    let named = all(cx, NAMESPACE).find(|one| text(&one.data["Name"]).eq_ignore_ascii_case(given));
    named.map_or_else(|| namespace(cx, given), Ok)
}

/// The service with this id or ARN.
pub(crate) fn find_service(cx: &Context<'_>, given: &str) -> Result<Stored, Exception> {
    Record::at(cx.state, &key_of(cx, SERVICE, given)).ok_or_else(|| {
        error(
            "ServiceNotFound",
            format!("No service found with the ID {given}."),
        )
    })
}

pub(super) fn all<'a>(cx: &Context<'a>, kind: &'a str) -> impl Iterator<Item = Stored> + use<'a> {
    cx.state.table().resources(kind, "").map(Record::of)
}

pub(super) fn services_of<'a>(
    cx: &Context<'a>,
    namespace: &Stored,
) -> impl Iterator<Item = Stored> + use<'a> {
    cx.state
        .table()
        .referrers_of_kind(&namespace.key, SERVICE)
        .map(Record::of)
}

pub(super) fn check_quota(cx: &Context<'_>, kind: &str, prefix: &str) -> Result<(), Exception> {
    let max = if prefix.is_empty() {
        crate::quotas::limit(cx.state, kind)
    } else {
        INSTANCES_MAX
    };
    if cx.state.table().resources(kind, prefix).count() >= max {
        return Err(error(
            "ResourceLimitExceeded",
            format!("There can be at most {max} of these resources."),
        ));
    }
    Ok(())
}

/// A new namespace or service, with the members and tags that both have.
pub(super) fn create(
    cx: &Context<'_>,
    request: &Request,
    (kind, prefix): (&str, &str),
    mut data: Value,
) -> Result<Stored, Exception> {
    check_quota(cx, kind, "")?;
    let key = RowKey::new(kind, &derived_id(prefix, cx.request));
    (data["Id"], data["Arn"], data["CreateDate"]) = (
        key.id.as_str().into(),
        arn_of(cx, &key).into(),
        cx.now.as_epoch_seconds().into(),
    );
    for member in ["Name", "Description", "CreatorRequestId"] {
        data[member] = request.get(member).clone();
    }
    let mut record = Record::with_key(key, data);
    record.tag(request.tags())?;
    Ok(record)
}

/// Whether the request repeats the one that created `existing`.
pub(super) fn is_repeated(request: &Request, existing: &Stored) -> bool {
    request
        .text("CreatorRequestId")
        .is_some_and(|id| existing.data["CreatorRequestId"] == id)
}

pub(crate) fn is_dns_name(name: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
    };
    name.len() <= 253 && name.split('.').all(is_label)
}

/// Labels of letters, digits, `-` and `_`.
pub(super) fn check_dns_name(name: &str) -> Result<(), Exception> {
    if !is_dns_name(name) {
        return Err(invalid(format!(
            "{name:?} is not a DNS name: at most 253 characters, in labels of at most 63 letters, digits, '-' and '_'."
        )));
    }
    Ok(())
}

/// Whether a resource passes the request's filters. `paths` has the JSON pointer for each filter's name.
pub(super) fn passes(
    request: &Request,
    paths: &[(&str, &str)],
    resource: &Value,
) -> Result<bool, Exception> {
    request
        .list("Filters")
        .iter()
        .try_fold(true, |passes, filter| {
            let (_, path) = paths
                .iter()
                .find(|(name, _)| filter["Name"] == *name)
                .ok_or_else(|| Exception::unsupported(&format!("The filter {}", filter["Name"])))?;
            let (found, mut wanted) = (
                resource.pointer(path).and_then(Value::as_str),
                items(&filter["Values"]).iter().map(text),
            );
            let holds = match filter["Condition"].as_str().unwrap_or("EQ") {
                "EQ" | "IN" => wanted.any(|value| found == Some(without_arn(value))),
                "BEGINS_WITH" => {
                    wanted.any(|value| found.is_some_and(|found| found.starts_with(value)))
                }
                other => return Err(Exception::unsupported(&format!("The condition {other}"))),
            };
            Ok(passes && holds)
        })
}

fn without_arn(value: &str) -> &str {
    value
        .strip_prefix("arn:")
        .and_then(|rest| rest.rsplit('/').next())
        .unwrap_or(value)
}

/// One page of the rows of a kind that pass the request's filters, under `member`.
pub(super) fn list(
    cx: &Context<'_>,
    (request, paging): (&Request, &Paging),
    (kind, member): (&str, &str),
    paths: &[(&str, &str)],
    summary: impl Fn(&Stored) -> Value,
) -> Response {
    passes(request, paths, &Value::Null)?;
    let found = all(cx, kind).filter(|one| passes(request, paths, &one.data) == Ok(true));
    let page = paging.page(Order::Ascending, found, |one| one.id().to_owned())?;
    Ok(
        json!({member: page.items.iter().map(summary).collect::<Value>(), "NextToken": page.next_token}),
    )
}

pub(super) fn kind_of(given: &str) -> &'static str {
    if given.starts_with("srv-") || given.contains(":service/") {
        SERVICE
    } else {
        NAMESPACE
    }
}

pub(super) fn find_tagged(
    cx: &Context<'_>,
    input: &Map<String, Value>,
) -> Result<RowKey, Exception> {
    let given = text(&input["ResourceARN"]);
    let row = cx.state.table().get(&key_of(cx, kind_of(given), given));
    row.map(|row| row.key.clone()).ok_or_else(|| {
        Exception::new(
            Kind::ResourceNotFound,
            format!("The resource {given} does not exist."),
        )
    })
}
