//! Has the agents look for the host paths that a project mounts, before its services are placed.

use std::collections::BTreeSet;

use quorate_core::state::{Instance, InstanceStatus, WantedPaths};
use quorate_operations::project::Service;
use quorate_resources::profile::PATHS_CAPABILITY;
use quorate_services_base::context::Intent;
use quorate_services_base::records::{Changes, Record};

use super::pass::{Flow, Pass};

/// How long a version waits for an agent that does not answer, for example because a network file system hangs.
const ANSWER_LIMIT_S: f64 = 30.0;

impl Pass<'_> {
    /// Asks for the paths of all kept versions, because their tasks may still run or come back.
    pub(super) fn ask_for_paths(&mut self) -> Flow {
        let services = self
            .history
            .values()
            .filter(|_| !self.is_removal())
            .flat_map(|it| &it.services);
        let paths = BTreeSet::from_iter(services.flat_map(Service::host_paths));
        let id = format!("{}/{}", self.project.cluster, self.project.name);
        let known: WantedPaths = self.steps.state.table().read(&id).unwrap_or_default();
        if known.paths == paths {
            return Ok(());
        }
        let record = Record::upsert(&self.steps.state, &id, WantedPaths { paths });
        let mut changes = Changes::default();
        if record.data.paths.is_empty() {
            changes.delete(&record);
        } else {
            changes.put(&record);
        }
        self.steps.apply(Intent::Change(changes.into_command()))?;
        Ok(())
    }

    /// Waits until each agent has said which of the version's paths it has.
    pub(super) fn await_paths(&mut self) -> Flow {
        let cx = self.steps.cx;
        let paths = BTreeSet::from_iter(self.selected().into_iter().flat_map(Service::host_paths));
        if paths.is_empty()
            || cx.now.as_epoch_seconds() - self.project.versions[0].submitted_at > ANSWER_LIMIT_S
        {
            return Ok(());
        }
        let is_asked = |it: &&Instance| {
            it.connected
                && it.status != InstanceStatus::Inactive
                && it.attributes.contains_key(PATHS_CAPABILITY)
        };
        let silent = cx
            .state
            .instances_in(&self.project.cluster)
            .filter(is_asked)
            .find(|instance| {
                let found = cx.state.found_paths(instance);
                paths.iter().any(|it| !found.paths.contains_key(it))
            });
        match silent {
            Some(instance) => self.wait_for(format!(
                "the machine {} to say which of the mounted paths it has",
                instance.hostname
            )),
            None => Ok(()),
        }
    }
}
