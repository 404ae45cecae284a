//! Gives services their host names on the shared load balancer, from `x-quorate` or from Traefik's labels.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

use ipnet::Ipv4Net;
use quorate_operations::project::{Domain, Proxying};
use quorate_resources::task_definition;
use quorate_resources::task_definition::{ContainerDefinition, PortMapping};

use super::container::texts_by_key;
use super::item::{Item, Result};
use super::{Options, Project, Service, traefik};

pub(super) const KEY: &str = "x-quorate";
const KEYS: [&str; 12] = [
    "host",
    "hosts",
    "tls",
    "port",
    "public_port",
    "timeout",
    "trusted_proxies",
    "health_path",
    "health_interval",
    "health_timeout",
    "health_retries",
    "schedule",
];
/// Each domain of a service is a rule of a listener that all projects share.
const DOMAINS_MAX: usize = 20;
const HOST_BYTES_MAX: usize = 128;
const HEALTH_PATH_BYTES_MAX: usize = 1024;

/// What a Compose service says about its domains.
pub(super) struct Site {
    pub(super) name: String,
    declared: Item,
    /// Traefik's labels, with their keys in lower case.
    pub(super) labels: BTreeMap<String, String>,
    /// The lowest TCP port of `expose`.
    exposed: Option<u16>,
    pub(super) has_ports: bool,
}

/// Whether the Compose service `name` is one of the containers of `service`.
pub(super) fn runs(service: &Service, name: &str) -> bool {
    service
        .definition
        .container(&name.replace('.', "-"))
        .is_some()
}

pub(super) fn check_keys(item: &Item, known: &[&str]) -> Result<()> {
    let keys = known.join(", ");
    let members = item
        .value
        .as_object()
        .ok_or_else(|| item.error(format!("expected a mapping, whose keys are: {keys}")))?;
    match members.keys().find(|it| !known.contains(&it.as_str())) {
        Some(key) => Err(item.error(format!("{key:.64} is unknown; the keys are: {keys}"))),
        None => Ok(()),
    }
}

pub(super) fn is_host(host: &str) -> bool {
    host.len() <= HOST_BYTES_MAX
        && host.split('.').all(|label| {
            (1..64).contains(&label.len())
                && label.trim_matches('-') == label
                && label
                    .bytes()
                    .all(|it| it.is_ascii_alphanumeric() || it == b'-')
        })
}

/// The service that publishes this TCP port.
pub(super) fn publisher(services: &[Service], port: u16) -> Option<&Service> {
    services.iter().find(|service| {
        service
            .ports
            .iter()
            .any(|it| it.published == port && it.protocol != "udp")
    })
}

fn port(item: &Item) -> Result<Option<u16>> {
    Ok(item
        .parse::<std::num::NonZeroU16>("a port from 1 to 65535")?
        .map(u16::from))
}

/// Reads a span in whole seconds, which must be in `range`.
fn seconds(item: &Item, range: RangeInclusive<u32>) -> Result<Option<u32>> {
    match item.milliseconds()?.map(|ms| ms.div_ceil(1000)) {
        Some(seconds) if !range.contains(&seconds) => Err(item.error(format!(
            "expected a span from {}s to {}s",
            range.start(),
            range.end()
        ))),
        other => Ok(other),
    }
}

/// Reads how the load balancer treats a domain's requests. The limits are those of a target group.
fn proxying(item: &mut Item) -> Result<Proxying> {
    let range = |entry: Item| {
        let text = entry.required()?;
        let range = text
            .parse::<Ipv4Net>()
            .or_else(|_| text.parse::<Ipv4Addr>().map(Ipv4Net::from));
        range
            .map(|it| it.trunc().to_string())
            .map_err(|_| entry.error("expected an IPv4 address, or a range such as 192.0.2.0/24"))
    };
    let settings = Proxying {
        timeout_s: seconds(&item.take("timeout"), 0..=604_800)?,
        trusted_proxies: item
            .take("trusted_proxies")
            .items()
            .into_iter()
            .map(range)
            .collect::<Result<_>>()?,
        health_interval_s: seconds(&item.take("health_interval"), 5..=300)?,
        health_timeout_s: seconds(&item.take("health_timeout"), 2..=120)?,
        health_retries: item.take("health_retries").parse("a number")?,
    };
    if settings
        .health_retries
        .is_some_and(|it| !(2..=10).contains(&it))
    {
        return Err(item.error("health_retries must be from 2 to 10"));
    }
    if settings
        .health_timeout_s
        .zip(settings.health_interval_s)
        .is_some_and(|(timeout, interval)| timeout >= interval)
    {
        return Err(item.error("health_timeout must be shorter than health_interval"));
    }
    Ok(settings)
}

