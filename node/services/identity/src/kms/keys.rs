//! The KMS operations on keys.

use quorate_aws::exception::Exception;
use quorate_aws::paging::{Order, Paging};
use quorate_aws::policy::{Policy, PolicyKind};
use quorate_core::table::RowKey;
use quorate_resources::Empty;
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record, refuse_members};
use quorate_services_base::request::{Given as _, check_json, derived_uuid, error, validation};
use serde_json::json;

use super::decryption::DELETED_KEY;
use super::rows::{Key, arn_of, find, find_own};
use super::types::*;

const POLICY_NAME: &str = "default";
const MALFORMED: &str = "MalformedPolicyDocumentException";
const SYMMETRIC: &str = "SYMMETRIC_DEFAULT";

pub(super) fn new_key(cx: &Context<'_>, id: &str, request: &CreateKeyRequest) -> Record<Key> {
    let account = &cx.arn_scope.account;
    let statement = json!({"Sid": "Enable IAM User Permissions", "Effect": "Allow", "Principal": {"AWS": format!("arn:aws:iam::{account}:root")}, "Action": "kms:*", "Resource": "*"});
    let spec = request
        .key_spec
        .given()
        .or(request.customer_master_key_spec.given())
        .unwrap_or(SYMMETRIC);
    let default_policy =
        || json!({"Version": "2012-10-17", "Id": "key-default-1", "Statement": [statement]});
    Record::new(
        id,
        Key {
            account: account.clone(),
            key_id: id.to_owned(),
            arn: arn_of(cx, &format!("key/{id}")),
            creation_date: cx.now.as_epoch_seconds(),
            deletion_date: None,
            description: request.description.or_empty().to_owned(),
            enabled: true,
            key_state: "Enabled".to_owned(),
            key_manager: "CUSTOMER".to_owned(),
            key_spec: spec.to_owned(),
            // This older member cannot represent the newer key specs.
            customer_master_key_spec: (!spec.starts_with("ML_") && !spec.contains("EDWARDS"))
                .then(|| spec.to_owned()),
            key_usage: request
                .key_usage
                .given()
                .unwrap_or("ENCRYPT_DECRYPT")
                .to_owned(),
            multi_region_configuration: None,
            multi_region: request.multi_region == Some(true),
            origin: "AWS_KMS".to_owned(),
            policy: request
                .policy
                .clone()
                .unwrap_or_else(|| default_policy().to_string()),
            rotation_days: None,
            grants: Vec::new(),
        },
    )
}

pub(super) fn create(
    cx: &Context<'_>,
    request: CreateKeyRequest,
    changes: &mut Changes,
) -> Result<CreateKeyResponse, Exception> {
    let _no_policy_locks_anyone_out = request.bypass_policy_lockout_safety_check;
    let mut key = new_key(cx, &derived_uuid(cx.request), &request);
    refuse_members(&[(
        "An Origin other than AWS_KMS",
        request
            .origin
            .is_some_and(|origin| origin != key.data.origin),
    )])?;
    check_policy(&key.data.policy)?;
    let primary = serde_json::json!({"MultiRegionKeyType": "PRIMARY", "PrimaryKey": {"Arn": key.data.arn, "Region": cx.arn_scope.region}, "ReplicaKeys": []});
    key.data.multi_region_configuration = key.data.multi_region.then_some(primary);
    key.tag(
        request
            .tags
            .into_iter()
            .map(|tag| (tag.tag_key, tag.tag_value)),
    )?;
    changes.put(&key);
    Ok(CreateKeyResponse {
        key_metadata: Some(key.data),
    })
}

pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeKeyRequest,
) -> Result<CreateKeyResponse, Exception> {
    Ok(CreateKeyResponse {
        key_metadata: Some(find(cx, &request.key_id)?.data),
    })
}

pub(super) fn list(
    cx: &Context<'_>,
    _: ListKeysRequest,
    paging: &Paging,
) -> Result<ListKeysResponse, Exception> {
    let page =
        paging
            .clamped()
            .page(Order::Ascending, Record::<Key>::list(cx.state, ""), |key| {
                key.key.id.clone()
            })?;
    let keys = page.items.into_iter().map(|key| KeyListEntry {
        key_arn: Some(key.data.arn),
        key_id: Some(key.key.id),
    });
    Ok(ListKeysResponse {
        keys: keys.collect(),
        truncated: Some(page.next_token.is_some()),
        next_marker: page.next_token,
    })
}

fn change(
    cx: &Context<'_>,
    id: &str,
    changes: &mut Changes,
    edit: impl FnOnce(&mut Key),
) -> Result<Empty, Exception> {
    let mut key = find_own(cx, id)?;
    edit(&mut key.data);
    changes.put(&key);
    Ok(Empty {})
}

