//! Takes an experiment's actions from their start to their end. Each pass is one atomic command that is conditional on the
//! experiment's row, so a new leader repeats no action.

use std::collections::BTreeSet;

use quorate_aws::arn;
use quorate_core::ids::{InstanceId, ServiceKey};
use quorate_core::state::{DesiredStatus, InstanceStatus, StopCode, Task};
use quorate_core::{Command, Millis, State};
use quorate_resources::cloudwatch::{Alarm, AlarmState};
use quorate_resources::fault::{Fault, LEASE_MS};
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record};
use quorate_services_base::request::derived_id;
use quorate_services_base::shared_rows::account_aliases::AccountAliases;
use quorate_services_ecs::fleet::roll::{Roll, RollMember, RollPhase};

use super::actions::{self, Effect};
use super::arn_of;
use super::injections::Injection;
use super::rows::{
    self, Action, Control, Experiment, ExperimentStatus, Progress, Selected, Template,
};
use super::targets::{Role, check_fault, is_running};

/// How long an agent may take to report the start of a fault. It covers the heartbeat interval of a metered line.
const START_MAX_MS: u64 = 90_000;
/// How late an agent may report the end of a fault. Without a node, the fault's lease has expired by then.
const END_MAX_MS: u64 = LEASE_MS + 10_000;

/// An action's new status and its reason.
type Outcome = (ExperimentStatus, String);

/// One use of an experiment's role, for the audit log.
pub struct Audited {
    pub role: String,
    pub action: &'static str,
    /// The ARNs of the experiment and of the resource.
    pub resources: [String; 2],
    pub denial: Option<String>,
}

/// Why a stop condition is met. A missing alarm counts, because the experiment would otherwise run unguarded.
pub(super) fn stop_condition(cx: &Context<'_>, template: &Template) -> Option<String> {
    template.stop_conditions.iter().find_map(|condition| {
        let name = condition.alarm()?;
        let own_arn = arn::regional(cx.arn_scope, "cloudwatch", &format!("alarm:{name}"));
        let aliases = AccountAliases::of(cx.state, cx.arn_scope);
        if aliases.resolve(&condition.value) != own_arn {
            return Some(format!(
                "the alarm {} does not exist. In this cluster, its ARN would be {own_arn}",
                condition.value
            ));
        }
        match cx.state.table().read::<Alarm>(name) {
            None => Some(format!("the alarm {name} does not exist")),
            Some(alarm) => (alarm.status.state_value == AlarmState::Alarm)
                .then(|| format!("the alarm {name} is in the state ALARM")),
        }
    })
}

/// The experiment's next command, if any. `has_timeouts` is false while agents may still be reconnecting after an election.
#[must_use]
pub fn advance(
    cx: &Context<'_>,
    record: Record<Experiment>,
    has_timeouts: bool,
) -> Option<(Command, Vec<Audited>)> {
    let mut pass = Pass {
        cx,
        id: record.id(),
        has_timeouts,
        experiment: record.data.clone(),
        changes: Changes::default(),
        commands: Vec::new(),
        audited: Vec::new(),
    };
    if let Some(why) = stop_condition(cx, &record.data.template) {
        pass.halt(&format!("Experiment halted by stop condition: {why}."));
    }
    // Running actions come first, so that nothing starts in the pass that finds a failure.
    let mut all = Vec::from_iter(
        record
            .data
            .template
            .actions
            .iter()
            .zip(record.data.actions.values()),
    );
    all.sort_by_key(|(_, progress)| progress.status == ExperimentStatus::Pending);
    for ((name, action), progress) in all.into_iter().filter(|it| it.1.ended_at().is_none()) {
        pass.step(name, action, progress, record.data.resources_of(action));
    }
    pass.finish();
    let Pass {
        experiment,
        mut changes,
        mut commands,
        audited,
        ..
    } = pass;
    (experiment != record.data).then(|| {
        changes.put(&record.replaced(experiment));
        commands.insert(0, changes.into_command());
        (Command::Atomic(commands), audited)
    })
}

