//! How users, groups, roles and managed policies are stored and found. Names ignore case, so a row's id is the name in lower case.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use quorate_aws::arn;
use quorate_aws::exception::{Exception, Kind};
use quorate_aws::policy::{Policy, PolicyKind};
use quorate_core::documents::definition::privileges::ROLE_KIND;
use quorate_core::table::RowKey;
use quorate_core::{ArnScope, Millis, State};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::request::no_such_entity;
use crate::access::conditions::{ineffective_deny, unavailable};
use crate::admin::access_keys::{is_iam_name, user_id};
use crate::context::Context;
use crate::records::{Record, Resource, is_unreadable};

const AWS_POLICY: &str = "arn:aws:iam::aws:policy";
pub(crate) const ADMINISTRATOR: &str = "arn:aws:iam::aws:policy/AdministratorAccess";

/// Stands in for the policies of a row that cannot be read, since they may deny anything.
pub(crate) const DENY_ALL: &str = r#"{"Version": "2012-10-17", "Statement": [{"Effect": "Deny", "Action": "*", "Resource": "*"}]}"#;

/// The statements of each AWS managed policy, by path and name.
static AWS_POLICIES: LazyLock<BTreeMap<String, Value>> =
    LazyLock::new(|| serde_json::from_str(include_str!("managed.json")).expect("a test parses it"));

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EntityKind {
    User,
    Group,
    Role,
}

/// A user, group or role.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Entity {
    pub(crate) name: String,
    pub(crate) path: String,
    /// A role that is deleted and created again gets another one, which ends its sessions.
    pub(crate) id: String,
    pub(crate) created_at: Millis,
    /// Documents by policy name.
    pub(crate) inline: BTreeMap<String, String>,
    /// ARNs of managed policies, sorted.
    pub(crate) attached: Vec<String>,
    /// Row ids of a user's groups.
    pub(crate) groups: BTreeSet<String>,
    /// The rest is a role's.
    pub(crate) trust_policy: Option<String>,
    pub(crate) description: Option<String>,
    pub(crate) max_session_s: Option<u64>,
}

impl EntityKind {
    pub(super) const ALL: [Self; 3] = [Self::Group, Self::Role, Self::User];

    /// As in an ARN.
    pub(crate) fn word(self) -> &'static str {
        &self.row_kind()["iam:".len()..]
    }

    /// As in the names of operations and members.
    pub(super) fn title(self) -> &'static str {
        match self {
            Self::User => "User",
            Self::Group => "Group",
            Self::Role => "Role",
        }
    }

    pub(crate) const fn row_kind(self) -> &'static str {
        match self {
            Self::User => "iam:user",
            Self::Group => "iam:group",
            Self::Role => ROLE_KIND,
        }
    }

    pub(crate) fn key(self, name: &str) -> RowKey {
        RowKey::new(self.row_kind(), &name.to_ascii_lowercase())
    }

    /// A user who has an administrator's key and no row exists too. The first change to it stores its row.
    pub(crate) fn get(self, state: &State, name: &str) -> Option<Record<Entity>> {
        Record::at(state, &self.key(name)).or_else(|| {
            let mut keys = state
                .access_keys()
                .filter(|_| self == Self::User && state.table().get(&self.key(name)).is_none());
            let key = keys.find(|key| !key.is_limited && key.user.eq_ignore_ascii_case(name))?;
            let user = Entity {
                name: key.user.clone(),
                path: "/".to_owned(),
                id: user_id(&key.user),
                created_at: key.created_at,
                attached: vec![ADMINISTRATOR.to_owned()],
                ..Entity::default()
            };
            Some(Record::with_key(self.key(name), user))
        })
    }

    pub(super) fn find(self, state: &State, name: &str) -> Result<Record<Entity>, Exception> {
        self.get(state, name).ok_or_else(|| {
            no_such_entity(format!(
                "The {} with name {name} cannot be found.",
                self.word()
            ))
        })
    }

    /// The row ids of all of them, sorted.
    pub(super) fn ids(self, state: &State) -> BTreeSet<String> {
        let stored = state
            .table()
            .resources(self.row_kind(), "")
            .map(|row| row.key.id.clone());
        let keys = state
            .access_keys()
            .filter(|key| self == Self::User && !key.is_limited);
        stored
            .chain(keys.map(|key| key.user.to_ascii_lowercase()))
            .collect()
    }

    pub(super) fn all(self, state: &State) -> impl Iterator<Item = Record<Entity>> {
        self.ids(state)
            .into_iter()
            .filter_map(move |id| self.get(state, &id))
    }

    /// One that is not stored yet.
    pub(super) fn create(
        self,
        cx: &Context<'_>,
        name: &str,
        path: Option<&str>,
    ) -> Result<Record<Entity>, Exception> {
        check_name(name, if self == Self::Group { 128 } else { 64 })?;
        let id = match self {
            Self::User => user_id(name),
            Self::Group => unique_id(cx, "AGPA"),
            Self::Role => unique_id(cx, "AROA"),
        };
        let entity = Entity {
            name: name.to_owned(),
            path: path.unwrap_or("/").to_owned(),
            id,
            created_at: cx.now,
            ..Entity::default()
        };
        Ok(Record::with_key(self.key(name), entity))
    }
}

