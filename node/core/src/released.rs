//! The names that renamed items had in a release. Each module here is re-exported by the module of the same name.

pub(crate) mod root {
    pub use crate::{
        ArnScope as Realm, IdGenerator as Mint, Liveness as Heard, node_health as vitals,
        reconcile as duties,
    };
}

pub(crate) mod agreement {
    pub use crate::agreement::compare_digests as judge;
}

pub(crate) mod command {
    pub use crate::command::{RequestedRules as Asked, TaskDemand as Wish, Transition as Turn};
}

pub(crate) mod history {
    pub use crate::history::{AppliedEntry as Passed, HistoryRange as Passage};
}

pub(crate) mod members {
    pub use crate::members::MembershipRequest as Wish;
}

pub(crate) mod mint {
    pub use crate::mint::IdGenerator as Mint;
}

pub(crate) mod node_health {
    pub use crate::node_health::{
        HealthIssue as Ailment, NodeHealth as Vitals, health_issues as ailments,
    };
}

pub(crate) mod placement {
    pub use crate::placement::{
        ProviderPlacement as Shared, ProviderRequest as Tender, random_score as lot,
    };
}

pub(crate) mod reconcile {
    pub use crate::reconcile::{Liveness as Heard, reconcile as duties};
}

pub(crate) mod state {
    pub use crate::state::{RebalanceNeed as Crowd, RecentEvent as Said};
}

pub(crate) mod upgrade {
    pub use crate::upgrade::NodeRelease as Runs;
}

impl crate::events::Point {
    #[doc(hidden)]
    pub const fn behind(index: u64) -> Self {
        Self::after(index)
    }
}
