//! One service of a Compose file: its count, its task definition and its dependencies.

use std::collections::BTreeSet;

use quorate_resources::extensions::{self};
use quorate_resources::profile::{self, Profile};
use quorate_resources::stateful;
use quorate_resources::task_definition;
use quorate_resources::task_definition::{
    ContainerDefinition, NetworkMode, PortMapping, TaskDefinition,
};

use super::item::{Item, Result};
use super::{Condition, Dependency, Port, Reader, Service, domains};
use quorate_resources::task_definition::STICKY_LABEL;

/// A service without `restart` counts as completed only if it exits within this time. Most files omit `restart` for servers too,
/// and a server that exits later should be restarted.
const COMPLETES_WITHIN_S: u32 = 3600;

/// A service's name is a part of the names of its volumes and its repository, which may have 255 characters.
const NAME_MAX: usize = 180;

fn validate_name(name: &str, item: &Item) -> Result<()> {
    if name.len() > NAME_MAX {
        return Err(item.error(format!(
            "the name has {} characters, and the limit is {NAME_MAX}; shorten it",
            name.len()
        )));
    }
    if !name.starts_with(|first: char| first.is_ascii_alphanumeric())
        || !super::networks::is_dotted(name)
    {
        return Err(item.error("a service's name must start with a letter or a digit, and may contain only letters, digits, hyphens, underscores, and dots between words"));
    }
    Ok(())
}

/// Reads the number of replicas and the endpoint mode. `given` is the number from the command line.
fn read_deploy(
    service: &mut Service,
    deploy: &mut Item,
    scale: &Item,
    given: Option<u32>,
) -> Result<()> {
    let of_deploy: Option<u32> = deploy.take("replicas").parse("a number")?;
    let of_scale: Option<u32> = scale.parse("a number")?;
    if let Some((replicas, other)) = of_deploy.zip(of_scale).filter(|it| it.0 != it.1) {
        return Err(scale.error(format!(
            "{other} contradicts deploy.replicas, which is {replicas}; remove one of the two keys"
        )));
    }
    let count = given.or(of_deploy).or(of_scale);
    service.sets_replicas = count.is_some();
    service.replicas = match deploy.take("mode").text()?.as_deref() {
        Some("global") if given.is_some() => {
            return Err(deploy.error("--scale does not apply to the mode global"));
        }
        Some("global") => None,
        None | Some("replicated") => Some(count.unwrap_or(1)),
        Some(other) => return Err(deploy.error(format!("the mode {other} is not supported"))),
    };
    service.has_stable_address = match deploy.take("endpoint_mode").text()?.as_deref() {
        None | Some("vip") => true,
        Some("dnsrr") => false,
        Some(other) => {
            return Err(deploy.error(format!(
                "the endpoint_mode {other} is neither vip nor dnsrr"
            )));
        }
    };
    Ok(())
}

/// When a task that has exited is replaced.
struct RestartPolicy {
    /// Exit code 0 within this time ends the service.
    completes_within_s: u32,
    /// How often a task that has failed is replaced. `None` means without limit.
    restarts_max: Option<u32>,
}

impl RestartPolicy {
    /// Reads `restart`, or `deploy.restart_policy`, which takes precedence. `is_server` says that the service has a port or a domain.
    fn read(restart: &Item, of_swarm: &mut Item, is_server: bool) -> Result<Self> {
        let written = restart.text()?.unwrap_or_default();
        let (mut condition, count) = written
            .split_once(':')
            .map_or((&*written, None), |(name, count)| (name, Some(count)));
        let count = count.map(|it| {
            it.trim()
                .parse::<u32>()
                .ok()
                .filter(|_| condition == "on-failure")
                .ok_or_else(|| {
                    restart.error(
                        "expected no, always, unless-stopped, on-failure or on-failure:NUMBER",
                    )
                })
        });
        let mut limit = count.transpose()?;
        let swarm_condition;
        if !of_swarm.value.is_null() {
            swarm_condition = of_swarm
                .take("condition")
                .text()?
                .unwrap_or_else(|| "any".to_owned());
            condition = &swarm_condition;
            limit = of_swarm.take("max_attempts").parse("a number")?;
        }
        // Docker reads a limit of 0 as no limit.
        let limit = limit.filter(|it| *it > 0);
        let (completes_within_s, restarts_max) = match condition {
            "always" | "unless-stopped" | "any" => (0, limit),
            "no" | "none" | "false" => (u32::MAX, Some(0)),
            "on-failure" => (u32::MAX, limit),
            "" if is_server => (0, None),
            "" => (COMPLETES_WITHIN_S, None),
            _ => {
                return Err(restart.error(
                    "expected no, always, unless-stopped, on-failure or on-failure:NUMBER",
                ));
            }
        };
        Ok(Self {
            completes_within_s,
            restarts_max,
        })
    }
}

