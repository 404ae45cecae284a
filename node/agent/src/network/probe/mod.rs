//! Tests with real packets that tasks on this machine have the connectivity they need. Used by `doctor`, `join`, `network check`
//! and the agent.
//!
//! ```text
//! container with a task's link --> DNS, metadata, Service Connect <-- container on Docker's bridge
//!   |      ^
//!   v      '-- the proxy's marked packets
//! a second task's link                      a link of no known kind --> the ports that other machines use
//! ```
//!
//! The containers only hold network namespaces, in which this process opens the sockets. All of it is removed afterwards.

mod checks;
mod gateways;
mod hop;
mod local;
mod neighbours;
mod peers;
mod silence;
mod sockets;
mod wiring;

pub(super) use self::checks::Checks;
pub(super) use self::gateways::ping;
pub use self::hop::{BlockedHop, HostFirewall, HostPort, Zones};
pub use self::local::{Reach, reach_from_outside};
pub(crate) use self::local::{Site, probe_tasks};
pub(super) use self::neighbours::Neighbours;
pub(crate) use self::wiring::claim;
pub(super) use self::wiring::probe_address;
