//! quorate-agent: the process on every container instance. It joins a cluster through any node, runs what it is assigned, and
//! reports what it sees.
//!
//! `plan` decides and is pure; `observe` and `assigned` are what it decides from; `session` talks, `runtime` does, `agent` is the
//! loop around them, and `start` puts it on a real machine. [`run_in`] is the same loop in surroundings of one's own choice.
//! Without a control plane the tasks go on, and the tasks of services are restarted when they exit.
//! Nothing of the control plane's own crates is used here but `quorate-proto`, `quorate-pki` and `quorate-logstore`.

mod addresses;
mod agent;
mod assigned;
mod clock;
mod config;
mod connect;
mod dial;
mod enrollment;
mod firelens;
mod gpus;
mod hooks;
mod host;
mod identity;
mod image_proxy;
mod inspection;
mod launch;
mod leftovers;
mod machine_check;
mod metadata;
mod monitor;
mod network;
mod node_client;
mod node_wire;
mod observe;
mod own_address;
mod plan;
mod report;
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
pub use config::{
    AgentError, Config, PortRange, PullBehavior, RuntimeChoice, Span, TaskNetworkChoice,
};
pub use connect::{Connect, Wire};
pub use enrollment::{first_nodes, join};
pub use hooks::HookRunner;
pub use host::Host;
pub use identity::{Boot, Identity, IdentityStore};
pub use leftovers::leftovers;
pub use machine_check::{TaskProbes, host_firewall, probe_tasks, served_ports, target_ports};
pub use network::probe::{BlockedHop, HostFirewall, HostPort, Reach, Zones, reach_from_outside};
pub use network::{DATAPLANE_COMMAND, NetworkMember};
pub use runtime::choice::{
    Detected, EngineHealth, ImageFacts, check_engine, detect, export_image, import_image,
    inspect_image, remove_image,
};
pub use runtime::process::{PROCESS_SHIM, shim_main};
pub use start::{clean, run};
pub use stored::AssignmentStore;
pub use volumes::VolumeRunner;
pub use volumes::pause::{VOLUME_PAUSE, pause_main};

// Names of the first release.
#[doc(hidden)]
pub use self::Environment as Surroundings;
