//! Users, groups and roles: creating, reading, tagging and deleting them, and the members of groups.

use std::collections::BTreeMap;

use quorate_aws::exception::Exception;
use quorate_aws::paging::Paging;
use quorate_aws::policy::PolicyKind;
use quorate_resources::Empty;
use quorate_services_base::context::Context;
use quorate_services_base::identity::rows::no_such_entity;
use quorate_services_base::identity::rows::{Entity, EntityKind};
use quorate_services_base::records::{Changes, Record, refuse_members};
use serde::Serialize;
use serde_json::Value;

use super::documents::{parse_policy, policy_size};
use super::request::{
    IamTag, Request, already_exists, check_quota, delete_conflict, encoded, page, shown_tags,
    tag_page,
};

const GROUPS_OF_A_USER_MAX: usize = 10;
const TRUST_POLICY_MAX: usize = 4096;
const SESSION_DEFAULT_S: u64 = 3600;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ShownEntity {
    /// `UserName` and `UserId`, or their counterparts for a group or a role.
    #[serde(flatten)]
    names: BTreeMap<String, String>,
    arn: String,
    path: String,
    create_date: f64,
    assume_role_policy_document: Option<String>,
    description: Option<String>,
    max_session_duration: Option<u64>,
    tags: Option<Vec<IamTag>>,
}

/// A response with one entity, as its member `User`, `Group` or `Role`.
pub(super) type OneEntity = BTreeMap<&'static str, ShownEntity>;

pub(super) fn create(
    cx: &Context<'_>,
    request: Request,
    changes: &mut Changes,
) -> Result<OneEntity, Exception> {
    refuse_members(&[(
        "PermissionsBoundary",
        request.permissions_boundary.is_some(),
    )])?;
    let (kind, name) = request.named(cx);
    let mut entity = new(cx, kind, name, request.path.as_deref())?;
    if kind == EntityKind::Role {
        entity.data.max_session_s = Some(SESSION_DEFAULT_S);
        change_role(cx, &mut entity.data, &request)?;
    }
    request.retag(&mut entity)?;
    changes.put(&entity);
    Ok(response(cx, &entity))
}

/// Builds a new entity. Fails if its name is taken.
pub(super) fn new(
    cx: &Context<'_>,
    kind: EntityKind,
    name: &str,
    path: Option<&str>,
) -> Result<Record<Entity>, Exception> {
    if kind.get(cx.state, name).is_some() {
        return Err(already_exists(format!(
            "{} with name {name} already exists.",
            kind.title()
        )));
    }
    check_quota(
        &format!("{}sPerAccount", kind.title()),
        kind.ids(cx.state).len() + 1,
        quorate_services_base::quotas::limit(cx.state, &kind.key(name).kind),
    )?;
    kind.create(cx, name, path)
}

pub(super) fn update_role(
    cx: &Context<'_>,
    request: Request,
    changes: &mut Changes,
) -> Result<OneEntity, Exception> {
    let mut role = request.entity(cx)?;
    change_role(cx, &mut role.data, &request)?;
    changes.put(&role);
    if cx.operation == "UpdateRoleDescription" {
        Ok(response(cx, &role))
    } else {
        Ok(OneEntity::new())
    }
}

fn change_role(cx: &Context<'_>, role: &mut Entity, request: &Request) -> Result<(), Exception> {
    if let Some(document) = &request.policy_document {
        let trust = parse_policy(document, PolicyKind::Trust)?;
        super::documents::check_federation(cx.state, &role.name, &trust)?;
        check_quota("ACLSizePerRole", policy_size(document), TRUST_POLICY_MAX)?;
        role.trust_policy = Some(document.clone());
    }
    role.description = request.description.clone().or(role.description.take());
    role.max_session_s = request.max_session_duration.or(role.max_session_s);
    Ok(())
}

pub(super) fn get(cx: &Context<'_>, request: Request) -> Result<OneEntity, Exception> {
    let entity = request.entity(cx)?;
    Ok(response(cx, &entity))
}

pub(super) fn list(
    cx: &Context<'_>,
    request: Request,
    paging: &Paging,
) -> Result<Value, Exception> {
    let mut kinds = EntityKind::ALL.into_iter();
    let kind = kinds
        .find(|kind| cx.operation.contains(kind.title()))
        .expect("the operation is named after what it lists");
    entity_page(
        cx,
        paging,
        kind,
        kind.all(cx.state)
            .filter(|one| one.data.path.starts_with(&request.path_prefix)),
    )
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: Request,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let entity = request.entity(cx)?;
    let Entity {
        attached,
        inline,
        groups,
        ..
    } = &entity.data;
    let obstacles = [
        (
            entity.kind() == EntityKind::User && super::keys::of_user(cx, &entity).next().is_some(),
            "delete access keys",
        ),
        (
            Record::<super::instance_profiles::InstanceProfile>::referring(cx.state, &entity.key)
                .next()
                .is_some(),
            "remove roles from instance profile",
        ),
        (!attached.is_empty(), "detach all policies"),
        (!inline.is_empty(), "delete policies"),
        (
            !groups.is_empty()
                || entity.kind() == EntityKind::Group && members(cx, &entity).next().is_some(),
            "remove users from group",
        ),
    ];
    if let Some((_, step)) = obstacles.iter().find(|(is_there, _)| *is_there) {
        return Err(delete_conflict(format!(
            "Cannot delete entity, must {step} first."
        )));
    }
    changes.delete(&entity);
    withdraw_trust(cx, &entity, changes);
    Ok(Empty {})
}

