//! The gRPC protocols between Quorate's own processes. Read `proto/*.proto`; `tests/generated.rs` writes the Rust code from those files.
#![allow(
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::too_many_lines,
    unused_qualifications
)]

pub mod build_info;
mod cidr;
mod repeat;

/// Agent and control plane.
pub mod agent {
    include!("generated/quorate.agent.v1.rs");
}

/// Blobs and images.
pub mod blobs {
    include!("generated/quorate.blobs.v1.rs");
}

/// A machine that joins, and a node.
pub mod machine {
    include!("generated/quorate.machine.v1.rs");
}

/// Logs, metrics and exec sessions.
pub mod monitoring {
    include!("generated/quorate.monitoring.v1.rs");
}

/// Node and node.
pub mod peer {
    include!("generated/quorate.peer.v1.rs");
}

/// Follows the instance's id in the refusal that the agent of a deregistered instance gets. Agents match on it, so it cannot change.
pub const REMOVED_FROM_CLUSTER: &str = "was removed from the cluster";
