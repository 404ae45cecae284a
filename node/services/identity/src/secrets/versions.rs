//! The values of a secret: adding and reading versions, and moving staging labels.

use quorate_aws::exception::{Exception, Kind};
use quorate_core::{ArnScope, State};
use quorate_services_base::context::Context;
use quorate_services_base::keychain::Keychain;
use quorate_services_base::records::{Changes, Encrypted, Record, refuse_members};
use serde_json::Value;

use super::rows::SecretRecord as _;
use super::rows::{CURRENT, Secret, StoredValue, Version, already_exists, not_found};
use super::types::*;

/// Secrets Manager's limit on the versions of a secret. Beyond it, the oldest version without a label is deleted.
const VERSIONS_MAX: usize = 100;
/// Secrets Manager's limit on the number of staging labels of one secret.
const STAGES_MAX: usize = 20;
/// Secrets Manager's limit on the number of bytes of a value.
const VALUE_MAX_BYTES: usize = 65_536;

/// A value in plain text. `SecretBinary` stays base64.
#[derive(PartialEq)]
pub(super) struct NewValue {
    text: String,
    is_binary: bool,
}

impl NewValue {
    pub(super) fn of(
        string: Option<String>,
        binary: Option<String>,
    ) -> Result<Option<Self>, Exception> {
        match (string, binary) {
            (Some(_), Some(_)) => Err(Exception::invalid_parameter(
                "You can't specify both a binary secret value and a string secret value in the same secret.",
            )),
            (Some(text), None) if text.len() > VALUE_MAX_BYTES => Err(Exception::new(
                Kind::VALIDATION,
                format!("SecretString can have at most {VALUE_MAX_BYTES} bytes."),
            )),
            (Some(text), None) => Ok(Some(Self {
                text,
                is_binary: false,
            })),
            (None, binary) => Ok(binary.map(|text| Self {
                text,
                is_binary: true,
            })),
        }
    }
}

/// Adds a version and returns its id, which is the client's token. Repeating a token with the same value changes nothing.
pub(super) fn add(
    cx: &Context<'_>,
    secret: &mut Record<Secret>,
    (token, value): (Option<String>, &NewValue),
    stages: &[String],
    changes: &mut Changes,
) -> Result<String, Exception> {
    if let Some(protected) = super::rows::protected(secret, cx.arn_scope) {
        protected.check_enabled(cx.state, cx.arn_scope)?;
    }
    let id = token.unwrap_or_else(|| uuid::Uuid::from_u128(cx.request.as_u128()).to_string());
    if let Some(known) = read(cx.state, cx.keychain, secret, &id)? {
        let text = format!(
            "You can't modify an existing version, you can only create a new version. Version {id} has another value."
        );
        return if known == *value {
            Ok(id)
        } else {
            Err(already_exists(text))
        };
    }
    let stored = StoredValue {
        is_binary: value.is_binary,
        value: Encrypted::new(cx.keychain, &secret.key.part(&id), &value.text),
    };
    changes.put_part(secret, &id, &stored);
    let data = &mut secret.data;
    if data.versions.is_empty() {
        data.set_stage(CURRENT, &id);
    }
    stages.iter().for_each(|stage| data.set_stage(stage, &id));
    check_stage_count(data)?;
    data.changed_at = cx.now;
    data.versions.push(Version {
        id: id.clone(),
        created_at: cx.now,
    });
    let unlabelled = data
        .versions
        .iter()
        .position(|one| data.stages_of(&one.id).is_empty());
    if let Some(oldest) = unlabelled.filter(|_| data.versions.len() > VERSIONS_MAX) {
        let oldest = data.versions.remove(oldest);
        changes.delete_part(secret, &oldest.id);
    }
    Ok(id)
}

fn check_stage_count(secret: &Secret) -> Result<(), Exception> {
    if secret.stages.len() > STAGES_MAX {
        return Err(Exception::new(
            Kind::LimitExceeded,
            format!("A secret can have at most {STAGES_MAX} staging labels."),
        ));
    }
    Ok(())
}

fn read(
    state: &State,
    keychain: &Keychain,
    secret: &Record<Secret>,
    version: &str,
) -> Result<Option<NewValue>, Exception> {
    let Some(stored) = secret.part::<StoredValue>(state, version) else {
        return Ok(None);
    };
    let text = stored.value.decrypt(keychain, &secret.key.part(version))?;
    Ok(Some(NewValue {
        text,
        is_binary: stored.is_binary,
    }))
}

/// The version with this id and this label; AWSCURRENT if neither is given.
fn select<'a>(
    secret: &'a Secret,
    id: Option<&str>,
    stage: Option<&str>,
) -> Result<&'a Version, Exception> {
    let stage = stage.or(id.is_none().then_some(CURRENT));
    let matches = |version: &&Version| {
        id.is_none_or(|id| id == version.id)
            && stage.is_none_or(|stage| secret.stages.get(stage) == Some(&version.id))
    };
    secret.versions.iter().find(matches).ok_or_else(|| {
        let wanted = id.map_or_else(
            || format!("staging label: {}", stage.unwrap_or(CURRENT)),
            |id| format!("VersionId: {id}"),
        );
        not_found(format!(
            "Secrets Manager can't find the specified secret value for {wanted}"
        ))
    })
}

fn read_selected(
    state: &State,
    keychain: &Keychain,
    secret: &Record<Secret>,
    version: &Version,
) -> Result<NewValue, Exception> {
    read(state, keychain, secret, &version.id)?
        .ok_or_else(|| not_found("Secrets Manager can't find the specified secret value."))
}

