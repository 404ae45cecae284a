//! Adapts handlers that take and return generated types to rows of the registry.
//!
//! ```text
//! fn describe(cx: &Context<'_>, request: DescribeRequest) -> Result<DescribeResponse, Exception>
//! fn list(cx: &Context<'_>, request: ListRequest, paging: &Paging) -> Result<ListResponse, Exception>
//! fn create(cx: &Context<'_>, request: CreateRequest, changes: &mut Changes) -> Result<CreateResponse, Exception>
//! ```

use bytes::Bytes;
use quorate_aws::exception::Exception;
use quorate_aws::input::Input;
use quorate_aws::paging::Paging;
use quorate_core::documents::Document;
use quorate_core::{Command, Reply};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::context::{Context, Intent, Outcome, json_body};
use crate::records::{Changes, object};

/// A row of the registry: `operation!(SERVICE_NAME, KIND, "OperationName", "iam-resource", handler)`.
///
/// KIND is `read`, `local`, `list` or `write`. With `tag`, `untag` or `list_tags`, the handler only finds the row; see [`crate::tags`].
macro_rules! operation {
    ($service:expr, $kind:ident, $name:literal, $resource:literal, $handler:path) => {
        $crate::operation::Operation::new(
            $service,
            $name,
            $resource,
            $crate::typed::handler!($kind, $handler),
        )
        .since(quorate_core::StateVersion::WORKLOADS)
    };
}
pub(crate) use operation;

macro_rules! handler {
    (write, $handler:path) => {
        $crate::Handler::Write(
            |cx, input| $crate::typed::write(cx, input, $handler),
            $crate::typed::respond,
        )
    };
    (tag, $find:path) => {
        $crate::Handler::Write(
            |cx, input| $crate::tags::add(cx, &input, $find),
            $crate::typed::respond,
        )
    };
    (untag, $find:path) => {
        $crate::Handler::Write(
            |cx, input| $crate::tags::remove(cx, &input, $find),
            $crate::typed::respond,
        )
    };
    (list_tags, $find:path) => {
        $crate::Handler::Read(|cx, input| $crate::tags::list(cx, &input, $find))
    };
    (local, $handler:path) => {
        $crate::Handler::Local(|cx, input| $crate::typed::read(cx, input, $handler))
    };
    ($adapter:ident, $handler:path) => {
        $crate::Handler::Read(|cx, input| $crate::typed::$adapter(cx, input, $handler))
    };
}
pub(crate) use handler;

pub(crate) fn read<Q: DeserializeOwned, R: Serialize>(
    cx: &Context<'_>,
    input: Input,
    handler: impl FnOnce(&Context<'_>, Q) -> Result<R, Exception>,
) -> Result<Bytes, Exception> {
    Ok(json_body(&object(&handler(cx, input.read()?)?)))
}

pub(crate) fn list<Q: DeserializeOwned, R: Serialize>(
    cx: &Context<'_>,
    input: Input,
    handler: impl FnOnce(&Context<'_>, Q, &Paging) -> Result<R, Exception>,
) -> Result<Bytes, Exception> {
    let paging = cx.paging(&input)?;
    read(cx, input, |cx, request| handler(cx, request, &paging))
}

/// The handler may run again if a row that it changes was changed concurrently.
pub(crate) fn write<Q: DeserializeOwned, R: Serialize>(
    cx: &Context<'_>,
    input: Input,
    handler: impl FnOnce(&Context<'_>, Q, &mut Changes) -> Result<R, Exception>,
) -> Result<Intent, Exception> {
    let mut changes = Changes::default();
    let response = handler(cx, input.read()?, &mut changes)?;
    let transaction = changes.into_transaction(Document::new(&object(&response)));
    Ok(Intent::Change(Command::Transact(Box::new(transaction))))
}

pub(crate) fn respond(_: &Context<'_>, outcome: &Outcome) -> Result<Bytes, Exception> {
    match &outcome.reply {
        Reply::Transaction(response) => Ok(Bytes::copy_from_slice(response.text().as_bytes())),
        _ => Err(outcome.unexpected_reply()),
    }
}
