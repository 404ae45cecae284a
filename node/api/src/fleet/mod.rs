//! Upkeep of machines: hooks, rolls and managed scaling.
//!
//! All of it is rows of the generic table. [`reconcile`] is pure, and each command that it returns expects the versions of the rows that it was
//! decided on, so a new leader continues where the old one stopped and repeats no step.

mod demand;
pub mod hooks;
pub(crate) mod machines;
pub(crate) mod roll;
pub(crate) mod roll_operations;
pub(crate) mod scaling;

use std::collections::BTreeMap;

use quorate_core::events::FleetEvent;
use quorate_core::ids::{ClusterName, InstanceId, ProviderName};
use quorate_core::{Command, StateVersion};

pub use self::machines::{ProviderCall, finish_call};
pub use self::scaling::GroupLimits;
use crate::context::Context;
use crate::records::{Changes, Record};

/// What the leader has to do.
#[derive(Default)]
pub struct Decisions {
    /// Independent of each other.
    pub commands: Vec<Command>,
    /// Calls that the state asks for. They are returned until [`finish_call`] has recorded their result.
    pub calls: Vec<ProviderCall>,
}

/// Advances every roll, and scales every managed capacity provider. `groups` is this node's setting `scaling-groups`.
#[must_use]
pub fn reconcile(cx: &Context<'_>, groups: &BTreeMap<String, GroupLimits>) -> Decisions {
    let mut decisions = Decisions::default();
    if cx.state.version() < StateVersion::FLEET {
        return decisions;
    }
    decisions
        .commands
        .extend(Record::list(cx.state, "").filter_map(|one| roll::advance(cx, one)));
    for provider in cx.state.providers() {
        scaling::reconcile(cx, provider, groups, &mut decisions);
    }
    decisions
}

/// The parts of one atomic command.
struct Step {
    cluster: ClusterName,
    provider: Option<ProviderName>,
    changes: Changes,
    commands: Vec<Command>,
}

impl Step {
    fn new(cluster: &ClusterName, provider: Option<&ProviderName>) -> Self {
        Self {
            cluster: cluster.clone(),
            provider: provider.cloned(),
            changes: Changes::default(),
            commands: Vec::new(),
        }
    }

    fn emit(&mut self, name: &str, reason: String) {
        let event = FleetEvent {
            cluster: self.cluster.clone(),
            provider: self.provider.clone(),
            name: name.to_owned(),
            reason,
        };
        self.commands.push(Command::EmitFleetEvent(Box::new(event)));
    }

    fn set_draining(&mut self, instance: InstanceId, is_draining: bool) {
        self.commands.push(Command::SetDraining {
            instances: vec![instance],
            is_draining,
        });
    }

    fn into_command(self) -> Command {
        Command::Atomic(
            [self.changes.into_command()]
                .into_iter()
                .chain(self.commands)
                .collect(),
        )
    }
}
