//! Manages a project's VPC and subnet, and the Cloud Map entries that give its services DNS names.

use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};

use quorate_resources::cloudmap::{ALIAS_TAG_PREFIX, STABLE_ADDRESS_TAG};
use quorate_responses::{cloudmap, ec2};
use serde_json::{Value, json};

use super::{Applier, CLUSTER_TAG, PROJECT_TAG, Result, WRITTEN_NAME_TAG};
use crate::response::Typed;

/// The range of the VPC and its subnet. It has no effect, because tasks get their addresses from the task network.
const CIDR: &str = "10.255.0.0/16";
const NAME_TTL_S: u64 = 1;

/// The ids of a project's network resources. An id is empty if the resource does not exist.
#[derive(Default)]
pub(super) struct Network {
    pub(super) vpc: String,
    pub(super) subnet: String,
    /// Security groups, by name.
    pub(super) groups: BTreeMap<String, String>,
    /// Requests that revoke the rules of ports that are no longer published.
    pub(super) unused_rules: Vec<Value>,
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

    /// Reads a tag of the project's VPC.
    pub(super) async fn recorded(&self, key: &str) -> Result<Option<String>> {
        Ok(self
            .tagged_vpc(PROJECT_TAG, &self.project.name)
            .await?
            .tags
            .into_iter()
            .find(|tag| tag.key == key)
            .map(|tag| tag.value))
    }

    pub(super) async fn tagged_vpc(&self, key: &str, value: &str) -> Result<ec2::Vpc> {
        self.first(
            "ec2:DescribeVpcs",
            json!([{"Name": format!("tag:{key}"), "Values": [value]}]),
            |found: ec2::DescribeVpcsResult| found.vpcs,
        )
        .await
    }

    pub(super) async fn create_vpc(&self, tags: &[(&str, &str)]) -> Result<String> {
        let tags = Vec::from_iter(
            tags.iter()
                .map(|(key, value)| json!({"Key": key, "Value": value})),
        );
        let body = json!({"CidrBlock": CIDR, "TagSpecifications": [{"ResourceType": "vpc", "Tags": tags}]});
        Ok(self
            .write("ec2:CreateVpc", body)
            .await?
            .typed::<ec2::CreateVpcResult>()?
            .vpc
            .vpc_id)
    }

    pub(super) async fn tag_ec2(&self, id: &str, key: &str, value: &str) -> Result<()> {
        self.write(
            "ec2:CreateTags",
            json!({"Resources": [id], "Tags": [{"Key": key, "Value": value}]}),
        )
        .await
        .map(drop)
    }

    /// Deletes an EC2 resource unless it is in use. Another project may have joined the network, or a task may still be stopping.
    pub(super) async fn delete_unless_used(&self, operation: &str, body: Value) -> Result<()> {
        if self.is_plan {
            return Ok(());
        }
        match self.client.call_service("ec2", operation, body).await {
            Err(error) if error.code() == Some("DependencyViolation") => self.say(&format!(
                "A network that is in use stays until the next run: {error}"
            )),
            other => Ok(other.map(drop)?),
        }
    }

    pub(super) async fn ensure_network(&mut self) -> Result<Network> {
        let project = self.project;
        let (is_wanted, mut network) = (
            !project.services.is_empty(),
            Network {
                vpc: self.tagged_vpc(PROJECT_TAG, &project.name).await?.vpc_id,
                ..Network::default()
            },
        );
        if network.vpc.is_empty() && is_wanted {
            self.list_change("create", "network", &project.name);
            network.vpc = self
                .create_vpc(&[
                    ("Name", &project.name),
                    (PROJECT_TAG, &project.name),
                    (CLUSTER_TAG, &self.cluster),
                ])
                .await?;
        }
        if is_wanted && self.recorded(WRITTEN_NAME_TAG).await?.is_none() {
            self.tag_ec2(&network.vpc, WRITTEN_NAME_TAG, &project.written_name)
                .await?;
        }
        if !network.vpc.is_empty() {
            let in_vpc = json!({"Name": "vpc-id", "Values": [network.vpc]});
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
        Box::pin(self.ensure_groups(&mut network)).await?;
        self.ensure_names(&mut network).await?;
        Ok(network)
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

    fn name_tags(&self, network: &Network, name: &str) -> Option<BTreeMap<String, String>> {
        let service = self
            .project
            .services
            .iter()
            .find(|one| one.name.eq_ignore_ascii_case(name))?;
        let groups = |alias| {
            Vec::from_iter(
                service
                    .networks
                    .iter()
                    .filter(|(_, names)| names.contains(alias))
                    .map(|(name, _)| network.groups[name].as_str()),
            )
            .join(" ")
        };
        let aliases = service
            .networks
            .values()
            .flatten()
            .map(|alias| (format!("{ALIAS_TAG_PREFIX}{alias}"), groups(alias)));
        Some(
            aliases
                .chain([(
                    STABLE_ADDRESS_TAG.to_owned(),
                    service.has_stable_address.to_string(),
                )])
                .collect(),
        )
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
        self.update_name_tags(network).await?;
        for name in Vec::from_iter(
            self.named()
                .into_iter()
                .filter(|name| !network.names.contains_key(name)),
        ) {
            let tags = tag_list(&self.name_tags(network, &name).unwrap_or_default());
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

    /// Makes the tags of the existing names match the project, and removes stale aliases.
    async fn update_name_tags(&mut self, network: &Network) -> Result<()> {
        let domain = self.project.domain();
        for (name, service) in &network.names {
            let Some(wanted) = self.name_tags(network, name) else {
                continue;
            };
            let found: cloudmap::ListTagsForResourceResponse = self
                .call(
                    "servicediscovery:ListTagsForResource",
                    json!({"ResourceARN": service.arn}),
                )
                .await?
                .typed()?;
            let found = BTreeMap::from_iter(found.tags.into_iter().map(|it| (it.key, it.value)));
            let stale = Vec::from_iter(
                found
                    .keys()
                    .filter(|key| key.starts_with(ALIAS_TAG_PREFIX) && !wanted.contains_key(*key)),
            );
            if !stale.is_empty() {
                self.write(
                    "servicediscovery:UntagResource",
                    json!({"ResourceARN": service.arn, "TagKeys": stale}),
                )
                .await?;
            }
            if !stale.is_empty()
                || wanted
                    .iter()
                    .any(|(key, value)| found.get(key) != Some(value))
            {
                let body = json!({"ResourceARN": service.arn, "Tags": tag_list(&wanted)});
                self.change(
                    ("update", "name", &format!("{name}.{domain}")),
                    "servicediscovery:TagResource",
                    body,
                )
                .await?;
            }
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
        self.list_change("remove", "network", &project.name);
        self.delete_unless_used("DeleteVpc", json!({"VpcId": network.vpc}))
            .await
    }
}

fn tag_list(tags: &BTreeMap<String, String>) -> Value {
    tags.iter()
        .map(|(key, value)| json!({"Key": key, "Value": value}))
        .collect()
}