struct Pass<'a> {
    cx: &'a Context<'a>,
    id: &'a str,
    has_timeouts: bool,
    experiment: Experiment,
    changes: Changes,
    commands: Vec<Command>,
    audited: Vec<Audited>,
}

impl Pass<'_> {
    fn is_stopping(&self) -> bool {
        self.experiment.progress.status == ExperimentStatus::Stopping
    }

    fn halt(&mut self, reason: &str) {
        if !self.is_stopping() {
            self.experiment
                .progress
                .enter(ExperimentStatus::Stopping, reason, self.cx.now);
        }
    }

    fn step(&mut self, name: &str, action: &Action, progress: &Progress, resources: &[Selected]) {
        let outcome = actions::parse(action).and_then(|(effect, duration_ms)| {
            match (progress.status, effect) {
                (ExperimentStatus::Pending, _) if self.is_stopping() => Ok(Some((
                    ExperimentStatus::Cancelled,
                    "The experiment ended first.".to_owned(),
                ))),
                (ExperimentStatus::Pending, _) if !self.is_due(action) => Ok(None),
                (ExperimentStatus::Pending, _)
                    if resources.is_empty() && !action.targets.is_empty() =>
                {
                    Ok(Some((
                        ExperimentStatus::Skipped,
                        "Its target matches nothing.".to_owned(),
                    )))
                }
                (ExperimentStatus::Pending, effect) => {
                    self.begin(name, &effect, duration_ms, resources).map(Some)
                }
                (_, Effect::Inject(fault)) => {
                    Ok(self.follow_faults(name, &fault, duration_ms, progress))
                }
                (_, effect) => {
                    Ok(self.follow(name, &effect, progress.since, duration_ms, resources))
                }
            }
        });
        let Some((status, reason)) =
            outcome.unwrap_or_else(|why| Some((ExperimentStatus::Failed, why)))
        else {
            return;
        };
        let mut next = progress.clone();
        next.enter(status, &reason, self.cx.now);
        if status == ExperimentStatus::Failed {
            self.halt(&format!("The action {name} has failed. {reason}"));
        }
        match (
            progress.status == ExperimentStatus::Pending,
            next.ended_at(),
        ) {
            (true, None) => {
                self.announce(name, resources, &format!("has begun {}.", action.action_id));
            }
            (false, Some(_)) => self.announce(
                name,
                resources,
                &format!("has ended {}. {}", action.action_id, next.reason),
            ),
            _ => {}
        }
        self.experiment.actions.insert(name.to_owned(), next);
    }

    /// Whether the action's predecessors have ended. An action waits for the next pass if this pass changes tasks or instances.
    fn is_due(&self, action: &Action) -> bool {
        let has_ended = |name| {
            self.experiment
                .actions
                .get(name)
                .is_some_and(|it: &Progress| it.ended_at().is_some())
        };
        action.start_after.iter().all(has_ended)
            && self
                .commands
                .iter()
                .all(|it| matches!(it, Command::EmitServiceEvent { .. }))
    }

    /// Adds an event to each service that the action affects.
    fn announce(&mut self, name: &str, resources: &[Selected], text: &str) {
        /// Bounds the command of a drain in a large cluster.
        const SERVICES_MAX: usize = 200;
        let drained = self.experiment.drained.get(name).into_iter().flatten();
        let evicted = drained
            .flat_map(|it| self.cx.state.live_tasks_on(it))
            .filter_map(Task::service_key);
        let keys: BTreeSet<ServiceKey> = resources
            .iter()
            .filter_map(|it| it.service.clone())
            .chain(evicted)
            .collect();
        for key in keys.into_iter().take(SERVICES_MAX) {
            let message = format!("(service {}) (experiment {}) {text}", key.name, self.id);
            self.commands
                .push(Command::EmitServiceEvent { key, message });
        }
    }

    /// Starts an action. The role is checked again, because its policies may have changed since the experiment began.
    fn begin(
        &mut self,
        name: &str,
        effect: &Effect,
        duration_ms: u64,
        resources: &[Selected],
    ) -> Result<Outcome, String> {
        let cx = self.cx;
        let role_arn = &self.experiment.template.role_arn;
        let role = Role::assume(cx, role_arn, self.id)?;
        let decisions = role.authorize(effect, resources);
        let denial = decisions.iter().find_map(|it| it.1.clone());
        self.audited.extend(
            decisions
                .into_iter()
                .filter(|it| it.1.is_some() == denial.is_some())
                .map(|(arn, denial)| Audited {
                    role: role_arn.clone(),
                    action: effect.permission(),
                    resources: [arn_of::<Experiment>(cx, self.id), arn],
                    denial,
                }),
        );
        denial.map_or(Ok(()), Err)?;
        let tasks = Vec::from_iter(
            resources
                .iter()
                .filter_map(|it| cx.state.task(&it.task?))
                .filter(|it| is_running(it)),
        );
        match effect {
            Effect::Wait => {}
            Effect::Drain { percent } => {
                let instances = Vec::from_iter(
                    role.instances_to_drain(resources, *percent)
                        .iter()
                        .map(|it| it.id),
                );
                self.begin_drain(name, instances)?;
            }
            _ if tasks.is_empty() => {
                return Err(
                    "All tasks of its target have stopped since the experiment began.".to_owned(),
                );
            }
            Effect::StopTask => self
                .commands
                .extend(tasks.iter().map(|it| Command::StopTask {
                    task: it.id,
                    code: StopCode::UserInitiated,
                    reason: stop_reason(self.id),
                })),
            Effect::Inject(fault) => {
                tasks
                    .iter()
                    .try_for_each(|it| check_fault(cx.state, fault, it))?;
                tasks
                    .iter()
                    .for_each(|it| self.inject(name, fault, duration_ms, it));
                return Ok((
                    ExperimentStatus::Initiating,
                    "Waiting for the agents.".to_owned(),
                ));
            }
        }
        Ok((ExperimentStatus::Running, "Action is running.".to_owned()))
    }

    fn begin_drain(&mut self, name: &str, instances: Vec<InstanceId>) -> Result<(), String> {
        if instances.is_empty() {
            return Err("The cluster has no active instance.".to_owned());
        }
        let experiment = &mut self.experiment;
        experiment
            .left_to_operator
            .retain(|it| !instances.contains(it));
        experiment
            .drained
            .insert(name.to_owned(), instances.clone());
        let count = count_service_tasks(self.cx.state, &instances, self.cx.now);
        experiment.tasks_before_drain.insert(name.to_owned(), count);
        self.commands.push(Command::SetDraining {
            instances,
            is_draining: true,
        });
        Ok(())
    }

    fn inject(&mut self, name: &str, fault: &Fault, duration_ms: u64, task: &Task) {
        let id = format!(
            "{}/{}",
            task.instance,
            derived_id("fault", format!("{} {} {name}", self.id, task.id))
        );
        let injection = Injection {
            experiment: self.id.to_owned(),
            action: name.to_owned(),
            task: task.id,
            instance: task.instance,
            fault: fault.clone(),
            duration_ms,
            is_started: false,
            is_cancelled: false,
            result: None,
        };
        self.changes.put(&Record::new(&id, injection));
    }

    /// Ends an action that needs no agent, once it is done or the experiment is stopping.
    fn follow(
        &mut self,
        name: &str,
        effect: &Effect,
        began_at: Millis,
        duration_ms: u64,
        resources: &[Selected],
    ) -> Option<Outcome> {
        let state = self.cx.state;
        let tasks = resources.iter().filter_map(|it| state.task(&it.task?));
        let stopped = Vec::from_iter(tasks.filter(|it| it.stopped_reason == stop_reason(self.id)));
        let ends_at = began_at.plus_ms(duration_ms);
        let is_done = ends_at <= self.cx.now && stopped.iter().all(|it| !it.holds_resources());
        if !is_done && !self.is_stopping() {
            return None;
        }
        let proof = match (effect, self.experiment.drained.remove(name)) {
            (_, Some(instances)) => {
                let before = self.experiment.tasks_before_drain.remove(name).unwrap_or(0);
                let count = before.saturating_sub(count_service_tasks(state, &instances, began_at));
                let left = &self.experiment.left_to_operator;
                let owned =
                    Vec::from_iter(instances.iter().copied().filter(|it| !left.contains(it)));
                self.activate(&owned, began_at);
                let proof = format!(
                    "Instances drained: {}. Tasks that left: {count}.",
                    instances.len()
                );
                if is_done && count == 0 {
                    return Some((
                        ExperimentStatus::Failed,
                        format!(
                            "The drain had no effect. {proof} Check that the instances have tasks of a service, and that other instances have room for them."
                        ),
                    ));
                }
                proof
            }
            (Effect::StopTask, _) => format!("Tasks stopped: {}.", stopped.len()),
            _ => "The wait has ended.".to_owned(),
        };
        Some((
            if is_done {
                ExperimentStatus::Completed
            } else {
                ExperimentStatus::Stopped
            },
            proof,
        ))
    }

    /// Ends a drain. If a roll has taken an instance meanwhile, the roll activates it after its hook.
    fn activate(&mut self, drained: &[InstanceId], began_at: Millis) {
        let is_taken =
            |it: &RollMember| drained.contains(&it.instance) && is_held_by_roll(it, began_at);
        let mut instances = drained.to_vec();
        for mut roll in Record::<Roll>::list(self.cx.state, "")
            .filter(|it| it.data.members.iter().any(is_taken))
        {
            for member in roll.data.members.iter_mut().filter(|it| is_taken(it)) {
                member.was_active = true;
                instances.retain(|it| *it != member.instance);
            }
            self.changes.put(&roll);
        }
        self.commands.extend(activation(self.cx.state, instances));
    }

    /// The fault's result. An agent that has been silent for too long counts as an error.
    fn result_of(&self, injection: &Injection, deadline: Millis) -> Option<Result<u64, String>> {
        let now = self.cx.now;
        let is_absent = self
            .cx
            .state
            .instance(&injection.instance)
            .is_none_or(|it| !it.connected && now.since_ms(it.connection_changed_at) > END_MAX_MS);
        let silence = (self.has_timeouts && (is_absent || deadline < now))
            .then(|| Err("its agent has not reported in time".to_owned()));
        let result = injection.result.clone().or(silence)?;
        Some(
            result
                .map_err(|why| format!("Task {}: {}.", injection.task, why.trim_end_matches('.'))),
        )
    }

    fn follow_faults(
        &mut self,
        name: &str,
        fault: &Fault,
        duration_ms: u64,
        progress: &Progress,
    ) -> Option<Outcome> {
        let all = Record::<Injection>::list(self.cx.state, "");
        let mut rows = Vec::from_iter(
            all.filter(|it| it.data.experiment == self.id && it.data.action == name),
        );
        let result = |row: &Record<Injection>| {
            let limit_ms = match progress.status {
                ExperimentStatus::Stopping => END_MAX_MS,
                ExperimentStatus::Running => duration_ms + END_MAX_MS,
                _ if row.data.is_started => START_MAX_MS + duration_ms + END_MAX_MS,
                _ => START_MAX_MS,
            };
            self.result_of(&row.data, progress.since.plus_ms(limit_ms))
        };
        let results = Vec::from_iter(rows.iter().filter_map(result));
        let have_ended = results.len() == rows.len();
        let effect = results
            .into_iter()
            .try_fold(0, |sum: u64, it| it.map(|it| sum.saturating_add(it)));
        if have_ended {
            rows.iter().for_each(|it| self.changes.delete(it));
            let scope = if rows.len() > 1 {
                " This is the sum over all tasks."
            } else {
                ""
            };
            let proof = |count| format!("{}: {count}.{scope}", fault.effect_unit());
            return Some(match effect {
                Err(why) => (ExperimentStatus::Failed, why),
                Ok(count) if progress.status == ExperimentStatus::Stopping => {
                    (ExperimentStatus::Stopped, proof(count))
                }
                Ok(0) => (
                    ExperimentStatus::Failed,
                    format!("The fault had no effect. {}", proof(0)),
                ),
                Ok(count) => (ExperimentStatus::Completed, proof(count)),
            });
        }
        if let Err(why) = effect {
            self.halt(&format!("The action {name} has failed. {why}"));
        }
        if self.is_stopping() && progress.status != ExperimentStatus::Stopping {
            for row in &mut rows {
                row.data.is_cancelled = true;
                self.changes.put(row);
            }
            return Some((
                ExperimentStatus::Stopping,
                "Waiting for the agents.".to_owned(),
            ));
        }
        let is_in_effect = progress.status == ExperimentStatus::Initiating
            && rows.iter().all(|it| it.data.is_started);
        is_in_effect.then(|| (ExperimentStatus::Running, "Action is running.".to_owned()))
    }

    /// Ends the experiment once all of its actions have ended.
    fn finish(&mut self) {
        let actions = || self.experiment.actions.values();
        if actions().any(|it| it.ended_at().is_none()) {
            return;
        }
        let mut reason = self.experiment.progress.reason.clone();
        let failed = actions().find(|it| it.status == ExperimentStatus::Failed);
        if let Some(action) = failed.filter(|it| !reason.contains(&it.reason)) {
            reason = format!("{reason} An action has failed. {}", action.reason);
        }
        let (status, reason) = match self.is_stopping() {
            _ if failed.is_some() => (ExperimentStatus::Failed, reason.as_str()),
            true => (ExperimentStatus::Stopped, reason.as_str()),
            false => (ExperimentStatus::Completed, "Experiment completed."),
        };
        self.experiment.progress.enter(status, reason, self.cx.now);
        let mut control = Control::of(self.cx.state);
        control.data.running.remove(self.id);
        self.changes.put(&control);
    }
}