/// Whether the service ends when its task exits with code 0.
pub fn may_complete(service: &Service) -> bool {
    service.definition.main().extensions().completes_within > 0
}

/// Says why a service with a sticky volume cannot have several replicas. A mistake in the stateful label is named, if there is one.
fn why_only_one_replica(container: &ContainerDefinition, deploy: &Item) -> String {
    let label = stateful::LABEL;

    if let Some(value) = container.label(label).filter(|it| *it != "false") {
        return format!("the label {label} is '{value}', but must be 'true' or 'false'");
    }
    if deploy.value["labels"].to_string().contains(label) {
        return format!(
            "the label {label} has no effect under deploy.labels; move it to the service's own labels"
        );
    }
    stateful::Stateful::parse(container.docker_labels.iter().map(|(name, value)| (name.as_str(), value.as_str())))
        .err()
        .unwrap_or_else(|| "a service with a named volume or a writable directory can have only one replica, because the data is on one machine; add :ro to a directory that it only reads. If the application replicates its own data, add the label quorate.stateful=true".to_owned())
}

/// Translates `pid` and `ipc`. Any other value stays in `item`, and gets a note.
fn share_namespaces(item: &mut Item, definition: &mut TaskDefinition) {
    for (key, member) in [
        ("pid", &mut definition.pid_mode),
        ("ipc", &mut definition.ipc_mode),
    ] {
        if matches!(
            item.value[key].as_str(),
            Some("host" | "private" | "shareable")
        ) && item.take(key).value == "host"
        {
            *member = "host".to_owned();
        }
    }
}

fn port_mappings(ports: &[Port]) -> Vec<PortMapping> {
    let targets = BTreeSet::from_iter(
        ports
            .iter()
            .flat_map(|port| port.protocols().map(|protocol| (port.target, protocol))),
    );
    targets
        .iter()
        .map(|(port, protocol)| PortMapping {
            protocol: task_definition::Protocol::parse(protocol),
            ..PortMapping::of_port(*port)
        })
        .collect()
}

