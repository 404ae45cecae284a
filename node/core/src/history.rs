//! Recently applied entries, with a few base states. Any state in between is rebuilt by replay, for point-in-time reads and `quorate why`.
//!
//! Each node keeps its own history in memory. It starts with what the node replayed from its log, and nothing depends on it.
//!
//! Base states lack the replies that are kept for retries: request ids are random, so each would soon hold its own copy of their index. A replay
//! leaves out the repeated requests instead.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::apply::earlier_reply;
use crate::{Change, Entry, Millis, State, apply};

/// The number of segments in the history, each with its own base state. More segments would shorten replays, but each base state
/// retains the data that has been replaced since.
const SEGMENTS: usize = 4;
/// The memory that an entry uses in addition to its encoded bytes.
const ENTRY_OVERHEAD_BYTES: usize = size_of::<AppliedEntry>();

/// The retention limits of the history. The limit that is reached first applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryLimits {
    /// The maximum age.
    pub span: Duration,
    /// The maximum total size of the entries.
    pub bytes: usize,
}

impl Default for HistoryLimits {
    fn default() -> Self {
        Self {
            span: Duration::from_hours(24),
            bytes: 32 << 20,
        }
    }
}

/// A point in the state's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum At {
    /// After the entry with this index was applied.
    Index(u64),
    /// After the last entry at or before this time, by the cluster's clock.
    Time(Millis),
}

impl At {
    /// Whether this point is at or after a state or entry with the given index and time.
    fn is_at_or_after(self, index: u64, now: Millis) -> bool {
        match self {
            Self::Index(at) => index <= at,
            Self::Time(at) => now <= at,
        }
    }
}

/// The requested point is outside the retained history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gone {
    /// Where history begins, if there is any.
    pub first: Option<(u64, Millis)>,
}

/// The history between two points.
pub struct HistoryRange {
    /// The state at the start point.
    pub before: State,
    /// The entries up to the end point, with their indexes. Retries of requests that an earlier entry executed are omitted.
    pub entries: Vec<(u64, Entry)>,
}

/// A node's recent history. Clones share the same data.
#[derive(Clone)]
pub struct History {
    limits: HistoryLimits,
    ring: Arc<Mutex<VecDeque<Segment>>>,
    /// A cache of the last rebuilt state. A page that shows the past makes several calls for one point, and each would replay the same entries.
    rebuilt: Arc<Mutex<Option<State>>>,
}

/// Consecutive entries, and the state before the first entry.
struct Segment {
    before: State,
    passed: Vec<AppliedEntry>,
    bytes: usize,
}

/// An object, and the item of an entry that changed it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cause {
    /// The object.
    pub change: Change,
    /// The item's position in the entry that [`AppliedEntry::read`] returns.
    pub item: usize,
    /// Whether the item is an API call.
    pub is_call: bool,
}

/// An applied entry.
#[derive(Clone)]
pub struct AppliedEntry {
    /// The log index.
    pub index: u64,
    /// The entry's changes, stored so that listing them needs no replay.
    pub causes: Arc<[Cause]>,
    /// The state's time after the entry.
    now: Millis,
    /// The encoded entry. A decoded entry is several times as large, and is rarely needed.
    entry: Bytes,
    /// The positions of items that an earlier entry executed, in ascending order.
    repeats: Box<[usize]>,
}

impl AppliedEntry {
    /// Decodes the entry, including retried requests. Applying the result to a past state would execute those requests again.
    #[must_use]
    pub fn read(&self) -> Entry {
        Entry::decode(&self.entry).expect("it was decoded before it was applied")
    }

    fn without_repeats(&self) -> Entry {
        let mut entry = self.read();
        for place in self.repeats.iter().rev() {
            entry.items.remove(*place);
        }
        entry
    }
}

impl History {
    /// Creates an empty history.
    pub fn new(limits: HistoryLimits) -> Self {
        Self {
            limits,
            ring: Arc::default(),
            rebuilt: Arc::default(),
        }
    }

    /// Keeps an entry that is about to be applied to the state `before` it.
    pub fn keep(&self, before: &State, index: u64, entry: &Entry, encoded: &[u8]) {
        let is_repeat = |place: &usize| earlier_reply(before, &entry.items[*place]).is_some();
        let passed = AppliedEntry {
            index,
            causes: Arc::default(),
            now: before.now().max(entry.at),
            // Copy the bytes, because a slice could keep a much larger message alive.
            entry: Bytes::copy_from_slice(encoded),
            repeats: (0..entry.items.len()).filter(is_repeat).collect(),
        };
        let mut gone = Vec::new();
        let mut ring = self.ring.lock();
        if ring
            .back()
            .is_none_or(|last| self.is_full(last, passed.now))
        {
            while self.is_too_long(&ring, passed.now)
                && let Some(oldest) = ring.pop_front()
            {
                gone.push(oldest);
            }
            ring.push_back(Segment {
                before: before.without_replies(),
                passed: Vec::new(),
                bytes: 0,
            });
        }
        let last = ring.back_mut().expect("it was just looked at or made");
        last.bytes += passed.entry.len() + size_of_val(&*passed.repeats) + ENTRY_OVERHEAD_BYTES;
        last.passed.push(passed);
        drop(ring);
        if !gone.is_empty() {
            self.forget_rebuilt();
        }
        // Frees what only the oldest state still held, outside the lock.
        drop(gone);
    }

