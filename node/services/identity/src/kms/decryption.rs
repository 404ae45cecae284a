//! Decides who may read a secret or a parameter that is stored under a customer's key.
//!
//! The cluster's key file encrypts the value itself. The KMS key contributes what it does on AWS: its state, its policy, its grants,
//! and the permission `kms:Decrypt`.

use quorate_aws::exception::{Exception, Kind};
use quorate_aws::policy::{Policy, PolicyKind};
use quorate_core::table::RowKey;
use quorate_core::{ArnScope, State};
use quorate_services_base::access::{self, Need};
use quorate_services_base::context::Context;
use quorate_services_base::records::Record;
use quorate_services_base::shared_rows::account_aliases::AccountAliases;
use serde_json::{Map, Value, json};

use super::rows::Grant;
use super::rows::{self, Key};

const DECRYPT: &str = "kms:Decrypt";
const MANAGED_ALIASES: &str = "alias/aws/";
/// Marks a key whose deletion was scheduled. It outlives the key, whose values would otherwise look like those of a foreign key.
pub(super) const DELETED_KEY: &str = "kms:deleted-key";

/// The service that stores a value.
#[derive(Clone, Copy)]
pub(crate) enum Store {
    SecretsManager,
    Parameters,
}

/// A stored value, and the key that it names.
pub(crate) struct Protected {
    pub(crate) store: Store,
    /// The ARN of the secret or the parameter.
    pub(crate) arn: String,
    /// The key's id, ARN or alias.
    pub(crate) key: String,
}

impl Protected {
    /// The permission that reading the value needs in addition to the store's own. `None` for a key that AWS manages.
    pub(crate) fn need(&self, state: &State, arn_scope: &ArnScope) -> Option<Need> {
        let key = rows::lookup(state, arn_scope, &self.key);
        let is_managed = key
            .as_ref()
            .map_or(self.key.contains(MANAGED_ALIASES), |it| {
                it.data.is_managed()
            });
        if is_managed || !state.is_migrated() {
            return None;
        }
        let (service, context) = match self.store {
            Store::SecretsManager => ("secretsmanager", "SecretARN"),
            Store::Parameters => ("ssm", "PARAMETER_ARN"),
        };
        // Release 0.3 accepted keys that do not exist here. IAM alone decides about those.
        let need = key.map_or_else(
            || Need::new(DECRYPT, &self.key),
            |key| need_on(state, arn_scope, DECRYPT, &key),
        );
        Some(
            need.with_key(
                "kms:ViaService",
                format!("{service}.{}.amazonaws.com", arn_scope.region),
            )
            .with_key("kms:CallerAccount", &arn_scope.account)
            .with_key("kms:EncryptionContextKeys", context)
            .with_key(&format!("kms:EncryptionContext:{context}"), &self.arn),
        )
    }

    /// Fails if the key is disabled, is pending deletion, or was deleted.
    pub(crate) fn check_enabled(
        &self,
        state: &State,
        arn_scope: &ArnScope,
    ) -> Result<(), Exception> {
        let id = self.key.rsplit('/').next().unwrap_or_default();
        let why = match rows::lookup(state, arn_scope, &self.key).map(|it| it.data) {
            _ if !state.is_migrated() => return Ok(()),
            Some(key) if key.deletion_date.is_some() => "is pending deletion",
            Some(key) if !key.enabled => "is disabled",
            None if state.table().get(&RowKey::new(DELETED_KEY, id)).is_some() => "was deleted",
            Some(_) | None => return Ok(()),
        };
        let kind = match self.store {
            Store::SecretsManager => "DecryptionFailure",
            Store::Parameters => "InvalidKeyId",
        };
        Err(Exception::new(
            Kind::Modeled(kind),
            format!(
                "{} cannot be decrypted, because its KMS key {} {why}.",
                self.arn, self.key
            ),
        ))
    }

    /// Fails unless the caller may read the value under its key.
    pub(crate) fn check(&self, cx: &Context<'_>) -> Result<(), Exception> {
        self.need(cx.state, cx.arn_scope)
            .map_or(Ok(()), |need| access::check(cx, need))?;
        self.check_enabled(cx.state, cx.arn_scope)
    }
}

/// The ARN of the customer's key under which a new value is stored, so that a later change of an alias does not affect the value.
/// `None` for a key that AWS manages.
pub(crate) fn pinned_key(
    cx: &Context<'_>,
    store: Store,
    given: Option<&str>,
) -> Result<Option<String>, Exception> {
    let Some(given) = given.filter(|it| !it.contains(MANAGED_ALIASES) && cx.state.is_migrated())
    else {
        return Ok(None);
    };
    let why = match rows::lookup(cx.state, cx.arn_scope, given).map(|it| it.data) {
        Some(key) if key.is_managed() => return Ok(None),
        Some(key) if key.enabled => return Ok(Some(key.arn)),
        Some(_) => "is not enabled",
        None => "does not exist. Create it with `aws kms create-key`, or omit the key",
    };
    let kind = match store {
        Store::SecretsManager => "EncryptionFailure",
        Store::Parameters => "InvalidKeyId",
    };
    Err(Exception::new(
        Kind::Modeled(kind),
        format!("The KMS key {given} {why}."),
    ))
}

/// The permission for an action on a key, which the key's policy or one of its grants must allow too.
pub(super) fn need_on(
    state: &State,
    arn_scope: &ArnScope,
    action: &str,
    key: &Record<Key>,
) -> Need {
    let text = AccountAliases::of(state, arn_scope)
        .resolve_policy(&with_grants(&key.data))
        .to_string();
    let deny_all = json!({"Statement": {"Effect": "Deny", "Principal": "*", "Action": "*"}});
    let policy = Policy::parse(&text, PolicyKind::Resource)
        .or_else(|_| Policy::parse(&deny_all.to_string(), PolicyKind::Resource));
    Need {
        resource_policy: Some(policy.expect("the fallback is a constant")),
        is_resource_policy_required: true,
        ..Need::new(action, &key.data.arn).tagged(Some(&key.tags))
    }
}

/// The key's policy, with one more statement for each grant that allows decryption.
fn with_grants(key: &Key) -> String {
    let allows = |grant: &&Grant| {
        grant.grantee_principal.is_some() && grant.operations.iter().any(|name| name == "Decrypt")
    };
    let granted = Vec::from_iter(key.grants.iter().filter(allows).map(statement));
    let Some(mut policy) = serde_json::from_str::<Map<String, Value>>(&key.policy)
        .ok()
        .filter(|_| !granted.is_empty())
    else {
        return key.policy.clone();
    };
    let own = match policy.remove("Statement") {
        Some(Value::Array(all)) => all,
        one => Vec::from_iter(one),
    };
    policy.insert("Statement".to_owned(), [own, granted].concat().into());
    Value::Object(policy).to_string()
}

fn statement(grant: &Grant) -> Value {
    let contexts = grant.constraints.iter().flat_map(|given| {
        [
            &given.encryption_context_subset,
            &given.encryption_context_equals,
        ]
    });
    let pairs = contexts.flatten().flatten();
    let context = Map::from_iter(pairs.map(|(name, value)| {
        (
            format!("kms:EncryptionContext:{name}"),
            value.as_str().into(),
        )
    }));
    let mut statement = json!({"Effect": "Allow", "Principal": {"AWS": grant.grantee_principal}, "Action": DECRYPT, "Resource": "*"});
    if !context.is_empty() {
        statement["Condition"] = json!({"StringEquals": context});
    }
    statement
}
