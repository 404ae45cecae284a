//! The paths that moved or renamed items had in the first release.
#![expect(missing_docs, reason = "each item is documented where it is defined")]

pub use crate::services::NodeServices as Rooms;

pub mod consensus {
    pub use quorate_core::history::{At, HistoryLimits};
    pub use quorate_raft::*;
    pub use quorate_raft::{
        InspectError as SurveyError, NewClusterError as AnewError, OfflineStore as Survivor,
        force_new_cluster as begin_anew, inspect as survey,
    };
}

pub mod operations {
    pub use quorate_api::ecs::model;
    pub use quorate_api::{Caller, Kind, Operation, Service, find};
    pub use quorate_aws::exception;
    pub use quorate_core::history::At;

    pub use crate::executor::{Executor as Operations, Request, Response as Shown, Unsettled};
}

pub mod steward {
    pub use crate::reconciler::Reconciler as Steward;
}
