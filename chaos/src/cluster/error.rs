//! The error type for operations on a local cluster.

use std::io;
use std::path::PathBuf;

use quorate_client::ConfigError;

/// Why an operation on a cluster failed.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// There is no cluster in this directory.
    #[error("there is no cluster in {}", directory.display())]
    Missing {
        /// The directory that was searched.
        directory: PathBuf,
    },
    /// The directory for a new cluster is not empty. Its contents would be deleted along with the cluster.
    #[error("{} already contains {what}; {remedy}", directory.display())]
    Exists {
        /// The directory.
        directory: PathBuf,
        /// A description of the directory's contents.
        what: &'static str,
        /// Advice for the user.
        remedy: &'static str,
    },
    /// No member has this name.
    #[error("there is no member {name}; choose from: {known}")]
    Unknown {
        /// The requested name.
        name: String,
        /// The valid names.
        known: String,
    },
    /// A member is in the wrong state for the operation.
    #[error("{name} is {condition}, so it cannot be {wanted}")]
    Condition {
        /// The member.
        name: String,
        /// The member's state: running, paused or down.
        condition: &'static str,
        /// The requested operation, as a past participle such as "resumed".
        wanted: &'static str,
    },
    /// The operation needs a separate machine for the member, but the cluster runs on the loopback interface.
    #[error(
        "{name} has no separate machine, because the cluster runs on the loopback interface; run `quorate-chaos cluster up` as root, without --loopback"
    )]
    NoMachines {
        /// The member.
        name: String,
    },
    /// A fault was injected, but had no measurable effect.
    #[error("{fault} had no effect: {proof}")]
    NoEffect {
        /// The fault's name and description.
        fault: String,
        /// The measurement that should have shown an effect.
        proof: String,
    },
    /// The cluster is not ready to serve requests.
    #[error("{what}")]
    NotServing {
        /// The reason. If a process has exited, this includes the last lines of its log.
        what: String,
    },
    /// Part of the cluster could not be cleaned up.
    #[error("cleanup left behind: {what}")]
    LeftBehind {
        /// A description of the leftovers.
        what: String,
    },
    /// A system call or an external program failed.
    #[error("cannot {doing}")]
    System {
        /// The failed operation, as a verb phrase such as "start n1".
        doing: String,
        /// The underlying error.
        source: io::Error,
    },
    /// An API client could not be created.
    #[error("cannot create an API client for the cluster")]
    Client(#[from] ConfigError),
}

/// Returns a `map_err` adapter that wraps an I/O error with the name of the failed operation.
pub(crate) fn failed_to(doing: impl Into<String>) -> impl FnOnce(io::Error) -> ClusterError {
    let doing = doing.into();
    move |source| ClusterError::System { doing, source }
}
