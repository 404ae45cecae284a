//! The faults that a plan can contain. `run::nemesis` injects them.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::world::Place;
use crate::world::network::NetworkConditions;

/// One fault.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Fault {
    /// When it begins, in milliseconds since the run began.
    pub at_ms: u64,
    /// How long it lasts.
    pub for_ms: u64,
    /// The kind of fault and its target.
    pub what: FaultKind,
}

/// The node, host or client that a fault affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Target {
    /// The leader at the start of the fault, or node 1 if there is no leader.
    Leader,
    /// The node with this id.
    Node(u64),
    /// The host with this number.
    Host(u32),
    /// The client with this number.
    Client(u32),
}

/// Kinds of faults.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultKind {
    /// Drops traffic from the first target to the second. The opposite direction still works.
    Cut(Target, Target),
    /// Drops all traffic to and from the target.
    Isolate(Target),
    /// Drops all traffic from the target.
    Mute(Target),
    /// Drops all traffic to the target.
    Deafen(Target),
    /// Partitions the listed nodes, hosts and clients from all others.
    Split(Vec<Place>),
    /// Delays messages from the first target to the second by the given milliseconds.
    Slow(Target, Target, u64),
    /// Delays messages between this node and all other nodes by the given milliseconds in each direction.
    SlowLinks(Target, u64),
    /// Cuts the first node off from every node except the second.
    ReachesOnly(Target, Target),
    /// The node cannot open connections to other nodes. Incoming connections still work.
    Firewall(Target),
    /// Applies `Firewall` to the next node that wins an election, at the moment it wins.
    FirewallNextLeader,
    /// Between this node and the others, large appends and snapshots never arrive, as behind a link with too small an MTU.
    DropsLarge(Target),
    /// Applies these delays and loss rates to the whole network.
    Storm(NetworkConditions),
    /// Kills the node's process while its machine stays up. The node restarts when the fault ends.
    Kill(Target),
    /// The node's machine loses power. Afterwards it starts again.
    Power(Target),
    /// The node's machine loses power after the given number of further disk operations.
    PowerAfter(Target, u64),
    /// All nodes lose power at once.
    Blackout,
    /// The node is shut down gracefully and restarted.
    Restart(Target),
    /// An operator changes the cluster. Unlike a real fault, the change is never undone.
    Operate(OperatorAction),
    /// One disk operation of the node fails, after the given number of further operations.
    DiskFails(Target, u64),
    /// The node's disk is full.
    DiskFull(Target),
    /// Each fsync on the node takes the given milliseconds longer.
    DiskSlow(Target, u64),
    /// Each fsync on the node hangs. The node is restarted when the fault ends.
    DiskHangs(Target),
    /// The target's wall clock jumps by the given milliseconds, and jumps back when the fault ends.
    ClockJump(Target, i64),
    /// The host's agent is killed and restarted.
    KillAgent(u32),
    /// The host's agent is killed repeatedly.
    FlapAgent(u32),
    /// A second agent with the same identity runs on a machine of its own.
    CloneAgent(u32),
    /// The machine loses power, with its agent and all containers.
    HostPower(u32),
    /// Each call to the host's container runtime takes up to the given milliseconds longer.
    RuntimeSlow(u32, u64),
    /// Every call to the host's container runtime fails.
    RuntimeRefuses(u32),
}

/// An operator's action on the nodes, as done with the `quorate node` commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OperatorAction {
    /// Adds a node with an empty disk.
    Join,
    /// Permanently replaces the target with a new node.
    Replace(Target),
    /// Permanently removes the target, if that is safe.
    Remove(Target),
    /// Transfers leadership to the target.
    Transfer(Target),
    /// Makes the target a voter, even if the number of voters becomes even.
    Promote(Target),
    /// Restarts the target with the next release.
    Upgrade(Target),
    /// Restarts the target with the previous release. This works only until all nodes have been upgraded.
    Downgrade(Target),
    /// Forces a new cluster from the node with the newest log. All other nodes are permanently lost.
    Recover,
    /// Damages the target's disk. If the node cannot continue with that disk, a new node replaces it.
    Spoil(Target, Damage),
}

/// A kind of disk damage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Damage {
    /// The disk is rolled back by the given milliseconds.
    Older(u64),
    /// The disk is wiped.
    Empty,
    /// The bit at this offset is flipped. The offset wraps around the total size of all files.
    Flipped(u64),
}

impl FaultKind {
    /// A short name for the kind of fault.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Cut(..) => "cut",
            Self::Isolate(_) => "isolate",
            Self::Mute(_) => "mute",
            Self::Deafen(_) => "deafen",
            Self::Split(_) => "split",
            Self::Slow(..) => "slow",
            Self::SlowLinks(..) => "slow-links",
            Self::ReachesOnly(..) => "reaches-only",
            Self::Firewall(_) | Self::FirewallNextLeader => "firewall",
            Self::DropsLarge(_) => "drops-large",
            Self::Storm(_) => "storm",
            Self::Kill(_) => "kill",
            Self::Power(_) => "power",
            Self::PowerAfter(..) => "power-after",
            Self::Blackout => "blackout",
            Self::Restart(_) => "restart",
            Self::Operate(_) => "operate",
            Self::DiskFails(..) => "disk-fails",
            Self::DiskFull(_) => "disk-full",
            Self::DiskSlow(..) => "disk-slow",
            Self::DiskHangs(_) => "disk-hangs",
            Self::ClockJump(..) => "clock-jump",
            Self::KillAgent(_) => "kill-agent",
            Self::FlapAgent(_) => "flap-agent",
            Self::CloneAgent(_) => "clone-agent",
            Self::HostPower(_) => "host-power",
            Self::RuntimeSlow(..) => "runtime-slow",
            Self::RuntimeRefuses(_) => "runtime-refuses",
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} for {} ms", self.what, self.for_ms)
    }
}
