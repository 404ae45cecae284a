//! DescribeChanges, a Quorate extension: shows what changed between two points in time, and whose calls caused each change.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};

use bytes::Bytes;
use quorate_aws::exception::Exception;
use quorate_aws::input::Input;
use quorate_core::history::{AppliedEntry, At, Cause};
use quorate_core::ids::{ClusterName, TaskId};
use quorate_core::{Change, Command, Item, Millis, State};
use quorate_operations::admin;
use quorate_operations::admin::DescribeChanges;
use quorate_services_base::context::Context;
use quorate_services_ecs::ecs::render::capacity::ProviderJson;
use quorate_services_ecs::ecs::render::cluster::ClusterJson;
use quorate_services_ecs::ecs::render::definition::definition;
use quorate_services_ecs::ecs::render::instance::{Include, InstanceJson};
use quorate_services_ecs::ecs::render::service::service;
use quorate_services_ecs::ecs::render::task::TaskJson;
use quorate_services_ecs::ecs::{clusters, render};
use serde::Serialize;
use serde_json::{Value, json};

use super::causes::cause_name;
use super::past;

/// The maximum number of objects in a response. Further objects are only counted.
const SHOWN_MAX: usize = 500;
/// The maximum number of causes that are shown for one object.
const CAUSES_MAX: usize = 10;
/// Members that the comparison ignores, because they change whenever anything else does.
const NOISE: [&str; 2] = ["version", "events"];

/// Handles DescribeChanges. Compares the state at `from` with the state at `to`, which defaults to now.
pub(crate) fn describe(cx: &Context<'_>, input: Input) -> Result<Bytes, Exception> {
    let asked: DescribeChanges = input.read()?;
    let cluster = asked
        .cluster
        .map(|text| clusters::existing(cx, Some(&text)));
    let cluster = cluster.transpose()?.map(|cluster| &cluster.name);
    let from = past::moment(&asked.from, cx.now)?;
    let to = match &asked.to {
        Some(text) => past::moment(text, cx.now)?,
        None => At::Index(cx.state.applied_index()),
    };
    let is_reversed = match (from, to) {
        (At::Index(from), At::Index(to)) => from > to,
        (At::Time(from), At::Time(to)) => from > to,
        _ => false,
    };
    if is_reversed {
        return Err(Exception::invalid_parameter(
            "from is later than to. Swap the two values.",
        ));
    }
    let (before, passed) = cx.history.encoded_between(from, to).map_err(past::gone)?;
    let after = match passed.last() {
        None => before.clone(),
        Some(last) if last.index >= cx.state.applied_index() => cx.state.clone(),
        Some(last) => cx
            .history
            .state(At::Index(last.index))
            .map_err(past::gone)?,
    };
    let (changes, left_out_count) =
        differences(cx, [&before, &after], &passed, cluster, asked.without_tasks);
    Ok(render::body(&admin::Changes {
        changes,
        left_out_count,
    }))
}

/// Compares the objects that the log entries touched. After [`SHOWN_MAX`] differences, the rest are only counted.
fn differences(
    cx: &Context<'_>,
    states: [&State; 2],
    passed: &[AppliedEntry],
    cluster: Option<&ClusterName>,
    without_tasks: bool,
) -> (Vec<admin::Change>, usize) {
    let mut touched: BTreeMap<&Change, Vec<(&AppliedEntry, &Cause)>> = BTreeMap::new();
    for entry in passed
        .iter()
        .take_while(|it| it.index <= states[1].applied_index())
    {
        for one in entry.causes.iter().filter(|it| {
            !without_tasks || !matches!(it.change, Change::Task { .. } | Change::Waiting(_))
        }) {
            touched.entry(&one.change).or_default().push((entry, one));
        }
    }
    touched.retain(|change, _| {
        cluster.is_none_or(|name| {
            states
                .iter()
                .rev()
                .any(|state| cluster_of(state, change) == Some(name))
        })
    });
    let (mut touched, mut decoded) = (touched.into_iter(), BTreeMap::new());
    let compared = touched.by_ref().filter_map(|(change, causes)| {
        let [was, is] = states.map(|state| Object::find(cx, state, change));
        let mut shown = difference(was, is)?;
        for (passed, one) in newest_first(causes, |(_, one)| one.is_call) {
            let entry = decoded.entry(passed.index).or_insert_with(|| passed.read());
            shown
                .causes
                .push(cause(&entry.items[one.item], passed.index, entry.at));
        }
        Some(shown)
    });
    (compared.take(SHOWN_MAX).collect(), touched.len())
}

