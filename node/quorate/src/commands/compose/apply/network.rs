//! A project's VPC with its subnet and default security group, and the names of its services.

use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};

use quorate_resources::cloudmap::STABLE_ADDRESS_TAG;
use quorate_responses::{cloudmap, ec2};
use serde_json::{Value, json};

use super::{Applier, CLUSTER_TAG, PROJECT_TAG, Result};
use crate::response::Typed;

/// Only a record: tasks get their addresses from the task network.
const CIDR: &str = "10.255.0.0/16";
const ANYWHERE: &str = "0.0.0.0/0";
const NAME_TTL_S: u64 = 1;

/// Ids; empty for what does not exist.
#[derive(Default)]
pub(super) struct Network {
    pub(super) vpc: String,
    pub(super) subnet: String,
    pub(super) group: String,
    /// The group's rules for ports that are no longer published.
    unused_rules: Vec<Value>,
    namespace: String,
    /// Cloud Map's services, by name.
    pub(super) names: BTreeMap<String, cloudmap::Service>,
}

impl Applier<'_> {
    async fn first<R: DeserializeOwned + Default, T: Default>(
        &self,
        target: &'static str,
        filters: Value,
        items_of: fn(R) -> Vec<T>,
    ) -> Result<T> {
        let found = self
            .call(target, json!({"Filters": filters}))
            .await?
            .typed()?;
        Ok(items_of(found).into_iter().next().unwrap_or_default())
    }

    /// The cluster that the project's VPC names.
    pub(super) async fn recorded_cluster(&self) -> Result<Option<String>> {
        let mut tags = self.vpc().await?.tags.into_iter();
        Ok(tags.find(|tag| tag.key == CLUSTER_TAG).map(|tag| tag.value))
    }

    async fn vpc(&self) -> Result<ec2::Vpc> {
        self.first(
            "ec2:DescribeVpcs",
            json!([{"Name": format!("tag:{PROJECT_TAG}"), "Values": [self.project.name]}]),
            |found: ec2::DescribeVpcsResult| found.vpcs,
        )
        .await
    }

    pub(super) async fn ensure_network(&mut self) -> Result<Network> {
        let (project, mut network) = (
            self.project,
            Network {
                vpc: self.vpc().await?.vpc_id,
                ..Network::default()
            },
        );
        let is_wanted = !project.services.is_empty();
        if network.vpc.is_empty() && is_wanted {
            let tags = [
                ("Name", &project.name),
                (PROJECT_TAG, &project.name),
                (CLUSTER_TAG, &self.cluster),
            ]
            .map(|(key, value)| json!({"Key": key, "Value": value}));
            let body = json!({"CidrBlock": CIDR, "TagSpecifications": [{"ResourceType": "vpc", "Tags": tags}]});
            network.vpc = self
                .change(("create", "network", &project.name), "ec2:CreateVpc", body)
                .await?
                .typed::<ec2::CreateVpcResult>()?
                .vpc
                .vpc_id;
        }
        let mut group = ec2::SecurityGroup::default();
        if !network.vpc.is_empty() {
            let in_vpc = json!({"Name": "vpc-id", "Values": [network.vpc]});
            group = self
                .first(
                    "ec2:DescribeSecurityGroups",
                    json!([in_vpc, {"Name": "group-name", "Values": ["default"]}]),
                    |found: ec2::DescribeSecurityGroupsResult| found.security_groups,
                )
                .await?;
            network.group = group.group_id.clone();
            network.subnet = self
                .first(
                    "ec2:DescribeSubnets",
                    json!([in_vpc]),
                    |found: ec2::DescribeSubnetsResult| found.subnets,
                )
                .await?
                .subnet_id;
            if network.subnet.is_empty() && is_wanted {
                network.subnet = self
                    .write(
                        "ec2:CreateSubnet",
                        json!({"VpcId": network.vpc, "CidrBlock": CIDR}),
                    )
                    .await?
                    .typed::<ec2::CreateSubnetResult>()?
                    .subnet
                    .subnet_id;
            }
        }
        network.unused_rules = self.open_ports(&group).await?;
        self.ensure_names(&mut network).await?;
        Ok(network)
    }

    /// The default group admits the project's own tasks. The balancer needs the published ports too. Returns the rules for other ports.
    async fn open_ports(&self, group: &ec2::SecurityGroup) -> Result<Vec<Value>> {
        let wanted = BTreeSet::from_iter(
            self.project
                .services
                .iter()
                .flat_map(|one| &one.ports)
                .flat_map(|port| {
                    port.protocols()
                        .map(|protocol| (protocol.to_owned(), i64::from(port.target)))
                }),
        );
        let open = group.ip_permissions.iter().filter(|rule| {
            rule.ip_ranges
                .iter()
                .any(|range| range.description == PROJECT_TAG)
        });
        let open = BTreeSet::from_iter(open.map(|rule| (rule.ip_protocol.clone(), rule.from_port)));
        let rule = |(protocol, port): &(String, i64)| json!({"IpProtocol": protocol, "FromPort": port, "ToPort": port, "IpRanges": [{"CidrIp": ANYWHERE, "Description": PROJECT_TAG}]});
        for missing in wanted.difference(&open) {
            self.write(
                "ec2:AuthorizeSecurityGroupIngress",
                json!({"GroupId": group.group_id, "IpPermissions": [rule(missing)]}),
            )
            .await?;
        }
        Ok(open.difference(&wanted).map(rule).collect())
    }

    pub(super) async fn close_ports(&self, network: &Network) -> Result<()> {
        for rule in &network.unused_rules {
            self.write(
                "ec2:RevokeSecurityGroupIngress",
                json!({"GroupId": network.group, "IpPermissions": [rule]}),
            )
            .await?;
        }
        Ok(())
    }

    async fn namespace(&self) -> Result<String> {
        let (all, domain) = (
            self.list(
                "servicediscovery:ListNamespaces",
                json!({}),
                |page: cloudmap::ListNamespacesResponse| page.namespaces,
            )
            .await?,
            self.project.domain(),
        );
        match all.into_iter().find(|one| one.name == domain) {
            Some(own) if own.description == PROJECT_TAG => Ok(own.id),
            Some(_) if !self.project.services.is_empty() => {
                Err(self.taken("Cloud Map namespace", &domain))
            }
            _ => Ok(String::new()),
        }
    }

    fn named(&self) -> BTreeSet<String> {
        self.project
            .services
            .iter()
            .filter(|one| one.has_own_address() && !one.is_job())
            .map(|one| one.name.to_lowercase())
            .collect()
    }

    fn address_tag(&self, name: &str) -> Option<String> {
        let service = self
            .project
            .services
            .iter()
            .find(|one| one.name.eq_ignore_ascii_case(name))?;
        Some(service.has_stable_address.to_string())
    }

    async fn ensure_names(&mut self, network: &mut Network) -> Result<()> {
        let domain = self.project.domain();
        network.namespace = self.namespace().await?;
        if network.namespace.is_empty() && !self.project.services.is_empty() {
            self.write(
                "servicediscovery:CreatePrivateDnsNamespace",
                json!({"Name": domain, "Vpc": network.vpc, "Description": PROJECT_TAG}),
            )
            .await?;
            network.namespace = self.namespace().await?;
        }
        if !network.namespace.is_empty() {
            let all = self
                .list(
                    "servicediscovery:ListServices",
                    json!({"Filters": [{"Name": "NAMESPACE_ID", "Values": [network.namespace]}]}),
                    |page: cloudmap::ListServicesResponse| page.services,
                )
                .await?;
            network.names = all
                .into_iter()
                .map(|one| {
                    (
                        one.name,
                        cloudmap::Service {
                            id: one.id,
                            arn: one.arn,
                        },
                    )
                })
                .collect();
        }
        for (name, service) in &network.names {
            let Some(wanted) = self.address_tag(name) else {
                continue;
            };
            let found: cloudmap::ListTagsForResourceResponse = self
                .call(
                    "servicediscovery:ListTagsForResource",
                    json!({"ResourceARN": service.arn}),
                )
                .await?
                .typed()?;
            if !found
                .tags
                .iter()
                .any(|tag| tag.key == STABLE_ADDRESS_TAG && tag.value == wanted)
            {
                let body = json!({"ResourceARN": service.arn, "Tags": [{"Key": STABLE_ADDRESS_TAG, "Value": wanted}]});
                self.change(
                    ("update", "name", &format!("{name}.{domain}")),
                    "servicediscovery:TagResource",
                    body,
                )
                .await?;
            }
        }
        for name in Vec::from_iter(
            self.named()
                .into_iter()
                .filter(|name| !network.names.contains_key(name)),
        ) {
            let tags = json!([{"Key": STABLE_ADDRESS_TAG, "Value": self.address_tag(&name)}]);
            let body = json!({"Name": name, "Tags": tags, "NamespaceId": network.namespace, "DnsConfig": {"DnsRecords": [{"Type": "A", "TTL": NAME_TTL_S}]}});
            let created = self
                .change(
                    ("create", "name", &format!("{name}.{domain}")),
                    "servicediscovery:CreateService",
                    body,
                )
                .await?;
            network.names.insert(
                name,
                created.typed::<cloudmap::CreateServiceResponse>()?.service,
            );
        }
        Ok(())
    }

    pub(super) async fn prune_network(&mut self, network: &Network) -> Result<()> {
        let (project, named) = (self.project, self.named());
        for (name, service) in network
            .names
            .iter()
            .filter(|(name, _)| !named.contains(*name))
        {
            self.change(
                ("remove", "name", &format!("{name}.{}", project.domain())),
                "servicediscovery:DeleteService",
                json!({"Id": service.id}),
            )
            .await?;
        }
        if !project.services.is_empty() || network.vpc.is_empty() {
            return Ok(());
        }
        for (target, member, id) in [
            ("servicediscovery:DeleteNamespace", "Id", &network.namespace),
            ("ec2:DeleteSubnet", "SubnetId", &network.subnet),
        ] {
            if !id.is_empty() {
                self.write(target, json!({member: id})).await?;
            }
        }
        self.change(
            ("remove", "network", &project.name),
            "ec2:DeleteVpc",
            json!({"VpcId": network.vpc}),
        )
        .await
        .map(drop)
    }
}
