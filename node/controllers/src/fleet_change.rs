//! Collects the row changes, commands and events of one step of a roll or of managed scaling into a single atomic command.

use quorate_core::Command;
use quorate_core::events::FleetEvent;
use quorate_core::ids::{ClusterName, InstanceId, ProviderName};
use quorate_services::records::Changes;

pub(crate) struct FleetChange {
    pub(crate) cluster: ClusterName,
    provider: Option<ProviderName>,
    pub(crate) changes: Changes,
    pub(crate) commands: Vec<Command>,
}

impl FleetChange {
    pub(crate) fn new(cluster: &ClusterName, provider: Option<&ProviderName>) -> Self {
        Self {
            cluster: cluster.clone(),
            provider: provider.cloned(),
            changes: Changes::default(),
            commands: Vec::new(),
        }
    }

    pub(crate) fn emit(&mut self, name: &str, reason: String) {
        let event = FleetEvent {
            cluster: self.cluster.clone(),
            provider: self.provider.clone(),
            name: name.to_owned(),
            reason,
        };
        self.commands.push(Command::EmitFleetEvent(Box::new(event)));
    }

    pub(crate) fn set_draining(&mut self, instance: InstanceId, is_draining: bool) {
        self.commands.push(Command::SetDraining {
            instances: vec![instance],
            is_draining,
        });
    }

    pub(crate) fn into_command(self) -> Command {
        Command::Atomic(
            [self.changes.into_command()]
                .into_iter()
                .chain(self.commands)
                .collect(),
        )
    }
}