fn cluster_of<'a>(state: &'a State, change: &'a Change) -> Option<&'a ClusterName> {
    match change {
        Change::Cluster(name) => Some(name),
        Change::Service(key) => Some(&key.cluster),
        Change::Instance(id) => Some(&state.instance(id)?.cluster),
        Change::Task { task, .. } | Change::Waiting(task) => state.cluster_of_task(task),
        Change::Definition(_) | Change::Node(_) | Change::Provider(_) => None,
    }
}

fn difference(was: Option<Object>, is: Option<Object>) -> Option<admin::Change> {
    let mut members = Vec::new();
    let (change, object) = match (was, is) {
        (None, None) => return None,
        (None, Some(is)) => ("CREATED", is),
        (Some(was), None) => ("DELETED", was),
        (Some(was), Some(is)) => {
            compare(String::new(), &was.shown, &is.shown, &mut members);
            if members.is_empty() {
                return None;
            }
            ("UPDATED", is)
        }
    };
    Some(admin::Change {
        resource_arn: object.arn,
        change: change.to_owned(),
        members,
        causes: Vec::new(),
    })
}

/// Shortens a long list of causes. Keeps the newest cause, the first cause, and the newest API calls between them, which the
/// scheduler's steps would otherwise crowd out.
fn newest_first<T>(mut causes: Vec<T>, is_call: impl Fn(&T) -> bool) -> Vec<T> {
    if causes.len() > CAUSES_MAX {
        let older: Vec<T> = causes.drain(1..=causes.len() - CAUSES_MAX).collect();
        let calls = older.into_iter().rev().filter(is_call);
        calls
            .take(CAUSES_MAX)
            .for_each(|call| causes.insert(1, call));
    }
    causes.reverse();
    causes
}

/// Adds each difference between two JSON values to `found`, with its path.
fn compare(path: String, was: &Value, is: &Value, found: &mut Vec<admin::ChangedMember>) {
    match (was, is) {
        _ if was == is => {}
        (Value::Object(old), Value::Object(new)) => {
            let added = new.keys().filter(|name| !old.contains_key(*name));
            for name in old.keys().chain(added) {
                if !NOISE.contains(&name.as_str()) {
                    let dot = if path.is_empty() { "" } else { "." };
                    let member = |of: &serde_json::Map<_, _>| of.get(name).cloned();
                    let (old, new) = (
                        member(old).unwrap_or_default(),
                        member(new).unwrap_or_default(),
                    );
                    compare(format!("{path}{dot}{name}"), &old, &new, found);
                }
            }
        }
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            for (place, (old, new)) in old.iter().zip(new).enumerate() {
                compare(format!("{path}[{place}]"), old, new, found);
            }
        }
        _ => found.push(admin::ChangedMember {
            member: path,
            from: was.clone(),
            to: is.clone(),
        }),
    }
}

