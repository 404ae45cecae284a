//! Resolves a caller to a user or a role, and evaluates its policies.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::RwLock;
use quorate_aws::arn;
use quorate_aws::policy::{Decision, Keys, Policy, PolicyKind, Request, evaluate};
use quorate_core::ids::ClusterName;
use quorate_core::state::{AccessKey, KeyStatus};
use quorate_core::table::RowKey;
use quorate_core::{ArnScope, State};

use super::{Need, is_active};
use crate::context::Context;
use crate::identity::rows::{DENY_ALL, Entity, EntityKind, default_document};
use crate::records::{Record, is_unreadable};
use crate::shared_rows::account_aliases::AccountAliases;

/// The cache is emptied when it has this many principals.
const CACHED_MAX: usize = 4096;

/// The parsed policies of a user, group or role.
pub struct Rights {
    arn: String,
    id: String,
    policies: Vec<(String, Policy)>,
    /// The condition keys of the principal.
    pub keys: Keys,
    is_unrestricted: bool,
    /// The cluster that owns the user or the role.
    home: Option<ClusterName>,
}

impl Rights {
    pub fn of(state: &State, arn_scope: &ArnScope, entity: &Record<Entity>) -> Self {
        let groups: Vec<_> = entity
            .data
            .groups
            .iter()
            .filter_map(|name| EntityKind::Group.get(state, name))
            .collect();
        let unreadable = entity
            .data
            .groups
            .iter()
            .filter(|name| is_unreadable::<Entity>(state, &EntityKind::Group.key(name)));
        let mut policies: Vec<_> = unreadable
            .filter_map(|name| parsed(format!("of the unreadable group {name}"), DENY_ALL))
            .collect();
        let aliases = AccountAliases::of(state, arn_scope);
        for holder in [entity].into_iter().chain(&groups) {
            let owner = format!("{} {}", holder.kind().word(), holder.data.name);
            policies.extend(holder.data.inline.iter().filter_map(|(name, text)| {
                parsed(format!("{name} of {owner}"), &aliases.resolve_policy(text))
            }));
            policies.extend(managed(state, arn_scope, &holder.data.attached));
        }
        let (arn, mut keys) = (entity.arn(arn_scope), Keys::default());
        keys.add("aws:PrincipalArn", &arn);
        keys.add("aws:PrincipalIsAWSService", "false");
        keys.add("aws:ViaAWSService", "false");
        if entity.kind() == EntityKind::User {
            keys.add("aws:username", &entity.data.name);
        }
        keys.add(
            "aws:PrincipalType",
            if entity.kind() == EntityKind::User {
                "User"
            } else {
                "AssumedRole"
            },
        );
        for tag in &entity.tags {
            keys.add(format!("aws:PrincipalTag/{}", tag.key), &tag.value);
        }
        let any = |test: fn(&Policy) -> bool| policies.iter().any(|(_, policy)| test(policy));
        let is_unrestricted = any(Policy::allows_everything) && !any(Policy::denies_anything);
        Self {
            arn,
            id: entity.data.id.clone(),
            policies,
            keys,
            is_unrestricted,
            home: state.table().owner(&entity.key).cloned(),
        }
    }

    pub fn policies(&self) -> impl Iterator<Item = (&str, &Policy)> {
        self.policies
            .iter()
            .map(|(name, policy)| (name.as_str(), policy))
    }

    /// Evaluates the policies. `Err` holds the reason, worded as the end of a denial message.
    pub fn check(&self, need: &Need, keys: &Keys) -> Result<(), String> {
        let is_named = check_resource_policy(need, keys, [&self.arn; 2])?;
        match evaluate(self.policies(), &request(need, keys, &[])) {
            Decision::ImplicitDeny if is_named => Ok(()),
            decision => reason(decision, "identity-based", need),
        }
    }
}

