//! Runs operations in sequence on a copy of the state, and merges their changes into one command, so that the request is applied
//! atomically.

use std::collections::BTreeSet;

use quorate_aws::exception::Exception;
use quorate_aws::input::Input;
use quorate_core::command::{Entry, Item};
use quorate_core::ids::RequestId;
use quorate_core::table::Transaction;
use quorate_core::{Command, Reply, State};
use quorate_services_base::context::{Caller, Context, Intent, Outcome};
use quorate_services_base::operation::{Handler, Operation};
use quorate_services_base::{access, quotas};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::launch;

pub(super) struct Steps<'a> {
    pub(super) cx: &'a Context<'a>,
    pub(super) state: State,
    /// If this list is not empty, each write must be allowed for at least one of these principals.
    pub(super) principals: Vec<Caller>,
    commands: Vec<Command>,
}

/// `target` is `SERVICE:Operation`. A member that is null is left out.
fn parse(target: &str, body: &Value) -> Result<(&'static Operation, Input), Exception> {
    let (service, name) = target.split_once(':').unwrap_or_default();
    let (operation, body) = (crate::find(service, name)?, body.to_string());
    operation
        .model()
        .map_or(Ok(()), |it| it.check_input(name, body.as_bytes()))?;
    Ok((operation, operation.input(body.as_bytes())?))
}

impl<'a> Steps<'a> {
    pub(super) fn new(cx: &'a Context<'a>) -> Self {
        Self {
            cx,
            state: cx.state.clone(),
            principals: vec![cx.caller.clone()],
            commands: Vec::new(),
        }
    }

    /// The request id of the current step. Resource ids derive from the request id, so each step needs a different one.
    fn request(&self) -> RequestId {
        RequestId::from_u128(
            self.cx.request.as_u128()
                ^ (self.commands.len() as u128 + 1).wrapping_mul(u128::MAX / 0xffff),
        )
    }

    fn context(&self, operation: &Operation) -> Context<'_> {
        Context {
            state: &self.state,
            model: operation.model(),
            operation: operation.name,
            request: self.request(),
            ..*self.cx
        }
    }

    pub(super) fn apply(&mut self, intent: Intent) -> Result<Reply, Exception> {
        quotas::check(&self.state, &intent)?;
        let Intent::Change(command) = intent else {
            return Err(Exception::server(
                "A step of the request did not produce a command.",
            ));
        };
        let (index, item) = (
            self.state.applied_index() + 1,
            Item {
                request: self.request(),
                command: command.clone(),
                by: None,
            },
        );
        self.commands.push(command);
        let outcome = quorate_core::apply(
            &mut self.state,
            index,
            &Entry {
                at: self.cx.now,
                items: vec![item],
            },
        )
        .outcomes
        .remove(0);
        outcome.map_err(|why| {
            quorate_services_ecs::ecs::rejection(&why, &self.state, self.cx.arn_scope)
        })
    }

    fn run(
        &mut self,
        target: &str,
        body: &Value,
        is_checked: bool,
    ) -> Result<bytes::Bytes, Exception> {
        let (operation, input) = parse(target, body)?;
        let cx = self.context(operation);
        let (write, respond) = match operation.handler {
            Handler::Read(read) => return read(&cx, input),
            Handler::Write(write, respond) => (write, respond),
            _ => return Err(Exception::unknown_operation(target)),
        };
        let denials: Option<Vec<_>> = self
            .principals
            .iter()
            .map(|caller| access::authorize(&Context { caller, ..cx }, operation, &input).denial)
            .collect();
        if let Some(denial) = denials.and_then(|mut it| it.pop()).filter(|_| is_checked) {
            return Err(denial);
        }
        let intent = launch::authorize(
            &cx,
            operation,
            || Ok(input.clone()),
            write(&cx, input.clone())?,
        )?;
        let reply = self.apply(intent.into_intent())?;
        respond(&self.context(operation), &Outcome::of(reply))
    }

    /// Calls an operation, and converts another service's error into an ECS error.
    pub(super) fn call<T: DeserializeOwned>(
        &mut self,
        target: &str,
        body: Value,
    ) -> Result<T, Exception> {
        let response = self.run(target, &body, true).map_err(|error| {
            if target.starts_with("ecs:")
                || error.kind() == quorate_aws::exception::Kind::AccessDenied
            {
                error
            } else {
                Exception::invalid_parameter(format!("{target}: {}", error.message()))
            }
        })?;
        serde_json::from_slice(&response).map_err(|why| Exception::server(why.to_string()))
    }

    pub(super) fn write(&mut self, target: &str, body: Value) -> Result<(), Exception> {
        self.call::<serde::de::IgnoredAny>(target, body).map(drop)
    }

    /// Deletes a resource that the service owns, unless it is already gone or still in use. This needs no permission, because the
    /// service's role may have been deleted too.
    pub(super) fn remove(&mut self, target: &str, body: Value) {
        let count = self.commands.len();
        if self.run(target, &body, false).is_err() {
            self.commands.truncate(count);
        }
    }

    /// Runs CreateService or UpdateService. The step is authorized as the call `outer`. A policy that explicitly denies the step also applies.
    pub(super) fn deploy(
        &mut self,
        target: &str,
        body: Value,
        outer: &Input,
    ) -> Result<(), Exception> {
        let (operation, mut input) = parse(target, &body)?;
        let cx = Context {
            request: self.cx.request,
            ..self.context(operation)
        };
        let needs = Vec::from_iter(operation.needs(&cx, input.object()).into_iter().map(|it| {
            access::Need {
                is_allowed_by_default: true,
                ..it
            }
        }));
        access::check_all(&cx, &needs, input.object())?;
        input.put(super::row::MANAGEMENT, "ECS");
        let Handler::Write(write, _) = operation.handler else {
            return Err(Exception::unknown_operation(target));
        };
        let intent = launch::authorize(
            &cx,
            crate::find("ecs", self.cx.operation)?,
            || Ok(outer.clone()),
            write(&cx, input)?,
        )?;
        self.apply(intent.into_intent()).map(drop)
    }

    pub(super) fn finish(self) -> Intent {
        let (mut all, mut written, mut parts) =
            (Transaction::default(), BTreeSet::new(), Vec::new());
        for command in self.commands {
            let Command::Transact(one) = command else {
                parts.push(command);
                continue;
            };
            all.expected
                .extend(one.expected.into_iter().map(|(key, _)| {
                    (
                        key.clone(),
                        self.cx.state.table().get(&key).map(|row| row.version),
                    )
                }));
            all.deletes.extend(one.deletes);
            written.extend(one.puts.into_iter().map(|(key, _)| key));
        }
        all.puts = written
            .into_iter()
            .filter_map(|key| Some((key.clone(), self.state.table().get(&key)?.value.clone())))
            .collect();
        parts.insert(0, Command::Transact(Box::new(all)));
        Intent::Change(Command::Composite(parts))
    }
}
