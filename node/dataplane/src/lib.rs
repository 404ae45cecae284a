//! The data plane: a process of its own on each instance, which serves DNS from the endpoint table.
//!
//! ```text
//! node --gRPC--> agent --appends--> table.log --follows--> data plane
//! ```
//!
//! The file is all that connects it to the agent, so it keeps answering while the agent restarts or the control plane is down.

mod dns;
mod journal;
mod process;
mod table;

pub use dns::{Names, name_servers};
pub use journal::JournalWriter;
pub use process::{DNS_PORT, pid_file, run};
pub use table::{Change, LOCAL_KEY, OwnNetwork, Table, gateway};