/// Replaces a deleted user or role in trust policies, so that a new one of the same name is not trusted.
fn withdraw_trust(cx: &Context<'_>, deleted: &Record<Entity>, changes: &mut Changes) {
    let global =
        |service, resource: String| quorate_aws::arn::global(cx.arn_scope, service, &resource);
    let (arn, sessions, successor) = (
        deleted.arn(cx.arn_scope),
        global(
            "sts",
            format!("assumed-{}/{}/", deleted.kind().word(), deleted.data.name),
        ),
        global("iam", format!("deleted/{}", deleted.data.id)),
    );
    fn each(value: &mut Value) -> &mut [Value] {
        match value {
            Value::Array(items) => items,
            one => std::slice::from_mut(one),
        }
    }
    for mut role in EntityKind::Role
        .all(cx.state)
        .filter(|role| role.key != deleted.key)
    {
        let stored = role.data.trust_policy.as_deref().unwrap_or_default();
        let mut document: Value = serde_json::from_str(stored).unwrap_or_default();
        let statements = document.get_mut("Statement").into_iter().flat_map(each);
        let principals = statements.filter_map(|one| one.pointer_mut("/Principal/AWS"));
        let mut is_changed = false;
        for principal in principals.flat_map(each) {
            if principal
                .as_str()
                .is_some_and(|it| it == arn || it.starts_with(&sessions))
            {
                (*principal, is_changed) = (successor.as_str().into(), true);
            }
        }
        if is_changed {
            role.data.trust_policy = Some(document.to_string());
            changes.put(&role);
        }
    }
}

pub(super) fn retag(
    cx: &Context<'_>,
    request: Request,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let mut entity = request.entity(cx)?;
    request.retag(&mut entity)?;
    changes.put(&entity);
    Ok(Empty {})
}

pub(super) fn list_tags(
    cx: &Context<'_>,
    request: Request,
    paging: &Paging,
) -> Result<Value, Exception> {
    tag_page(paging, request.entity(cx)?.tags)
}

pub(super) fn get_group(
    cx: &Context<'_>,
    request: Request,
    paging: &Paging,
) -> Result<Value, Exception> {
    let group = request.entity(cx)?;
    let mut response = entity_page(cx, paging, EntityKind::User, members(cx, &group))?;
    response["Group"] = quorate_resources::without_nulls(&shown(cx, &group));
    Ok(response)
}

pub(super) fn groups_of_user(
    cx: &Context<'_>,
    request: Request,
    paging: &Paging,
) -> Result<Value, Exception> {
    let groups = request.entity(cx)?.data.groups;
    entity_page(
        cx,
        paging,
        EntityKind::Group,
        groups
            .iter()
            .filter_map(|id| EntityKind::Group.get(cx.state, id)),
    )
}

pub(super) fn add_to_group(
    cx: &Context<'_>,
    request: Request,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let (group, mut user) = group_and_user(cx, &request)?;
    if user.data.groups.insert(group.id().to_owned()) {
        user.references.push(group.key);
    }
    check_quota(
        "GroupsPerUser",
        user.data.groups.len(),
        GROUPS_OF_A_USER_MAX,
    )?;
    changes.put(&user);
    Ok(Empty {})
}

pub(super) fn remove_from_group(
    cx: &Context<'_>,
    request: Request,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let (group, mut user) = group_and_user(cx, &request)?;
    if !user.data.groups.remove(group.id()) {
        return Err(no_such_entity(format!(
            "The user {} is not in the group {}.",
            user.data.name, group.data.name
        )));
    }
    user.references.retain(|key| *key != group.key);
    changes.put(&user);
    Ok(Empty {})
}

fn group_and_user(
    cx: &Context<'_>,
    request: &Request,
) -> Result<(Record<Entity>, Record<Entity>), Exception> {
    Ok((
        request.entity(cx)?,
        EntityKind::User.find(cx.state, request.user_name.as_deref().unwrap_or_default())?,
    ))
}

fn members<'a>(
    cx: &Context<'a>,
    group: &'a Record<Entity>,
) -> impl Iterator<Item = Record<Entity>> + use<'a> {
    EntityKind::User
        .all(cx.state)
        .filter(|user| user.data.groups.contains(group.id()))
}

fn entity_page(
    cx: &Context<'_>,
    paging: &Paging,
    kind: EntityKind,
    entities: impl Iterator<Item = Record<Entity>>,
) -> Result<Value, Exception> {
    page(
        paging,
        &format!("{}s", kind.title()),
        entities,
        |one| one.id().to_owned(),
        |one| shown(cx, &one),
    )
}

pub(super) fn shown(cx: &Context<'_>, entity: &Record<Entity>) -> ShownEntity {
    let title = entity.kind().title();
    let data = &entity.data;
    ShownEntity {
        names: [
            (format!("{title}Name"), data.name.clone()),
            (format!("{title}Id"), data.id.clone()),
        ]
        .into(),
        arn: entity.arn(cx.arn_scope),
        path: data.path.clone(),
        create_date: data.created_at.as_epoch_seconds(),
        assume_role_policy_document: data.trust_policy.as_deref().map(encoded),
        description: data.description.clone(),
        max_session_duration: data.max_session_s,
        tags: shown_tags(&entity.tags),
    }
}

pub(super) fn response(cx: &Context<'_>, entity: &Record<Entity>) -> OneEntity {
    [(entity.kind().title(), shown(cx, entity))].into()
}
