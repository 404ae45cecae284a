//! The namespaces that the containers of a task share: the network of an `awsvpc` or `none` task, and those of `pidMode` and `ipcMode` `task`.
//! As with Amazon's agent, an idle pause container (the *holder*) owns them and publishes the task's ports. Its fixed name
//! prevents duplicates.
//!
//! A holder is normally removed by the first listing in which no container of its task runs. There are two exceptions, which are
//! removed when the task is released:
//! - If the task's containers start in order or restart, the holder is labelled as kept and keeps running.
//! - The holder of a service's task is only stopped. The task may be restarted without a leader, and its containers refer to the
//!   holder by id.

use std::collections::{BTreeSet, HashMap};
use std::net::Ipv4Addr;

use futures::future::join_all;
use tracing::warn;

use super::api::{
    ContainerCreateBody, ContainerSummary, ContainerSummaryStateEnum,
    CreateContainerOptionsBuilder, HostConfig, HostConfigLogConfig, InspectImageOptions,
    PortBinding, RemoveContainerOptionsBuilder, StopContainerOptionsBuilder, absent_is_fine,
    failed, is_status, text,
};
use super::create::{extra_hosts, name_servers, non_blank, non_empty, sysctls};
use super::{Docker, STARTS_AT_ONCE, labels, pause};
use crate::runtime::options::HostEntry;
use crate::runtime::{ContainerSpec, NetworkMode, Port, RuntimeError, StartError, TaskId};

impl Docker {
    /// Starts the task's holder, if the task needs one. Unless the holder is labelled as kept, the caller must hold a `starts`
    /// permit until its container exists.
    pub(super) async fn share(&self, spec: &ContainerSpec) -> Result<(), StartError> {
        let (options, shares_none) = (&spec.task.options, self.shares_none_network(spec));
        let shares_others = options.pid_mode == "task" || options.ipc_mode == "task";
        if !matches!(spec.network, NetworkMode::Awsvpc(_)) && !shares_none && !shares_others {
            return Ok(());
        }
        // An instance that serves only its own machine, as those of `quorate dev` do, publishes no unfiltered task to the LAN.
        let published_on = Some(self.config.ingress_address).filter(Ipv4Addr::is_loopback);
        let mut body = body(spec, shares_none, self.resolver().await, published_on);
        if spec.task.is_ordered || shares_none {
            let created = self.task_files.create_directory(spec.tag.key.task);
            created.map_err(|error| StartError::CannotInitialize(error.to_string()))?;
            body.labels
                .get_or_insert_default()
                .insert(labels::KEPT.to_owned(), "true".to_owned());
        }
        let id = Box::pin(self.create_holder(spec, body)).await?;
        // Starting a running container is not an error.
        let started = self.engine.start_container(&id, None).await;
        started.map_err(|error| StartError::CannotStart(text(&error)))?;
        match spec.task.address {
            Some(_) => Box::pin(self.attach(spec.tag.key.task)).await,
            None => Ok(()),
        }
    }

    /// Creates the holder unless it exists. Calls are serialized, because a task's containers start concurrently and the engine
    /// cannot inspect a container that it is still creating. This also keeps the image from being imported twice.
    async fn create_holder(
        &self,
        spec: &ContainerSpec,
        body: ContainerCreateBody,
    ) -> Result<String, StartError> {
        let turn = self.networks.acquire().await;
        let _turn = turn.expect("the semaphore is never closed");
        let provided = self.provide_pause_image().await;
        provided.map_err(|error| StartError::CannotCreate(error.to_string()))?;
        let name = name(&spec.tag.key.task);
        let options = CreateContainerOptionsBuilder::default().name(&name).build();
        let made = self.engine.create_container(Some(options), body).await;
        let found = self
            .created_or_existing(made, &name, &spec.tag.instance_id)
            .await;
        found.map(|(id, _)| id)
    }

    /// Imports the pause image if it is missing. The caller must hold the `networks` permit.
    pub(super) async fn provide_pause_image(&self) -> Result<(), RuntimeError> {
        let image = self
            .engine
            .inspect_image(pause::IMAGE, None::<InspectImageOptions>)
            .await;
        if image.is_err_and(|error| is_status(&error, 404)) {
            self.import(pause::IMAGE, &pause::changes(), pause::tar())
                .await?;
        }
        Ok(())
    }

