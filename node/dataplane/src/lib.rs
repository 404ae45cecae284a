//! The data plane: a process of its own on each instance, which serves DNS, load balancers and Service Connect from the endpoint table.
//!
//! ```text
//! node --gRPC--> agent --appends--> table.log --follows--> data plane
//!      <--heartbeat--  <--reads---- status.PID <--writes--
//! ```
//!
//! Files are all that connects it to the agent, so it keeps serving while the agent restarts or the control plane is down.

mod dns;
mod file_events;
mod floating;
mod handover;
mod journal;
mod process;
mod proxy;
mod random;
mod security;
mod stable;
mod status;
mod table;
mod traffic;

pub use dns::{Names, name_servers};
pub use floating::FloatingAddress;
pub use journal::JournalWriter;
pub use process::{DNS_PORT, pid_file, run};
pub use proxy::{
    CONNECT_PORT, ListenerPort, PROXY_MARK, VIRTUAL_RANGE, fetch, listener_ports, matches,
};
pub use quorate_resources::STABLE_RANGE;
pub use security::real_range;
pub use stable::{Destination, StableAddresses, Translation};
pub use status::read_status;
pub use table::{Change, LOCAL_KEY, OwnNetwork, Table, gateway};
pub use traffic::take_traffic;
