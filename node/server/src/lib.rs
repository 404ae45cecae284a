//! A node of the control plane. This crate adds the listeners and background tasks to the API handlers (`quorate-services`), Raft
//! (`quorate-raft`) and the replicated state (`quorate-core`).
//!
//! Start reading at [`run`] in `bootstrap/node.rs`, which is all that a program needs. [`NodeServices`] is the same node without sockets.
//! Then follow an API call through four modules:
//!
//! 1. [`http`](mod@crate::http) authenticates and decodes the request.
//! 2. [`gateway`] keeps a read on this node, and forwards a write to the leader.
//! 3. [`executor`] authorizes the call and runs its handler.
//! 4. [`planner`] places tasks, and proposes the change to Raft.
//!
//! Imports go only in that direction, which the tests crate enforces. Beside these modules, [`dispatch`] serves the agents, and
//! [`controllers`] runs the leader's reconciliation loops.
//!
//! # Terms
//! - A *node* is a Raft member. An *agent* runs the tasks of one container instance.
//! - A *barrier* waits until this node has applied all committed writes, which makes the next read linearizable.
//! - The *key file* holds the secret that all nodes share. It encrypts (*seals*) the secrets in the state.
//! - A *closed* cluster accepts only TLS, and only agents that joined with a token.
//! - A restored cluster is on *standby* until it is activated. A *drill* is a restored cluster that only tests a backup.

pub mod backups;
mod bootstrap;
pub mod clock;
pub mod config;
pub mod controllers;
pub mod dispatch;
pub mod executor;
pub mod gateway;
pub mod http;
pub mod planner;
pub mod registry;
pub mod telemetry;

mod error;
mod heartbeats;
mod monitoring;
mod outbound;
mod security;

pub use bootstrap::first_key::FILE as FIRST_ACCESS_KEY;
pub use bootstrap::founding::FIRST_TOKENS;
pub use bootstrap::joining::{JoinError, arrive};
pub use bootstrap::listeners::BeginError;
pub use bootstrap::listeners::address_toward;
pub use bootstrap::members_file::last_known_peers;
pub use bootstrap::node::run;
pub use bootstrap::own_address::{foreign_address, store_detected_address};
pub use bootstrap::prepare::{join_cluster, prepare_founding, write_restored_access_key};
pub use bootstrap::services::NodeServices;
pub use config::{Config, ConfigError};
pub use error::ServerError;
pub use quorate_raft::{entropy, files};
pub use quorate_services::keychain::{self, KeyFileError, Keychain};
