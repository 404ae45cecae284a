//! Security groups. Their rules are rows of their own.

use quorate_aws::exception::Exception;
use quorate_aws::paging::Paging;
use quorate_core::network::rows::DELETED_GROUP;
use quorate_core::table::RowKey;
use serde_json::{Value, json};

use super::resource::{GROUP, RULE, Stored, VPC, render, render_tags};
use super::{interfaces, rules};
use crate::context::Context;
use crate::records::{Changes, Record};
use crate::untyped::{Request, Response, error, items, items_mut, pick};

/// The name of the group that every VPC has.
pub(super) const DEFAULT: &str = "default";
const TEXT_MAX_CHARS: usize = 255;

/// Refuses a name or description that EC2 refuses.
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

fn new_group(cx: &Context<'_>, vpc: &Stored, name: &str, description: &str) -> Value {
    json!({"GroupName": name, "Description": description, "VpcId": vpc.id(), "OwnerId": cx.arn_scope.account})
}

/// A new group allows all outgoing traffic.
fn put_new(cx: &Context<'_>, group: &Stored, changes: &mut Changes) {
    changes.put(group);
    changes.put(&rules::record(
        cx,
        group,
        0,
        rules::everything(true, ("CidrIpv4", "0.0.0.0/0".into())),
    ));
}

/// The default group also lets its members reach each other.
pub(super) fn put_default(cx: &Context<'_>, vpc: &Stored, changes: &mut Changes) {
    let group = GROUP.record(
        cx.request,
        new_group(cx, vpc, DEFAULT, "default VPC security group"),
        &[vpc],
    );
    put_new(cx, &group, changes);
    changes.put(&rules::record(
        cx,
        &group,
        1,
        rules::everything(false, rules::reference(&group)),
    ));
}

pub(super) fn create(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let (name, description) = (
        request.required("GroupName")?,
        request.required("Description")?,
    );
    check_text("security group name", name)?;
    check_text("security group description", description)?;
    if name.starts_with("sg-") {
        return Err(Exception::invalid_parameter(
            "Group names may not be in the format sg-*",
        ));
    }
    let vpc = match request.text("VpcId") {
        Some(id) => VPC.get(cx, id)?,
        None => VPC
            .all(cx)
            .into_iter()
            .find(|vpc| vpc.data["IsDefault"] == true)
            .ok_or_else(|| error("VPCIdNotSpecified", "No default VPC for this user"))?,
    };
    if GROUP
        .of_owner(cx, &vpc.key)
        .iter()
        .any(|other| crate::untyped::text(&other.data["GroupName"]).eq_ignore_ascii_case(name))
    {
        return Err(error(
            "InvalidGroup.Duplicate",
            format!(
                "The security group '{name}' already exists for VPC '{}'",
                vpc.id()
            ),
        ));
    }
    let group = GROUP.create(cx, request, new_group(cx, &vpc, name, description), &[&vpc])?;
    // Writing the VPC orders concurrent calls, which could use one name.
    changes.put(&vpc);
    put_new(cx, &group, changes);
    Ok(
        json!({"GroupId": group.id(), "SecurityGroupArn": GROUP.arn(cx, group.id()), "Tags": render_tags(&group.tags)}),
    )
}

pub(super) fn describe(cx: &Context<'_>, request: &Request, paging: &Paging) -> Response {
    let shown = |group: &Stored| {
        let (mut shown, rules) = (render(group), rules::of_group(cx, group));
        shown["SecurityGroupArn"] = GROUP.arn(cx, group.id()).into();
        shown["IpPermissions"] = permissions(&rules, false);
        shown["IpPermissionsEgress"] = permissions(&rules, true);
        shown
    };
    let names = request.list("GroupNames");
    if names.is_empty() {
        return GROUP.describe(cx, request, paging, shown);
    }
    let mut groups = GROUP.all(cx);
    groups.retain(|group| names.contains(&group.data["GroupName"]));
    match names
        .iter()
        .find(|name| groups.iter().all(|group| group.data["GroupName"] != **name))
    {
        Some(name) => Err(error(
            GROUP.not_found,
            format!("The security group {name} does not exist"),
        )),
        None => GROUP.page(request, paging, groups.iter().map(shown)),
    }
}

/// The rules of one direction, grouped by protocol and ports.
fn permissions(rules: &[Stored], is_egress: bool) -> Value {
    const SHARED: [&str; 3] = ["IpProtocol", "FromPort", "ToPort"];
    let mut all: Vec<Value> = Vec::new();
    for rule in rules
        .iter()
        .map(|rule| &rule.data)
        .filter(|rule| rule["IsEgress"] == is_egress)
    {
        let shared = pick(
            rule,
            if rules::has_ports(rule) {
                &SHARED
            } else {
                &SHARED[..1]
            },
        );
        let place = all
            .iter()
            .position(|one| pick(one, &SHARED) == shared)
            .unwrap_or_else(|| {
                all.push(shared);
                all.len() - 1
            });
        let (list, mut peer) = match (&rule["CidrIpv4"], &rule["CidrIpv6"]) {
            (Value::Null, Value::Null) => ("UserIdGroupPairs", rule["ReferencedGroupInfo"].clone()),
            (Value::Null, cidr) => ("Ipv6Ranges", json!({"CidrIpv6": cidr})),
            (cidr, _) => ("IpRanges", json!({"CidrIp": cidr})),
        };
        peer["Description"] = rule["Description"].clone();
        items_mut(&mut all[place][list]).push(peer);
    }
    for permission in &mut all {
        for list in [
            "IpRanges",
            "Ipv6Ranges",
            "PrefixListIds",
            "UserIdGroupPairs",
        ] {
            permission[list] = items(&permission[list]).into();
        }
    }
    all.into()
}

pub(super) fn delete(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let group = GROUP.named(cx, request)?;
    if group.data["GroupName"] == DEFAULT {
        return Err(error(
            "CannotDelete",
            format!(
                "the specified group: \"{}\" name: \"default\" cannot be deleted by a user",
                group.id()
            ),
        ));
    }
    delete_with_rules(cx, &group, changes)?;
    Ok(json!({"Return": true, "GroupId": group.id()}))
}

pub(super) fn delete_with_rules(
    cx: &Context<'_>,
    group: &Stored,
    changes: &mut Changes,
) -> Result<(), Exception> {
    if let Some(task) = interfaces::user(cx, |network| {
        network.groups.iter().any(|id| id == group.id())
    }) {
        return Err(GROUP.in_use(group, &task));
    }
    for rule in RULE.of_owner(cx, &group.key) {
        if rule.data["GroupId"] != group.id() {
            return Err(GROUP.in_use(group, rule.id()));
        }
        changes.delete(&rule);
    }
    changes.delete(group);
    changes.put(&Record::with_key(
        RowKey::new(DELETED_GROUP, group.id()),
        json!({}),
    ));
    Ok(())
}
