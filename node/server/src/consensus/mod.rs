//! Raft and disk: the only room that names openraft and sled. Commands go in and come out committed and applied; how votes,
//! logs and snapshots are kept, and how nodes talk about them, stays inside.
//!
//! [`start`] takes up this node's part; [`Consensus`] is the handle on it.

mod admission;
mod anew;
mod arrival;
mod backup;
mod barrier;
mod config;
mod convert;
mod digests;
mod disk;
mod engine;
mod events;
mod fitness;
mod gauges;
mod guard;
mod hand_over;
mod heard;
mod history;
mod hop;
mod join;
mod leadership;
mod log_store;
mod machine;
mod membership;
mod membership_steps;
mod node;
mod pace;
mod proposals;
mod pulse;
mod quorum;
mod read_index;
mod snapshot;
mod start;
mod status;
mod submit;
mod survivor;
#[cfg(test)]
mod tests;
mod threads;
mod time;
mod types;
mod versions;
mod wire;
mod witness;

pub use anew::{AnewError, Beginning, begin_anew};
pub use arrival::Arrival;
pub use backup::{About, Backup, BackupError, check as check_backup, read as read_backup};
pub use barrier::BarrierError;
pub use config::ConsensusConfig;
pub use engine::{EngineError, EngineKind, UnknownEngine};
pub(crate) use events::{Events, Gap, Told};
pub use guard::Loss;
pub use history::{At, HistoryLimits};
pub(crate) use history::{Gone, History, Passage};
pub use leadership::{Leadership, StopReason};
pub use log_store::{StoreError, StoreIdentity, identity};
pub use machine::ChangeSet;
pub use membership::Member;
pub use node::Consensus;
pub use proposals::{ProposeError, Proposed};
pub use quorum::Leaderless;
pub use snapshot::LogLimits;
pub use start::{StartError, start};
pub use status::Status;
pub(crate) use status::is_quorum;
pub use survivor::{Contents, SurveyError, Survivor, survey};
pub use threads::Threads;
pub use wire::{Connect, Handshake, RaftService, Wire, WireVersions};
pub(crate) use wire::{other_realm, say_realm};
