//! The in-memory sparse index of a log. It has one item per run instead of one per record. A run is a range of consecutive
//! records that are stored together.

use std::collections::VecDeque;

use parking_lot::RwLock;

use super::{Batch, EngineError, RECORD_BYTES_MAX, Record};

/// Consecutive records that are stored together. `P` is the engine's type for a location.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Run<P> {
    pub(super) first: u64,
    pub(super) last: u64,
    /// The size on disk. Truncating a run does not reduce this size, because the space is still occupied.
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

    /// Like `next_after`, but returns `None` if the batch leaves no run. During replay, a batch may follow records that have
    /// since been deleted.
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

    /// The first index of the longest suffix of whole runs that fits in `bytes`.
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

    /// Appends a run.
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

    /// Applies a batch to the index. The batch's records occupy `bytes` at `place`.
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

    /// Removes the runs that end at or before `upto`. A run that extends beyond `upto` is kept entirely.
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

/// Validates a batch's records, both before writing and during replay. If `next` is given, the first record must have that index.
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
