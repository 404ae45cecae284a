//! The safety lever, which stops all experiments and keeps new experiments from starting.

use quorate_aws::exception::Exception;
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record};
use quorate_services_base::request::check_size;
use serde::Deserialize;
use serde_json::{Value, json};

use super::rows::{self, Control, ExperimentStatus};
use super::{IdRequest, arn_of, not_found};

const REASON_BYTES_MAX: usize = 1024;

#[derive(Deserialize)]
pub(super) struct UpdateRequest {
    id: String,
    state: LeverState,
}

#[derive(Deserialize)]
struct LeverState {
    status: String,
    reason: String,
}

fn find(cx: &Context<'_>, id: &str) -> Result<Record<Control>, Exception> {
    (id == Control::ID)
        .then(|| Control::of(cx.state))
        .ok_or_else(|| not_found("safety lever", id))
}

fn render(cx: &Context<'_>, control: &Control) -> Value {
    let status = match (control.is_engaged, control.running.is_empty()) {
        (false, _) => "disengaged",
        (true, false) => "engaging",
        (true, true) => "engaged",
    };
    json!({"safetyLever": {"id": Control::ID, "arn": arn_of::<Control>(cx, Control::ID), "state": {"status": status, "reason": control.reason}}})
}

pub(super) fn get(cx: &Context<'_>, IdRequest { id }: IdRequest) -> Result<Value, Exception> {
    Ok(render(cx, &find(cx, &id)?.data))
}

pub(super) fn update(
    cx: &Context<'_>,
    request: UpdateRequest,
    changes: &mut Changes,
) -> Result<Value, Exception> {
    check_size("reason", &request.state.reason, REASON_BYTES_MAX)?;
    let mut control = find(cx, &request.id)?;
    control.data.is_engaged = request.state.status == "engaged";
    control.data.reason = request.state.reason;
    for mut experiment in rows::running(cx.state) {
        if control.data.is_engaged && experiment.data.progress.status == ExperimentStatus::Running {
            experiment.data.progress.enter(
                ExperimentStatus::Stopping,
                "Experiment halted by the safety lever.",
                cx.now,
            );
            changes.put(&experiment);
        }
    }
    changes.put(&control);
    Ok(render(cx, &control.data))
}
