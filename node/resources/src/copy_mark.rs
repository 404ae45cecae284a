//! The mark that an agent stores beside each copy of a sticky volume.
//!
//! The replicated state can be older than the disks, after a restore. So each decision about which copy is current has an epoch, which works as a
//! fencing token: an agent stores the newest decision beside the copy, and ignores any older one.

use serde::{Deserialize, Serialize};

/// Part of the failure of a backup that has paused its containers for as long as it may. Agents of every release report it in these words.
pub const PAUSE_LIMIT_REACHED: &str = "within the pause limit";

/// The attribute of an agent that stores marks and enforces them.
pub const CAPABILITY: &str = "quorate.capability.volume-marks";

/// The stored facts of one copy. A restore or a move creates its copy with the default mark.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyMark {
    /// The epoch of the newest decision about the copy; 0 if there was none.
    pub epoch: u64,
    /// Whether the newest decision replaced this copy with another copy.
    pub is_superseded: bool,
    /// A container has been given the copy.
    pub is_written: bool,
}

impl CopyMark {
    /// What is assumed of a copy that has no mark.
    pub const UNMARKED: Self = Self {
        epoch: 0,
        is_superseded: false,
        is_written: true,
    };

    /// The mark after a node has sent a decision. Within one epoch, superseded wins.
    #[must_use]
    pub fn with_decision(self, epoch: u64, is_superseded: bool) -> Self {
        let (epoch, is_superseded) = (self.epoch, self.is_superseded).max((epoch, is_superseded));
        Self {
            epoch,
            is_superseded,
            ..self
        }
    }

    /// The mark before the start of a container that was assigned the copy in `epoch`. The container must not start if the result is superseded.
    #[must_use]
    pub fn before_start(self, epoch: u64) -> Self {
        let mark = self.with_decision(epoch, false);
        Self {
            is_written: mark.is_written || !mark.is_superseded,
            ..mark
        }
    }

    /// Whether a job created the copy and never made it the current copy.
    #[must_use]
    pub fn is_partial(self) -> bool {
        self == Self::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_decision_lets_a_task_start_on_a_superseded_copy() {
        let superseded = CopyMark::default().with_decision(5, true);
        for epoch in [0, 4, 5] {
            assert_eq!(superseded.before_start(epoch), superseded);
        }
        let chosen = superseded.before_start(6);
        assert_eq!(
            chosen,
            CopyMark {
                epoch: 6,
                is_superseded: false,
                is_written: true
            }
        );
        assert_eq!(chosen.with_decision(5, true), chosen);
    }
}
