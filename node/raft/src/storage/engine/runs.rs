//! The sparse index of a log: which consecutive records lie together, and where. An engine keeps one in memory instead of an
//! entry for every record.

use std::collections::VecDeque;

use parking_lot::RwLock;

use super::{Batch, EngineError, RECORD_BYTES_MAX, Record};

/// Consecutive records that lie in one place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Run<P> {
    pub(super) first: u64,
    pub(super) last: u64,
    /// What they take on disk. A run that is cut short goes on counting all of it, because its place does.
    pub(super) bytes: u64,
    pub(super) place: P,
}

/// The runs of a log by their first index; consecutive, without overlap.
#[derive(Clone, Debug)]
pub(super) struct Runs<P> {
    by_first: VecDeque<Run<P>>,
}

impl<P> Default for Runs<P> {
    fn default() -> Self {
        Runs {
            by_first: VecDeque::new(),
        }
    }
}

impl<P: Copy> Runs<P> {
    /// The index the next record must have; `None` if the log is empty and any will do.
    pub(super) fn next(&self) -> Option<u64> {
        self.by_first.back().map(|run| run.last + 1)
    }

    /// The index that the first record of a new batch must have: `next` once the batch has truncated and purged.
    pub(super) fn next_after(&self, batch: &Batch) -> Option<u64> {
        let after_purge = batch.purged.map(|purged| purged.index + 1);
        self.next_kept(batch).or(after_purge)
    }

    /// As `next_after`, but `None` if the batch leaves no run: a batch that is read back may follow on records that are not there any more.
    pub(super) fn next_kept(&self, batch: &Batch) -> Option<u64> {
        let next = self.next()?.min(batch.truncate_from.unwrap_or(u64::MAX));
        let begins_before = self.first().is_some_and(|run| run.first < next);
        let is_purged = batch.purged.is_some_and(|purged| purged.index + 1 >= next);
        (begins_before && !is_purged).then_some(next)
    }

    /// The first run.
    pub(super) fn first(&self) -> Option<Run<P>> {
        self.by_first.front().copied()
    }

    /// The first index from which on the records take at most `bytes`, to the run.
    pub(super) fn within(&self, bytes: u64) -> u64 {
        let mut taken = 0;
        let newest = self.by_first.iter().rev();
        let light = newest.take_while(|run| {
            taken += run.bytes;
            taken <= bytes
        });
        let begin = light.last().map(|run| run.first);
        begin.or_else(|| self.next()).unwrap_or_default()
    }

    /// Adds a run behind all others.
    pub(super) fn push(&mut self, run: Run<P>) {
        assert!(run.first <= run.last, "a run holds at least one record");
        assert!(
            self.next().is_none_or(|next| next == run.first),
            "runs are consecutive"
        );
        self.by_first.push_back(run);
    }

    /// The run that holds `index`.
    pub(super) fn holding(&self, index: u64) -> Option<Run<P>> {
        let at = self.by_first.partition_point(|run| run.last < index);
        self.by_first
            .get(at)
            .copied()
            .filter(|run| run.first <= index)
    }

    /// Does what a batch does to the log; its records lie at `place`, in so many `bytes`.
    pub(super) fn apply(&mut self, batch: &Batch, place: P, bytes: u64) {
        if let Some(from) = batch.truncate_from {
            self.truncate_from(from);
        }
        if let Some(purged) = &batch.purged {
            self.purge(purged.index);
        }
        if let (Some(first), Some(last)) = (batch.records.first(), batch.records.last()) {
            self.push(Run {
                first: first.index,
                last: last.index,
                bytes,
                place,
            });
        }
    }

    /// Forgets every record from `from` on.
    fn truncate_from(&mut self, from: u64) {
        let kept = self.by_first.partition_point(|run| run.first < from);
        self.by_first.truncate(kept);
        if let Some(run) = self.by_first.back_mut() {
            run.last = run.last.min(from - 1);
        }
    }

    /// Forgets the runs that lie wholly at or below `upto`. One that reaches beyond stays whole.
    fn purge(&mut self, upto: u64) {
        let purged = self.by_first.partition_point(|run| run.last <= upto);
        self.by_first.drain(..purged);
    }
}

/// Reads consecutive records run by run: at least one, none beyond `last`, and none after `bytes` are exceeded.
pub(super) fn read_runs<P: Copy>(
    runs: &RwLock<Runs<P>>,
    (first, last): (u64, u64),
    bytes: usize,
    load: impl Fn(Run<P>) -> Result<Vec<Record>, EngineError>,
) -> Result<Vec<Record>, EngineError> {
    let (mut records, mut next, mut size) = (Vec::new(), first, 0);
    while next <= last && (records.is_empty() || size < bytes) {
        let run = runs
            .read()
            .holding(next)
            .ok_or(EngineError::Missing { index: next })?;
        for record in load(run)?
            .into_iter()
            .skip_while(|record| record.index < first)
        {
            if record.index > last || (size >= bytes && !records.is_empty()) {
                return Ok(records);
            }
            if record.index != next {
                return Err(EngineError::damaged(format!(
                    "record {next} is absent from its run"
                )));
            }
            size += record.data.len();
            next += 1;
            records.push(record);
        }
        // The run may have been truncated since it was looked up; readers request nothing beyond that point.
        if next <= run.last.min(last) {
            return Err(EngineError::damaged(format!(
                "record {next} is absent from its run"
            )));
        }
    }
    Ok(records)
}

/// Checks a batch's records: before anything of it is written, and when it is read back. The first must have the index `next`, if there is one.
///
/// # Errors
/// If its records would leave a hole or one is too large.
pub(super) fn check_records(mut next: Option<u64>, batch: &Batch) -> Result<(), EngineError> {
    for record in &batch.records {
        if let Some(next) = next.filter(|next| *next != record.index) {
            return Err(EngineError::Gap {
                index: record.index,
                next,
            });
        }
        if record.data.len() > RECORD_BYTES_MAX {
            return Err(EngineError::TooLarge {
                index: record.index,
                bytes: record.data.len(),
            });
        }
        next = Some(record.index + 1);
    }
    Ok(())
}
