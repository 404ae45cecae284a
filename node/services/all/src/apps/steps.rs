//! Runs operations in sequence on a copy of the state, and merges their changes into one command, so that the request is applied
//! atomically.

use std::collections::BTreeSet;

use quorate_aws::exception::Exception;
use quorate_aws::input::Input;
use quorate_aws::sigv4::CallContext;
use quorate_core::command::{Entry, Item};
use quorate_core::ids::{ClusterName, RequestId};
use quorate_core::run_request::{RunTaskRequest, decide};
use quorate_core::table::Transaction;
use quorate_core::{Command, IdGenerator, Reply, State};
use quorate_operations::{Call, Request};
use quorate_services_base::context::{Caller, Context, Intent, Outcome};
use quorate_services_base::operation::{Handler, Operation};
use quorate_services_base::records::Changes;
use quorate_services_base::{access, quotas};

use crate::launch;

pub(crate) struct Steps<'a> {
    pub(crate) cx: &'a Context<'a>,
    pub(crate) state: State,
    /// If this list is not empty, each write must be allowed for at least one of these principals.
    pub(crate) principals: Vec<Caller>,
    /// Whether the caller has [`MANAGE_NETWORK`]. A write of one of [`NETWORK_SERVICES`] then fails only if a policy denies it
    /// explicitly. So the code that makes such a write must check that it touches nothing of another cluster.
    pub(crate) manages_network: bool,
    /// The cluster that owns the resources which the next steps create.
    pub(crate) owner: Option<ClusterName>,
    commands: Vec<Command>,
    /// The encoded size of `commands`.
    bytes: usize,
}

/// The permission, on a cluster, to have Quorate set up the networks, names and routes of that cluster's services.
pub(crate) const MANAGE_NETWORK: &str = "quorate:ManageServiceNetwork";
const NETWORK_SERVICES: [&str; 4] = ["ec2", "elasticloadbalancing", "acm", "servicediscovery"];
/// Work that can be split stops at this size, which is a third of what one proposal can hold.
const FULL_BYTES: usize = 256 << 10;

/// Checks a call against its model, as the API's listener does.
pub(crate) fn parse(call: &Call) -> Result<(&'static Operation, Input), Exception> {
    let operation = crate::find(call.service, call.operation)?;
    let body = call.input.to_string();
    if let Some(model) = operation.model() {
        model.check_input(call.operation, body.as_bytes())?;
    }
    Ok((operation, operation.input(body.as_bytes())?))
}

/// The members of a service's revision, such as its network and its load balancers.
pub(crate) fn revision_members(
    revision: &quorate_core::state::Revision,
) -> quorate_operations::ecs::ServiceRevision {
    revision.document.read().unwrap_or_default()
}

/// Fails only if one of the caller's policies denies the call explicitly.
fn check_not_denied(
    cx: &Context<'_>,
    operation: &Operation,
    input: &Input,
) -> Result<(), Exception> {
    let mut needs = operation.needs(cx, input.object());
    needs
        .iter_mut()
        .for_each(|it| it.is_allowed_by_default = true);
    access::check_all(cx, &needs, input.object())
}

