//! Scales services by their policies and scheduled actions.
//!
//! The target's row and the service's desired count change in one atomic command, so a new leader neither repeats a step nor forgets a cooldown.

mod activities;
mod decide;
mod signals;

use std::collections::BTreeMap;

use quorate_core::command::ServiceUpdate;
use quorate_core::documents::Document;
use quorate_core::state::{DesiredStatus, Rollout, Service, TaskStatus};
use quorate_core::{Command, IdGenerator, Millis, State};
use quorate_proto::monitoring::{NodeReply, SeriesRange};
use quorate_resources::cloudwatch::Alarm;

use self::decide::{Decision, Situation, decide};
use self::signals::Signal;
use quorate_bugs::{Bug, is_seeded};
use quorate_services::Context;
use quorate_services::autoscaling::targets::{ScalableTargetRow, service_of, tasks_max};
use quorate_services::cloudwatch::metric::Samples;
use quorate_services::records::{Changes, Record};

use crate::turns::{self, Turns};
use crate::{ClockTrust, Controller, ControllerStep, Observations, Query, Wake};

const EVERY_MS: u64 = 3000;

/// The controller for Application Auto Scaling.
#[derive(Default)]
pub struct Autoscaling {
    evaluation: Option<Evaluation>,
    turns: Turns,
    /// Used only by a seeded bug, which tests enable.
    has_run: bool,
}

impl Controller for Autoscaling {
    const NAME: &'static str = "autoscaling";
    const CLOCK: ClockTrust = ClockTrust::Full;
    const GATHER_MS: u64 = 1000;
    const EVALUATES_EXPRESSIONS: bool = true;

    fn query(&mut self, cx: &Context<'_>, _: u64) -> Query {
        self.evaluation = Evaluation::of(cx.state, cx.now, cx.wall);
        if let Some(evaluation) = &mut self.evaluation {
            self.turns.select(&mut evaluation.targets, |(_, signals)| {
                turns::samples(signals.iter().flat_map(|it| &it.ranges))
            });
        }
        Query {
            series: self
                .evaluation
                .iter()
                .flat_map(Evaluation::ranges)
                .collect(),
            ..Query::default()
        }
    }

    fn reconcile(
        &mut self,
        cx: &Context<'_>,
        observed: Observations,
        _: &mut IdGenerator,
    ) -> ControllerStep {
        let Some(mut evaluation) = self.evaluation.take() else {
            return ControllerStep::waiting_for(Wake::Table);
        };
        if is_seeded(Bug::ScalingRepeated) && !std::mem::replace(&mut self.has_run, true) {
            evaluation
                .targets
                .iter_mut()
                .for_each(|(target, _)| target.data.memory.scaled.clear());
        }
        ControllerStep::periodic(evaluation.decide(cx.state, observed.series), EVERY_MS)
    }
}

/// All scalable targets of one state, each with the policies that may act.
pub struct Evaluation {
    targets: Vec<(Record<ScalableTargetRow>, Vec<Signal>)>,
    now: Millis,
    wall: Millis,
}

impl Evaluation {
    /// `None` if there is no target. Metrics have the cluster's time `now`, and scheduled actions follow `wall`.
    #[must_use]
    pub fn of(state: &State, now: Millis, wall: Millis) -> Option<Self> {
        let targets: Vec<Record<ScalableTargetRow>> = Record::list(state, "").collect();
        targets.first()?;
        let has_steps = targets
            .iter()
            .flat_map(|target| target.data.policies.values())
            .any(|policy| policy.steps.is_some());
        let alarms: Vec<Record<Alarm>> =
            Record::list(state, "").take_while(|_| has_steps).collect();
        let mut invoking: BTreeMap<&String, Vec<&Alarm>> = BTreeMap::new();
        for Record { data: alarm, .. } in &alarms {
            for arn in alarm.current_actions() {
                invoking.entry(arn).or_default().push(alarm);
            }
        }
        let with_signals = targets.into_iter().map(|target| {
            let revision = service_of(state, target.id())
                .and_then(Service::primary)
                .and_then(|one| state.revision(one.id));
            let balanced = revision.map_or(&[][..], |one| &one.spec.balancing.targets);
            let signals = target.data.policies.values().flat_map(|policy| {
                let alarms = invoking.get(&policy.arn).into_iter().flatten();
                alarms
                    .filter_map(|alarm| Signal::step(policy, alarm, now))
                    .chain(Signal::tracking(policy, balanced, now))
            });
            let signals = signals.collect();
            (target, signals)
        });
        Some(Self {
            targets: with_signals.collect(),
            now,
            wall,
        })
    }

