//! One service of a Compose file: its count, ports and dependencies.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::item::{Item, Result};
use super::mounts::STICKY_LABEL;
use super::{NAME_MAX, Reader};

/// ECS: target groups of one service.
const PORTS_MAX: usize = 5;

pub struct Service {
    /// As in the file.
    pub name: String,
    /// `PROJECT-NAME`: the ECS service and the definition's family.
    pub family: String,
    /// The input of RegisterTaskDefinition. `valueFrom` has the names of secrets.
    pub definition: Value,
    /// `None` for one task on every instance.
    pub replicas: Option<u32>,
    pub ports: Vec<Port>,
    /// Otherwise its name gives the addresses of its tasks.
    pub has_stable_address: bool,
    pub depends_on: Vec<(String, Condition)>,
    /// The strongest condition that another service waits for.
    pub awaited: Option<Condition>,
    optional_dependencies: BTreeSet<String>,
    /// A `restart` that a service cannot have.
    restart: Option<Item>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    Started,
    Healthy,
    /// It runs once, as a task.
    Completed,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Port {
    pub published: u16,
    pub target: u16,
    /// `tcp`, `udp` or `tcp_udp`.
    pub protocol: String,
}

impl Port {
    pub fn protocols(&self) -> impl Iterator<Item = &str> {
        self.protocol.split('_')
    }
}

impl Service {
    pub fn is_job(&self) -> bool {
        self.awaited == Some(Condition::Completed)
    }

    pub fn has_own_address(&self) -> bool {
        self.definition["networkMode"] == "awsvpc"
    }
}

impl Reader {
    pub(super) fn service(&mut self, name: &str, mut item: Item) -> Result<Service> {
        let family = self.project.family(name);
        let is_plain = name.starts_with(|one: char| one.is_ascii_alphanumeric())
            && name
                .chars()
                .all(|one| one.is_ascii_alphanumeric() || "-_.".contains(one));
        if !is_plain || family.len() > NAME_MAX {
            return Err(item.error(format!("a name has letters, digits, - _ and ., and with the project's at most {NAME_MAX} characters")));
        }
        let mut deploy = item.take("deploy");
        let mut definition = self.definition(name, &mut item, deploy.take("resources"))?;
        let count = deploy
            .take("replicas")
            .parse("a number")?
            .or(item.take("scale").parse("a number")?)
            .unwrap_or(1);
        let replicas = match deploy.take("mode").text()?.as_deref() {
            Some("global") => None,
            None | Some("replicated") => Some(count),
            Some(other) => return Err(deploy.error(format!("the mode {other} is not supported"))),
        };
        let has_stable_address = match deploy.take("endpoint_mode").text()?.as_deref() {
            None | Some("vip") => true,
            Some("dnsrr") => false,
            Some(other) => {
                return Err(deploy.error(format!(
                    "the endpoint_mode {other} is neither vip nor dnsrr"
                )));
            }
        };
        if replicas.is_none_or(|count| count > 1)
            && definition["volumes"].to_string().contains(STICKY_LABEL)
        {
            return Err(item.error("a service with a named volume can have only one replica, because the volume is on one machine"));
        }
        let mut ports = Vec::new();
        if definition["networkMode"] == "awsvpc" {
            for port in item.take("ports").items() {
                ports.extend(self.port(port)?);
            }
        }
        ports.sort_by_key(|port| (port.published, port.target));
        ports.dedup_by(|next, kept| {
            let is_same = (next.published, next.target) == (kept.published, kept.target);
            if is_same && next.protocol != kept.protocol {
                "tcp_udp".clone_into(&mut kept.protocol);
            }
            is_same
        });
        if !ports.is_empty() && ports.iter().all(|port| port.protocol == "udp") {
            self.project.notes.push(item.error("its UDP ports are not published, because the load balancer needs a TCP port to check"));
            ports.clear();
        }
        if ports.len() > PORTS_MAX {
            return Err(item.error(format!("a service can publish at most {PORTS_MAX} ports")));
        }
        let targets = BTreeSet::from_iter(
            ports
                .iter()
                .flat_map(|port| port.protocols().map(|protocol| (port.target, protocol))),
        );
        definition["containerDefinitions"][0]["portMappings"] = targets
            .iter()
            .map(|(port, protocol)| json!({"containerPort": port, "protocol": protocol}))
            .collect();
        definition["family"] = family.clone().into();
        let restart = Some(item.take("restart")).filter(|one| {
            !matches!(one.value.as_str(), Some("always" | "unless-stopped")) && !one.value.is_null()
        });
        let mut service = Service {
            name: name.to_owned(),
            family,
            definition,
            replicas,
            ports,
            has_stable_address,
            depends_on: Vec::new(),
            awaited: None,
            optional_dependencies: BTreeSet::new(),
            restart,
        };
        self.dependencies(item.take("depends_on"), &mut service)?;
        // Every port is open to the project's other services.
        item.take("expose");
        let networks = item.take("networks").entries()?;
        if service.has_own_address() {
            let mut names = BTreeSet::from_iter(networks.iter().map(|(name, _)| name.clone()));
            if names.is_empty() {
                names.insert("default".to_owned());
            }
            self.networks.append(&mut names);
        }
        for (_, network) in networks {
            network.note_rest(&mut self.project.notes);
        }
        deploy.note_rest(&mut self.project.notes);
        item.note_rest(&mut self.project.notes);
        Ok(service)
    }