/// Whether a roll decides when a drained instance becomes active. An instance on which a roll failed during the drain may be broken,
/// so it stays drained. A failure from before the drain does not count, because the instance was active when the drain began.
fn is_held_by_roll(member: &RollMember, drain_began_at: Millis) -> bool {
    match member.phase {
        RollPhase::MovingVolumes
        | RollPhase::Draining
        | RollPhase::RunningHook
        | RollPhase::Returning => true,
        RollPhase::Restoring => false,
        // `since` is the start of the phase that failed.
        RollPhase::Failed => drain_began_at <= member.since,
    }
}

/// Counts the tasks of services on the instances that existed at `created_by` and have not been asked to stop.
fn count_service_tasks(state: &State, instances: &[InstanceId], created_by: Millis) -> usize {
    instances
        .iter()
        .flat_map(|it| state.live_tasks_on(it))
        .filter(|it| {
            it.service.is_some()
                && it.desired == DesiredStatus::Running
                && it.created_at <= created_by
        })
        .count()
}

fn stop_reason(experiment: &str) -> String {
    format!("Task stopped by the experiment {experiment}")
}

/// The command that activates those of the instances that are still draining.
fn activation(state: &State, mut instances: Vec<InstanceId>) -> Option<Command> {
    instances.retain(|id| {
        state
            .instance(id)
            .is_some_and(|it| it.status == InstanceStatus::Draining)
    });
    (!instances.is_empty()).then_some(Command::SetDraining {
        instances,
        is_draining: false,
    })
}

/// Ends the experiments that were running when a restored backup was made, so that none of their faults is injected again.
pub(crate) fn end_after_restore(state: &State, now: Millis) -> Vec<Command> {
    let mut commands = Vec::new();
    for mut record in rows::running(state) {
        let mut changes = Changes::default();
        record.data.end_all(
            ExperimentStatus::Stopped,
            ExperimentStatus::Stopped,
            "The control plane was restored.",
            now,
        );
        commands.extend(activation(
            state,
            std::mem::take(&mut record.data.drained)
                .into_values()
                .flatten()
                .filter(|it| !record.data.left_to_operator.contains(it))
                .collect(),
        ));
        changes.put(&record);
        commands.push(changes.into_command());
    }
    let mut control = Control::of(state);
    if !std::mem::take(&mut control.data.running).is_empty() {
        let mut changes = Changes::default();
        Record::<Injection>::list(state, "").for_each(|it| changes.delete(&it));
        changes.put(&control);
        commands.push(changes.into_command());
    }
    commands
}