    /// Removes the unused holders of these instances. Blocks all starts meanwhile, because a start may be about to use a new holder.
    pub(super) async fn remove_unused_holders(
        &self,
        instances: &[String],
    ) -> Result<(), RuntimeError> {
        let turns = self.starts.acquire_many(STARTS_AT_ONCE).await;
        let _turns = turns.expect("the semaphore is never closed");
        let listing = &self.summaries().await?;
        let removals = unused(listing, instances).into_iter().map(|id| async move {
            let result = if listing
                .iter()
                .any(|it| it.id.as_ref() == Some(&id) && may_restart(it, listing))
            {
                let at_once = StopContainerOptionsBuilder::default().t(0).build();
                absent_is_fine(self.engine.stop_container(&id, Some(at_once)).await)
                    .map_err(failed("stop a task's pause container"))
            } else {
                self.remove_holder(&id).await
            };
            // The next listing retries.
            if let Err(error) = result {
                warn!(%id, %error, "cannot remove an unused pause container; will retry");
            }
        });
        join_all(removals).await;
        Ok(())
    }

    pub(super) async fn remove_holder(&self, id: &str) -> Result<(), RuntimeError> {
        let options = RemoveContainerOptionsBuilder::default().force(true).build();
        let removed = self.engine.remove_container(id, Some(options)).await;
        absent_is_fine(removed).map_err(failed("remove a pause container"))
    }
}

/// The holder's container name. It cannot collide, because the names of task containers have no dot.
pub(super) fn name(task: &TaskId) -> String {
    format!("quorate-{task}.network")
}

/// The ids of these instances' holders whose task has no running or created container.
pub(super) fn unused(listing: &[ContainerSummary], instances: &[String]) -> Vec<String> {
    let (members, holders): (Vec<_>, Vec<_>) = listing
        .iter()
        .partition(|one| label(one, labels::CONTAINER).is_some());
    let used: BTreeSet<&String> = members
        .into_iter()
        .filter(|one| !has_ended(one))
        .filter_map(|one| label(one, labels::TASK))
        .collect();
    let unused = holders.into_iter().filter(|one| {
        label(one, labels::KEPT).is_none()
            && label(one, labels::INSTANCE).is_some_and(|instance| instances.contains(instance))
            && label(one, labels::TASK).is_some_and(|task| !used.contains(task))
            && (one.state == Some(ContainerSummaryStateEnum::RUNNING) || !may_restart(one, listing))
    });
    unused.filter_map(|one| one.id.clone()).collect()
}

/// Whether the holder's task belongs to a service and still has a container.
fn may_restart(holder: &ContainerSummary, listing: &[ContainerSummary]) -> bool {
    let mut members = listing
        .iter()
        .filter(|it| label(it, labels::TASK) == label(holder, labels::TASK));
    members.any(|it| label(it, labels::SERVICE).is_some_and(|name| !name.is_empty()))
}

pub(super) fn label<'a>(one: &'a ContainerSummary, name: &str) -> Option<&'a String> {
    one.labels.as_ref()?.get(name)
}

fn has_ended(one: &ContainerSummary) -> bool {
    matches!(
        one.state,
        Some(
            ContainerSummaryStateEnum::EXITED
                | ContainerSummaryStateEnum::DEAD
                | ContainerSummaryStateEnum::REMOVING
        )
    )
}

/// Disables logging, because the engine's default log driver may need a running collector.
pub(super) fn no_logs() -> HostConfigLogConfig {
    HostConfigLogConfig {
        typ: Some("none".to_owned()),
        config: None,
    }
}

/// Docker's port bindings for `ports`, on `address` or else on all addresses.
pub(super) fn bindings(
    ports: &[Port],
    address: Option<Ipv4Addr>,
) -> HashMap<String, Option<Vec<PortBinding>>> {
    let mut bindings: HashMap<String, Option<Vec<PortBinding>>> = HashMap::new();
    for port in ports {
        let binding = PortBinding {
            host_ip: address.map(|it| it.to_string()),
            host_port: Some(port.host.to_string()),
        };
        bindings
            .entry(port.to_string())
            .or_default()
            .get_or_insert_default()
            .push(binding);
    }
    bindings
}

