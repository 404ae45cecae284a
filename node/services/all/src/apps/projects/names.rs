//! The Cloud Map namespace of a project, and the entries that give its services DNS names.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::State;
use quorate_core::table::RowKey;
use quorate_operations as api;
use quorate_operations::project::{PROJECT_TAG, Service};
use quorate_resources::cloudmap::{self, ALIAS_TAG_PREFIX, Namespace, STABLE_ADDRESS_TAG};
use quorate_resources::route53::HostedZone;
use quorate_services_base::ownership;
use quorate_services_base::records::{Record, Resource as _};

use super::network::Network;
use super::pass::{Flow, Pass};
use super::row::Project;
use super::tag;
use crate::apps::ingress::unique_name;

const TTL_S: u64 = 1;
const LABEL_BYTES_MAX: usize = 63;

pub(super) fn namespace(state: &State, project: &Project) -> Option<Record<Namespace>> {
    let domain = project.domain();
    Record::<Namespace>::mentioning(state, &domain).find(|it| it.data.name == domain)
}

pub(super) fn is_of_project(namespace: &Record<Namespace>) -> bool {
    namespace.data.description.as_deref() == Some(PROJECT_TAG)
}

/// The name of a hosted zone or a namespace that equals `domain`, contains it or lies within it.
fn overlapping(state: &State, domain: &str) -> Option<String> {
    let dotted = |name: &str| format!(".{}", name.trim_end_matches('.').to_lowercase());
    let own = dotted(domain);
    Record::<HostedZone>::list(state, "")
        .map(|it| it.data.name)
        .chain(Record::<Namespace>::list(state, "").map(|it| it.data.name))
        .find(|it| own.ends_with(&dotted(it)) || dotted(it).ends_with(&own))
}

/// The service's name in the namespace, if it needs one.
fn name_of(service: &Service) -> Option<String> {
    let name = service.name.to_lowercase();
    let name = if name.len() > LABEL_BYTES_MAX {
        unique_name(&name.replace('.', "-"), &name)
    } else {
        name
    };
    (service.has_own_address() && !service.is_job()).then_some(name)
}

fn tags_of(service: &Service, network: &Network) -> BTreeMap<String, String> {
    let groups = |alias| {
        let networks = service
            .networks
            .iter()
            .filter(|(_, names)| names.contains(alias));
        Vec::from_iter(networks.filter_map(|(name, _)| network.groups.get(name).cloned())).join(" ")
    };
    let aliases = service
        .networks
        .values()
        .flatten()
        .map(|alias: &String| (format!("{ALIAS_TAG_PREFIX}{alias}"), groups(alias)));
    aliases
        .chain([(
            STABLE_ADDRESS_TAG.to_owned(),
            service.has_stable_address.to_string(),
        )])
        .collect()
}

impl Pass<'_> {
    fn own_namespace(&self) -> Option<String> {
        namespace(&self.steps.state, &self.project)
            .filter(|it| is_of_project(it) && self.owns(&it.key))
            .map(|it| it.data.id)
    }

    fn entries(&self) -> Vec<Record<cloudmap::Service>> {
        let Some(id) = self.own_namespace() else {
            return Vec::new();
        };
        Record::referring(&self.steps.state, &RowKey::new(Namespace::KIND, &id)).collect()
    }

    /// Finds or creates the project's namespace, and returns its id.
    fn ensure_namespace(&mut self, network: &Network) -> Flow<String> {
        let domain = self.project.domain();
        if namespace(&self.steps.state, &self.project).is_none() {
            if !ownership::may_assign(self.steps.cx)
                && let Some(other) = overlapping(&self.steps.state, &domain)
            {
                return Err(self.taken(&format!("DNS domain {other}, which overlaps {domain},")));
            }
            self.steps
                .write(&api::cloudmap::CreatePrivateDnsNamespace {
                    name: domain.clone(),
                    vpc: network.vpc.clone(),
                    description: PROJECT_TAG.to_owned(),
                })?;
        }
        self.own_namespace()
            .ok_or_else(|| self.taken(&format!("Cloud Map namespace {domain}")))
    }

    pub(super) fn ensure_names(&mut self, network: &Network) -> Flow {
        let namespace = self.ensure_namespace(network)?;
        let domain = self.project.domain();
        let entries = self.entries();
        for (service, name) in self
            .selected()
            .into_iter()
            .filter_map(|it| Some((it, name_of(it)?)))
        {
            self.commit_if_full()?;
            let wanted = tags_of(service, network);
            let tags = Vec::from_iter(wanted.iter().map(|(key, value)| api::cloudmap::Tag {
                key: key.clone(),
                value: value.clone(),
            }));
            let arn = if let Some(found) = entries.iter().find(|it| it.data.name == name) {
                let arn = found.data.arn.clone();
                let stale =
                    Vec::from_iter(found.tags.iter().map(|it| &it.key).filter(|key| {
                        key.starts_with(ALIAS_TAG_PREFIX) && !wanted.contains_key(*key)
                    }));
                if !stale.is_empty() {
                    self.steps.write(&api::cloudmap::UntagResource {
                        resource_arn: arn.clone(),
                        tag_keys: stale.iter().map(ToString::to_string).collect(),
                    })?;
                }
                if !stale.is_empty()
                    || wanted
                        .iter()
                        .any(|(key, value)| tag(&found.tags, key) != Some(value))
                {
                    self.list("update", "name", &format!("{name}.{domain}"));
                    self.steps.write(&api::cloudmap::TagResource {
                        resource_arn: arn.clone(),
                        tags,
                    })?;
                }
                arn
            } else {
                self.list("create", "name", &format!("{name}.{domain}"));
                let request = api::cloudmap::CreateService {
                    name,
                    tags,
                    namespace_id: namespace.clone(),
                    dns_config: Some(api::cloudmap::DnsConfig {
                        dns_records: vec![api::cloudmap::DnsRecord {
                            r#type: "A".into(),
                            ttl: TTL_S,
                        }],
                    }),
                };
                self.steps.call(&request)?.service.arn
            };
            self.project
                .attachments
                .entry(service.family.clone())
                .or_default()
                .registry = Some(arn);
        }
        Ok(())
    }

    /// Deletes the names that no service of the specification has. A name that tasks still use is deleted by a later call.
    pub(super) fn prune_names(&mut self) {
        let wanted = BTreeSet::from_iter(self.specification.services.iter().filter_map(name_of));
        for entry in self
            .entries()
            .into_iter()
            .filter(|it| !wanted.contains(&it.data.name))
        {
            self.list(
                "remove",
                "name",
                &format!("{}.{}", entry.data.name, self.project.domain()),
            );
            self.steps
                .remove(&api::cloudmap::DeleteService { id: entry.data.id });
        }
    }

    pub(super) fn remove_namespace(&mut self) {
        if let Some(id) = self.own_namespace() {
            self.steps.remove(&api::cloudmap::DeleteNamespace { id });
        }
    }
}
