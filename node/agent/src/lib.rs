//! The agent, which runs on every container instance. It joins a cluster through any control-plane node, runs the tasks assigned
//! to it and reports their state. While the control plane is unreachable, tasks keep running and service tasks are restarted when
//! they exit.
//!
//! # Where to start
//! Read `agent`, the event loop, first. It passes the desired state (`tasks::assigned`) and the actual state (`tasks::observe`) to the
//! pure planner (`tasks::plan`), and executes the resulting actions through a [`runtime`]. `connection` talks to the control plane.
//! [`run`] starts the loop on a real machine, and [`run_in`] starts it with injected dependencies, as simulations do.
//!
//! # Terms
//! - *Full set*: the complete list of an instance's assignments at one Raft index. Later changes arrive as deltas.
//! - *Fencing index*: the Raft index of a task's assignment.
//! - *Tag*: the metadata stored with each container, from which a restarted agent rebuilds its state.
//! - *Touched task*: a task that has changed, and that the loop's next turn must process.
//! - *Task network*: the VXLAN overlay that connects tasks across instances.
//! - *Sticky volume*: a volume that ties its tasks to the instance with its data. A *copy* is one generation of that data on one machine.
//!
//! The only control-plane crates that the agent uses are `quorate-proto`, `quorate-pki`, `quorate-logstore`, `quorate-resources`
//! and `quorate-volumes`.

mod agent;
mod clock;
mod config;
mod connection;
mod faults;
#[cfg(test)]
mod guest_kernel;
mod images;
mod machine;
mod migrate;
mod monitor;
mod network;
mod pidfd;
pub mod runtime;
mod s3;
mod start;
mod tasks;
mod volumes;

pub use agent::{Environment, run_in, run_with_hooks, run_with_runners};
pub use clock::Clock;
pub use config::{AgentError, Config, PortRange, PullBehavior, RuntimeChoice, TaskNetworkChoice};
pub use connection::addresses::Addresses;
pub use connection::channel::{Connect, Wire};
pub use connection::enrollment::{JoinOutcome, first_nodes, join};
pub use connection::identity::{Boot, Identity, IdentityStore};
pub use connection::tcp::reach_node;
pub use faults::{FAULT_HOLDER, fault_main};
pub use machine::hooks::HookRunner;
pub use machine::host::Host;
pub use machine::leftovers::leftovers;
pub use machine::probes::{
    TaskProbes, host_firewall, probe_tasks, served_ports, target_ports, unencrypted_public_address,
};
pub use machine::retire::{LocalInstance, delete_volumes, local_instance};
pub use network::probe::{BlockedHop, HostFirewall, HostPort, Reach, Zones, reach_from_outside};
pub use network::{DATAPLANE_COMMAND, NetworkMember, has_wireguard};
pub use runtime::choice::{
    EngineHealth, ImageFacts, check_engine, engine_version, export_image, import_image,
    inspect_image, remove_image,
};
pub use runtime::process::{PROCESS_SHIM, shim_main};
pub use start::{clean, run};
pub use tasks::stored::AssignmentStore;
pub use volumes::VolumeRunner;
pub use volumes::pause::{VOLUME_PAUSE, pause_main};
