//! Turns the due timer of a schedule or a rule into runs.

use quorate_bugs::{Bug, is_seeded};
use quorate_core::restoration::Restoration;
use quorate_services::Context;
use quorate_services::automation::runs::{Run, RunHistory, RunStatus};
use quorate_services::automation::target::{Invocation, MissedPolicy};
use quorate_services::automation::timer::{self, Due};
use quorate_services::events::rules::{self, Rule};
use quorate_services::records::Record;
use quorate_services::scheduler::schedules::{self, Schedule};

use super::{Change, attempt};

pub(super) fn fire_schedule(
    cx: &Context<'_>,
    mut schedule: Record<Schedule>,
    step: &mut Change<'_>,
) {
    let id = schedule.id().to_owned();
    if let Some(due) = schedule.data.timer.take(&id, cx.now) {
        occur(
            cx,
            &mut RunHistory::of(cx.state, &schedules::source(&id)),
            due,
            schedule.data.invocation(cx, due.last),
            step,
            true,
        );
    }
    schedule.due_at = schedule.data.timer.due_at(&id);
    if schedule.due_at.is_none() && schedule.data.settings.action_after_completion == "DELETE" {
        step.changes.delete(&schedule);
    } else {
        step.changes.put(&schedule);
    }
}

/// Creates a run for each target of a timed rule. With several targets, each run starts in a separate step.
pub(super) fn fire_rule(cx: &Context<'_>, mut rule: Record<Rule>, step: &mut Change<'_>) {
    if let Some(due) = rule
        .data
        .timer
        .as_mut()
        .and_then(|timer| timer.take("", cx.now))
    {
        let mut history = RunHistory::of(cx.state, &rules::source(rule.id()));
        for invocation in rule
            .data
            .invocations(&rule.data.scheduled_event(cx, due.last))
        {
            occur(
                cx,
                &mut history,
                due,
                invocation,
                step,
                rule.data.targets.len() == 1,
            );
        }
    }
    rule.due_at = rule.data.timer.as_ref().and_then(|timer| timer.next);
    step.changes.put(&rule);
}

/// Adds the run for an occurrence, and applies the target's policy to missed occurrences. With `at_once`, the run starts in this step.
fn occur(
    cx: &Context<'_>,
    history: &mut RunHistory,
    due: Due,
    invocation: Invocation,
    step: &mut Change<'_>,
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
    // The original cluster may have run an occurrence that lies between the backup and the restore.
    let may_have_run = Restoration::of(cx.state).is_some_and(|it| due.last <= it.at);
    let skips = may_have_run || due.is_late && invocation.policies().missed == MissedPolicy::Skip;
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
            RunStatus::Missed,
            format!("occurrences that passed while the cluster could not run them: {missed}{more}"),
        );
        step.changes.put(&run);
    }
    if skips {
        return;
    }
    let run = history.add(cx.now, due.last, invocation, &mut step.changes);
    if at_once && run.data.status == RunStatus::Pending {
        attempt::advance(cx, run, step);
    } else {
        step.changes.put(&run);
    }
}