impl Reader {
    /// Translates one service. `is_awaited` is true if another service waits until this service is healthy.
    pub(super) fn service(
        &mut self,
        name: &str,
        mut item: Item,
        is_awaited: bool,
        scale: Option<u32>,
    ) -> Result<Service> {
        let mut service = Service {
            name: name.to_owned(),
            family: self.project.family(name),
            ..Service::default()
        };
        validate_name(name, &item)?;
        let (mut deploy, mut container) = (item.take("deploy"), self.container(name, &mut item)?);
        read_deploy(&mut service, &mut deploy, &item.take("scale"), scale)?;
        let is_stateful = container.label(stateful::LABEL) == Some("true");
        let has_own_volumes = service.is_single() || is_stateful;
        let mut declared = item.take(domains::KEY);
        self.schedules(&mut declared, &item, &mut service)?;
        let site = domains::Site::read(name, declared, &mut item, &deploy, &container);
        container.health_check = self.health_check(item.take("healthcheck"), is_awaited)?;
        let (cpu, mounts) = (
            self.resources(&mut item, deploy.take("resources"), &mut container)?,
            self.mounts((name, has_own_volumes), &mut item, &mut container)?,
        );
        let has_devices = !container.linux_parameters.devices.is_empty();
        if (mounts.has_host_data || has_devices) && !deploy.value["placement"].is_null() {
            let risk =
                "not applied, so the service may start on an instance without its data or devices";
            self.project.notes.risk(&deploy.take("placement"), risk);
        }
        service.has_host_data = mounts.has_host_data && service.is_single() && !is_stateful;
        if service.is_single() && !is_stateful {
            let order = self.stops_first(deploy.take("update_config"))?;
            service.stops_first = order.unwrap_or(mounts.writes_named_volume);
            if order.is_none() && !site.exposes_port() {
                self.relations.unexposed.insert(name.to_owned());
            }
        }
        service.definition = TaskDefinition {
            family: service.family.clone(),
            cpu: cpu.map(|units| units.to_string()).unwrap_or_default(),
            volumes: mounts.volumes,
            ..TaskDefinition::default()
        };
        if !has_own_volumes
            && service
                .definition
                .volumes
                .iter()
                .any(|volume| volume.label(STICKY_LABEL).is_some())
        {
            return Err(item.error(why_only_one_replica(&container, &deploy)));
        }
        share_namespaces(&mut item, &mut service.definition);
        self.connect(&mut item, &mut container, &mut service)?;
        self.dependencies(&mut item, &mut service)?;
        let is_server = !service.ports.is_empty() || site.is_declared();
        self.sites.push(site);
        self.note_unread_labels(&deploy.take("labels"))?;
        self.restart_policy(
            (&item.take("restart"), deploy.take("restart_policy")),
            is_server,
            &mut container,
            &mut service,
        )?;
        container.set_extensions(&std::mem::take(&mut self.extensions));
        service.definition.container_definitions.push(container);
        [deploy, item]
            .into_iter()
            .for_each(|rest| self.project.notes.rest(rest));
        Ok(service)
    }

    /// Translates the restart policy into the container's profile and extensions.
    fn restart_policy(
        &mut self,
        (restart, mut of_swarm): (&Item, Item),
        is_server: bool,
        container: &mut ContainerDefinition,
        service: &mut Service,
    ) -> Result<()> {
        let mut policy = RestartPolicy::read(restart, &mut of_swarm, is_server)?;
        let notes = &mut self.project.notes;
        if of_swarm
            .value
            .as_object()
            .is_some_and(|rest| !rest.is_empty())
        {
            notes.differs(&of_swarm, "only `condition` and `max_attempts` are applied");
        }
        let is_always_replaced =
            service.replicas.is_none() || container.label(stateful::LABEL) == Some("true");
        if is_always_replaced && policy.restarts_max.is_some() {
            notes.differs(restart, "a global or stateful service is always restarted");
            policy.restarts_max = None;
        }
        self.extensions.completes_within = policy.completes_within_s;
        service.runs_once = policy.restarts_max == Some(0);
        container.essential =
            Some(!self.relations.joins.contains_key(&service.name) || !service.runs_once);
        let profile = Profile {
            restarts_max: policy.restarts_max,
            ..Profile::default()
        };
        container.set_label(profile::LABEL, profile.to_label());
        // Only the control plane counts restarts.
        if policy.restarts_max.is_some() {
            container.set_label(extensions::OFFLINE_RESTART_LABEL, "false");
        }
        Ok(())
    }

    /// Notes the entries of `deploy.labels` that have no effect.
    fn note_unread_labels(&mut self, labels: &Item) -> Result<()> {
        let notes = &mut self.project.notes;
        let entries = labels.clone().entries()?;
        if entries
            .iter()
            .any(|it| !it.0.to_lowercase().starts_with("traefik."))
        {
            notes.differs(labels, "only Traefik's labels are read");
        }
        Ok(())
    }

    /// Reads from `update_config` whether the old task stops before the new task starts, if the file says.
    fn stops_first(&mut self, mut update: Item) -> Result<Option<bool>> {
        let stops_first = match update.take("order").text()?.as_deref() {
            None => None,
            Some("stop-first") => Some(true),
            Some("start-first") => Some(false),
            Some(_) => return Err(update.error("the order must be stop-first or start-first")),
        };
        if update
            .value
            .as_object()
            .is_some_and(|rest| !rest.is_empty())
        {
            self.project
                .notes
                .differs(&update, "only `order` is applied");
        }
        Ok(stops_first)
    }

