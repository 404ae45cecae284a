//! Generates random requests for clusters, task definitions, tasks and instances.

use quorate_core::ids::ClusterName;
use rand::RngExt;
use rand::rngs::SmallRng;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::known::Known;
use super::mix::{Mix, pick};
use crate::invariants::ATTEMPT;

/// The maximum number of tasks or instances that one call names.
pub(super) const IDS_PER_CALL_MAX: usize = 4;

/// The built-in capacity providers, which need not be created.
pub(super) const PROVIDERS: [&str; 2] = ["FARGATE", "FARGATE_SPOT"];

/// The kinds of request, other than requests that concern services.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// CreateCluster.
    CreateCluster,
    /// DeleteCluster.
    DeleteCluster,
    /// DescribeClusters.
    DescribeClusters,
    /// ListClusters.
    ListClusters,
    /// RegisterTaskDefinition.
    Register,
    /// DeregisterTaskDefinition.
    Deregister,
    /// DescribeTaskDefinition.
    DescribeDefinition,
    /// ListTaskDefinitions.
    ListDefinitions,
    /// ListTaskDefinitionFamilies.
    ListFamilies,
    /// RunTask, mostly with a client token.
    RunTask,
    /// StartTask.
    StartTask,
    /// StopTask.
    StopTask,
    /// DescribeTasks.
    DescribeTasks,
    /// ListTasks.
    ListTasks,
    /// ListContainerInstances.
    ListInstances,
    /// DescribeContainerInstances.
    DescribeInstances,
    /// DeregisterContainerInstance.
    DeregisterInstance,
}

impl Kind {
    /// Every kind with its default weight. Deregistering an instance is rare, because instances are few and do not come back.
    pub(super) const ALL: [(Self, u32); 17] = [
        (Self::CreateCluster, 12),
        (Self::DeleteCluster, 8),
        (Self::DescribeClusters, 20),
        (Self::ListClusters, 6),
        (Self::Register, 16),
        (Self::Deregister, 8),
        (Self::DescribeDefinition, 14),
        (Self::ListDefinitions, 6),
        (Self::ListFamilies, 4),
        (Self::RunTask, 40),
        (Self::StartTask, 12),
        (Self::StopTask, 36),
        (Self::DescribeTasks, 40),
        (Self::ListTasks, 20),
        (Self::ListInstances, 12),
        (Self::DescribeInstances, 16),
        (Self::DeregisterInstance, 1),
    ];
}

/// A request that is not yet addressed to a node. Each attempt to send it is a separate call.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Request {
    pub(super) operation: &'static str,
    pub(super) body: Value,
    /// Whether the request is safe to retry: it is a read, has a client token, or is naturally idempotent.
    pub(super) is_idempotent: bool,
}

/// Generates one random request from the workload parameters and the resources that the client knows.
pub(super) struct RequestGenerator<'a> {
    pub(super) mix: &'a Mix,
    pub(super) rng: &'a mut SmallRng,
    pub(super) known: &'a Known,
    /// The unique mark that identifies the request's effects.
    pub(super) mark: &'a str,
}

