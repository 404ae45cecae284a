//! Disaster recovery on the data directory of a stopped node. [`restore()`] creates the first node of a new cluster from a
//! backup. [`recover()`] creates it from a cluster's last surviving disk. Both build the result beside the existing files and
//! swap it in atomically.

mod alarm;
mod directory;
mod recover;
mod restore;

pub(crate) use alarm::alarm;
pub use recover::{Inspection, RecoverError, Recovered, inspect_node, is_reachable, recover};
pub use restore::{
    KeyFile, Loaded, RestoreError, Restored, RestoredNode, load, restore, restore_state,
};
