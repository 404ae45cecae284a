//! IAM's operations on access keys. They work on the same keys as `quorate key`.

use bytes::Bytes;
use quorate_aws::exception::Exception;
use quorate_aws::input::Input;
use quorate_aws::paging::Paging;
use quorate_core::state::{AccessKey, KeyStatus};
use quorate_services_base::context::{Context, Intent, Outcome, json_body};
use quorate_services_base::identity::rows::Entity;
use quorate_services_base::identity::rows::no_such_entity;
use quorate_services_base::records::Record;
use serde::Serialize;
use serde_json::Value;

use super::request::{Request, page};
use crate::{access_keys, key_times};

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ShownKey {
    user_name: String,
    access_key_id: String,
    status: &'static str,
    create_date: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    secret_access_key: Option<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct CreatedKey {
    access_key: ShownKey,
}

pub(super) fn create(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let user = input.read::<Request>()?.entity(cx)?;
    Ok(access_keys::creation(cx, user.data.name))
}

pub(super) fn created(cx: &Context<'_>, outcome: &Outcome) -> Result<Bytes, Exception> {
    let (key, secret) = access_keys::with_secret(cx, outcome)?;
    let mut key = shown(cx, key);
    key.secret_access_key = Some(secret);
    Ok(json_body(&CreatedKey { access_key: key }))
}

pub(super) fn list(
    cx: &Context<'_>,
    request: Request,
    paging: &Paging,
) -> Result<Value, Exception> {
    page(
        paging,
        "AccessKeyMetadata",
        of_user(cx, &request.entity(cx)?),
        |key| key.id.clone(),
        |key| shown(cx, key),
    )
}

pub(super) fn update(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let request = of_own_key(cx, input)?;
    access_keys::status_change(cx, request.access_key_id, &request.status)
}

pub(super) fn delete(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    Ok(access_keys::deletion(
        cx,
        of_own_key(cx, input)?.access_key_id,
    ))
}

pub(super) fn changed(_: &Context<'_>, _: &Outcome) -> Result<Bytes, Exception> {
    Ok(Bytes::from_static(b"{}"))
}

/// The call was authorized for the user, so the key has to be that user's.
fn of_own_key(cx: &Context<'_>, input: Input) -> Result<Request, Exception> {
    let request: Request = input.read()?;
    if !of_user(cx, &request.entity(cx)?).any(|key| key.id == request.access_key_id) {
        return Err(no_such_entity(format!(
            "The Access Key with id {} cannot be found.",
            request.access_key_id
        )));
    }
    Ok(request)
}

pub(super) fn of_user<'a>(
    cx: &Context<'a>,
    user: &'a Record<Entity>,
) -> impl Iterator<Item = &'a AccessKey> + use<'a> {
    cx.state
        .access_keys()
        .filter(|key| key.user.eq_ignore_ascii_case(user.id()))
}

fn shown(cx: &Context<'_>, key: &AccessKey) -> ShownKey {
    let status = match key_times::is_expired(cx.state, &key.id, cx.now) {
        true => KeyStatus::Inactive,
        false => key.status,
    };
    ShownKey {
        user_name: key.user.clone(),
        access_key_id: key.id.clone(),
        status: status.as_str(),
        create_date: key.created_at.as_epoch_seconds(),
        secret_access_key: None,
    }
}
