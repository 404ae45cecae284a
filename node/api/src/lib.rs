//! Re-exports the whole API from one crate. The handlers are in the crates under `node/services`; start with `quorate-services`.
//!
//! The modules below keep the paths of earlier releases working for items that have since moved.
#![expect(missing_docs, reason = "the items are documented where they are now")]

pub use quorate_services::*;

pub mod notifications {
    pub use quorate_services::alerts;
    pub use quorate_services::notifications::*;
}

pub mod acm {
    pub use quorate_controllers::certificates::{AcmeDirectory, Order};
    pub use quorate_services::acm::*;
}

pub mod autoscaling {
    pub use quorate_controllers::autoscaling::Evaluation;
    pub use quorate_services::autoscaling::*;
}

pub mod cloudwatch {
    pub use quorate_controllers::alarms::Evaluation;
    pub use quorate_services::cloudwatch::*;
}

pub mod events {
    pub use quorate_controllers::rules::Matcher;
    pub use quorate_services::events::*;
}

pub mod automation {
    use quorate_core::{Command, Mint};
    pub use quorate_services::automation::*;

    use crate::Context;
    pub use quorate_controllers::schedules::{HttpCall, finish_call, has_work};
    use quorate_controllers::{Call, schedules};

    #[derive(Default)]
    pub struct Decisions {
        pub commands: Vec<Command>,
        pub calls: Vec<HttpCall>,
    }

    pub fn reconcile(cx: &Context<'_>, is_clock_trusted: bool, mint: &mut Mint) -> Decisions {
        let step = schedules::act_on_due(cx, is_clock_trusted, mint);
        let calls = step.calls.into_iter().filter_map(|call| {
            if let Call::Http(call) = call {
                Some(call)
            } else {
                None
            }
        });
        Decisions {
            commands: step.commands,
            calls: calls.collect(),
        }
    }
}

pub mod fleet {
    pub use quorate_services::fleet::*;
    use std::collections::BTreeMap;

    use quorate_core::{Command, Mint};

    use crate::Context;
    pub use quorate_controllers::machines::{GroupLimits, ProviderCall, finish_call};
    use quorate_controllers::{Call, Controller as _, Observations, machines, rolls};

    #[derive(Default)]
    pub struct Decisions {
        pub commands: Vec<Command>,
        pub calls: Vec<ProviderCall>,
    }

    pub fn reconcile(cx: &Context<'_>, groups: &BTreeMap<String, GroupLimits>) -> Decisions {
        let (cx, unused) = (
            Context {
                wall: cx.now,
                ..*cx
            },
            &mut Mint::new([0; 32]),
        );
        let mut commands = rolls::Rolls
            .reconcile(&cx, Observations::default(), unused)
            .commands;
        let step =
            machines::Machines(groups.clone()).reconcile(&cx, Observations::default(), unused);
        commands.extend(step.commands);
        let calls = step.calls.into_iter().filter_map(|call| {
            if let Call::Provider(call) = call {
                Some(call)
            } else {
                None
            }
        });
        Decisions {
            commands,
            calls: calls.collect(),
        }
    }
}
