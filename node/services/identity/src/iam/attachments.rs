//! The inline and attached policies of a user, group or role.

use quorate_aws::exception::Exception;
use quorate_aws::paging::Paging;
use quorate_aws::policy::{DOCUMENT_BYTES_MAX, PolicyKind};
use quorate_resources::Empty;
use quorate_services_base::context::Context;
use quorate_services_base::identity::rows::check_name;
use quorate_services_base::identity::rows::no_such_entity;
use quorate_services_base::identity::rows::{EntityKind, ManagedPolicy, PRESET_POLICY, last_name};
use quorate_services_base::records::{Changes, Record};
use serde::Serialize;
use serde_json::{Value, json};

use super::documents::{parse_policy, policy_size};
use super::request::{Request, check_quota, encoded, page};

const ATTACHED_MAX: usize = 20;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct AttachedPolicy {
    policy_name: String,
    policy_arn: String,
}

pub(super) fn put_inline(
    cx: &Context<'_>,
    request: Request,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let mut entity = request.entity(cx)?;
    check_name(&request.policy_name, 128)?;
    let document = request.policy_document.unwrap_or_default();
    parse_policy(&document, PolicyKind::Identity)?;
    entity.data.inline.insert(request.policy_name, document);
    let max = match entity.kind() {
        EntityKind::User => 2048,
        EntityKind::Group => 5120,
        EntityKind::Role => 10240,
    };
    // A preset alone can exceed a user's quota, so only the limit in bytes applies to it.
    let counted = entity
        .data
        .inline
        .iter()
        .filter(|(name, _)| *name != PRESET_POLICY);
    let documents = || entity.data.inline.values();
    check_quota(
        "the size of all inline policies",
        counted.map(|(_, text)| policy_size(text)).sum(),
        max,
    )?;
    check_quota(
        "the bytes of all inline policies with white space",
        documents().map(String::len).sum(),
        DOCUMENT_BYTES_MAX,
    )?;
    changes.put(&entity);
    Ok(Empty {})
}

pub(super) fn get_inline(cx: &Context<'_>, request: Request) -> Result<Value, Exception> {
    let entity = request.entity(cx)?;
    let document = entity
        .data
        .inline
        .get(&request.policy_name)
        .ok_or_else(|| no_inline_policy(entity.kind(), &request))?;
    Ok(
        json!({format!("{}Name", entity.kind().title()): entity.data.name, "PolicyName": request.policy_name, "PolicyDocument": encoded(document)}),
    )
}

pub(super) fn list_inline(
    cx: &Context<'_>,
    request: Request,
    paging: &Paging,
) -> Result<Value, Exception> {
    page(
        paging,
        "PolicyNames",
        request.entity(cx)?.data.inline.into_keys(),
        String::clone,
        |name| name,
    )
}

pub(super) fn delete_inline(
    cx: &Context<'_>,
    request: Request,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let mut entity = request.entity(cx)?;
    entity
        .data
        .inline
        .remove(&request.policy_name)
        .ok_or_else(|| no_inline_policy(entity.kind(), &request))?;
    changes.put(&entity);
    Ok(Empty {})
}

fn no_inline_policy(kind: EntityKind, request: &Request) -> Exception {
    no_such_entity(format!(
        "The {} policy with name {} cannot be found.",
        kind.word(),
        request.policy_name
    ))
}

pub(super) fn attach(
    cx: &Context<'_>,
    request: Request,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let mut entity = request.entity(cx)?;
    let policy = Record::<ManagedPolicy>::with_arn(cx.state, cx.arn_scope, &request.policy_arn)?;
    if let Err(at) = entity.data.attached.binary_search(&request.policy_arn) {
        entity.data.attached.insert(at, request.policy_arn);
        entity
            .references
            .extend((!policy.data.is_of_aws).then_some(policy.key));
    }
    check_quota(
        &format!("PoliciesPer{}", entity.kind().title()),
        entity.data.attached.len(),
        ATTACHED_MAX,
    )?;
    changes.put(&entity);
    Ok(Empty {})
}

pub(super) fn list_attached(
    cx: &Context<'_>,
    request: Request,
    paging: &Paging,
) -> Result<Value, Exception> {
    let has_path = |arn: &String| {
        arn.split_once(":policy")
            .is_some_and(|(_, place)| place.starts_with(&request.path_prefix))
    };
    let attached = request
        .entity(cx)?
        .data
        .attached
        .into_iter()
        .filter(has_path);
    page(paging, "AttachedPolicies", attached, String::clone, |arn| {
        AttachedPolicy {
            policy_name: last_name(&arn).to_owned(),
            policy_arn: arn,
        }
    })
}

pub(super) fn detach(
    cx: &Context<'_>,
    request: Request,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let mut entity = request.entity(cx)?;
    let at = entity.data.attached.binary_search(&request.policy_arn);
    entity.data.attached.remove(
        at.map_err(|_| no_such_entity(format!("Policy {} was not found.", request.policy_arn)))?,
    );
    let policy = Record::<ManagedPolicy>::with_arn(cx.state, cx.arn_scope, &request.policy_arn)
        .ok()
        .filter(|policy| !policy.data.is_of_aws);
    entity
        .references
        .retain(|key| policy.as_ref().is_none_or(|policy| *key != policy.key));
    changes.put(&entity);
    Ok(Empty {})
}
