//! Network ACLs. Instances enforce them for the tasks and load balancers of their subnets.

use ipnet::Ipv4Net;
use quorate_aws::exception::Exception;
use quorate_aws::paging::Paging;
use quorate_resources::Empty;
use quorate_resources::ec2::{AclEntry, IcmpTypeCode, NetworkAcl, PortRange, Subnet, Vpc};
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record, refuse_members};
use quorate_services_base::request::{Given as _, derived_id, error};
use serde::Serialize;

use super::resource::{ACL, Described, SUBNET, VPC, associated, parse_cidr, parse_cidr6};
use super::rules::{protocol_name, protocol_number};
use super::types::*;

/// The number of the last entry, which denies everything and cannot be changed.
const FINAL_RULE: i64 = 32767;
/// EC2's highest quota of entries in an ACL, for both directions together.
const ENTRIES_MAX: usize = 160;

type Acl = Record<NetworkAcl>;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct DescribedAcl {
    associations: Vec<Association>,
    #[serde(flatten)]
    acl: Described<NetworkAcl>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Association {
    network_acl_association_id: String,
    network_acl_id: String,
    subnet_id: String,
}

pub(super) fn default_acl(cx: &Context<'_>, vpc: &Record<Vpc>) -> Acl {
    let entry = |egress, rule_number, action: &str| AclEntry {
        egress,
        rule_number,
        rule_action: action.to_owned(),
        protocol: "-1".to_owned(),
        cidr_block: Some(Ipv4Net::default()),
        ipv6_cidr_block: None,
        port_range: None,
        icmp_type_code: None,
    };
    let entries = [true, false]
        .map(|egress| {
            [
                entry(egress, 100, "allow"),
                entry(egress, FINAL_RULE, "deny"),
            ]
        })
        .concat();
    let (vpc_id, owner_id) = (vpc.data.vpc_id.clone(), vpc.data.owner_id.clone());
    ACL.record(cx.request, &[&vpc.key], |network_acl_id| NetworkAcl {
        network_acl_id,
        vpc_id,
        owner_id,
        is_default: true,
        entries,
    })
}

fn subnets(cx: &Context<'_>, acl: &Acl) -> impl Iterator<Item = Record<Subnet>> {
    SUBNET.of_owner(cx, &acl.references[0]).filter(|subnet| {
        subnet
            .data
            .network_acl_id
            .as_ref()
            .map_or(acl.data.is_default, |id| id == acl.id())
    })
}

pub(super) fn create(
    cx: &Context<'_>,
    request: CreateNetworkAclRequest,
    changes: &mut Changes,
) -> Result<CreateNetworkAclResult, Exception> {
    let vpc = VPC.named(cx, &request.vpc_id)?;
    let mut like = default_acl(cx, &vpc).data;
    like.entries.retain(|entry| entry.rule_number == FINAL_RULE);
    let acl = ACL.create_once(
        cx,
        (request.client_token.given(), &request.tag_specifications),
        &[&vpc.key],
        |network_acl_id| NetworkAcl {
            network_acl_id,
            is_default: false,
            ..like
        },
    )?;
    changes.put(&acl);
    Ok(CreateNetworkAclResult {
        network_acl: Some(render(cx, acl)),
        client_token: request.client_token,
    })
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: DeleteNetworkAclRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let acl = ACL.named(cx, &request.network_acl_id)?;
    if acl.data.is_default {
        return Err(Exception::invalid_parameter(format!(
            "cannot delete default network ACL {}",
            acl.id()
        )));
    }
    ACL.delete(cx, &acl, changes)
}

/// Moves a subnet to another ACL. The association keeps its id.
pub(super) fn replace_association(
    cx: &Context<'_>,
    request: ReplaceNetworkAclAssociationRequest,
    changes: &mut Changes,
) -> Result<ReplaceNetworkAclAssociationResult, Exception> {
    let (acl, id) = (
        ACL.named(cx, &request.network_acl_id)?,
        request.association_id,
    );
    let mut subnet = associated(cx, &id)
        .and_then(|subnet| SUBNET.get(cx, &subnet).ok())
        .filter(|subnet| subnet.data.vpc_id == acl.data.vpc_id)
        .ok_or_else(|| {
            error(
                "InvalidAssociationID.NotFound",
                format!("The association ID '{id}' does not exist in the ACL's VPC"),
            )
        })?;
    subnet.data.network_acl_id = Some(acl.key.id.clone());
    subnet.references.splice(1.., [acl.key]);
    changes.put(&subnet);
    Ok(ReplaceNetworkAclAssociationResult {
        new_association_id: Some(id),
    })
}

fn render(cx: &Context<'_>, acl: Acl) -> DescribedAcl {
    let associations = subnets(cx, &acl).map(|subnet| Association {
        network_acl_association_id: derived_id("aclassoc", subnet.id()),
        network_acl_id: acl.key.id.clone(),
        subnet_id: subnet.key.id,
    });
    DescribedAcl {
        associations: associations.collect(),
        acl: acl.into(),
    }
}

pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeNetworkAclsRequest,
    paging: &Paging,
) -> Result<DescribeNetworkAclsResult, Exception> {
    let page = ACL.describe(
        cx,
        (request.network_acl_ids, request.filters),
        paging,
        |acl| render(cx, acl),
    )?;
    Ok(DescribeNetworkAclsResult {
        network_acls: page.items,
        next_token: page.next_token,
    })
}

