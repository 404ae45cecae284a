//! A project's security groups: one for each network, and one for the published ports of each service.

use std::collections::BTreeSet;

use quorate_compose::Service;
use quorate_resources::ec2::COMPOSE_NETWORK_TAG;
use quorate_responses::ec2;
use serde_json::{Value, json};

use super::network::Network;
use super::{Applier, PROJECT_TAG, Result};
use crate::response::Typed;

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

    fn request(&self, group: &str) -> Value {
        let (list, member) = if self.peer == ANYWHERE {
            ("IpRanges", "CidrIp")
        } else {
            ("UserIdGroupPairs", "GroupId")
        };
        let mut rule = json!({"IpProtocol": self.protocol, list: [{member: self.peer, "Description": PROJECT_TAG}]});
        if self.protocol != ALL_PROTOCOLS {
            (rule["FromPort"], rule["ToPort"]) = (self.ports.0.into(), self.ports.1.into());
        }
        json!({"GroupId": group, "IpPermissions": [rule]})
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
                    ports: (rule.from_port.max(0), rule.to_port.max(0)),
                })
        })
        .collect()
}

/// The ingress rules for a service's published ports. A port that is bound to one address admits only the load balancer.
fn port_rules(service: &Service, network: &Network) -> BTreeSet<Rule> {
    let single = service.ports.iter().flat_map(|port| {
        port.protocols().map(|protocol| Rule {
            peer: if port.address.is_some() {
                &network.groups[BALANCER]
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

impl Network {
    pub(super) fn groups_of(&self, service: &Service) -> Vec<&String> {
        service
            .networks
            .keys()
            .chain([&of_ports(service)])
            .filter_map(|name| self.groups.get(name))
            .collect()
    }
}

impl Applier<'_> {
    async fn security_groups(&self, filter: &str, value: &str) -> Result<Vec<ec2::SecurityGroup>> {
        if value.is_empty() {
            return Ok(Vec::new());
        }
        Ok(self
            .call(
                "ec2:DescribeSecurityGroups",
                json!({"Filters": [{"Name": filter, "Values": [value]}]}),
            )
            .await?
            .typed::<ec2::DescribeSecurityGroupsResult>()?
            .security_groups)
    }

    /// Finds or creates the security group with this name.
    async fn group(&self, vpc: &str, name: &str) -> Result<ec2::SecurityGroup> {
        // EC2 refuses a name that starts with `sg-`.
        let name = if name == "default" {
            name.to_owned()
        } else {
            format!("compose {name}")
        };
        if let Some(found) = self
            .security_groups("vpc-id", vpc)
            .await?
            .into_iter()
            .find(|it| it.group_name == name)
        {
            return Ok(found);
        }
        let created: ec2::CreateSecurityGroupResult = self
            .write(
                "ec2:CreateSecurityGroup",
                json!({"VpcId": vpc, "GroupName": name, "Description": PROJECT_TAG}),
            )
            .await?
            .typed()?;
        Ok(self
            .security_groups("group-id", &created.group_id)
            .await?
            .pop()
            .unwrap_or_default())
    }

    /// Adds the missing ingress rules to `group`, and records obsolete rules in `network` for later removal.
    async fn admit(
        &self,
        network: &mut Network,
        name: &str,
        group: &ec2::SecurityGroup,
        wanted: BTreeSet<Rule>,
    ) -> Result<()> {
        for missing in wanted.difference(&rules(&group.ip_permissions, false)) {
            self.write(
                "ec2:AuthorizeSecurityGroupIngress",
                missing.request(&group.group_id),
            )
            .await?;
        }
        if group.vpc_id == network.vpc {
            network.unused_rules.extend(
                rules(&group.ip_permissions, true)
                    .difference(&wanted)
                    .map(|it| it.request(&group.group_id)),
            );
        }
        network
            .groups
            .insert(name.to_owned(), group.group_id.clone());
        Ok(())
    }

    /// Limits egress to the group itself, or opens egress again. Returns whether a rule changed. Rules that a user has narrowed are kept.
    async fn set_internal(&self, group: &ec2::SecurityGroup, is_internal: bool) -> Result<bool> {
        let [old, new] = if is_internal {
            [ANYWHERE, &group.group_id]
        } else {
            [&group.group_id, ANYWHERE]
        }
        .map(Rule::all);
        if !rules(&group.ip_permissions_egress, !is_internal).contains(&old) {
            return Ok(false);
        }
        if !rules(&group.ip_permissions_egress, false).contains(&new) {
            self.write(
                "ec2:AuthorizeSecurityGroupEgress",
                new.request(&group.group_id),
            )
            .await?;
        }
        self.write(
            "ec2:RevokeSecurityGroupEgress",
            old.request(&group.group_id),
        )
        .await
        .map(|_| true)
    }

    async fn shared_vpc(&self) -> Result<String> {
        match self.tagged_vpc(SHARED_TAG, "true").await?.vpc_id {
            missing if missing.is_empty() => {
                self.create_vpc(&[("Name", "compose networks"), (SHARED_TAG, "true")])
                    .await
            }
            found => Ok(found),
        }
    }

    pub(super) async fn ensure_groups(&mut self, network: &mut Network) -> Result<()> {
        for (name, options) in &self.project.networks {
            let found = self
                .security_groups(&format!("tag:{COMPOSE_NETWORK_TAG}"), name)
                .await?
                .pop();
            let (is_new, is_default) = (
                found.is_none(),
                *name == format!("{}_default", self.project.written_name),
            );
            let group = match found {
                Some(found)
                    if found.vpc_id != network.vpc
                        && !options.is_shared
                        && found.vpc_id != self.tagged_vpc(SHARED_TAG, "true").await?.vpc_id =>
                {
                    return Err(self.taken("network", name));
                }
                Some(found) => found,
                None if options.is_shared => self.group(&self.shared_vpc().await?, name).await?,
                None => {
                    self.group(&network.vpc, if is_default { "default" } else { name })
                        .await?
                }
            };
            if is_new {
                self.tag_ec2(&group.group_id, COMPOSE_NETWORK_TAG, name)
                    .await?;
            }
            self.admit(network, name, &group, [Rule::all(&group.group_id)].into())
                .await?;
            let is_changed =
                !options.is_external && self.set_internal(&group, options.is_internal).await?;
            if is_new && !is_default || is_changed {
                self.list_change(if is_new { "create" } else { "update" }, "network", name);
            }
        }
        let has_balancer_group = self
            .security_groups("vpc-id", &network.vpc)
            .await?
            .iter()
            .any(|it| it.group_name.ends_with(BALANCER));
        if self
            .project
            .services
            .iter()
            .flat_map(|it| &it.ports)
            .any(|it| it.address.is_some() || has_balancer_group)
        {
            let group = self.group(&network.vpc, BALANCER).await?;
            self.admit(network, BALANCER, &group, [Rule::all(ANYWHERE)].into())
                .await?;
        }
        for service in self
            .project
            .services
            .iter()
            .filter(|it| !it.ports.is_empty())
        {
            let (group, wanted) = (
                self.group(&network.vpc, &of_ports(service)).await?,
                port_rules(service, network),
            );
            self.set_internal(&group, true).await?;
            self.admit(network, &of_ports(service), &group, wanted)
                .await?;
        }
        Ok(())
    }

    pub(super) async fn prune_groups(&self, network: &Network) -> Result<()> {
        for request in &network.unused_rules {
            self.write("ec2:RevokeSecurityGroupIngress", request.clone())
                .await?;
        }
        let mut unused = self.security_groups("vpc-id", &network.vpc).await?;
        unused.retain(|it| {
            it.description == PROJECT_TAG && network.groups.values().all(|id| *id != it.group_id)
        });
        // The load balancer's group is deleted last, because the other groups refer to it.
        unused.sort_by_key(|it| it.group_name.ends_with(BALANCER));
        for group in unused {
            self.delete_unless_used("DeleteSecurityGroup", json!({"GroupId": group.group_id}))
                .await?;
        }
        Ok(())
    }
}
