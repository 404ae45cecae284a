//! Runs: one row for each time that a target is to be invoked. The finished ones are the history of a schedule or a rule.

use std::collections::VecDeque;

use quorate_core::ids::TaskId;
use quorate_core::table::{Row, RowKey};
use quorate_core::{Millis, State};
use quorate_services_base::records::{Changes, Record, Resource};
use serde::{Deserialize, Serialize};

use super::target::Invocation;

/// How many finished runs a schedule or a rule keeps.
const KEPT: usize = 20;
const KEPT_MS: u64 = 90 * 86_400_000;
/// The maximum number of unfinished runs of a schedule or a rule. Further runs fail.
pub(crate) const UNFINISHED_MAX: usize = 1000;
const REASON_BYTES_MAX: usize = 1024;

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum RunStatus {
    #[default]
    Pending,
    Running,
    Succeeded,
    Failed,
    TimedOut,
    Replaced,
    Skipped,
    Missed,
}

/// One invocation of a target. The row's id is the source, a space and a number. The source is the end of the schedule's or the rule's ARN.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Run {
    pub status: RunStatus,
    /// Why it waits, or why it did not succeed.
    pub reason: String,
    /// The `Id` of a rule's target.
    pub target_id: String,
    pub scheduled_at: Millis,
    pub started_at: Option<Millis>,
    pub ended_at: Option<Millis>,
    /// Until when it may wait.
    pub deadline: Millis,
    pub time_limit_ms: Option<u64>,
    pub attempts: u64,
    /// The attempts that count against the retry policy. An attempt that found no capacity does not count.
    pub failures: u64,
    #[serde(with = "task_ids")]
    pub tasks: Vec<TaskId>,
    /// How many of the run's tasks have stopped.
    pub stopped: usize,
    pub exit_code: Option<i32>,
    /// The status that the run gets once all its tasks have stopped. `None` means SUCCEEDED.
    pub verdict: Option<RunStatus>,
    /// Whether the run has reserved a slot under its destination's rate limit.
    pub has_slot: bool,
    /// What to invoke. Set only while the run is pending.
    pub invocation: Option<Invocation>,
    /// What to invoke again if the task fails. Set only while the run has a task and retries left.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_failure: Option<Invocation>,
    /// How often the run has started again after its task failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restarts: Option<u32>,
}

/// A run's task whose end is not recorded yet. The row's id is the task id, so stopped tasks can be found without parsing rows.
#[derive(Serialize, Deserialize)]
pub struct RunningTask {
    pub run: String,
}

impl Resource for RunningTask {
    const KIND: &'static str = "quorate:run-task";
}

/// Stores the ids as strings, because JSON has no 128-bit numbers.
mod task_ids {
    use quorate_core::ids::TaskId;
    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(ids: &[TaskId], to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(ids.iter().map(ToString::to_string))
    }

    pub(super) fn deserialize<'a, D: Deserializer<'a>>(from: D) -> Result<Vec<TaskId>, D::Error> {
        Vec::<String>::deserialize(from)?
            .iter()
            .map(|id| id.parse().map_err(D::Error::custom))
            .collect()
    }
}

impl Resource for Run {
    const KIND: &'static str = "quorate:run";
}

impl Run {
    pub fn explain(&mut self, mut reason: String) {
        reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
        self.reason = reason;
    }

    pub fn finish(run: &mut Record<Self>, now: Millis, status: RunStatus, reason: String) {
        (run.data.status, run.data.ended_at, run.data.invocation) = (status, Some(now), None);
        (run.due_at, run.expires_at) = (None, Some(now.plus_ms(KEPT_MS)));
        run.data.on_failure = None;
        run.data.explain(reason);
    }

    /// Makes a run whose task has failed pending again, after a pause that doubles from ten seconds to five minutes.
    pub fn restart(run: &mut Record<Self>, now: Millis, invocation: Invocation) {
        let earlier = run.data.restarts.unwrap_or(0);
        let pause_ms =
            quorate_resources::backoff::Backoff::new(10_000, 300_000).pause_ms(earlier.into());
        let reason = format!("its task failed, and it starts again: {}", run.data.reason);
        run.due_at = Some(now.plus_ms(pause_ms));
        run.data = Self {
            status: RunStatus::Pending,
            deadline: now.plus_ms(pause_ms + invocation.age_max_ms()),
            stopped: 0,
            exit_code: None,
            verdict: None,
            invocation: Some(invocation),
            restarts: Some(earlier + 1),
            ..std::mem::take(&mut run.data)
        };
        run.data.explain(reason);
    }

