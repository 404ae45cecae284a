//! The task definition of a service: the file's members, plus the members that were set by other means.
//!
//! Revisions are compared by content. A tag proves nothing, because whoever registers a revision chooses its tags.

use std::collections::BTreeMap;

use quorate_aws::exception::Exception;
use quorate_core::Command;
use quorate_core::ids::{DefinitionId, Family};
use quorate_core::state::{DefinitionStatus, RegisteredDefinition, Task};
use quorate_operations as api;
use quorate_operations::Request;
use quorate_operations::project::{Directory, PROJECT_TAG, Service};
use quorate_resources::extensions::SEED_LABEL;
use quorate_resources::task_definition::{Tag, TaskDefinition};
use quorate_services_base::context::{Context, Intent};
use quorate_services_base::ownership;
use quorate_services_ecs::ecs::definitions;

use super::directories::digest;
use super::merge::{self, Path, Values, members};
use super::pass::{Flow, Pass};
use super::{images, invalid, tag};
use crate::apps::steps::parse;

/// Marks a revision that `up` has registered. Only its presence matters.
pub(super) const FILE_TAG: &str = "quorate:compose-hash";

/// The definition as RegisterTaskDefinition would store it.
pub(super) fn normalized(
    cx: &Context<'_>,
    definition: &TaskDefinition,
) -> Result<TaskDefinition, Exception> {
    match definitions::register(cx, parse(&definition.to_call())?.1)? {
        Intent::Change(Command::RegisterDefinition { document, .. }) => {
            definitions::parse(&document.object())
        }
        _ => Err(Exception::server(
            "RegisterTaskDefinition did not produce a definition.",
        )),
    }
}

/// Labels each volume with its seed. A volume without a new seed keeps the label that it has in `running`, so that the service is
/// not deployed just because its seed is no longer needed.
fn set_seeds(
    definition: &mut TaskDefinition,
    directories: &BTreeMap<String, Directory>,
    running: &TaskDefinition,
) {
    for volume in &mut definition.volumes {
        let old = running
            .volume(&volume.name)
            .and_then(|before| before.label(SEED_LABEL));
        let new = directories
            .get(&volume.name)
            .and_then(|directory| directory.image.as_deref());
        let kept =
            old.filter(|old| new.map_or(volume.is_shared(), |new| digest(new) == digest(old)));
        if let Some(image) = kept.or(new) {
            volume.set_label(SEED_LABEL, image);
        }
    }
}

/// The task definition that a service is to get.
pub(super) struct Wanted {
    pub(super) definition: TaskDefinition,
    /// The definition that the service runs, or with which the job last succeeded. Empty if there is none.
    pub(super) running: TaskDefinition,
    /// The members that are copied from `running`.
    pub(super) kept: Vec<Path>,
    /// The members that were changed by other means, and now return to the file's value.
    pub(super) overwritten: Vec<Path>,
}

impl Wanted {
    pub(super) fn is_first(&self) -> bool {
        self.running.container_definitions.is_empty()
    }
}

fn has_host_name(definition: &TaskDefinition) -> bool {
    definition
        .container_definitions
        .iter()
        .any(|container| !container.hostname.is_empty())
}

