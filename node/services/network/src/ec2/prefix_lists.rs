//! Prefix lists, which rules of security groups can name. Only the newest version of each is kept.

use std::collections::BTreeSet;

use ipnet::IpNet;
use quorate_aws::exception::Exception;
use quorate_aws::input::{check_at_most, check_length};
use quorate_aws::paging::Order;
use quorate_aws::paging::Paging;
use quorate_resources::ec2::{Peer, PrefixList, PrefixListEntry, SecurityGroupRule};
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record};
use quorate_services_base::request::{Given as _, error};

use super::resource::{Described, GROUP, PREFIX_LIST, RULE, parse_cidr, parse_cidr6};
use super::types::*;

/// The maximum number of entries in one list, and in all lists that one group's rules use. Each entry becomes a firewall rule.
const ENTRIES_MAX: i64 = 1000;
const REQUEST_ENTRIES_MAX: usize = 100;
const TEXT_MAX_CHARS: usize = 255;
const AWS: &str = "AWS";

fn new_list(cx: &Context<'_>, id: String, prefix_list_name: String) -> PrefixList {
    PrefixList {
        prefix_list_arn: PREFIX_LIST.of.arn(cx, &id),
        prefix_list_id: id,
        prefix_list_name,
        address_family: "IPv4".to_owned(),
        owner_id: cx.arn_scope.account.clone(),
        state: "create-complete".to_owned(),
        max_entries: 1,
        version: 1,
        entries: Vec::new(),
    }
}

/// Creates the AWS-managed lists that infrastructure stacks look up. They are empty, so a rule that uses such a list allows nothing.
pub fn put_defaults(cx: &Context<'_>, changes: &mut Changes) {
    let region = &cx.arn_scope.region;
    for service in [
        &format!("{region}.s3"),
        &format!("{region}.dynamodb"),
        "global.cloudfront.origin-facing",
    ] {
        changes.put(&PREFIX_LIST.record(service, &[], |id| PrefixList {
            owner_id: AWS.to_owned(),
            ..new_list(cx, id, format!("com.amazonaws.{service}"))
        }));
    }
}

pub(super) fn peer(cx: &Context<'_>, id: &Option<String>) -> Result<Peer, Exception> {
    Ok(Peer::PrefixListId(PREFIX_LIST.named(cx, id)?.key.id))
}

/// Checks the total size of the lists in a group's rules. As in EC2, a list's size is its `MaxEntries`. `changed` is a list that
/// is not stored yet.
pub(super) fn check_weight(
    cx: &Context<'_>,
    rules: &[Record<SecurityGroupRule>],
    changed: Option<&PrefixList>,
) -> Result<(), Exception> {
    let weight = |rule: &Record<SecurityGroupRule>| match (&rule.data.traffic.peer, changed) {
        (Peer::PrefixListId(id), Some(list)) if *id == list.prefix_list_id => list.max_entries,
        (Peer::PrefixListId(id), _) => PREFIX_LIST
            .get(cx, id)
            .map_or(0, |list| list.data.max_entries),
        _ => 0,
    };
    if rules.iter().map(weight).sum::<i64>() > ENTRIES_MAX {
        return Err(error(
            "RulesPerSecurityGroupLimitExceeded",
            format!(
                "The prefix lists in a group's rules can have a MaxEntries of {ENTRIES_MAX} together."
            ),
        ));
    }
    Ok(())
}

fn parse(list: &PrefixList, cidr: &str) -> Result<IpNet, Exception> {
    if list.address_family == "IPv4" {
        parse_cidr("cidr", cidr).map(IpNet::V4)
    } else {
        parse_cidr6(cidr).map(IpNet::V6)
    }
}

fn save(
    mut list: Record<PrefixList>,
    added: Vec<AddPrefixListEntry>,
    changes: &mut Changes,
) -> Result<CreateManagedPrefixListResult, Exception> {
    let data = &mut list.data;
    check_at_most("Entries", &added, REQUEST_ENTRIES_MAX)?;
    check_length(
        "PrefixListName",
        data.prefix_list_name.required("PrefixListName")?,
        TEXT_MAX_CHARS,
    )?;
    for AddPrefixListEntry { cidr, description } in added {
        let cidr = parse(data, &cidr)?;
        check_length("Description", description.or_empty(), TEXT_MAX_CHARS)?;
        data.entries.retain(|old| old.cidr != cidr);
        data.entries.push(PrefixListEntry { cidr, description });
    }
    data.entries.sort_by_key(|entry| entry.cidr);
    if data.prefix_list_name.starts_with("com.amazonaws") {
        return Err(Exception::invalid_parameter(
            "The name cannot start with com.amazonaws.",
        ));
    }
    if !(data.entries.len().max(1) as i64..=ENTRIES_MAX).contains(&data.max_entries) {
        return Err(error(
            "PrefixListMaxEntriesExceeded",
            format!("MaxEntries must be between the number of entries and {ENTRIES_MAX}."),
        ));
    }
    changes.put(&list);
    Ok(CreateManagedPrefixListResult {
        prefix_list: Some(list.into()),
    })
}