/// The command that touched an object, and whose call it was.
fn cause(item: &Item, index: u64, at: Millis) -> admin::ChangeCause {
    let request = item.by.as_ref().map(|_| {
        let id = uuid::Uuid::from_u128(item.request.as_u128());
        id.to_string()
    });
    let command = name(&item.command);
    let is_named =
        matches!(&item.command, Command::StartTasks { asked: Some(asked), .. } if asked.is_named);
    let is_scaling = matches!(item.command.parts(), [_, Command::UpdateService(_)]);
    let is_fleet = item.command.parts().iter().skip(1).any(|part| {
        matches!(
            part,
            Command::SetDraining { .. }
                | Command::DeregisterInstance { .. }
                | Command::PutAttributes { .. }
        )
    });
    let name = match () {
        () if is_named => "StartTask",
        () if is_scaling => "autoscaling",
        () if is_fleet => "roll or managed scaling",
        () => cause_name(&command),
    };
    admin::ChangeCause {
        name: name.to_owned(),
        command,
        principal: item.by.as_ref().map(ToString::to_string),
        request_id: request,
        index,
        at: at.as_epoch_seconds(),
    }
}

/// The name of the command's variant. Most variants are named after ECS operations.
fn name(command: &Command) -> String {
    /// A writer that collects letters, and fails at the first other character.
    struct VariantName(String);
    impl fmt::Write for VariantName {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            let letters = text.chars().take_while(char::is_ascii_alphabetic);
            self.0.extend(letters);
            match text.chars().all(|one| one.is_ascii_alphabetic()) {
                true => Ok(()),
                false => Err(fmt::Error),
            }
        }
    }
    let mut variant = VariantName(String::new());
    // The error is expected: it stops formatting after the variant's name.
    let _ = write!(variant, "{command:?}");
    variant.0
}

/// A resource that can change, in the form that its Describe call returns.
struct Object {
    arn: String,
    shown: Value,
}

impl Object {
    fn find(cx: &Context<'_>, state: &State, change: &Change) -> Option<Self> {
        let arn_scope = cx.arn_scope;
        let (arn, shown) = match change {
            Change::Cluster(name) => {
                let shown = ClusterJson::of(state, arn_scope, state.cluster(name)?, clusters::ALL);
                (arn_scope.cluster(name), value(&shown))
            }
            Change::Definition(id) => {
                let shown = definition(arn_scope, state.definition(id)?);
                (arn_scope.definition(id), value(&shown))
            }
            Change::Task { task, .. } | Change::Waiting(task) => {
                return Self::task(cx, state, *task);
            }
            Change::Instance(id) => {
                let instance = state.instance(id)?;
                let include = Include {
                    health: false,
                    tags: true,
                };
                let shown = value(&InstanceJson::of(state, arn_scope, instance, include));
                let cluster = &instance.cluster;
                (arn_scope.instance(cluster, *id), shown)
            }
            Change::Node(id) => {
                let node = state.node(*id)?;
                let shown = json!({
                    "peerAddress": node.peer_address, "apiAddress": node.api_address, "version": node.version,
                });
                (format!("node/{id}"), shown)
            }
            Change::Service(key) => {
                let shown = service(state, arn_scope, state.service(key)?, true);
                (arn_scope.service(key), value(&shown))
            }
            Change::Provider(name) => {
                let shown = ProviderJson::of(state, arn_scope, state.provider(name)?, true);
                (arn_scope.provider(name), value(&shown))
            }
        };
        Some(Self { arn, shown })
    }

    fn task(cx: &Context<'_>, state: &State, id: TaskId) -> Option<Self> {
        let cluster = state.cluster_of_task(&id)?;
        let shown = TaskJson::find(state, cx.arn_scope, id, true)?;
        Some(Self {
            arn: cx.arn_scope.task(cluster, id),
            shown: value(&shown),
        })
    }
}

fn value(shown: &impl Serialize) -> Value {
    serde_json::to_value(shown).expect("text keys and finite numbers")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_many_causes_the_first_is_told_too() {
        let causes = |count: u64| newest_first((1..=count).collect(), |_| false);
        assert_eq!(causes(3), [3, 2, 1]);
        assert_eq!(causes(10).len(), 10);
        assert_eq!(causes(30), [30, 29, 28, 27, 26, 25, 24, 23, 22, 1]);
        let kept = newest_first((1..=30).collect(), |index| matches!(index, 5 | 7));
        assert_eq!(kept[8..], [22, 7, 5, 1]);
    }
}
