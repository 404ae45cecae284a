//! Writing, reading, labelling, tagging and deleting parameters.

use std::collections::BTreeMap;

use quorate_aws::exception::Exception;
use quorate_core::table::RowKey;
use quorate_core::{ArnScope, State};
use quorate_services_base::context::Context;
use quorate_services_base::keychain::Keychain;
use quorate_services_base::records::{Changes, Encrypted, Record, refuse_members};
use regex::RegexBuilder;
use serde_json::{Map, Value};

use super::rows::ParameterRecord as _;
use super::rows::{Details, SECURE, StoredParameter, StoredVersion, error, id_of, invalid};
use super::types::*;
use crate::kms::decryption::{Store, pinned_key};

/// Parameter Store's limit on the versions of a parameter. Beyond it, the oldest version is deleted.
pub(super) const VERSIONS_MAX: i64 = 100;
/// Parameter Store's limit on the number of bytes of a value in the standard tier, and in the advanced tier.
const STANDARD_MAX_BYTES: usize = 4096;
const ADVANCED_MAX_BYTES: usize = 8192;
/// Parameter Store's limit on the number of levels of a name, and labels of one version.
const LEVELS_MAX: usize = 15;
const LABELS_MAX: usize = 10;
/// Parameter Store's limit on the length of a name.
const NAME_MAX: usize = 1011;
/// Bounds the memory and time that a caller's `AllowedPattern` can take.
const PATTERN_MAX_BYTES: usize = 1 << 20;

type Stored = Record<StoredParameter>;

pub(super) fn put(
    cx: &Context<'_>,
    request: PutParameterRequest,
    changes: &mut Changes,
) -> Result<PutParameterResult, Exception> {
    let has_policies = request
        .policies
        .as_deref()
        .is_some_and(|text| !matches!(text, "[]" | "[{}]"));
    refuse_members(&[("Policies", has_policies)])?;
    let name = request.name.trim();
    check_name(name)?;
    let data_type = request.data_type.as_deref().unwrap_or_default();
    if !matches!(
        data_type,
        "" | "text" | "aws:ec2:image" | "aws:ssm:integration"
    ) {
        return Err(invalid(
            "DataType must be text, aws:ec2:image or aws:ssm:integration.",
        ));
    }
    let overwrites = request.overwrite == Some(true);
    if overwrites && !request.tags.is_empty() {
        return Err(invalid(
            "Invalid request: tags and overwrite can't be used together. To update tags for an existing parameter, please use AddTagsToResource or RemoveTagsFromResource.",
        ));
    }
    let mut parameter = match Stored::get(cx.state, id_of(name)) {
        Some(known) if overwrites => known,
        Some(_) => {
            return Err(error(
                "ParameterAlreadyExists",
                "The parameter already exists. To overwrite this value, set the overwrite option in the request to true.",
            ));
        }
        None => {
            let data = StoredParameter {
                name: name.to_owned(),
                version: 0,
                labels: BTreeMap::new(),
                details: Details::default(),
            };
            Stored::new(id_of(name), data)
        }
    };
    let details = details(cx, &request, &parameter.data.details)?;
    parameter.tag(request.tags.into_iter().map(|tag| (tag.key, tag.value)))?;
    let version = parameter.data.version + 1;
    let oldest = version - VERSIONS_MAX;
    if !parameter.labels_of(oldest).is_empty() {
        let text = format!(
            "A parameter keeps {VERSIONS_MAX} versions, and the oldest, {oldest}, has a label. Move the label to another version, and try again."
        );
        return Err(error("ParameterMaxVersionLimitExceeded", text));
    }
    if oldest > 0 {
        changes.delete_part(&parameter, &oldest.to_string());
    }
    let part = version.to_string();
    let value = Encrypted::new(cx.keychain, &parameter.key.part(&part), &request.value);
    changes.put_part(
        &parameter,
        &part,
        &StoredVersion {
            details: details.clone(),
            value,
        },
    );
    let tier = Some(details.tier.clone());
    (parameter.data.version, parameter.data.details) = (version, details);
    changes.put(&parameter);
    Ok(PutParameterResult {
        tier,
        version: Some(version),
    })
}

