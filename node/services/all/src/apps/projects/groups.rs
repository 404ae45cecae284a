//! A project's security groups: one for each network, and one for the published ports of each service.

use std::collections::BTreeSet;

use quorate_core::State;
use quorate_operations::ec2;
use quorate_operations::project::{self, PROJECT_TAG, Service};
use quorate_resources::ec2::{COMPOSE_NETWORK_TAG, SecurityGroup};
use quorate_services_base::ownership;
use quorate_services_base::records::Record;

use super::network::{Network, tagged_vpc};
use super::pass::{Flow, Pass};
use super::row::Attachments;
use super::{invalid, tag};

const ANYWHERE: &str = "0.0.0.0/0";
const ALL_PROTOCOLS: &str = "-1";
/// The name of the load balancer's security group. It cannot collide with a network's name, because it contains a space.
pub(super) const BALANCER: &str = "load balancer";
/// The tag of the VPC that holds the networks which projects share.
const SHARED_TAG: &str = "quorate:compose-shared";

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Rule {
    /// A CIDR block or the id of a security group.
    peer: String,
    protocol: String,
    ports: (i64, i64),
}

impl Rule {
    fn all(peer: &str) -> Self {
        Self {
            peer: peer.to_owned(),
            protocol: ALL_PROTOCOLS.to_owned(),
            ports: (0, 0),
        }
    }

    fn permission(&self) -> ec2::IpPermission {
        let mut rule = ec2::IpPermission {
            ip_protocol: self.protocol.clone(),
            ..Default::default()
        };
        if self.peer == ANYWHERE {
            rule.ip_ranges.push(ec2::IpRange {
                cidr_ip: self.peer.clone(),
                description: PROJECT_TAG.to_owned(),
            });
        } else {
            rule.user_id_group_pairs.push(ec2::UserIdGroupPair {
                group_id: self.peer.clone(),
                description: PROJECT_TAG.to_owned(),
            });
        }
        if self.protocol != ALL_PROTOCOLS {
            rule.from_port = Some(self.ports.0);
            rule.to_port = Some(self.ports.1);
        }
        rule
    }
}

fn rules(of: &[ec2::IpPermission], only_own: bool) -> BTreeSet<Rule> {
    of.iter()
        .flat_map(|rule| {
            let peers = rule
                .ip_ranges
                .iter()
                .map(|it| (&it.cidr_ip, &it.description))
                .chain(
                    rule.user_id_group_pairs
                        .iter()
                        .map(|it| (&it.group_id, &it.description)),
                );
            peers
                .filter(|it| !only_own || it.1 == PROJECT_TAG)
                .map(|it| Rule {
                    peer: it.0.clone(),
                    protocol: rule.ip_protocol.clone(),
                    ports: (
                        rule.from_port.unwrap_or(0).max(0),
                        rule.to_port.unwrap_or(0).max(0),
                    ),
                })
        })
        .collect()
}

/// The ingress rules for a service's published ports. A port that is bound to one address admits only the load balancer.
fn port_rules(service: &Service, balancer_group: &str) -> BTreeSet<Rule> {
    let single = service.ports.iter().flat_map(|port| {
        port.protocols().map(|protocol| Rule {
            peer: if port.address.is_some() {
                balancer_group
            } else {
                ANYWHERE
            }
            .to_owned(),
            protocol: protocol.to_owned(),
            ports: (port.target.into(), port.target.into()),
        })
    });
    let mut ranges = Vec::from_iter(BTreeSet::from_iter(single));
    ranges.dedup_by(|next, kept| {
        let is_adjacent = (&next.peer, &next.protocol, next.ports.0)
            == (&kept.peer, &kept.protocol, kept.ports.1 + 1);
        kept.ports.1 += i64::from(is_adjacent);
        is_adjacent
    });
    ranges.into_iter().collect()
}

fn of_ports(service: &Service) -> String {
    format!("{} ports", service.family)
}

/// The group's name in EC2, which refuses a name that starts with `sg-`.
fn ec2_name(name: &str) -> String {
    if name == "default" {
        name.to_owned()
    } else {
        format!("compose {name}")
    }
}

/// Whether a project created the group, or uses it as a network.
pub(super) fn is_of_any_project(state: &State, id: &str) -> bool {
    Record::<SecurityGroup>::get(state, id).is_none_or(|it| {
        it.data.description == PROJECT_TAG || tag(&it.tags, COMPOSE_NETWORK_TAG).is_some()
    })
}

