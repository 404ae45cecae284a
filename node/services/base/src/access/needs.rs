//! The permissions that a call needs, and how an operation's resource template becomes ARNs.

use quorate_aws::arn;
use quorate_aws::policy::{Keys, Policy};
use quorate_core::State;
use quorate_core::balancing::INGRESS_ATTRIBUTE;
use quorate_core::documents::Tags;
use quorate_core::ids::ClusterName;
use quorate_core::table::RowKey;
use serde_json::{Map, Value};

use crate::context::Context;
use crate::operation::Operation;
use crate::ownership::OWNER_KEY;

/// A permission that a call requires: one action on one resource.
pub struct Need {
    /// Such as `ecs:RunTask`.
    pub action: String,
    /// The ARN as the handler will resolve it, or `*`.
    pub resource: String,
    /// The condition keys of this resource.
    pub keys: Keys,
    /// A trust policy, which must also allow the caller.
    pub trust: Option<Policy>,
    /// The resource's own policy, which can allow or deny by itself.
    pub resource_policy: Option<Policy>,
    /// Whether `resource_policy` must allow the caller or the caller's account, as a key policy must.
    pub is_resource_policy_required: bool,
    /// If set, only an explicit Deny rejects the call.
    pub is_allowed_by_default: bool,
    /// An alternative permission that is also sufficient.
    pub fallback: Option<Box<Need>>,
    /// Whether the resource can have an owner and does not exist. Policies then see the owner that the caller would give it.
    pub is_absent: bool,
}

impl Need {
    pub fn new(action: impl Into<String>, resource: impl Into<String>) -> Self {
        Self {
            action: action.into(),
            resource: resource.into(),
            keys: Keys::default(),
            trust: None,
            resource_policy: None,
            is_resource_policy_required: false,
            is_allowed_by_default: false,
            fallback: None,
            is_absent: false,
        }
    }

    /// A permission that policies can name in several ways. An Allow on any of these action and resource pairs allows it, and a
    /// Deny on any pair denies it.
    pub fn any_of(forms: &[(&str, &str)]) -> Vec<Self> {
        let each = || {
            forms
                .iter()
                .map(|(action, resource)| Self::new(*action, *resource))
        };
        let allowed = each().rev().reduce(|rest, one| Self {
            fallback: Some(Box::new(rest)),
            ..one
        });
        each()
            .map(|one| Self {
                is_allowed_by_default: true,
                ..one
            })
            .chain(allowed)
            .collect()
    }

    pub fn with_key(mut self, name: &str, value: impl Into<String>) -> Self {
        self.keys.add(name, value);
        self
    }

    /// Adds the owner of the resource's row, which need not exist.
    pub fn owned(mut self, state: &State, key: &RowKey) -> Self {
        self.is_absent = state.table().get(key).is_none();
        if let Some(owner) = state.table().owner(key) {
            self.keys.add(OWNER_KEY, owner.as_str());
        }
        self
    }

    /// Marks the permission for a list that `ownership::list_filter` narrows. Policies see the caller's home cluster as its owner.
    pub fn of_filtered_list(self) -> Self {
        Self {
            is_absent: true,
            ..self
        }
    }

    /// The name of the cluster that owns the resource.
    pub fn owner(&self) -> Option<&str> {
        self.keys.get(OWNER_KEY).next()
    }

    /// Adds the resource's tags, as `aws:ResourceTag/KEY` and under the service's own prefix.
    pub fn tagged(mut self, tags: Option<&Tags>) -> Self {
        let service = self.action.split(':').next().unwrap_or_default();
        for tag in tags.into_iter().flatten() {
            for prefix in ["aws", service] {
                self.keys
                    .add(format!("{prefix}:ResourceTag/{}", tag.key), &tag.value);
            }
        }
        self
    }
}

/// A member that is a string or a list of strings.
pub fn texts<'a>(
    input: &'a Map<String, Value>,
    member: &str,
) -> impl Iterator<Item = &'a str> + use<'a> {
    let items = input.get(member).map_or(&[][..], |value| {
        value
            .as_array()
            .map_or(std::slice::from_ref(value), Vec::as_slice)
    });
    items.iter().take(super::LIST_MAX).filter_map(Value::as_str)
}

/// The strings, numbers and booleans at a path such as `Targets.Arn`, which passes through lists.
pub fn values_at(input: &Map<String, Value>, path: &str) -> Vec<String> {
    let (member, rest) = path.split_once('.').unwrap_or((path, ""));
    let items = input.get(member).map_or(&[][..], |value| {
        value
            .as_array()
            .map_or(std::slice::from_ref(value), Vec::as_slice)
    });
    let values = items.iter().flat_map(|item| match (item, rest) {
        (Value::Object(members), _) => values_at(members, rest),
        (Value::String(text), "") => vec![text.clone()],
        (Value::Bool(_) | Value::Number(_), "") => vec![item.to_string()],
        _ => Vec::new(),
    });
    // Take one value more than the limit, so that the call is denied instead of being authorized on a truncated list.
    values.take(super::LIST_MAX + 1).collect()
}

/// One need for each value of the template's last member. Without a value, `resolve` gets `absent`.
pub fn each_named(
    operation: &Operation,
    input: &Map<String, Value>,
    absent: &str,
    resolve: impl Fn(String, &str) -> Need,
) -> Vec<Need> {
    let member = operation
        .resource
        .rsplit_once('{')
        .and_then(|(_, rest)| rest.split_once('}'));
    let Some((member, _)) = member else {
        return vec![Need::new(operation.action(), "*")];
    };
    let mut values: Vec<&str> = texts(input, member).collect();
    if values.is_empty() {
        values.push(absent);
    }
    values
        .into_iter()
        .map(|text| resolve(operation.action(), text))
        .collect()
}

/// For a service whose names need no resolving and whose row kinds are `SERVICE:TYPE`, as in the template `TYPE/{Name}`.
pub fn by_template(
    cx: &Context<'_>,
    operation: &Operation,
    input: &Map<String, Value>,
) -> Vec<Need> {
    let (service, prefix) = (
        operation.service,
        operation.resource.split('{').next().unwrap_or_default(),
    );
    let start = arn::regional(cx.arn_scope, service, "");
    each_named(operation, input, "*", |action, text| {
        let resource = if prefix.is_empty() {
            text.strip_prefix(&start).unwrap_or(text).to_owned()
        } else {
            format!("{prefix}{text}")
        };
        let key = resource
            .split_once('/')
            .map(|(kind, id)| RowKey::new(&format!("{service}:{kind}"), id));
        let row = key.and_then(|key| cx.state.table().get(&key));
        Need::new(action, format!("{start}{resource}")).tagged(row.map(|row| &row.value.tags))
    })
}

/// The action that setting or deleting one of Quorate's attributes needs, and the condition key with the attributes' names.
pub const SET_ATTRIBUTE: &str = "quorate:SetMachineAttribute";

pub const ATTRIBUTE_KEY: &str = "quorate:AttributeName";

pub fn to_mark_ingress(cx: &Context<'_>, cluster: &ClusterName) -> Need {
    on_cluster(cx, SET_ATTRIBUTE, cluster).with_key(ATTRIBUTE_KEY, INGRESS_ATTRIBUTE)
}

pub fn on_cluster(cx: &Context<'_>, action: &str, cluster: &ClusterName) -> Need {
    let arn = cx.arn_scope.cluster(cluster);
    let tags = cx.state.cluster(cluster).map(|it| &it.tags);
    Need::new(action, &arn)
        .tagged(tags)
        .with_key("ecs:cluster", arn)
}
