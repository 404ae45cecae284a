//! I22 to I25: invariants for managed machines, instance rolls, autoscaling and alarms. Each also fails if its scenario never exercised it.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::State;
use quorate_core::state::InstanceStatus;
use quorate_resources::autoscaling::Activity;
use quorate_resources::cloudwatch::{Alarm, AlarmState};
use quorate_services::fleet::roll::{self, Roll};
use quorate_services::fleet::scaling::{self, ScaledMachine};
use quorate_services::records::Record;

use super::{Context, Invariant, Seen};
use crate::plan::Scenario;
use crate::workload::controllers::{BUSY_UNTIL_S, COOLDOWN_S};

/// An alarm evaluates periods that ended up to this long ago.
const ALARM_LAG_S: f64 = 60.0;

/// Runs a [`Check`] on each new state, if the plan has the check's scenario.
pub(super) struct ScenarioInvariant<T> {
    applies: bool,
    check: T,
}

pub(super) trait Check: Default + Send {
    const WORLD: Scenario;

    fn step(&mut self, state: &State, context: &Context<'_>) -> Result<(), String>;

    /// Describes any activity that the scenario should have caused by the end and did not.
    fn missing(&self) -> Option<&'static str>;
}

pub(super) fn of<T: Check>(world: Option<Scenario>) -> ScenarioInvariant<T> {
    ScenarioInvariant {
        applies: world == Some(T::WORLD),
        check: T::default(),
    }
}

impl<T: Check> Invariant for ScenarioInvariant<T> {
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>) {
        let fault = match seen {
            Seen::Step(step) if self.applies => self.check.step(&step.after, context).err(),
            Seen::Ended if self.applies => self.check.missing().map(str::to_owned),
            _ => None,
        };
        if let Some(what) = fault {
            context.broken(None, what);
        }
    }
}

/// I22: no machine is destroyed while it runs a container. Holds the machines already checked.
#[derive(Default)]
pub(super) struct Machines(BTreeSet<String>);

impl Check for Machines {
    const WORLD: Scenario = Scenario::Scaling;

    fn step(&mut self, state: &State, context: &Context<'_>) -> Result<(), String> {
        for Record { data: machine, .. } in Record::<ScaledMachine>::list(state, "") {
            let instance = machine.instance.map(|id| id.to_string());
            let mut containers = context.truth.containers();
            if machine.status == scaling::MachineStatus::Destroying
                && self.0.insert(machine.name())
                && let Some((id, _)) = containers.find(|(_, one)| {
                    Some(&one.instance) == instance.as_ref()
                        && one.ended.is_none()
                        && !one.is_removed
                })
            {
                return Err(format!(
                    "machine {} is destroyed while container {id} runs on it",
                    machine.name()
                ));
            }
        }
        Ok(())
    }

    fn missing(&self) -> Option<&'static str> {
        self.0.is_empty().then_some("no machine was destroyed")
    }
}

/// I23: a roll respects its concurrency limit and survives control plane failures.
#[derive(Default)]
pub(super) struct Rolls {
    has_completed: bool,
}

impl Check for Rolls {
    const WORLD: Scenario = Scenario::Rolls;

    fn step(&mut self, state: &State, _: &Context<'_>) -> Result<(), String> {
        let Some(Record { data: roll, .. }) = Record::<Roll>::list(state, "").next() else {
            return Ok(());
        };
        self.has_completed |= roll.status == roll::RollStatus::Completed;
        let out = state
            .instances()
            .filter(|one| one.status == InstanceStatus::Draining)
            .count()
            .max(roll.members.len());
        match roll.status {
            roll::RollStatus::Failed => Err(format!(
                "a roll failed, although only the control plane had faults: {}",
                roll.reason
            )),
            _ if out > roll.at_once => Err(format!(
                "a roll with a limit of {} has taken {out} instances out of service",
                roll.at_once
            )),
            _ => Ok(()),
        }
    }

    fn missing(&self) -> Option<&'static str> {
        (!self.has_completed).then_some("no roll was completed")
    }
}

/// I24: each scaling activity is applied once and respects its cooldown. The scenario's policies add or remove one task at a time.
#[derive(Default)]
pub(super) struct Scaling {
    has_scaled_in: bool,
}

impl Check for Scaling {
    const WORLD: Scenario = Scenario::Scaling;

    fn step(&mut self, state: &State, _: &Context<'_>) -> Result<(), String> {
        let Some(service) = state.services().find(|one| one.key.name.as_str() == "web") else {
            return Ok(());
        };
        let parts = state.table().rows().filter(|row| !row.key.part.is_empty());
        let (mut expected, mut last) = (1, BTreeMap::new());
        for activity in parts
            .filter_map(|row| row.read::<Activity>())
            .filter(|one| one.not_scaled_reasons.is_none())
        {
            let is_out = activity.cause.contains("policy high");
            expected += if is_out { 1 } else { -1 };
            self.has_scaled_in |= !is_out;
            if last
                .insert(is_out, activity.start_time)
                .is_some_and(|before| activity.start_time - before < COOLDOWN_S as f64)
            {
                return Err(format!(
                    "a step was repeated within its cooldown: {}",
                    activity.cause
                ));
            }
        }
        if service.spec.desired_count as i64 != expected {
            return Err(format!(
                "the activities lead to {expected} tasks, and the service wants {}",
                service.spec.desired_count
            ));
        }
        Ok(())
    }

    fn missing(&self) -> Option<&'static str> {
        (!self.has_scaled_in).then_some("the service was not scaled out and in")
    }
}

/// I25: an alarm fires only while its metric breaches. Holds the alarms that have fired.
#[derive(Default)]
pub(super) struct Alarms(BTreeSet<String>);

impl Check for Alarms {
    const WORLD: Scenario = Scenario::Scaling;

    fn step(&mut self, state: &State, _: &Context<'_>) -> Result<(), String> {
        for alarm in Record::<Alarm>::list(state, "")
            .filter(|one| one.data.status.state_value == AlarmState::Alarm)
        {
            let after_s = alarm.data.status.state_transitioned_timestamp - BUSY_UNTIL_S as f64;
            if if alarm.id() == "high" {
                after_s > ALARM_LAG_S
            } else {
                after_s < 0.0
            } {
                return Err(format!(
                    "alarm {} fired while its metric did not breach",
                    alarm.id()
                ));
            }
            self.0.insert(alarm.key.id);
        }
        Ok(())
    }

    fn missing(&self) -> Option<&'static str> {
        (self.0.len() < 2).then_some("an alarm never fired")
    }
}
