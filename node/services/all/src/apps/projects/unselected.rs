//! Protects the running services that a partial version leaves alone. Such a version removes no service, so a renamed service would
//! run under both names.

use std::collections::BTreeSet;

use quorate_aws::exception::Exception;
use quorate_core::state::{Service, ServiceStatus};
use quorate_operations::project::{Action, Specification};
use quorate_resources::elbv2::{Listener, forwarded};
use quorate_resources::task_definition::TaskDefinition;

use super::invalid;
use super::mounts::{self, Storage};
use super::pass::{Flow, Pass};

/// The volumes and host paths in which a task definition keeps data.
fn data_sources(definition: &TaskDefinition) -> BTreeSet<String> {
    let all = mounts::of(definition).into_iter();
    all.filter(|it| it.storage != Storage::Disposable)
        .map(|it| it.source)
        .collect()
}

fn lists(specification: &Specification, family: &str) -> bool {
    let enabled = specification.services.iter().map(|it| &it.family);
    enabled
        .chain(&specification.disabled)
        .any(|it| it == family)
}

impl Pass<'_> {
    /// The project's running services that this version neither deploys nor removes.
    fn unselected(&self) -> Vec<&Service> {
        if self.only().is_empty() {
            return Vec::new();
        }
        let selected = self.selected();
        self.project
            .services(self.steps.cx.state)
            .filter(|it| it.status == ServiceStatus::Active && it.spec.desired_count > 0)
            .filter(|found| {
                selected
                    .iter()
                    .all(|it| it.family != found.key.name.as_str())
            })
            .collect()
    }

    fn running_sources(&self, family: &str) -> BTreeSet<String> {
        let running = self.project.running(self.steps.cx.state, family);
        running
            .map(|it| data_sources(it.parsed()))
            .unwrap_or_default()
    }

    fn whole_project_advice(&self) -> &'static str {
        match self.project.action() {
            Some(Action::Rollback) => {
                "Choose a version of the whole project with --to, or run `quorate up` with the Compose file that you want to restore."
            }
            _ => "Run `quorate up` for the whole project.",
        }
    }

    /// Finds the services that would begin to use the data of an unselected service. Services that are together in the submitted
    /// `file` may share data. A rollback has no file.
    pub(super) fn second_writers(&self, file: Option<&Specification>) -> Vec<String> {
        let mut risks = Vec::new();
        for other in self.unselected().into_iter().map(|it| it.key.name.as_str()) {
            if file.is_some_and(|it| lists(it, other)) {
                continue;
            }
            let used = self.running_sources(other);
            for service in self.selected().into_iter().filter(|it| !it.is_job()) {
                let shared = &data_sources(&service.definition) & &used;
                risks.extend((&shared - &self.running_sources(&service.family)).first().map(|source| {
                    format!("services.{}.volumes: the service {other} also uses {source}, and would keep running. If a service was renamed, it would run under both names. {}", service.name, self.whole_project_advice())
                }));
            }
        }
        risks
    }

    /// Refuses to replace the content of a directory under a service that this version leaves alone.
    pub(super) fn check_shared_directories(&self) -> Result<(), Exception> {
        for other in self.unselected().into_iter().map(|it| it.key.name.as_str()) {
            if let Some(volume) =
                (&self.running_sources(other) & &self.project.work.refilled).first()
            {
                return Err(invalid(format!(
                    "This version would replace the files in the volume {volume}, but would not deploy the service {other}, which also uses that volume. {}",
                    self.whole_project_advice()
                )));
            }
        }
        Ok(())
    }

    /// Refuses to take a port from a service that this version leaves alone.
    pub(super) fn check_port_user(&self, listener: &Listener) -> Flow {
        let state = self.steps.cx.state;
        let groups = forwarded(&listener.default_actions);
        let is_user = |service: &&Service| {
            let revision = service.primary().and_then(|it| state.revision(it.id));
            let mut targets = revision
                .into_iter()
                .flat_map(|it| &it.spec.balancing.targets);
            targets.any(|target| groups.iter().any(|it| it.target_group_arn == target.group))
        };
        match self.unselected().into_iter().find(is_user) {
            Some(other) => Err(invalid(format!("The service {} publishes the port {}, and this version would not change that service. {}", other.key.name, listener.port, self.whole_project_advice())).into()),
            None => Ok(()),
        }
    }

    /// Says what a rollback leaves alone.
    pub(super) fn note_partial_rollback(&mut self) {
        let Some(target) = self.project.versions[0].restores else {
            return;
        };
        let prefix = format!("{}-", self.project.name);
        let running = self
            .unselected()
            .into_iter()
            .filter_map(|it| it.key.name.as_str().strip_prefix(&prefix));
        let uncertain = self.project.uncertain.get(&target).into_iter().flatten();
        let names = BTreeSet::from_iter(uncertain.map(String::as_str).chain(running));
        if !names.is_empty() {
            let names = Vec::from_iter(names).join(", ");
            self.drift.push(format!("This rollback does not change these services: {names}. Version {target} did not deploy them, and their state at that time is not known. To restore every service, choose a version of the whole project with --to."));
        }
    }
}
