//! How parameters are stored and found. Each version is a part of its parameter's row, named after its number.
//! Values of every type are encrypted.

use std::collections::BTreeMap;

use quorate_aws::exception::{Exception, Kind};
use quorate_core::table::RowKey;
use quorate_core::{ArnScope, Millis, State};
use quorate_services_base::access::{Need, each_named};
use quorate_services_base::context::Context;
use quorate_services_base::keychain::Keychain;
use quorate_services_base::operation::Operation;
use quorate_services_base::records::{Encrypted, Record, Resource};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::types::Parameter;
use crate::kms::decryption::{Protected, Store};

pub(super) const SECURE: &str = "SecureString";

#[derive(Serialize, Deserialize)]
pub struct StoredParameter {
    /// The name as the caller wrote it. The row's id has no leading slash, because `a` and `/a` are the same parameter.
    pub(super) name: String,
    /// The number of the newest version.
    pub(super) version: i64,
    pub(super) labels: BTreeMap<String, i64>,
    /// The details of the newest version.
    pub(super) details: Details,
}

/// Everything about a version but its value.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Details {
    pub(super) kind: String,
    pub(super) tier: String,
    pub(super) data_type: String,
    pub(super) description: Option<String>,
    pub(super) key_id: Option<String>,
    /// See [`pinned_key`](crate::kms::decryption::pinned_key).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) key_arn: Option<String>,
    pub(super) allowed_pattern: Option<String>,
    pub(super) modified_at: Millis,
    pub(super) modified_by: String,
}

#[derive(Serialize, Deserialize)]
pub struct StoredVersion {
    pub(super) details: Details,
    pub(super) value: Encrypted,
}

impl Resource for StoredParameter {
    const KIND: &'static str = "ssm:parameter";
}

pub(super) fn id_of(name: &str) -> &str {
    name.strip_prefix('/').unwrap_or(name)
}

/// Methods of the stored row. They are in an extension trait, because `Record` belongs to another crate.
pub(super) trait ParameterRecord: Sized {
    /// The parameter with this name or ARN.
    fn find(state: &State, arn_scope: &ArnScope, name: &str) -> Result<Self, Exception>;
    /// The parameter and the version number of `NAME`, `NAME:VERSION` or `NAME:LABEL`, and that selector.
    fn select<'a>(
        state: &State,
        arn_scope: &ArnScope,
        text: &'a str,
    ) -> Result<(Self, i64, Option<&'a str>), Exception>;
    fn arn(&self, arn_scope: &ArnScope) -> String;
    fn version(&self, state: &State, number: i64) -> Result<StoredVersion, Exception>;
    /// A version's details and value. A SecureString is shown as ciphertext unless `decrypts`.
    fn value(
        &self,
        state: &State,
        keychain: &Keychain,
        number: i64,
        decrypts: bool,
    ) -> Result<(Details, String), Exception>;
    fn shown(
        &self,
        cx: &Context<'_>,
        number: i64,
        decrypts: Option<bool>,
    ) -> Result<Parameter, Exception>;
    fn labels_of(&self, number: i64) -> Vec<String>;
}

impl ParameterRecord for Record<StoredParameter> {
    fn find(state: &State, arn_scope: &ArnScope, name: &str) -> Result<Self, Exception> {
        let id = id_in(arn_scope, name);
        Self::get(state, id)
            .ok_or_else(|| error("ParameterNotFound", format!("Parameter {name} not found.")))
    }

    fn select<'a>(
        state: &State,
        arn_scope: &ArnScope,
        text: &'a str,
    ) -> Result<(Self, i64, Option<&'a str>), Exception> {
        let (name, selector) = split_selector(text);
        let found = Self::find(state, arn_scope, name)?;
        let number = match selector {
            None => Some(found.data.version),
            Some(selector) => selector
                .parse()
                .ok()
                .or_else(|| found.data.labels.get(selector).copied()),
        };
        let number = number.ok_or_else(|| version_not_found(name, selector.unwrap_or_default()))?;
        Ok((found, number, selector))
    }

    fn arn(&self, arn_scope: &ArnScope) -> String {
        arn_prefix(arn_scope) + self.id()
    }

    fn version(&self, state: &State, number: i64) -> Result<StoredVersion, Exception> {
        let part = number.to_string();
        self.part(state, &part)
            .ok_or_else(|| version_not_found(&self.data.name, &part))
    }

    fn value(
        &self,
        state: &State,
        keychain: &Keychain,
        number: i64,
        decrypts: bool,
    ) -> Result<(Details, String), Exception> {
        let StoredVersion { details, value } = self.version(state, number)?;
        if details.kind == SECURE && !decrypts {
            return Ok((details, value.ciphertext));
        }
        Ok((
            details,
            value.decrypt(keychain, &self.key.part(&number.to_string()))?,
        ))
    }

    fn shown(
        &self,
        cx: &Context<'_>,
        number: i64,
        decrypts: Option<bool>,
    ) -> Result<Parameter, Exception> {
        let (details, value) = read(cx, self, number, decrypts)?;
        Ok(Parameter {
            arn: Some(self.arn(cx.arn_scope)),
            data_type: Some(details.data_type),
            last_modified_date: Some(details.modified_at.as_epoch_seconds()),
            name: Some(self.data.name.clone()),
            r#type: Some(details.kind),
            value: Some(value),
            version: Some(number),
            ..Default::default()
        })
    }

    fn labels_of(&self, number: i64) -> Vec<String> {
        let labels = self
            .data
            .labels
            .iter()
            .filter(|(_, version)| **version == number);
        labels.map(|(label, _)| label.clone()).collect()
    }
}

