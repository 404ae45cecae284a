//! Commands about the proxies on instances.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::balancing::{CheckFailure, ProxyRole, ProxyStatus};
use crate::ids::{InstanceId, SessionId};
use crate::state::HostPort;

/// The leader's decision about one instance's proxy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxyAssignment {
    /// The container instance.
    pub instance: InstanceId,
    /// The instance's session when the leader decided.
    pub session: SessionId,
    /// Its role from now on.
    pub role: ProxyRole,
    /// The ports to reserve.
    pub ports: BTreeSet<HostPort>,
    /// Whether the proxy is lost, so that task stops no longer wait for it.
    pub is_lost: bool,
}

/// A change in what a proxy reports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxyReport {
    /// The container instance.
    pub instance: InstanceId,
    /// The session that carried it.
    pub session: SessionId,
    /// The new status, which replaces the previous status.
    pub status: ProxyStatus,
    /// Whether the proxy has no role and no remaining connections.
    pub is_idle: bool,
    /// Health check results. They are ignored unless the proxy is a checker.
    pub verdicts: Vec<TargetVerdict>,
}

impl ProxyReport {
    pub(crate) fn has_abstention(&self) -> bool {
        self.verdicts
            .iter()
            .filter_map(|it| it.failure.as_ref())
            .any(|it| it.is_unreachable)
    }
}

/// A checker's verdict on one target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetVerdict {
    /// The id of a task, or of a registered target's row.
    pub owner: String,
    /// The ARN of the target group.
    pub group: String,
    /// `None`: healthy.
    pub failure: Option<CheckFailure>,
}