pub(super) fn get(
    cx: &Context<'_>,
    request: GetSecretValueRequest,
) -> Result<GetSecretValueResponse, Exception> {
    let secret = Record::find_active(cx.state, cx.arn_scope, &request.secret_id)?;
    let version = select(
        &secret.data,
        request.version_id.as_deref(),
        request.version_stage.as_deref(),
    )?;
    super::rows::protected(&secret, cx.arn_scope).map_or(Ok(()), |it| it.check(cx))?;
    let NewValue { text, is_binary } = read_selected(cx.state, cx.keychain, &secret, version)?;
    let (secret_binary, secret_string) = if is_binary {
        (Some(text), None)
    } else {
        (None, Some(text))
    };
    Ok(GetSecretValueResponse {
        arn: secret.arn(cx.arn_scope),
        name: secret.name(),
        created_date: Some(version.created_at.as_epoch_seconds()),
        secret_binary,
        secret_string,
        version_id: Some(version.id.clone()),
        version_stages: secret.data.stages_of(&version.id),
    })
}

pub(super) fn put(
    cx: &Context<'_>,
    request: PutSecretValueRequest,
    changes: &mut Changes,
) -> Result<PutSecretValueResponse, Exception> {
    refuse_members(&[("RotationToken", request.rotation_token.is_some())])?;
    let mut secret = Record::find_active(cx.state, cx.arn_scope, &request.secret_id)?;
    let value = NewValue::of(request.secret_string, request.secret_binary)?;
    let value = value.ok_or_else(|| {
        Exception::invalid_parameter("You must provide either SecretString or SecretBinary.")
    })?;
    let mut stages = request.version_stages;
    if stages.is_empty() {
        stages.push(CURRENT.to_owned());
    }
    let id = add(
        cx,
        &mut secret,
        (request.client_request_token, &value),
        &stages,
        changes,
    )?;
    changes.put(&secret);
    Ok(PutSecretValueResponse {
        arn: secret.arn(cx.arn_scope),
        name: secret.name(),
        version_stages: secret.data.stages_of(&id),
        version_id: Some(id),
    })
}

pub(super) fn move_stage(
    cx: &Context<'_>,
    request: UpdateSecretVersionStageRequest,
    changes: &mut Changes,
) -> Result<UpdateSecretVersionStageResponse, Exception> {
    let mut secret = Record::find_active(cx.state, cx.arn_scope, &request.secret_id)?;
    let (stage, from, to) = (
        request.version_stage,
        request.remove_from_version_id,
        request.move_to_version_id,
    );
    let holder = secret.data.stages.get(&stage);
    if holder != from.as_ref() && (from.is_some() || holder != to.as_ref()) {
        return Err(Exception::invalid_parameter(match holder {
            Some(holder) => format!(
                "The staging label {stage} is currently attached to version {holder}, so you must explicitly reference that version in RemoveFromVersionId."
            ),
            None => format!("The staging label {stage} is not attached to any version."),
        }));
    }
    match to {
        Some(to) => {
            select(&secret.data, Some(&to), None)?;
            secret.data.set_stage(&stage, &to);
        }
        None if stage == CURRENT => {
            return Err(Exception::invalid_parameter(
                "You can only move staging label AWSCURRENT to a different secret version. It can't be completely removed.",
            ));
        }
        None => drop(secret.data.stages.remove(&stage)),
    }
    check_stage_count(&secret.data)?;
    secret.data.changed_at = cx.now;
    changes.put(&secret);
    Ok(UpdateSecretVersionStageResponse {
        arn: secret.arn(cx.arn_scope),
        name: secret.name(),
    })
}

/// Whether a secret has the name that `reference` starts with.
pub(crate) fn exists(state: &State, reference: &str) -> bool {
    Record::<Secret>::get(state, reference.split(':').next().unwrap_or_default()).is_some()
}

/// The name or ARN in a task's reference, and the fields after it.
pub(crate) fn split_reference(reference: &str) -> (&str, Vec<&str>) {
    let colons_of_id = if reference.starts_with("arn:") { 6 } else { 0 };
    match reference.match_indices(':').nth(colons_of_id) {
        Some((at, _)) => (&reference[..at], reference[at + 1..].split(':').collect()),
        None => (reference, Vec::new()),
    }
}

/// The value for a task: a name or ARN, then optionally `:json-key:version-stage:version-id`, each of which may be empty.
pub(crate) fn resolve(
    state: &State,
    arn_scope: &ArnScope,
    keychain: &Keychain,
    reference: &str,
) -> Result<(String, quorate_core::Millis), Exception> {
    let (id, options) = split_reference(reference);
    if options.len() > 3 {
        return Err(Exception::invalid_parameter(
            "Expected at most :json-key:version-stage:version-id after the secret.",
        ));
    }
    let option = |place: usize| options.get(place).copied().filter(|text| !text.is_empty());
    let secret = Record::find_active(state, arn_scope, id)?;
    let value = read_selected(
        state,
        keychain,
        &secret,
        select(&secret.data, option(2), option(1))?,
    )?;
    if value.is_binary {
        return Err(Exception::invalid_parameter(
            "Binary secrets cannot be given to tasks; store the value as SecretString.",
        ));
    }
    let Some(key) = option(0) else {
        return Ok((value.text, secret.data.changed_at));
    };
    // The parser's own error could quote the value.
    let object: Value = serde_json::from_str(&value.text).unwrap_or_default();
    match object.get(key) {
        Some(Value::String(text)) => Ok((text.clone(), secret.data.changed_at)),
        Some(other) => Ok((other.to_string(), secret.data.changed_at)),
        None => Err(not_found(format!(
            "The secret did not contain json key {key}"
        ))),
    }
}
