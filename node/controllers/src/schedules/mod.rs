//! Fires schedules, timed rules and alarm actions, and drives each resulting run to completion. A run is one invocation of one target.
//!
//! ```text
//! schedule or rule --timer--> run (PENDING) --attempt--> tasks (RUNNING) --stop--> outcome
//! rule --event pattern------^                \--------> HTTP call ----response--^
//! ```
//!
//! Schedules, rules and runs are rows of the generic table, indexed by `due_at`. An occurrence and its tasks are one atomic
//! command, so two leaders cannot both start it. Times come from the machine's clock, because the state's time stays ahead after
//! a clock jump.

mod attempt;
mod calls;
mod outcome;
mod requests;
mod timers;

use quorate_core::restoration::{Mode, Restoration};
use quorate_core::table::Row;
use quorate_core::{Command, Entry, IdGenerator, Item, Millis, State, apply};
use quorate_resources::Resource as _;
use quorate_services::Context;
use quorate_services::access::RightsCache;
use quorate_services::automation::runs::RunningTask;
use quorate_services::automation::target::{Invocation, TargetKind};
use quorate_services::automation::timer::LATE_MS;
use quorate_services::cloudwatch::alarm_changes::{self, AlarmChange};
use quorate_services::events::rules::Rule;
use quorate_services::records::{Changes, Record, Unparsed};
use quorate_services::scheduler::schedules::Schedule;

pub use self::calls::{HttpCall, finish_call};
use crate::{ClockTrust, Controller, ControllerStep, Finished, Observations, OutsideCall, Wake};

/// The maximum number of rows that one pass processes.
const STEPS_MAX: usize = 64;
/// How long a row is postponed if it cannot be read or its command is rejected. Its body is not changed.
const POSTPONE_MS: u64 = 10_000;

/// An audit log record of an allowed or denied run of a schedule or rule, or of an image's expiry.
pub struct Attempt {
    /// The target's role.
    pub role: String,
    /// The IAM action.
    pub action: &'static str,
    /// The schedule or rule, and its target; or the repository and the image.
    pub resources: [String; 2],
    /// The reason, if the action was denied.
    pub denial: Option<String>,
}

impl Attempt {
    fn of(invocation: &Invocation, denial: Option<&str>) -> Self {
        Self {
            role: invocation.target.role_arn.clone().unwrap_or_default(),
            action: TargetKind::of(&invocation.target).action(),
            resources: [invocation.source_arn.clone(), invocation.target.arn.clone()],
            denial: denial.map(str::to_owned),
        }
    }
}

/// The parts of one atomic command.
struct Change<'a> {
    changes: Changes,
    /// The commands that accompany the row changes, such as starting and stopping tasks.
    commands: Vec<Command>,
    call: Option<HttpCall>,
    attempts: Vec<Attempt>,
    mint: &'a mut IdGenerator,
}

/// The controller that fires schedules. Its work does not grow with the number of schedules.
pub struct Schedules;

impl Controller for Schedules {
    const NAME: &'static str = "schedules";
    const CLOCK: ClockTrust = ClockTrust::New;
    const GATHER_MS: u64 = 100;
    /// A call beyond this limit is retried when its attempt expires.
    const CALLS_MAX: usize = 256;

    fn reconcile(
        &mut self,
        cx: &Context<'_>,
        observed: Observations,
        mint: &mut IdGenerator,
    ) -> ControllerStep {
        let results = observed
            .finished
            .iter()
            .filter_map(|finished| match finished {
                Finished::Http(run, result) => finish_call(cx.state, run, result, cx.wall),
                _ => None,
            });
        let results: Vec<Command> = results.collect();
        if !results.is_empty() {
            return ControllerStep::periodic(results, 0);
        }
        let step = act_on_due(
            &Context {
                now: cx.wall,
                ..*cx
            },
            observed.clock == ClockTrust::Full,
            mint,
        );
        let first_due = due(cx.state, Millis(0), Millis(u64::MAX))
            .next()
            .and_then(|row| row.value.due_at);
        // A row that is overdue and was not acted on waits for the clock to be trusted.
        let pause_ms = first_due.map(|at| {
            if at > cx.wall {
                at.since_ms(cx.wall)
            } else {
                Self::GATHER_MS
            }
        });
        ControllerStep {
            again_after_ms: if step.commands.is_empty() {
                pause_ms
            } else {
                Some(0)
            },
            wake: Wake::Always,
            ..step
        }
    }
}

