//! What a node keeps on disk: the Raft log in one of two engines, snapshots, and the guard file that detects lost writes.

pub(crate) mod disk;
pub(crate) mod engine;
pub(crate) mod guard;
pub(crate) mod log_store;
pub(crate) mod snapshot;
pub(crate) mod state_version;
pub(crate) mod throttle;
