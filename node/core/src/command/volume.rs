//! Commands that change sticky volumes.

use serde::{Deserialize, Serialize};

use crate::ids::{ClusterName, InstanceId};

/// A change of one sticky volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeChange {
    /// The volume's cluster.
    pub cluster: ClusterName,
    /// Its name.
    pub name: String,
    /// The action.
    pub action: VolumeAction,
}

/// An operation on a sticky volume. The holder of a volume is the instance that has its current copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeAction {
    /// The next task starts with an empty volume.
    Release {
        /// Whether to give up tasks that may still run on an unreachable holder.
        force: bool,
    },
    /// This copy becomes the current one.
    Use {
        /// Where the copy is.
        instance: InstanceId,
        /// Its generation.
        generation: u64,
        /// Whether to give up tasks that may still run on an unreachable holder.
        force: bool,
    },
    /// The agent deletes this copy, which is not the current one.
    Delete {
        /// Where the copy is.
        instance: InstanceId,
        /// Its generation.
        generation: u64,
    },
    /// A step of a backup, a restore or a move.
    Transfer(Transfer),
    /// After a cluster restore, switches to the copy that became current after the backup. See [`crate::State::adoptable_copy`].
    Adopt,
}

/// A step of a volume backup, restore or move. A copy is identified by its instance and its generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Transfer {
    /// Whether tasks are kept from starting with the current copy.
    Hold(bool),
    /// Records a partial copy, which an agent is about to create.
    Reserve((InstanceId, u64)),
    /// Requests the deletion of a copy, unless it is the current copy.
    Discard((InstanceId, u64)),
    /// Replaces the current copy, which must be held and unused.
    Switch {
        /// The expected current copy.
        from: Option<(InstanceId, u64)>,
        /// The new copy, which must be complete.
        to: (InstanceId, u64),
        /// Whether to give up tasks that may still run on an unreachable holder.
        force: bool,
    },
    /// Whether the agent is to mark the current copy as superseded, ahead of a switch.
    Fence(bool),
}