pub(super) fn needs(
    cx: &Context<'_>,
    operation: &Operation,
    input: &Map<String, Value>,
) -> Vec<Need> {
    each_named(operation, input, "*", |action, text| {
        if super::public::value(text).is_some() {
            return Need::new(action, super::public::arn_of(&cx.arn_scope.region, text));
        }
        need(cx.state, cx.arn_scope, action, text)
    })
}

/// `action` on the parameter or path with this name or ARN, with or without a selector.
pub(crate) fn need(state: &State, arn_scope: &ArnScope, action: String, text: &str) -> Need {
    let id = id_in(arn_scope, split_selector(text).0);
    let row = state.table().get(&RowKey::new(StoredParameter::KIND, id));
    Need::new(action, arn_prefix(arn_scope) + id).tagged(row.map(|row| &row.value.tags))
}

/// Whether the parameter that a task's reference names exists.
pub(crate) fn exists(state: &State, arn_scope: &ArnScope, reference: &str) -> bool {
    Record::<StoredParameter>::find(state, arn_scope, split_selector(reference).0).is_ok()
}

/// When a parameter was created. If its first version is no longer kept, this is the time of its last change.
pub(crate) fn created_at(state: &State, arn_scope: &ArnScope, arn: &str) -> Option<Millis> {
    let found = Record::<StoredParameter>::find(state, arn_scope, arn).ok()?;
    let first = found.version(state, 1);
    Some(
        first
            .map_or(found.data.details, |it| it.details)
            .modified_at,
    )
}

fn id_in<'a>(arn_scope: &ArnScope, name: &'a str) -> &'a str {
    name.strip_prefix(&arn_prefix(arn_scope))
        .unwrap_or(id_of(name.trim()))
}

/// A name or ARN, and the version or label after it.
fn split_selector(text: &str) -> (&str, Option<&str>) {
    let start = if text.starts_with("arn:") {
        text.find('/').unwrap_or(text.len())
    } else {
        0
    };
    match text[start..].find(':') {
        Some(at) => (&text[..start + at], Some(&text[start + at + 1..])),
        None => (text, None),
    }
}

fn arn_prefix(arn_scope: &ArnScope) -> String {
    quorate_aws::arn::regional(arn_scope, "ssm", "parameter/")
}

fn version_not_found(name: &str, version: &str) -> Exception {
    let text = format!(
        "Systems Manager could not find version {version} of {name}. Verify the version and try again."
    );
    error("ParameterVersionNotFound", text)
}

pub(super) fn error(code: &'static str, text: impl Into<String>) -> Exception {
    Exception::new(Kind::Modeled(code), text.into())
}

pub(super) fn invalid(text: impl Into<String>) -> Exception {
    Exception::new(Kind::VALIDATION, text.into())
}

fn protected(
    parameter: &Record<StoredParameter>,
    arn_scope: &ArnScope,
    details: &Details,
) -> Option<Protected> {
    Some(Protected {
        store: Store::Parameters,
        key: details.key_arn.clone().or_else(|| details.key_id.clone())?,
        arn: parameter.arn(arn_scope),
    })
}

/// The version that a task's reference names, as a value under a KMS key.
pub(crate) fn protected_by_reference(
    state: &State,
    arn_scope: &ArnScope,
    reference: &str,
) -> Option<Protected> {
    let (parameter, number, _) =
        Record::<StoredParameter>::select(state, arn_scope, reference).ok()?;
    protected(
        &parameter,
        arn_scope,
        &parameter.version(state, number).ok()?.details,
    )
}

/// A version's details and value for the caller, who needs the version's KMS key to decrypt it.
pub(super) fn read(
    cx: &Context<'_>,
    parameter: &Record<StoredParameter>,
    number: i64,
    decrypts: Option<bool>,
) -> Result<(Details, String), Exception> {
    let decrypts = decrypts == Some(true);
    let (details, value) = parameter.value(cx.state, cx.keychain, number, decrypts)?;
    if decrypts && let Some(protected) = protected(parameter, cx.arn_scope, &details) {
        protected.check(cx)?;
    }
    Ok((details, value))
}
