//! How secrets are stored and found. A secret's row lists its versions; each value is a part named after the version's id.

use std::collections::BTreeMap;

use quorate_aws::exception::{Exception, Kind};
use quorate_core::table::RowKey;
use quorate_core::{ArnScope, Millis, State};
use quorate_services_base::access::{Need, each_named};
use quorate_services_base::context::Context;
use quorate_services_base::operation::Operation;
use quorate_services_base::records::{Encrypted, Record, Resource};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::types::Tag;
use crate::kms::decryption::{Protected, Store};

pub(super) const CURRENT: &str = "AWSCURRENT";
pub(super) const PREVIOUS: &str = "AWSPREVIOUS";

#[derive(Serialize, Deserialize)]
pub struct Secret {
    /// The six characters that follow the name in its ARN.
    pub(super) suffix: String,
    pub(super) description: Option<String>,
    /// The KMS key as the caller named it.
    pub(super) kms_key_id: Option<String>,
    /// See [`pinned_key`](crate::kms::decryption::pinned_key).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) kms_key_arn: Option<String>,
    pub(super) created_at: Millis,
    pub(super) changed_at: Millis,
    /// When its deletion was requested.
    pub(super) deleted_at: Option<Millis>,
    /// Oldest first.
    pub(super) versions: Vec<Version>,
    /// The version id of each staging label.
    pub(super) stages: BTreeMap<String, String>,
    /// The `ClientRequestToken` of CreateSecret.
    pub(super) token: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Version {
    pub(super) id: String,
    pub(super) created_at: Millis,
}

#[derive(Serialize, Deserialize)]
pub struct StoredValue {
    /// The value is the base64 of `SecretBinary`.
    pub(super) is_binary: bool,
    pub(super) value: Encrypted,
}

impl Resource for Secret {
    const KIND: &'static str = quorate_core::table::SECRET;
}

/// Methods of the stored row. They are in an extension trait, because `Record` belongs to another crate.
pub(super) trait SecretRecord: Sized {
    /// The secret with this name, ARN, or ARN without its suffix.
    fn find(state: &State, arn_scope: &ArnScope, id: &str) -> Result<Self, Exception>;
    /// Like [`Self::find`], but fails for a secret that is scheduled for deletion.
    fn find_active(state: &State, arn_scope: &ArnScope, id: &str) -> Result<Self, Exception>;
    fn arn(&self, arn_scope: &ArnScope) -> Option<String>;
    fn name(&self) -> Option<String>;
    fn shown_tags(&self) -> Vec<Tag>;
    fn add_tags(&mut self, tags: Vec<Tag>) -> Result<(), Exception>;
}

impl SecretRecord for Record<Secret> {
    fn find(state: &State, arn_scope: &ArnScope, id: &str) -> Result<Self, Exception> {
        let found = match id.strip_prefix(&arn_prefix(arn_scope)) {
            None => Self::get(state, id),
            Some(rest) => {
                let complete = rest.rsplit_once('-').and_then(|(name, suffix)| {
                    Self::get(state, name).filter(|one| one.data.suffix == suffix)
                });
                complete.or_else(|| Self::get(state, rest))
            }
        };
        found.ok_or_else(|| not_found("Secrets Manager can't find the specified secret."))
    }

    fn find_active(state: &State, arn_scope: &ArnScope, id: &str) -> Result<Self, Exception> {
        let found = Self::find(state, arn_scope, id)?;
        match found.data.deleted_at {
            Some(_) => Err(invalid_request(
                "You can't perform this operation on the secret because it was marked for deletion.",
            )),
            None => Ok(found),
        }
    }

    fn arn(&self, arn_scope: &ArnScope) -> Option<String> {
        Some(format!(
            "{}{}-{}",
            arn_prefix(arn_scope),
            self.id(),
            self.data.suffix
        ))
    }

    fn name(&self) -> Option<String> {
        Some(self.id().to_owned())
    }

    fn shown_tags(&self) -> Vec<Tag> {
        let tags = self.tags.iter().cloned();
        tags.map(|tag| Tag {
            key: Some(tag.key),
            value: Some(tag.value),
        })
        .collect()
    }

