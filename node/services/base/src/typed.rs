//! Adapts handlers that take and return generated types to rows of the registry.
//!
//! ```text
//! fn describe(cx: &Context<'_>, request: DescribeRequest) -> Result<DescribeResponse, Exception>
//! fn list(cx: &Context<'_>, request: ListRequest, paging: &Paging) -> Result<ListResponse, Exception>
//! fn create(cx: &Context<'_>, request: CreateRequest, changes: &mut Changes) -> Result<CreateResponse, Exception>
//! ```
//!
//! No member is silently ignored. A member that the request type lacks is rejected by name, and the compiler warns about a field
//! that no handler reads.

use bytes::Bytes;
use quorate_aws::exception::Exception;
use quorate_aws::input::Input;
use quorate_aws::paging::{Paging, is_paging_member};
use quorate_core::documents::Document;
use quorate_core::{Command, Reply};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::context::{Context, Intent, Outcome, json_body};
use crate::records::{Changes, unreadable};
use crate::request::{error, field_names, refuse_all_but};

/// EC2 reports the success of a dry run as an error.
const DRY_RUN: &str = "DryRun";

/// A row of the registry: `operation!(SERVICE_NAME, KIND, "OperationName", "iam-resource", handler)`.
/// The calling module has the `SERVICE` that lists the row.
///
/// KIND is `read`, `local`, `list` or `write`, or `monitor` and `monitor_list` for logs and metrics. With `tag`, `untag` or `list_tags`, the handler only finds the row; see [`crate::tags`].
#[macro_export]
macro_rules! operation {
    ($service:expr, write, $name:literal, $resource:literal, $handler:path) => {
        $crate::operation::Operation::new(
            $service,
            || &SERVICE,
            $name,
            $resource,
            $crate::typed::handler!(write, $handler),
        )
        .reading(|member| $crate::typed::reads(member, $handler))
    };
    ($service:expr, $kind:ident, $name:literal, $resource:literal, $handler:path) => {
        $crate::operation::Operation::new(
            $service,
            || &SERVICE,
            $name,
            $resource,
            $crate::typed::handler!($kind, $handler),
        )
    };
}
pub use operation;

#[macro_export]
macro_rules! handler {
    (write, $handler:path) => {
        $crate::operation::Handler::Write(
            |cx, input| $crate::typed::write(cx, input, $handler),
            $crate::typed::respond,
        )
    };
    (tag, $find:path) => {
        $crate::operation::Handler::Write(
            |cx, input| $crate::tags::add(cx, &input, $find),
            $crate::typed::respond,
        )
    };
    (untag, $find:path) => {
        $crate::operation::Handler::Write(
            |cx, input| $crate::tags::remove(cx, &input, $find),
            $crate::typed::respond,
        )
    };
    (list_tags, $find:path) => {
        $crate::operation::Handler::Read(|cx, input| $crate::tags::list(cx, &input, $find))
    };
    (monitor, $handler:path) => {
        $crate::operation::Handler::Monitoring(|cx, nodes, input| {
            Box::pin(async move {
                let (request, call) = $crate::typed::Call::begin(cx, input, false)?;
                call.respond(cx, $handler(cx, nodes, request).await)
            })
        })
    };
    (monitor_list, $handler:path) => {
        $crate::operation::Handler::Monitoring(|cx, nodes, input| {
            Box::pin(async move {
                let paging = cx.paging(&input)?;
                let (request, call) = $crate::typed::Call::begin(cx, input, true)?;
                call.respond(cx, $handler(cx, nodes, request, &paging).await)
            })
        })
    };
    (monitor_input, $handler:path) => {
        $crate::operation::Handler::Monitoring(|cx, nodes, input| {
            Box::pin($handler(cx, nodes, input))
        })
    };
    (local, $handler:path) => {
        $crate::operation::Handler::Local(|cx, input| $crate::typed::read(cx, input, $handler))
    };
    ($adapter:ident, $handler:path) => {
        $crate::operation::Handler::Read(|cx, input| $crate::typed::$adapter(cx, input, $handler))
    };
}
pub use handler;