fn body(
    spec: &ContainerSpec,
    shares_none: bool,
    resolver: Option<Ipv4Addr>,
    published_on: Option<Ipv4Addr>,
) -> ContainerCreateBody {
    let (mode, ports) = match &spec.network {
        NetworkMode::Awsvpc(_) if spec.task.is_address_exclusive => ("none", &[][..]),
        NetworkMode::Awsvpc(ports) => ("bridge", ports.as_slice()),
        NetworkMode::Bridge | NetworkMode::Host | NetworkMode::None => ("none", &[][..]),
    };
    let is_awsvpc = matches!(spec.network, NetworkMode::Awsvpc(_));
    let mut network = if is_awsvpc || shares_none {
        spec.task.shared_network.clone()
    } else {
        Default::default()
    };
    let mut labels = labels::of_network(&spec.tag);
    if let Some(address) = spec.task.address {
        labels.insert(labels::ADDRESS.to_owned(), address.to_string());
        if network.hostname.is_empty() {
            network.hostname = format!("ip-{}", address.to_string().replace('.', "-"));
        }
        // Docker lists the hostname only with an address that it has assigned itself.
        let own = [&network.hostname].into_iter().chain(&network.own_names);
        network.extra_hosts.extend(own.map(|name| HostEntry {
            hostname: name.clone(),
            ip_address: address.to_string(),
        }));
        if network.docker_dns {
            labels.insert(labels::DOCKER_DNS.to_owned(), "true".to_owned());
        }
    }
    let options = &spec.task.options;
    ContainerCreateBody {
        image: Some(pause::IMAGE.to_owned()),
        hostname: non_blank(&network.hostname),
        exposed_ports: Some(ports.iter().map(Port::to_string).collect()),
        labels: Some(labels),
        host_config: Some(HostConfig {
            network_mode: Some(mode.to_owned()),
            port_bindings: Some(bindings(ports, published_on)),
            dns: name_servers(&network.dns_servers, resolver.filter(|_| is_awsvpc)),
            dns_search: non_empty(&network.dns_search_domains),
            extra_hosts: extra_hosts(&network.extra_hosts),
            sysctls: sysctls(
                network
                    .system_controls
                    .iter()
                    .filter(|one| one.is_of_network()),
            ),
            log_config: Some(no_logs()),
            ipc_mode: (options.ipc_mode == "task").then(|| "shareable".to_owned()),
            // Process 1 of a shared namespace has to reap orphans.
            init: (options.pid_mode == "task").then_some(true),
            ..Default::default()
        }),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::gpus::tests::asking;

    #[test]
    fn a_network_is_kept_for_whoever_runs_or_is_about_to() {
        use ContainerSummaryStateEnum::{CREATED, EXITED, RUNNING};
        let summary = |id: &str, labels, state| ContainerSummary {
            id: Some(id.to_owned()),
            labels: Some(labels),
            state: Some(state),
            ..Default::default()
        };
        let instances = ["mi-1".to_owned()];
        let left = |states: &[ContainerSummaryStateEnum]| {
            let (spec, other) = (asking("a", 0), asking("b", 0));
            let mut listing = vec![
                summary("network", labels::of_network(&spec.tag), RUNNING),
                summary("other", labels::labels(&other), RUNNING),
            ];
            let members = states.iter();
            listing.extend(members.map(|state| summary("member", labels::labels(&spec), *state)));
            assert!(unused(&listing, &[]).is_empty(), "another agent's");
            unused(&listing, &instances)
        };
        assert_eq!(left(&[]), ["network"]);
        assert_eq!(left(&[EXITED, EXITED]), ["network"]);
        assert!(left(&[EXITED, CREATED]).is_empty() && left(&[RUNNING]).is_empty());
        let holder = labels::of_network(&asking("a", 0).tag);
        assert_eq!(labels::tag(&holder), None, "it is none of the task's");
    }
}
