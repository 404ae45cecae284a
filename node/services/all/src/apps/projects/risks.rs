//! Finds the ways in which a submission could hide data, blank a value that is in use, cut off traffic, or replace another application.
//!
//! The checks run before the submission is recorded in the project's checkouts. Those that concern volumes are in `data_risks`.

use std::collections::BTreeSet;

use quorate_aws::exception::Exception;
use quorate_core::documents::definition::privileges::host_access;
use quorate_core::state::ServiceStatus;
use quorate_operations::project::{Action, Service, Variable};
use quorate_resources::stateful::{RouteCheck, Stateful, split_volume_name};
use quorate_resources::task_definition::TaskDefinition;

use super::definition::Wanted;
use super::merge::{self, members};
use super::mounts::{self, has_data, volumes_of};
use super::pass::Pass;
use super::row::Checkout;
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

    /// Finds the variables and files that the last submission had, and this submission lacks.
    fn missing_inputs(&self) -> Vec<String> {
        let Some(last) = self.project.checkouts.first() else {
            return Vec::new();
        };
        let origin = &self.specification.origin;
        let files = missing_files(last, &origin.files);
        let is_same_source = last.origin.is_same_checkout(origin) && files.is_empty();
        let mut risks = Vec::new();
        for (name, now) in &self.specification.variables {
            let was_set = last.variables.get(name) == Some(&Variable::Set);
            let is_lost =
                *now == Variable::Blank || (*now == Variable::Defaulted && !is_same_source);
            if was_set && is_lost {
                risks.push(format!("${name}: the variable had a value in the last `up`, from {}, and has none now. Set the variable, or bring the .env file that has it.", last.origin));
            }
        }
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
        let mut risks = Vec::new();
        for (url, route) in self.affected_domains() {
            let has_url =
                |service: &Service| service.domains.iter().any(|domain| domain.url == url);
            let old = services
                .iter()
                .find(|service| service.family == route.family);
            let new = services
                .iter()
                .find(|service| service.family != route.family && has_url(service));
            if let (Some(old), Some(new)) = (old, new) {
                risks.push(format!("services.{}: {url} would leave {} at once, and not answer until this service is deployed. To shorten that time, first deploy this service with another host name.", new.name, old.name));
            }
        }
        risks
    }

    /// Earlier releases ignored Traefik's labels, so an unchanged file could open a private service to everyone.
    fn newly_public(&self, service: &Service) -> Option<String> {
        let url = &service.domains.first()?.url;
        let is_adopted = self.project.checkouts.is_empty();
        let was_private = service.ports.iter().all(|port| port.address.is_some());
        (is_adopted && was_private).then(|| format!("services.{}: the service would now be served to everyone at {url}. If that is not intended, remove the host name from the file.", service.name))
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
