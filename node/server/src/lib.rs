//! A node of the control plane: the listeners and loops around `quorate-api`, `quorate-raft` and `quorate-core`.
//!
//! Imports go one way: `http -> gateway -> executor -> planner`, with `controllers` and `dispatch` beside them. The tests crate enforces it.
//! [`run`] is all that a program needs; [`NodeServices`] is the same node without sockets.

pub mod clock;
pub mod config;
pub mod controllers;
pub mod destination;
pub mod disaster;
pub mod dispatch;
pub mod executor;
pub mod gateway;
pub mod http;
pub mod planner;
pub mod registry;
pub mod telemetry;

mod backups;
mod error;
mod first_key;
mod founding;
mod heartbeats;
mod joining;
mod listeners;
mod members_file;
mod monitoring;
mod node;
mod oidc;
mod outbound;
mod own_address;
mod released;
mod security;
mod services;
mod setup;

pub use config::{Config, ConfigError};
pub use error::ServerError;
pub use first_key::FILE as FIRST_ACCESS_KEY;
pub use founding::FIRST_TOKENS;
pub use joining::{JoinError, arrive};
pub use listeners::BeginError;
pub use listeners::address_toward;
pub use members_file::last_known_peers;
pub use node::run;
pub use own_address::{foreign_address, store_detected_address};
pub use quorate_api::keychain::{self, KeyFileError, Keychain};
pub use quorate_raft::{entropy, files};
#[doc(hidden)]
pub use released::*;
pub use services::NodeServices;
pub use setup::{join_cluster, prepare_founding, write_restored_access_key};
