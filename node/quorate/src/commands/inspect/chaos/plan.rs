//! Decides which faults a test injects, into which tasks, and for how long.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use clap::ValueEnum;
use quorate_operations::fis;
use quorate_presentation::short_task;
use quorate_resources::fault::{CAPABILITY, NETEM_CAPABILITY};

use super::subject::{Replica, Subject};
use super::verdict::Thresholds;

/// A freeze or an isolation outlasts `--max-recovery` by this time, so that the fault's end cannot pass for a recovery.
const OVERRUN_S: u64 = 10;
const DEGRADE_S: u64 = 15;
const DELAY_MS: u32 = 100;
const LOSS_PERCENT: u32 = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum FaultKind {
    /// Stop one task.
    Stop,
    /// Freeze one task.
    Freeze,
    /// Delay or drop packets of all tasks.
    Degrade,
    /// Cut off the service's tasks on one machine.
    Isolate,
}

impl FaultKind {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Stop => "stop",
            Self::Freeze => "freeze",
            Self::Degrade => "degrade",
            Self::Isolate => "isolate",
        }
    }
}

/// One fault of the plan. Its tasks are chosen when it starts, because earlier faults replace tasks.
pub(super) struct PlannedFault {
    pub(super) kind: FaultKind,
    pub(super) description: String,
    pub(super) duration: Duration,
    /// Why the fault cannot be injected.
    pub(super) skipped: Option<String>,
    action_id: &'static str,
    parameters: BTreeMap<String, String>,
}

/// Plans the `chosen` faults, or all faults if none is chosen.
pub(super) fn steps(
    chosen: &[FaultKind],
    subject: &Subject,
    thresholds: &Thresholds,
) -> Vec<PlannedFault> {
    let kinds = FaultKind::value_variants().iter();
    kinds
        .filter(|it| chosen.is_empty() || chosen.contains(it))
        .map(|kind| PlannedFault::new(*kind, subject, thresholds))
        .collect()
}

/// The task whose loss hurts most: a replica that passes the route check, or else a task on the machine with the most tasks.
/// Among those it is the oldest task, because a new task may be in the grace period of its health checks.
pub(super) fn victim(subject: &Subject) -> Option<&Replica> {
    subject.replicas.iter().max_by_key(|it| {
        (
            it.is_routed,
            subject.tasks_beside(it),
            Reverse(it.created_at_s),
        )
    })
}

fn lacking<'a>(subject: &'a Subject, attribute: &str) -> Option<&'a Replica> {
    subject
        .replicas
        .iter()
        .find(|it| !it.attributes.contains_key(attribute))
}

fn skip_reason(kind: FaultKind, subject: &Subject) -> Option<String> {
    let is_of_network = matches!(kind, FaultKind::Degrade | FaultKind::Isolate);
    if is_of_network && matches!(&*subject.network_mode, "host" | "none") {
        return Some(format!(
            "tasks in the network mode {} have no network of their own",
            subject.network_mode
        ));
    }
    let replica = lacking(subject, CAPABILITY).filter(|_| kind != FaultKind::Stop)?;
    Some(format!(
        "the agent on {} cannot inject faults, which need Docker, root and nftables",
        replica.machine()
    ))
}

impl PlannedFault {
    fn new(kind: FaultKind, subject: &Subject, thresholds: &Thresholds) -> Self {
        let seconds = match kind {
            FaultKind::Stop => 0,
            FaultKind::Degrade => DEGRADE_S,
            FaultKind::Freeze | FaultKind::Isolate => thresholds.max_recovery.as_secs() + OVERRUN_S,
        };
        let timed = |more: &[(&str, String)]| {
            let duration = [("duration", format!("PT{seconds}S"))];
            BTreeMap::from_iter(
                duration
                    .iter()
                    .chain(more)
                    .map(|(name, value)| ((*name).to_owned(), value.clone())),
            )
        };
        let task = if subject.has_route_check {
            "a replica that passes the route check"
        } else {
            "one task"
        };
        let (action_id, parameters, description) = match kind {
            FaultKind::Stop => ("aws:ecs:stop-task", BTreeMap::new(), format!("Stop {task}")),
            FaultKind::Freeze => (
                "aws:quorate:task-pause",
                timed(&[]),
                format!("Freeze {task} for up to {seconds}s"),
            ),
            FaultKind::Degrade if lacking(subject, NETEM_CAPABILITY).is_some() => (
                "aws:ecs:task-network-packet-loss",
                timed(&[("lossPercent", LOSS_PERCENT.to_string())]),
                format!(
                    "Drop {LOSS_PERCENT}% of all tasks' packets for {seconds}s (a machine lacks netem to delay them)"
                ),
            ),
            FaultKind::Degrade => (
                "aws:ecs:task-network-latency",
                timed(&[("delayMilliseconds", DELAY_MS.to_string())]),
                format!("Delay all tasks' packets by {DELAY_MS}ms for {seconds}s"),
            ),
            FaultKind::Isolate => (
                "aws:quorate:task-network-isolate",
                timed(&[]),
                format!("Cut off the service's tasks on one machine for up to {seconds}s"),
            ),
        };
        Self {
            kind,
            description,
            duration: Duration::from_secs(seconds),
            skipped: skip_reason(kind, subject),
            action_id,
            parameters,
        }
    }

    /// Names the tasks that the fault hits.
    pub(super) fn targets(&self, subject: &Subject, victim: &Replica) -> String {
        match self.kind {
            FaultKind::Stop | FaultKind::Freeze => format!(
                "task {} on {}",
                short_task(&victim.task_arn),
                victim.machine()
            ),
            FaultKind::Degrade => "all tasks".to_owned(),
            FaultKind::Isolate => format!(
                "{} of {} tasks, on {}",
                subject.tasks_beside(victim),
                subject.replicas.len(),
                victim.machine()
            ),
        }
    }

    /// The request of CreateExperimentTemplate.
    pub(super) fn template(
        &self,
        subject: &Subject,
        victim: &Replica,
        role_arn: &str,
    ) -> fis::CreateExperimentTemplate {
        let mut target = fis::CreateExperimentTemplateTargetInput {
            resource_type: "aws:ecs:task".into(),
            selection_mode: "ALL".into(),
            ..Default::default()
        };
        match self.kind {
            FaultKind::Stop | FaultKind::Freeze => {
                target.resource_arns.push(victim.task_arn.clone());
            }
            FaultKind::Degrade | FaultKind::Isolate => {
                target.parameters = [
                    ("cluster".to_owned(), subject.cluster.clone()),
                    ("service".to_owned(), subject.name.clone()),
                ]
                .into();
            }
        }
        if matches!(self.kind, FaultKind::Isolate) {
            target
                .filters
                .push(fis::ExperimentTemplateTargetInputFilter {
                    path: "ContainerInstanceArn".into(),
                    values: vec![victim.instance_arn.clone()],
                });
        }
        let name = self.kind.name();
        let action = fis::CreateExperimentTemplateActionInput {
            action_id: self.action_id.to_owned(),
            parameters: self.parameters.clone(),
            targets: [("Tasks".to_owned(), "tasks".into())].into(),
        };
        fis::CreateExperimentTemplate {
            description: format!("Chaos test of {}: {name}", subject.name),
            role_arn: role_arn.to_owned(),
            stop_conditions: vec![fis::CreateExperimentTemplateStopConditionInput {
                source: "none".into(),
            }],
            targets: [("tasks".to_owned(), target)].into(),
            actions: BTreeMap::from([(name.to_owned(), action)]),
            ..Default::default()
        }
    }
}
