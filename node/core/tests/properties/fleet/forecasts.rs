//! Checks forecasts and placement explanations against what happens in the fleet. Time advances in fixed steps, the leader
//! reconciles, and agents follow their assignments.

use std::collections::BTreeMap;

use proptest::prelude::*;
use proptest::test_runner::TestCaseError;
use quorate_core::documents::Scheduling;
use quorate_core::ids::{ClusterName, InstanceId, TaskId};
use quorate_core::state::{DesiredStatus, StopCode, Task};
use quorate_core::{Command, Entry, Forecast, Item, Policy, State, explain, forecast};

use super::{Action, Fleet, key};
use crate::model::Model;

/// The length of a time step.
const STEP_MS: u64 = 500;
/// The run ends after this long without a move. The longest launch backoff is 27 minutes.
const STILL_MS: u64 = 28 * 60 * 1000;

/// A change that is first forecast and then applied.
#[derive(Clone, Debug)]
pub(crate) enum PlannedChange {
    /// Instances are drained.
    Drain(Vec<u128>),
    /// A service is scaled, or deployed with other percentages.
    Want(Action),
    /// Instances are cut off for good.
    Lose(Vec<u128>),
}

/// The number of moves by service, instance and kind (start, stop or loss).
type Moves = BTreeMap<(String, InstanceId, &'static str), u64>;

impl Fleet {
    /// Checks that the forecast of a change matches its actual effect.
    pub(crate) fn check_forecast(
        &mut self,
        planned_change: &PlannedChange,
    ) -> Result<(), TestCaseError> {
        let cluster = ClusterName::default_cluster();
        let change = self.change(planned_change);
        let mut mint = self.model.mint.clone();
        let policy = Policy::default();
        let predicted = forecast(
            &self.model.state,
            &cluster,
            &change,
            &policy,
            self.model.now,
            &mut mint,
        );
        let Ok(predicted) = predicted else {
            let all_done = change
                .into_iter()
                .all(|command| self.model.apply(command).is_ok());
            prop_assert!(!all_done, "only the forecast was rejected: {:?}", predicted);
            return Ok(());
        };
        prop_assert_eq!(predicted.state.check(), []);
        prop_assert!(predicted.is_at_rest, "{} moves", predicted.moves.len());
        let happened = self.run_change(change)?;
        prop_assert_eq!(&happened, &forecast_moves(&predicted));
        self.check_final_counts(&predicted)
    }

    fn change(&mut self, planned_change: &PlannedChange) -> Vec<Command> {
        let id = |number: &u128| InstanceId::from_u128(*number);
        match planned_change {
            PlannedChange::Drain(numbers) => vec![Command::SetDraining {
                instances: numbers.iter().map(id).collect(),
                is_draining: true,
            }],
            PlannedChange::Lose(numbers) => {
                let cut_off = |number| {
                    let instance = self.model.state.instance(&id(number)).unwrap();
                    Command::Disconnect {
                        instance: instance.id,
                        session: instance.session,
                    }
                };
                numbers.iter().map(cut_off).collect()
            }
            PlannedChange::Want(action) => self.wanted(action).into_iter().collect(),
        }
    }

    /// Applies the change, and returns all moves until the fleet is stable.
    fn run_change(&mut self, change: Vec<Command>) -> Result<Moves, TestCaseError> {
        let (mut gone, began_at) = (Vec::new(), self.model.now);
        for command in change {
            if let Command::Disconnect { instance, .. } = &command {
                gone.push(*instance);
                self.model.silent.insert(*instance, self.model.now);
            }
            self.model.must(command);
        }
        let (mut moves, mut moved_at) = (Moves::new(), self.model.now);
        for step in 1_u64.. {
            let before = self.model.state.clone();
            self.lead()?;
            if self.model.now.since_ms(began_at) >= Policy::default().lost_after_ms
                && !gone.is_empty()
            {
                self.give_up(&std::mem::take(&mut gone));
                self.lead()?;
            }
            if note(&before, &self.model.state, &mut moves) {
                moved_at = self.model.now;
            }
            if self.model.now.since_ms(moved_at) > STILL_MS {
                break;
            }
            self.model.now = self.model.now.plus_ms(STEP_MS);
            if step.is_multiple_of(2) {
                self.go_on(u64::MAX);
            }
        }
        Ok(moves)
    }

    /// The operator's part, which a forecast assumes: the scheduler keeps the tasks while most instances are silent.
    fn give_up(&mut self, gone: &[InstanceId]) {
        for &instance in gone {
            if self
                .model
                .state
                .live_tasks_on(&instance)
                .any(|task| task.lost_at.is_none())
            {
                let session = self.model.state.instance(&instance).unwrap().session;
                self.model.must(Command::LoseInstance { instance, session });
            }
        }
    }

    /// Checks that each service has as many tasks as forecast.
    fn check_final_counts(&self, predicted: &Forecast) -> Result<(), TestCaseError> {
        for service in [0, 1].map(key) {
            let runs = |state: &State| state.live_tasks_of(&service).count();
            prop_assert_eq!(runs(&self.model.state), runs(&predicted.state));
        }
        Ok(())
    }
}

fn forecast_moves(predicted: &Forecast) -> Moves {
    let mut moves = Moves::new();
    for one in &predicted.moves {
        let service = one.service.as_ref().map(|key| key.name.to_string());
        let what = (service.unwrap_or_default(), one.instance, one.what.as_str());
        *moves.entry(what).or_default() += 1;
    }
    moves
}

/// Adds the task changes between two states to `moves`. Returns whether there were any.
fn note(before: &State, after: &State, moves: &mut Moves) -> bool {
    let count = moves.values().sum::<u64>();
    let mut add = |task: &Task, what| {
        let service = task.service_key().map(|key| key.name.to_string());
        let moved = (service.unwrap_or_default(), task.instance, what);
        *moves.entry(moved).or_default() += 1;
    };
    let earlier = |id: &TaskId| before.task(id);
    for task in after.tasks() {
        let wanted = |task: &Task| task.desired == DesiredStatus::Running;
        let was_wanted = earlier(&task.id).is_none_or(wanted);
        let was_there = earlier(&task.id).is_none_or(Task::holds_resources);
        if earlier(&task.id).is_none() {
            add(task, "START");
        }
        if was_wanted
            && !wanted(task)
            && task.stop_code == Some(StopCode::ServiceSchedulerInitiated)
        {
            add(task, "STOP");
        }
        let was_lost = earlier(&task.id).is_some_and(|it| it.lost_at.is_some());
        if was_there && !was_lost && is_lost(after, task) {
            add(task, "LOSE");
        }
    }
    moves.values().sum::<u64>() > count
}

/// Whether the task is marked as lost, or has ended while its instance could not report that.
fn is_lost(state: &State, task: &Task) -> bool {
    let instance = state.instance(&task.instance).unwrap();
    task.lost_at.is_some() || !task.holds_resources() && !instance.connected
}

pub(crate) fn planned_change() -> impl Strategy<Value = PlannedChange> {
    let some = proptest::collection::btree_set(1..=super::INSTANCES, 1..3);
    let some = some.prop_map(|all| all.into_iter().collect::<Vec<_>>());
    let want = super::action().prop_filter_map("wants something", |action| match action {
        Action::Want { .. } => Some(PlannedChange::Want(action)),
        _ => None,
    });
    prop_oneof![
        1 => some.clone().prop_map(PlannedChange::Drain),
        1 => some.prop_map(PlannedChange::Lose),
        2 => want,
    ]
}

/// Checks that the explanation of each started task matches its actual instance.
pub(super) fn is_explained(
    model: &Model,
    before: &State,
    command: &Command,
) -> Result<(), TestCaseError> {
    let index = model.state.applied_index();
    let entry = Entry {
        at: model.now,
        items: vec![Item {
            request: quorate_core::ids::RequestId::from_u128(0),
            command: command.clone(),
            by: None,
        }],
    };
    for new in explain::started(command) {
        let predicted = explain::decided(before, index, &entry, &new.id).unwrap();
        let key = model.state.task(&new.id).and_then(Task::service_key);
        let service = key.and_then(|key| model.state.service(&key)).unwrap();
        let fits = |row: &quorate_core::placement::Row| {
            row.instance == new.instance && row.verdict.is_ok()
        };
        let is_there = match service.spec.scheduling {
            Scheduling::Replica => {
                predicted.why.winner.map(|winner| winner.instance) == Some(new.instance)
            }
            Scheduling::Daemon => predicted.why.rows.iter().any(fits),
        };
        prop_assert!(is_there, "{} on {}: {:?}", new.id, new.instance, predicted);
        let task = model.state.task(&new.id).unwrap();
        prop_assert!(explain::again(&model.state, task).is_some());
    }
    Ok(())
}