/// Returns whether the resource's policy allows the caller with these ARNs. An Allow for the whole account defers to the caller's
/// own policies.
fn check_resource_policy(
    need: &Need,
    keys: &Keys,
    [session, entity]: [&str; 2],
) -> Result<bool, String> {
    let Some(policy) = &need.resource_policy else {
        return Ok(false);
    };
    let account = entity.split(':').nth(4).unwrap_or_default();
    let names = [
        "*",
        session,
        entity,
        &format!("arn:aws:iam::{account}:root"),
        account,
    ];
    let decide = |names| evaluate([("of the resource", policy)], &request(need, keys, names));
    let decision = decide(&names);
    if need.is_resource_policy_required || matches!(decision, Decision::ExplicitDeny(..)) {
        reason(decision, "resource-based", need)?;
    }
    Ok(matches!(decide(&names[..3]), Decision::Allowed(..)))
}

/// Stored documents were parsed when they were written.
fn parsed(name: String, text: &str) -> Option<(String, Policy)> {
    Some((name, Policy::parse(text, PolicyKind::Identity).ok()?))
}

fn managed<'a>(
    state: &'a State,
    arn_scope: &'a ArnScope,
    arns: &'a [String],
) -> impl Iterator<Item = (String, Policy)> {
    let aliases = AccountAliases::of(state, arn_scope);
    arns.iter().filter_map(move |arn| {
        parsed(
            arn.clone(),
            &aliases.resolve_policy(&default_document(state, arn_scope, arn)?),
        )
    })
}