impl Pass<'_> {
    fn find_group(&self, vpc: &str, name: &str) -> Option<Record<SecurityGroup>> {
        let name = ec2_name(name);
        self.groups_in(vpc)
            .into_iter()
            .find(|it| it.data.group_name == name)
    }

    /// Finds or creates a security group, and returns its id.
    fn group(&mut self, vpc: &str, name: &str) -> Flow<String> {
        if let Some(found) = self.find_group(vpc, name) {
            self.claim(
                &found.key,
                &format!("security group {}", found.data.group_name),
            )?;
            return Ok(found.data.group_id);
        }
        let request = ec2::CreateSecurityGroup {
            vpc_id: vpc.to_owned(),
            group_name: ec2_name(name),
            description: PROJECT_TAG.to_owned(),
            ..Default::default()
        };
        Ok(self.steps.call(&request)?.group_id)
    }

    fn describe_group(&mut self, id: &str) -> Flow<ec2::SecurityGroup> {
        let mut found: ec2::DescribeSecurityGroupsResult =
            self.steps.call(&ec2::DescribeSecurityGroups {
                group_ids: vec![id.to_owned()],
                ..Default::default()
            })?;
        Ok(found.security_groups.pop().unwrap_or_default())
    }

    /// Adds the missing ingress rules to a group.
    fn admit(&mut self, id: &str, wanted: &BTreeSet<Rule>) -> Flow {
        for missing in wanted.difference(&rules(&self.describe_group(id)?.ip_permissions, false)) {
            self.steps.write(&ec2::AuthorizeSecurityGroupIngress {
                group_id: id.to_owned(),
                ip_permissions: vec![missing.permission()],
            })?;
        }
        Ok(())
    }

    /// Limits egress to the group itself, or opens egress again. Returns whether a rule changed. Rules that a user has narrowed are kept.
    fn set_internal(&mut self, id: &str, is_internal: bool) -> Flow<bool> {
        let egress = self.describe_group(id)?.ip_permissions_egress;
        let [old, new] = if is_internal {
            [ANYWHERE, id]
        } else {
            [id, ANYWHERE]
        }
        .map(Rule::all);
        if !rules(&egress, !is_internal).contains(&old) {
            return Ok(false);
        }
        if !rules(&egress, false).contains(&new) {
            self.steps.write(&ec2::AuthorizeSecurityGroupEgress {
                group_id: id.to_owned(),
                ip_permissions: vec![new.permission()],
            })?;
        }
        self.steps.write(&ec2::RevokeSecurityGroupEgress {
            group_id: id.to_owned(),
            ip_permissions: vec![old.permission()],
        })?;
        Ok(true)
    }

    fn shared_vpc(&mut self) -> Flow<String> {
        if let Some(found) = tagged_vpc(&self.steps.state, SHARED_TAG, "true") {
            return Ok(found.data.vpc_id);
        }
        let owner = self.steps.owner.take();
        let created = self.create_vpc(&[("Name", "compose networks"), (SHARED_TAG, "true")]);
        self.steps.owner = owner;
        created
    }

    /// Finds the group of a Compose network. Each cluster has its own shared networks. Only a network without an owner, which an
    /// earlier release created, can connect several clusters.
    fn find_network(&mut self, vpc: &str, name: &str, is_shared: bool) -> Flow<Option<String>> {
        let state = &self.steps.state;
        let mut named = Vec::from_iter(Record::<SecurityGroup>::tagged(
            state,
            COMPOSE_NETWORK_TAG,
            name,
        ));
        let is_joined = |id: &str| {
            self.project
                .services(state)
                .filter_map(|it| state.revision(it.primary()?.id))
                .any(|it| it.document.text().contains(id))
        };
        let may_assign = ownership::may_assign(self.steps.cx);
        named.retain(|it| {
            self.owns(&it.key)
                || is_joined(it.id())
                || may_assign && ownership::of_row(state, &it.key).is_none()
        });
        let Some(found) = named
            .into_iter()
            .max_by_key(|it| (is_joined(it.id()), self.owns(&it.key)))
        else {
            return Ok(None);
        };
        let is_in_shared_vpc = tagged_vpc(state, SHARED_TAG, "true")
            .is_some_and(|it| it.data.vpc_id == found.data.vpc_id);
        if found.data.vpc_id == vpc {
            self.claim(&found.key, &format!("network {name}"))?;
        } else if !is_shared && !is_in_shared_vpc {
            return Err(self.taken(&format!("network {name}")));
        } else if !self.owns(&found.key) && !may_assign {
            return Err(invalid(format!("The network {name} is shared between clusters, so only an administrator can deploy to it. Give the network another name.")).into());
        }
        Ok(Some(found.data.group_id))
    }

    fn ensure_compose_network(
        &mut self,
        vpc: &str,
        name: &str,
        options: project::Network,
    ) -> Flow<String> {
        let found = self.find_network(vpc, name, options.is_shared)?;
        let is_new = found.is_none();
        let is_default = name == format!("{}_default", self.project.written_name);
        let id = match found {
            Some(id) => id,
            None if options.is_shared => {
                let shared = self.shared_vpc()?;
                self.group(
                    &shared,
                    &format!("{name} in {:.120}", self.project.cluster.as_str()),
                )?
            }
            None => self.group(vpc, if is_default { "default" } else { name })?,
        };
        if is_new {
            self.steps.write(&ec2::CreateTags {
                resources: vec![id.clone()],
                tags: vec![ec2::Tag {
                    key: COMPOSE_NETWORK_TAG.to_owned(),
                    value: name.to_owned(),
                }],
            })?;
        }
        self.admit(&id, &[Rule::all(&id)].into())?;
        let is_changed = !options.is_external && self.set_internal(&id, options.is_internal)?;
        // The plan already lists the VPC as a network with the project's name.
        let is_listed = is_default || self.project.name == *name;
        if is_new && !is_listed || is_changed {
            self.list(if is_new { "create" } else { "update" }, "network", name);
        }
        Ok(id)
    }

    /// Creates the groups and their rules, and starts the attachments of each service afresh.
    pub(super) fn ensure_groups(&mut self, network: &mut Network) -> Flow {
        for (name, options) in &self.specification.networks {
            self.commit_if_full()?;
            network.groups.insert(
                name.clone(),
                self.ensure_compose_network(&network.vpc, name, *options)?,
            );
        }
        let has_balancer_group = self.find_group(&network.vpc, BALANCER).is_some();
        if self
            .selected()
            .iter()
            .flat_map(|it| &it.ports)
            .any(|it| it.address.is_some() || has_balancer_group)
        {
            let id = self.group(&network.vpc, BALANCER)?;
            self.admit(&id, &[Rule::all(ANYWHERE)].into())?;
            network.groups.insert(BALANCER.to_owned(), id);
        }
        for service in self.selected() {
            self.commit_if_full()?;
            let mut security_groups = Vec::from_iter(
                service
                    .networks
                    .keys()
                    .filter_map(|name| network.groups.get(name).cloned()),
            );
            if !service.ports.is_empty() {
                let id = self.group(&network.vpc, &of_ports(service))?;
                self.set_internal(&id, true)?;
                self.admit(
                    &id,
                    &port_rules(
                        service,
                        network.groups.get(BALANCER).map_or("", String::as_str),
                    ),
                )?;
                security_groups.push(id);
            }
            let attachments = Attachments {
                subnet: network.subnet.clone(),
                security_groups,
                ..Attachments::default()
            };
            self.project
                .attachments
                .insert(service.family.clone(), attachments);
        }
        Ok(())
    }

    /// Closes the ports that are no longer published, and deletes the groups that no service has.
    pub(super) fn prune_groups(&mut self, vpc: &str) -> Flow {
        let balancer_group = self
            .find_group(vpc, BALANCER)
            .map(|it| it.data.group_id)
            .unwrap_or_default();
        for service in self.selected() {
            let Some(group) = self.find_group(vpc, &of_ports(service)) else {
                continue;
            };
            let own = rules(&self.describe_group(group.id())?.ip_permissions, true);
            for unused in own.difference(&port_rules(service, &balancer_group)) {
                self.steps.write(&ec2::RevokeSecurityGroupIngress {
                    group_id: group.id().to_owned(),
                    ip_permissions: vec![unused.permission()],
                })?;
            }
        }
        let used = BTreeSet::from_iter(
            self.project
                .attachments
                .values()
                .flat_map(|it| &it.security_groups),
        );
        let mut unused = self.groups_in(vpc);
        unused.retain(|it| it.data.description == PROJECT_TAG && !used.contains(&it.data.group_id));
        // The load balancer's group is deleted last, because the other groups refer to it.
        unused.sort_by_key(|it| it.data.group_id == balancer_group);
        for group in unused {
            self.steps.remove(&ec2::DeleteSecurityGroup {
                group_id: group.data.group_id,
            });
        }
        Ok(())
    }
}