    /// Adds what the newest entry has changed.
    pub fn keep_causes(&self, causes: Vec<Cause>) {
        if let Some(segment) = self.ring.lock().back_mut()
            && let Some(last) = segment.passed.last_mut()
        {
            segment.bytes += size_of_val(&*causes);
            last.causes = causes.into();
        }
    }

    fn is_full(&self, last: &Segment, now: Millis) -> bool {
        last.bytes >= self.limits.bytes / SEGMENTS
            || now.since_ms(last.before.now()) >= self.span_ms() / SEGMENTS as u64
    }

    /// Whether the oldest segment must be dropped before another segment is added.
    fn is_too_long(&self, ring: &VecDeque<Segment>, now: Millis) -> bool {
        let bytes: usize = ring.iter().map(|one| one.bytes).sum();
        let is_outlived = |next: &Segment| now.since_ms(next.before.now()) >= self.span_ms();
        bytes > self.limits.bytes - self.limits.bytes / SEGMENTS
            || ring.get(1).is_some_and(is_outlived)
    }

    fn span_ms(&self) -> u64 {
        u64::try_from(self.limits.span.as_millis()).unwrap_or(u64::MAX)
    }

    /// Discards the history. Call this after installing a snapshot, because the entries that led to it are unknown.
    pub fn clear(&self) {
        let gone = std::mem::take(&mut *self.ring.lock());
        drop(gone);
        self.forget_rebuilt();
    }

    fn forget_rebuilt(&self) {
        let rebuilt = self.rebuilt.lock().take();
        drop(rebuilt);
    }

    /// The log index and the time of the oldest state that is kept.
    #[must_use]
    pub fn first(&self) -> Option<(u64, Millis)> {
        let ring = self.ring.lock();
        ring.front()
            .map(|one| (one.before.applied_index(), one.before.now()))
    }

    /// Rebuilds the state at a point, without its deduplication replies. This replays the entries since the segment's start.
    pub fn state(&self, at: At) -> Result<State, Gone> {
        Ok(self.between(at, at)?.before)
    }

    /// The entry with this index, and the state before it.
    pub fn entry(&self, index: u64) -> Option<(State, Entry)> {
        let before = At::Index(index.checked_sub(1)?);
        let HistoryRange { before, entries } = self.between(before, At::Index(index)).ok()?;
        let (found, entry) = entries.into_iter().next()?;
        (found == index).then_some((before, entry))
    }

    /// The state at `from`, and the decoded entries up to `to`.
    pub fn between(&self, from: At, to: At) -> Result<HistoryRange, Gone> {
        let (before, passed) = self.encoded_between(from, to)?;
        Ok(HistoryRange {
            before,
            entries: passed
                .iter()
                .map(|one| (one.index, one.without_repeats()))
                .collect(),
        })
    }

    /// The state at `from`, and the entries until `to` as the log has them.
    pub fn encoded_between(&self, from: At, to: At) -> Result<(State, Vec<AppliedEntry>), Gone> {
        let (mut before, mut passed) = self.entries_since_base(from, to)?;
        let since = passed.partition_point(|one| from.is_at_or_after(one.index, one.now));
        let (rebuilt, mut applied) = (self.rebuilt.lock().clone(), 0);
        if let Some(rebuilt) = rebuilt
            && let Ok(last) =
                passed[..since].binary_search_by_key(&rebuilt.applied_index(), |one| one.index)
        {
            (before, applied) = (rebuilt, last + 1);
        }
        for one in &passed[applied..since] {
            apply(&mut before, one.index, &one.without_repeats());
        }
        if applied < since {
            let replaced = self.rebuilt.lock().replace(before.clone());
            drop(replaced);
        }
        Ok((before, passed.split_off(since)))
    }

