//! Handles scheduled runs that complete within a single command: publishing to a topic, and updating a service. This module does no I/O.

use quorate_aws::exception::Exception;
use quorate_services::automation::runs::{Run, RunStatus};
use quorate_services::automation::target::{Invocation, TargetKind};
use quorate_services::automation::universal;
use quorate_services::records::Record;
use quorate_services::{Context, Handler, Intent, access, launch, quotas, sns};

use super::{Attempt, Change, attempt, try_on};

pub(super) fn make(
    cx: &Context<'_>,
    run: &mut Record<Run>,
    invocation: &Invocation,
    step: &mut Change<'_>,
) {
    run.data.attempts += 1;
    let result = match TargetKind::of(&invocation.target) {
        TargetKind::Topic => sns::publish::for_run(cx, invocation, &mut step.changes)
            .map(|id| format!("published message {id}")),
        _ => update_service(cx, invocation, step).map(|()| "updated the service".to_owned()),
    };
    match result {
        Ok(what) => {
            run.data.started_at = Some(cx.now);
            Run::finish(run, cx.now, RunStatus::Succeeded, what);
            step.attempts.push(Attempt::of(invocation, None));
        }
        Err(error) => attempt::refuse(cx, run, invocation, &error, step),
    }
}

/// Performs UpdateService as the target's role, with the same checks as an API call.
fn update_service(
    cx: &Context<'_>,
    invocation: &Invocation,
    step: &mut Change<'_>,
) -> Result<(), Exception> {
    let (operation, input) = (
        quorate_services::find("ecs", "UpdateService")?,
        universal::request(&invocation.target.arn, &invocation.input)?,
    );
    let cx = Context {
        caller: &invocation.assume_role(cx)?,
        model: operation.model(),
        operation: operation.name,
        ..*cx
    };
    access::check_all(&cx, &operation.needs(&cx, input.object()), input.object())?;
    let Handler::Write(decide, _) = operation.handler else {
        unreachable!("UpdateService is a write")
    };
    let intent = decide(&cx, input.clone())?;
    quotas::check(cx.state, &intent)?;
    if let Intent::Change(command) =
        launch::authorize(&cx, operation, || Ok(input), intent)?.into_intent()
    {
        if !try_on(&mut cx.state.clone(), &command, cx.now, step.mint) {
            return Err(Exception::client(
                "The service update was rejected. Call UpdateService with the same input to see why.",
            ));
        }
        step.commands.push(command);
    }
    Ok(())
}
