//! Removes the services, and then the other resources, that a project no longer has.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::state::{CopyStatus, DefinitionStatus, ServiceStatus};
use quorate_operations as api;
use quorate_operations::project::PROJECT_TAG;
use quorate_services_base::access::{check, on_cluster};
use quorate_services_base::ownership;

use super::pass::{Flow, Pass};
use super::row::History;
use super::services::can_become;
use super::{domains, invalid, mounts, tag};

/// The families on which a service depends, directly or indirectly, in the newest version that has the service.
fn dependencies<'a>(history: &'a History, family: &str) -> BTreeSet<&'a str> {
    let mut versions = history.values().rev().map(|it| &it.services);
    let Some(services) = versions.find(|all| all.iter().any(|it| it.family == family)) else {
        return BTreeSet::new();
    };
    let by_name = BTreeMap::from_iter(services.iter().map(|it| (&it.name, it)));
    let mut open = Vec::from_iter(services.iter().filter(|it| it.family == family));
    let mut found = BTreeSet::new();
    while let Some(service) = open.pop() {
        let direct = service
            .depends_on
            .iter()
            .filter_map(|it| by_name.get(&it.name).copied());
        for dependency in direct {
            if found.insert(dependency.family.as_str()) {
                open.push(dependency);
            }
        }
    }
    found
}