    /// The samples to read.
    #[must_use]
    pub fn ranges(&self) -> Vec<SeriesRange> {
        self.targets
            .iter()
            .flat_map(|(_, signals)| signals)
            .flat_map(|signal| signal.ranges.clone())
            .collect()
    }

    /// Returns the scaling commands. `state` must be the state passed to [`Self::of`], and `replies` must answer [`Self::ranges`].
    #[must_use]
    pub fn decide(self, state: &State, replies: Vec<NodeReply>) -> Vec<Command> {
        let mut samples = Samples::merge(replies, self.ranges().len()).into_iter();
        let each = self.targets.into_iter().filter_map(|(target, signals)| {
            let signals: Vec<_> = signals
                .into_iter()
                .map(|signal| (samples.by_ref().take(signal.ranges.len()).collect(), signal))
                .collect();
            scale(state, target, &signals, (self.now, self.wall))
        });
        each.collect()
    }
}

fn scale(
    state: &State,
    mut target: Record<ScalableTargetRow>,
    signals: &[(Vec<Samples>, Signal)],
    (now, wall): (Millis, Millis),
) -> Option<Command> {
    let mut changes = Changes::default();
    // As in AWS, a target is deleted with its service.
    let Some(service) = service_of(state, target.id()) else {
        changes.delete(&target);
        return Some(Command::Atomic(vec![changes.into_command()]));
    };
    // A service can become stateful after its target was registered. A scale-in could then stop a quorum of its replicas.
    if state.stateful_definition(service).is_some() {
        activities::add_stateful_refusal(state, &mut target, now, &mut changes)?;
        changes.put(&target);
        return Some(Command::Atomic(vec![changes.into_command()]));
    }
    let running = state.live_tasks_of(&service.key).filter(|task| {
        task.last == TaskStatus::Running
            && task.desired == DesiredStatus::Running
            && task.lost_at.is_none()
    });
    let starts: Vec<Millis> = running.filter_map(|task| task.started_at).collect();
    let (desired, memory) = (service.spec.desired_count, target.data.memory.clone());
    let was_overridden = target.data.memory.observe(desired, now);
    let mut has_changed = apply_due_actions(&mut target.data, wall);
    let had_new_bounds = target.data.bounds_changed_by.is_some();
    let decision = decision(state, &mut target.data, service, &starts, signals, now);
    has_changed |= had_new_bounds && target.data.bounds_changed_by.is_none();
    let update = decision
        .as_ref()
        .filter(|decision| decision.desired != desired)
        .map(|decision| set_desired(service, decision.desired));
    let is_fulfilled = !was_overridden && starts.len() as u64 == desired;
    if is_fulfilled || was_overridden || update.is_some() {
        has_changed |= activities::close(state, &mut target, is_fulfilled, now, &mut changes);
    }
    if let Some(decision) = &decision {
        activities::add(&mut target, desired, decision, now, &mut changes);
    }
    changes.put(&target);
    (has_changed || target.data.memory != memory)
        .then(|| Command::Atomic([changes.into_command()].into_iter().chain(update).collect()))
}

