//! Finds the ways in which a submission could hide data, blank a value that is in use, cut off traffic, or replace another application.
//!
//! The checks run before the submission is recorded in the project's checkouts.

use std::collections::BTreeSet;

use quorate_aws::exception::Exception;
use quorate_core::documents::definition::privileges::host_access;
use quorate_core::state::ServiceStatus;
use quorate_operations::project::{Action, Directory, Service, Variable};
use quorate_resources::stateful::{RouteCheck, Stateful, split_volume_name};
use quorate_resources::task_definition::TaskDefinition;
use quorate_services_base::records::Record;

use super::definition::Wanted;
use super::directories::unwritten_seed;
use super::merge::{self, members};
use super::mounts::{self, Mount, Storage, has_data, volumes_of};
use super::pass::Pass;
use super::row::{Checkout, Project};
use super::services::{can_become, is_stateful};

/// The image's name without its registry, tag and digest.
fn image_name(definition: &TaskDefinition) -> &str {
    let image = &definition.main().image;
    image
        .rsplit('/')
        .next()
        .and_then(|it| it.split([':', '@']).next())
        .unwrap_or_default()
}

impl Pass<'_> {
    pub(super) fn risks(&self, removes_orphans: bool) -> Result<BTreeSet<String>, Exception> {
        let mut risks = BTreeSet::new();
        if self.is_removal() {
            return Ok(risks);
        }
        let mut definitions = Vec::new();
        let is_up = self.project.action() == Some(Action::Up);
        let mut is_changed = false;
        for service in self.selected() {
            let wanted = self.wanted(service)?;
            super::validate::new_images(self.steps.cx, &self.project.name, service, &wanted)?;
            if is_up && !wanted.is_first() {
                risks.extend(self.blanked_values(service, &wanted));
                risks.extend(self.emptied_mounts(&wanted));
                risks.extend(self.newly_public(service));
                risks.extend(self.changed_route_check(service, &wanted));
            }
            risks.extend(gained_host_access(service, &wanted));
            risks.extend(self.omitted_replicas(service));
            risks.extend(self.dropped_replica_data(service, &wanted));
            is_changed |= members(&wanted.running) != members(&wanted.definition);
            definitions.push(wanted.definition);
        }
        risks.extend(self.hidden_data(&definitions));
        risks.extend(
            self.new_volumes()
                .iter()
                .filter_map(|name| self.older_data(name)),
        );
        if is_up {
            risks.extend(self.other_repository());
            risks.extend(
                self.selected()
                    .into_iter()
                    .filter_map(|it| self.other_image(it)),
            );
            risks.extend(self.moved_domains());
            if !removes_orphans {
                risks.extend(self.inherited_data());
                risks.extend(self.orphans());
            }
            if is_changed {
                risks.extend(self.missing_inputs());
            }
            risks.extend(self.unsent_edits());
        }
        Ok(risks)
    }

    /// Says why the new count of a stateful service could leave out the replica with the newest data.
    fn omitted_replicas(&self, service: &Service) -> Option<String> {
        let state = self.steps.cx.state;
        let cluster = &self.project.cluster;
        let name = &service.name;
        let count = service
            .replicas
            .filter(|it| *it > 0 && is_stateful(service))?;
        let found = self.existing(service).filter(|it| can_become(it, service));
        if found.is_some_and(|it| it.spec.desired_count > 0) {
            return None;
        }
        let omitted = Vec::from_iter(
            mounts::sticky_volumes(&service.definition)
                .flat_map(|it| state.replica_volumes(cluster, &it.0))
                .filter(|it| split_volume_name(it).1 >= count && has_data(state, cluster, it)),
        );
        let needed = omitted.iter().map(|it| split_volume_name(it).1).max()? + 1;
        Some(format!(
            "services.{name}: the service would start without the replicas of these volumes, which may have the newest data: {}. To start every replica, set deploy.replicas to {needed}, or run `quorate up --scale {name}={needed}`. If that data is not needed, run `quorate volume release` for those volumes.",
            omitted.join(", ")
        ))
    }

    /// Docker Compose keeps the first replica's anonymous volumes in a scale-in. Here a single replica gets other volumes.
    fn dropped_replica_data(&self, service: &Service, wanted: &Wanted) -> Option<String> {
        if self.existing(service)?.spec.desired_count == 0 {
            return None;
        }
        let mount = mounts::made_sticky(&wanted.running, &wanted.definition).pop()?;
        Some(format!(
            "services.{}: the running replicas each have their own data in {}, and would be replaced by a task with another volume. Copy what you need with `quorate cp`, and add --accept-risks.",
            service.name, mount.path
        ))
    }

    /// A standby fails every route check, so a wrong check shows only after the routed replica has been replaced.
    fn changed_route_check(&self, service: &Service, wanted: &Wanted) -> Option<String> {
        let state = self.steps.cx.state;
        let found = self.existing(service)?;
        let index = (0..found.replica_count()).find(|index| state.is_routed(found, *index))?;
        let task = state.replica_task(found, index)?;
        let show = |check: &RouteCheck| format!("{}{}", check.port, check.path);
        let old = show(state.definition(&task.definition)?.route_check()?);
        let labels = wanted
            .definition
            .container_definitions
            .iter()
            .flat_map(|container| &container.docker_labels)
            .map(|(name, value)| (name.as_str(), value.as_str()));
        let new = Stateful::parse(labels).ok()?.and_then(|it| it.route_check);
        let change = match new.as_ref().map(show) {
            Some(new) if new == old => return None,
            Some(new) => format!(
                "would change from {old} to {new}. The new check cannot be tried before replica {index}, which gets the traffic, is replaced. If the new check is wrong, no replica gets traffic"
            ),
            None => format!(
                "{old} would be removed, so every replica would get traffic, including a standby"
            ),
        };
        Some(format!(
            "services.{}.labels: the route check {change}. Restore the old value. If the change is intended, add --accept-risks.",
            service.name
        ))
    }

    fn own_checkout(&self) -> Option<&Checkout> {
        self.project
            .checkouts
            .iter()
            .find(|it| it.origin.is_same_checkout(&self.specification.origin))
    }

    fn hidden_data(&self, definitions: &[TaskDefinition]) -> Vec<String> {
        let state = self.steps.cx.state;
        let Project {
            cluster,
            mounts: before,
            ..
        } = &self.project;
        let wanted = Vec::from_iter(definitions.iter().flat_map(mounts::of));
        let containers = BTreeSet::from_iter(definitions.iter().flat_map(mounts::containers));
        let is_untouched = |old: &Mount| {
            !containers.contains(old.container.as_str())
                && self
                    .specification
                    .services
                    .iter()
                    .flat_map(|it| mounts::containers(&it.definition))
                    .any(|it| it == old.container)
        };
        // Adding `:ro` to a directory that no service has written to loses nothing.
        let becomes_copy = |old: &Mount| {
            let new = wanted.iter().find(|it| {
                (&it.container, &it.path) == (&old.container, &old.path)
                    && it.storage == Storage::Disposable
            });
            let directory = new
                .and_then(|it| self.specification.directories.get(&it.source))
                .filter(|it| !it.is_empty);
            let paths = directory
                .zip(self.project.volumes.get(&old.source))
                .map(|(new, old)| [&new.path, &old.source].map(|it| it.trim_start_matches("./")));
            paths.is_some_and(|[new, old]| new == old)
                && unwritten_seed(state, cluster, &old.source).is_some()
        };
        let recent = self.recent_mounts();
        let with_data = before
            .iter()
            .filter(|it| it.storage == Storage::Outside || has_data(state, cluster, &it.source));
        with_data
            .filter(|old| !is_untouched(old) && !becomes_copy(old))
            .filter_map(|old| {
                let is_kept = containers.contains(old.container.as_str());
                // A service that an earlier version removed counts as new when it returns in place of `old`.
                let known = match !is_kept && recent.contains(old) {
                    true => &recent,
                    false => before,
                };
                mounts::hidden(old, known, &wanted, is_kept)
            })
            .collect()
    }

    /// The recorded mounts of the containers that the last deployed version had. A failed version counts, because the services that
    /// it has created or removed stay that way. Versions of `down` are skipped.
    fn recent_mounts(&self) -> BTreeSet<Mount> {
        let submitted = self.project.versions[0].number;
        let is_repeated = self.project.applied.contains(&submitted);
        let last = self
            .history
            .iter()
            .rfind(|(number, it)| (**number < submitted || is_repeated) && !it.services.is_empty());
        let services = last.into_iter().flat_map(|(_, it)| &it.services);
        let containers =
            BTreeSet::from_iter(services.flat_map(|it| mounts::containers(&it.definition)));
        let all = self.project.mounts.iter();
        all.filter(|it| containers.contains(it.container.as_str()))
            .cloned()
            .collect()
    }

    /// Says why a volume that is about to be created would have older data than its service had before.
    fn older_data(&self, name: &str) -> Option<String> {
        let state = self.steps.cx.state;
        if self.project.volumes.get(name).is_some_and(|it| it.had_data) {
            let former = self
                .project
                .former_cluster
                .as_ref()
                .filter(|it| has_data(state, it, name));
            return Some(match former {
                Some(cluster) => format!(
                    "volumes.{name}: the volume would be created anew, because its data is in the cluster {cluster}. To use that data, add --cluster {cluster}."
                ),
                None => format!(
                    "volumes.{name}: the volume was released or lost, so it would be created anew. To get its data back, run `quorate volume restore {name}` first."
                ),
            });
        }
        let origin = &self.specification.origin;
        let suffix = name
            .strip_prefix(&self.project.name)
            .filter(|_| !self.project.volumes.contains_key(name))?;
        let directory = self.specification.directories.get(name);
        let fingerprint = directory
            .filter(|it| !it.is_empty && !it.fingerprint.is_empty())
            .map(|it| &it.fingerprint);
        let others = Record::<Project>::list(state, "").map(|it| it.data);
        others.filter(|it| it.name != self.project.name && super::describe::may_see(self.steps.cx, &it.cluster)).find_map(|other| {
            let volume = format!("{}{suffix}", other.name);
            let is_predecessor = |it: &Checkout| {
                // With another --project-name, Compose gives the same directory new named volumes too.
                let is_same_place = it.origin.is_same_checkout(origin) && (directory.is_some() || it.origin.directory != origin.directory);
                is_same_place || other.is_down() && fingerprint.is_some() && it.fingerprints.get(&volume) == fingerprint
            };
            let is_unwritten = !other.is_down() && unwritten_seed(state, &other.cluster, &volume).is_some_and(|it| !it.is_empty());
            (!is_unwritten && other.checkouts.iter().any(is_predecessor) && has_data(state, &other.cluster, &volume)).then(|| {
                let what = directory.map_or(name, |it| &it.path);
                let old = &other.written_name;
                format!("volumes: {what} would not show the data that this directory's services wrote as the project {old}, which stays in the volume {volume}. To go on with that data, add `name: {old}` to the file.")
            })
        })
    }

    /// The local directories with content that is not sent, because their volumes have data of their own. Each comes with its
    /// volume's name, and with whether an earlier submission had a path for that volume.
    fn unsent_directories(&self) -> Vec<(String, &Directory, bool)> {
        let unsent = |name: String| {
            let directory = self
                .specification
                .directories
                .get(&name)
                .filter(|it| !it.is_empty && it.image.is_none())?;
            let checkouts = &self.project.checkouts;
            let is_known = checkouts
                .iter()
                .any(|it| it.permissions.contains_key(&name));
            let is_same = checkouts
                .iter()
                .any(|it| it.fingerprints.get(&name) == Some(&directory.fingerprint));
            let is_undone = self
                .project
                .applied_versions(self.history)
                .find(|(it, _)| it.number != self.project.versions[0].number)
                .and_then(|(_, it)| it.directories.get(&name))
                .is_some_and(|it| it.fingerprint == directory.fingerprint);
            (!is_same && !is_undone).then_some((name, directory, is_known))
        };
        volumes_of(self.selected())
            .into_keys()
            .filter_map(unsent)
            .collect()
    }

    fn unsent_edits(&self) -> Vec<String> {
        let volumes = volumes_of(self.selected());
        let risk = |(name, directory, is_known): (String, &Directory, bool)| match (
            volumes.get(&name)?.is_directory(),
            is_known,
        ) {
            (true, true) if !directory.fingerprint.is_empty() => Some(format!(
                "volumes: the path {} has changed on this machine, but is not sent, because that could overwrite what a service wrote to the volume {name}. Copy single files with `quorate cp`. If no service needs to write there, mount the path with :ro.",
                directory.path
            )),
            (false, false) => Some(format!(
                "volumes: {} is not sent, because the volume {name} already has data. To use that directory, give the volume a new name in the file.",
                directory.path
            )),
            _ => None,
        };
        self.unsent_directories()
            .into_iter()
            .filter_map(risk)
            .collect()
    }

    /// Reports the directories of which the cluster cannot tell whether they were edited.
    pub(super) fn note_unsent_directories(&mut self) {
        let unknown = self.unsent_directories().into_iter().filter(|it| !it.2);
        let notes = Vec::from_iter(unknown.map(|(name, it, _)| {
            format!(
                "{} is not sent, because the volume {name} already has data, which may differ.",
                it.path
            )
        }));
        self.drift.extend(notes);
    }

    /// Finds the mounted files and read-only directories that have content in the cluster, and none on the submitter's machine.
    fn emptied_mounts(&self, wanted: &Wanted) -> Vec<String> {
        let seed =
            |definition: &TaskDefinition, name: &str| definition.volume(name)?.seed().cloned();
        let before = mounts::of(&wanted.running);
        let emptied = |new: Mount| {
            let directory = self
                .specification
                .directories
                .get(&new.source)
                .filter(|it| it.is_empty)?;
            let was_file = wanted
                .running
                .container(&new.container)
                .is_some_and(|container| {
                    container
                        .secrets
                        .iter()
                        .any(|secret| secret.name == new.path)
                });
            let old = before.iter().find(|it| {
                (&it.container, &it.path) == (&new.container, &new.path)
                    && it.storage == Storage::Disposable
            });
            let old = old.and_then(|it| seed(&wanted.running, &it.source));
            let was_empty = self
                .history
                .values()
                .flat_map(|it| it.directories.values())
                .any(|it| it.is_empty && it.image == old);
            (was_file || old.is_some() && !was_empty && old != seed(&wanted.definition, &new.source)).then(|| {
                format!("services.{}.volumes: {} is empty or missing on this machine, so the running service would lose the content of {}. Bring those files into this checkout.", new.container, directory.path, new.path)
            })
        };
        mounts::of(&wanted.definition)
            .into_iter()
            .filter_map(emptied)
            .collect()
    }

    /// Finds the variables and files that the last submission had, and this submission lacks.
    fn missing_inputs(&self) -> Vec<String> {
        let Some(last) = self.project.checkouts.first() else {
            return Vec::new();
        };
        let origin = &self.specification.origin;
        let files = missing_files(last, &origin.files);
        let is_same_source = last.origin.is_same_checkout(origin) && files.is_empty();
        let is_lost =
            |now: Variable| now == Variable::Blank || now == Variable::Defaulted && !is_same_source;
        let lost = self.specification.variables.iter().filter(|(name, now)| {
            last.variables.get(*name) == Some(&Variable::Set) && is_lost(**now)
        });
        let mut risks = Vec::from_iter(lost.map(|(name, _)| format!("${name}: the variable had a value in the last `up`, from {}, and has none now. Set the variable, or bring the .env file that has it.", last.origin)));
        let files = Vec::from_iter(files.into_iter().filter(|it| *it != ".env"));
        if !files.is_empty() {
            risks.push(format!("{}: read by the last `up`, from {}, and not by this one, so the services would lose those settings. Bring the same files, and name them in the same way. If that is intended, add --accept-risks.", files.join(", "), last.origin));
        }
        risks
    }

    fn other_repository(&self) -> Option<String> {
        let own = &self.specification.origin.repository;
        let last = &self
            .project
            .checkouts
            .iter()
            .find(|it| !it.origin.repository.is_empty())?
            .origin
            .repository;
        let is_in_use = self.project.volumes.values().any(|it| it.had_data)
            || self.project.services(self.steps.cx.state).next().is_some();
        (is_in_use && !own.is_empty() && own != last && self.own_checkout().is_none()).then(|| {
            format!("name: the project {} comes from the repository {last}, and this checkout is of {own}. If this is another application, choose another --project-name.", self.project.name)
        })
    }

    /// Without Git, an unknown checkout that runs other software is the only sign of another application.
    fn other_image(&self, service: &Service) -> Option<String> {
        let mut earlier = self
            .history
            .values()
            .rev()
            .skip(1)
            .flat_map(|it| &it.services);
        let before = earlier.find(|it| it.family == service.family)?;
        let last = &self.project.checkouts.first()?.origin;
        let has_repositories =
            !last.repository.is_empty() && !self.specification.origin.repository.is_empty();
        let [old, new] = [&before.definition, &service.definition].map(image_name);
        let is_built = new == service.family;
        (old != new && !is_built && !has_repositories && self.own_checkout().is_none()).then(|| {
            format!("services.{}.image: {new} would replace {old}, which was deployed from {last}. If this is another application, choose another --project-name.", service.name)
        })
    }

    /// After `down`, no service is left to show that an unknown checkout holds another application.
    fn inherited_data(&self) -> Option<String> {
        let last = self.project.checkouts.first()?;
        let origin = &self.specification.origin;
        let is_known = self.own_checkout().is_some()
            || !origin.repository.is_empty() && origin.repository == last.origin.repository;
        if is_known
            || !self.only().is_empty()
            || self.project.services(self.steps.cx.state).next().is_some()
        {
            return None;
        }
        let wanted = deployed_by(self.selected());
        let missing = last.deployed.difference(&wanted).next()?;
        let volume = volumes_of(self.selected())
            .into_keys()
            .find(|it| self.project.volumes.get(it).is_some_and(|it| it.had_data))?;
        Some(format!(
            "volumes: {volume} has the data of a project from {}, which also had {missing}. If this is another application, choose another --project-name. Otherwise add --remove-orphans.",
            last.origin
        ))
    }

    fn moved_domains(&self) -> Vec<String> {
        let services = &self.specification.services;
        let moved = self.affected_domains().into_iter().filter_map(|(url, route)| {
            let new = services.iter().find(|it| it.family != route.family && it.domains.iter().any(|it| it.url == url))?;
            let old = services.iter().find(|it| it.family == route.family)?;
            Some(format!("services.{}: {url} would leave {} at once, and not answer until this service is deployed. To shorten that time, first deploy this service with another host name.", new.name, old.name))
        });
        moved.collect()
    }

    /// Earlier releases ignored Traefik's labels, so an unchanged file could open a private service to everyone.
    fn newly_public(&self, service: &Service) -> Option<String> {
        let url = &service.domains.first()?.url;
        (self.project.checkouts.is_empty() && service.ports.iter().all(|it| it.address.is_some())).then(|| format!("services.{}: the service would now be served to everyone at {url}. If that is not intended, remove the host name from the file.", service.name))
    }

    /// Names the services and domains that would be removed, although these files of this checkout did not deploy them.
    fn orphans(&self) -> Option<String> {
        let wanted = deployed_by(&self.specification.services);
        let own = self
            .own_checkout()
            .filter(|it| missing_files(it, &self.specification.origin.files).is_empty());
        let active = self
            .project
            .services(self.steps.cx.state)
            .filter(|it| it.status == ServiceStatus::Active && self.only().is_empty());
        let existing = Vec::from_iter(
            active
                .map(|it| it.key.name.to_string())
                .chain(self.affected_domains().into_keys()),
        );
        // A file that replaces everything is probably another application, or lacks a `-f`.
        let keeps_some = existing.iter().any(|it| wanted.contains(it)) || !self.only().is_empty();
        let may_remove =
            |name: &String| keeps_some && own.is_some_and(|it| it.deployed.contains(name));
        let orphans = Vec::from_iter(
            existing
                .iter()
                .filter(|it| !wanted.contains(*it) && !may_remove(it))
                .cloned(),
        );
        let first = orphans.first()?;
        let source = self
            .project
            .checkouts
            .iter()
            .find(|it| it.deployed.contains(first));
        let source = source.map_or_else(
            || "an earlier release".to_owned(),
            |it| {
                format!(
                    "{} in {}",
                    Vec::from_iter(it.origin.files.iter().cloned()).join(" and "),
                    it.origin
                )
            },
        );
        Some(format!(
            "services: this file would remove {}, which came from {source}. If this is another application, choose another --project-name. If the removal is intended, add --remove-orphans.",
            orphans.join(", ")
        ))
    }
}

