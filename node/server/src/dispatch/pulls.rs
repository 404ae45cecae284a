//! Orders an agent to pull the images of a task's successor, and turns its reports into commands. This module does no I/O.

use quorate_core::command::PullReport;
use quorate_core::ids::{DeploymentId, InstanceId, SessionId};
use quorate_core::reconcile::due_pulls;
use quorate_core::state::Task;
use quorate_core::{ArnScope, Command, Millis, State};
use quorate_proto::agent as wire;

use super::assignment;

/// Limits what a failed pull writes to the Raft log.
const ERROR_MAX_CHARS: usize = 500;

/// The tasks whose successor's images the instance has to pull, for deployments and for volume moves.
fn due(
    state: &State,
    instance: InstanceId,
    now: Millis,
) -> impl Iterator<Item = (&Task, DeploymentId)> {
    due_pulls(state, instance, now)
        .into_iter()
        .chain(quorate_services::volumes::pulls::due_on(state, instance))
}

/// The successor of the task `id`, if the instance has an order to pull its images.
pub(super) fn successor(
    state: &State,
    instance: InstanceId,
    id: &str,
    now: Millis,
) -> Option<Task> {
    let (task, deployment) =
        due(state, instance, now).find(|(task, _)| task.id.to_string() == id)?;
    state.successor(task, deployment)
}

pub(super) fn orders(
    state: &State,
    arn_scope: &ArnScope,
    instance: InstanceId,
    now: Millis,
) -> Vec<wire::PullOrder> {
    let order = |(task, deployment): (&Task, DeploymentId)| {
        Some(wire::PullOrder {
            successor: Some(assignment::for_pull(
                state,
                arn_scope,
                &state.successor(task, deployment)?,
            )),
            deployment: deployment.0,
            attempt: task
                .pull_of(deployment, instance)
                .map_or(0, |it| it.attempts),
        })
    };
    due(state, instance, now).filter_map(order).collect()
}

/// The command that records the first report which answers one of `orders`.
pub(super) fn report(
    (instance, session): (InstanceId, SessionId),
    orders: &[wire::PullOrder],
    reports: &[wire::PullReport],
) -> Option<Command> {
    let report = reports.iter().find(|report| {
        orders.iter().any(|order| {
            (order.deployment, order.attempt) == (report.deployment, report.attempt)
                && order
                    .successor
                    .as_ref()
                    .is_some_and(|it| it.task_id == report.task_id)
        })
    })?;
    Some(Command::ReportPull(Box::new(PullReport {
        instance,
        session,
        task: report.task_id.parse().ok()?,
        deployment: DeploymentId(report.deployment),
        attempt: report.attempt,
        error: (!report.error.is_empty())
            .then(|| report.error.chars().take(ERROR_MAX_CHARS).collect()),
    })))
}