impl RequestGenerator<'_> {
    /// Generates a request of this kind. Returns `None` if the client knows no resource to apply it to.
    pub(super) fn make(&mut self, kind: Kind) -> Option<Request> {
        let (operation, body) = match kind {
            Kind::CreateCluster => ("CreateCluster", json!({ "clusterName": self.cluster() })),
            Kind::DeleteCluster => ("DeleteCluster", json!({ "cluster": self.cluster() })),
            Kind::DescribeClusters if self.uses_provider() => {
                ("PutClusterCapacityProviders", self.providers())
            }
            Kind::DescribeClusters => ("DescribeClusters", json!({ "clusters": self.clusters() })),
            Kind::ListClusters => ("ListClusters", self.paged(Map::new())),
            Kind::Register => ("RegisterTaskDefinition", self.definition()),
            Kind::Deregister => (
                "DeregisterTaskDefinition",
                json!({ "taskDefinition": self.known.definitions.pick(self.rng)? }),
            ),
            Kind::DescribeDefinition => (
                "DescribeTaskDefinition",
                json!({ "taskDefinition": self.pick_definition() }),
            ),
            Kind::ListDefinitions => ("ListTaskDefinitions", self.definitions_listed()),
            Kind::ListFamilies => {
                let filter = self.some_member("status", &["ACTIVE", "INACTIVE", "ALL"]);
                ("ListTaskDefinitionFamilies", self.paged(filter))
            }
            Kind::RunTask => return self.run_task(),
            Kind::StartTask => return self.start_task(),
            Kind::StopTask => {
                let (cluster, task) = self.known.tasks.pick(self.rng)?;
                (
                    "StopTask",
                    json!({ "cluster": cluster, "task": task, "reason": self.mark }),
                )
            }
            Kind::DescribeTasks => ("DescribeTasks", self.tasks_described()?),
            Kind::ListTasks => ("ListTasks", self.tasks_listed()),
            Kind::ListInstances => {
                let mut filter = self.some_member("status", &["ACTIVE", "DRAINING"]);
                filter.insert("cluster".into(), self.cluster().into());
                ("ListContainerInstances", self.paged(filter))
            }
            Kind::DescribeInstances => {
                let (cluster, id) = self.known.instances.pick(self.rng)?;
                (
                    "DescribeContainerInstances",
                    json!({ "cluster": cluster, "containerInstances": [id] }),
                )
            }
            Kind::DeregisterInstance => {
                let (cluster, id) = self.known.instances.pick(self.rng)?;
                let force = self.rng.random_ratio(1, 2);
                (
                    "DeregisterContainerInstance",
                    json!({ "cluster": cluster, "containerInstance": id, "force": force }),
                )
            }
        };
        Some(Request {
            operation,
            body,
            is_idempotent: kind != Kind::Register,
        })
    }

    /// Picks a cluster: usually the default cluster, which has the instances.
    pub(super) fn cluster(&mut self) -> String {
        let default = ClusterName::default_cluster();
        match self.rng.random_range(0..self.mix.clusters + 3) {
            number if number < self.mix.clusters => format!("c{number}"),
            _ => default.to_string(),
        }
    }

    fn clusters(&mut self) -> Vec<String> {
        let mut names: Vec<String> = (0..self.rng.random_range(1..=2))
            .map(|_| self.cluster())
            .collect();
        names.dedup();
        names
    }

    fn family(&mut self) -> String {
        format!("f{}", self.rng.random_range(0..self.mix.families))
    }

    /// Picks a task definition, as either a family name or a known revision.
    pub(super) fn pick_definition(&mut self) -> String {
        let family = self.family();
        let exact = self
            .rng
            .random_ratio(1, 3)
            .then(|| self.known.definitions.pick(self.rng))
            .flatten();
        exact.unwrap_or(family)
    }

    fn definition(&mut self) -> Value {
        let count = if self.rng.random_ratio(1, 4) { 2 } else { 1 };
        let mut containers: Vec<Value> = (0..count)
            .map(|number| {
                let image = pick(self.rng, &self.mix.images);
                let port = json!([{ "containerPort": 80 + number, "hostPort": 0 }]);
                let mut container = json!({
                    "name": format!("m{number}"),
                    "image": image,
                    "memory": 64 << self.rng.random_range(0..4),
                    "cpu": 64 << self.rng.random_range(0..4),
                    "essential": number == 0 || self.rng.random_ratio(1, 2),
                    "stopTimeout": self.rng.random_range(1..=3),
                    "portMappings": if self.rng.random_ratio(1, 2) { port } else { json!([]) },
                });
                if image.starts_with("sick") {
                    container["healthCheck"] = json!({ "command": ["CMD", "well"] });
                }
                container
            })
            .collect();
        if let [first, second] = &mut containers[..]
            && let Some(condition) = condition_on(second)
        {
            first["dependsOn"] = json!([{"containerName": second["name"], "condition": condition}]);
        }
        json!({
            "family": self.family(),
            "networkMode": "bridge",
            "containerDefinitions": containers,
            "tags": [{ "key": ATTEMPT, "value": self.mark }],
        })
    }

    fn run_task(&mut self) -> Option<Request> {
        if self.rng.random_ratio(1, self.mix.token_again_one_in.max(1)) {
            let mut body = self.known.tokens.pick(self.rng)?;
            if self.rng.random_ratio(1, 2) {
                // Reuse the token with different parameters, which must be rejected as a conflict.
                body["startedBy"] = self.mark.into();
            }
            return Some(run(body, true));
        }
        let has_token = self.rng.random_ratio(4, 5);
        let mut body = json!({
            "cluster": self.cluster(),
            "taskDefinition": self.pick_definition(),
            "count": self.rng.random_range(1..=self.mix.count),
            "startedBy": self.mark,
        });
        if has_token {
            body["clientToken"] = format!("t-{}", self.mark).into();
        }
        if self.uses_provider() {
            body["capacityProviderStrategy"] = self.strategy();
        }
        Some(run(body, has_token))
    }

    /// Decides at random whether this request uses capacity providers.
    pub(super) fn uses_provider(&mut self) -> bool {
        let one_in = self.mix.provided_one_in;
        one_in > 0 && self.rng.random_ratio(1, one_in)
    }

    /// Generates a request that attaches the built-in capacity providers, which run tasks on all instances.
    fn providers(&mut self) -> Value {
        let providers = *pick(self.rng, &[&PROVIDERS[..], &PROVIDERS[..], &PROVIDERS[..1]]);
        let strategy = if self.rng.random_ratio(1, 4) {
            json!([{ "capacityProvider": PROVIDERS[0], "weight": 1 }])
        } else {
            json!([])
        };
        json!({
            "cluster": self.cluster(),
            "capacityProviders": providers,
            "defaultCapacityProviderStrategy": strategy,
        })
    }

    pub(super) fn strategy(&mut self) -> Value {
        let all = [
            json!([{ "capacityProvider": PROVIDERS[0] }]),
            json!([
                { "capacityProvider": PROVIDERS[0], "base": 1, "weight": 1 },
                { "capacityProvider": PROVIDERS[1], "weight": 2 },
            ]),
        ];
        pick(self.rng, &all).clone()
    }

    fn start_task(&mut self) -> Option<Request> {
        let (cluster, _) = self.known.instances.pick(self.rng)?;
        let some = self
            .known
            .instances
            .some(self.rng, IDS_PER_CALL_MAX)
            .into_iter();
        let ids: Vec<String> = some
            .filter(|(of, _)| *of == cluster)
            .map(|(_, id)| id)
            .collect();
        if ids.is_empty() {
            return None;
        }
        let body = json!({
            "cluster": cluster, "taskDefinition": self.pick_definition(), "containerInstances": ids, "startedBy": self.mark,
        });
        Some(Request {
            operation: "StartTask",
            body,
            is_idempotent: false,
        })
    }

    fn tasks_described(&mut self) -> Option<Value> {
        let (cluster, _) = self.known.tasks.pick(self.rng)?;
        let some = self
            .known
            .tasks
            .some(self.rng, IDS_PER_CALL_MAX)
            .into_iter();
        let ids: Vec<String> = some
            .filter(|(of, _)| *of == cluster)
            .map(|(_, id)| id)
            .collect();
        if ids.is_empty() {
            return None;
        }
        Some(json!({ "cluster": cluster, "tasks": ids }))
    }

    fn tasks_listed(&mut self) -> Value {
        let mut filter = self.some_member("desiredStatus", &["RUNNING", "STOPPED"]);
        filter.insert("cluster".into(), self.cluster().into());
        if self.rng.random_ratio(1, 4) {
            filter.insert("family".into(), self.family().into());
        }
        if let Some((cluster, id)) = self
            .rng
            .random_ratio(1, 4)
            .then(|| self.known.instances.pick(self.rng))
            .flatten()
        {
            filter.insert("cluster".into(), cluster.into());
            filter.insert("containerInstance".into(), id.into());
        }
        self.paged(filter)
    }

    fn definitions_listed(&mut self) -> Value {
        let mut filter = self.some_member("status", &["ACTIVE", "INACTIVE"]);
        filter.extend(self.some_member("sort", &["ASC", "DESC"]));
        if self.rng.random_ratio(1, 2) {
            filter.insert("familyPrefix".into(), self.family().into());
        }
        self.paged(filter)
    }

    /// Returns either an empty object, or an object that sets `member` to one of `values`.
    fn some_member(&mut self, member: &str, values: &[&str]) -> Map<String, Value> {
        let value = self.rng.random_ratio(1, 2).then(|| *pick(self.rng, values));
        value
            .map(|value| (member.to_owned(), Value::from(value)))
            .into_iter()
            .collect()
    }

    /// Occasionally adds a small `maxResults` to the filter.
    fn paged(&mut self, mut filter: Map<String, Value>) -> Value {
        if self.rng.random_ratio(1, 5) {
            filter.insert("maxResults".into(), self.rng.random_range(1..=10).into());
        }
        filter.into()
    }
}