    /// Translates the service's network mode, DNS names and ports.
    fn connect(
        &mut self,
        item: &mut Item,
        container: &mut ContainerDefinition,
        service: &mut Service,
    ) -> Result<()> {
        let (mode, ports, networks) = (
            item.take("network_mode"),
            item.take("ports"),
            item.take("networks"),
        );
        service.definition.network_mode = match mode.text()?.as_deref().unwrap_or_default() {
            "" | "bridge" | "default" => Some(NetworkMode::Awsvpc),
            own @ ("host" | "none") => NetworkMode::parse(own),
            other => {
                self.relations.joins.insert(
                    service.name.clone(),
                    other
                        .strip_prefix("service:")
                        .ok_or_else(|| mode.error("expected host, none, bridge or service:NAME"))?
                        .to_owned(),
                );
                None
            }
        };
        let of_container = item
            .take("container_name")
            .text()?
            .filter(|it| !it.is_empty())
            .unwrap_or_else(|| format!("{}-{}-1", self.project.written_name, service.name));

        self.resolver(
            item,
            container,
            service.definition.network_mode != Some(NetworkMode::Host),
        )?;
        if !service.has_own_address() {
            if mode.value == "host" {
                self.project.notes.differs(
                    &mode,
                    "the service uses the network of whichever instance runs it",
                );
            }
            [ports, networks]
                .iter()
                .filter(|it| !it.value.is_null())
                .for_each(|it| {
                    self.project
                        .notes
                        .differs(it, "not applied with this network_mode");
                });
            return Ok(());
        }
        let names = [
            Some(service.name.as_str()),
            Some(&of_container),
            Some(container.hostname.as_str()).filter(|name| !name.is_empty()),
        ]
        .into_iter()
        .flatten()
        .filter(|it| super::networks::is_name(it) && *it != "localhost");
        (service.networks, service.ports) = (
            self.networks(networks, &names.map(str::to_owned).collect())?,
            self.ports(&service.family, ports)?,
        );
        (self.extensions.docker_dns, self.extensions.optional_ports) =
            (true, !service.ports.is_empty());
        // A server may bind to its own name, and cannot bind to the stable address. Inside the task, its names therefore resolve to the task.
        // The node removes these names if the service has several replicas, so that the definition does not depend on their number.
        if service.replicas.is_some() && container.label(stateful::LABEL) != Some("true") {
            self.extensions.own_names =
                BTreeSet::from_iter(service.networks.values().flatten().cloned())
                    .into_iter()
                    .collect();
        }
        container.port_mappings = port_mappings(&service.ports);
        Ok(())
    }

    fn dependencies(&mut self, item: &mut Item, service: &mut Service) -> Result<()> {
        for (name, mut options) in item.take("depends_on").entries()? {
            let condition = match options.take("condition").text()?.as_deref() {
                None | Some("service_started") => Condition::Started,
                Some("service_healthy") => Condition::Healthy,
                Some("service_completed_successfully") => Condition::Completed,
                Some(other) => {
                    return Err(options.error(format!("{other} is not a valid condition")));
                }
            };
            service.depends_on.push(Dependency {
                name,
                condition,
                is_required: options.take("required").is_not_false()?,
                restarts: options.take("restart").is_true()?,
            });
            self.project.notes.rest(options);
        }
        for link in item.take("links").texts()? {
            let (name, alias) = link.split_once(':').unwrap_or((&link, &link));
            if !super::networks::is_name(alias) {
                return Err(item.error(format!("the link {alias:.128} is not a valid host name")));
            }
            self.relations
                .links
                .entry(service.name.clone())
                .or_default()
                .push((name.to_owned(), alias.to_lowercase()));
            if service.depends_on.iter().all(|it| it.name != name) {
                service.depends_on.push(Dependency {
                    name: name.to_owned(),
                    condition: Condition::Started,
                    is_required: true,
                    restarts: true,
                });
            }
        }
        Ok(())
    }
}
