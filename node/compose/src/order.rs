//! Resolves the relations between services: shared tasks, links, conflicting names and ports, and the order of dependencies.

use std::collections::{BTreeMap, BTreeSet};

use quorate_resources::extensions::PORTS_MAX;
use quorate_resources::task_definition;

use super::item::Result;
use super::{Condition, Notes, Service};

/// The references between services that are resolved during the translation.
#[derive(Default)]
pub(super) struct Relations {
    /// The service that `network_mode: service:NAME` names, by the service that has that key.
    pub(super) joins: BTreeMap<String, String>,
    /// Each service's `links`, as pairs of another service and its alias.
    pub(super) links: BTreeMap<String, Vec<(String, String)>>,
    /// The single replicas that have neither `expose` nor an order for updates.
    pub(super) unexposed: BTreeSet<String>,
}

/// Makes each single replica that serves no port or domain stop before its successor starts, as under Docker Compose. Two copies of a
/// worker or a scheduler would do their work twice.
pub(super) fn stop_workers_first(services: &mut [Service], relations: &Relations) {
    for service in services
        .iter_mut()
        .filter(|it| relations.unexposed.contains(&it.name))
    {
        service.stops_first |= service.ports.is_empty() && service.domains.is_empty();
    }
}

/// A service with `network_mode: service:NAME` becomes a further container of that service's task.
fn join(all: &mut Vec<Service>, joins: &BTreeMap<String, String>, notes: &mut Notes) -> Result<()> {
    let (mut guests, mut moved) = (
        Vec::from_iter(all.extract_if(.., |it| joins.contains_key(&it.name))),
        BTreeMap::new(),
    );
    for guest in &mut guests {
        let host = all.iter_mut().find(|it| joins[&guest.name] == it.name).ok_or_else(|| format!("services.{}.network_mode: expected an enabled service with a network of its own", guest.name))?;
        let mut container = guest.definition.container_definitions.remove(0);
        let is_inside = |name: &String| *name == host.name || joins.get(name) == Some(&host.name);
        for other in guest.depends_on.extract_if(.., |it| is_inside(&it.name)) {
            let condition = match other.condition {
                Condition::Started => task_definition::Condition::Start,
                Condition::Healthy => task_definition::Condition::Healthy,
                Condition::Completed => task_definition::Condition::Success,
            };
            container.depends_on.push(task_definition::Dependency {
                container_name: other.name.replace('.', "-"),
                condition,
            });
        }
        host.definition.container_definitions.push(container);
        for volume in &guest.definition.volumes {
            if !host.definition.volumes.contains(volume) {
                host.definition.volumes.push(volume.clone());
            }
        }
        host.depends_on.append(&mut guest.depends_on);
        host.has_host_data |= guest.has_host_data;
        host.stops_first |= guest.stops_first;
        notes.harmless.insert(format!(
            "services.{}: runs in the task of {}, and shares that task's restarts and limits",
            guest.name, host.name
        ));
        moved.insert(&guest.name, host.name.clone());
    }
    for service in all {
        for dependency in &mut service.depends_on {
            let Some(host) = moved.get(&dependency.name) else {
                continue;
            };
            if dependency.condition == Condition::Completed {
                return Err(format!(
                    "services.{}.depends_on: {} is a part of {host}, so it cannot complete by itself",
                    service.name, dependency.name
                ));
            }
            dependency.name.clone_from(host);
        }
    }
    Ok(())
}

/// Adds each link's alias as a DNS name of the linked service, in the networks that both services share.
fn link(all: &mut [Service], relations: &Relations) -> Result<()> {
    let links = Vec::from_iter(all.iter().flat_map(|user| {
        relations
            .links
            .get(&user.name)
            .into_iter()
            .flatten()
            .filter(|(name, alias)| !name.eq_ignore_ascii_case(alias))
            .flat_map(|link| {
                user.networks
                    .keys()
                    .map(|network| (link.clone(), network.clone()))
            })
    }));
    for ((name, alias), network) in links {
        for service in all.iter_mut() {
            match service.networks.get_mut(&network) {
                Some(names) if service.name == name => _ = names.insert(alias.clone()),
                Some(names) if names.contains(&alias) => {
                    return Err(format!(
                        "links: {alias} would be a name of both {name} and {}, because a link's alias applies to the whole network",
                        service.name
                    ));
                }
                _ => {}
            }
        }
    }
    Ok(())
}

/// Validates the services together, and sorts them so that each comes after its dependencies.
pub(super) fn in_order(
    mut waiting: Vec<Service>,
    relations: &Relations,
    notes: &mut Notes,
) -> Result<Vec<Service>> {
    join(&mut waiting, &relations.joins, notes)?;
    link(&mut waiting, relations)?;
    let names = BTreeSet::from_iter(waiting.iter().map(|one| one.name.clone()));
    let edges = Vec::from_iter(waiting.iter().flat_map(|one| one.depends_on.clone()));
    let mut claimed = BTreeSet::new();
    for service in &mut waiting {
        service
            .depends_on
            .retain(|it| it.is_required || names.contains(&it.name));
        if let Some(missing) = service
            .depends_on
            .iter()
            .find(|it| !names.contains(&it.name))
        {
            return Err(format!(
                "services.{}.depends_on: there is no enabled service {}",
                service.name, missing.name
            ));
        }
        service.awaited = edges
            .iter()
            .filter(|it| it.name == service.name)
            .map(|it| it.condition)
            .max();
        if service.is_job() {
            unpublish_job(service, notes);
        }
        claim_ports_and_name(service, &mut claimed)?;
    }
    if waiting.iter().flat_map(|it| &it.ports).count() > 2 * PORTS_MAX {
        return Err(format!(
            "a project can publish at most {} ports",
            2 * PORTS_MAX
        ));
    }
    sort_by_dependencies(waiting)
}

/// Removes a job's published ports. Adds a note if the file asks for ports, or for anything but one replica.
fn unpublish_job(job: &mut Service, notes: &mut Notes) {
    let differs_from_file = !job.ports.is_empty() || job.replicas != Some(1);
    job.ports.clear();
    if differs_from_file {
        notes.harmless.insert(format!(
            "services.{}: runs once as one task, without published ports",
            job.name
        ));
    }
}

/// Adds the service's published ports and its family name to `claimed`. Fails at the first that is already there.
fn claim_ports_and_name(service: &Service, claimed: &mut BTreeSet<String>) -> Result<()> {
    let mut claims = Vec::new();
    for port in &service.ports {
        for protocol in port.protocols() {
            claims.push(format!("{protocol} port {}", port.published));
        }
    }
    claims.push(format!("the name {}", service.family.to_lowercase()));
    for claim in claims {
        if claimed.contains(&claim) {
            return Err(format!("services.{}: {claim} is used twice", service.name));
        }
        claimed.insert(claim);
    }
    Ok(())
}

/// Sorts topologically, by repeatedly taking the first service whose dependencies have all been taken.
fn sort_by_dependencies(mut waiting: Vec<Service>) -> Result<Vec<Service>> {
    let mut ordered: Vec<Service> = Vec::new();
    while !waiting.is_empty() {
        let is_ready = |one: &Service| {
            one.depends_on
                .iter()
                .all(|it| ordered.iter().any(|done| done.name == it.name))
        };
        let next = waiting.iter().position(is_ready).ok_or_else(|| {
            format!(
                "services.{}.depends_on: the dependencies form a cycle",
                waiting[0].name
            )
        })?;
        ordered.push(waiting.remove(next));
    }
    Ok(ordered)
}
