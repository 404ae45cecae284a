//! Keeps the public paths of earlier releases working, for items that have since been moved or renamed.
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

    pub use crate::executor::{
        Executor as Operations, Request, Response as Shown, RetryReason as Unsettled,
    };
}

pub mod steward {
    pub use super::reconciler::Reconciler as Steward;
}

/// Runs only the `services` controller.
pub mod reconciler {
    use std::sync::Arc;

    use quorate_controllers::services::Services;
    use quorate_core::{ArnScope, Policy};
    use quorate_raft::Consensus;
    use tokio_util::sync::CancellationToken;
    use tokio_util::task::TaskTracker;

    use crate::Keychain;
    use crate::controllers::{Machine, Runner};
    use crate::executor::Executor;
    use crate::planner::Planner;

    pub struct Reconciler(Consensus, Policy);

    impl Reconciler {
        pub fn new(consensus: Consensus, policy: Policy) -> Self {
            Self(consensus, policy)
        }

        pub async fn run(self, stop: CancellationToken) {
            // This controller uses neither ARNs nor keys.
            let (arn_scope, keychain) = (
                ArnScope {
                    region: String::new(),
                    account: String::new(),
                },
                Arc::new(Keychain::new([0; 32])),
            );
            let planner = Planner::start(self.0.clone(), stop.clone(), &TaskTracker::new());
            let executor = Executor::new(
                self.0.clone(),
                planner,
                arn_scope,
                self.1,
                Arc::clone(&keychain),
            );
            let outside = Arc::new(Machine {
                health_port: 0,
                adviser: crate::controllers::acme::Adviser::default(),
                executor: executor.clone(),
                keychain,
                groups: Default::default(),
            });
            let runner = Runner {
                registry: Default::default(),
                consensus: self.0,
                executor,
                outside,
            };
            stop.run_until_cancelled(Box::pin(runner.run(Services::default())))
                .await;
        }
    }
}

pub(crate) mod in_executor {
    pub use crate::executor::RetryReason as Unsettled;
}

pub(crate) mod in_http {
    pub use crate::http::Handlers as Doors;
}

pub(crate) mod in_planner {
    pub use quorate_core::run_request::RunTaskRequest as RunAsk;
}

impl crate::Config {
    #[doc(hidden)]
    pub fn realm(&self) -> quorate_core::ArnScope {
        self.arn_scope()
    }
}
