//! Creating, describing, updating, deleting and restoring a secret.

use std::collections::BTreeMap;

use quorate_aws::exception::Exception;
use quorate_core::table::RowKey;
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record, refuse_members};
use serde_json::{Map, Value};

use super::rows::SecretRecord as _;
use super::rows::{CURRENT, Secret, already_exists, invalid_request};
use super::types::*;
use super::versions::{self, NewValue};
use crate::kms::decryption::{Store, pinned_key};

const DAY_MS: u64 = 86_400_000;
/// Secrets Manager's range for the recovery window of a deleted secret.
const RECOVERY_DAYS: std::ops::RangeInclusive<i64> = 7..=30;

pub(super) fn create(
    cx: &Context<'_>,
    request: CreateSecretRequest,
    changes: &mut Changes,
) -> Result<CreateSecretResponse, Exception> {
    refuse_members(&[
        (
            "CrossAccountPrimaryArn",
            request.cross_account_primary_arn.is_some(),
        ),
        ("Type", request.r#type.is_some()),
    ])?;
    let _concerns_only_replicas = request.force_overwrite_replica_secret;
    let (name, token) = (request.name, request.client_request_token);
    if !name
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"/_+=.@-!".contains(&byte))
    {
        return Err(Exception::invalid_parameter(
            "Invalid name. Must be a valid name containing alphanumeric characters, or any of the following: -/_+=.@!",
        ));
    }
    let mut secret = match Record::<Secret>::get(cx.state, &name) {
        Some(known) if known.data.deleted_at.is_some() => {
            return Err(invalid_request(
                "You can't create this secret because a secret with this name is already scheduled for deletion.",
            ));
        }
        Some(known) if token.is_some() && known.data.token == token => known,
        Some(_) => {
            return Err(already_exists(format!(
                "The operation failed because the secret {name} already exists."
            )));
        }
        None => {
            let kms_key_id = request.kms_key_id.filter(|id| !id.is_empty());
            let data = Secret {
                suffix: super::password::alphanumeric(6),
                description: request.description,
                kms_key_arn: pinned_key(cx, Store::SecretsManager, kms_key_id.as_deref())?,
                kms_key_id,
                created_at: cx.now,
                changed_at: cx.now,
                deleted_at: None,
                versions: Vec::new(),
                stages: BTreeMap::new(),
                token: token.clone(),
            };
            let mut secret = Record::new(&name, data);
            secret.add_tags(request.tags)?;
            secret
        }
    };
    let value = NewValue::of(request.secret_string, request.secret_binary)?;
    let version = value.map(|value| {
        versions::add(
            cx,
            &mut secret,
            (token, &value),
            &[CURRENT.to_owned()],
            changes,
        )
    });
    let version_id = version.transpose()?;
    changes.put(&secret);
    Ok(CreateSecretResponse {
        arn: secret.arn(cx.arn_scope),
        name: secret.name(),
        version_id,
        ..Default::default()
    })
}

pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeSecretRequest,
) -> Result<DescribeSecretResponse, Exception> {
    let secret = Record::find(cx.state, cx.arn_scope, &request.secret_id)?;
    Ok(DescribeSecretResponse {
        arn: secret.arn(cx.arn_scope),
        name: secret.name(),
        tags: secret.shown_tags(),
        version_ids_to_stages: secret.data.stages_by_version(),
        created_date: Some(secret.data.created_at.as_epoch_seconds()),
        last_changed_date: Some(secret.data.changed_at.as_epoch_seconds()),
        deleted_date: secret.data.deleted_at.map(|at| at.as_epoch_seconds()),
        description: secret.data.description,
        kms_key_id: secret.data.kms_key_id,
        ..Default::default()
    })
}

/// Handles GetResourcePolicy. Secrets never have a resource policy here.
pub(super) fn resource_policy(
    cx: &Context<'_>,
    request: GetResourcePolicyRequest,
) -> Result<GetResourcePolicyResponse, Exception> {
    let secret = Record::find(cx.state, cx.arn_scope, &request.secret_id)?;
    Ok(GetResourcePolicyResponse {
        arn: secret.arn(cx.arn_scope),
        name: secret.name(),
        ..Default::default()
    })
}

