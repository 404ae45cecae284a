//! Decides when a snapshot is due, and how much of the log is kept before it. The periodic tick acts on it.
//!
//! openraft triggers snapshots by entry count (`ConsensusConfig::snapshot_every`). But an entry may have a hundred bytes or a
//! million, so this module adds limits in bytes. They bound the log's disk usage, memory usage and replay time.
//!
//! The limits grow with the state. If the whole state were rewritten to compact a much smaller log, snapshots would dominate disk
//! writes (Ongaro, "Consensus: Bridging Theory and Practice", 5.1.3).

use std::time::Duration;

/// The limits of the log's size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogLimits {
    /// A snapshot is due once the log has grown by this many bytes since the last snapshot.
    pub fresh_bytes: u64,
    /// A snapshot is due after this time if there are new entries, so that a quiet cluster's snapshot does not become very old.
    pub age: Duration,
    /// How many bytes of log are retained after compaction, for lagging nodes and for recovery from a damaged snapshot.
    pub kept_bytes: u64,
    /// Raises `fresh_bytes` to at least this multiple of the last snapshot's size, and `kept_bytes` to at least twice that.
    pub snapshots: u64,
}

impl LogLimits {
    /// The limits while the newest snapshot has this size.
    #[must_use]
    pub(crate) fn beside(&self, snapshot_bytes: u64) -> Self {
        let least = self.snapshots.saturating_mul(snapshot_bytes);
        Self {
            fresh_bytes: self.fresh_bytes.max(least),
            kept_bytes: self.kept_bytes.max(least.saturating_mul(2)),
            ..*self
        }
    }
}

impl Default for LogLimits {
    fn default() -> Self {
        Self {
            fresh_bytes: 16 << 20,
            age: Duration::from_secs(3600),
            kept_bytes: 32 << 20,
            snapshots: 1,
        }
    }
}

/// The log's current positions. An index is 0 if there is no such entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogUsage {
    /// The last purged entry.
    pub(crate) purged: u64,
    /// The last entry in the newest snapshot.
    pub(crate) snapshot: u64,
    /// The age of the newest snapshot.
    pub(crate) age: Duration,
    /// The last entry in the state.
    pub(crate) applied: u64,
    /// From here on the log takes at most [`LogLimits::fresh_bytes`].
    pub(crate) fresh_from: u64,
    /// From here on the log takes at most [`LogLimits::kept_bytes`].
    pub(crate) kept_from: u64,
}

impl LogUsage {
    /// Why a snapshot is due now, if one is.
    pub(crate) fn snapshot_due(&self, limits: &LogLimits) -> Option<&'static str> {
        let is_news = self.applied > self.snapshot;
        if is_news && self.fresh_from > self.snapshot + 1 {
            Some("bytes of log")
        } else if is_news && self.age >= limits.age {
            Some("time")
        } else {
            None
        }
    }

    /// The index up to which to purge, if the log is too large. It never exceeds the newest snapshot's index.
    pub(crate) fn purge_due(&self) -> Option<u64> {
        let upto = self.snapshot.min(self.kept_from.saturating_sub(1));
        (upto > self.purged).then_some(upto)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: LogLimits = LogLimits {
        fresh_bytes: 10,
        age: Duration::from_secs(60),
        kept_bytes: 20,
        snapshots: 1,
    };
    /// A log within all limits, with 50 retained entries before the snapshot and 30 entries after it.
    const CALM: LogUsage = LogUsage {
        purged: 50,
        snapshot: 100,
        age: Duration::from_secs(5),
        applied: 130,
        fresh_from: 40,
        kept_from: 20,
    };

    #[test]
    fn a_light_young_log_is_left_alone() {
        assert_eq!(CALM.snapshot_due(&LIMITS), None);
        assert_eq!(CALM.purge_due(), None);
        assert_eq!(LogUsage::default().snapshot_due(&LIMITS), None);
        assert_eq!(LogUsage::default().purge_due(), None);
    }

    #[test]
    fn a_large_state_has_a_longer_log() {
        assert_eq!(LIMITS.beside(10), LIMITS);
        let longer = LIMITS.beside(30);
        assert_eq!((longer.fresh_bytes, longer.kept_bytes), (30, 60));
    }

    #[test]
    fn heavy_entries_since_the_snapshot_call_for_the_next() {
        let at = |fresh_from| LogUsage { fresh_from, ..CALM };
        assert_eq!(at(101).snapshot_due(&LIMITS), None, "just within");
        assert_eq!(at(102).snapshot_due(&LIMITS), Some("bytes of log"));
        // A snapshot holds only applied entries.
        let waiting = LogUsage {
            applied: 100,
            ..at(120)
        };
        assert_eq!(waiting.snapshot_due(&LIMITS), None);
    }

    #[test]
    fn an_old_snapshot_is_followed_by_another_only_if_anything_is_new() {
        let old = LogUsage {
            age: LIMITS.age,
            ..CALM
        };
        assert_eq!(old.snapshot_due(&LIMITS), Some("time"));
        let idle = LogUsage {
            applied: old.snapshot,
            ..old
        };
        assert_eq!(idle.snapshot_due(&LIMITS), None);
    }

    #[test]
    fn a_heavy_log_is_given_up_as_far_as_a_snapshot_has_it() {
        let at = |kept_from| LogUsage { kept_from, ..CALM };
        assert_eq!(at(71).purge_due(), Some(70));
        assert_eq!(at(51).purge_due(), None, "it is purged up to 50");
        assert_eq!(at(125).purge_due(), Some(100));
    }
}
