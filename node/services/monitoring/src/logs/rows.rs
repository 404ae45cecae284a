//! The rows of log groups and streams, how requests name them, and which events they retain.

use std::cell::RefCell;
use std::collections::BTreeMap;

use quorate_aws::arn::{self, ArnScope};
use quorate_aws::exception::{Exception, Kind};
use quorate_core::monitoring::LOG_GROUP;
use quorate_core::table::RowKey;
use quorate_core::{Millis, State};
use quorate_proto::monitoring::Source;
use quorate_services_base::access::{Need, texts};
use quorate_services_base::context::Context;
use quorate_services_base::operation::Operation;
use quorate_services_base::records::{Record, Resource, is_unreadable};
use quorate_services_base::request::Given;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use sha2::{Digest as _, Sha256};

pub(super) const DAY_MS: i64 = 86_400_000;
pub(super) const NAME_BYTES_MAX: usize = 512;

#[derive(Serialize, Deserialize)]
pub struct Group {
    /// Names its directory in the log stores. Never 0.
    pub(super) id: u64,
    pub(super) created_at: Millis,
    pub(super) retention_days: Option<i64>,
    #[serde(default)]
    pub(super) is_protected: bool,
    /// The KMS key and the class are only stored and returned. The class is absent for STANDARD.
    pub(super) kms_key_id: Option<String>,
    pub(super) class: Option<String>,
}

impl Resource for Group {
    const KIND: &'static str = LOG_GROUP;
}

impl Group {
    /// The time of the oldest event that is retained.
    pub(super) fn oldest_ms(&self, now: Millis) -> i64 {
        self.retention_days
            .map_or(0, |days| now.0 as i64 - days * DAY_MS)
    }
}

/// A log stream, stored as a part of its group. A task's stream has no row unless it was deleted.
#[derive(Default, Serialize, Deserialize)]
pub struct Stream {
    /// `None` if it is deleted.
    pub(super) created_at: Option<Millis>,
    /// Events that were written with a lower generation are deleted.
    pub(super) generation: u64,
}

/// A number that follows from `parts`, and is not 0.
pub(super) fn derived_id(parts: &[&str]) -> u64 {
    let digest = Sha256::digest(parts.join("\0"));
    u64::from_be_bytes(digest[..8].try_into().expect("SHA-256 has 32 bytes")).max(1)
}

pub(super) fn is_group_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"._-/#".contains(&byte))
}

pub(super) fn group_arn(arn_scope: &ArnScope, name: &str) -> String {
    arn::regional(arn_scope, super::NAME, &format!("log-group:{name}"))
}

/// The name in an ARN of this account, with or without `:*`. Any other text is taken as a name.
pub(super) fn group_name<'a>(cx: &Context<'_>, identifier: &'a str) -> &'a str {
    identifier
        .strip_prefix(&group_arn(cx.arn_scope, ""))
        .map_or(identifier, |rest| rest.trim_end_matches(":*"))
}

/// The name of the group in a request. Authorization and the handlers both use this function.
fn named_in<'a>(cx: &Context<'_>, input: &'a Map<String, Value>) -> &'a str {
    let named = ["logGroupName", "logGroupIdentifier", "resourceArn"]
        .into_iter()
        .find_map(|member| texts(input, member).next());
    group_name(cx, named.unwrap_or_default())
}

pub(super) fn not_found(what: &str) -> Exception {
    Exception::new(
        Kind::ResourceNotFound,
        format!("The specified log {what} does not exist."),
    )
}

/// The group that a request names.
pub(super) fn find(cx: &Context<'_>, name: &impl Given) -> Result<Record<Group>, Exception> {
    find_either(cx, name, &None)
}

pub(super) fn find_either(
    cx: &Context<'_>,
    name: &impl Given,
    identifier: &Option<String>,
) -> Result<Record<Group>, Exception> {
    match (name.given(), identifier.given()) {
        (Some(name), None) | (None, Some(name)) => {
            Record::get(cx.state, group_name(cx, name)).ok_or_else(|| not_found("group"))
        }
        _ => Err(Exception::invalid_parameter(
            "Exactly one of logGroupName and logGroupIdentifier is required.",
        )),
    }
}

pub(super) fn find_tagged(
    cx: &Context<'_>,
    input: &Map<String, Value>,
) -> Result<RowKey, Exception> {
    Record::<Group>::get(cx.state, named_in(cx, input))
        .map(|group| group.key)
        .ok_or_else(|| not_found("group"))
}

pub(super) fn need(
    state: &State,
    arn_scope: &ArnScope,
    action: String,
    group: &str,
    stream: Option<&str>,
) -> Need {
    let arn = group_arn(arn_scope, group);
    let tags = state
        .table()
        .get(&RowKey::new(LOG_GROUP, group))
        .map(|row| &row.value.tags);
    Need::new(
        action,
        stream.map_or(arn.clone(), |stream| format!("{arn}:log-stream:{stream}")),
    )
    .tagged(tags)
}

pub(super) fn needs(
    cx: &Context<'_>,
    operation: &Operation,
    input: &Map<String, Value>,
) -> Vec<Need> {
    let stream = operation
        .resource
        .contains(":log-stream:")
        .then(|| texts(input, "logStreamName").next().unwrap_or_default());
    vec![need(
        cx.state,
        cx.arn_scope,
        operation.action(),
        named_in(cx, input),
        stream,
    )]
}

/// Decides which events of a log store are visible in one state.
pub struct Retention<'a> {
    state: &'a State,
    now: Millis,
    /// By group id: the oldest retained time, or `None` if the group is gone.
    groups: RefCell<BTreeMap<u64, Option<i64>>>,
}

impl<'a> Retention<'a> {
    /// Creates a view for one query or one round of maintenance.
    #[must_use]
    pub fn new(state: &'a State, now: Millis) -> Self {
        Self {
            state,
            now,
            groups: RefCell::default(),
        }
    }

    /// The time of the source's oldest retained event; `None` if its group or its stream was deleted.
    #[must_use]
    pub fn oldest_ms(&self, source: &Source) -> Option<i64> {
        let key = RowKey::new(LOG_GROUP, &source.group);
        let look_up = || {
            Record::<Group>::get(self.state, &source.group)
                .filter(|group| group.data.id == source.group_id)
                .map(|group| group.data.oldest_ms(self.now))
                // An unreadable group has an unknown retention, so none of its events may be deleted.
                .or_else(|| is_unreadable::<Group>(self.state, &key).then_some(0))
        };
        let oldest_ms = (*self
            .groups
            .borrow_mut()
            .entry(source.group_id)
            .or_insert_with(look_up))?;
        let stream = Record::<Stream>::at(self.state, &key.part(&source.stream));
        stream
            .is_none_or(|stream| source.generation >= stream.data.generation)
            .then_some(oldest_ms)
    }
}