pub(super) fn create(
    cx: &Context<'_>,
    request: CreateManagedPrefixListRequest,
    changes: &mut Changes,
) -> Result<CreateManagedPrefixListResult, Exception> {
    if !matches!(request.address_family.as_str(), "IPv4" | "IPv6") {
        return Err(Exception::invalid_parameter(
            "AddressFamily must be IPv4 or IPv6.",
        ));
    }
    let new = |id| PrefixList {
        address_family: request.address_family,
        max_entries: request.max_entries,
        ..new_list(cx, id, request.prefix_list_name)
    };
    save(
        PREFIX_LIST.create_once(
            cx,
            (request.client_token.given(), &request.tag_specifications),
            &[],
            new,
        )?,
        request.entries,
        changes,
    )
}

fn own(cx: &Context<'_>, id: &String) -> Result<Record<PrefixList>, Exception> {
    Some(PREFIX_LIST.named(cx, id)?)
        .filter(|list| list.data.owner_id != AWS)
        .ok_or_else(|| {
            error(
                "UnsupportedOperation",
                "An AWS-managed prefix list cannot be changed.",
            )
        })
}

pub(super) fn modify(
    cx: &Context<'_>,
    request: ModifyManagedPrefixListRequest,
    changes: &mut Changes,
) -> Result<CreateManagedPrefixListResult, Exception> {
    let mut list = own(cx, &request.prefix_list_id)?;
    let data = &mut list.data;
    if request
        .current_version
        .is_some_and(|version| version != data.version)
    {
        return Err(error(
            "PrefixListVersionMismatch",
            format!("The prefix list has version {}.", data.version),
        ));
    }
    for entry in &request.remove_entries {
        let cidr = parse(data, &entry.cidr)?;
        if data.entries.extract_if(.., |old| old.cidr == cidr).count() == 0 {
            return Err(error(
                "InvalidPrefixListModification",
                format!("{cidr} does not exist."),
            ));
        }
    }
    data.version += i64::from(request.add_entries.len() + request.remove_entries.len() > 0);
    "modify-complete".clone_into(&mut data.state);
    if let Some(name) = request.prefix_list_name {
        data.prefix_list_name = name;
    }
    if let Some(max) = request.max_entries {
        data.max_entries = max;
        for group in
            BTreeSet::from_iter(RULE.of_owner(cx, &list.key).map(|rule| rule.data.group_id))
        {
            check_weight(
                cx,
                &super::rules::of_group(cx, &GROUP.get(cx, &group)?),
                Some(data),
            )?;
        }
    }
    save(list, request.add_entries, changes)
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: DeleteManagedPrefixListRequest,
    changes: &mut Changes,
) -> Result<CreateManagedPrefixListResult, Exception> {
    let mut list = own(cx, &request.prefix_list_id)?;
    PREFIX_LIST.delete(cx, &list, changes)?;
    "delete-complete".clone_into(&mut list.data.state);
    Ok(CreateManagedPrefixListResult {
        prefix_list: Some(list.into()),
    })
}

/// Describes prefix lists. DescribePrefixLists returns only the AWS-managed lists.
pub(super) fn describe(
    cx: &Context<'_>,
    mut request: DescribeManagedPrefixListsRequest,
    paging: &Paging,
) -> Result<DescribeManagedPrefixListsResult, Exception> {
    if cx.operation == "DescribePrefixLists" {
        request.filters.push(Filter {
            name: Some("owner-id".to_owned()),
            values: vec![AWS.to_owned()],
        });
    }
    let page = PREFIX_LIST.describe(
        cx,
        (request.prefix_list_ids, request.filters),
        &paging.clamped(),
        Described::from,
    )?;
    Ok(DescribeManagedPrefixListsResult {
        prefix_lists: page.items,
        next_token: page.next_token,
    })
}

pub(super) fn entries(
    cx: &Context<'_>,
    request: GetManagedPrefixListEntriesRequest,
    paging: &Paging,
) -> Result<GetManagedPrefixListEntriesResult, Exception> {
    let list = PREFIX_LIST.named(cx, &request.prefix_list_id)?.data;
    if request
        .target_version
        .is_some_and(|version| version != list.version)
    {
        return Err(Exception::unsupported(
            "A TargetVersion other than the newest",
        ));
    }
    let page = paging.page(Order::Ascending, list.entries.into_iter(), |entry| {
        entry.cidr
    })?;
    Ok(GetManagedPrefixListEntriesResult {
        entries: page.items,
        next_token: page.next_token,
    })
}