    fn dependencies(&mut self, item: Item, service: &mut Service) -> Result<()> {
        for (name, mut options) in item.entries()? {
            let condition = match options.take("condition").text()?.as_deref() {
                None | Some("service_started") => Condition::Started,
                Some("service_healthy") => Condition::Healthy,
                Some("service_completed_successfully") => Condition::Completed,
                Some(other) => return Err(options.error(format!("{other} is no condition"))),
            };
            let required = options.take("required");
            if !required.value.is_null() && !required.is_true()? {
                service.optional_dependencies.insert(name.clone());
            }
            options.note_rest(&mut self.project.notes);
            service.depends_on.push((name, condition));
        }
        Ok(())
    }

    /// `[[ADDRESS:]PUBLISHED:]TARGET[/PROTOCOL]`, where ports may be ranges, or the same as a mapping.
    fn port(&mut self, mut item: Item) -> Result<Vec<Port>> {
        let [address, published, target, protocol] = if item.value.is_object() {
            let [address, published, target, protocol] =
                ["host_ip", "published", "target", "protocol"].map(|key| item.take(key).text());
            // These two only describe the port.
            item.take("name");
            item.take("app_protocol");
            if item.take("mode").value == "host" {
                self.project.notes.push(
                    item.error("mode host is not supported; the load balancer publishes the port"),
                );
            }
            item.clone().note_rest(&mut self.project.notes);
            [address?, published?, target?, protocol?].map(Option::unwrap_or_default)
        } else {
            let text = item.required()?;
            let (ports, protocol) = text.split_once('/').unwrap_or((&text, ""));
            let mut parts = ports.rsplitn(3, ':');
            let [target, published, address] = [(); 3].map(|()| parts.next().unwrap_or_default());
            [address, published, target, protocol].map(str::to_owned)
        };
        let range = |text: &str| {
            let (first, last) = text.split_once('-').unwrap_or((text, text));
            let range = first
                .parse::<u16>()
                .ok()
                .zip(last.parse::<u16>().ok())
                .filter(|(first, last)| 0 < *first && first <= last);
            range
                .map(|(first, last)| first..=last)
                .ok_or_else(|| item.error("expected ports such as 8080:80"))
        };
        let (targets, protocol) = (
            range(&target)?,
            if protocol.is_empty() {
                "tcp".to_owned()
            } else {
                protocol.to_lowercase()
            },
        );
        let unpublished = match () {
            () if !["tcp", "udp"].contains(&protocol.as_str()) => {
                return Err(item.error("the protocol must be tcp or udp"));
            }
            () if published.is_empty() || published == "0" => {
                "not published, because it names no port to publish it on"
            }
            () if !["", "0.0.0.0"].contains(&address.as_str()) => {
                "not published, because a load balancer cannot keep to one address"
            }
            () => {
                let ports = range(&published)?
                    .zip(targets)
                    .map(|(published, target)| Port {
                        published,
                        target,
                        protocol: protocol.clone(),
                    });
                return Ok(ports.collect());
            }
        };
        self.project.notes.push(item.error(unpublished));
        Ok(Vec::new())
    }
}

/// Sorts by dependencies, and checks what concerns several services.
pub(super) fn in_order(mut waiting: Vec<Service>, notes: &mut Vec<String>) -> Result<Vec<Service>> {
    let names = BTreeSet::from_iter(waiting.iter().map(|one| one.name.clone()));
    let (mut edges, mut taken) = (Vec::new(), BTreeSet::new());
    for service in &mut waiting {
        service.depends_on.retain(|(name, _)| {
            names.contains(name) || !service.optional_dependencies.contains(name)
        });
        if let Some((name, _)) = service
            .depends_on
            .iter()
            .find(|(name, _)| !names.contains(name))
        {
            return Err(format!(
                "services.{}.depends_on: there is no enabled service {name}",
                service.name
            ));
        }
        edges.extend(service.depends_on.clone());
        let claims = service
            .ports
            .iter()
            .map(|port| format!("port {}", port.published))
            .chain([format!("the name {}", service.family.to_lowercase())]);
        if let Some(twice) = claims
            .into_iter()
            .find(|claim| !taken.insert(claim.clone()))
        {
            return Err(format!("services.{}: {twice} is used twice", service.name));
        }
    }
    for service in &mut waiting {
        service.awaited = edges
            .iter()
            .filter(|(name, _)| *name == service.name)
            .map(|(_, condition)| *condition)
            .max();
        if !service.is_job() {
            notes.extend(
                service
                    .restart
                    .as_ref()
                    .map(|item| item.error("a service is restarted whenever it ends")),
            );
        } else if !std::mem::take(&mut service.ports).is_empty() || service.replicas != Some(1) {
            notes.push(format!(
                "services.{}: it runs once as one task, without published ports",
                service.name
            ));
        }
    }
    let mut ordered: Vec<Service> = Vec::new();
    while !waiting.is_empty() {
        let is_ready = |one: &Service| {
            one.depends_on
                .iter()
                .all(|(name, _)| ordered.iter().any(|done| done.name == *name))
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
