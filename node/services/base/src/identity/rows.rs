//! How users, groups, roles and managed policies are stored and found. Names ignore case, so a row's id is the name in lower case.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use quorate_aws::arn;
use quorate_aws::exception::{Exception, Kind};
use quorate_core::documents::definition::privileges::ROLE_KIND;
use quorate_core::table::RowKey;
use quorate_core::{ArnScope, Millis, State};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{is_iam_name, user_id};
use crate::context::Context;
use crate::records::{Record, Resource, is_unreadable};
use quorate_aws::policy::{Policy, PolicyKind};

const AWS_POLICY: &str = "arn:aws:iam::aws:policy";
pub const ADMINISTRATOR: &str = "arn:aws:iam::aws:policy/AdministratorAccess";

/// Stands in for the policies of a row that cannot be read, since they may deny anything.
pub(crate) const DENY_ALL: &str = r#"{"Version": "2012-10-17", "Statement": [{"Effect": "Deny", "Action": "*", "Resource": "*"}]}"#;

/// The statements of each AWS managed policy, by path and name.
static AWS_POLICIES: LazyLock<BTreeMap<String, Value>> =
    LazyLock::new(|| serde_json::from_str(include_str!("managed.json")).expect("a test parses it"));

/// The paths and names of AWS's other managed policies that deny nothing, one on each line. They can be attached, and allow nothing.
const OTHER_POLICIES: &str = include_str!("other_policies.txt");

/// Whether `place` is the path and name of an AWS managed policy that exists here only as a record.
pub fn is_without_effect(place: &str) -> bool {
    static SORTED: LazyLock<Vec<&str>> = LazyLock::new(|| OTHER_POLICIES.lines().collect());
    SORTED.binary_search(&place).is_ok()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntityKind {
    User,
    Group,
    Role,
}

/// A user, group or role.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Entity {
    pub name: String,
    pub path: String,
    /// The unique id. A role that is deleted and created again gets a new id, which invalidates its sessions.
    pub id: String,
    pub created_at: Millis,
    /// Documents by policy name.
    #[serde(deserialize_with = "super::presets::read_inline")]
    pub inline: BTreeMap<String, String>,
    /// ARNs of managed policies, sorted.
    pub attached: Vec<String>,
    /// Row ids of a user's groups.
    pub groups: BTreeSet<String>,
    /// This field and the following fields are used only for roles.
    pub trust_policy: Option<String>,
    pub description: Option<String>,
    pub max_session_s: Option<u64>,
}

impl EntityKind {
    pub const ALL: [Self; 3] = [Self::Group, Self::Role, Self::User];

