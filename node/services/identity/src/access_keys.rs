//! Quorate's own operations on access keys, named as in IAM: CreateAccessKey, ListAccessKeys, UpdateAccessKey and DeleteAccessKey.
//!
//! If a key's user does not exist in IAM, the key has administrator rights. The secret is returned only once, when the key is created.

use bytes::Bytes;
use quorate_aws::exception::{Exception, Kind};
use quorate_aws::input::Input;
use quorate_core::command::{AccessKeyDeletion, AccessKeyRejection, AccessKeyUpdate, NewAccessKey};
use quorate_core::state::{AccessKey, KeyStatus};
use quorate_core::{Command, Millis, Reply};
use quorate_operations::admin;
use quorate_operations::admin::AccessKeyRequest;
use quorate_services_base::context::json_body;
use quorate_services_base::context::{Context, Intent, Outcome};
use quorate_services_base::entropy;
use quorate_services_base::identity::rows::{ADMINISTRATOR, EntityKind};
pub use quorate_services_base::identity::user_id;
use quorate_services_base::identity::{ID_ALPHABET, is_iam_name};

use crate::key_times;

/// IAM's limit on the length of a user name.
const USER_MAX: usize = 64;
const ID_PREFIX: &str = "AKIA";
const ID_LETTERS: usize = 16;
/// The length of a secret, as in IAM.
const SECRET_LETTERS: usize = 40;

/// Base64 (RFC 4648), in which IAM's secrets are written.
const OF_SECRETS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

/// Generates a random key id and secret.
pub fn fresh() -> (String, String) {
    let id = letters::<32, ID_LETTERS>(ID_ALPHABET);
    let secret = letters::<64, SECRET_LETTERS>(OF_SECRETS);
    (format!("{ID_PREFIX}{id}"), secret)
}

/// Random characters from `alphabet`, whose length must divide 256.
fn letters<const KINDS: usize, const COUNT: usize>(alphabet: &[u8; KINDS]) -> String {
    let drawn = entropy::bytes::<COUNT>().into_iter();
    drawn
        .map(|byte| char::from(alphabet[usize::from(byte) % KINDS]))
        .collect()
}

/// CreateAccessKey `{"userName": ...}`: creates a key, and implicitly its user. A user can have at most two keys.
pub fn create(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let asked: AccessKeyRequest = input.read()?;
    let user = asked.user_name.unwrap_or_default();
    check_user(&user)?;
    if asked.requires_user
        && !has_row(cx, &user)
        && cx
            .state
            .access_keys()
            .all(|key| key.user != user || key.is_limited)
    {
        return Err(Exception::new(
            Kind::ResourceNotFound,
            format!(
                "The user {user} does not exist. To create the user, choose the rights with --admin, --deployer, --read-only or --cluster."
            ),
        ));
    }
    let stored = EntityKind::User.get(cx.state, &user);
    if asked.requires_administrator
        && stored.is_some_and(|it| {
            !it.data
                .attached
                .iter()
                .any(|policy| policy == ADMINISTRATOR)
        })
    {
        return Err(Exception::invalid_parameter(format!(
            "The user {user} exists, and is not an administrator. Choose another name. To add a key with the user's current rights, omit --admin."
        )));
    }
    Ok(creation(cx, user))
}

fn has_row(cx: &Context<'_>, user: &str) -> bool {
    cx.state.table().get(&EntityKind::User.key(user)).is_some()
}

pub fn creation(cx: &Context<'_>, user: String) -> Intent {
    let (id, secret) = fresh();
    let secret = cx.keychain.seal(&id, &secret, entropy::bytes());
    Intent::Change(Command::CreateAccessKey(NewAccessKey {
        id,
        is_limited: has_row(cx, &user),
        user,
        secret,
        by: cx.caller.arn.clone(),
        is_first: false,
    }))
}

/// Renders the key with its secret. A retry with the same request id gets the same key.
pub fn created(cx: &Context<'_>, outcome: &Outcome) -> Result<Bytes, Exception> {
    let (key, secret) = with_secret(cx, outcome)?;
    Ok(json_body(&admin::OneAccessKey {
        access_key: admin::AccessKey {
            secret_access_key: Some(secret),
            ..shown(key)
        },
    }))
}

pub fn with_secret<'a>(
    cx: &Context<'_>,
    outcome: &'a Outcome,
) -> Result<(&'a AccessKey, String), Exception> {
    let key = of(outcome)?;
    let secret = cx.keychain.open(&key.id, &key.secret);
    let secret = secret.map_err(|error| {
        Exception::server(format!(
            "The secret of {} is {error}: this node's key file is not the deployment's. The key exists; delete it, and create a new key through another node.",
            key.id
        ))
    })?;
    Ok((key, secret))
}