    /// The latest base state at or before `from`, and all entries from there to `to`.
    fn entries_since_base(&self, from: At, to: At) -> Result<(State, Vec<AppliedEntry>), Gone> {
        let ring = self.ring.lock();
        let begun = ring.partition_point(|one| {
            from.is_at_or_after(one.before.applied_index(), one.before.now())
        });
        let Some(first) = begun.checked_sub(1) else {
            let first = ring.front().map(|one| &one.before);
            return Err(Gone {
                first: first.map(|state| (state.applied_index(), state.now())),
            });
        };
        let passed = ring.range(first..).flat_map(|one| &one.passed);
        let passed = passed.take_while(|one| to.is_at_or_after(one.index, one.now));
        Ok((ring[first].before.clone(), passed.cloned().collect()))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use crate::documents::{Document, Tags};
    use crate::ids::RequestId;
    use crate::{Command, Item};

    use super::*;

    /// Applies entries at indexes 2, 4, 6 ..., each a second after the one before, and each making a cluster; gives every state.
    fn apply_entries(history: &History, count: u64) -> Vec<State> {
        let mut state = State::default();
        let mut states = vec![state.clone()];
        for number in 1..=count {
            let command = Command::CreateCluster {
                name: format!("c{number}").parse().unwrap(),
                tags: Tags::default(),
                document: Document::default(),
                capacity: Default::default(),
            };
            let entry = Entry {
                at: Millis(number * 1000),
                items: vec![Item {
                    request: RequestId::from_u128(number.into()),
                    command,
                    by: None,
                }],
            };
            history.keep(&state, 2 * number, &entry, &entry.encode());
            apply(&mut state, 2 * number, &entry);
            states.push(state.without_replies());
        }
        states
    }

    #[test]
    fn every_moment_is_as_it_was() {
        // Each segment has a few entries, and nothing expires.
        let history = History::new(HistoryLimits {
            span: Duration::from_secs(40),
            bytes: 1 << 20,
        });
        let states = apply_entries(&history, 30);
        assert!(history.ring.lock().len() > 2);
        for (number, state) in states.iter().enumerate().skip(1) {
            let number = number as u64;
            for at in [
                At::Index(2 * number),
                At::Index(2 * number + 1),
                At::Time(Millis(number * 1000)),
                At::Time(Millis(number * 1000 + 999)),
            ] {
                assert_eq!(
                    &history.state(at).unwrap().without_replies(),
                    state,
                    "{at:?}"
                );
            }
            let (before, entry) = history.entry(2 * number).unwrap();
            assert_eq!(
                (&before.without_replies(), entry.at),
                (&states[number as usize - 1], Millis(number * 1000))
            );
            assert!(history.entry(2 * number + 1).is_none());
        }
        let passage = history
            .between(At::Index(10), At::Time(Millis(25_000)))
            .unwrap();
        assert_eq!(passage.before.without_replies(), states[5]);
        let indexes: Vec<u64> = passage.entries.iter().map(|(index, _)| *index).collect();
        assert_eq!(
            indexes,
            (6..=25).map(|number| 2 * number).collect::<Vec<_>>()
        );
    }

    #[test]
    fn a_replay_executes_a_repeated_request_only_where_the_log_did() {
        let history = History::new(HistoryLimits {
            span: Duration::from_secs(800),
            bytes: 1 << 20,
        });
        let item = |request: u64, index: u64| Item {
            request: RequestId::from_u128(request.into()),
            command: Command::PutSetting {
                principal: None,
                name: request.to_string(),
                value: Some(index.to_string()),
            },
            by: None,
        };
        let (mut state, mut states) = (State::default(), Vec::new());
        for index in 1..=70 {
            // Requests are repeated within a segment, across segments, and after their replies have expired.
            let requests = [index - 1, index, index / 2, index, 0];
            let entry = Entry {
                at: Millis(index * 10_000),
                items: requests.map(|request| item(request, index)).into(),
            };
            history.keep(&state, index, &entry, &entry.encode());
            apply(&mut state, index, &entry);
            states.push((index, state.without_replies()));
        }
        let replies = Vec::from_iter(
            history
                .ring
                .lock()
                .iter()
                .map(|it| it.before.requests.len()),
        );
        assert_eq!(replies, [0; SEGMENTS]);
        for (index, state) in states.iter().chain(states.iter().rev()) {
            let (mut rebuilt, entry) = history.entry(*index).unwrap();
            apply(&mut rebuilt, *index, &entry);
            assert_eq!(&rebuilt.without_replies(), state, "entry {index}");
        }
    }

    #[test]
    fn what_is_too_old_or_too_much_is_forgotten() {
        for (span, bytes) in [
            (Duration::from_secs(40), 1 << 20),
            (Duration::from_hours(1), 8 << 10),
        ] {
            let history = History::new(HistoryLimits { span, bytes });
            let states = apply_entries(&history, 500);
            let Err(Gone {
                first: Some((index, now)),
            }) = history.state(At::Index(2))
            else {
                panic!("500 seconds ago is kept")
            };
            assert!(now >= Millis(400_000), "{now:?}");
            assert_eq!(
                history.state(At::Index(index)).unwrap(),
                states[index as usize / 2]
            );
            assert!(history.ring.lock().len() <= SEGMENTS + 2);
            history.clear();
            assert_eq!(
                history.state(At::Index(1000)).unwrap_err(),
                Gone { first: None }
            );
        }
    }
}