impl Site {
    pub(super) fn read(
        name: &str,
        declared: Item,
        item: &mut Item,
        deploy: &Item,
        container: &ContainerDefinition,
    ) -> Self {
        let of_swarm = texts_by_key(deploy.clone().take("labels")).unwrap_or_default();
        let labels = container
            .docker_labels
            .iter()
            .chain(&of_swarm)
            .map(|(key, value)| (key.to_lowercase(), value.trim().to_owned()))
            .filter(|(key, _)| key.starts_with("traefik."));
        // `expose` opens nothing, because every port is open to the other services of the same networks.
        let exposed = item.take("expose").texts().unwrap_or_default();
        Self {
            name: name.to_owned(),
            declared,
            labels: labels.collect(),
            exposed: exposed
                .iter()
                .filter_map(|it| it.trim_end_matches("/tcp").parse().ok())
                .filter(|it| *it > 0)
                .min(),
            has_ports: !item.value["ports"].is_null(),
        }
    }

    pub(super) fn is_declared(&self) -> bool {
        !self.declared.clone().items().is_empty()
    }

    pub(super) fn exposes_port(&self) -> bool {
        self.exposed.is_some()
    }

    /// Routes a URL to the service. The default port is the lowest TCP port in the file, or else in the image.
    pub(super) fn serve(
        &self,
        services: &mut [Service],
        url: String,
        port: Option<u16>,
        (health_path, proxying): (Option<String>, Proxying),
        options: &Options,
    ) -> Result<()> {
        let owner = services
            .iter()
            .find(|it| it.domains.iter().any(|domain| domain.url == url));
        if let Some(owner) = owner {
            return Err(format!("{url} already leads to {}", owner.name));
        }
        let service = services.iter_mut().find(|it| runs(it, &self.name) && it.has_own_address() && !it.is_job())
.ok_or("a service that runs once, or has the network_mode host or none, cannot have a domain")?;
        if service.domains.len() == DOMAINS_MAX {
            return Err(format!("a service can have at most {DOMAINS_MAX} domains"));
        }
        let targets = service
            .ports
            .iter()
            .filter(|it| self.has_ports && it.protocol != "udp")
            .map(|it| it.target);
        let of_image = options
            .image_ports
            .as_ref()
            .map_or(Some(80), |it| it.get(&self.name.replace('.', "-")).copied());
        let container_port = port
            .or(targets.chain(self.exposed).min())
            .or(of_image)
            .ok_or(
                "the container's port is unknown; set `x-quorate.port`, or name it under `expose`",
            )?;
        let mut others = service
            .domains
            .iter()
            .filter(|it| it.container_port == container_port && !it.proxying.is_default());
        if let Some(other) = others.find(|it| !proxying.is_default() && it.proxying != proxying) {
            return Err(format!(
                "{} leads to the same port, and so must have the same timeout, trusted proxies and health settings",
                other.url
            ));
        }
        let mapping = PortMapping {
            protocol: Some(task_definition::Protocol::Tcp),
            ..PortMapping::of_port(container_port)
        };
        let mappings = &mut service.definition.container_definitions[0].port_mappings;
        if !mappings.contains(&mapping) {
            mappings.push(mapping);
        }
        service.domains.push(Domain {
            url,
            container_port,
            health_path,
            proxying,
        });
        Ok(())
    }

    fn add_declared(
        &self,
        mut item: Item,
        services: &mut [Service],
        options: &Options,
    ) -> Result<()> {
        check_keys(&item, &KEYS)?;
        let hosts = [item.take("host").texts()?, item.take("hosts").texts()?].concat();
        if hosts.is_empty() {
            return Err(item.error("a host is required"));
        }
        let (scheme, usual) = if item.take("tls").is_not_false()? {
            ("https", 443)
        } else {
            ("http", 80)
        };
        let public = port(&item.take("public_port"))?.unwrap_or(usual);
        if let Some(other) = publisher(services, public) {
            return Err(item.error(format!("the shared load balancer needs port {public}; remove that port from the `ports` of {}", other.name)));
        }
        let suffix = if public == usual {
            String::new()
        } else {
            format!(":{public}")
        };
        let container_port = port(&item.take("port"))?;
        let path = item.take("health_path").text()?;
        let is_path = |it: &str| {
            it.starts_with('/')
                && it.len() <= HEALTH_PATH_BYTES_MAX
                && it.bytes().all(|byte| byte.is_ascii_graphic())
        };
        if !path.as_deref().is_none_or(is_path) {
            return Err(item.error(format!("health_path must be a path such as /health, with at most {HEALTH_PATH_BYTES_MAX} characters")));
        }
        let proxying = proxying(&mut item)?;
        for host in hosts {
            let host = host.trim_end_matches('.').to_lowercase();
            if !is_host(&host) {
                return Err(item.error(format!("{host:.128} is not a host name such as shop.example.com, with at most {HOST_BYTES_MAX} characters")));
            }
            self.serve(
                services,
                format!("{scheme}://{host}{suffix}"),
                container_port,
                (path.clone(), proxying.clone()),
                options,
            )
            .map_err(|why| item.error(why))?;
        }
        Ok(())
    }
}

pub(super) fn add(project: &mut Project, sites: &[Site], options: &Options) -> Result<()> {
    for site in sites {
        for item in site.declared.clone().items() {
            site.add_declared(item, &mut project.services, options)?;
        }
    }
    traefik::add(project, sites, options)
}
