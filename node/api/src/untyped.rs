//! Handlers that take and return JSON, for services whose rows are stored as their responses show them.
//!
//! A member that a request sets and its handler never reads is refused by name, so none is ignored.

use std::cell::RefCell;
use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_aws::exception::{Exception, Kind};
use quorate_aws::input::Input;
use quorate_aws::paging::Paging;
use serde_json::{Map, Value, json};
use sha2::{Digest as _, Sha256};

use crate::context::{Context, Intent};
use crate::records::Changes;
use crate::typed;

/// A row of the registry, as `typed::operation!` makes one. KIND is `read`, `list`, `write`, or `monitor` and `monitor_list` for logs and metrics.
macro_rules! json_operation {
    ($service:expr, write, $name:literal, $resource:literal, $handler:expr) => {
        $crate::operation::Operation::new(
            $service,
            $name,
            $resource,
            $crate::Handler::Write(
                |cx, input| $crate::untyped::write(cx, input, $handler),
                $crate::typed::respond,
            ),
        )
        .since(quorate_core::StateVersion::NETWORK)
    };
    ($service:expr, monitor, $name:literal, $resource:literal, $handler:expr) => {
        $crate::operation::Operation::new(
            $service,
            $name,
            $resource,
            $crate::Handler::Monitoring(|cx, nodes, input| {
                $crate::untyped::read(cx, input, |cx, request| $handler(cx, nodes, request))
            }),
        )
    };
    ($service:expr, monitor_list, $name:literal, $resource:literal, $handler:expr) => {
        $crate::operation::Operation::new(
            $service,
            $name,
            $resource,
            $crate::Handler::Monitoring(|cx, nodes, input| {
                $crate::untyped::list(cx, input, |cx, request, paging| {
                    $handler(cx, nodes, request, paging)
                })
            }),
        )
    };
    ($service:expr, $adapter:ident, $name:literal, $resource:literal, $handler:expr) => {
        $crate::operation::Operation::new(
            $service,
            $name,
            $resource,
            $crate::Handler::Read(|cx, input| $crate::untyped::$adapter(cx, input, $handler)),
        )
    };
}
pub(crate) use json_operation;

pub(crate) type Response = Result<Value, Exception>;

/// An input that the model has validated.
pub(crate) struct Request {
    members: Map<String, Value>,
    read: RefCell<BTreeSet<&'static str>>,
}

impl Request {
    fn new(members: Map<String, Value>) -> Self {
        Self {
            members,
            read: RefCell::default(),
        }
    }

    /// `null` if it is absent.
    pub(crate) fn get(&self, member: &'static str) -> &Value {
        self.read.borrow_mut().insert(member);
        self.members.get(member).unwrap_or(&Value::Null)
    }

    /// `None` if it is absent or empty.
    pub(crate) fn text(&self, member: &'static str) -> Option<&str> {
        self.get(member).as_str().filter(|text| !text.is_empty())
    }

    pub(crate) fn required(&self, member: &'static str) -> Result<&str, Exception> {
        self.text(member).ok_or_else(|| {
            error(
                "MissingParameter",
                format!("The request must contain the parameter {member}"),
            )
        })
    }

    pub(crate) fn list(&self, member: &'static str) -> &[Value] {
        items(self.get(member))
    }

    pub(crate) fn texts(&self, member: &'static str) -> Vec<&str> {
        self.list(member).iter().filter_map(Value::as_str).collect()
    }