fn check_name(name: &str) -> Result<(), Exception> {
    let id = id_of(name);
    let is_level = |level: &str| {
        !level.is_empty()
            && level
                .bytes()
                .all(|b| b.is_ascii_alphanumeric() || b"_.-".contains(&b))
    };
    if !id.split('/').all(is_level) {
        return Err(invalid(
            "Parameter name: can contain only letters, numbers and the symbols . - _ between slashes.",
        ));
    }
    if name.len() > NAME_MAX {
        return Err(invalid(format!(
            "A parameter name can have at most {NAME_MAX} characters."
        )));
    }
    if id == name && name.contains('/') {
        return Err(invalid("Parameter name must be a fully qualified name."));
    }
    if ["aws", "ssm"]
        .iter()
        .any(|reserved| id.to_ascii_lowercase().starts_with(reserved))
    {
        return Err(invalid(
            "Parameter name: can't be prefixed with \"aws\" or \"ssm\" (case-insensitive).",
        ));
    }
    if id.split('/').count() > LEVELS_MAX {
        return Err(error(
            "HierarchyLevelLimitExceededException",
            format!("A parameter name can have at most {LEVELS_MAX} levels."),
        ));
    }
    Ok(())
}

/// The details of the new version. Members that the request omits are copied from the previous version.
fn details(
    cx: &Context<'_>,
    request: &PutParameterRequest,
    before: &Details,
) -> Result<Details, Exception> {
    let kept = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
    let kind = request.r#type.clone().or_else(|| kept(&before.kind));
    let kind =
        kind.ok_or_else(|| invalid("A parameter type is required when you create a parameter."))?;
    if request.key_id.is_some() && kind != SECURE {
        return Err(invalid(
            "KeyId is required for SecureString type parameter only.",
        ));
    }
    let (tier, bytes) = (request.tier.as_deref(), request.value.len());
    let is_advanced = before.tier == "Advanced"
        || tier == Some("Advanced")
        || tier == Some("Intelligent-Tiering") && bytes > STANDARD_MAX_BYTES;
    if is_advanced && tier == Some("Standard") {
        return Err(invalid(
            "This parameter uses the advanced-parameter tier. You can't downgrade a parameter to the standard-parameter tier.",
        ));
    }
    let (tier, most) = if is_advanced {
        ("Advanced", ADVANCED_MAX_BYTES)
    } else {
        ("Standard", STANDARD_MAX_BYTES)
    };
    if bytes == 0 {
        return Err(invalid(
            "1 validation error detected: Value '' at 'value' failed to satisfy constraint: Member must have length greater than or equal to 1.",
        ));
    }
    if bytes > most {
        return Err(invalid(format!(
            "{tier} tier parameters support a maximum parameter value of {most} characters."
        )));
    }
    let allowed_pattern = request
        .allowed_pattern
        .clone()
        .or_else(|| before.allowed_pattern.clone())
        .filter(|text| !text.is_empty());
    if let Some(pattern) = &allowed_pattern {
        check_pattern(pattern, &request.value)?;
    }
    let key_id = request.key_id.clone().or_else(|| before.key_id.clone());
    Ok(Details {
        tier: tier.to_owned(),
        data_type: request
            .data_type
            .as_ref()
            .and_then(kept)
            .or_else(|| kept(&before.data_type))
            .unwrap_or_else(|| "text".to_owned()),
        description: request
            .description
            .clone()
            .or_else(|| before.description.clone()),
        key_arn: pinned_key(
            cx,
            Store::Parameters,
            key_id.as_deref().filter(|_| kind == SECURE),
        )?,
        key_id: (kind == SECURE).then(|| key_id.unwrap_or_else(|| "alias/aws/ssm".to_owned())),
        kind,
        allowed_pattern,
        modified_at: cx.now,
        modified_by: cx.caller.arn.clone(),
    })
}

fn check_pattern(pattern: &str, value: &str) -> Result<(), Exception> {
    let regex = RegexBuilder::new(&format!("^(?:{pattern})$"))
        .size_limit(PATTERN_MAX_BYTES)
        .build();
    let regex = regex.map_err(|why| {
        error(
            "InvalidAllowedPatternException",
            format!("Invalid AllowedPattern: {why}"),
        )
    })?;
    if !regex.is_match(value) {
        return Err(error(
            "ParameterPatternMismatchException",
            format!("Parameter value failed to satisfy constraint: AllowedPattern: {pattern}"),
        ));
    }
    Ok(())
}

fn selected(cx: &Context<'_>, text: &str, decrypts: Option<bool>) -> Result<Parameter, Exception> {
    if let Some(found) = super::public::get(cx, text, decrypts)? {
        return Ok(found);
    }
    let (parameter, number, selector) = Stored::select(cx.state, cx.arn_scope, text)?;
    Ok(Parameter {
        selector: selector.map(|selector| format!(":{selector}")),
        ..parameter.shown(cx, number, decrypts)?
    })
}

pub(super) fn get(
    cx: &Context<'_>,
    request: GetParameterRequest,
) -> Result<GetParameterResult, Exception> {
    let parameter = Some(selected(cx, &request.name, request.with_decryption)?);
    Ok(GetParameterResult { parameter })
}

