//! Raft consensus and its storage. This is the only crate that uses openraft and sled.
//!
//! [`start`] opens a node's data directory and joins its cluster. It returns a [`Consensus`], through which callers propose
//! commands and read the state. Start reading at `node.rs`, then follow a write through `proposals.rs` and `state_machine.rs`.
//!
//! # Terms
//! - A **founder** is one of the nodes that bootstrap a new cluster.
//! - A **store id** is the random id of a data directory. It reveals that a node's disk was replaced.
//! - A node's **watermarks** are its last vote and the end of its committed log.
//! - The **guard file** records the node's identity and watermarks outside the log, to detect a log that has lost data.
//! - The **catalogue** is a small key-value map that is stored with the log and is not replicated.
//! - The **state version** determines which commands may be proposed. It rises once all nodes support the next version.
//! - A **seeded bug** (`is_seeded`) is a deliberate fault that a test enables, to prove that the checkers detect it.
//!
//! # Modules
//!
//! | Module | Content |
//! | --- | --- |
//! | `storage` | The log, snapshots and the guard file |
//! | `transport` | gRPC between nodes |
//! | `election` | Heartbeats, election timeouts and step-down |
//! | `membership` | Joining, leaving, and who may vote or lead |
//! | `recovery` | Backups, and forcing a new cluster |

pub mod clock;
pub mod entropy;
pub mod files;

mod barrier;
mod config;
mod convert;
mod digests;
mod divergence;
mod election;
mod events;
mod gauges;
mod leadership;
mod liveness;
mod membership;
mod node;
mod proposals;
mod read_index;
mod recovery;
mod shared;
mod start;
mod start_error;
mod state_machine;
mod status;
mod storage;
mod submit;
#[cfg(test)]
mod tests;
mod threads;
mod tick;
mod time;
mod transport;
mod types;

pub use barrier::BarrierError;
pub use config::ConsensusConfig;
pub use election::Timing;
pub use events::{EventBatch, Events, Gap, SequencedEvent};
pub use leadership::{Leadership, StopReason};
pub use membership::arrival::Arrival;
pub use membership::leaderless::Leaderless;
pub use membership::{Member, have_same_founders};
pub use node::Consensus;
pub use proposals::{ProposeError, Proposed};
pub use recovery::backup::{
    About, Backup, BackupError, check as check_backup, read as read_backup,
};
pub use recovery::new_cluster::{BootstrapOptions, NewClusterError, force_new_cluster};
pub use recovery::offline::{Contents, InspectError, OfflineStore, inspect};
pub use start::start;
pub use start_error::StartError;
pub use state_machine::ChangeSet;
pub use status::{RaftStatus, is_quorum};
pub use storage::engine::{EngineError, EngineKind, UnknownEngine};
pub use storage::guard::Loss;
pub use storage::log_store::{StoreError, StoreIdentity, identity};
pub use storage::snapshot::LogLimits;
pub use threads::Threads;
pub use transport::{
    CONNECTION_WINDOW, Connect, Handshake, RaftService, STREAM_WINDOW, TARGET_HEADER, Wire,
    WireVersions, arn_scope_mismatch, connect_tcp, put_arn_scope,
};