/// The families and URLs of the services.
pub(super) fn deployed_by<'a>(services: impl IntoIterator<Item = &'a Service>) -> BTreeSet<String> {
    services
        .into_iter()
        .flat_map(|it| it.domains.iter().map(|it| &it.url).chain([&it.family]))
        .cloned()
        .collect()
}

/// The files that `earlier` read and that are not among `files`. If there are as many files as before, they count as renamed.
pub(super) fn missing_files<'a>(earlier: &'a Checkout, files: &BTreeSet<String>) -> Vec<&'a str> {
    let is_fewer = files.len() < earlier.origin.files.len();
    earlier
        .origin
        .files
        .iter()
        .filter(|it| is_fewer && !files.contains(*it))
        .map(String::as_str)
        .collect()
}

/// Someone with fewer permissions may have added the kept members, which must not gain access to the host unnoticed.
fn gained_host_access(service: &Service, wanted: &Wanted) -> Option<String> {
    let kept = merge::name(wanted.kept.first()?);
    let before = host_access(&wanted.running);
    let gained = host_access(&wanted.definition)
        .into_iter()
        .find(|it| !before.contains(it))?;
    Some(format!(
        "services.{}: the service gains access to its host ({gained}), and has settings that are not from the file, such as {kept}. Review those settings, or drop them with --reset.",
        service.name
    ))
}