impl Record<Entity> {
    pub(crate) fn kind(&self) -> EntityKind {
        EntityKind::ALL
            .into_iter()
            .find(|kind| kind.row_kind() == self.key.kind)
            .expect("only entities are read as entities")
    }

    pub(crate) fn arn(&self, arn_scope: &ArnScope) -> String {
        arn::global(
            arn_scope,
            "iam",
            &format!("{}{}{}", self.kind().word(), self.data.path, self.data.name),
        )
    }

    /// A role's trust policy.
    pub(crate) fn trust(&self) -> Option<Policy> {
        Policy::parse(self.data.trust_policy.as_ref()?, PolicyKind::Trust).ok()
    }
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ManagedPolicy {
    pub(super) name: String,
    pub(super) path: String,
    pub(super) id: String,
    pub(super) description: Option<String>,
    pub(super) created_at: Millis,
    pub(super) default_version: u32,
    /// A version's number is not used again.
    pub(super) last_version: u32,
    pub(super) versions: BTreeMap<u32, PolicyVersion>,
    #[serde(skip)]
    pub(super) is_of_aws: bool,
}

#[derive(Serialize, Deserialize)]
pub(super) struct PolicyVersion {
    pub(super) document: String,
    pub(super) created_at: Millis,
}

impl Resource for ManagedPolicy {
    const KIND: &'static str = "iam:policy";
}

impl Record<ManagedPolicy> {
    pub(super) fn find(state: &State, arn_scope: &ArnScope, arn: &str) -> Result<Self, Exception> {
        let found = match arn.strip_prefix(AWS_POLICY) {
            Some(place) => Self::of_aws(place),
            None => Self::get(state, &last_name(arn).to_ascii_lowercase())
                .filter(|policy| policy.arn(arn_scope) == arn),
        };
        found.ok_or_else(|| {
            no_such_entity(format!("Policy {arn} does not exist or is not attachable."))
        })
    }

    pub(super) fn all_of_aws() -> impl Iterator<Item = Self> {
        AWS_POLICIES.keys().filter_map(|place| Self::of_aws(place))
    }

    fn of_aws(place: &str) -> Option<Self> {
        let document =
            json!({"Version": "2012-10-17", "Statement": AWS_POLICIES.get(place)?}).to_string();
        let name = last_name(place);
        let policy = ManagedPolicy {
            name: name.to_owned(),
            path: place.strip_suffix(name)?.to_owned(),
            id: user_id(place).replacen("AIDA", "ANPA", 1),
            default_version: 1,
            versions: BTreeMap::from([(
                1,
                PolicyVersion {
                    document,
                    created_at: Millis(0),
                },
            )]),
            is_of_aws: true,
            ..ManagedPolicy::default()
        };
        Some(Self::new(name, policy))
    }