/// Returns the ACL without the given entry. Fails if the entry is unexpectedly present or absent.
fn without_entry(
    cx: &Context<'_>,
    id: &String,
    (number, egress): (i64, bool),
    must_exist: bool,
) -> Result<Acl, Exception> {
    let mut acl = ACL.named(cx, id)?;
    if !(1..FINAL_RULE).contains(&number) {
        return Err(Exception::invalid_parameter(format!(
            "Value ({number}) for parameter ruleNumber is invalid. It must be between 1 and 32766."
        )));
    }
    let removed = acl
        .data
        .entries
        .extract_if(.., |one| (one.rule_number, one.egress) == (number, egress));
    match (removed.count() > 0, must_exist) {
        (true, false) => Err(error(
            "NetworkAclEntryAlreadyExists",
            format!("The network acl entry identified by {number} already exists."),
        )),
        (false, true) => Err(error(
            "InvalidNetworkAclEntry.NotFound",
            format!("The network acl entry identified by {number} does not exist."),
        )),
        _ => Ok(acl),
    }
}

fn put_entry(
    cx: &Context<'_>,
    request: CreateNetworkAclEntryRequest,
    replaces: bool,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let mut acl = without_entry(
        cx,
        &request.network_acl_id,
        (request.rule_number, request.egress),
        replaces,
    )?;
    let protocol =
        protocol_number(&protocol_name(request.protocol.required("Protocol")?)?).to_owned();
    let ipv6_cidr_block = request
        .ipv6_cidr_block
        .given()
        .map(parse_cidr6)
        .transpose()?;
    let cidr_block = match ipv6_cidr_block {
        Some(_) => {
            refuse_members(&[("CidrBlock", request.cidr_block.given().is_some())]).map(|()| None)?
        }
        None => Some(parse_cidr(
            "cidrBlock",
            request.cidr_block.required("CidrBlock")?,
        )?),
    };
    let entries = &mut acl.data.entries;
    if entries.len() >= ENTRIES_MAX {
        return Err(error(
            "NetworkAclEntryLimitExceeded",
            format!("A network ACL can have at most {ENTRIES_MAX} entries."),
        ));
    }
    let CreateNetworkAclEntryRequest {
        egress,
        rule_number,
        rule_action,
        port_range,
        icmp_type_code,
        ..
    } = request;
    check_traffic(&protocol, port_range.as_ref(), icmp_type_code.as_ref())?;
    entries.push(AclEntry {
        egress,
        rule_number,
        rule_action,
        protocol,
        cidr_block,
        ipv6_cidr_block,
        port_range,
        icmp_type_code,
    });
    entries.sort_by_key(|one| (!one.egress, one.rule_number));
    changes.put(&acl);
    Ok(Empty {})
}

/// Rejects ports and ICMP types that no packet can have.
fn check_traffic(
    protocol: &str,
    ports: Option<&PortRange>,
    icmp: Option<&IcmpTypeCode>,
) -> Result<(), Exception> {
    let is_valid = match protocol {
        "6" | "17" => ports
            .and_then(|it| it.from.zip(it.to))
            .is_some_and(|(from, to)| 0 <= from && from <= to && to <= 65_535),
        "1" => icmp.is_none_or(|it| {
            [it.r#type, it.code]
                .iter()
                .flatten()
                .all(|number| (-1..=255).contains(number))
        }),
        _ => true,
    };
    if is_valid {
        return Ok(());
    }
    Err(Exception::invalid_parameter(
        "An entry for TCP or UDP needs a port range between 0 and 65535. An ICMP type or code must be between -1 and 255.",
    ))
}

pub(super) fn create_entry(
    cx: &Context<'_>,
    request: CreateNetworkAclEntryRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    put_entry(cx, request, false, changes)
}

pub(super) fn replace_entry(
    cx: &Context<'_>,
    request: CreateNetworkAclEntryRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    put_entry(cx, request, true, changes)
}

pub(super) fn delete_entry(
    cx: &Context<'_>,
    request: DeleteNetworkAclEntryRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    changes.put(&without_entry(
        cx,
        &request.network_acl_id,
        (request.rule_number, request.egress),
        true,
    )?);
    Ok(Empty {})
}
