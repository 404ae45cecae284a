//! What schedules and event rules have in common: timers, targets and runs, and the leader's decisions about them.
//!
//! ```text
//! schedule or rule --timer--> run (PENDING) --attempt--> tasks (RUNNING) --stop--> outcome
//! rule --event pattern------^                \--------> HTTP call ----response--^
//! ```
//!
//! All of it is rows of the generic table, found by their `due_at`. [`reconcile`] is pure. Each command that it returns expects the versions of the
//! rows that it was decided on, and an occurrence and its tasks are one atomic command, so no two leaders can both start it.

mod attempt;
mod calls;
pub(crate) mod expression;
pub(crate) mod outcome;
pub(crate) mod runs;
pub(crate) mod target;
pub(crate) mod timer;

use quorate_bugs::{Bug, is_seeded};
use quorate_core::table::Row;
use quorate_core::{Command, Entry, Item, Millis, Mint, State, apply};

pub use self::calls::{HttpCall, finish_call};
use self::runs::{Run, RunHistory, Status};
use self::target::{Invocation, MissedPolicy};
use self::timer::{Due, LATE_MS};
use crate::access::RightsCache;
use crate::context::Context;
use crate::records::{Changes, Record, Resource as _, Unparsed};
use crate::{events, scheduler};

/// Rows that one call of [`reconcile`] acts on. The caller repeats it while there are commands.
const STEPS_MAX: usize = 64;
/// For a row that cannot be read, or whose step the state machine rejects. Its body stays as it is.
const POSTPONE_MS: u64 = 10_000;

/// What the leader has to do.
#[derive(Default)]
pub struct Decisions {
    /// To be proposed in order. Each is decided on the state after those before it.
    pub commands: Vec<Command>,
    /// To be made once the commands are committed.
    pub calls: Vec<HttpCall>,
    /// For the audit log.
    pub attempts: Vec<Attempt>,
}

/// A run of a schedule or a rule that its role was allowed or denied.
pub struct Attempt {
    /// The target's role.
    pub role: String,
    /// What the role does.
    pub action: &'static str,
    /// The schedule or rule, and its target.
    pub resources: [String; 2],
    /// Why it was denied.
    pub denial: Option<String>,
}

impl Attempt {
    fn of(invocation: &Invocation, denial: Option<&str>) -> Self {
        Self {
            role: invocation.target.role_arn.clone().unwrap_or_default(),
            action: if invocation.is_task() {
                "ecs:RunTask"
            } else {
                "events:InvokeApiDestination"
            },
            resources: [invocation.source_arn.clone(), invocation.target.arn.clone()],
            denial: denial.map(str::to_owned),
        }
    }
}

/// The parts of one atomic command.
pub(crate) struct Step<'a> {
    pub(crate) changes: Changes,
    /// They start and stop tasks.
    commands: Vec<Command>,
    call: Option<HttpCall>,
    attempts: Vec<Attempt>,
    mint: &'a mut Mint,
}

/// Whether [`reconcile`] may have something to do. It does not get slower with the number of schedules.
#[must_use]
pub fn has_work(state: &State, now: Millis) -> bool {
    state.table().due(Millis(0), now).next().is_some() || outcome::ended(state).next().is_some()
}

/// Decides on everything that is due at `cx.now`. Unless `is_clock_trusted`, what seems long overdue is left for later.
#[must_use]
pub fn reconcile(cx: &Context<'_>, is_clock_trusted: bool, mint: &mut Mint) -> Decisions {
    let from = if is_clock_trusted {
        Millis(0)
    } else {
        cx.now.minus_ms(LATE_MS)
    };
    // The node's cache is by revision, and the view's revisions may never be the state's.
    let (mut view, rights, mut decisions) = (
        cx.state.clone(),
        RightsCache::default(),
        Decisions::default(),
    );
    for _ in 0..STEPS_MAX {
        let Some(row) = outcome::ended(&view)
            .chain(view.table().due(from, cx.now))
            .next()
        else {
            break;
        };
        let mut step = Step {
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
            decisions.calls.extend(call);
            decisions.attempts.extend(attempts);
        } else {
            // Otherwise this row would stay the first that is due, and hold up all others.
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

/// Applies a command to the view, and returns whether it was accepted.
fn try_on(view: &mut State, command: &Command, at: Millis, mint: &mut Mint) -> bool {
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

/// Leaves the row deleted, or due later if at all. `None` if it cannot be read.
fn act_on(cx: &Context<'_>, row: &Row, step: &mut Step<'_>) -> Option<()> {
    match row.key.kind.as_str() {
        scheduler::schedules::Schedule::KIND => {
            scheduler::schedules::fire(cx, Record::of(row)?, step);
        }
        events::rules::Rule::KIND => events::rules::fire(cx, Record::of(row)?, step),
        outcome::RunningTask::KIND => outcome::record(cx, &Record::of(row)?, &mut step.changes),
        _ => attempt::advance(cx, Record::of(row)?, step),
    }
    Some(())
}

/// Adds the run of an occurrence, or applies the target's policy to those that were missed. With `at_once`, the run starts in this step.
pub(crate) fn occur(
    cx: &Context<'_>,
    history: &mut RunHistory,
    due: Due,
    invocation: Invocation,
    step: &mut Step<'_>,
    at_once: bool,
) {
    let was_delayed = cx.now.since_ms(due.last) > 1000;
    if is_seeded(Bug::OccurrenceMissed) && was_delayed {
        return;
    }
    if is_seeded(Bug::OccurrenceTwice) && was_delayed {
        let run = history.add(cx.now, due.last, invocation.clone(), &mut step.changes);
        step.changes.put(&run);
    }
    let skips = due.is_late && invocation.policies().missed == MissedPolicy::Skip;
    let missed = due.count - usize::from(!skips);
    if missed > 0 {
        let mut run = history.add(cx.now, due.first, invocation.clone(), &mut step.changes);
        let more = if due.count >= timer::COUNT_MAX {
            " or more"
        } else {
            ""
        };
        Run::finish(
            &mut run,
            cx.now,
            Status::Missed,
            format!("occurrences that passed while the cluster could not run them: {missed}{more}"),
        );
        step.changes.put(&run);
    }
    if skips {
        return;
    }
    let run = history.add(cx.now, due.last, invocation, &mut step.changes);
    if at_once && run.data.status == Status::Pending {
        attempt::advance(cx, run, step);
    } else {
        step.changes.put(&run);
    }
}
