//! Generates a test client's random API requests.

use std::collections::VecDeque;

use fastrand::Rng;
use quorate_judge::invariants::REGISTER;
use serde_json::{Value, json};

use super::fixtures::{Fixtures, JOB};

/// A client starts no more tasks once it has this many, because tasks are real processes.
const TASKS_MAX: usize = 3;
/// The most task ARNs that a client remembers for `DescribeTasks`.
const SEEN_MAX: usize = 40;
/// The number of ECS cluster names that clients create and delete.
const CLUSTERS: u32 = 8;

/// The kinds of requests that a client sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    WriteTag,
    ReadTag,
    RunTask,
    StopTask,
    DescribeTasks,
    ListTasks,
    Register,
    Deregister,
    DescribeDefinition,
    CreateCluster,
    DeleteCluster,
    DescribeClusters,
    DescribeServices,
    DescribeInstances,
}

/// The percentage of requests of each kind.
const KINDS: [(Kind, u32); 14] = [
    (Kind::WriteTag, 15),
    (Kind::ReadTag, 20),
    (Kind::RunTask, 3),
    (Kind::StopTask, 2),
    (Kind::DescribeTasks, 14),
    (Kind::ListTasks, 6),
    (Kind::Register, 3),
    (Kind::Deregister, 1),
    (Kind::DescribeDefinition, 5),
    (Kind::CreateCluster, 4),
    (Kind::DeleteCluster, 3),
    (Kind::DescribeClusters, 8),
    (Kind::DescribeServices, 10),
    (Kind::DescribeInstances, 6),
];

/// An API request that can be sent to any node.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Request {
    pub(super) operation: &'static str,
    pub(super) body: Value,
    /// Whether the request is safe to retry: it is read-only, has a client token, or is idempotent.
    pub(super) is_repeatable: bool,
}

/// The resources that one client has learned about from its responses.
#[derive(Default)]
pub(super) struct KnownResources {
    /// The tasks that this client started and has not stopped.
    pub(super) tasks: VecDeque<String>,
    /// Recently seen tasks, including those of other clients.
    seen: VecDeque<String>,
    /// The task definition revisions that this client registered.
    revisions: VecDeque<String>,
    instances: Vec<String>,
}

pub(super) fn draw(rng: &mut Rng) -> Kind {
    let all = KINDS.iter().map(|(_, weight)| weight).sum();
    let mut drawn = rng.u32(0..all);
    let kind = KINDS.iter().find(|(_, weight)| {
        let is_it = drawn < *weight;
        drawn = drawn.saturating_sub(*weight);
        is_it
    });
    kind.map_or(Kind::ReadTag, |(kind, _)| *kind)
}

impl KnownResources {
    /// Builds a request of the given kind. Falls back to reading a tag if the client knows no suitable resource.
    pub(super) fn request(
        &mut self,
        kind: Kind,
        request_id: &str,
        fixtures: &Fixtures,
        rng: &mut Rng,
    ) -> Request {
        let cluster = format!("c{}", rng.u32(0..CLUSTERS));
        let asked = match kind {
            Kind::RunTask if self.tasks.len() < TASKS_MAX => Some(json!({
                "taskDefinition": JOB, "count": rng.u32(1..=2), "startedBy": request_id, "clientToken": request_id,
            })),
            Kind::RunTask | Kind::StopTask => {
                return self.stop().unwrap_or_else(|| read_tag(fixtures, rng));
            }
            Kind::WriteTag => {
                let tags = json!([{ "key": REGISTER, "value": request_id }]);
                Some(json!({ "resourceArn": pick(&fixtures.registers, rng), "tags": tags }))
            }
            Kind::DescribeTasks => {
                let count = rng.usize(1..=8);
                let some: Vec<&String> = self.seen.iter().rev().take(count).collect();
                (!some.is_empty()).then(|| json!({ "tasks": some }))
            }
            Kind::ListTasks => Some(json!({})),
            Kind::Register => Some(super::fixtures::definition(&format!("f{}", rng.u32(0..4)))),
            Kind::Deregister => {
                let revision = self.revisions.pop_front();
                revision.map(|revision| json!({ "taskDefinition": revision }))
            }
            Kind::DescribeDefinition => {
                let revision = self.revisions.back();
                revision.map(|revision| json!({ "taskDefinition": revision }))
            }
            Kind::CreateCluster => Some(json!({ "clusterName": cluster })),
            Kind::DeleteCluster => Some(json!({ "cluster": cluster })),
            Kind::DescribeClusters => Some(json!({ "clusters": [cluster] })),
            Kind::DescribeServices if !fixtures.services.is_empty() => {
                Some(json!({ "services": &*fixtures.services }))
            }
            Kind::DescribeInstances if self.instances.is_empty() => {
                return Request::read("ListContainerInstances", json!({}));
            }
            Kind::DescribeInstances => Some(json!({ "containerInstances": self.instances })),
            Kind::DescribeServices | Kind::ReadTag => None,
        };
        asked.map_or_else(
            || read_tag(fixtures, rng),
            |body| Request {
                operation: kind.operation(),
                body,
                is_repeatable: kind != Kind::Register,
            },
        )
    }