    /// The kind as ARNs spell it.
    pub fn word(self) -> &'static str {
        &self.row_kind()["iam:".len()..]
    }

    /// The kind as the names of operations and members spell it.
    pub fn title(self) -> &'static str {
        match self {
            Self::User => "User",
            Self::Group => "Group",
            Self::Role => "Role",
        }
    }

    pub const fn row_kind(self) -> &'static str {
        match self {
            Self::User => "iam:user",
            Self::Group => "iam:group",
            Self::Role => ROLE_KIND,
        }
    }

    pub fn key(self, name: &str) -> RowKey {
        RowKey::new(self.row_kind(), &name.to_ascii_lowercase())
    }

    /// Finds an entity by name. A user that has an administrator's key exists even without a row. The first change to such a user
    /// stores its row.
    pub fn get(self, state: &State, name: &str) -> Option<Record<Entity>> {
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

    pub fn find(self, state: &State, name: &str) -> Result<Record<Entity>, Exception> {
        self.get(state, name).ok_or_else(|| {
            no_such_entity(format!(
                "The {} with name {name} cannot be found.",
                self.word()
            ))
        })
    }

    /// The sorted row ids of all entities of this kind.
    pub fn ids(self, state: &State) -> BTreeSet<String> {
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

    pub fn all(self, state: &State) -> impl Iterator<Item = Record<Entity>> {
        self.ids(state)
            .into_iter()
            .filter_map(move |id| self.get(state, &id))
    }

    /// Builds a new entity, without storing it.
    pub fn create(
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
    pub fn kind(&self) -> EntityKind {
        EntityKind::ALL
            .into_iter()
            .find(|kind| kind.row_kind() == self.key.kind)
            .expect("only entities are read as entities")
    }

    pub fn arn(&self, arn_scope: &ArnScope) -> String {
        arn::global(
            arn_scope,
            "iam",
            &format!("{}{}{}", self.kind().word(), self.data.path, self.data.name),
        )
    }

    /// A role's trust policy, in which the principals of aliased accounts are those of this account.
    pub fn trust_with(
        &self,
        aliases: &crate::shared_rows::account_aliases::AccountAliases<'_>,
    ) -> Option<Policy> {
        Policy::parse(
            &aliases.resolve_policy(self.data.trust_policy.as_ref()?),
            PolicyKind::Trust,
        )
        .ok()
    }

    /// A role's trust policy.
    pub fn trust(&self) -> Option<Policy> {
        Policy::parse(self.data.trust_policy.as_ref()?, PolicyKind::Trust).ok()
    }
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ManagedPolicy {
    pub name: String,
    pub path: String,
    pub id: String,
    pub description: Option<String>,
    pub created_at: Millis,
    pub default_version: u32,
    /// A version's number is not used again.
    pub last_version: u32,
    pub versions: BTreeMap<u32, PolicyVersion>,
    #[serde(skip)]
    pub is_of_aws: bool,
}

#[derive(Serialize, Deserialize)]
pub struct PolicyVersion {
    pub document: String,
    pub created_at: Millis,
}

impl Resource for ManagedPolicy {
    const KIND: &'static str = "iam:policy";
}

impl Record<ManagedPolicy> {
    pub fn with_arn(state: &State, arn_scope: &ArnScope, arn: &str) -> Result<Self, Exception> {
        let found = match arn.strip_prefix(AWS_POLICY) {
            Some(place) => Self::of_aws(place),
            None => Self::get(state, &last_name(arn).to_ascii_lowercase())
                .filter(|policy| policy.arn(arn_scope) == arn),
        };
        found.ok_or_else(|| {
            no_such_entity(format!("Policy {arn} does not exist or is not attachable."))
        })
    }

    pub fn all_of_aws() -> impl Iterator<Item = Self> {
        AWS_POLICIES
            .keys()
            .map(String::as_str)
            .chain(OTHER_POLICIES.lines())
            .filter_map(Self::of_aws)
    }

    pub fn of_aws(place: &str) -> Option<Self> {
        let nothing = || json!([{"Sid": "AllowsNothingInQuorate", "Effect": "Allow", "NotAction": "*", "Resource": "*"}]);
        let statements = AWS_POLICIES
            .get(place)
            .cloned()
            .or_else(|| is_without_effect(place).then(nothing))?;
        let document = json!({"Version": "2012-10-17", "Statement": statements}).to_string();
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

    pub fn arn(&self, arn_scope: &ArnScope) -> String {
        let ManagedPolicy { name, path, .. } = &self.data;
        if self.data.is_of_aws {
            format!("{AWS_POLICY}{path}{name}")
        } else {
            arn::global(arn_scope, "iam", &format!("policy{path}{name}"))
        }
    }
}

/// The document in force of the managed policy with this ARN.
pub fn default_document(state: &State, arn_scope: &ArnScope, arn: &str) -> Option<String> {
    let key = RowKey::new(ManagedPolicy::KIND, &last_name(arn).to_ascii_lowercase());
    if !arn.starts_with(AWS_POLICY) && is_unreadable::<ManagedPolicy>(state, &key) {
        return Some(DENY_ALL.to_owned());
    }
    let mut policy = Record::<ManagedPolicy>::with_arn(state, arn_scope, arn)
        .ok()?
        .data;
    Some(policy.versions.remove(&policy.default_version)?.document)
}

/// The name at the end of an ARN.
pub fn last_name(arn: &str) -> &str {
    arn.rsplit('/').next().unwrap_or_default()
}

pub fn no_such_entity(text: String) -> Exception {
    Exception::new(Kind::Modeled("NoSuchEntityException"), text)
}

/// The inline policy of a user that was created with a preset.
pub const PRESET_POLICY: &str = "quorate-preset";

pub fn unique_id(cx: &Context<'_>, prefix: &str) -> String {
    user_id(&cx.request.to_string()).replacen("AIDA", prefix, 1)
}

pub fn check_name(name: &str, max: usize) -> Result<(), Exception> {
    if !is_iam_name(name, 1..=max) {
        return Err(Exception::new(
            Kind::VALIDATION,
            format!("A name must have 1 to {max} letters, digits and characters of +=,.@_-"),
        ));
    }
    Ok(())
}
