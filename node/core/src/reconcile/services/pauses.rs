//! Decides when a deployment pauses at a lifecycle hook, and when the pause times out.

use super::plan::Plan;
use super::view::ServiceView;
use crate::command::Transition;
use crate::documents::Stage;
use crate::state::{Deployment, Pause, PauseStatus, Rollout, Service, ServiceDeployment, State};

/// Stages before the first task of a deployment.
const BEFORE: [Stage; 2] = [Stage::ReconcileService, Stage::PreScaleUp];

/// The stages before PRIMARY's first task. Once a traffic shift is past them, a hook that is added must not take its tasks away.
pub(super) fn before(service: &Service, primary: &Deployment) -> &'static [Stage] {
    let is_past = primary.traffic.is_some_and(|one| one.position > 0)
        || service.completed == Some(primary.id);
    if is_past { &[] } else { &BEFORE }
}

/// The pauses of a stage in its current round.
fn pauses_at<'a>(
    service: &Service,
    record: &'a ServiceDeployment,
    stage: Stage,
) -> impl Iterator<Item = &'a Pause> + Clone + use<'a> {
    let round = service
        .deployment(record.id)
        .map_or(0, |one| one.round_of(stage));
    record
        .pauses
        .iter()
        .filter(move |one| (one.stage, one.round) == (stage, round))
}

/// The first of `stages` at which the deployment must still wait for a hook.
fn gate(service: &Service, record: &ServiceDeployment, stages: &[Stage]) -> Option<Stage> {
    let has_hook = |stage: &Stage| {
        let mut hooks = service.spec.hooks.iter();
        let applies = *stage != Stage::ReconcileService || record.sources.len() > 1;
        applies && hooks.any(|hook| hook.stages.contains(stage))
    };
    let waits = |stage: &Stage| {
        let mut of_stage = pauses_at(service, record, *stage);
        let is_new = of_stage.clone().next().is_none() && has_hook(stage);
        is_new || of_stage.any(|one| one.status == PauseStatus::Awaiting)
    };
    stages.iter().copied().find(waits)
}

/// The deployment that the service's tasks should belong to. This is PRIMARY, or the last completed deployment while a hook
/// blocks PRIMARY's first task.
pub(super) fn lead<'a>(state: &State, service: &'a Service) -> Option<&'a Deployment> {
    let primary = service.primary()?;
    let record = state.service_deployment(primary.id);
    let waits = primary.rollout == Rollout::InProgress
        && record.is_some_and(|record| {
            !record.status.is_final() && gate(service, record, before(service, primary)).is_some()
        });
    if waits {
        let before = service.completed.filter(|id| *id != primary.id)?;
        service.deployment(before)
    } else {
        Some(primary)
    }
}

/// Starts or times out PRIMARY's pauses at `stages`. Returns whether the deployment is paused.
pub(super) fn is_paused(
    service_view: &ServiceView<'_>,
    plan: &mut Plan,
    primary: &Deployment,
    stages: &[Stage],
) -> bool {
    let Some(record) = service_view.state.service_deployment(primary.id) else {
        return false;
    };
    let is_open = primary.rollout == Rollout::InProgress && !record.status.is_final();
    let Some(stage) = gate(service_view.service, record, stages).filter(|_| is_open) else {
        return false;
    };
    let mut awaiting = pauses_at(service_view.service, record, stage);
    if awaiting.clone().next().is_none() {
        let deployment = primary.id;
        plan.turns.push(Transition::Pause { deployment, stage });
        plan.needs_replanning = true;
    } else if awaiting
        .clone()
        .any(|one| one.status == PauseStatus::Awaiting && one.expires_at <= service_view.now)
    {
        plan.turns.push(Transition::TimeOut(primary.id));
        plan.needs_replanning = true;
    } else {
        awaiting
            .by_ref()
            .filter(|one| one.status == PauseStatus::Awaiting)
            .for_each(|one| plan.look_at(Some(one.expires_at)));
    }
    true
}
