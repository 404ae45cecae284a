//! Keys and aliases as they are stored, and how requests name them.

use std::collections::BTreeMap;

use quorate_aws::arn;
use quorate_aws::exception::Exception;
use quorate_core::table::RowKey;
use quorate_core::{ArnScope, State};
use quorate_services_base::access::{Need, Subject, texts};
use quorate_services_base::context::Context;
use quorate_services_base::operation::Operation;
use quorate_services_base::records::{Record, Resource};
use quorate_services_base::request::error;
use quorate_services_base::shared_rows::account_aliases::AccountAliases;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Key {
    #[serde(rename = "AWSAccountId")]
    pub(super) account: String,
    pub(super) key_id: String,
    pub(super) arn: String,
    pub(super) creation_date: f64,
    pub(super) deletion_date: Option<f64>,
    pub(super) description: String,
    pub(super) enabled: bool,
    pub(super) key_state: String,
    pub(super) key_manager: String,
    pub(super) key_spec: String,
    pub(super) customer_master_key_spec: Option<String>,
    pub(super) key_usage: String,
    pub(super) multi_region: bool,
    /// Terraform's provider crashes on a multi-region key without it.
    pub(super) multi_region_configuration: Option<Value>,
    pub(super) origin: String,
    pub(super) policy: String,
    pub(super) rotation_days: Option<i64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) grants: Vec<Grant>,
}

impl Resource for Key {
    const KIND: &'static str = "kms:key";
}

/// A key alias. The row's id is its name, which begins with `alias/`.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Alias {
    pub(super) alias_arn: String,
    pub(super) alias_name: String,
    pub(super) creation_date: f64,
    pub(super) last_updated_date: f64,
    pub(super) target_key_id: String,
}

impl Resource for Alias {
    const KIND: &'static str = "kms:alias";
}

pub(super) fn arn_of(cx: &Context<'_>, resource: &str) -> String {
    arn::regional(cx.arn_scope, super::NAME, resource)
}

impl Key {
    pub(super) fn is_managed(&self) -> bool {
        self.key_manager == "AWS"
    }
}

/// Finds a key by id, ARN, alias name or alias ARN.
pub(super) fn lookup(state: &State, arn_scope: &ArnScope, given: &str) -> Option<Record<Key>> {
    let given = AccountAliases::of(state, arn_scope).resolve(given);
    let name = given
        .strip_prefix(&arn::regional(arn_scope, super::NAME, ""))
        .unwrap_or(&given);
    let alias = state.table().read::<Alias>(name);
    Record::get(
        state,
        alias
            .as_ref()
            .map_or(name.trim_start_matches("key/"), |it| &it.target_key_id),
    )
}

pub(super) fn find(cx: &Context<'_>, given: &str) -> Result<Record<Key>, Exception> {
    lookup(cx.state, cx.arn_scope, given)
        .ok_or_else(|| error("NotFoundException", format!("Key '{given}' does not exist")))
}

/// Finds a key that can be changed: it is neither managed by AWS nor pending deletion.
pub(super) fn find_own(cx: &Context<'_>, given: &str) -> Result<Record<Key>, Exception> {
    let key = find(cx, given)?;
    let why = match key.data.deletion_date {
        Some(_) => "pending deletion",
        None if key.data.is_managed() => "managed by AWS",
        None => return Ok(key),
    };
    Err(error(
        "KMSInvalidStateException",
        format!("{} is {why}.", key.data.arn),
    ))
}

pub(super) fn find_tagged(
    cx: &Context<'_>,
    input: &Map<String, Value>,
) -> Result<RowKey, Exception> {
    Ok(find(cx, texts(input, "KeyId").next().unwrap_or_default())?.key)
}

pub(super) fn needs(
    cx: &Context<'_>,
    operation: &Operation,
    input: &Map<String, Value>,
) -> Vec<Need> {
    // There is no root user who could undo a policy that denies everyone.
    let is_exempt = Subject::of(cx).is_unrestricted() || !cx.state.is_migrated();
    let need = |template: &str| {
        let Some((kind, member)) = template.split_once('{') else {
            return Need::new(operation.action(), "*");
        };
        let given = texts(input, member.trim_end_matches('}'))
            .next()
            .unwrap_or_default();
        match find(cx, given) {
            Ok(key) if !kind.is_empty() && !is_exempt && !key.data.is_managed() => {
                super::decryption::need_on(cx.state, cx.arn_scope, &operation.action(), &key)
            }
            Ok(key) if !kind.is_empty() => {
                Need::new(operation.action(), key.data.arn).tagged(Some(&key.tags))
            }
            _ => Need::new(operation.action(), arn_of(cx, &format!("{kind}{given}"))),
        }
    };
    operation.resources().map(need).collect()
}

/// A grant, as CreateGrant takes it and ListGrants returns it.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Grant {
    #[serde(rename = "GrantId")]
    pub(super) id: String,
    pub(super) key_id: String,
    pub(super) name: Option<String>,
    pub(super) creation_date: f64,
    pub(super) operations: Vec<String>,
    pub(super) grantee_principal: Option<String>,
    pub(super) grantee_service_principal: Option<String>,
    pub(super) constraints: Option<Constraints>,
    #[serde(flatten)]
    pub(super) others: Map<String, Value>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Constraints {
    pub(super) encryption_context_subset: Option<BTreeMap<String, String>>,
    pub(super) encryption_context_equals: Option<BTreeMap<String, String>>,
    #[serde(flatten)]
    others: Map<String, Value>,
}
