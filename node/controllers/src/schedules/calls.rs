//! Handles scheduled runs whose target is an API destination. The attempt is recorded before the call, so a call whose result is
//! lost is repeated. This module does no I/O.

use bytes::Bytes;
use quorate_aws::exception::Exception;
use quorate_core::{Command, Millis, State};

use super::{Change, attempt};
use quorate_services::Context;
use quorate_services::access::{self, Need};
use quorate_services::automation::runs::{Run, RunStatus};
use quorate_services::automation::target::Invocation;
use quorate_services::events::destinations::{self, ApiDestinationRow};
use quorate_services::records::{Changes, Record};

const PAUSE_MAX_S: u64 = 300;
/// An attempt without a result is repeated after this long.
const LEASE_MS: u64 = 15_000;

/// A request that the leader has to send.
pub struct HttpCall {
    /// The id of its run.
    pub run: String,
    /// The request, including the connection's credentials.
    pub request: http::Request<Bytes>,
}

pub(super) fn begin(
    cx: &Context<'_>,
    run: &mut Record<Run>,
    invocation: &Invocation,
    step: &mut Change<'_>,
) {
    match prepare(cx, invocation) {
        Ok((mut destination, request)) => {
            if !std::mem::take(&mut run.data.has_slot) {
                let slot = destination.data.reserve_slot(cx.now);
                step.changes.put(&destination);
                if slot > cx.now {
                    (run.due_at, run.data.has_slot) = (Some(slot), true);
                    return;
                }
            }
            run.data.attempts += 1;
            (run.due_at, run.data.started_at) = (
                Some(cx.now.plus_ms(LEASE_MS)),
                run.data.started_at.or(Some(cx.now)),
            );
            step.attempts.push(super::Attempt::of(invocation, None));
            step.call = Some(HttpCall {
                run: run.id().to_owned(),
                request,
            });
        }
        Err(error) => {
            run.data.attempts += 1;
            attempt::refuse(cx, run, invocation, &error, step);
        }
    }
}

fn prepare(
    cx: &Context<'_>,
    invocation: &Invocation,
) -> Result<(Record<ApiDestinationRow>, http::Request<Bytes>), Exception> {
    let (arn, caller) = (&invocation.target.arn, invocation.assume_role(cx)?);
    check_invocation(
        &Context {
            caller: &caller,
            ..*cx
        },
        arn,
    )?;
    let destination = destinations::with_arn(cx, arn)?;
    let request = destination.data.request(
        cx,
        invocation.target.http_parameters.as_ref(),
        &invocation.input,
    )?;
    Ok((destination, request))
}

/// Checks that the caller may invoke the destination. A policy may give the ARN with or without the destination's id.
fn check_invocation(cx: &Context<'_>, arn: &str) -> Result<(), Exception> {
    let (action, short) = (
        "events:InvokeApiDestination",
        destinations::in_policies(cx, "api-destination", arn),
    );
    access::check_all(
        cx,
        &Need::any_of(&[(action, &short), (action, arn)]),
        &serde_json::Map::new(),
    )
}

/// Records the status of the response, or why there was none. As in EventBridge, 401, 407, 409, 429 and 5xx are retried.
#[must_use]
pub fn finish_call(
    state: &State,
    run: &str,
    result: &Result<u16, String>,
    now: Millis,
) -> Option<Command> {
    let mut run = Record::<Run>::get(state, run)?;
    let retries_max = run.data.invocation.as_ref()?.retries_max();
    let reason = result.as_ref().map_or_else(Clone::clone, |status| {
        format!("the endpoint answered {status}")
    });
    match result {
        Ok(200..300) => Run::finish(&mut run, now, RunStatus::Succeeded, reason),
        Ok(401 | 407 | 409 | 429 | 500..) | Err(_) => {
            run.data.failures += 1;
            Run::retry(&mut run, now, retries_max, PAUSE_MAX_S, reason);
        }
        Ok(_) => Run::finish(&mut run, now, RunStatus::Failed, reason),
    }
    let mut changes = Changes::default();
    changes.put(&run);
    Some(changes.into_command())
}
