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
pub mod distribution;
mod repeat;

/// The protocol between agents and the control plane.
pub mod agent {
    include!("generated/quorate.agent.v1.rs");
}

/// The transfer of blobs and images.
pub mod blobs {
    include!("generated/quorate.blobs.v1.rs");
}

/// The protocol between a joining machine and a node.
pub mod machine {
    include!("generated/quorate.machine.v1.rs");
}

/// Logs, metrics and exec sessions.
pub mod monitoring {
    include!("generated/quorate.monitoring.v1.rs");
}

/// The protocol between control plane nodes, including Raft.
pub mod peer {
    include!("generated/quorate.peer.v1.rs");
}

/// The metadata of the refusal that a deregistered instance's agent gets. Its value is the instance's id.
pub const REMOVED_INSTANCE: &str = "quorate-removed-instance";
/// The text that follows the instance's id in that refusal. Release 0.3.0 has no metadata there, and relies on this text.
pub const REMOVED_FROM_CLUSTER: &str = "was removed from the cluster";
