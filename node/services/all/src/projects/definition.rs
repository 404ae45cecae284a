//! The task definition of a service: the file's members, plus the members that were set by other means.
//!
//! Revisions are compared by content. A tag proves nothing, because whoever registers a revision chooses its tags.

use std::collections::BTreeMap;

use quorate_aws::exception::Exception;
use quorate_core::Command;
use quorate_core::ids::{DefinitionId, Family};
use quorate_core::state::{DefinitionStatus, Task, TaskDefinition};
use quorate_resources::extensions::SEED_LABEL;
use quorate_responses::project::{Directory, PROJECT_TAG, Service};
use quorate_services_base::context::{Context, Intent};
use quorate_services_base::json::{items, text};
use quorate_services_base::ownership;
use quorate_services_ecs::ecs::definitions;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::directories::digest;
use super::merge::{self, Path, Values, members};
use super::mounts::sticky_volumes;
use super::pass::{Flow, Pass};
use super::{images, invalid, tag};
use crate::steps::parse;

/// The CLIs of earlier releases deploy a service again unless this tag of its newest revision matches their file.
pub(super) const HASH_TAG: &str = "quorate:compose-hash";

pub(super) fn document(definition: &TaskDefinition) -> Value {
    definition.document.object().into()
}

/// The definition as RegisterTaskDefinition would store it.
pub(super) fn normalized(cx: &Context<'_>, definition: &Value) -> Result<Value, Exception> {
    match definitions::register(cx, parse("ecs:RegisterTaskDefinition", definition)?.1)? {
        Intent::Change(Command::RegisterDefinition { document, .. }) => {
            Ok(document.object().into())
        }
        _ => Err(Exception::server(
            "RegisterTaskDefinition did not produce a definition.",
        )),
    }
}

/// Labels each volume with its seed. A volume without a new seed keeps the label that it has in `running`, so that the service is
/// not deployed just because its seed is no longer needed.
fn set_seeds(definition: &mut Value, directories: &BTreeMap<String, Directory>, running: &Value) {
    for volume in definition
        .get_mut("volumes")
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten()
    {
        let before = items(&running["volumes"])
            .iter()
            .find(|it| it["name"] == volume["name"]);
        let old =
            before.and_then(|it| it["dockerVolumeConfiguration"]["labels"][SEED_LABEL].as_str());
        let new = directories
            .get(text(&volume["name"]))
            .and_then(|it| it.image.as_deref());
        let is_shared = volume["dockerVolumeConfiguration"]["scope"] == "shared";
        if let Some(image) = old
            .filter(|old| new.map_or(is_shared, |new| digest(new) == digest(old)))
            .or(new)
        {
            volume["dockerVolumeConfiguration"]["labels"][SEED_LABEL] = image.into();
        }
    }
}

/// The task definition that a service is to get.
pub(super) struct Wanted {
    pub(super) definition: Value,
    /// The definition that the service runs, or with which the job last succeeded. Null if there is none.
    pub(super) running: Value,
    /// The members that are copied from `running`.
    pub(super) kept: Vec<Path>,
    /// The members that were changed by other means, and now return to the file's value.
    pub(super) overwritten: Vec<Path>,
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

    pub(super) fn current_definition(&self, service: &Service) -> Option<&'a TaskDefinition> {
        let state = self.steps.cx.state;
        if service.is_job() {
            state.definition(self.project.completed_jobs.get(&service.family)?)
        } else {
            self.project.running(state, &service.family)
        }
    }

    /// The last revision that `up` registered for a service, for a project without an applied version. A forged tag can only
    /// change which members of the running definition are kept.
    fn last_revision_of_file(&self, service: &Service) -> Option<&'a TaskDefinition> {
        let running = &self.current_definition(service)?.id;
        let revisions = self.steps.cx.state.definitions_of(&running.family);
        revisions
            .rev()
            .find(|it| it.id.revision <= running.revision && tag(&it.tags, HASH_TAG).is_some())
    }

    /// The value of [`HASH_TAG`], which leaves out the seeds of sticky volumes.
    fn hash(&self, service: &Service) -> String {
        let mut copies = self.specification.directories.clone();
        sticky_volumes(&service.definition).for_each(|it| drop(copies.remove(&it.0)));
        let mut definition = service.definition.clone();
        set_seeds(&mut definition, &copies, &Value::Null);
        hex::encode(Sha256::digest(definition.to_string()))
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

    fn set_kept_host_name(&self, service: &Service, definition: &mut Value) {
        let mut containers = items(&definition["containerDefinitions"]).iter();
        if let Some(name) = self.project.host_names.get(&service.family)
            && service.profile().is_some()
            && containers.all(|it| it["hostname"].is_null())
        {
            definition["containerDefinitions"][0]["hostname"] = name.as_str().into();
        }
    }

    /// The host name of a service with data, if that name is not a lasting one.
    fn former_host_name(&self, service: &Service) -> Option<String> {
        let state = self.steps.cx.state;
        let running = self.current_definition(service)?;
        let mut containers = items(&service.definition["containerDefinitions"]).iter();
        let is_renamed = running.features().profile.is_none()
            && service.profile().is_some()
            && running
                .spec
                .containers
                .iter()
                .all(|it| it.hostname.is_empty())
            && containers.all(|it| it["hostname"].is_null());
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
            .map(document)
            .unwrap_or_default();
        let of_file = |it: &Service| {
            let mut definition = it.definition.clone();
            set_seeds(&mut definition, &self.specification.directories, &running);
            self.set_kept_host_name(it, &mut definition);
            normalized(cx, &definition)
        };
        let mut definition = of_file(service)?;
        let mut earlier = Vec::from_iter(
            self.earlier(&service.family)
                .into_iter()
                .filter_map(|it| Some(members(&of_file(it).ok()?))),
        );
        if earlier.is_empty() {
            earlier.extend(
                self.last_revision_of_file(service)
                    .map(|it| members(&document(it))),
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
        for target in self.foreign_targets(service) {
            let port = format!("{}/tcp", target["containerPort"]);
            let container = text(&target["containerName"]);
            let path = ["containerDefinitions", container, "portMappings", &port];
            let path = path.map(str::to_owned).to_vec();
            merge::copy(&running, &mut definition, &path);
            kept.retain(|it| *it != path);
        }
        kept.iter()
            .for_each(|path| merge::copy(&running, &mut definition, path));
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
                && members(&document(it)) == content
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
        listed.extend(details.into_iter().filter(|_| !running.is_null()));
        definition["tags"] = json!([{"key": PROJECT_TAG, "value": self.project.name}, {"key": HASH_TAG, "value": self.hash(service)}]);
        let registered: Value = self.steps.call("ecs:RegisterTaskDefinition", definition)?;
        Ok(DefinitionId {
            family,
            revision: registered["taskDefinition"]["revision"]
                .as_u64()
                .unwrap_or_default(),
        })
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
