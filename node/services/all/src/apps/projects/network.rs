//! A project's VPC and subnet. The VPC's tags are how the CLIs of earlier releases find the project.

use std::collections::BTreeMap;

use quorate_core::State;
use quorate_core::table::RowKey;
use quorate_operations as api;
use quorate_operations::project::PROJECT_TAG;
use quorate_resources::ec2::{SecurityGroup, Subnet, Vpc};
use quorate_services_base::records::{Record, Resource as _};

use super::pass::{Flow, Pass};
use super::row::Project;
use super::{names, ports, tag};

const WRITTEN_NAME_TAG: &str = "quorate:compose-name";
const CLUSTER_TAG: &str = "quorate:compose-cluster";
/// The range of the VPC and its subnet. It has no effect, because tasks get their addresses from the task network.
const CIDR: &str = "10.255.0.0/16";

/// The ids of a project's network resources.
pub(super) struct Network {
    pub(super) vpc: String,
    pub(super) subnet: String,
    /// The security groups of the Compose networks and of the load balancer, by name.
    pub(super) groups: BTreeMap<String, String>,
}

pub(super) fn tagged_vpc(state: &State, key: &str, value: &str) -> Option<Record<Vpc>> {
    Record::<Vpc>::tagged(state, key, value).next()
}

/// The projects as their VPCs describe them. A project of an earlier release has no other record. With `only`, the
/// projects of other names are omitted.
pub(super) fn projects_of_vpcs<'a>(
    state: &'a State,
    only: Option<&'a str>,
) -> impl Iterator<Item = Project> {
    let vpcs = state.table().resources(Vpc::KIND, "");
    vpcs.filter_map(move |vpc| {
        let tags = &vpc.value.tags;
        let name = tag(tags, PROJECT_TAG).filter(|it| only.is_none_or(|name| name == *it))?;
        let written_name = tag(tags, WRITTEN_NAME_TAG).unwrap_or_default();
        let cluster = tag(tags, CLUSTER_TAG)?.rsplit('/').next()?.parse().ok()?;
        Some(Project::new(name, written_name, cluster))
    })
}

impl Pass<'_> {
    pub(super) fn vpc(&self) -> Option<Record<Vpc>> {
        tagged_vpc(&self.steps.state, PROJECT_TAG, &self.project.name)
    }

    fn subnet(&self, vpc: &str) -> Option<Record<Subnet>> {
        Record::<Subnet>::referring(&self.steps.state, &RowKey::new(Vpc::KIND, vpc)).next()
    }

    pub(super) fn groups_in(&self, vpc: &str) -> Vec<Record<SecurityGroup>> {
        Record::<SecurityGroup>::referring(&self.steps.state, &RowKey::new(Vpc::KIND, vpc))
            .collect()
    }

    /// Anyone who may tag or name a resource can make it look like the project's. So the resources must also have the right owner.
    pub(super) fn claim_network(&mut self) -> Flow {
        let state = &self.steps.state;
        let namespace = names::namespace(state, &self.project).filter(names::is_of_project);
        let keys = [
            self.vpc().map(|it| it.key),
            namespace.map(|it| it.key),
            ports::balancer(state, &self.project).map(|it| it.key),
        ];
        let what = format!("network of the project {}", self.project.name);
        keys.iter()
            .flatten()
            .try_for_each(|key| self.claim(key, &what))
    }

    pub(super) fn create_vpc(&mut self, tags: &[(&str, &str)]) -> Flow<String> {
        let tags = Vec::from_iter(tags.iter().map(|(key, value)| api::ec2::Tag {
            key: (*key).to_owned(),
            value: (*value).to_owned(),
        }));
        let request = api::ec2::CreateVpc {
            cidr_block: CIDR.to_owned(),
            tag_specifications: vec![api::ec2::TagSpecification {
                resource_type: "vpc".into(),
                tags,
            }],
        };
        Ok(self.steps.call(&request)?.vpc.vpc_id)
    }

    pub(super) fn ensure_network(&mut self) -> Flow<Network> {
        let vpc = if let Some(found) = self.vpc() {
            found.data.vpc_id
        } else {
            let Project {
                name,
                written_name,
                cluster,
                ..
            } = self.project.clone();
            self.list("create", "network", &name);
            self.create_vpc(&[
                ("Name", &name),
                (PROJECT_TAG, &name),
                (CLUSTER_TAG, cluster.as_str()),
                (WRITTEN_NAME_TAG, &written_name),
            ])?
        };
        let subnet = match self.subnet(&vpc) {
            Some(found) => found.data.subnet_id,
            None => {
                self.steps
                    .call(&api::ec2::CreateSubnet {
                        vpc_id: vpc.clone(),
                        cidr_block: CIDR.to_owned(),
                        ..Default::default()
                    })?
                    .subnet
                    .subnet_id
            }
        };
        let mut network = Network {
            vpc,
            subnet,
            groups: BTreeMap::new(),
        };
        self.ensure_groups(&mut network)?;
        Ok(network)
    }

    /// Deletes the network. If another project has joined it, it stays until the next `down`.
    pub(super) fn remove_network(&mut self, vpc: &str) {
        self.remove_namespace();
        if let Some(subnet) = self.subnet(vpc) {
            self.steps.remove(&api::ec2::DeleteSubnet {
                subnet_id: subnet.data.subnet_id,
            });
        }
        self.list("remove", "network", &self.project.name.clone());
        self.steps.remove(&api::ec2::DeleteVpc {
            vpc_id: vpc.to_owned(),
        });
    }
}