pub fn read<Q: DeserializeOwned, R: Serialize>(
    cx: &Context<'_>,
    input: Input,
    handler: impl FnOnce(&Context<'_>, Q) -> Result<R, Exception>,
) -> Result<Bytes, Exception> {
    match Call::begin(cx, input, false) {
        Ok((request, call)) => call.respond(cx, handler(cx, request)),
        Err(error) => Err(error),
    }
}

pub fn list<Q: DeserializeOwned, R: Serialize>(
    cx: &Context<'_>,
    input: Input,
    handler: impl FnOnce(&Context<'_>, Q, &Paging) -> Result<R, Exception>,
) -> Result<Bytes, Exception> {
    let paging = cx.paging(&input)?;
    match Call::begin(cx, input, true) {
        Ok((request, call)) => call.respond(cx, handler(cx, request, &paging)),
        Err(error) => Err(error),
    }
}

/// Whether the handler's request has the member.
pub fn reads<Q: DeserializeOwned, R>(
    member: &str,
    _: impl FnOnce(&Context<'_>, Q, &mut Changes) -> R,
) -> bool {
    match field_names::<Q>() {
        Some(fields) => fields.contains(&member),
        None => true,
    }
}

/// The handler may run again if a row that it changes was changed concurrently.
pub fn write<Q: DeserializeOwned, R: Serialize>(
    cx: &Context<'_>,
    input: Input,
    handler: impl FnOnce(&Context<'_>, Q, &mut Changes) -> Result<R, Exception>,
) -> Result<Intent, Exception> {
    let mut changes = Changes::default();
    match Call::begin(cx, input, false) {
        Ok((request, call)) => {
            call.commit(cx, to_json(handler(cx, request, &mut changes)), changes)
        }
        Err(error) => Err(error),
    }
}

/// The steps before and after a handler. The generic functions of this file are compiled for each of 400 operations, so they do as little as they can.
#[derive(Clone, Copy)]
pub struct Call {
    is_dry_run: bool,
}

impl Call {
    pub fn begin<Q: DeserializeOwned>(
        cx: &Context<'_>,
        input: Input,
        is_paged: bool,
    ) -> Result<(Q, Self), Exception> {
        let call = Self::check(cx, &input, field_names::<Q>(), is_paged)?;
        match input.read() {
            Ok(request) => Ok((request, call)),
            Err(error) => Err(error),
        }
    }

    pub fn respond<R: Serialize>(
        self,
        cx: &Context<'_>,
        response: Result<R, Exception>,
    ) -> Result<Bytes, Exception> {
        self.encode(cx, to_json(response))
    }

    fn check(
        cx: &Context<'_>,
        input: &Input,
        fields: Option<&[&str]>,
        is_paged: bool,
    ) -> Result<Self, Exception> {
        if cx.model.is_none() {
            return Ok(Self { is_dry_run: false });
        }
        refuse_all_but(input.object(), fields, &|name| {
            name == DRY_RUN || is_paged && is_paging_member(name)
        })?;
        Ok(Self {
            is_dry_run: input
                .object()
                .get(DRY_RUN)
                .is_some_and(|value| *value == true),
        })
    }

    /// The response, with only the members that the model has.
    fn prune(self, cx: &Context<'_>, mut response: Value) -> Result<Value, Exception> {
        if self.is_dry_run {
            return Err(error(
                "DryRunOperation",
                "Request would have succeeded, but DryRun flag is set.",
            ));
        }
        if let Some(model) = cx.model {
            model.prune_output(cx.operation, &mut response);
        }
        Ok(response)
    }

    fn encode(
        self,
        cx: &Context<'_>,
        response: Result<Value, Exception>,
    ) -> Result<Bytes, Exception> {
        Ok(json_body(&self.prune(cx, response?)?))
    }

    fn commit(
        self,
        cx: &Context<'_>,
        response: Result<Value, Exception>,
        changes: Changes,
    ) -> Result<Intent, Exception> {
        let response = self.prune(cx, response?)?;
        // The handler treated an unreadable row as absent, so the state machine would reject every attempt.
        if let Some(key) = changes
            .created()
            .find(|key| cx.state.table().get(key).is_some())
        {
            return Err(unreadable(key));
        }
        let transaction = changes.into_transaction(Document::of(&response));
        Ok(Intent::Change(Command::Transact(Box::new(transaction))))
    }
}

fn to_json<R: Serialize>(response: Result<R, Exception>) -> Result<Value, Exception> {
    match response {
        Ok(response) => Ok(quorate_resources::without_nulls(&response)),
        Err(error) => Err(error),
    }
}

pub fn respond(_: &Context<'_>, outcome: &Outcome) -> Result<Bytes, Exception> {
    match &outcome.reply {
        Reply::Transaction(response) => Ok(Bytes::copy_from_slice(response.text().as_bytes())),
        _ => Err(outcome.unexpected_reply()),
    }
}
