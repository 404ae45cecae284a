//! The default network ACL of each VPC. It is a record: no entry affects any packet.

use quorate_aws::exception::Exception;
use quorate_aws::paging::Paging;
use serde_json::{Value, json};

use super::resource::{ACL, SUBNET, Stored, parse_cidr, parse_cidr6, render};
use super::rules::{protocol_name, protocol_number};
use crate::context::Context;
use crate::records::Changes;
use crate::untyped::{Request, Response, derived_id, error, items_mut};

/// The number of the last entry, which denies everything and cannot be changed.
const FINAL_RULE: i64 = 32767;
/// EC2's greatest quota, for both directions together.
const ENTRIES_MAX: usize = 160;

pub(super) fn default_acl(cx: &Context<'_>, vpc: &Stored) -> Stored {
    let entry = |egress, number, action| json!({"Egress": egress, "RuleNumber": number, "RuleAction": action, "Protocol": "-1", "CidrBlock": "0.0.0.0/0"});
    let entries = [true, false]
        .map(|egress| {
            [
                entry(egress, 100, "allow"),
                entry(egress, FINAL_RULE, "deny"),
            ]
        })
        .concat();
    ACL.record(cx.request, json!({"VpcId": vpc.id(), "OwnerId": cx.arn_scope.account, "IsDefault": true, "Entries": entries}), &[vpc])
}

pub(super) fn describe(cx: &Context<'_>, request: &Request, paging: &Paging) -> Response {
    ACL.describe(cx, request, paging, |acl| {
        let association = |subnet: &Stored| json!({"NetworkAclAssociationId": derived_id("aclassoc", subnet.id()), "NetworkAclId": acl.id(), "SubnetId": subnet.id()});
        let mut shown = render(acl);
        shown["Associations"] = SUBNET.of_owner(cx, &acl.references[0]).iter().map(association).collect();
        shown
    })
}

/// The request's ACL without the request's entry, and whether it had that entry.
fn without_entry(cx: &Context<'_>, request: &Request) -> Result<(Stored, bool), Exception> {
    let (mut acl, number, egress) = (
        ACL.named(cx, request)?,
        request.get("RuleNumber"),
        request.get("Egress"),
    );
    if !number
        .as_i64()
        .is_some_and(|number| (1..FINAL_RULE).contains(&number))
    {
        return Err(Exception::invalid_parameter(format!(
            "Value ({number}) for parameter ruleNumber is invalid. It must be between 1 and 32766."
        )));
    }
    let removed = items_mut(&mut acl.data["Entries"])
        .extract_if(.., |one| {
            one["RuleNumber"] == *number && one["Egress"] == *egress
        })
        .count();
    Ok((acl, removed > 0))
}

fn existing(cx: &Context<'_>, request: &Request) -> Result<Stored, Exception> {
    match without_entry(cx, request)? {
        (acl, true) => Ok(acl),
        (_, false) => Err(error(
            "InvalidNetworkAclEntry.NotFound",
            format!(
                "The network acl entry identified by {} does not exist.",
                request.get("RuleNumber")
            ),
        )),
    }
}

fn add_entry(request: &Request, mut acl: Stored, changes: &mut Changes) -> Response {
    let mut entry: Value = [
        "Egress",
        "RuleNumber",
        "RuleAction",
        "PortRange",
        "IcmpTypeCode",
    ]
    .into_iter()
    .map(|member| (member, request.get(member).clone()))
    .collect();
    entry["Protocol"] = protocol_number(&protocol_name(request.required("Protocol")?)?).into();
    match request.text("Ipv6CidrBlock") {
        Some(given) => entry["Ipv6CidrBlock"] = parse_cidr6(given)?.into(),
        None => {
            entry["CidrBlock"] = parse_cidr("cidrBlock", request.required("CidrBlock")?)?
                .to_string()
                .into();
        }
    }
    let entries = items_mut(&mut acl.data["Entries"]);
    if entries.len() >= ENTRIES_MAX {
        return Err(error(
            "NetworkAclEntryLimitExceeded",
            format!("A network ACL can have at most {ENTRIES_MAX} entries."),
        ));
    }
    entries.push(entry);
    entries.sort_by_key(|one| (one["Egress"] == false, one["RuleNumber"].as_i64()));
    changes.put(&acl);
    Ok(json!({}))
}

pub(super) fn create_entry(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    match without_entry(cx, request)? {
        (acl, false) => add_entry(request, acl, changes),
        (_, true) => Err(error(
            "NetworkAclEntryAlreadyExists",
            format!(
                "The network acl entry identified by {} already exists.",
                request.get("RuleNumber")
            ),
        )),
    }
}

pub(super) fn replace_entry(
    cx: &Context<'_>,
    request: &Request,
    changes: &mut Changes,
) -> Response {
    add_entry(request, existing(cx, request)?, changes)
}

pub(super) fn delete_entry(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    changes.put(&existing(cx, request)?);
    Ok(json!({}))
}
