//! A project's VPC with its subnet and default security group, and the names of its services.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::{Applier, CLUSTER_TAG, PROJECT_TAG, Result};
use crate::render::{list, text};

/// Only a record: tasks get their addresses from the task network.
const CIDR: &str = "10.255.0.0/16";
const ANYWHERE: &str = "0.0.0.0/0";
const NAME_TTL_S: u64 = 1;

/// Ids; null for what does not exist.
#[derive(Default)]
pub(super) struct Network {
    pub(super) vpc: Value,
    pub(super) subnet: Value,
    pub(super) group: Value,
    /// The group's rules for ports that are no longer published.
    unused_rules: Vec<Value>,
    namespace: Value,
    /// Cloud Map's services, by name.
    pub(super) names: BTreeMap<String, Value>,
}

impl Applier<'_> {
    async fn first(&self, target: &'static str, filters: Value, member: &str) -> Result<Value> {
        Ok(self.call(target, json!({"Filters": filters})).await?[member][0].clone())
    }

    pub(super) async fn vpc(&self) -> Result<Value> {
        self.first(
            "ec2:DescribeVpcs",
            json!([{"Name": format!("tag:{PROJECT_TAG}"), "Values": [self.project.name]}]),
            "Vpcs",
        )
        .await
    }

    pub(super) async fn ensure_network(&mut self) -> Result<Network> {
        let (project, mut network) = (
            self.project,
            Network {
                vpc: self.vpc().await?["VpcId"].clone(),
                ..Network::default()
            },
        );
        let is_wanted = !project.services.is_empty();
        if network.vpc.is_null() && is_wanted {
            let tags = [
                ("Name", &project.name),
                (PROJECT_TAG, &project.name),
                (CLUSTER_TAG, &self.cluster),
            ]
            .map(|(key, value)| json!({"Key": key, "Value": value}));
            let body = json!({"CidrBlock": CIDR, "TagSpecifications": [{"ResourceType": "vpc", "Tags": tags}]});
            network.vpc = self
                .change(("create", "network", &project.name), "ec2:CreateVpc", body)
                .await?["Vpc"]["VpcId"]
                .clone();
        }
        let mut group = Value::Null;
        if !network.vpc.is_null() {
            let in_vpc = json!({"Name": "vpc-id", "Values": [network.vpc]});
            group = self
                .first(
                    "ec2:DescribeSecurityGroups",
                    json!([in_vpc, {"Name": "group-name", "Values": ["default"]}]),
                    "SecurityGroups",
                )
                .await?;
            network.group = group["GroupId"].clone();
            network.subnet = self
                .first("ec2:DescribeSubnets", json!([in_vpc]), "Subnets")
                .await?["SubnetId"]
                .clone();
            if network.subnet.is_null() && is_wanted {
                network.subnet = self
                    .write(
                        "ec2:CreateSubnet",
                        json!({"VpcId": network.vpc, "CidrBlock": CIDR}),
                    )
                    .await?["Subnet"]["SubnetId"]
                    .clone();
            }
        }
        network.unused_rules = self.open_ports(&group).await?;
        self.ensure_names(&mut network).await?;
        Ok(network)
    }

    /// The default group admits the project's own tasks. The balancer needs the published ports too. Returns the rules for other ports.
    async fn open_ports(&self, group: &Value) -> Result<Vec<Value>> {
        let wanted = BTreeSet::from_iter(
            self.project
                .services
                .iter()
                .flat_map(|one| &one.ports)
                .flat_map(|port| {
                    port.protocols()
                        .map(|protocol| (protocol.to_owned(), u64::from(port.target)))
                }),
        );
        let open = list(group, "/IpPermissions").iter().filter(|rule| {
            list(rule, "/IpRanges")
                .iter()
                .any(|range| range["Description"] == PROJECT_TAG)
        });
        let open = BTreeSet::from_iter(open.map(|rule| {
            (
                text(rule, "/IpProtocol"),
                rule["FromPort"].as_u64().unwrap_or(0),
            )
        }));
        let rule = |(protocol, port): &(String, u64)| json!({"IpProtocol": protocol, "FromPort": port, "ToPort": port, "IpRanges": [{"CidrIp": ANYWHERE, "Description": PROJECT_TAG}]});
        for missing in wanted.difference(&open) {
            self.write(
                "ec2:AuthorizeSecurityGroupIngress",
                json!({"GroupId": group["GroupId"], "IpPermissions": [rule(missing)]}),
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

    async fn namespace(&self) -> Result<Value> {
        let (all, domain) = (
            self.list("servicediscovery:ListNamespaces", json!({}), "/Namespaces")
                .await?,
            self.project.domain(),
        );
        match all.into_iter().find(|one| one["Name"] == domain) {
            Some(own) if own["Description"] == PROJECT_TAG => Ok(own["Id"].clone()),
            Some(_) if !self.project.services.is_empty() => {
                Err(self.taken("Cloud Map namespace", &domain))
            }
            _ => Ok(Value::Null),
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

    async fn ensure_names(&mut self, network: &mut Network) -> Result<()> {
        let domain = self.project.domain();
        network.namespace = self.namespace().await?;
        if network.namespace.is_null() && !self.project.services.is_empty() {
            self.write(
                "servicediscovery:CreatePrivateDnsNamespace",
                json!({"Name": domain, "Vpc": network.vpc, "Description": PROJECT_TAG}),
            )
            .await?;
            network.namespace = self.namespace().await?;
        }
        if !network.namespace.is_null() {
            let all = self
                .list(
                    "servicediscovery:ListServices",
                    json!({"Filters": [{"Name": "NAMESPACE_ID", "Values": [network.namespace]}]}),
                    "/Services",
                )
                .await?;
            network.names = all
                .into_iter()
                .map(|one| (text(&one, "/Name"), one))
                .collect();
        }
        for name in Vec::from_iter(
            self.named()
                .into_iter()
                .filter(|name| !network.names.contains_key(name)),
        ) {
            let body = json!({"Name": name, "NamespaceId": network.namespace, "DnsConfig": {"DnsRecords": [{"Type": "A", "TTL": NAME_TTL_S}]}});
            let created = self
                .change(
                    ("create", "name", &format!("{name}.{domain}")),
                    "servicediscovery:CreateService",
                    body,
                )
                .await?;
            network.names.insert(name, created["Service"].clone());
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
                json!({"Id": service["Id"]}),
            )
            .await?;
        }
        if !project.services.is_empty() || network.vpc.is_null() {
            return Ok(());
        }
        for (target, member, id) in [
            ("servicediscovery:DeleteNamespace", "Id", &network.namespace),
            ("ec2:DeleteSubnet", "SubnetId", &network.subnet),
        ] {
            if !id.is_null() {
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