impl<'a> Pass<'a> {
    /// The service in each version that may have shaped what runs now, newest first.
    pub(super) fn earlier(&self, family: &str) -> Vec<&'a Service> {
        let versions = &self.project.versions;
        let baseline = versions.iter().position(|it| self.project.is_baseline(it));
        let range = baseline.map_or(0..0, |last| last.min(1)..last + 1);
        let history = self.history;
        let services = versions[range]
            .iter()
            .filter_map(|it| history.get(&it.number))
            .flat_map(|it| &it.services);
        services.filter(|it| it.family == family).collect()
    }

    pub(super) fn current_definition(&self, service: &Service) -> Option<&'a RegisteredDefinition> {
        let state = self.steps.cx.state;
        if service.is_job() {
            state.definition(self.project.completed_jobs.get(&service.family)?)
        } else {
            self.project.running(state, &service.family)
        }
    }

    /// The last revision that `up` registered for a service, for a project without an applied version. A forged tag can only
    /// change which members of the running definition are kept.
    fn last_revision_of_file(&self, service: &Service) -> Option<&'a RegisteredDefinition> {
        let running = &self.current_definition(service)?.id;
        let revisions = self.steps.cx.state.definitions_of(&running.family);
        revisions
            .rev()
            .find(|it| it.id.revision <= running.revision && tag(&it.tags, FILE_TAG).is_some())
    }

    /// Records the host names that must outlast the upgrade. They are forgotten once the project has no volumes.
    pub(super) fn keep_host_names(&mut self) {
        if self.project.volumes.is_empty() {
            self.project.host_names.clear();
        }
        for service in self.selected() {
            let name = self.former_host_name(service);
            self.project
                .host_names
                .extend(name.map(|it| (service.family.clone(), it)));
        }
    }

    fn set_kept_host_name(&self, service: &Service, definition: &mut TaskDefinition) {
        if let Some(name) = self.project.host_names.get(&service.family)
            && service.profile().is_some()
            && !has_host_name(definition)
            && let Some(first) = definition.container_definitions.first_mut()
        {
            first.hostname.clone_from(name);
        }
    }

    /// The host name of a service with data, if that name is not a lasting one.
    fn former_host_name(&self, service: &Service) -> Option<String> {
        let state = self.steps.cx.state;
        let running = self.current_definition(service)?;

        let is_renamed = running.features().profile.is_none()
            && service.profile().is_some()
            && !has_host_name(running.parsed())
            && !has_host_name(&service.definition);
        if !is_renamed || running.spec.sticky_volumes.is_empty() || service.is_stateful() {
            return None;
        }
        let tasks = state.live_tasks_of(&self.existing(service)?.key);
        let address = tasks
            .filter(|it| it.started_at.is_some())
            .find_map(Task::address)?;
        Some(format!("ip-{}", address.to_string().replace('.', "-")))
    }

    pub(super) fn wanted(&self, service: &Service) -> Result<Wanted, Exception> {
        let cx = self.steps.cx;
        let running = self
            .current_definition(service)
            .map(|current| current.parsed().clone())
            .unwrap_or_default();
        let of_file = |it: &Service| {
            let mut definition = it.definition.clone();
            set_seeds(&mut definition, &self.specification.directories, &running);
            self.set_kept_host_name(it, &mut definition);
            normalized(cx, &definition)
        };
        let definition = of_file(service)?;
        let mut earlier = Vec::from_iter(
            self.earlier(&service.family)
                .into_iter()
                .filter_map(|it| Some(members(&of_file(it).ok()?))),
        );
        if earlier.is_empty() {
            earlier.extend(
                self.last_revision_of_file(service)
                    .map(|it| members(it.parsed())),
            );
        }
        let now = members(&running);
        let next = members(&definition);
        // Without an earlier version, nothing tells which members came from the file. So the file replaces all of them.
        let keeps = !earlier.is_empty() && !service.is_job() && !self.project.work.reset;
        let mut kept = if keeps {
            merge::foreign(&now, &earlier, &next)
        } else {
            Vec::new()
        };
        // A load balancer that was attached by other means needs its port.
        let port_of = |target: api::ecs::LoadBalancer| {
            let port = format!("{}/tcp", target.container_port.unwrap_or_default());
            vec![
                merge::CONTAINERS.to_owned(),
                target.container_name,
                "portMappings".to_owned(),
                port,
            ]
        };
        let ports = Vec::from_iter(self.foreign_targets(service).into_iter().map(port_of));
        kept.retain(|path| !ports.contains(path));
        let mut definition =
            merge::with_members(&definition, &running, &[&ports[..], &kept].concat());
        if let (Some(path), Err(error)) = (kept.first(), normalized(cx, &definition)) {
            return Err(invalid(format!(
                "services.{}: the file conflicts with settings that were made outside it, such as {}. Drop those settings with --reset. {}",
                service.name,
                merge::name(path),
                error.message()
            )));
        }
        // A new number of replicas must not replace tasks, so the guard changes only together with another member.
        if merge::are_equal_apart_from_guards(&now, &members(&definition)) {
            definition.clone_from(&running);
        }
        let overwritten = merge::drifted(&now, &earlier, &next);
        Ok(Wanted {
            definition,
            running,
            kept,
            overwritten,
        })
    }

    /// Makes sure that no other project or cluster has the service's family.
    pub(super) fn claim_family(&mut self, service: &Service) -> Flow {
        let family = family(service)?;
        let what = format!("task definition {family}");
        let state = &self.steps.state;
        let is_deployed = self.project.running(state, &service.family).is_some();
        let of_newest = state
            .newest_definition(&family)
            .and_then(|it| tag(&it.tags, PROJECT_TAG));
        if !is_deployed && of_newest.is_some_and(|it| it != self.project.name) {
            return Err(self.taken(&what));
        }
        let owner = ownership::of_family(state, &family);
        let is_of_project = state
            .definitions_of(&family)
            .any(|it| tag(&it.tags, PROJECT_TAG) == Some(&self.project.name));
        if owner
            .as_ref()
            .map_or(is_of_project, |it| *it != self.project.cluster)
        {
            self.check_claim(owner.as_ref(), &what)?;
            let command = ownership::assign_family(state, &family, &self.project.cluster);
            self.steps.apply(Intent::Change(command))?;
        }
        Ok(())
    }

    /// Finds or registers a revision with the wanted content.
    pub(super) fn ensure_definition(&mut self, service: &Service) -> Flow<DefinitionId> {
        let Wanted {
            mut definition,
            running,
            kept,
            overwritten,
        } = self.wanted(service)?;
        let name = &service.family;
        self.drift.extend(kept.iter().map(|it| {
            format!(
                "{name} has {}, which the file does not set. It is kept, unless you add --reset.",
                merge::name(it)
            )
        }));
        self.drift.extend(overwritten.iter().map(|it| {
            format!(
                "In {name}, {} was changed outside the file. It returns to the file's value.",
                merge::name(it)
            )
        }));
        self.record_mounts(&definition);
        let content = members(&definition);
        let is_unchanged = members(&running) == content;
        let current = self
            .current_definition(service)
            .filter(|it| it.status == DefinitionStatus::Active || !service.is_job());
        if let Some(current) = current.filter(|_| is_unchanged) {
            return Ok(current.id.clone());
        }
        let family = family(service)?;
        let newest = self.steps.cx.state.newest_definition(&family);
        if let Some(found) = newest.filter(|it| {
            service.is_job()
                && tag(&it.tags, PROJECT_TAG) == Some(&self.project.name)
                && members(it.parsed()) == content
        }) {
            return Ok(found.id.clone());
        }
        let mut details = merge::differences(&members(&running), &content, Values::Hidden);
        details.extend(images::differences(
            &self.steps.state,
            &running,
            &definition,
        ));
        let listed = self.list(
            if newest.is_some() { "update" } else { "create" },
            "task definition",
            name,
        );
        if !running.container_definitions.is_empty() {
            listed.extend(details);
        }
        definition.tags = vec![
            Tag::new(PROJECT_TAG, &self.project.name),
            Tag::new(FILE_TAG, "up"),
        ];
        let revision = self.steps.call(&definition)?.task_definition.revision;
        Ok(DefinitionId { family, revision })
    }
}

pub(super) fn family(service: &Service) -> Result<Family, Exception> {
    service.family.parse().map_err(|_| {
        invalid(format!(
            "{:.300} is not a valid name for a service.",
            service.family
        ))
    })
}