    /// An object of these members.
    pub(crate) fn pick(&self, members: &[&'static str]) -> Value {
        members
            .iter()
            .map(|member| (*member, self.get(member).clone()))
            .collect()
    }

    /// The list `Tags`, as keys and values.
    pub(crate) fn tags(&self) -> Vec<(String, String)> {
        self.list("Tags")
            .iter()
            .map(|tag| (text(&tag["Key"]).to_owned(), text(&tag["Value"]).to_owned()))
            .collect()
    }

    /// `false`, and an empty string or list, ask for nothing.
    pub(crate) fn refuse_unread(&self) -> Result<(), Exception> {
        let is_set = |value: &Value| {
            *value != false
                && *value != ""
                && value.as_array().is_none_or(|items| !items.is_empty())
        };
        let read = self.read.borrow();
        match self.members.iter().find(|(name, value)| {
            *name != "DryRun" && !read.contains(name.as_str()) && is_set(value)
        }) {
            Some((name, _)) => Err(Exception::unsupported(name)),
            None => Ok(()),
        }
    }

    /// EC2 reports the success of a dry run as an error.
    fn finish(&self, response: Value) -> Response {
        self.refuse_unread()?;
        if *self.get("DryRun") == true {
            return Err(error(
                "DryRunOperation",
                "Request would have succeeded, but DryRun flag is set.",
            ));
        }
        Ok(response)
    }
}

pub(crate) fn read(
    cx: &Context<'_>,
    input: Input,
    handler: impl FnOnce(&Context<'_>, &Request) -> Response,
) -> Result<Bytes, Exception> {
    typed::read(cx, input, |cx, members| {
        let request = Request::new(members);
        request.finish(handler(cx, &request)?)
    })
}

pub(crate) fn list(
    cx: &Context<'_>,
    input: Input,
    handler: impl FnOnce(&Context<'_>, &Request, &Paging) -> Response,
) -> Result<Bytes, Exception> {
    typed::list(cx, input, |cx, members, paging| {
        let request = Request::new(members);
        request.read.borrow_mut().extend([
            "MaxResults",
            "NextToken",
            "MaxItems",
            "PageSize",
            "Marker",
            "MaxRecords",
            "limit",
            "Limit",
            "nextToken",
        ]);
        request.finish(handler(cx, &request, paging)?)
    })
}

pub(crate) fn write(
    cx: &Context<'_>,
    input: Input,
    handler: fn(&Context<'_>, &Request, &mut Changes) -> Response,
) -> Result<Intent, Exception> {
    typed::write(cx, input, |cx, members, changes| {
        let request = Request::new(members);
        request.finish(handler(cx, &request, changes)?)
    })
}

pub(crate) fn error(code: &'static str, message: impl Into<String>) -> Exception {
    Exception::new(Kind::Modeled(code), message.into())
}

pub(crate) fn validation(message: impl Into<String>) -> Exception {
    Exception::new(Kind::VALIDATION, message.into())
}

/// Refuses the first member of a nested object that is set and is not one of `known`.
pub(crate) fn refuse_others(object: &Value, known: &[&str]) -> Result<(), Exception> {
    let mut members = object.as_object().into_iter().flatten();
    let is_set = |value: &Value| *value != "" && *value != json!([]) && *value != json!({});
    match members.find(|(name, value)| !known.contains(&name.as_str()) && is_set(value)) {
        Some((name, _)) => Err(Exception::unsupported(name)),
        None => Ok(()),
    }
}

/// Refuses a member that is larger than `max` bytes as JSON.
pub(crate) fn check_size(name: &str, value: &Value, max: usize) -> Result<(), Exception> {
    if value.to_string().len() > max {
        return Err(validation(format!("{name} can have at most {max} bytes.")));
    }
    Ok(())
}

/// The items of a list; none of anything else.
pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The same, to change them.
pub(crate) fn items_mut(value: &mut Value) -> &mut Vec<Value> {
    if !value.is_array() {
        *value = Value::Array(Vec::new());
    }
    value.as_array_mut().expect("made a list above")
}

/// A string; empty for anything else.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// A copy with only these members.
pub(crate) fn pick(object: &Value, members: &[&str]) -> Value {
    members
        .iter()
        .filter(|name| !object[name].is_null())
        .map(|name| (*name, object[name].clone()))
        .collect()
}

/// `PREFIX-` and 17 hex digits that follow from `seed`.
pub(crate) fn derived_id(prefix: &str, seed: impl std::fmt::Display) -> String {
    format!(
        "{prefix}-{}",
        &hex::encode(Sha256::digest(format!("{prefix} {seed}")))[..17]
    )
}
