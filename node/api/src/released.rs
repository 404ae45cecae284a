//! The paths that the controllers had in release 16aaf3d.
//!
//! `quorate-controllers` depends on this crate, so it cannot be re-exported here. Its sources are compiled as a module instead. No node uses this copy.
#![allow(
    missing_docs,
    dead_code,
    unreachable_pub,
    reason = "only what the release exported is reachable"
)]

#[path = "../../controllers/src/lib.rs"]
pub(crate) mod controllers;

pub(crate) mod acm {
    pub use super::controllers::certificates::{AcmeDirectory, Order};
}

pub(crate) mod autoscaling {
    pub use super::controllers::autoscaling::Evaluation;
}

pub(crate) mod cloudwatch {
    pub use super::controllers::alarms::Evaluation;
}

pub(crate) mod events {
    pub use super::controllers::rules::Matcher;
}

pub(crate) mod automation {
    use quorate_core::{Command, Mint};

    pub use super::controllers::schedules::{HttpCall, finish_call, has_work};
    use super::controllers::{Call, schedules};
    use crate::Context;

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

pub(crate) mod fleet {
    use std::collections::BTreeMap;

    use quorate_core::{Command, Mint};

    pub use super::controllers::machines::{GroupLimits, ProviderCall, finish_call};
    use super::controllers::{Call, Controller as _, Observations, machines, rolls};
    use crate::Context;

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