    /// Makes a pending run due again after a pause that doubles up to `pause_max_s`, or fails it if its retry policy is used up.
    pub fn retry(
        run: &mut Record<Self>,
        now: Millis,
        retries_max: u64,
        pause_max_s: u64,
        reason: String,
    ) {
        if run.data.failures > retries_max || now >= run.data.deadline {
            return Self::finish(run, now, RunStatus::Failed, reason);
        }
        let backoff = quorate_resources::backoff::Backoff::new(1000, pause_max_s * 1000);
        let pause_ms = backoff.pause_ms(run.data.attempts.saturating_sub(1));
        run.due_at = Some(now.plus_ms(pause_ms).min(run.data.deadline));
        run.data.explain(reason);
    }
}

/// The source and the number in a run's id.
pub fn split_id(id: &str) -> (&str, u64) {
    id.rsplit_once(' ').map_or((id, 0), |(source, number)| {
        (source, number.parse().unwrap_or(0))
    })
}

/// The rows of a source's runs, oldest first.
pub fn rows_of<'a>(state: &'a State, source: &str) -> Vec<&'a Row> {
    state
        .table()
        .resources(Run::KIND, &format!("{source} "))
        .collect()
}

pub fn is_finished(row: &Row) -> bool {
    row.value.expires_at.is_some()
}

/// Cancels the pending runs of a source that is being deleted. With `history`, also deletes its finished runs. Running tasks continue.
pub(crate) fn delete_all(state: &State, source: &str, history: bool, changes: &mut Changes) {
    for row in rows_of(state, source) {
        let Some(mut run) = Record::<Run>::of(row) else {
            continue;
        };
        if run.data.status == RunStatus::Pending || history && is_finished(row) {
            changes.delete(&run);
        } else if run.data.on_failure.take().is_some() {
            changes.put(&run);
        }
    }
}

/// Adds runs to one source within one transaction.
pub struct RunHistory {
    source: String,
    last_number: u64,
    unfinished: usize,
    finished: VecDeque<RowKey>,
}

impl RunHistory {
    /// Whether `count` more runs can begin.
    pub fn has_room(&self, count: usize) -> bool {
        self.unfinished + count <= UNFINISHED_MAX
    }

    pub fn of(state: &State, source: &str) -> Self {
        let rows = rows_of(state, source);
        let finished: VecDeque<RowKey> = rows
            .iter()
            .filter(|row| is_finished(row))
            .map(|row| row.key.clone())
            .collect();
        Self {
            source: source.to_owned(),
            last_number: rows.last().map_or(0, |row| split_id(&row.key.id).1),
            unfinished: rows.len() - finished.len(),
            finished,
        }
    }

    /// Creates a run that is due now, which the caller must store. Deletes the oldest finished runs to make room.
    pub fn add(
        &mut self,
        now: Millis,
        scheduled_at: Millis,
        invocation: Invocation,
        changes: &mut Changes,
    ) -> Record<Run> {
        let surplus = (self.finished.len() + 1).saturating_sub(KEPT);
        self.finished
            .drain(..surplus)
            .for_each(|key| changes.delete_key(key));
        (self.last_number, self.unfinished) = (self.last_number + 1, self.unfinished + 1);
        let run = Run {
            target_id: invocation.target.id.clone().unwrap_or_default(),
            scheduled_at,
            deadline: now.plus_ms(invocation.age_max_ms()),
            time_limit_ms: invocation.policies().time_limit_ms,
            invocation: Some(invocation),
            ..Run::default()
        };
        let mut run = Record::new(&format!("{} {:012}", self.source, self.last_number), run);
        run.due_at = Some(now);
        if self.unfinished > UNFINISHED_MAX {
            Run::finish(
                &mut run,
                now,
                RunStatus::Failed,
                format!("{UNFINISHED_MAX} earlier runs have not ended"),
            );
        }
        run
    }
}
