//! A client for Quorate's public API. It sends signed calls over HTTP or HTTPS, pools connections, and fails over between nodes.
//!
//! The CLI, benchmarks, tests and fault injection all use [`Client`]; start reading there. The client implements only the
//! protocol: request and response bodies are untyped JSON with the ECS API's field names. It shares no code with the server, so
//! that a bug cannot cancel itself out.
//!
//! A call that fails with [`ClientError::Timeout`] or [`ClientError::Interrupted`] may have taken effect. Retry it only if it is
//! idempotent, for example because it has a `clientToken`. [`Client::call_until`] retries until a deadline. Reads automatically
//! fail over to the next node when a connection breaks.

mod answer;
mod backup;
mod client;
mod config;
mod error;
mod events;
mod identity;
mod message;
mod pages;
mod profile;
mod proxy;
mod session;
mod sign;
mod tls;
mod unsigned;
mod wait;

pub use backup::Download;
pub use client::{Client, Shown};
pub use config::{ClientConfig, ConfigError, DEFAULT_TIMEOUT};
pub use error::ClientError;
pub use events::{EventQuery, Events, ToldEvent};
pub use identity::Identity;
pub use message::is_read_only;
pub use pages::DESCRIBED_AT_ONCE;
pub use profile::with_profile;
pub use proxy::HttpProxy;
pub use session::{SessionEvent, SessionInput, SessionOutput, TerminalSize};
pub use wait::{TaskStatus, WaitError};

/// A fresh `clientToken`: 128 random bits, so that a call that carries it can be repeated without running twice.
#[must_use]
pub fn client_token() -> String {
    uuid::Uuid::new_v4().to_string()
}