/// ListAccessKeys: lists all keys, or one user's keys with `{"userName": ...}`. Keys in the nodes' settings are not listed.
pub fn list(cx: &Context<'_>, input: Input) -> Result<Bytes, Exception> {
    let asked: AccessKeyRequest = input.read()?;
    let wanted = |key: &&AccessKey| {
        asked
            .user_name
            .as_ref()
            .is_none_or(|user| *user == key.user)
    };
    let keys = cx.state.access_keys().filter(wanted);
    Ok(json_body(&admin::AccessKeyList {
        access_keys: keys.map(|key| shown_with_times(cx, key)).collect(),
    }))
}

pub(crate) fn shown_with_times(cx: &Context<'_>, key: &AccessKey) -> admin::AccessKey {
    let mut shown = shown(key);
    shown.expiry_date = key_times::expires_at(cx.state, &key.id).map(Millis::as_epoch_seconds);
    shown.last_used_date = key_times::last_used_at(cx.state, &key.id).map(Millis::as_epoch_seconds);
    if key_times::is_expired(cx.state, &key.id, cx.now) {
        shown.status = "Expired".to_owned();
    }
    shown
}

/// UpdateAccessKey `{"accessKeyId": ..., "status": "Active" | "Inactive"}`.
pub fn update(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let asked: AccessKeyRequest = input.read()?;
    status_change(cx, asked.access_key_id, &asked.status)
}

pub fn status_change(cx: &Context<'_>, id: String, wanted: &str) -> Result<Intent, Exception> {
    let status = [KeyStatus::Active, KeyStatus::Inactive]
        .into_iter()
        .find(|status| status.as_str() == wanted)
        .ok_or_else(|| Exception::invalid_parameter("status must be Active or Inactive."))?;
    if status == KeyStatus::Active {
        key_times::check_not_expired(cx, &id)?;
    }
    Ok(Intent::Change(Command::UpdateAccessKey(AccessKeyUpdate {
        id,
        status,
        by: cx.caller.arn.clone(),
        keeps_one: !cx.keychain.has_keys_in_settings(),
    })))
}

/// DeleteAccessKey `{"accessKeyId": ...}`.
pub fn delete(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let asked: AccessKeyRequest = input.read()?;
    Ok(deletion(cx, asked.access_key_id))
}

pub fn deletion(cx: &Context<'_>, id: String) -> Intent {
    Intent::Change(Command::DeleteAccessKey(AccessKeyDeletion {
        id,
        keeps_one: !cx.keychain.has_keys_in_settings(),
    }))
}

/// Renders the key that was updated or deleted.
pub fn changed(cx: &Context<'_>, outcome: &Outcome) -> Result<Bytes, Exception> {
    let access_key = shown_with_times(cx, of(outcome)?);
    Ok(json_body(&admin::OneAccessKey { access_key }))
}

fn of(outcome: &Outcome) -> Result<&AccessKey, Exception> {
    match &outcome.reply {
        Reply::AccessKey(key) => Ok(key),
        _ => Err(outcome.unexpected_reply()),
    }
}

fn shown(key: &AccessKey) -> admin::AccessKey {
    let seconds = |at: Millis| at.0 as f64 / 1000.0;
    let changed = key.changed.as_ref();
    admin::AccessKey {
        access_key_id: key.id.clone(),
        user_name: key.user.clone(),
        status: key.status.as_str().to_owned(),
        create_date: seconds(key.created_at),
        created_by: key.created_by.clone(),
        changed_date: changed.map(|(at, _)| seconds(*at)),
        changed_by: changed.map(|(_, by)| by.clone()),
        secret_access_key: None,
        expiry_date: None,
        last_used_date: None,
    }
}

fn check_user(user: &str) -> Result<(), Exception> {
    if !is_iam_name(user, 1..=USER_MAX) {
        return Err(Exception::invalid_parameter(format!(
            "userName must have 1 to {USER_MAX} letters, digits and characters of +=,.@_-"
        )));
    }
    Ok(())
}

/// Converts the state machine's rejection into an API error.
pub fn refused(rejection: &AccessKeyRejection) -> Exception {
    let kind = match rejection {
        AccessKeyRejection::NotFound(_) => Kind::ResourceNotFound,
        AccessKeyRejection::TooMany(_) => Kind::LimitExceeded,
        AccessKeyRejection::Last(_) => Kind::ResourceInUse,
        AccessKeyRejection::Exists(_)
        | AccessKeyRejection::NotFirst
        | AccessKeyRejection::OtherKeyFile { .. } => Kind::Server,
    };
    let advice = match rejection {
        AccessKeyRejection::TooMany(_) => "; delete one first",
        AccessKeyRejection::Last(_) => "; create another key first",
        AccessKeyRejection::OtherKeyFile { .. } => {
            ": the leader's key file is not the deployment's; copy the key file from another node"
        }
        _ => "",
    };
    Exception::new(kind, format!("{rejection}{advice}"))
}
