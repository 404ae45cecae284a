//! The agent, which runs on every container instance. It joins a cluster through any control-plane node, runs the tasks assigned
//! to it and reports their state. While the control plane is unreachable, tasks keep running and service tasks are restarted when
//! they exit.
//!
//! # Where to start
//! Read `agent`, the event loop, first. It passes the desired state (`assigned`) and the actual state (`observe`) to the pure
//! planner (`plan`), and executes the resulting actions through a [`runtime`]. `session` talks to the control plane. [`run`]
//! starts the loop on a real machine, and [`run_in`] starts it with injected dependencies, as simulations do.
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

mod access_logs;
mod addresses;
mod agent;
mod assigned;
mod clock;
mod config;
mod connect;
mod dial;
mod enrollment;
mod faults;
mod firelens;
mod gpus;
#[cfg(test)]
mod guest_kernel;
mod hooks;
mod host;
mod identity;
mod image_proxy;
mod inspection;
mod launch;
mod layer_cache;
mod leftovers;
mod machine_check;
mod metadata;
mod monitor;
mod network;
mod node_client;
mod node_wire;
mod observe;
mod own_address;
mod pidfd;
mod plan;
mod pulls;
mod report;
mod retire;
pub mod runtime;
mod s3;
mod session;
mod setup;
mod start;
mod stored;
mod volumes;

pub use addresses::Addresses;
pub use agent::{Environment, run_in, run_with_hooks, run_with_runners};
pub use clock::Clock;
pub use config::{AgentError, Config, PortRange, PullBehavior, RuntimeChoice, TaskNetworkChoice};
pub use connect::{Connect, Wire};
pub use dial::reach_node;
pub use enrollment::{JoinOutcome, first_nodes, join};
pub use faults::{FAULT_HOLDER, fault_main};
pub use hooks::HookRunner;
pub use host::Host;
pub use identity::{Boot, Identity, IdentityStore};
pub use leftovers::leftovers;
pub use machine_check::{
    TaskProbes, host_firewall, probe_tasks, served_ports, target_ports, unencrypted_public_address,
};
pub use network::probe::{BlockedHop, HostFirewall, HostPort, Reach, Zones, reach_from_outside};
pub use network::{DATAPLANE_COMMAND, NetworkMember, has_wireguard};
pub use retire::{LocalInstance, delete_volumes, local_instance};
pub use runtime::choice::{
    EngineHealth, ImageFacts, check_engine, engine_version, export_image, import_image,
    inspect_image, remove_image,
};
pub use runtime::process::{PROCESS_SHIM, shim_main};
pub use start::{clean, run};
pub use stored::AssignmentStore;
pub use volumes::VolumeRunner;
pub use volumes::pause::{VOLUME_PAUSE, pause_main};