/// Whether a rollout is in progress, or the service still has several deployments and its primary deployment has not failed.
fn is_deploying(service: &Service) -> bool {
    let is_rolling_out = service
        .deployments
        .iter()
        .any(|one| one.set.is_none() && one.rollout == Rollout::InProgress);
    let has_primary_failed = service
        .primary()
        .is_some_and(|primary| primary.rollout == Rollout::Failed);
    is_rolling_out || (service.deployments.len() > 1 && !has_primary_failed)
}

/// Moves the desired count into bounds that have changed, or else asks the policies. `starts` are the times at which the service's
/// running tasks started.
fn decision(
    state: &State,
    target: &mut ScalableTargetRow,
    service: &Service,
    starts: &[Millis],
    signals: &[(Vec<Samples>, Signal)],
    now: Millis,
) -> Option<Decision> {
    let desired = service.spec.desired_count;
    let (min, max) = target.bounds();
    let min = min.min(tasks_max(state, service));
    let max = max.min(tasks_max(state, service));
    let is_deploying = is_deploying(service);
    // A service is not scaled in during a deployment, so a maximum below the desired count stays pending until the deployment ends.
    let is_scale_in_deferred = is_deploying && desired > max;
    let bounds_changed_by = if is_scale_in_deferred {
        None
    } else {
        target.bounds_changed_by.take()
    };
    if let Some(by) = bounds_changed_by
        && !(min..=max).contains(&desired)
    {
        let desired = desired.clamp(min, max);
        target.memory.observe(desired, now);
        return Some(Decision {
            desired,
            cause: format!("{by} set the minimum capacity to {min} and the maximum to {max}"),
        });
    }
    let situation = Situation {
        now,
        desired,
        running: starts.len() as u64,
        min,
        max,
        may_scale_in: !is_deploying
            && !target.settings.suspended_state.dynamic_scaling_in_suspended,
        may_scale_out: !target
            .settings
            .suspended_state
            .dynamic_scaling_out_suspended,
    };
    let tasks_since = |time: Millis| starts.iter().filter(|start| **start <= time).count() as u64;
    let tracking: Vec<_> = signals
        .iter()
        .filter_map(|(samples, signal)| signal.as_tracking(samples, tasks_since))
        .collect();
    let steps: Vec<_> = signals
        .iter()
        .filter_map(|(samples, signal)| signal.as_triggered(samples))
        .collect();
    decide(&situation, &tracking, &steps, &mut target.memory)
}

/// Builds the command that sets the desired count. The command is rejected if the service is updated first.
fn set_desired(service: &Service, desired: u64) -> Command {
    let (mut document, mut spec) = (service.document.object(), service.spec.clone());
    document.insert("desiredCount".to_owned(), desired.into());
    spec.desired_count = desired;
    Command::UpdateService(Box::new(ServiceUpdate {
        key: service.key.clone(),
        seen_updates: service.updates,
        document: Document::new(&document),
        spec,
        deploy: None,
    }))
}

/// Sets the bounds of the actions that are due, in the order of their times. Returns whether any was due.
fn apply_due_actions(target: &mut ScalableTargetRow, now: Millis) -> bool {
    let actions = target.actions.iter_mut();
    let mut due: Vec<_> = actions
        .filter_map(|(name, action)| {
            Some((
                action.timer.take(name, now)?.last,
                name,
                action.settings.bounds,
            ))
        })
        .collect();
    due.sort_by_key(|(at, ..)| *at);
    let settings = &mut target.settings;
    for (_, name, bounds) in due
        .iter()
        .filter(|_| !settings.suspended_state.scheduled_scaling_suspended)
    {
        // If the action sets only one bound, move the other bound as needed to keep min <= max.
        let (min, max) = (
            bounds.min_capacity.map(i64::unsigned_abs),
            bounds.max_capacity.map(i64::unsigned_abs),
        );
        settings.min_capacity = min.unwrap_or(settings.min_capacity.min(max.unwrap_or(u64::MAX)));
        settings.max_capacity = max.unwrap_or(settings.max_capacity.max(min.unwrap_or(0)));
        target.bounds_changed_by = Some(format!("scheduled action {name}"));
    }
    !due.is_empty()
}
