//! I22 to I25: what the controllers of machines, rolls, autoscaling and alarms must never do. Each also fails if its world gave it nothing to check.

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::fleet::roll::{self, Roll};
use quorate_api::fleet::scaling::{self, Machine};
use quorate_api::records::Record;
use quorate_core::State;
use quorate_core::state::InstanceStatus;
use quorate_resources::autoscaling::Activity;
use quorate_resources::cloudwatch::{Alarm, AlarmState};

use super::{Promise, Scene, Seen};
use crate::plan::Upkeep;
use crate::workload::upkeep::{BUSY_UNTIL_S, COOLDOWN_S};

/// An alarm looks at periods that ended up to this long ago.
const ALARM_LAG_S: f64 = 60.0;

/// One of these invariants, which sees each new state of the worlds that it applies to.
pub(super) struct Invariant<T> {
    applies: bool,
    check: T,
}

pub(super) trait Check: Default + Send {
    const WORLD: Upkeep;

    fn step(&mut self, state: &State, scene: &Scene<'_>) -> Result<(), String>;

    /// What should have happened by the end, and has not.
    fn missing(&self) -> Option<&'static str>;
}

pub(super) fn of<T: Check>(world: Option<Upkeep>) -> Invariant<T> {
    Invariant {
        applies: world == Some(T::WORLD),
        check: T::default(),
    }
}

impl<T: Check> Promise for Invariant<T> {
    fn see(&mut self, seen: &Seen<'_>, scene: &mut Scene<'_>) {
        let fault = match seen {
            Seen::Step(step) if self.applies => self.check.step(&step.after, scene).err(),
            Seen::Ended if self.applies => self.check.missing().map(str::to_owned),
            _ => None,
        };
        if let Some(what) = fault {
            scene.broken(None, what);
        }
    }
}

/// The machines whose destruction was decided.
#[derive(Default)]
pub(super) struct Machines(BTreeSet<String>);

impl Check for Machines {
    const WORLD: Upkeep = Upkeep::Scaling;

    fn step(&mut self, state: &State, scene: &Scene<'_>) -> Result<(), String> {
        for Record { data: machine, .. } in Record::<Machine>::list(state, "") {
            let instance = machine.instance.map(|id| id.to_string());
            let mut containers = scene.truth.containers();
            if machine.status == scaling::Status::Destroying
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

#[derive(Default)]
pub(super) struct Rolls {
    has_completed: bool,
}

impl Check for Rolls {
    const WORLD: Upkeep = Upkeep::Rolls;

    fn step(&mut self, state: &State, _: &Scene<'_>) -> Result<(), String> {
        let Some(Record { data: roll, .. }) = Record::<Roll>::list(state, "").next() else {
            return Ok(());
        };
        self.has_completed |= roll.status == roll::Status::Completed;
        let out = state
            .instances()
            .filter(|one| one.status == InstanceStatus::Draining)
            .count()
            .max(roll.members.len());
        match roll.status {
            roll::Status::Failed => Err(format!(
                "a roll failed, and only the control plane had: {}",
                roll.reason
            )),
            _ if out > roll.at_once => Err(format!(
                "a roll of {} at once has taken {out} instances",
                roll.at_once
            )),
            _ => Ok(()),
        }
    }

    fn missing(&self) -> Option<&'static str> {
        (!self.has_completed).then_some("no roll was completed")
    }
}

/// The policies add or remove one task at a time.
#[derive(Default)]
pub(super) struct Scaling {
    has_scaled_in: bool,
}

impl Check for Scaling {
    const WORLD: Upkeep = Upkeep::Scaling;

    fn step(&mut self, state: &State, _: &Scene<'_>) -> Result<(), String> {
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

/// The alarms that have been in ALARM.
#[derive(Default)]
pub(super) struct Alarms(BTreeSet<String>);

impl Check for Alarms {
    const WORLD: Upkeep = Upkeep::Scaling;

    fn step(&mut self, state: &State, _: &Scene<'_>) -> Result<(), String> {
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
                    "alarm {} went off while its metric did not breach",
                    alarm.id()
                ));
            }
            self.0.insert(alarm.key.id);
        }
        Ok(())
    }

    fn missing(&self) -> Option<&'static str> {
        (self.0.len() < 2).then_some("an alarm never went off")
    }
}
