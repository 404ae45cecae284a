//! A group's lifecycle hooks, scaling policies and scheduled actions. They are stored in the group's row, and have no effect.

use quorate_aws::arn;
use quorate_aws::exception::Exception;
use quorate_aws::paging::Paging;
use quorate_resources::Empty;
use quorate_services_base::context::Context;
use quorate_services_base::json::{items, text};
use quorate_services_base::records::{Changes, Record, refuse_members};
use quorate_services_base::request::{derived_uuid, validation};
use serde::Deserialize;
use serde::Serialize;
use serde_json::Value;

use super::rows::{self, Group, NAMES_MAX, page};

/// The names that the API uses for one kind of part.
#[derive(Clone, Copy)]
pub(super) struct PartKind {
    name: &'static str,
    /// The member of a Describe response that has the parts.
    list: &'static str,
    /// The member that has the part's ARN, the resource type in that ARN, and the label of the name in that ARN.
    arn: Option<[&'static str; 3]>,
    /// The default members, as JSON.
    defaults: &'static str,
}

pub(super) const HOOK: PartKind = PartKind {
    name: "LifecycleHookName",
    list: "LifecycleHooks",
    arn: None,
    defaults: r#"{"DefaultResult": "ABANDON"}"#,
};
const POLICY: PartKind = PartKind {
    name: "PolicyName",
    list: "ScalingPolicies",
    arn: Some(["PolicyARN", "scalingPolicy", "policyName"]),
    defaults: r#"{"PolicyType": "SimpleScaling", "Enabled": true}"#,
};
const ACTION: PartKind = PartKind {
    name: "ScheduledActionName",
    list: "ScheduledUpdateGroupActions",
    arn: Some([
        "ScheduledActionARN",
        "scheduledUpdateGroupAction",
        "scheduledActionName",
    ]),
    defaults: "{}",
};

/// Finds the group that a request names.
fn named(cx: &Context<'_>, request: &Value) -> Result<Record<Group>, Exception> {
    rows::find(
        cx,
        &Common::of(request)
            .auto_scaling_group_name
            .unwrap_or_default(),
    )
}

/// The texts of a list in a request.
fn names<'a>(request: &'a Value, member: &str) -> Result<Vec<&'a str>, Exception> {
    quorate_aws::input::check_at_most(member, items(&request[member]), NAMES_MAX)?;
    Ok(items(&request[member]).iter().map(text).collect())
}

/// The members that are read of a part, or of a request about parts.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Common {
    auto_scaling_group_name: Option<String>,
    policy_type: String,
    #[serde(rename = "PolicyARN")]
    policy_arn: Option<String>,
}

impl Common {
    fn of(members: &Value) -> Self {
        Self::deserialize(members).unwrap_or_default()
    }
}

#[derive(Serialize)]
pub(super) struct Put {
    #[serde(rename = "PolicyARN")]
    policy_arn: Option<String>,
}

fn kind_of(cx: &Context<'_>) -> PartKind {
    match cx.operation {
        name if name.contains("Hook") => HOOK,
        name if name.contains("Polic") => POLICY,
        _ => ACTION,
    }
}

/// Adds or replaces a part, and returns the part as it is stored.
pub(super) fn insert(
    cx: &Context<'_>,
    group: &mut Group,
    kind: PartKind,
    group_name: &str,
    given: Value,
) -> Value {
    let name = text(&given[kind.name]).to_owned();
    let mut part: Value = serde_json::from_str(kind.defaults).expect("the defaults are JSON");
    if let Value::Object(members) = given {
        for (member, value) in members.into_iter().filter(|(_, it)| !it.is_null()) {
            part[member] = value;
        }
    }
    part["AutoScalingGroupName"] = group_name.into();
    if let Some([member, resource, label]) = kind.arn {
        let id = derived_uuid(format_args!("{group_name}:{name}"));
        part[member] = arn::regional(
            cx.arn_scope,
            super::NAME,
            &format!("{resource}:{id}:autoScalingGroupName/{group_name}:{label}/{name}"),
        )
        .into();
    }
    group
        .parts
        .entry(kind.name.to_owned())
        .or_default()
        .insert(name, part.clone());
    part
}

pub(super) fn put(
    cx: &Context<'_>,
    request: Value,
    changes: &mut Changes,
) -> Result<Put, Exception> {
    let mut group = named(cx, &request)?;
    let part = insert(cx, &mut group.data, kind_of(cx), &group.key.id, request);
    rows::save(&group, changes)?;
    Ok(Put {
        policy_arn: Common::of(&part).policy_arn,
    })
}

pub(super) fn describe(
    cx: &Context<'_>,
    request: Value,
    paging: &Paging,
) -> Result<Value, Exception> {
    refuse_members(&["StartTime", "EndTime"].map(|it| (it, !request[it].is_null())))?;
    let kind = kind_of(cx);
    let wanted = names(&request, &format!("{}s", kind.name))?;
    let types = names(&request, "PolicyTypes")?;
    let groups = match Common::of(&request).auto_scaling_group_name {
        None => Record::<Group>::list(cx.state, "").collect(),
        Some(name) => vec![rows::find(cx, &name)?],
    };
    let mut found = Vec::new();
    for mut group in groups {
        let parts = group
            .data
            .parts
            .remove(kind.name)
            .unwrap_or_default()
            .into_iter();
        let parts = parts.filter(|(name, part)| {
            (wanted.is_empty() || wanted.contains(&name.as_str()))
                && (types.is_empty() || types.contains(&Common::of(part).policy_type.as_str()))
        });
        found.extend(parts.map(|(name, part)| (format!("{}:{name}", group.key.id), part)));
    }
    found.sort_by(|(one, _), (other, _)| one.cmp(other));
    page(paging, kind.list, found.into_iter())
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: Value,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let kind = kind_of(cx);
    let mut group = named(cx, &request)?;
    let name = text(&request[kind.name]);
    if group
        .data
        .parts
        .get_mut(kind.name)
        .and_then(|it| it.remove(name))
        .is_none()
    {
        return Err(validation(format!("{} {name} not found", kind.name)));
    }
    changes.put(&group);
    Ok(Empty {})
}
