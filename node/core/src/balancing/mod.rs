//! Load balancing as the scheduler sees it: targets and their health, the proxies on instances, traffic shifts and Service Connect.
//!
//! Balancers, listeners, rules and target groups are rows of the generic table. A task's targets are part of the task.

mod connect;
pub(crate) mod entries;
mod proxy;
pub mod rows;
mod target;
mod traffic;

use serde::{Deserialize, Serialize};

pub use connect::{Alias, AliasSpec, AppProtocol, Connect};
pub use entries::{ConnectClient, IngressInstance, KeyHolders, Target};
pub use proxy::{Proxy, ProxyRole, ProxyStatus};
pub use target::{CheckFailure, Drain, TargetHealth, TargetSpec, TaskTarget};
pub use traffic::{Route, ShiftPlan, ShiftStep, Traffic, WHOLE};

/// Marks an instance for ingress, unless its value is `false`.
pub const INGRESS_ATTRIBUTE: &str = "quorate.ingress";
/// The value of [`INGRESS_ATTRIBUTE`] with which an upgrade keeps an instance serving. It does not exclude unmarked instances.
pub const INGRESS_KEPT: &str = "kept-by-upgrade";
/// The attribute of an instance whose join token does not allow it to serve load balancers. The node sets it at registration.
pub const INGRESS_DENIED_ATTRIBUTE: &str = "quorate.ingress.denied";
/// The agent of an instance with this attribute can run the proxy.
pub const PROXY_CAPABILITY: &str = "quorate.capability.proxy";
/// The agent of an instance with this attribute translates stable addresses, and its proxy serves the stable addresses of
/// internal balancers.
pub const STABLE_ADDRESS_CAPABILITY: &str = "quorate.capability.stable-addresses";

/// How traffic reaches the tasks of one service revision.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Balancing {
    /// The targets for `loadBalancers`, followed by the targets for Service Connect and for a stable address.
    pub targets: Vec<TargetSpec>,
    /// `serviceConnectConfiguration`, if it is enabled.
    pub connect: Option<Connect>,
    /// Flips with each traffic shift, so that blue and green are in different Service Connect groups.
    pub is_alternate: bool,
    /// Set if its deployment shifts traffic instead of replacing tasks.
    pub shift: Option<ShiftPlan>,
}

impl Balancing {
    /// Whether the revision uses no load balancing feature.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