    fn add_tags(&mut self, tags: Vec<Tag>) -> Result<(), Exception> {
        self.tag(
            tags.into_iter()
                .map(|tag| (tag.key.unwrap_or_default(), tag.value.unwrap_or_default())),
        )
    }
}

impl Secret {
    pub(super) fn stages_of(&self, version: &str) -> Vec<String> {
        let stages = self.stages.iter().filter(|(_, id)| *id == version);
        stages.map(|(stage, _)| stage.clone()).collect()
    }

    /// The labelled versions, each with its labels.
    pub(super) fn stages_by_version(&self) -> BTreeMap<String, Vec<String>> {
        self.stages
            .values()
            .map(|id| (id.clone(), self.stages_of(id)))
            .collect()
    }

    /// Moves a label. The version that loses AWSCURRENT gets AWSPREVIOUS.
    pub(super) fn set_stage(&mut self, stage: &str, version: &str) {
        let before = self.stages.insert(stage.to_owned(), version.to_owned());
        if let Some(before) = before.filter(|before| stage == CURRENT && before != version) {
            self.stages.insert(PREVIOUS.to_owned(), before);
        }
    }
}

pub(super) fn needs(
    cx: &Context<'_>,
    operation: &Operation,
    input: &Map<String, Value>,
) -> Vec<Need> {
    if operation.name == "ListSecrets" {
        return vec![Need::new(operation.action(), "*").of_filtered_list()];
    }
    each_named(operation, input, "*", |action, id| match operation.name {
        "CreateSecret" => missing(cx.state, cx.arn_scope, action, id),
        _ => need(cx.state, cx.arn_scope, action, id),
    })
}

/// `action` on the secret with this name or ARN.
pub(crate) fn need(state: &State, arn_scope: &ArnScope, action: String, id: &str) -> Need {
    match Record::<Secret>::find(state, arn_scope, id) {
        Ok(secret) => Need::new(action, secret.arn(arn_scope).unwrap_or_default())
            .tagged(Some(&secret.tags))
            .owned(state, &secret.key),
        Err(_) if id.starts_with("arn:") => Need::new(action, id),
        Err(_) => missing(state, arn_scope, action, id),
    }
}

/// The permission for a secret that does not exist, and so has no ARN suffix yet. Policies match the suffix with `-*` or `-??????`.
fn missing(state: &State, arn_scope: &ArnScope, action: String, name: &str) -> Need {
    Need::new(action, format!("{}{name}-XXXXXX", arn_prefix(arn_scope)))
        .owned(state, &RowKey::new(Secret::KIND, name))
}

/// When the secret with this ARN was created.
pub(crate) fn created_at(state: &State, arn_scope: &ArnScope, arn: &str) -> Option<Millis> {
    Some(
        Record::<Secret>::find(state, arn_scope, arn)
            .ok()?
            .data
            .created_at,
    )
}

fn arn_prefix(arn_scope: &ArnScope) -> String {
    quorate_aws::arn::regional(arn_scope, "secretsmanager", "secret:")
}

pub(super) fn not_found(text: impl Into<String>) -> Exception {
    Exception::new(Kind::ResourceNotFound, text.into())
}

pub(super) fn invalid_request(text: &'static str) -> Exception {
    Exception::new(Kind::Modeled("InvalidRequestException"), text)
}

pub(super) fn already_exists(text: String) -> Exception {
    Exception::new(Kind::Modeled("ResourceExistsException"), text)
}

/// The secret as a value under a KMS key, if it names a key.
pub(super) fn protected(secret: &Record<Secret>, arn_scope: &ArnScope) -> Option<Protected> {
    Some(Protected {
        store: Store::SecretsManager,
        key: secret
            .data
            .kms_key_arn
            .clone()
            .or_else(|| secret.data.kms_key_id.clone())?,
        arn: secret.arn(arn_scope)?,
    })
}

/// [`protected`] for the secret that a task's reference names.
pub(crate) fn protected_by_reference(
    state: &State,
    arn_scope: &ArnScope,
    reference: &str,
) -> Option<Protected> {
    let secret = Record::find_active(state, arn_scope, super::split_reference(reference).0).ok()?;
    protected(&secret, arn_scope)
}