    /// Builds a request that stops the client's oldest task.
    fn stop(&mut self) -> Option<Request> {
        let task = self.tasks.pop_front()?;
        Some(Request {
            operation: "StopTask",
            body: json!({ "task": task }),
            is_repeatable: true,
        })
    }

    /// Remembers the resources in a successful response.
    pub(super) fn learn(&mut self, operation: &str, output: &Value) {
        let list = |member: &str| output[member].as_array().cloned().unwrap_or_default();
        let text = |value: &Value| value.as_str().map(str::to_owned);
        match operation {
            "RunTask" => {
                let arns = list("tasks")
                    .into_iter()
                    .filter_map(|task| text(&task["taskArn"]));
                for arn in arns {
                    if !self.tasks.contains(&arn) {
                        self.tasks.push_back(arn.clone());
                    }
                    self.see(arn);
                }
            }
            "ListTasks" => list("taskArns")
                .iter()
                .filter_map(text)
                .for_each(|arn| self.see(arn)),
            "ListContainerInstances" => {
                self.instances = list("containerInstanceArns")
                    .iter()
                    .filter_map(text)
                    .collect();
            }
            "RegisterTaskDefinition" => self.revisions.push_back(super::fixtures::revision(output)),
            _ => {}
        }
    }

    fn see(&mut self, task: String) {
        if !self.seen.contains(&task) {
            self.seen.push_back(task);
        }
        if self.seen.len() > SEEN_MAX {
            self.seen.pop_front();
        }
    }
}

impl Request {
    fn read(operation: &'static str, body: Value) -> Self {
        Self {
            operation,
            body,
            is_repeatable: true,
        }
    }
}

impl Kind {
    const fn operation(self) -> &'static str {
        match self {
            Self::WriteTag => "TagResource",
            Self::ReadTag => "ListTagsForResource",
            Self::RunTask => "RunTask",
            Self::StopTask => "StopTask",
            Self::DescribeTasks => "DescribeTasks",
            Self::ListTasks => "ListTasks",
            Self::Register => "RegisterTaskDefinition",
            Self::Deregister => "DeregisterTaskDefinition",
            Self::DescribeDefinition => "DescribeTaskDefinition",
            Self::CreateCluster => "CreateCluster",
            Self::DeleteCluster => "DeleteCluster",
            Self::DescribeClusters => "DescribeClusters",
            Self::DescribeServices => "DescribeServices",
            Self::DescribeInstances => "DescribeContainerInstances",
        }
    }
}

fn read_tag(fixtures: &Fixtures, rng: &mut Rng) -> Request {
    let asked = json!({ "resourceArn": pick(&fixtures.registers, rng) });
    Request::read(Kind::ReadTag.operation(), asked)
}

fn pick<'a>(from: &'a [String], rng: &mut Rng) -> &'a str {
    &from[rng.usize(0..from.len())]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fixtures() -> Fixtures {
        Fixtures {
            registers: ["arn:r".to_owned()].into(),
            services: ["web-0".to_owned()].into(),
        }
    }

    #[test]
    fn a_client_without_resources_reads_a_tag() {
        let mut rng = Rng::with_seed(1);
        for kind in [
            Kind::StopTask,
            Kind::DescribeTasks,
            Kind::Deregister,
            Kind::ReadTag,
        ] {
            let request = KnownResources::default().request(kind, "w1", &fixtures(), &mut rng);
            assert_eq!(request.operation, "ListTagsForResource");
        }
    }

    #[test]
    fn a_client_ends_tasks_instead_of_running_ever_more() {
        let (mut rng, mut known) = (Rng::with_seed(1), KnownResources::default());
        let tasks: Vec<Value> = (0..TASKS_MAX)
            .map(|task| json!({ "taskArn": task.to_string() }))
            .collect();
        assert_eq!(
            known
                .request(Kind::RunTask, "w1", &fixtures(), &mut rng)
                .operation,
            "RunTask"
        );
        known.learn("RunTask", &json!({ "tasks": tasks }));
        let request = known.request(Kind::RunTask, "w2", &fixtures(), &mut rng);
        assert_eq!(
            (request.operation, request.body),
            ("StopTask", json!({ "task": "0" }))
        );
    }

    #[test]
    fn every_kind_is_drawn_by_its_weight() {
        let mut rng = Rng::with_seed(1);
        let drawn: Vec<Kind> = (0..10_000).map(|_| draw(&mut rng)).collect();
        for (kind, weight) in KINDS {
            let count = drawn.iter().filter(|one| **one == kind).count() as u32;
            assert!(
                count.abs_diff(weight * 100) < 40 + weight * 20,
                "{kind:?}: {count}"
            );
        }
    }
}
