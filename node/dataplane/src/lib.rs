//! The data plane: a process of its own on each instance, which serves DNS, load balancers and Service Connect from the endpoint table.
//!
//! ```text
//! node --gRPC--> agent --appends--> table.log --follows--> data plane
//!      <--heartbeat--  <--reads---- status.PID <--writes--
//! ```
//!
//! The data plane and the agent communicate only through files, so traffic continues while the agent restarts or the control plane is down.
//!
//! Start reading at [`run`] in `process`, then `table`, and then `dns` or `proxy`.
//!
//! # Terms
//! - *Endpoint table*: the key-value description of the cluster's network that nodes send to agents ([`Table`]).
//! - *Gateway*: an instance's own address in its subnet of the task network.
//! - *Ingress instance*: an instance that serves load balancers.
//! - *Alias*: in the proxy, a Service Connect name with a virtual address and a port.
//! - *Stable address*: the virtual IP address of a service or a load balancer, which the kernel translates by NAT.
//! - *Floating address*: a LAN address that fails over between ingress instances.
//! - *Predecessor* and *successor*: the old and the new data-plane process during an upgrade.

mod dns;
mod file_events;
mod floating;
mod handover;
mod journal;
mod process;
mod proxy;
mod random;
mod security;
mod shares;
mod stable;
mod status;
mod table;
mod traffic;

pub use dns::{Names, name_servers};
pub use floating::FloatingAddress;
pub use journal::JournalWriter;
pub use process::{DNS_PORT, pid_file, run};
pub use proxy::{
    CLIENT_MARK, CONNECT_PORT, ListenerPort, PROXY_MARK, RELAY_PORT, VIRTUAL_RANGE, fetch,
    listener_ports, matches,
};
pub use quorate_resources::STABLE_RANGE;
pub use security::{Boundaries, joins_members, matches_instances, real_range};
pub use shares::{Shares, Slot};
pub use stable::{Destination, StableAddresses, Translation};
pub use status::read_status;
pub use table::{Change, LOCAL_KEY, OwnNetwork, Table, gateway};
pub use traffic::take_traffic;