pub(super) fn get_many(
    cx: &Context<'_>,
    mut request: GetParametersRequest,
) -> Result<GetParametersResult, Exception> {
    let mut result = GetParametersResult::default();
    request.names.sort();
    request.names.dedup();
    for name in request.names {
        match selected(cx, &name, request.with_decryption) {
            Ok(parameter) => result.parameters.push(parameter),
            Err(error) if error.kind().name().ends_with("NotFound") => {
                result.invalid_parameters.push(name);
            }
            Err(error) => return Err(error),
        }
    }
    Ok(result)
}

/// The decrypted value for a task: a name or ARN, optionally with `:version` or `:label`.
pub(crate) fn resolve(
    state: &State,
    arn_scope: &ArnScope,
    keychain: &Keychain,
    reference: &str,
) -> Result<(String, quorate_core::Millis), Exception> {
    let (parameter, number, _) = Stored::select(state, arn_scope, reference)?;
    let (details, value) = parameter.value(state, keychain, number, true)?;
    Ok((value, details.modified_at))
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: DeleteParameterRequest,
    changes: &mut Changes,
) -> Result<DeleteParameterResult, Exception> {
    changes.delete(&Stored::find(cx.state, cx.arn_scope, &request.name)?);
    Ok(DeleteParameterResult {})
}

pub(super) fn delete_many(
    cx: &Context<'_>,
    request: DeleteParametersRequest,
    changes: &mut Changes,
) -> Result<DeleteParametersResult, Exception> {
    let mut result = DeleteParametersResult::default();
    for name in request.names {
        match Stored::find(cx.state, cx.arn_scope, &name) {
            Ok(parameter) => {
                changes.delete(&parameter);
                result.deleted_parameters.push(name);
            }
            Err(_) => result.invalid_parameters.push(name),
        }
    }
    Ok(result)
}

pub(super) fn label(
    cx: &Context<'_>,
    request: LabelParameterVersionRequest,
    changes: &mut Changes,
) -> Result<LabelParameterVersionResult, Exception> {
    let mut parameter = Stored::find(cx.state, cx.arn_scope, &request.name)?;
    let number = request.parameter_version.unwrap_or(parameter.data.version);
    parameter.version(cx.state, number)?;
    let is_valid = |label: &String| {
        let lower = label.to_ascii_lowercase();
        label
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || b"_.-".contains(&b))
            && !(lower.starts_with(|c: char| c.is_ascii_digit())
                || lower.starts_with("aws")
                || lower.starts_with("ssm"))
    };
    let (valid, invalid_labels): (Vec<String>, Vec<String>) =
        request.labels.into_iter().partition(is_valid);
    parameter
        .data
        .labels
        .extend(valid.into_iter().map(|label| (label, number)));
    if parameter.labels_of(number).len() > LABELS_MAX {
        return Err(error(
            "ParameterVersionLabelLimitExceeded",
            format!("A parameter version can have at most {LABELS_MAX} labels."),
        ));
    }
    changes.put(&parameter);
    Ok(LabelParameterVersionResult {
        invalid_labels,
        parameter_version: Some(number),
    })
}

pub(super) fn unlabel(
    cx: &Context<'_>,
    request: UnlabelParameterVersionRequest,
    changes: &mut Changes,
) -> Result<UnlabelParameterVersionResult, Exception> {
    let mut parameter = Stored::find(cx.state, cx.arn_scope, &request.name)?;
    parameter.version(cx.state, request.parameter_version)?;
    let present = parameter.labels_of(request.parameter_version);
    let (removed_labels, invalid_labels): (Vec<String>, Vec<String>) = request
        .labels
        .into_iter()
        .partition(|label| present.contains(label));
    parameter
        .data
        .labels
        .retain(|label, _| !removed_labels.contains(label));
    changes.put(&parameter);
    Ok(UnlabelParameterVersionResult {
        invalid_labels,
        removed_labels,
    })
}

pub(super) fn find_tagged(
    cx: &Context<'_>,
    request: &Map<String, Value>,
) -> Result<RowKey, Exception> {
    let [kind, id] = ["ResourceType", "ResourceId"].map(|member| {
        request
            .get(member)
            .and_then(Value::as_str)
            .unwrap_or_default()
    });
    if kind != "Parameter" {
        return Err(error(
            "InvalidResourceType",
            format!("Only parameters can be tagged here, not {kind}."),
        ));
    }
    Stored::find(cx.state, cx.arn_scope, id)
        .map(|parameter| parameter.key)
        .map_err(|missing| error("InvalidResourceId", missing.message()))
}