impl Pass<'_> {
    /// Deletes the services that are not wanted, or that must be created anew. A service is deleted only after its dependents
    /// among those services have stopped.
    pub(super) fn remove_services(&mut self) -> Flow {
        let state = self.steps.cx.state;
        let selected = self.selected();
        let mut leaving = Vec::from_iter(self.project.services(state).cloned());
        leaving.retain(|found| {
            let wanted = selected
                .iter()
                .find(|it| it.family == found.key.name.as_str());
            wanted.map_or(self.only().is_empty(), |it| !can_become(found, it))
        });
        let history = self.history;
        let families = leaving.iter().map(|it| it.key.name.as_str());
        let needs = BTreeMap::from_iter(families.map(|it| (it, dependencies(history, it))));
        let mut stopping = Vec::new();
        for found in &leaving {
            let name = found.key.name.as_str();
            // The services of a cycle do not wait for each other.
            let is_needed = needs
                .iter()
                .any(|(other, all)| all.contains(name) && !needs[name].contains(*other));
            if is_needed && !self.is_rehearsal {
                continue;
            }
            stopping.push(name.to_owned());
            if found.status == ServiceStatus::Active {
                self.list("remove", "service", name);
                self.steps.write(&api::ecs::DeleteService {
                    cluster: found.key.cluster.to_string(),
                    service: name.to_owned(),
                    force: true,
                })?;
                for (url, group) in domains::routes_to(state, found) {
                    if !self.project.domains.contains_key(&url) && self.is_only_user(&group, name) {
                        self.remove_domain(&url, &group);
                    }
                }
            }
        }
        if self.is_removal() {
            self.remove_old_domains();
            stopping.extend(self.stop_jobs()?.then(|| "the jobs".to_owned()));
        }
        if !stopping.is_empty() {
            self.wait_for(format!("{} to stop", stopping.join(", ")))?;
        }
        if self.only().is_empty() {
            self.deregister_definitions()?;
            self.prune_names();
        }
        Ok(())
    }

    /// Whether no other service is registered in the target group, and the submitter may dispose of that group.
    fn is_only_user(&self, group: &str, name: &str) -> bool {
        let state = self.steps.cx.state;
        let others = state
            .services()
            .filter(|it| it.key.cluster != self.project.cluster || it.key.name.as_str() != name);
        let mut targets = others
            .filter_map(|it| state.revision(it.primary()?.id))
            .flat_map(|it| &it.spec.balancing.targets);
        let is_own = quorate_core::balancing::rows::key(group).is_some_and(|key| self.owns(&key));
        is_own && targets.all(|it| it.group != group)
    }

    fn deregister_definitions(&mut self) -> Flow {
        let state = self.steps.cx.state;
        let prefix = format!("{}-", self.project.name);
        let may_assign = ownership::may_assign(self.steps.cx);
        for (family, _) in state
            .families()
            .filter(|it| it.0.as_str().starts_with(&prefix))
        {
            let is_own = ownership::of_family(state, family)
                .map_or(may_assign, |it| it == self.project.cluster);
            if !is_own
                || self
                    .specification
                    .services
                    .iter()
                    .any(|it| it.family == family.as_str())
            {
                continue;
            }
            let active = state
                .definitions_of(family)
                .filter(|it| it.status == DefinitionStatus::Active);
            let own = Vec::from_iter(
                active.filter(|it| tag(&it.tags, PROJECT_TAG) == Some(&self.project.name)),
            );
            for revision in &own {
                self.commit_if_full()?;
                self.steps.remove(&api::ecs::DeregisterTaskDefinition {
                    task_definition: revision.id.to_string(),
                });
            }
            if !own.is_empty() {
                self.list("remove", "task definition", family.as_str());
            }
        }
        Ok(())
    }

    /// Removes what the old tasks needed, and what a rollback of their deployments would have needed.
    pub(super) fn clean(&mut self) -> Flow {
        if !self.only().is_empty() {
            return Ok(());
        }
        self.claim_network()?;
        let services = &self.specification.services;
        self.project
            .attachments
            .retain(|family, _| services.iter().any(|it| it.family == *family));
        self.prune_ports()?;
        self.prune_domain_groups();
        if !self.is_rehearsal {
            self.prune_names();
        }
        self.prune_uploads()?;
        for name in self.project.work.delete_volumes.clone() {
            for of_replica in self
                .steps
                .state
                .replica_volumes(&self.project.cluster, &name)
            {
                self.delete_volume(&of_replica)?;
            }
            self.delete_volume(&name)?;
        }
        self.forget_unused_volumes();
        if let Some(vpc) = self.vpc() {
            self.prune_groups(vpc.id())?;
            if self.is_removal() {
                self.remove_network(vpc.id());
            }
        }
        Ok(())
    }

    /// Deletes the current copy of a volume. Its backups and its older copies are kept.
    fn delete_volume(&mut self, name: &str) -> Flow {
        let cx = self.steps.cx;
        let cluster = self.project.cluster.clone();
        let (declared, _) = quorate_resources::stateful::split_volume_name(name);
        if let Some(user) = mounts::other_user(cx.state, &self.project, declared) {
            return Err(invalid(format!("The volume {name} is also used by {user}, so it cannot be deleted. Run the command without --volumes.")).into());
        }
        for action in ["quorate:ReleaseVolume", "quorate:DeleteVolumeCopy"] {
            check(cx, on_cluster(cx, action, &cluster))?;
        }
        let copies = cx.state.volume_copies(&cluster, name);
        let old = copies.filter(|(one, it)| {
            it.status == CopyStatus::Present && !one.is_current(it) && it.is_retired
        });
        *self.list("remove", "volume", name) = old
            .map(|(one, _)| {
                format!(
                    "an old copy stays on {}; see `quorate volume ls`",
                    one.hostname
                )
            })
            .collect();
        self.project.volumes.remove(name);
        let Some((instance, generation)) = cx
            .state
            .current_copy(&cluster, name)
            .filter(|_| !self.is_rehearsal)
        else {
            return Ok(());
        };
        self.steps
            .write(&api::admin::ReleaseVolume(api::admin::VolumeRequest {
                cluster: Some(cluster.to_string()),
                name: name.to_owned(),
                ..Default::default()
            }))?;
        let copies = self
            .steps
            .state
            .instance(&instance)
            .map(|it| it.volume_copies.clone())
            .unwrap_or_default();
        if copies
            .iter()
            .any(|it| it.is(name, generation) && it.status == CopyStatus::Present)
        {
            let body = api::admin::DeleteVolumeCopy(api::admin::VolumeRequest {
                cluster: Some(cluster.to_string()),
                name: name.to_owned(),
                container_instance: instance.to_string(),
                generation: Some(generation),
                ..Default::default()
            });
            self.steps.write(&body)?;
        }
        Ok(())
    }
}
