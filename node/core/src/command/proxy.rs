//! Commands about the proxies on instances.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::balancing::{CheckFailure, ProxyRole, ProxyStatus};
use crate::ids::{InstanceId, SessionId};
use crate::state::HostPort;

/// The leader's decision about one instance's proxy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxyAssignment {
    /// Whose.
    pub instance: InstanceId,
    /// The session that it was decided on.
    pub session: SessionId,
    /// Its role from now on.
    pub role: ProxyRole,
    /// The ports to reserve.
    pub ports: BTreeSet<HostPort>,
    /// Whether stops no longer wait for it.
    pub is_lost: bool,
}

/// A change in what a proxy reports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxyReport {
    /// Whose.
    pub instance: InstanceId,
    /// The session that carried it.
    pub session: SessionId,
    /// Replaces the last one.
    pub status: ProxyStatus,
    /// It has no role and no connection from a time when it had one.
    pub is_idle: bool,
    /// They count only if it is a checker.
    pub verdicts: Vec<Verdict>,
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
pub struct Verdict {
    /// The id of a task, or of a registered target's row.
    pub owner: String,
    /// The ARN of the target group.
    pub group: String,
    /// `None`: healthy.
    pub failure: Option<CheckFailure>,
}