impl<'a> Steps<'a> {
    /// Begins steps that change the services of `cluster`.
    pub(crate) fn new(cx: &'a Context<'a>, cluster: &ClusterName) -> Self {
        Self {
            cx,
            state: cx.state.clone(),
            principals: vec![cx.caller.clone()],
            manages_network: access::check(cx, access::on_cluster(cx, MANAGE_NETWORK, cluster))
                .is_ok(),
            owner: Some(cluster.clone()),
            commands: Vec::new(),
            bytes: 0,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    /// Whether further steps should go into another command.
    pub(crate) fn is_full(&self) -> bool {
        self.bytes > FULL_BYTES
    }

    /// The caller's context on the state that the steps have produced so far.
    pub(crate) fn current(&self) -> Context<'_> {
        Context {
            state: &self.state,
            ..*self.cx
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

    /// Writes rows directly, unless there are none.
    pub(crate) fn apply_changes(&mut self, changes: Changes) -> Result<(), Exception> {
        if !changes.is_empty() {
            self.apply(Intent::Change(changes.into_command()))?;
        }
        Ok(())
    }

    pub(crate) fn apply(&mut self, intent: Intent) -> Result<Reply, Exception> {
        quotas::check(&self.state, &intent)?;
        let intent = match intent {
            Intent::Run { ask, .. } => Intent::Change(self.place(&ask)?),
            other => other,
        };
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
        self.bytes += item.encode().len();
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
        self.commands.extend(outcome.is_ok().then_some(command));
        outcome.map_err(|why| {
            quorate_services_ecs::ecs::rejection(&why, &self.state, self.cx.arn_scope)
        })
    }

    /// Chooses the instances for RunTask.
    fn place(&self, ask: &RunTaskRequest) -> Result<Command, Exception> {
        let request = self.request();
        let mut seed = [0; 32];
        seed[..16].copy_from_slice(&request.as_u128().to_be_bytes());
        let mut mint = IdGenerator::new(seed);
        let decision = decide(&self.state, request, ask, &mut mint);
        decision.command.ok_or_else(|| {
            let missed = quorate_services_ecs::ecs::missed(
                &decision.missed,
                &ask.cluster,
                self.cx.arn_scope,
            );
            let why = missed.first().map(|it| {
                format!(
                    ": {} {}",
                    it.reason,
                    it.detail.as_deref().unwrap_or_default()
                )
            });
            Exception::client(format!(
                "no instance can run it{}",
                why.unwrap_or_default().trim_end()
            ))
        })
    }

    /// Authorizes a write, and returns the caller for whom its handler runs.
    pub(crate) fn authorize(
        &self,
        operation: &Operation,
        input: &Input,
    ) -> Result<Caller, Exception> {
        let cx = self.context(operation);
        if self.manages_network && NETWORK_SERVICES.contains(&operation.service) {
            check_not_denied(&cx, operation, input)?;
            return Ok(Caller {
                context: CallContext::internal(),
                ..cx.caller.clone()
            });
        }
        let denial = |caller| access::authorize(&Context { caller, ..cx }, operation, input).denial;
        let denials: Option<Vec<_>> = self.principals.iter().map(denial).collect();
        denials
            .and_then(|mut it| it.pop())
            .map_or_else(|| Ok(cx.caller.clone()), Err)
    }

    fn run(&mut self, call: &Call, is_checked: bool) -> Result<bytes::Bytes, Exception> {
        let (operation, input) = parse(call)?;
        let cx = self.context(operation);
        let (write, respond) = match operation.handler {
            Handler::Read(read) => return read(&cx, input),
            Handler::Write(write, respond) => (write, respond),
            _ => return Err(Exception::unknown_operation(call.operation)),
        };
        let mut caller = if is_checked {
            self.authorize(operation, &input)?
        } else {
            cx.caller.clone()
        };
        caller.context.owner = self.owner.as_ref().map(ToString::to_string);
        let cx = Context {
            caller: &caller,
            ..cx
        };
        let intent = launch::authorize(
            &cx,
            operation,
            || Ok(input.clone()),
            write(&cx, input.clone())?,
        )?;
        let reply = self.apply(intent.into_intent())?;
        respond(&self.context(operation), &Outcome::of(reply))
    }

    /// Runs a call with the caller's permissions, and converts another service's error into an ECS error.
    fn run_checked(&mut self, call: &Call) -> Result<bytes::Bytes, Exception> {
        self.run(call, true).map_err(|error| {
            if call.service == "ecs" || error.kind() == quorate_aws::exception::Kind::AccessDenied {
                error
            } else {
                Exception::invalid_parameter(format!(
                    "{}:{}: {}",
                    call.service,
                    call.operation,
                    error.message()
                ))
            }
        })
    }

    pub(crate) fn call<R: Request>(&mut self, request: &R) -> Result<R::Response, Exception> {
        let response = self.run_checked(&request.to_call())?;
        serde_json::from_slice(&response)
            .and_then(quorate_operations::read)
            .map_err(|why| Exception::server(why.to_string()))
    }

    /// Like [`Self::call`], for a caller that does not need the response.
    pub(crate) fn write(&mut self, request: &impl Request) -> Result<(), Exception> {
        self.run_checked(&request.to_call()).map(drop)
    }

    /// Makes a change that needs no permission of its own. A policy that denies it explicitly still applies.
    pub(crate) fn write_unless_denied(&mut self, request: &impl Request) -> Result<(), Exception> {
        let call = request.to_call();
        let (operation, input) = parse(&call)?;
        check_not_denied(&self.context(operation), operation, &input)?;
        self.run(&call, false).map(drop)
    }

    /// Deletes a resource that the service owns, unless it is already gone or still in use. This needs no permission, because the
    /// service's role may have been deleted too.
    pub(crate) fn remove(&mut self, request: &impl Request) {
        self.try_unchecked(request);
    }

    /// Makes a change that needs no permission, and whose failure does no harm.
    pub(crate) fn try_unchecked(&mut self, request: &impl Request) {
        let _ = self.run(&request.to_call(), false);
    }

    /// Runs CreateService or UpdateService. The step is authorized as the call `outer`. A policy that explicitly denies the step also applies.
    pub(crate) fn deploy(
        &mut self,
        request: &impl Request,
        outer: &Input,
    ) -> Result<(), Exception> {
        let call = request.to_call();
        let (operation, mut input) = parse(&call)?;
        let cx = Context {
            request: self.cx.request,
            ..self.context(operation)
        };
        check_not_denied(&cx, operation, &input)?;
        input.put(quorate_services_ecs::ecs::express::row::MANAGEMENT, "ECS");
        let Handler::Write(write, _) = operation.handler else {
            return Err(Exception::unknown_operation(call.operation));
        };
        let intent = launch::authorize(
            &cx,
            crate::find("ecs", self.cx.operation)?,
            || Ok(outer.clone()),
            write(&cx, input)?,
        )?;
        self.apply(intent.into_intent()).map(drop)
    }

    pub(crate) fn finish(self) -> Intent {
        Intent::Change(self.into_command())
    }

    /// Merges the steps. All changes of the generic table come first.
    pub(crate) fn into_command(self) -> Command {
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
        Command::Composite(parts)
    }
}
