//! Instance profiles. They are only stored: no machine gets a role's credentials.

use quorate_aws::arn;
use quorate_aws::exception::Exception;
use quorate_aws::paging::Paging;
use quorate_resources::Empty;
use quorate_services_base::context::Context;
use quorate_services_base::identity::rows::no_such_entity;
use quorate_services_base::identity::user_id;
use quorate_services_base::records::{Changes, Record, Resource};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::request::{
    IamTag, Request, already_exists, check_quota, delete_conflict, page, shown_tags, tag_page,
};

/// An instance profile. The row's id is its name in lower case, and the row refers to its role.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct InstanceProfile {
    instance_profile_name: String,
    instance_profile_id: String,
    pub(super) arn: String,
    path: String,
    create_date: f64,
}

impl Resource for InstanceProfile {
    const KIND: &'static str = "iam:instance-profile";
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ShownProfile {
    #[serde(flatten)]
    profile: InstanceProfile,
    roles: Vec<super::entities::ShownEntity>,
    tags: Option<Vec<IamTag>>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ProfileResponse {
    instance_profile: ShownProfile,
}

pub(super) fn find(cx: &Context<'_>, name: &str) -> Result<Record<InstanceProfile>, Exception> {
    Record::get(cx.state, &name.to_ascii_lowercase())
        .ok_or_else(|| no_such_entity(format!("Instance Profile {name} cannot be found.")))
}

fn shown(cx: &Context<'_>, profile: &Record<InstanceProfile>) -> ShownProfile {
    let roles = profile
        .references
        .iter()
        .filter_map(|key| Record::at(cx.state, key));
    ShownProfile {
        profile: profile.data.clone(),
        roles: roles
            .map(|role| super::entities::shown(cx, &role))
            .collect(),
        tags: shown_tags(&profile.tags),
    }
}

pub(super) fn create(
    cx: &Context<'_>,
    request: Request,
    changes: &mut Changes,
) -> Result<ProfileResponse, Exception> {
    let (name, path) = (
        &request.instance_profile_name,
        request.path.as_deref().unwrap_or("/"),
    );
    if find(cx, name).is_ok() {
        return Err(already_exists(format!(
            "Instance Profile {name} already exists."
        )));
    }
    let mut profile = Record::new(
        &name.to_ascii_lowercase(),
        InstanceProfile {
            instance_profile_name: name.clone(),
            instance_profile_id: user_id(&cx.request.to_string()).replacen("AIDA", "AIPA", 1),
            arn: arn::global(
                cx.arn_scope,
                "iam",
                &format!("instance-profile{path}{name}"),
            ),
            path: path.to_owned(),
            create_date: cx.now.as_epoch_seconds(),
        },
    );
    request.retag(&mut profile)?;
    changes.put(&profile);
    Ok(ProfileResponse {
        instance_profile: shown(cx, &profile),
    })
}

pub(super) fn get(cx: &Context<'_>, request: Request) -> Result<ProfileResponse, Exception> {
    Ok(ProfileResponse {
        instance_profile: shown(cx, &find(cx, &request.instance_profile_name)?),
    })
}

/// Lists all instance profiles, or the profiles of one role.
pub(super) fn list(
    cx: &Context<'_>,
    request: Request,
    paging: &Paging,
) -> Result<Value, Exception> {
    let role = request
        .role_name
        .as_ref()
        .map(|_| request.entity(cx))
        .transpose()?;
    let found = Record::<InstanceProfile>::list(cx.state, "").filter(|it| {
        it.data.path.starts_with(&request.path_prefix)
            && role
                .as_ref()
                .is_none_or(|role| it.references.contains(&role.key))
    });
    page(
        paging,
        "InstanceProfiles",
        found,
        |it| it.key.id.clone(),
        |it| shown(cx, &it),
    )
}

/// Changes the role or the tags.
pub(super) fn update(
    cx: &Context<'_>,
    request: Request,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let mut profile = find(cx, &request.instance_profile_name)?;
    request.retag(&mut profile)?;
    if cx.operation == "AddRoleToInstanceProfile" {
        profile.references.push(request.entity(cx)?.key);
    } else if request.role_name.is_some()
        && profile.references.pop() != Some(request.entity(cx)?.key)
    {
        return Err(no_such_entity(
            "The role is not in the instance profile.".to_owned(),
        ));
    }
    check_quota(
        "InstanceSessionsPerInstanceProfile",
        profile.references.len(),
        1,
    )?;
    changes.put(&profile);
    Ok(Empty {})
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: Request,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let profile = find(cx, &request.instance_profile_name)?;
    if !profile.references.is_empty() {
        return Err(delete_conflict(
            "Cannot delete entity, must remove roles from instance profile first.",
        ));
    }
    changes.delete(&profile);
    Ok(Empty {})
}

pub(super) fn list_tags(
    cx: &Context<'_>,
    request: Request,
    paging: &Paging,
) -> Result<Value, Exception> {
    tag_page(paging, find(cx, &request.instance_profile_name)?.tags)
}