impl Request {
    /// Adds `awsvpc` networking if the request uses family `f0` or `g0`. It consumes no randomness, so it can be applied to any request.
    pub(super) fn with_network(mut self) -> Self {
        let is_awsvpc = |member: &Value| {
            matches!(
                member.as_str().and_then(|text| text.split(':').next()),
                Some("f0" | "g0")
            )
        };
        match self.operation {
            "RegisterTaskDefinition" if is_awsvpc(&self.body["family"]) => {
                self.body["networkMode"] = "awsvpc".into();
                if let Some(port) = self
                    .body
                    .pointer_mut("/containerDefinitions/0/portMappings/0/hostPort")
                {
                    *port = 0.into();
                }
            }
            "RunTask" | "StartTask" | "CreateService" | "UpdateService"
                if is_awsvpc(&self.body["taskDefinition"]) =>
            {
                self.body["networkConfiguration"] =
                    json!({"awsvpcConfiguration": {"subnets": ["subnet-1"]}});
            }
            _ => {}
        }
        self
    }
}

fn run(body: Value, is_idempotent: bool) -> Request {
    Request {
        operation: "RunTask",
        body,
        is_idempotent,
    }
}

/// The `dependsOn` condition of a task's first container on its second. It is derived from values that were already generated, so
/// that it does not shift the seed's random sequence.
fn condition_on(second: &Value) -> Option<&'static str> {
    let image = second["image"].as_str()?;
    let may_end = second["essential"] == false && image.starts_with("job");
    match second["cpu"].as_u64()? {
        64 => None,
        _ if image.starts_with("sick") => Some("HEALTHY"),
        128 if may_end => Some("COMPLETE"),
        _ if may_end => Some("SUCCESS"),
        _ => Some("START"),
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn a_client_that_knows_a_little_can_request_everything() {
        let mut rng = SmallRng::seed_from_u64(3);
        let mix = Mix::draw(&mut rng);
        let mut known = Known::default();
        known.learn(
            "default",
            &json!({ "taskArns": ["task/default/1"], "containerInstanceArns": ["x/default/mi-1"] }),
        );
        known.learn("default", &json!({ "taskDefinitionArns": ["x/f0:1"] }));
        known
            .tokens
            .add(json!({ "clientToken": "t", "startedBy": "w0" }));
        for (kind, _) in Kind::ALL {
            let mut generator = RequestGenerator {
                mix: &mix,
                rng: &mut rng,
                known: &known,
                mark: "w1",
            };
            assert!(generator.make(kind).is_some(), "{kind:?}");
        }
    }

    #[test]
    fn what_is_marked_is_marked_once() {
        let (mut rng, known) = (SmallRng::seed_from_u64(3), Known::default());
        let mix = Mix::draw(&mut rng);
        let mut generator = RequestGenerator {
            mix: &mix,
            rng: &mut rng,
            known: &known,
            mark: "w7",
        };
        let register = generator.make(Kind::Register).map(|request| {
            (
                request.body["tags"][0]["value"].clone(),
                request.is_idempotent,
            )
        });
        assert_eq!(register, Some(("w7".into(), false)));
        let run =
            std::iter::repeat_with(|| generator.make(Kind::RunTask)).find_map(|request| request);
        assert_eq!(
            run.map(|request| request.body["startedBy"].clone()),
            Some("w7".into())
        );
    }
}
