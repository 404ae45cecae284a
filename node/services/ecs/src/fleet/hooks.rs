//! Requests and tracks the runs of hooks, including UpdateContainerAgent. A hook is a command in a machine's own settings. The
//! control plane stores and sends only its name.

use quorate_aws::exception::{Exception, Kind};
use quorate_core::ids::InstanceId;
use quorate_core::state::{Instance, InstanceStatus};
use quorate_core::{Command, Millis, State};
use quorate_proto::agent::{HookReport, HookRequest};
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record, Resource};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::ecs::render::instance::{Include, InstanceJson};
use crate::ecs::{clusters, instances};

/// The hook that UpdateContainerAgent runs.
const UPDATE: &str = "update";
const UPDATE_TIMEOUT_S: u64 = 1800;
/// The agent enforces the timeout. The control plane waits this much longer, so that it gets the output.
const REPORT_GRACE_MS: u64 = 30_000;
const OUTPUT_MAX_CHARS: usize = 4096;
const KEPT_MS: u64 = 7 * 86_400_000;

/// An instance's latest hook run. The row's id is the instance id.
#[derive(Serialize, Deserialize)]
pub struct HookRun {
    /// Unique among the runs on this instance.
    id: String,
    name: String,
    timeout_s: u64,
    requested_at: Millis,
    status: HookStatus,
}

impl Resource for HookRun {
    const KIND: &'static str = "quorate:hook-run";
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub enum HookStatus {
    Pending,
    Running,
    Succeeded,
    Failed { error: String, output: String },
}

impl HookRun {
    pub fn of(state: &State, instance: InstanceId) -> Option<Record<Self>> {
        (state.table().count(Self::KIND) > 0).then(|| Record::get(state, &instance.to_string()))?
    }

    pub fn status(&self, now: Millis) -> HookStatus {
        let is_overdue = now.since_ms(self.requested_at) > self.timeout_s * 1000 + REPORT_GRACE_MS;
        match self.status {
            HookStatus::Pending | HookStatus::Running if is_overdue => HookStatus::Failed {
                error: format!("the agent reported no result within {} s", self.timeout_s),
                output: String::new(),
            },
            _ => self.status.clone(),
        }
    }

    pub fn is_open(&self, now: Millis) -> bool {
        matches!(self.status(now), HookStatus::Pending | HookStatus::Running)
    }
}

/// Whether the instance's agent has announced the hook. A custom attribute does not count.
pub(super) fn is_defined(instance: &Instance, name: &str) -> bool {
    instance
        .attributes
        .contains_key(&format!("quorate.hook.{name}"))
}

/// Whether UpdateContainerAgent works for the instance.
#[must_use]
pub fn can_update(instance: &Instance) -> bool {
    is_defined(instance, UPDATE)
}

/// Requests a run, and returns false if another one has not ended.
pub fn request(
    cx: &Context<'_>,
    instance: InstanceId,
    name: &str,
    timeout_s: u64,
    changes: &mut Changes,
) -> bool {
    let run = HookRun {
        id: format!("{}-{}", cx.now.0, cx.state.table().revision()),
        name: name.to_owned(),
        timeout_s,
        requested_at: cx.now,
        status: HookStatus::Pending,
    };
    let mut record = match HookRun::of(cx.state, instance) {
        Some(before) if before.data.is_open(cx.now) => return false,
        Some(before) => before.replaced(run),
        None => Record::new(&instance.to_string(), run),
    };
    record.expires_at = Some(cx.now.plus_ms(KEPT_MS));
    changes.put(&record);
    true
}

/// For one heartbeat: the run that the agent is asked for, and the command that records its report.
#[must_use]
pub fn exchange(
    state: &State,
    instance: InstanceId,
    report: Option<HookReport>,
    now: Millis,
) -> (Option<HookRequest>, Option<Command>) {
    let Some(mut run) = HookRun::of(state, instance).filter(|run| run.data.is_open(now)) else {
        return (None, None);
    };
    // An agent that learns of the run late gets only the remaining time. If no time remains, it does not start the hook.
    let timeout_s = run
        .data
        .timeout_s
        .saturating_sub(now.since_ms(run.data.requested_at) / 1000);
    if timeout_s == 0 && run.data.status == HookStatus::Pending && report.is_none() {
        return (None, None);
    }
    let request = HookRequest {
        id: run.data.id.clone(),
        name: run.data.name.clone(),
        timeout_s,
    };
    let cut = |text: &str| text.chars().take(OUTPUT_MAX_CHARS).collect();
    let reported = report
        .filter(|report| report.id == request.id)
        .map(|report| match report {
            HookReport {
                has_ended: false, ..
            } => HookStatus::Running,
            HookReport { error, .. } if error.is_empty() => HookStatus::Succeeded,
            HookReport { error, output, .. } => HookStatus::Failed {
                error: cut(&error),
                output: cut(&output),
            },
        });
    let command = reported
        .filter(|status| *status != run.data.status)
        .map(|status| {
            let mut changes = Changes::default();
            run.data.status = status;
            changes.put(&run);
            changes.into_command()
        });
    (Some(request), command)
}

/// `agentUpdateStatus`, and the reason of a failure.
pub(crate) fn update_status(
    state: &State,
    instance: InstanceId,
) -> Option<(&'static str, Option<String>)> {
    let run = HookRun::of(state, instance).filter(|run| run.data.name == UPDATE)?;
    Some(match run.data.status(state.now()) {
        HookStatus::Pending => ("PENDING", None),
        HookStatus::Running => ("UPDATING", None),
        HookStatus::Succeeded => ("UPDATED", None),
        // Every viewer can read this reason, and the output of a root command may have passwords.
        HookStatus::Failed { error, .. } => (
            "FAILED",
            Some(format!(
                "The update hook failed: {error}. Its output is in hook/output in the agent's data directory."
            )),
        ),
    })
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UpdateRequest {
    cluster: Option<String>,
    container_instance: String,
}

/// UpdateContainerAgent. As in ECS, tasks keep running.
pub fn update_agent(
    cx: &Context<'_>,
    asked: UpdateRequest,
    changes: &mut Changes,
) -> Result<Value, Exception> {
    let cluster = clusters::existing(cx, asked.cluster.as_deref())?;
    let instance = instances::named(cx, cluster, &asked.container_instance)?;
    if instance.status == InstanceStatus::Inactive || !can_update(instance) {
        return Err(Exception::client(format!(
            "Container instance {} is deregistered or has no update hook. Set hooks.{UPDATE} in its agent's settings and restart the agent.",
            instance.id
        )));
    }
    if !request(cx, instance.id, UPDATE, UPDATE_TIMEOUT_S, changes) {
        return Err(Exception::new(
            Kind::UpdateInProgress,
            "An update or another hook is already in progress on the container instance.",
        ));
    }
    let mut shown = quorate_services_base::records::object(&InstanceJson::of(
        cx.state,
        cx.arn_scope,
        instance,
        Include::default(),
    ));
    shown.remove("statusReason");
    shown.insert("agentUpdateStatus".to_owned(), "PENDING".into());
    Ok(json!({"containerInstance": shown}))
}