fn request<'a>(need: &'a Need, keys: &'a Keys, principals: &'a [&'a str]) -> Request<'a> {
    Request {
        action: &need.action,
        resource: &need.resource,
        keys,
        principals,
    }
}

fn reason(decision: Decision<'_>, kind: &str, need: &Need) -> Result<(), String> {
    match decision {
        Decision::Allowed(..) => Ok(()),
        Decision::ImplicitDeny if need.is_allowed_by_default => Ok(()),
        Decision::ExplicitDeny(policy, statement) => Err(format!(
            "with an explicit deny in {statement} of the {kind} policy {policy}"
        )),
        Decision::ImplicitDeny => Err(format!(
            "because no {kind} policy allows the {} action",
            need.action
        )),
    }
}

/// Parsed policies by principal, each valid for one revision of the generic table.
#[derive(Default)]
pub struct RightsCache(RwLock<HashMap<RowKey, (u64, Arc<Rights>)>>);

impl RightsCache {
    fn get(&self, cx: &Context<'_>, key: RowKey) -> Option<Arc<Rights>> {
        let revision = cx.state.table().revision();
        if let Some((_, rights)) = self.0.read().get(&key).filter(|(at, _)| *at == revision) {
            return Some(Arc::clone(rights));
        }
        let rights = Arc::new(Rights::of(
            cx.state,
            cx.arn_scope,
            &Record::at(cx.state, &key)?,
        ));
        let mut cached = self.0.write();
        if cached.len() >= CACHED_MAX {
            cached.clear();
        }
        cached.insert(key, (revision, Arc::clone(&rights)));
        Some(rights)
    }
}

/// Whose rights a caller has.
pub(super) enum Identity {
    /// A key in a node's settings, or one whose user has no row.
    Administrator,
    Limited(Arc<Rights>),
    /// The caller's key, user or role no longer exists.
    Nobody,
}

impl Identity {
    pub(super) fn of_key(cx: &Context<'_>, key: &AccessKey) -> Self {
        match cx.rights.get(cx, EntityKind::User.key(&key.user)) {
            _ if key.status != KeyStatus::Active => Self::Nobody,
            Some(rights) => Self::Limited(rights),
            None if key.is_limited
                || is_unreadable::<Entity>(cx.state, &EntityKind::User.key(&key.user)) =>
            {
                Self::Nobody
            }
            None => Self::Administrator,
        }
    }
}

/// Whether the key, task or provider that began a role's session is gone. The node that verified the session may have been behind.
fn is_revoked(cx: &Context<'_>) -> bool {
    let begun_by = &cx.caller.access_key_id;
    let is_in_state = !cx.caller.context.is_static && !begun_by.is_empty();
    is_in_state && !is_active(cx.state, begun_by, cx.now)
}

/// A caller: an identity, narrowed by the policies of its session if it has any.
pub struct Subject {
    identity: Identity,
    session_policies: Option<Vec<(String, Policy)>>,
}

impl Subject {
    pub fn of(cx: &Context<'_>) -> Self {
        let (caller, session) = (cx.caller, &cx.caller.context.session);
        let identity = match &session.role_id {
            _ if super::credential::has_signed_out(cx.state, &caller.context) => Identity::Nobody,
            Some(_) if is_revoked(cx) => Identity::Nobody,
            Some(id) => {
                let name = caller.arn.split('/').nth(1).unwrap_or_default();
                let rights = cx.rights.get(cx, EntityKind::Role.key(name));
                rights
                    .filter(|rights| rights.id == *id)
                    .map_or(Identity::Nobody, Identity::Limited)
            }
            None if caller.context.is_static => Identity::Administrator,
            None if caller.access_key_id.is_empty() => {
                let name = caller.arn.rsplit('/').next().unwrap_or_default();
                let rights = cx.rights.get(cx, EntityKind::User.key(name));
                rights.map_or(Identity::Nobody, Identity::Limited)
            }
            None => cx
                .state
                .access_key(&caller.access_key_id)
                .map_or(Identity::Nobody, |key| Identity::of_key(cx, key)),
        };
        let inline = session.policy.iter().filter_map(|text| {
            parsed(
                "given to AssumeRole".to_owned(),
                &AccountAliases::of(cx.state, cx.arn_scope).resolve_policy(text),
            )
        });
        let session_policies = session.has_policies().then(|| {
            inline
                .chain(managed(cx.state, cx.arn_scope, &session.policy_arns))
                .collect()
        });
        Self {
            identity,
            session_policies,
        }
    }

    pub fn is_unrestricted(&self) -> bool {
        self.session_policies.is_none()
            && match &self.identity {
                Identity::Administrator => true,
                Identity::Limited(rights) => rights.is_unrestricted,
                Identity::Nobody => false,
            }
    }

    pub(crate) fn home(&self) -> Option<&ClusterName> {
        self.rights()?.home.as_ref()
    }

    pub(super) fn keys(&self) -> Option<&Keys> {
        self.rights().map(|rights| &rights.keys)
    }

    fn rights(&self) -> Option<&Rights> {
        match &self.identity {
            Identity::Limited(rights) => Some(rights),
            Identity::Administrator | Identity::Nobody => None,
        }
    }

    /// Checks one permission. `Err` holds the reason, worded as the end of a denial message.
    pub(super) fn check(&self, cx: &Context<'_>, need: &Need, keys: &Keys) -> Result<(), String> {
        let is_named = need
            .trust
            .as_ref()
            .map_or(Ok(false), |trust| self.check_trust(cx, trust, need, keys))?;
        let entity = self.rights().map_or(&cx.caller.arn, |rights| &rights.arn);
        let is_named = check_resource_policy(need, keys, [&cx.caller.arn, entity])? || is_named;
        match &self.identity {
            Identity::Administrator => {}
            Identity::Nobody => {
                return Err(
                    "because its credentials were revoked, or its user or role no longer exists"
                        .to_owned(),
                );
            }
            Identity::Limited(rights) => {
                match evaluate(rights.policies(), &request(need, keys, &[])) {
                    Decision::ImplicitDeny if is_named => {}
                    decision => reason(decision, "identity-based", need)?,
                }
            }
        }
        let Some(policies) = &self.session_policies else {
            return Ok(());
        };
        reason(
            evaluate(
                policies
                    .iter()
                    .map(|(name, policy)| (name.as_str(), policy)),
                &request(need, keys, &[]),
            ),
            "session",
            need,
        )
    }

    /// Returns whether the policy names the caller itself. If it names only the account, the caller's own policies must allow the call too.
    fn check_trust(
        &self,
        cx: &Context<'_>,
        trust: &Policy,
        need: &Need,
        keys: &Keys,
    ) -> Result<bool, String> {
        let root = arn::global(cx.arn_scope, "iam", "root");
        let names = [
            "*",
            &cx.caller.arn,
            self.rights().map_or(&cx.caller.arn, |rights| &rights.arn),
            &root,
            &cx.arn_scope.account,
        ];
        let decide = |names| evaluate([("of the role", trust)], &request(need, keys, names));
        reason(decide(&names), "trust", need)?;
        Ok(matches!(decide(&names[..3]), Decision::Allowed(..)))
    }
}
