//! The lifecycle model for the linearizability search. Clusters, task definition revisions and tasks are each created, ended and read.

use serde_json::Value;

use super::search::Object;
use crate::history::{Call, Outcome, last_part};

/// The lifecycle state of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lifecycle {
    Absent,
    Active,
    Ended,
}

/// All lifecycle states.
pub(super) const ALL: [Lifecycle; 3] = [Lifecycle::Absent, Lifecycle::Active, Lifecycle::Ended];

/// An operation that changes or reads an object's lifecycle state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LifecycleOp {
    /// Creates the object, or reactivates a deleted cluster.
    Create,
    /// Deletes, deregisters or stops the object.
    End,
    /// A delete that failed because the object did not exist.
    EndMissing,
    /// A read that returned this state.
    Read(Lifecycle),
    /// A read of a task. Unlike other objects, a task can stop and later expire without any client request.
    ReadTask(Lifecycle),
}

/// The sequential specification of a lifecycle.
pub(super) struct LifecycleModel;

impl Object for LifecycleModel {
    type State = Lifecycle;
    type What = LifecycleOp;

    fn after(state: Lifecycle, what: &LifecycleOp) -> Vec<Lifecycle> {
        match (*what, state) {
            (LifecycleOp::Create, _) => vec![Lifecycle::Active],
            (LifecycleOp::End, Lifecycle::Active | Lifecycle::Ended) => vec![Lifecycle::Ended],
            (LifecycleOp::End, Lifecycle::Absent) => Vec::new(),
            (LifecycleOp::EndMissing, _) => [state]
                .into_iter()
                .filter(|state| *state == Lifecycle::Absent)
                .collect(),
            (LifecycleOp::Read(seen), _) => {
                [state].into_iter().filter(|state| *state == seen).collect()
            }
            // A task is absent before it is created and after it expires. It may expire without any client having seen it stopped.
            (LifecycleOp::ReadTask(seen), _) => {
                let by_itself = matches!(
                    (state, seen),
                    (Lifecycle::Active, Lifecycle::Ended | Lifecycle::Absent)
                        | (Lifecycle::Ended, Lifecycle::Ended | Lifecycle::Absent)
                );
                (state == seen || by_itself)
                    .then_some(seen)
                    .into_iter()
                    .collect()
            }
        }
    }
}

/// The lifecycle operations of a call, each with its object's name. A write with an unknown outcome is included because it may
/// have taken effect. A rejected write changed nothing.
pub(super) fn lifecycle_ops(call: &Call) -> Vec<(String, LifecycleOp)> {
    let mut lifecycle_ops = all_ops(call);
    lifecycle_ops.retain(|(object, _)| object != DEFAULT_CLUSTER);
    lifecycle_ops
}

/// The default cluster is not checked, because a joining agent reactivates it without any client request.
const DEFAULT_CLUSTER: &str = "cluster default";

fn all_ops(call: &Call) -> Vec<(String, LifecycleOp)> {
    match (&call.outcome, call.output()) {
        (_, Some(output)) => completed_ops(call, output),
        (Outcome::Unknown, None) => possible_ops(call),
        (Outcome::Answered { status, .. }, None) if *status >= 500 && !call.is_void() => {
            possible_ops(call)
        }
        (Outcome::Answered { .. }, None) => rejected_ops(call),
    }
}

fn cluster(name: &str) -> String {
    format!("cluster {}", last_part(name))
}

fn revision(id: &str) -> String {
    format!("revision {}", last_part(id))
}

fn task(id: &str) -> String {
    format!("task {}", last_part(id))
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn completed_ops(call: &Call, output: &Value) -> Vec<(String, LifecycleOp)> {
    let list = |member: &str| output[member].as_array().into_iter().flatten();
    let missing = |name: fn(&str) -> String, op: LifecycleOp| {
        list("failures")
            .filter(|one| one["reason"] == "MISSING")
            .map(move |one| (name(text(&one["arn"])), op))
    };
    let lifecycle = |one: &Value| {
        if one["status"] == "ACTIVE" {
            Lifecycle::Active
        } else {
            Lifecycle::Ended
        }
    };
    match call.operation.as_str() {
        "CreateCluster" => vec![(
            cluster(text(&output["cluster"]["clusterArn"])),
            LifecycleOp::Create,
        )],
        "DeleteCluster" => vec![(
            cluster(text(&output["cluster"]["clusterArn"])),
            LifecycleOp::End,
        )],
        "DescribeClusters" => list("clusters")
            .map(|one| {
                (
                    cluster(text(&one["clusterName"])),
                    LifecycleOp::Read(lifecycle(one)),
                )
            })
            .chain(missing(cluster, LifecycleOp::Read(Lifecycle::Absent)))
            .collect(),
        "RegisterTaskDefinition" => vec![(
            revision(text(&output["taskDefinition"]["taskDefinitionArn"])),
            LifecycleOp::Create,
        )],
        "DeregisterTaskDefinition" => vec![(
            revision(text(&output["taskDefinition"]["taskDefinitionArn"])),
            LifecycleOp::End,
        )],
        "DescribeTaskDefinition" => {
            let one = &output["taskDefinition"];
            vec![(
                revision(text(&one["taskDefinitionArn"])),
                LifecycleOp::Read(lifecycle(one)),
            )]
        }
        // A retried RunTask returns the first attempt's tasks, which may have stopped since. Calls with a token are therefore skipped.
        "RunTask" | "StartTask" if call.text("clientToken").is_empty() => list("tasks")
            .map(|one| (task(text(&one["taskArn"])), LifecycleOp::Create))
            .collect(),
        "StopTask" => vec![(task(text(&output["task"]["taskArn"])), LifecycleOp::End)],
        "DescribeTasks" => {
            let desired = |one: &Value| {
                if one["desiredStatus"] == "RUNNING" {
                    Lifecycle::Active
                } else {
                    Lifecycle::Ended
                }
            };
            list("tasks")
                .map(|one| {
                    (
                        task(text(&one["taskArn"])),
                        LifecycleOp::ReadTask(desired(one)),
                    )
                })
                .chain(missing(task, LifecycleOp::ReadTask(Lifecycle::Absent)))
                .collect()
        }
        _ => Vec::new(),
    }
}

/// The operations that a call with an unknown outcome may have performed. Only objects that the request names are included,
/// because no client has learned the ids of the others.
fn possible_ops(call: &Call) -> Vec<(String, LifecycleOp)> {
    match call.operation.as_str() {
        "CreateCluster" => vec![(cluster(call.text("clusterName")), LifecycleOp::Create)],
        "DeleteCluster" => vec![(cluster(call.text("cluster")), LifecycleOp::End)],
        "DeregisterTaskDefinition" => {
            vec![(revision(call.text("taskDefinition")), LifecycleOp::End)]
        }
        "StopTask" => vec![(task(call.text("task")), LifecycleOp::End)],
        _ => Vec::new(),
    }
}

fn rejected_ops(call: &Call) -> Vec<(String, LifecycleOp)> {
    let nothing_there =
        call.operation == "DeleteCluster" && call.refusal() == Some("ClusterNotFoundException");
    nothing_there
        .then(|| (cluster(call.text("cluster")), LifecycleOp::EndMissing))
        .into_iter()
        .collect()
}
