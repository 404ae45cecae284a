//! What operators do with sticky volumes.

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

/// With `force`, tasks that may still run on an unreachable holder are given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeAction {
    /// The next task starts with an empty volume.
    Release {
        /// See [`VolumeAction`].
        force: bool,
    },
    /// This copy becomes the current one.
    Use {
        /// Where the copy is.
        instance: InstanceId,
        /// Its generation.
        generation: u64,
        /// See [`VolumeAction`].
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
    /// Makes that copy current which became current after the restored backup; see [`crate::State::adoptable_copy`].
    Adopt,
}

/// A copy is an instance and a generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Transfer {
    /// Whether tasks are kept from starting with the current copy.
    Hold(bool),
    /// Records a partial copy, which an agent is about to create.
    Reserve((InstanceId, u64)),
    /// Has the copy deleted, unless it is the current one.
    Discard((InstanceId, u64)),
    /// Replaces the current copy, which must be held and unused.
    Switch {
        /// The current one.
        from: Option<(InstanceId, u64)>,
        /// It is complete.
        to: (InstanceId, u64),
        /// See [`VolumeAction`].
        force: bool,
    },
    /// Whether the agent is to mark the current copy as superseded, ahead of a switch.
    Fence(bool),
}
