//! Translates a service's networks, and collects its DNS names in each network.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::item::{Item, Result};
use super::{Network, Notes, Reader, external_name};

/// Each network is a security group. A task can have five groups, and one is reserved for its published ports.
const NETWORKS_MAX: usize = 4;
/// The limits on a service's DNS names. Each name is stored as a tag, in a key that also has a prefix.
const NAMES_MAX: usize = 40;
const NAME_BYTES_MAX: usize = 114;
/// A network's name is a part of the name of its security group.
const NETWORK_NAME_MAX: usize = 240;

/// Whether `name` consists of words with dots between them.
pub(super) fn is_dotted(name: &str) -> bool {
    name.split('.')
        .all(|word| !word.is_empty() && super::plain(word) == word)
}

/// Whether `name` is valid both as a DNS name and in a tag key.
pub(super) fn is_name(name: &str) -> bool {
    name.len() <= NAME_BYTES_MAX && is_dotted(name) && name.split('.').all(|label| label.len() < 64)
}

/// Warns about proxies such as nginx-proxy that ask Docker for the addresses of containers. Docker does not know the addresses of tasks.
pub(super) fn note_docker_proxy(services: &BTreeMap<String, Item>, notes: &mut Notes) {
    let has_key = |of: &Value, starts: &[&str]| {
        of.as_object().is_some_and(|all| {
            all.keys()
                .any(|key| starts.iter().any(|it| key.starts_with(it)))
        })
    };
    for Item { path, value } in services.values() {
        if (has_key(&value["labels"], &["caddy."])
            || has_key(&value["environment"], &["VIRTUAL_HOST"]))
            && value["ports"].is_null()
        {
            notes.risks.insert(format!("{path}: a proxy that discovers containers through Docker will not find this service; publish a port, or configure the proxy with the service's name"));
        }
        if value["volumes"].to_string().contains("docker.sock") {
            notes.harmless.insert(format!(
                "{path}: the Docker socket lists only the containers of one instance, and they do not have their Compose names or networks"
            ));
        }
    }
}

impl Reader {
    /// The service's names, by the full name of each of its networks.
    pub(super) fn networks(
        &mut self,
        given: Item,
        names: &BTreeSet<String>,
    ) -> Result<BTreeMap<String, BTreeSet<String>>> {
        let (mut joined, mut all) = (given.clone().entries()?, BTreeMap::new());
        if joined.is_empty() {
            joined.push(("default".to_owned(), given.clone()));
        }
        for (key, mut options) in joined {
            let mut item = self.declared("networks", &key, &options).or_else(|why| {
                (key == "default")
                    .then(|| Item {
                        value: Value::Null,
                        ..given.clone()
                    })
                    .ok_or(why)
            })?;
            let (is_external, name) = external_name(&mut item)?;
            let own_name = format!("{}_{key}", self.project.written_name);
            let name = name.unwrap_or_else(|| {
                if is_external {
                    key.clone()
                } else {
                    own_name.clone()
                }
            });
            if !is_dotted(&name) || name.len() > NETWORK_NAME_MAX {
                return Err(item.error(format!("a network's name may contain only letters, digits, hyphens, underscores and dots, and at most {NETWORK_NAME_MAX} characters")));
            }
            self.project.networks.insert(
                name.clone(),
                Network {
                    is_shared: name != own_name,
                    is_external,
                    is_internal: item.take("internal").is_true()?,
                },
            );
            self.note_ignored_network_settings(&mut item, &mut options)?;
            all.insert(
                name,
                BTreeSet::from_iter(
                    options
                        .take("aliases")
                        .texts()?
                        .iter()
                        .chain(names)
                        .map(|it| it.trim_end_matches('.').to_lowercase()),
                ),
            );
            [item, options]
                .into_iter()
                .for_each(|rest| self.project.notes.rest(rest));
        }
        if let Some(name) = all.values().flatten().find(|name| !is_name(name)) {
            return Err(given.error(format!("{name:.128} is not a valid host name")));
        }
        if all.len() > NETWORKS_MAX || BTreeSet::from_iter(all.values().flatten()).len() > NAMES_MAX
        {
            return Err(given.error(format!(
                "a service can have at most {NETWORKS_MAX} networks and {NAMES_MAX} host names"
            )));
        }
        Ok(all)
    }

    /// `item` is the top-level network, and `options` is the service's entry for that network.
    fn note_ignored_network_settings(&mut self, item: &mut Item, options: &mut Item) -> Result<()> {
        if item.value["driver_opts"]["com.docker.network.bridge.host_binding_ipv4"]
            .as_str()
            .is_some_and(|it| it != "0.0.0.0")
        {
            let why = "ports would be open on all addresses; write the address in each port";
            self.project.notes.risk(&item.take("driver_opts"), why);
        }
        let (driver, address) = (item.take("driver"), options.take("ipv4_address"));
        if !matches!(driver.value.as_str(), None | Some("bridge" | "overlay")) {
            self.project.notes.risk(
                &driver,
                "the task network is used instead, which other machines of the LAN cannot reach",
            );
        }
        if !address.value.is_null() {
            self.variables.budget.scan(self.text.len())?;
        }
        match address.text()? {
            Some(text) if self.text.matches(&text).count() > 1 => {
                let why = "a task has no fixed address, but the file refers to this address elsewhere; use the service's name there";
                self.project.notes.risk(&address, why);
            }
            Some(_) => self.project.notes.differs(&address, "not applied"),
            None => {}
        }
        Ok(())
    }
}
