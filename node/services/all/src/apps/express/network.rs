//! The subnets and security groups of an Express service.

use quorate_aws::exception::Exception;
use quorate_core::ids::ClusterName;
use quorate_operations as api;
use quorate_operations::ec2;
use quorate_resources::ec2::{COMPOSE_NETWORK_TAG, EXPRESS_SUBNET_TAG, SecurityGroup};
use quorate_services_base::records::Record;

use super::row::Network;
use crate::apps::steps::Steps;

/// The range of the VPC that is created when there is no default VPC.
const CIDR: &str = "10.254.0.0/16";
/// The description of the security groups that open a service's port.
const DESCRIPTION: &str = "The port of Express services";

fn filters(all: &[(&str, &str)]) -> Vec<ec2::Filter> {
    all.iter()
        .map(|(name, value)| ec2::Filter {
            name: (*name).to_owned(),
            values: vec![(*value).to_owned()],
        })
        .collect()
}

fn tagged(kind: &str, key: &str, value: &str) -> Vec<ec2::TagSpecification> {
    vec![ec2::TagSpecification {
        resource_type: kind.to_owned(),
        tags: vec![ec2::Tag {
            key: key.to_owned(),
            value: value.to_owned(),
        }],
    }]
}

/// The subnets for a service that names none. The result is never empty.
pub(crate) fn default_subnets(steps: &mut Steps<'_>) -> Result<Vec<ec2::Subnet>, Exception> {
    for filter in [&format!("tag:{EXPRESS_SUBNET_TAG}"), "default-for-az"] {
        let found: ec2::DescribeSubnetsResult = steps.call(&ec2::DescribeSubnets {
            filters: filters(&[(filter, "true")]),
            ..Default::default()
        })?;
        if !found.subnets.is_empty() {
            return Ok(found.subnets);
        }
    }
    crate::apps::ingress::shared(steps, create_subnet)
}

fn create_subnet(steps: &mut Steps<'_>) -> Result<Vec<ec2::Subnet>, Exception> {
    let vpc: ec2::CreateVpcResult = steps.call(&ec2::CreateVpc {
        cidr_block: CIDR.to_owned(),
        tag_specifications: tagged("vpc", "Name", "express"),
    })?;
    let created: ec2::CreateSubnetResult = steps.call(&ec2::CreateSubnet {
        vpc_id: vpc.vpc.vpc_id,
        cidr_block: CIDR.to_owned(),
        tag_specifications: tagged("subnet", EXPRESS_SUBNET_TAG, "true"),
    })?;
    Ok(vec![created.subnet])
}

/// As on AWS, a service in a subnet without a route to an internet gateway gets an internal balancer.
pub(super) fn is_private(steps: &mut Steps<'_>, subnets: &[String]) -> Result<bool, Exception> {
    if subnets.is_empty() {
        return Ok(false);
    }
    let defaults = default_subnets(steps)?;
    for subnet in steps
        .call(&ec2::DescribeSubnets {
            subnet_ids: subnets.to_vec(),
            ..Default::default()
        })?
        .subnets
    {
        let mut table = |by: &[(&str, &str)]| {
            steps
                .call(&ec2::DescribeRouteTables {
                    filters: filters(by),
                })
                .map(|mut it| it.route_tables.pop())
        };
        let routes = table(&[("association.subnet-id", &subnet.subnet_id)])?
            .or(table(&[
                ("vpc-id", &subnet.vpc_id),
                ("association.main", "true"),
            ])?)
            .unwrap_or_default()
            .routes;
        if defaults.iter().all(|it| it.subnet_id != subnet.subnet_id)
            && !routes.iter().any(|it| it.gateway_id.starts_with("igw-"))
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The service's `networkConfiguration`. The security group that opens the service's port is shared and is in the default VPC, so
/// it does not block the deletion of another VPC.
pub(super) fn configuration(
    steps: &mut Steps<'_>,
    cluster: &ClusterName,
    network: &mut Network,
    port: u16,
    is_private: bool,
) -> Result<api::ecs::NetworkConfiguration, Exception> {
    let defaults = default_subnets(steps)?;
    let is_added = |id: &String| {
        Record::<SecurityGroup>::get(&steps.state, id)
            .is_some_and(|it| it.data.description == DESCRIPTION)
    };
    let named = Vec::from_iter(
        network
            .security_groups
            .iter()
            .filter(|id| !is_added(id))
            .cloned(),
    );
    // Groups only add permissions, so a port that is open to the cluster would undo the groups that the user has named.
    let admitted = match (named.is_empty(), is_private) {
        (true, _) => "",
        (false, true) => " from the internal balancer",
        (false, false) => " from the balancer",
    };
    let name = format!("express {port} {:.200}{admitted}", cluster.as_str());
    if network.subnets.is_empty() {
        network.subnets = defaults.iter().map(|it| it.subnet_id.clone()).collect();
    }
    let mut found: ec2::DescribeSecurityGroupsResult =
        steps.call(&ec2::DescribeSecurityGroups {
            filters: filters(&[("vpc-id", &defaults[0].vpc_id), ("group-name", &name)]),
            ..Default::default()
        })?;
    let group = if let Some(found) = found.security_groups.pop() {
        found.group_id
    } else {
        let body = ec2::CreateSecurityGroup {
            vpc_id: defaults[0].vpc_id.clone(),
            group_name: name.clone(),
            description: DESCRIPTION.to_owned(),
            tag_specifications: tagged("security-group", COMPOSE_NETWORK_TAG, &name),
        };
        let id = steps.call(&body)?.group_id;
        let mut rule = ec2::IpPermission {
            ip_protocol: "tcp".into(),
            from_port: Some(port.into()),
            to_port: Some(port.into()),
            ..Default::default()
        };
        if named.is_empty() {
            rule.ip_ranges.push(ec2::IpRange {
                cidr_ip: "0.0.0.0/0".into(),
                ..Default::default()
            });
        } else {
            let balancer = crate::apps::ingress::balancer(steps, is_private)?;
            rule.user_id_group_pairs.push(ec2::UserIdGroupPair {
                group_id: crate::apps::ingress::balancer_group(
                    steps,
                    &balancer,
                    &defaults[0].vpc_id,
                )?,
                ..Default::default()
            });
        }
        steps.write(&ec2::AuthorizeSecurityGroupIngress {
            group_id: id.clone(),
            ip_permissions: vec![rule.clone()],
        })?;
        id
    };
    let groups = [named, vec![group]].concat();
    Ok(api::ecs::NetworkConfiguration::new(
        network.subnets.clone(),
        groups,
    ))
}
