//! The words Quorate's own processes say to each other, generated from `proto/*.proto`. No logic lives here.
#![allow(missing_docs, unreachable_pub, clippy::all, unused_qualifications)]

pub mod build_info;
mod cidr;
mod repeat;

/// Agent and control plane.
pub mod agent {
    tonic::include_proto!("quorate.agent.v1");
}

/// Blobs and images.
pub mod blobs {
    tonic::include_proto!("quorate.blobs.v1");
}

/// A machine that joins, and a node.
pub mod machine {
    tonic::include_proto!("quorate.machine.v1");
}

/// Logs, metrics and exec sessions.
pub mod monitoring {
    tonic::include_proto!("quorate.monitoring.v1");
}

/// Node and node.
pub mod peer {
    tonic::include_proto!("quorate.peer.v1");
}

/// Follows the instance's id in the refusal that the agent of a deregistered instance gets. Agents match on it, so it cannot change.
pub const REMOVED_FROM_CLUSTER: &str = "was removed from the cluster";