/// The rows that are due in a span of time. In a drill and on standby, those are only the rows that were written since the restore.
fn due(state: &State, from: Millis, through: Millis) -> impl Iterator<Item = &Row> {
    let restored = Restoration::row(state)
        .filter(|_| state.mode() != Mode::Active)
        .map_or(0, |row| row.version);
    state
        .table()
        .due(from, through)
        .filter(move |row| row.version >= restored)
}

/// Whether a row is due or a run's task has ended.
#[must_use]
pub fn has_work(state: &State, now: Millis) -> bool {
    due(state, Millis(0), now)
        .chain(outcome::ended(state))
        .next()
        .is_some()
}

/// Processes the rows that are due at `cx.now`. Each command is decided on a copy of the state that includes the earlier
/// commands. Long overdue rows are skipped unless `is_clock_trusted` is set.
pub fn act_on_due(
    cx: &Context<'_>,
    is_clock_trusted: bool,
    mint: &mut IdGenerator,
) -> ControllerStep {
    if !has_work(cx.state, cx.now) {
        return ControllerStep::default();
    }
    let from = if is_clock_trusted {
        Millis(0)
    } else {
        cx.now.minus_ms(LATE_MS)
    };
    // Use a separate permission cache. The node's cache is keyed by revision, and this copy's revisions may never be committed.
    let (mut view, rights, mut decisions) = (
        cx.state.clone(),
        RightsCache::default(),
        ControllerStep::default(),
    );
    for _ in 0..STEPS_MAX {
        let Some(row) = outcome::ended(&view).chain(due(&view, from, cx.now)).next() else {
            break;
        };
        let mut step = Change {
            changes: Changes::default(),
            commands: Vec::new(),
            call: None,
            attempts: Vec::new(),
            mint,
        };
        let acted = act_on(
            &Context {
                state: &view,
                rights: &rights,
                request: step.mint.request(),
                ..*cx
            },
            row,
            &mut step,
        );
        let transaction = step.changes.into_command();
        let (call, attempts, mut command) = (
            step.call,
            step.attempts,
            Command::Atomic([transaction].into_iter().chain(step.commands).collect()),
        );
        let row = row.clone();
        if acted.is_some() && try_on(&mut view, &command, cx.now, mint) {
            decisions.calls.extend(call.map(OutsideCall::Http));
            decisions.attempts.extend(attempts);
        } else {
            // Postpone the row. Otherwise it would remain the first due row and block all others.
            let (mut postponed, mut changes) = (
                Record::<Unparsed>::of(&row).expect("every body is an object"),
                Changes::default(),
            );
            postponed.due_at = Some(cx.now.plus_ms(POSTPONE_MS));
            changes.put(&postponed);
            command = changes.into_command();
            try_on(&mut view, &command, cx.now, mint);
        }
        decisions.commands.push(command);
    }
    decisions
}

/// Applies a command to a scratch copy of the state, and returns whether it was accepted.
fn try_on(view: &mut State, command: &Command, at: Millis, mint: &mut IdGenerator) -> bool {
    let items = vec![Item {
        request: mint.request(),
        command: command.clone(),
        by: None,
    }];
    apply(view, view.applied_index() + 1, &Entry { at, items })
        .outcomes
        .iter()
        .all(Result::is_ok)
}

/// Processes a due row, which is then deleted, due later, or no longer due. Returns `None` if the row cannot be read.
fn act_on(cx: &Context<'_>, row: &Row, step: &mut Change<'_>) -> Option<()> {
    match row.key.kind.as_str() {
        Schedule::KIND => {
            timers::fire_schedule(cx, Record::of(row)?, step);
        }
        Rule::KIND => timers::fire_rule(cx, Record::of(row)?, step),
        AlarmChange::KIND => alarm_changes::advance(cx, Record::of(row)?, &mut step.changes),
        RunningTask::KIND => outcome::record(cx, &Record::of(row)?, &mut step.changes),
        _ => attempt::advance(cx, Record::of(row)?, step),
    }
    Some(())
}
