//! Describes why a node exited or failed to start, and decides whether it is restarted.

use quorate_raft::StopReason;

/// Why a node did not start.
pub(super) struct Refusal {
    /// Whether retrying is useless, because the cluster has rejected the node or its disk is unusable.
    pub(super) is_final: bool,
    pub(super) why: String,
}

/// Whether a node that exited for this reason is restarted. A rejected or removed node is not.
pub(super) fn may_return(reason: &StopReason) -> bool {
    !matches!(
        reason,
        StopReason::Refused(_) | StopReason::Copy(_) | StopReason::Removed(_)
    )
}

/// Formats an error and its chain of sources on one line.
pub(super) fn causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text = format!("{text}: {cause}");
        source = cause.source();
    }
    text
}
