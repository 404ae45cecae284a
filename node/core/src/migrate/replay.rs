//! The rules of `apply` that have changed since the first release.
//!
//! Every log begins at state version 1, and a node replays the entries after its newest snapshot. An entry must have the effect that
//! it had when it was written, or the replicas diverge. No entry is written under an old rule any more, so code that only decides
//! on commands never asks for a rule.

use crate::{State, StateVersion};

/// A behaviour that states below a certain version lack.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ReplayRule {
    /// A snapshot ends with named sections.
    SnapshotSections,
    /// A task set that is scaled above zero can be deleted without force.
    ScaledTaskSetDeletion,
    /// An `awsvpc` task needs an address on the task network.
    TaskNetwork,
    /// The default cluster runs the Fargate tasks of a cluster without instances.
    FargateHosting,
    /// Lost tasks stay until they are replaced. The state records steady tasks, failed starts and unconfirmed stops.
    Resilience,
    /// Exit code 0 can complete a service.
    Completion,
    /// The copies of a volume have epochs.
    VolumeEpochs,
    /// After a restore, fencing a volume waits for writers that the state does not know.
    UnknownWriters,
    /// An instance records when it was removed.
    RemovalTimes,
    /// An exit at a reboot or before a restore completes no service.
    InterruptedExits,
    /// The instances of a cluster form a ring, in which they watch each other.
    Neighbours,
}

impl ReplayRule {
    fn since(self) -> StateVersion {
        StateVersion(match self {
            Self::SnapshotSections | Self::ScaledTaskSetDeletion => 2,
            Self::TaskNetwork => 4,
            Self::FargateHosting => 7,
            Self::Resilience => 9,
            Self::Completion => 15,
            Self::VolumeEpochs => 16,
            Self::UnknownWriters => 17,
            Self::RemovalTimes => 19,
            Self::InterruptedExits | Self::Neighbours => 23,
        })
    }
}

impl State {
    /// Whether the rule applies at the state's version.
    pub(crate) fn follows(&self, rule: ReplayRule) -> bool {
        self.version() >= rule.since()
    }
}
