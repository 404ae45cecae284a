//! Adapts handlers that take and return generated types to rows of the registry.
//!
//! ```text
//! fn describe(scene: &Scene<'_>, request: DescribeRequest) -> Result<DescribeResponse, Exception>
//! fn list(scene: &Scene<'_>, request: ListRequest, paging: &Paging) -> Result<ListResponse, Exception>
//! fn create(scene: &Scene<'_>, request: CreateRequest, changes: &mut Changes) -> Result<CreateResponse, Exception>
//! ```

use bytes::Bytes;
use quorate_core::documents::Document;
use quorate_core::{Command, Reply};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::exception::Exception;
use super::input::Input;
use super::page::Paging;
use super::records::Changes;
use super::{Intent, Outcome, Scene, render};

/// A row of the registry: `operation!(SERVICE_NAME, read | list | write, "OperationName", handler)`.
macro_rules! operation {
    ($service:expr, write, $name:literal, $handler:path) => {
        $crate::operations::row(
            $service,
            $name,
            $crate::operations::Meaning::Write(
                |scene, input| $crate::operations::typed::write(scene, input, $handler),
                $crate::operations::typed::respond,
            ),
        )
    };
    ($service:expr, $adapter:ident, $name:literal, $handler:path) => {
        $crate::operations::row(
            $service,
            $name,
            $crate::operations::Meaning::Read(|scene, input| {
                $crate::operations::typed::$adapter(scene, input, $handler)
            }),
        )
    };
}
pub(super) use operation;

pub(super) fn read<Q: DeserializeOwned, R: Serialize>(
    scene: &Scene<'_>,
    input: Input,
    handler: impl FnOnce(&Scene<'_>, Q) -> Result<R, Exception>,
) -> Result<Bytes, Exception> {
    Ok(render::body(&object(&handler(scene, input.read()?)?)))
}

pub(super) fn list<Q: DeserializeOwned, R: Serialize>(
    scene: &Scene<'_>,
    input: Input,
    handler: impl FnOnce(&Scene<'_>, Q, &Paging) -> Result<R, Exception>,
) -> Result<Bytes, Exception> {
    let paging = Paging::of(scene, &input)?;
    read(scene, input, |scene, request| {
        handler(scene, request, &paging)
    })
}

/// The handler may run again if a row that it changes was changed concurrently.
pub(super) fn write<Q: DeserializeOwned, R: Serialize>(
    scene: &Scene<'_>,
    input: Input,
    handler: impl FnOnce(&Scene<'_>, Q, &mut Changes) -> Result<R, Exception>,
) -> Result<Intent, Exception> {
    let mut changes = Changes::default();
    let response = handler(scene, input.read()?, &mut changes)?;
    let transaction = changes.into_transaction(Document::new(&object(&response)));
    Ok(Intent::Change(Command::Transact(Box::new(transaction))))
}

pub(super) fn respond(_: &Scene<'_>, outcome: &Outcome) -> Result<Bytes, Exception> {
    match &outcome.reply {
        Reply::Transaction(response) => Ok(Bytes::copy_from_slice(response.text().as_bytes())),
        _ => Err(outcome.strange()),
    }
}

/// A struct as a JSON object, without its `null` members.
pub(super) fn object(value: &impl Serialize) -> Map<String, Value> {
    fn drop_nulls(value: &mut Value) {
        match value {
            Value::Object(members) => {
                members.retain(|_, member| !member.is_null());
                members.values_mut().for_each(drop_nulls);
            }
            Value::Array(items) => items.iter_mut().for_each(drop_nulls),
            _ => {}
        }
    }
    let mut value = serde_json::to_value(value).expect("responses and rows have only string keys");
    drop_nulls(&mut value);
    match value {
        Value::Object(members) => members,
        _ => unreachable!("responses and rows are structs"),
    }
}
