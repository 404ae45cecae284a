//! Managed policies and their versions.

use std::collections::BTreeMap;

use quorate_aws::exception::{Exception, Kind};
use quorate_aws::paging::{Order, Paging};
use quorate_aws::policy::PolicyKind;
use quorate_resources::Empty;
use quorate_services_base::context::Context;
use quorate_services_base::identity::rows::no_such_entity;
use quorate_services_base::identity::rows::{Entity, EntityKind, ManagedPolicy, PolicyVersion};
use quorate_services_base::identity::rows::{check_name, unique_id};
use quorate_services_base::records::{Changes, Record};
use serde::Serialize;
use serde_json::{Value, json};

use super::documents::{parse_policy, policy_size};
use super::request::{
    IamTag, Request, already_exists, check_quota, delete_conflict, encoded, page, shown_tags,
    tag_page,
};

const VERSIONS_MAX: usize = 5;
const POLICY_SIZE_MAX: usize = 6144;

type Stored = Record<ManagedPolicy>;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct PolicyResponse {
    policy: ShownPolicy,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct VersionResponse {
    policy_version: ShownVersion,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ShownPolicy {
    policy_name: String,
    policy_id: String,
    arn: String,
    path: String,
    description: Option<String>,
    default_version_id: String,
    attachment_count: usize,
    permissions_boundary_usage_count: usize,
    is_attachable: bool,
    create_date: f64,
    update_date: Option<f64>,
    tags: Option<Vec<IamTag>>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ShownVersion {
    version_id: String,
    is_default_version: bool,
    create_date: f64,
    document: Option<String>,
}

pub(super) fn create(
    cx: &Context<'_>,
    request: Request,
    changes: &mut Changes,
) -> Result<PolicyResponse, Exception> {
    let (name, id) = (
        &request.policy_name,
        request.policy_name.to_ascii_lowercase(),
    );
    check_name(name, 128)?;
    if Stored::get(cx.state, &id).is_some() {
        return Err(already_exists(format!(
            "A policy called {name} already exists. Duplicate names are not allowed."
        )));
    }
    let data = ManagedPolicy {
        name: name.clone(),
        path: request.path.clone().unwrap_or_else(|| "/".to_owned()),
        id: unique_id(cx, "ANPA"),
        description: request.description.clone(),
        created_at: cx.now,
        default_version: 1,
        ..ManagedPolicy::default()
    };
    let mut policy = Stored::new(&id, data);
    check_quota(
        "PoliciesPerAccount",
        cx.state.table().count(&policy.key.kind) + 1,
        quorate_services_base::quotas::limit(cx.state, &policy.key.kind),
    )?;
    add_version(cx, &mut policy.data, &request)?;
    request.retag(&mut policy)?;
    changes.put(&policy);
    Ok(PolicyResponse {
        policy: shown(cx, &policy, &BTreeMap::new()),
    })
}

pub(super) fn get(cx: &Context<'_>, request: Request) -> Result<PolicyResponse, Exception> {
    Ok(PolicyResponse {
        policy: shown(cx, &find(cx, &request)?, &attachment_counts(cx)),
    })
}

pub(super) fn list(
    cx: &Context<'_>,
    request: Request,
    paging: &Paging,
) -> Result<Value, Exception> {
    let counts = attachment_counts(cx);
    let is_wanted = |policy: &Stored| {
        request.scope
            != if policy.data.is_of_aws {
                "Local"
            } else {
                "AWS"
            }
            && request.policy_usage_filter != "PermissionsBoundary"
            && policy.data.path.starts_with(&request.path_prefix)
            && (!request.only_attached || counts.contains_key(&policy.arn(cx.arn_scope)))
    };
    // AWS managed policies come last: `~` sorts after every character of a name.
    let key = |it: &Stored| {
        if it.data.is_of_aws {
            format!("~{}", it.arn(cx.arn_scope))
        } else {
            it.id().to_owned()
        }
    };
    let mut of_aws = Vec::from_iter(Stored::all_of_aws());
    of_aws.sort_by_cached_key(key);
    let all = Stored::resumed(cx.state, "", paging)
        .chain(of_aws)
        .filter(is_wanted);
    page(paging, "Policies", all, key, |policy| {
        shown(cx, &policy, &counts)
    })
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: Request,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let policy = find_own(cx, &request)?;
    if attachment_counts(cx).contains_key(&request.policy_arn) {
        return Err(delete_conflict(
            "Cannot delete a policy attached to entities.",
        ));
    }
    if policy.data.versions.len() > 1 {
        return Err(delete_conflict(
            "This policy has more than one version. Delete the versions that are not the default first.",
        ));
    }
    changes.delete(&policy);
    Ok(Empty {})
}

pub(super) fn retag(
    cx: &Context<'_>,
    request: Request,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let mut policy = find_own(cx, &request)?;
    request.retag(&mut policy)?;
    changes.put(&policy);
    Ok(Empty {})
}

pub(super) fn list_tags(
    cx: &Context<'_>,
    request: Request,
    paging: &Paging,
) -> Result<Value, Exception> {
    tag_page(paging, find(cx, &request)?.tags)
}

pub(super) fn create_version(
    cx: &Context<'_>,
    request: Request,
    changes: &mut Changes,
) -> Result<VersionResponse, Exception> {
    let mut policy = find_own(cx, &request)?;
    let number = add_version(cx, &mut policy.data, &request)?;
    if request.set_as_default {
        policy.data.default_version = number;
    }
    changes.put(&policy);
    Ok(VersionResponse {
        policy_version: shown_version(&policy.data, number),
    })
}

fn add_version(
    cx: &Context<'_>,
    policy: &mut ManagedPolicy,
    request: &Request,
) -> Result<u32, Exception> {
    let document = request.policy_document.clone().unwrap_or_default();
    parse_policy(&document, PolicyKind::Identity)?;
    check_quota("PolicySize", policy_size(&document), POLICY_SIZE_MAX)?;
    check_quota("VersionsPerPolicy", policy.versions.len() + 1, VERSIONS_MAX)?;
    policy.last_version += 1;
    policy.versions.insert(
        policy.last_version,
        PolicyVersion {
            document,
            created_at: cx.now,
        },
    );
    Ok(policy.last_version)
}

pub(super) fn get_version(
    cx: &Context<'_>,
    request: Request,
) -> Result<VersionResponse, Exception> {
    let policy = find(cx, &request)?.data;
    let number = version_number(&policy, &request)?;
    let mut version = shown_version(&policy, number);
    version.document = Some(encoded(&policy.versions[&number].document));
    Ok(VersionResponse {
        policy_version: version,
    })
}

pub(super) fn list_versions(
    cx: &Context<'_>,
    request: Request,
    paging: &Paging,
) -> Result<Value, Exception> {
    let policy = find(cx, &request)?.data;
    let newest_first = policy.versions.keys().rev().copied();
    page(
        paging,
        "Versions",
        newest_first,
        |number| (u32::MAX - number).to_string(),
        |number| shown_version(&policy, number),
    )
}

pub(super) fn set_default_version(
    cx: &Context<'_>,
    request: Request,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let mut policy = find_own(cx, &request)?;
    policy.data.default_version = version_number(&policy.data, &request)?;
    changes.put(&policy);
    Ok(Empty {})
}

pub(super) fn delete_version(
    cx: &Context<'_>,
    request: Request,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let mut policy = find_own(cx, &request)?;
    let number = version_number(&policy.data, &request)?;
    if number == policy.data.default_version {
        return Err(delete_conflict(
            "Cannot delete the default version of a policy.",
        ));
    }
    policy.data.versions.remove(&number);
    changes.put(&policy);
    Ok(Empty {})
}

pub(super) fn list_entities(
    cx: &Context<'_>,
    request: Request,
    paging: &Paging,
) -> Result<Value, Exception> {
    find(cx, &request)?;
    let is_wanted = |one: &Record<Entity>| {
        one.data.attached.contains(&request.policy_arn)
            && one.data.path.starts_with(&request.path_prefix)
            && request.policy_usage_filter != "PermissionsBoundary"
            && request
                .entity_filter
                .as_ref()
                .is_none_or(|filter| filter == one.kind().title())
    };
    let page = paging
        .clamped()
        .page(Order::Ascending, entities(cx).filter(is_wanted), |one| {
            one.key.to_string()
        })?;
    let mut response = json!({"IsTruncated": page.next_token.is_some(), "Marker": page.next_token});
    for kind in EntityKind::ALL {
        let (title, of_kind) = (
            kind.title(),
            page.items.iter().filter(|one| one.kind() == kind),
        );
        response[format!("Policy{title}s")] = of_kind.map(|one| json!({format!("{title}Name"): one.data.name, format!("{title}Id"): one.data.id})).collect();
    }
    Ok(response)
}

fn find(cx: &Context<'_>, request: &Request) -> Result<Stored, Exception> {
    Stored::with_arn(cx.state, cx.arn_scope, &request.policy_arn)
}

fn find_own(cx: &Context<'_>, request: &Request) -> Result<Stored, Exception> {
    let unchangeable = || {
        Exception::new(
            Kind::Modeled("InvalidInputException"),
            "An AWS managed policy cannot be changed.",
        )
    };
    Some(find(cx, request)?)
        .filter(|policy| !policy.data.is_of_aws)
        .ok_or_else(unchangeable)
}

fn version_number(policy: &ManagedPolicy, request: &Request) -> Result<u32, Exception> {
    let number = request
        .version_id
        .strip_prefix('v')
        .and_then(|digits| digits.parse().ok());
    let missing = || {
        no_such_entity(format!(
            "Policy {} version {} does not exist.",
            request.policy_arn, request.version_id
        ))
    };
    number
        .filter(|number| policy.versions.contains_key(number))
        .ok_or_else(missing)
}

fn entities<'a>(cx: &Context<'a>) -> impl Iterator<Item = Record<Entity>> + use<'a> {
    let state = cx.state;
    EntityKind::ALL
        .into_iter()
        .flat_map(move |kind| kind.all(state))
}

/// The number of attachments of each policy, by ARN.
fn attachment_counts(cx: &Context<'_>) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for arn in entities(cx).flat_map(|one| one.data.attached) {
        *counts.entry(arn).or_default() += 1;
    }
    counts
}

fn shown(cx: &Context<'_>, policy: &Stored, counts: &BTreeMap<String, usize>) -> ShownPolicy {
    let data = &policy.data;
    let arn = policy.arn(cx.arn_scope);
    let newest = data.versions.values().next_back();
    ShownPolicy {
        policy_name: data.name.clone(),
        policy_id: data.id.clone(),
        path: data.path.clone(),
        description: data.description.clone(),
        default_version_id: format!("v{}", data.default_version),
        attachment_count: counts.get(&arn).copied().unwrap_or(0),
        permissions_boundary_usage_count: 0,
        is_attachable: true,
        create_date: data.created_at.as_epoch_seconds(),
        update_date: newest.map(|version| version.created_at.as_epoch_seconds()),
        tags: shown_tags(&policy.tags),
        arn,
    }
}

fn shown_version(policy: &ManagedPolicy, number: u32) -> ShownVersion {
    ShownVersion {
        version_id: format!("v{number}"),
        is_default_version: number == policy.default_version,
        create_date: policy.versions[&number].created_at.as_epoch_seconds(),
        document: None,
    }
}
