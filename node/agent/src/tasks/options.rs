//! Parses the JSON options of an assignment, and derives the task's shared settings and the implicit dependencies between its containers.

use quorate_proto::agent as wire;
use serde::de::DeserializeOwned;

use crate::runtime::options::{
    Condition, ContainerOptions, Dependency, Firelens, SharedNetwork, TaskSetup,
};

/// The task's setup, and the options of each container in the assignment's order.
pub(crate) fn parse(
    assignment: &wire::Assignment,
) -> Result<(TaskSetup, Vec<ContainerOptions>), String> {
    let containers = assignment
        .containers
        .iter()
        .map(|one| json(&one.options_json));
    let mut containers: Vec<ContainerOptions> = containers.collect::<Result<_, _>>()?;
    let firelens = firelens(assignment, &containers);
    // As with Amazon's agent, containers do not wait for a log router that has dependencies of its own.
    let is_free =
        |one: &ContainerOptions| one.firelens_configuration.is_none() || one.depends_on.is_empty();
    let awaited_router = firelens.as_ref().filter(|_| containers.iter().all(is_free));
    for (options, container) in containers.iter_mut().zip(&assignment.containers) {
        options.extensions =
            quorate_resources::extensions::Extensions::of(&container.docker_labels);
        add_implied_dependencies(options, awaited_router);
    }
    let setup = TaskSetup {
        options: json(&assignment.options_json)?,
        cpu_units: u64::try_from(assignment.cpu_units).unwrap_or(0),
        memory_mib: u64::try_from(assignment.memory_mib).unwrap_or(0),
        container_count: containers.len(),
        container_cpu_units: total(assignment, |it| it.cpu_units),
        container_memory_mib: total(assignment, |it| {
            if it.memory_reservation_mib > 0 {
                it.memory_reservation_mib
            } else {
                it.memory_mib
            }
        }),
        existing_volumes: assignment.existing_volumes.clone(),
        volume_epochs: assignment.volume_epochs.clone(),
        volume_generations: assignment.volume_generations.clone(),
        shared_network: shared_network(assignment, &containers),
        firelens,
        address: (assignment.address != 0).then(|| assignment.address.into()),
        is_address_exclusive: assignment.is_address_exclusive,
        is_ordered: containers
            .iter()
            .any(|one| !one.depends_on.is_empty() || one.restart_policy.is_some()),
        uses_swap: containers
            .iter()
            .any(|one| one.linux_parameters.max_swap.is_some_and(|mib| mib > 0)),
    };
    Ok((setup, containers))
}

/// The sum of one resource over the task's containers.
fn total(assignment: &wire::Assignment, amount: impl Fn(&wire::Container) -> i64) -> u64 {
    let amounts = assignment
        .containers
        .iter()
        .filter_map(|it| u64::try_from(amount(it)).ok());
    amounts.fold(0, u64::saturating_add)
}

fn json<T: DeserializeOwned + Default>(text: &str) -> Result<T, String> {
    if text.is_empty() {
        return Ok(T::default());
    }
    serde_json::from_str(text).map_err(|error| format!("its options cannot be read: {error}"))
}

/// A container starts after those that it links to, takes volumes from, or sends its logs to.
fn add_implied_dependencies(options: &mut ContainerOptions, firelens: Option<&Firelens>) {
    options
        .volumes_from
        .retain(|from| !from.source_container.is_empty());
    let links = options
        .links
        .iter()
        .filter_map(|link| link.split(':').next());
    let sources = options
        .volumes_from
        .iter()
        .map(|from| from.source_container.as_str());
    let router = firelens
        .filter(|_| options.uses_firelens() && options.firelens_configuration.is_none())
        .map(|one| one.router.as_str());
    let implied = links.chain(sources).chain(router).map(|name| Dependency {
        container_name: name.to_owned(),
        condition: Condition::Start,
    });
    options.depends_on.extend(implied);
}

fn firelens(assignment: &wire::Assignment, containers: &[ContainerOptions]) -> Option<Firelens> {
    let named = || {
        assignment
            .containers
            .iter()
            .map(|one| one.name.clone())
            .zip(containers)
    };
    let (router, configuration) =
        named().find_map(|(name, one)| Some((name, one.firelens_configuration.clone()?)))?;
    let routed = named().filter(|(_, one)| one.uses_firelens());
    Some(Firelens {
        router,
        configuration,
        outputs: routed
            .filter_map(|(name, one)| Some((name, one.log_configuration.clone()?)))
            .collect(),
    })
}

fn shared_network(assignment: &wire::Assignment, containers: &[ContainerOptions]) -> SharedNetwork {
    fn merged<T: Clone + PartialEq>(
        containers: &[ContainerOptions],
        list: fn(&ContainerOptions) -> &Vec<T>,
    ) -> Vec<T> {
        let mut all = Vec::new();
        for item in containers.iter().flat_map(list) {
            if !all.contains(item) {
                all.push(item.clone());
            }
        }
        all
    }
    let mut hostnames = assignment.containers.iter().map(|one| &one.hostname);
    SharedNetwork {
        hostname: hostnames
            .find(|name| !name.is_empty())
            .cloned()
            .unwrap_or_default(),
        // In a one-off task, the service's names must lead to the running service.
        own_names: if assignment.service_name.is_empty()
            && assignment
                .containers
                .iter()
                .any(|one| !one.command.is_empty())
        {
            Vec::new()
        } else {
            merged(containers, |one| &one.extensions.own_names)
        },
        docker_dns: containers.iter().any(|one| one.extensions.docker_dns),
        dns_servers: merged(containers, |one| &one.dns_servers),
        dns_search_domains: merged(containers, |one| &one.dns_search_domains),
        extra_hosts: merged(containers, |one| &one.extra_hosts),
        system_controls: merged(containers, |one| &one.system_controls),
    }
}