pub(super) fn update(
    cx: &Context<'_>,
    request: UpdateSecretRequest,
    changes: &mut Changes,
) -> Result<UpdateSecretResponse, Exception> {
    refuse_members(&[("Type", request.r#type.is_some())])?;
    let mut secret = Record::find_active(cx.state, cx.arn_scope, &request.secret_id)?;
    if let Some(key) = request
        .kms_key_id
        .filter(|key| Some(key) != secret.data.kms_key_id.as_ref())
    {
        // A caller must not get to read the old values by moving them to another key.
        if let Some(Err(why)) = super::rows::protected(&secret, cx.arn_scope).map(|it| it.check(cx))
        {
            if request.secret_string.is_none() && request.secret_binary.is_none() {
                return Err(why);
            }
            secret.data.stages.clear();
            for version in std::mem::take(&mut secret.data.versions) {
                changes.delete_part(&secret, &version.id);
            }
        }
        secret.data.kms_key_id = Some(key).filter(|id| !id.is_empty());
        secret.data.kms_key_arn =
            pinned_key(cx, Store::SecretsManager, secret.data.kms_key_id.as_deref())?;
    }
    let data = &mut secret.data;
    data.description = request.description.or(data.description.take());
    data.changed_at = cx.now;
    let value = NewValue::of(request.secret_string, request.secret_binary)?;
    let token = request.client_request_token;
    let version = value.map(|value| {
        versions::add(
            cx,
            &mut secret,
            (token, &value),
            &[CURRENT.to_owned()],
            changes,
        )
    });
    let version_id = version.transpose()?;
    changes.put(&secret);
    Ok(UpdateSecretResponse {
        arn: secret.arn(cx.arn_scope),
        name: secret.name(),
        version_id,
    })
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: DeleteSecretRequest,
    changes: &mut Changes,
) -> Result<DeleteSecretResponse, Exception> {
    let is_forced = request.force_delete_without_recovery == Some(true);
    if is_forced && request.recovery_window_in_days.is_some() {
        return Err(Exception::invalid_parameter(
            "You can't use ForceDeleteWithoutRecovery in conjunction with RecoveryWindowInDays.",
        ));
    }
    let days = request
        .recovery_window_in_days
        .unwrap_or(*RECOVERY_DAYS.end());
    if !RECOVERY_DAYS.contains(&days) {
        return Err(Exception::invalid_parameter(
            "The RecoveryWindowInDays value must be between 7 and 30 days (inclusive).",
        ));
    }
    let mut secret = match Record::find(cx.state, cx.arn_scope, &request.secret_id) {
        // As at AWS, a forced deletion is idempotent.
        Err(_) if is_forced => {
            return Ok(DeleteSecretResponse {
                arn: None,
                name: None,
                deletion_date: Some(cx.now.as_epoch_seconds()),
            });
        }
        found => found?,
    };
    let at = if is_forced {
        changes.delete(&secret);
        cx.now
    } else {
        secret.data.deleted_at.get_or_insert(cx.now);
        let at = *secret
            .expires_at
            .get_or_insert(cx.now.plus_ms(days.unsigned_abs() * DAY_MS));
        changes.put(&secret);
        at
    };
    Ok(DeleteSecretResponse {
        arn: secret.arn(cx.arn_scope),
        name: secret.name(),
        deletion_date: Some(at.as_epoch_seconds()),
    })
}

pub(super) fn restore(
    cx: &Context<'_>,
    request: RestoreSecretRequest,
    changes: &mut Changes,
) -> Result<RestoreSecretResponse, Exception> {
    let mut secret = Record::find(cx.state, cx.arn_scope, &request.secret_id)?;
    (secret.data.deleted_at, secret.expires_at) = (None, None);
    changes.put(&secret);
    Ok(RestoreSecretResponse {
        arn: secret.arn(cx.arn_scope),
        name: secret.name(),
    })
}

pub(super) fn find_tagged(
    cx: &Context<'_>,
    request: &Map<String, Value>,
) -> Result<RowKey, Exception> {
    let id = request
        .get("SecretId")
        .and_then(Value::as_str)
        .unwrap_or_default();
    Ok(Record::find_active(cx.state, cx.arn_scope, id)?.key)
}
