//! Security groups. Their rules are rows of their own.

use ipnet::Ipv4Net;
use quorate_aws::exception::Exception;
use quorate_aws::paging::Paging;
use quorate_core::network::rows::DELETED_GROUP;
use quorate_core::table::RowKey;
use quorate_resources::Empty;
use quorate_resources::ec2::{DEFAULT_GROUP, Peer, SecurityGroup, SecurityGroupRule, Vpc};
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record};
use quorate_services_base::request::{Given, error};
use quorate_services_base::tags::TagItem;
use serde::Serialize;

use super::resource::{Described, GROUP, RULE, VPC};
use super::types::*;
use super::{interfaces, rules};

const TEXT_MAX_CHARS: usize = 255;

pub(super) type Group = Record<SecurityGroup>;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct DescribedGroup {
    security_group_arn: String,
    ip_permissions: Vec<IpPermission>,
    ip_permissions_egress: Vec<IpPermission>,
    #[serde(flatten)]
    group: Described<SecurityGroup>,
}

/// Rejects a name or description that EC2 refuses.
pub(super) fn check_text(what: &str, text: &str) -> Result<(), Exception> {
    let is_allowed =
        |letter: char| letter.is_ascii_alphanumeric() || ". _-:/()#,@[]+=&;{}!$*".contains(letter);
    if text.len() > TEXT_MAX_CHARS || !text.chars().all(is_allowed) {
        return Err(Exception::invalid_parameter(format!(
            "Invalid {what}. It must have less than 256 characters from the following set: a-zA-Z0-9. _-:/()#,@[]+=&;{{}}!$*"
        )));
    }
    Ok(())
}

pub(super) fn new_group(
    group_id: String,
    vpc: &Vpc,
    name: &str,
    description: &str,
) -> SecurityGroup {
    SecurityGroup {
        group_id,
        group_name: name.to_owned(),
        description: description.to_owned(),
        vpc_id: vpc.vpc_id.clone(),
        owner_id: vpc.owner_id.clone(),
    }
}

/// A new group allows all outgoing traffic.
pub(super) fn put_new(cx: &Context<'_>, group: &Group, changes: &mut Changes) {
    changes.put(group);
    changes.put(&rules::record(
        cx,
        group,
        0,
        rules::everything(true, Peer::CidrIpv4(Ipv4Net::default())),
    ));
}

/// The default group also lets its members reach each other.
pub(super) fn put_default(cx: &Context<'_>, vpc: &Record<Vpc>, changes: &mut Changes) {
    let group = GROUP.record(cx.request, &[&vpc.key], |id| {
        new_group(id, &vpc.data, DEFAULT_GROUP, "default VPC security group")
    });
    put_new(cx, &group, changes);
    changes.put(&rules::record(
        cx,
        &group,
        1,
        rules::everything(false, rules::reference(&group.data)),
    ));
}

pub(super) fn create(
    cx: &Context<'_>,
    request: CreateSecurityGroupRequest,
    changes: &mut Changes,
) -> Result<CreateSecurityGroupResult, Exception> {
    let (name, description) = (
        request.group_name.required("GroupName")?,
        request.description.required("Description")?,
    );
    check_text("security group name", name)?;
    check_text("security group description", description)?;
    if name.starts_with("sg-") {
        return Err(Exception::invalid_parameter(
            "Group names may not be in the format sg-*",
        ));
    }
    let vpc = match request.vpc_id.given() {
        Some(id) => VPC.get(cx, id)?,
        None => VPC
            .all(cx)
            .find(|vpc| vpc.data.is_default)
            .ok_or_else(|| error("VPCIdNotSpecified", "No default VPC for this user"))?,
    };
    if GROUP
        .of_owner(cx, &vpc.key)
        .any(|other| other.data.group_name.eq_ignore_ascii_case(name))
    {
        return Err(error(
            "InvalidGroup.Duplicate",
            format!(
                "The security group '{name}' already exists for VPC '{}'",
                vpc.id()
            ),
        ));
    }
    let group = GROUP.create(cx, &request.tag_specifications, &[&vpc.key], |id| {
        new_group(id, &vpc.data, name, description)
    })?;
    // Writing the VPC serializes concurrent calls, so that two groups cannot take the same name.
    changes.put(&vpc);
    put_new(cx, &group, changes);
    Ok(CreateSecurityGroupResult {
        security_group_arn: GROUP.of.arn(cx, group.id()),
        tags: TagItem::all(&group.tags),
        group_id: group.key.id,
    })
}

pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeSecurityGroupsRequest,
    paging: &Paging,
) -> Result<DescribeSecurityGroupsResult, Exception> {
    let mut ids = request.group_ids;
    if !ids.is_empty() && !request.group_names.is_empty() {
        return Err(Exception::unsupported("GroupIds"));
    }
    for name in &request.group_names {
        let before = ids.len();
        ids.extend(
            GROUP
                .all(cx)
                .filter(|group| group.data.group_name == *name)
                .map(|group| group.key.id),
        );
        if ids.len() == before {
            return Err(error(
                GROUP.of.not_found,
                format!("The security group {name:?} does not exist"),
            ));
        }
    }
    let page = GROUP.describe(cx, (ids, request.filters), paging, |group| {
        let rules = rules::of_group(cx, &group);
        DescribedGroup {
            security_group_arn: GROUP.of.arn(cx, group.id()),
            ip_permissions: permissions(&rules, false),
            ip_permissions_egress: permissions(&rules, true),
            group: group.into(),
        }
    })?;
    Ok(DescribeSecurityGroupsResult {
        security_groups: page.items,
        next_token: page.next_token,
    })
}

/// The rules of one direction, grouped by protocol and ports.
fn permissions(rules: &[Record<SecurityGroupRule>], is_egress: bool) -> Vec<IpPermission> {
    let mut all: Vec<IpPermission> = Vec::new();
    for rule in rules
        .iter()
        .map(|rule| &rule.data)
        .filter(|rule| rule.traffic.is_egress == is_egress)
    {
        let (traffic, description) = (&rule.traffic, rule.description.clone());
        let port = |port: i32| traffic.has_ports().then_some(port.into());
        let (ip_protocol, from_port, to_port) = (
            Some(traffic.ip_protocol.clone()),
            port(traffic.from_port),
            port(traffic.to_port),
        );
        let known = all.iter().position(|one| {
            (&one.ip_protocol, one.from_port, one.to_port) == (&ip_protocol, from_port, to_port)
        });
        let place = known.unwrap_or_else(|| {
            all.push(IpPermission {
                ip_protocol,
                from_port,
                to_port,
                ..IpPermission::default()
            });
            all.len() - 1
        });
        match &traffic.peer {
            Peer::CidrIpv4(cidr) => all[place].ip_ranges.push(IpRange {
                cidr_ip: Some(cidr.to_string()),
                description,
            }),
            Peer::CidrIpv6(cidr) => all[place].ipv6_ranges.push(Ipv6Range {
                cidr_ipv6: Some(cidr.to_string()),
                description,
            }),
            Peer::PrefixListId(id) => all[place].prefix_list_ids.push(PrefixListId {
                prefix_list_id: Some(id.clone()),
                description,
            }),
            Peer::ReferencedGroupInfo(peer) => {
                all[place].user_id_group_pairs.push(UserIdGroupPair {
                    group_id: Some(peer.group_id.clone()),
                    user_id: Some(peer.user_id.clone()),
                    description,
                    ..UserIdGroupPair::default()
                });
            }
        }
    }
    all
}

/// Finds a group by its id, or else by its name.
pub(super) fn find(
    cx: &Context<'_>,
    id: &impl Given,
    name: &impl Given,
) -> Result<Group, Exception> {
    let (None, Some(name)) = (id.given(), name.given()) else {
        let group = GROUP.named(cx, id)?;
        return match name.given().filter(|it| *it != group.data.group_name) {
            Some(other) => Err(error(
                "InvalidParameterCombination",
                format!("The security group {} is not named '{other}'", group.id()),
            )),
            None => Ok(group),
        };
    };
    with_name(cx, name)
}

/// As in EC2, a name refers to a group of the default VPC. Without such a group, it refers to the only group with that name.
pub(super) fn with_name(cx: &Context<'_>, name: &str) -> Result<Group, Exception> {
    let mut named = Vec::from_iter(GROUP.all(cx).filter(|it| it.data.group_name == name));
    if named.len() > 1 {
        named.retain(|it| {
            VPC.get(cx, &it.data.vpc_id)
                .is_ok_and(|vpc| vpc.data.is_default)
        });
    }
    named.pop().ok_or_else(|| {
        error(
            GROUP.of.not_found,
            format!("The security group '{name}' does not exist in the default VPC"),
        )
    })
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: DeleteSecurityGroupRequest,
    changes: &mut Changes,
) -> Result<DeleteSecurityGroupResult, Exception> {
    let group = find(cx, &request.group_id, &request.group_name)?;
    if group.data.group_name == DEFAULT_GROUP {
        return Err(error(
            "CannotDelete",
            format!(
                "the specified group: \"{}\" name: \"default\" cannot be deleted by a user",
                group.id()
            ),
        ));
    }
    delete_with_rules(cx, &group, changes)?;
    Ok(DeleteSecurityGroupResult {
        r#return: true,
        group_id: group.key.id,
    })
}

pub(super) fn delete_with_rules(
    cx: &Context<'_>,
    group: &Group,
    changes: &mut Changes,
) -> Result<(), Exception> {
    if let Some(task) = interfaces::user(cx, |network| {
        network.groups.iter().any(|id| id == group.id())
    }) {
        return Err(GROUP.in_use(group, &task));
    }
    for rule in RULE.of_owner(cx, &group.key) {
        if rule.data.group_id != group.id() {
            return Err(GROUP.in_use(group, rule.id()));
        }
        changes.delete(&rule);
    }
    changes.delete(group);
    changes.put(&Record::with_key(
        RowKey::new(DELETED_GROUP, group.id()),
        Empty {},
    ));
    Ok(())
}