    pub(super) fn arn(&self, arn_scope: &ArnScope) -> String {
        let ManagedPolicy { name, path, .. } = &self.data;
        if self.data.is_of_aws {
            format!("{AWS_POLICY}{path}{name}")
        } else {
            arn::global(arn_scope, "iam", &format!("policy{path}{name}"))
        }
    }
}

/// The document in force of the managed policy with this ARN.
pub(crate) fn default_document(state: &State, arn_scope: &ArnScope, arn: &str) -> Option<String> {
    let key = RowKey::new(ManagedPolicy::KIND, &last_name(arn).to_ascii_lowercase());
    if !arn.starts_with(AWS_POLICY) && is_unreadable::<ManagedPolicy>(state, &key) {
        return Some(DENY_ALL.to_owned());
    }
    let mut policy = Record::<ManagedPolicy>::find(state, arn_scope, arn)
        .ok()?
        .data;
    Some(policy.versions.remove(&policy.default_version)?.document)
}

/// Parses a document that a request gives. Stored ones were accepted by the rules of their time.
pub(crate) fn parse_policy(document: &str, kind: PolicyKind) -> Result<Policy, Exception> {
    let malformed = |why| Exception::new(Kind::Modeled("MalformedPolicyDocumentException"), why);
    let policy = Policy::parse(document, kind).map_err(|error| malformed(error.to_string()))?;
    ineffective_deny(&policy).map_or(Ok(policy), |why| Err(malformed(why)))
}

/// The stored policies that [`parse_policy`] would refuse for a Deny: the name of each, and why.
pub(crate) fn with_ineffective_deny(state: &State) -> Vec<(String, String)> {
    let keys: Vec<String> = unavailable().map(str::to_ascii_lowercase).collect();
    let suspects = |kind: &'static str| {
        state.table().resources(kind, "").filter(|row| {
            let text = row.value.body.text().to_ascii_lowercase();
            keys.iter().any(|key| text.contains(key))
        })
    };
    let mut documents = Vec::new();
    for kind in EntityKind::ALL {
        for entity in suspects(kind.row_kind()).filter_map(|row| row.read::<Entity>()) {
            let owner = format!("{} {}", kind.word(), entity.name);
            let inline = entity.inline.into_iter();
            documents
                .extend(inline.map(|(name, text)| {
                    (format!("{name} of {owner}"), text, PolicyKind::Identity)
                }));
            documents.extend(
                entity
                    .trust_policy
                    .map(|text| (format!("trust policy of {owner}"), text, PolicyKind::Trust)),
            );
        }
    }
    for mut policy in suspects(ManagedPolicy::KIND).filter_map(|row| row.read::<ManagedPolicy>()) {
        let version = policy.versions.remove(&policy.default_version);
        documents.extend(version.map(|it| (policy.name, it.document, PolicyKind::Identity)));
    }
    let found = documents.into_iter().filter_map(|(name, text, kind)| {
        Some((name, ineffective_deny(&Policy::parse(&text, kind).ok()?)?))
    });
    found.collect()
}

/// As IAM's quotas count it: without white space.
pub(super) fn policy_size(document: &str) -> usize {
    document.chars().filter(|c| !c.is_whitespace()).count()
}

/// The name at the end of an ARN.
pub(super) fn last_name(arn: &str) -> &str {
    arn.rsplit('/').next().unwrap_or_default()
}

pub(super) fn unique_id(cx: &Context<'_>, prefix: &str) -> String {
    user_id(&cx.request.to_string()).replacen("AIDA", prefix, 1)
}

pub(super) fn check_name(name: &str, max: usize) -> Result<(), Exception> {
    if !is_iam_name(name, 1..=max) {
        return Err(Exception::new(
            Kind::VALIDATION,
            format!("A name must have 1 to {max} letters, digits and characters of +=,.@_-"),
        ));
    }
    Ok(())
}
