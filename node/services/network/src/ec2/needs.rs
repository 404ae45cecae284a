//! The resources and condition keys of EC2's operations.

use quorate_aws::arn;
use quorate_resources::ec2::{
    Address, EXPRESS_SUBNET_TAG, NatGateway, NetworkAcl, RouteTable, SecurityGroup, Subnet, Vpc,
};
use quorate_services_base::access::{Need, values_at};
use quorate_services_base::context::Context;
use quorate_services_base::operation::Operation;
use quorate_services_base::records::Record;
use serde_json::{Map, Value};

use super::resource::{Kind, ROUTE_TABLE, VPC};

pub(super) fn of(cx: &Context<'_>, operation: &Operation, input: &Map<String, Value>) -> Vec<Need> {
    let mut needs = Vec::new();
    for template in operation.resources() {
        let (kind, member) = template.split_once('{').unwrap_or((template, ""));
        let ids = ids(cx, member.trim_end_matches('}'), input);
        // A further resource that the request leaves out is not involved.
        if ids.is_empty() && (member.is_empty() || needs.is_empty()) {
            let resource = match kind.trim_end_matches('*') {
                "" => "*".to_owned(),
                kind => arn::regional(cx.arn_scope, super::NAME, &format!("{kind}*")),
            };
            needs.push(Need::new(operation.action(), resource));
        }
        needs.extend(ids.iter().map(|id| existing(cx, operation.action(), id)));
    }
    // Whoever creates the first Express service also creates its subnet, if there is no default subnet.
    let is_chosen = |it: Record<Subnet>| {
        it.data.default_for_az || it.tags.iter().any(|tag| tag.key == EXPRESS_SUBNET_TAG)
    };
    if operation.name == "CreateSubnet"
        && values_at(input, "TagSpecifications.Tags.Key")
            .iter()
            .any(|it| it == EXPRESS_SUBNET_TAG)
        && Record::list(cx.state, "").any(is_chosen)
    {
        needs.push(to_choose_express_subnets(cx));
    }
    for need in &mut needs {
        need.keys.add("ec2:Region", &cx.arn_scope.region);
    }
    needs
}

/// [`EXPRESS_SUBNET_TAG`] decides where the services of all clusters run, so it needs a right on all subnets.
pub(super) fn to_choose_express_subnets(cx: &Context<'_>) -> Need {
    Need::new(
        "ec2:ModifySubnetAttribute",
        arn::regional(cx.arn_scope, super::NAME, "subnet/*"),
    )
}

/// The resources that a member stands for, as its handler finds them.
fn ids(cx: &Context<'_>, member: &str, input: &Map<String, Value>) -> Vec<String> {
    let given = values_at(input, member);
    let by_name = |member: &str, find: &dyn Fn(&str) -> Option<String>| {
        Vec::from_iter(values_at(input, member).iter().filter_map(|it| find(it)))
    };
    match member {
        "SecurityGroupRules" => values_at(input, "SecurityGroupRules.SecurityGroupRuleId"),
        "AssociationId" if !given.iter().all(|id| id.starts_with("rtbassoc-")) => given
            .iter()
            .filter_map(|id| super::resource::associated(cx, id))
            .collect(),
        "AssociationId" => {
            let has_it = |table: &RouteTable| {
                table
                    .associations
                    .iter()
                    .any(|one| given.contains(&one.route_table_association_id))
            };
            ROUTE_TABLE
                .all(cx)
                .filter(|table| has_it(&table.data))
                .map(|table| table.key.id)
                .collect()
        }
        "GroupId" if given.iter().all(String::is_empty) => by_name("GroupName", &|it| {
            Some(super::groups::with_name(cx, it).ok()?.key.id)
        }),
        "LaunchTemplateId" if given.iter().all(String::is_empty) => {
            by_name("LaunchTemplateName", &|it| {
                Some(
                    super::launch_templates::find(cx, None, Some(it))
                        .ok()?
                        .key
                        .id,
                )
            })
        }
        "KeyPairId" if given.iter().all(String::is_empty) => by_name("KeyName", &|it| {
            Some(super::key_pairs::with_name(cx, it)?.key.id)
        }),
        "DhcpOptionsId" if given == ["default"] => Vec::new(),
        "VpcId" if given.is_empty() => VPC
            .all(cx)
            .filter(|vpc| vpc.data.is_default)
            .map(|vpc| vpc.key.id)
            .collect(),
        _ => given,
    }
}

pub(super) fn existing(cx: &Context<'_>, action: String, id: &str) -> Need {
    let Some(kind) = Kind::of_id(id) else {
        return Need::new(action, "*");
    };
    let need = Need::new(action, kind.arn(cx, id));
    let Ok(record) = kind.get(cx, id) else {
        return need;
    };
    let mut need = need.tagged(Some(&record.tags));
    for (key, value) in keys(cx, kind, id.to_owned()).unwrap_or_default() {
        need.keys.add(key, value);
    }
    need
}

/// The condition keys of a resource.
fn keys(cx: &Context<'_>, kind: Kind, id: String) -> Option<Vec<(&'static str, String)>> {
    let (table, vpc) = (cx.state.table(), |id: String| {
        ("ec2:Vpc", VPC.of.arn(cx, &id))
    });
    Some(match kind.name() {
        "elastic-ip" => {
            let Address {
                domain, public_ip, ..
            } = table.read(&id)?;
            vec![
                ("ec2:AllocationId", id),
                ("ec2:Domain", domain),
                ("ec2:PublicIpAddress", public_ip.to_string()),
            ]
        }
        "dhcp-options" => vec![("ec2:DhcpOptionsID", id)],
        "vpc-peering-connection" => vec![("ec2:VpcPeeringConnectionID", id)],
        "key-pair" => {
            let pair: super::key_pairs::KeyPair = table.read(&id)?;
            vec![
                ("ec2:KeyPairName", pair.key_name),
                ("ec2:KeyPairType", pair.key_type),
            ]
        }
        "internet-gateway" => vec![("ec2:InternetGatewayID", id)],
        "natgateway" => vec![vpc(table.read::<NatGateway>(&id)?.vpc_id)],
        "network-acl" => vec![
            vpc(table.read::<NetworkAcl>(&id)?.vpc_id),
            ("ec2:NetworkAclID", id),
        ],
        "route-table" => vec![
            vpc(table.read::<RouteTable>(&id)?.vpc_id),
            ("ec2:RouteTableID", id),
        ],
        "security-group" => vec![
            vpc(table.read::<SecurityGroup>(&id)?.vpc_id),
            ("ec2:SecurityGroupID", id),
        ],
        "subnet" => {
            let Subnet {
                vpc_id,
                availability_zone,
                availability_zone_id,
                ..
            } = table.read(&id)?;
            vec![
                vpc(vpc_id),
                ("ec2:AvailabilityZone", availability_zone),
                ("ec2:AvailabilityZoneId", availability_zone_id),
                ("ec2:SubnetID", id),
            ]
        }
        "vpc" => vec![
            ("ec2:Tenancy", table.read::<Vpc>(&id)?.instance_tenancy),
            ("ec2:VpcID", id),
        ],
        _ => Vec::new(),
    })
}
