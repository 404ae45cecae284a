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
}