fn set_state(key: &mut Key, state: &str) {
    (key.enabled, key.key_state) = (state == "Enabled", state.to_owned());
}

pub(super) fn switch(
    cx: &Context<'_>,
    request: EnableKeyRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    change(cx, &request.key_id, changes, |key| {
        set_state(
            key,
            if cx.operation == "EnableKey" {
                "Enabled"
            } else {
                "Disabled"
            },
        );
    })
}

pub(super) fn set_description(
    cx: &Context<'_>,
    request: UpdateKeyDescriptionRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    change(cx, &request.key_id, changes, |key| {
        key.description = request.description;
    })
}

fn check_policy(text: &str) -> Result<(), Exception> {
    check_json(MALFORMED, "Policy", text)?;
    Policy::parse(text, PolicyKind::Resource)
        .map(drop)
        .map_err(|why| error(MALFORMED, why.to_string()))
}

fn check_policy_name(name: Option<&str>) -> Result<(), Exception> {
    name.filter(|name| *name != POLICY_NAME)
        .map_or(Ok(()), |name| {
            Err(error(
                "NotFoundException",
                format!("There is no policy {name}."),
            ))
        })
}

pub(super) fn policy(
    cx: &Context<'_>,
    request: GetKeyPolicyRequest,
) -> Result<GetKeyPolicyResponse, Exception> {
    check_policy_name(request.policy_name.given())?;
    Ok(GetKeyPolicyResponse {
        policy: Some(find(cx, &request.key_id)?.data.policy),
        policy_name: Some(POLICY_NAME.to_owned()),
    })
}

pub(super) fn set_policy(
    cx: &Context<'_>,
    request: PutKeyPolicyRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let _no_policy_locks_anyone_out = request.bypass_policy_lockout_safety_check;
    check_policy_name(request.policy_name.given())?;
    check_policy(&request.policy)?;
    change(cx, &request.key_id, changes, |key| {
        key.policy = request.policy;
    })
}

pub(super) fn set_rotation(
    cx: &Context<'_>,
    request: EnableKeyRotationRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let days = (cx.operation == "EnableKeyRotation")
        .then_some(request.rotation_period_in_days.unwrap_or(365));
    change(cx, &request.key_id, changes, |key| key.rotation_days = days)
}

pub(super) fn rotation(
    cx: &Context<'_>,
    request: GetKeyRotationStatusRequest,
) -> Result<GetKeyRotationStatusResponse, Exception> {
    let key = find(cx, &request.key_id)?.data;
    Ok(GetKeyRotationStatusResponse {
        key_id: key.arn,
        key_rotation_enabled: key.rotation_days.is_some(),
        rotation_period_in_days: key.rotation_days,
    })
}

pub(super) fn schedule_deletion(
    cx: &Context<'_>,
    request: ScheduleKeyDeletionRequest,
    changes: &mut Changes,
) -> Result<ScheduleKeyDeletionResponse, Exception> {
    let (mut key, days) = (
        find_own(cx, &request.key_id)?,
        request.pending_window_in_days.unwrap_or(30),
    );
    if !(7..=30).contains(&days) {
        return Err(validation("PendingWindowInDays must be between 7 and 30."));
    }
    key.expires_at = Some(cx.now.plus_ms(days.unsigned_abs() * 86_400_000));
    key.data.deletion_date = key.expires_at.map(|at| at.as_epoch_seconds());
    set_state(&mut key.data, "PendingDeletion");
    changes.touch(RowKey::new(DELETED_KEY, key.id()));
    changes.put(&key);
    Ok(ScheduleKeyDeletionResponse {
        deletion_date: key.data.deletion_date,
        key_id: Some(key.data.arn),
        key_state: Some(key.data.key_state),
        pending_window_in_days: Some(days),
    })
}

pub(super) fn cancel_deletion(
    cx: &Context<'_>,
    request: CancelKeyDeletionRequest,
    changes: &mut Changes,
) -> Result<CancelKeyDeletionResponse, Exception> {
    let mut key = find(cx, &request.key_id)?;
    if key.expires_at.take().is_none() {
        return Err(error(
            "KMSInvalidStateException",
            format!("{} is not pending deletion.", key.data.arn),
        ));
    }
    key.data.deletion_date = None;
    changes.delete_key(RowKey::new(DELETED_KEY, key.id()));
    set_state(&mut key.data, "Disabled");
    changes.put(&key);
    Ok(CancelKeyDeletionResponse {
        key_id: Some(key.data.arn),
    })
}
