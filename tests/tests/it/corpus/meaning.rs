//! Requests that satisfy the API model but refer to a resource that is missing, belongs elsewhere, or has the wrong type. Each
//! case changes one reference in a valid input.

use quorate_chaos::cluster::REGION;
use quorate_tests::ecs::{CLUSTER, Ecs, TASK_LIMIT, strings};
use quorate_tests::harness::{TestCluster, eventually};
use serde_json::{Value, json};

use super::{Case, INVALID};

const OTHER: &str = "other";
/// The first service is deployed by updates, and the second by task sets.
const SERVICES: [&str; 2] = ["api", "sets"];
const PROVIDER: &str = "own";
const CLIENT: &str = "ClientException";
const CLUSTER_NOT_FOUND: &str = "ClusterNotFoundException";
const SERVICE_NOT_FOUND: &str = "ServiceNotFoundException";
const TASK_SET_NOT_FOUND: &str = "TaskSetNotFoundException";
const DEPLOYMENT_NOT_FOUND: &str = "ServiceDeploymentNotFoundException";

/// The existing resources, which let each case have exactly one mistake.
pub(super) struct World {
    any: Ecs,
    account: String,
    definition: String,
    task: String,
    instance: String,
    task_set: String,
    deployment: String,
}

impl World {
    pub(super) async fn made(cluster: &TestCluster) -> Self {
        let any = cluster.any();
        for name in [CLUSTER, OTHER] {
            any.call("CreateCluster", json!({ "clusterName": name }))
                .await;
        }
        let definition = any.register_sleeper("steady").await;
        let run = json!({ "taskDefinition": definition });
        let tasks = strings(&any.call("RunTask", run).await["tasks"], "taskArn");
        any.running(&tasks).await;
        let service = json!({"serviceName": "api", "taskDefinition": "steady", "desiredCount": 0});
        any.call("CreateService", service).await;
        let external = json!({"serviceName": "sets", "desiredCount": 0, "deploymentController": {"type": "EXTERNAL"}});
        any.call("CreateService", external).await;
        let set = json!({"cluster": CLUSTER, "service": "sets", "taskDefinition": "steady"});
        let set = any.call("CreateTaskSet", set).await;
        any.call("CreateCapacityProvider", json!({ "name": PROVIDER }))
            .await;
        at_rest(&any).await;
        let deployments = any
            .call("ListServiceDeployments", json!({"service": "api"}))
            .await;
        let deployment = &deployments["serviceDeployments"][0]["serviceDeploymentArn"];
        let instance = any.instances().await[0]["containerInstanceArn"].clone();
        let text = |value: &Value| value.as_str().expect("a text").to_owned();
        Self {
            account: cluster.identity().account.clone(),
            definition,
            task: tasks[0].clone(),
            instance: text(&instance),
            task_set: text(&set["taskSet"]["taskSetArn"]),
            deployment: text(deployment),
            any,
        }
    }

    /// Returns all resources that the cases could have created, changed or deleted.
    pub(super) async fn visible(&self) -> Vec<Value> {
        let described = [
            (
                "DescribeClusters",
                json!({"clusters": [CLUSTER, OTHER], "include": ["SETTINGS", "TAGS", "CONFIGURATIONS"]}),
            ),
            ("ListClusters", json!({})),
            ("ListTaskDefinitions", json!({})),
            ("ListTaskDefinitions", json!({"status": "INACTIVE"})),
            (
                "DescribeTaskDefinition",
                json!({"taskDefinition": self.definition, "include": ["TAGS"]}),
            ),
            ("ListServices", json!({})),
            (
                "DescribeServices",
                json!({"services": SERVICES, "include": ["TAGS"]}),
            ),
            ("DescribeTasks", json!({"tasks": [self.task]})),
            ("ListTasks", json!({})),
            (
                "DescribeContainerInstances",
                json!({"containerInstances": [self.instance]}),
            ),
            (
                "DescribeTaskSets",
                json!({"cluster": CLUSTER, "service": "sets", "taskSets": [self.task_set]}),
            ),
            (
                "ListAttributes",
                json!({"targetType": "container-instance"}),
            ),
            (
                "DescribeServiceDeployments",
                json!({"serviceDeploymentArns": [self.deployment]}),
            ),
            ("DescribeCapacityProviders", json!({})),
            ("ListAccountSettings", json!({"effectiveSettings": true})),
        ];
        let mut all = Vec::new();
        for (operation, input) in described {
            all.push(self.any.call(operation, input).await);
        }
        all
    }

    fn arn(&self, region: &str, account: &str, rest: &str) -> Value {
        format!("arn:aws:ecs:{region}:{account}:{rest}").into()
    }

    /// ARNs that no object of this deployment has: another region, account, service, and nothing like an ARN at all.
    fn elsewhere(&self, rest: &str) -> Vec<(&'static str, Value)> {
        vec![
            ("of another account", self.arn(REGION, "999999999999", rest)),
            (
                "of another region",
                self.arn("eu-west-1", &self.account, rest),
            ),
            ("of another service", format!("arn:aws:s3:::{rest}").into()),
            (
                "of another kind",
                self.arn(REGION, &self.account, &format!("thing/{rest}")),
            ),
            ("half an ARN", "arn:aws:ecs".into()),
            ("no name", "no name/of: ours".into()),
        ]
    }

    /// Wrong references of one kind, and what each is refused with.
    fn wrong(&self, kind: &Kind) -> Vec<(&'static str, Value, &'static str)> {
        let ours = |rest: &str| self.arn(REGION, &self.account, rest);
        let none = "0123456789abcdef0123456789abcdef";
        let (unknown, elsewhere, rest) = match kind {
            Kind::Cluster => (
                vec![
                    ("unknown", "nowhere".into(), CLUSTER_NOT_FOUND),
                    ("unknown ARN", ours("cluster/nowhere"), CLUSTER_NOT_FOUND),
                ],
                INVALID,
                "cluster/default",
            ),
            Kind::Service => (
                vec![
                    ("unknown", "nothing".into(), SERVICE_NOT_FOUND),
                    (
                        "unknown ARN",
                        ours("service/default/nothing"),
                        SERVICE_NOT_FOUND,
                    ),
                    ("of another cluster", ours("service/other/api"), INVALID),
                ],
                SERVICE_NOT_FOUND,
                "service/default/api",
            ),
            Kind::Task => (
                vec![
                    ("unknown", none.into(), INVALID),
                    (
                        "unknown ARN",
                        ours(&format!("task/default/{none}")),
                        INVALID,
                    ),
                    (
                        "of another cluster",
                        ours(&format!("task/other/{none}")),
                        INVALID,
                    ),
                ],
                INVALID,
                "task/default/0123456789abcdef0123456789abcdef",
            ),
            Kind::Instance => (
                vec![
                    ("unknown", "mi-0123456789abcdef0".into(), INVALID),
                    (
                        "of another cluster",
                        ours("container-instance/other/mi-0123456789abcdef0"),
                        INVALID,
                    ),
                ],
                INVALID,
                "container-instance/default/mi-0123456789abcdef0",
            ),
            Kind::Definition => (
                vec![
                    ("unknown family", "nothing".into(), CLIENT),
                    ("unknown revision", "steady:77".into(), CLIENT),
                    ("unknown ARN", ours("task-definition/steady:77"), CLIENT),
                ],
                INVALID,
                "task-definition/steady:1",
            ),
            Kind::TaskSet => (
                vec![(
                    "unknown",
                    "ecs-svc/1234567890123456789".into(),
                    TASK_SET_NOT_FOUND,
                )],
                INVALID,
                "task-set/default/sets/ecs-svc/1234567890123456789",
            ),
            Kind::Deployment => (
                vec![
                    (
                        "unknown ARN",
                        ours("service-deployment/default/api/1234567890123456789"),
                        DEPLOYMENT_NOT_FOUND,
                    ),
                    (
                        "of another cluster",
                        self.deployment.replace("/default/", "/other/").into(),
                        DEPLOYMENT_NOT_FOUND,
                    ),
                ],
                DEPLOYMENT_NOT_FOUND,
                "service-deployment/default/api/1234567890123456789",
            ),
            Kind::Provider(missing) => (
                vec![
                    ("unknown", "nothing".into(), *missing),
                    ("unknown ARN", ours("capacity-provider/nothing"), *missing),
                    ("of AWS", "FARGATE".into(), INVALID),
                ],
                *missing,
                "capacity-provider/own",
            ),
        };
        let elsewhere = self
            .elsewhere(rest)
            .into_iter()
            .map(|(what, value)| (what, value, elsewhere));
        unknown.into_iter().chain(elsewhere).collect()
    }

    /// Returns the short name of a resource in the default cluster, and the error for using it with another cluster.
    fn not_of_other(&self, kind: &Kind) -> Option<(&str, &'static str)> {
        match kind {
            Kind::Service => Some((SERVICES[0], SERVICE_NOT_FOUND)),
            Kind::Task => Some((id(&self.task), INVALID)),
            Kind::Instance => Some((id(&self.instance), INVALID)),
            // In no cluster, or named by its ARN or beside its service.
            Kind::Cluster
            | Kind::Definition
            | Kind::TaskSet
            | Kind::Deployment
            | Kind::Provider(_) => None,
        }
    }

    /// Returns valid inputs, with the kind of resource that each field refers to.
    fn good(&self) -> Vec<Good> {
        use Kind::{Cluster, Definition, Deployment, Instance, Provider, Service, Task, TaskSet};
        let (cluster, task, instance) = (CLUSTER, &self.task, &self.instance);
        let of_set = json!({"cluster": cluster, "service": "sets", "taskSet": self.task_set});
        let with = |more: Value| {
            let mut input = of_set.clone();
            let more = more.as_object().cloned().unwrap_or_default();
            input.as_object_mut().expect("an object").extend(more);
            input
        };
        let on_set = || {
            vec![
                ("cluster", Cluster),
                ("service", Service),
                ("taskSet", TaskSet),
            ]
        };
        vec![
            (
                "DeleteCluster",
                json!({"cluster": OTHER}),
                vec![("cluster", Cluster)],
            ),
            (
                "UpdateCluster",
                json!({"cluster": OTHER}),
                vec![("cluster", Cluster)],
            ),
            (
                "UpdateClusterSettings",
                json!({"cluster": OTHER, "settings": [{"name": "containerInsights", "value": "enabled"}]}),
                vec![("cluster", Cluster)],
            ),
            (
                "PutClusterCapacityProviders",
                json!({"cluster": OTHER, "capacityProviders": [], "defaultCapacityProviderStrategy": []}),
                vec![("cluster", Cluster)],
            ),
            (
                "RunTask",
                json!({"cluster": cluster, "taskDefinition": "steady"}),
                vec![("cluster", Cluster), ("taskDefinition", Definition)],
            ),
            (
                "StartTask",
                json!({"cluster": cluster, "taskDefinition": "steady", "containerInstances": [instance]}),
                vec![("cluster", Cluster), ("taskDefinition", Definition)],
            ),
            (
                "StopTask",
                json!({"cluster": cluster, "task": task}),
                vec![("cluster", Cluster), ("task", Task)],
            ),
            // Refused by name, and before that for what is wrong with it: see `commands`.
            (
                "ExecuteCommand",
                json!({"cluster": cluster, "task": task, "command": "sh", "interactive": true}),
                vec![("cluster", Cluster), ("task", Task)],
            ),
            (
                "DescribeTasks",
                json!({"cluster": cluster, "tasks": [task]}),
                vec![("cluster", Cluster)],
            ),
            (
                "ListTasks",
                json!({"cluster": cluster}),
                vec![
                    ("cluster", Cluster),
                    ("serviceName", Service),
                    ("containerInstance", Instance),
                ],
            ),
            (
                "UpdateTaskProtection",
                json!({"cluster": cluster, "tasks": [task], "protectionEnabled": true}),
                vec![("cluster", Cluster)],
            ),
            (
                "GetTaskProtection",
                json!({"cluster": cluster, "tasks": [task]}),
                vec![("cluster", Cluster)],
            ),
            (
                "CreateService",
                json!({"cluster": cluster, "serviceName": "new", "taskDefinition": "steady", "desiredCount": 0}),
                vec![("cluster", Cluster), ("taskDefinition", Definition)],
            ),
            (
                "UpdateService",
                json!({"cluster": cluster, "service": "api", "desiredCount": 0}),
                vec![
                    ("cluster", Cluster),
                    ("service", Service),
                    ("taskDefinition", Definition),
                ],
            ),
            (
                "DeleteService",
                json!({"cluster": cluster, "service": "api"}),
                vec![("cluster", Cluster), ("service", Service)],
            ),
            (
                "DescribeServices",
                json!({"cluster": cluster, "services": ["api"]}),
                vec![("cluster", Cluster)],
            ),
            (
                "ListServices",
                json!({"cluster": cluster}),
                vec![("cluster", Cluster)],
            ),
            (
                "ListServiceDeployments",
                json!({"cluster": cluster, "service": "api"}),
                vec![("cluster", Cluster), ("service", Service)],
            ),
            (
                "StopServiceDeployment",
                json!({"serviceDeploymentArn": self.deployment}),
                vec![("serviceDeploymentArn", Deployment)],
            ),
            (
                "ContinueServiceDeployment",
                json!({"serviceDeploymentArn": self.deployment, "hookId": "hook"}),
                vec![("serviceDeploymentArn", Deployment)],
            ),
            (
                "UpdateCapacityProvider",
                json!({"name": PROVIDER}),
                vec![("name", Provider(INVALID))],
            ),
            (
                "DeleteCapacityProvider",
                json!({"capacityProvider": PROVIDER}),
                vec![("capacityProvider", Provider(CLIENT))],
            ),
            (
                "CreateTaskSet",
                json!({"cluster": cluster, "service": "sets", "taskDefinition": "steady"}),
                vec![
                    ("cluster", Cluster),
                    ("service", Service),
                    ("taskDefinition", Definition),
                ],
            ),
            (
                "UpdateTaskSet",
                with(json!({"scale": {"value": 0.0, "unit": "PERCENT"}})),
                on_set(),
            ),
            ("DeleteTaskSet", with(json!({})), on_set()),
            (
                "DescribeTaskSets",
                json!({"cluster": cluster, "service": "sets", "taskSets": [self.task_set]}),
                vec![("cluster", Cluster), ("service", Service)],
            ),
            (
                "UpdateServicePrimaryTaskSet",
                json!({"cluster": cluster, "service": "sets", "primaryTaskSet": self.task_set}),
                vec![
                    ("cluster", Cluster),
                    ("service", Service),
                    ("primaryTaskSet", TaskSet),
                ],
            ),
            (
                "ListContainerInstances",
                json!({"cluster": cluster}),
                vec![("cluster", Cluster)],
            ),
            (
                "DescribeContainerInstances",
                json!({"cluster": cluster, "containerInstances": [instance]}),
                vec![("cluster", Cluster)],
            ),
            (
                "RegisterContainerInstance",
                json!({"cluster": cluster, "totalResources": [{"name": "CPU", "integerValue": 1}, {"name": "MEMORY", "integerValue": 1}]}),
                vec![("cluster", Cluster), ("containerInstanceArn", Instance)],
            ),
            (
                "DiscoverPollEndpoint",
                json!({"cluster": cluster}),
                vec![("containerInstance", Instance)],
            ),
            (
                "SubmitTaskStateChange",
                json!({"cluster": cluster, "task": task, "status": "STOPPED"}),
                vec![("cluster", Cluster), ("task", Task)],
            ),
            (
                "SubmitContainerStateChange",
                json!({"cluster": cluster, "task": task, "containerName": "main", "status": "STOPPED"}),
                vec![("cluster", Cluster), ("task", Task)],
            ),
            (
                "SubmitAttachmentStateChanges",
                json!({"cluster": cluster, "attachments": []}),
                vec![("cluster", Cluster)],
            ),
            (
                "DeregisterContainerInstance",
                json!({"cluster": cluster, "containerInstance": instance}),
                vec![("cluster", Cluster), ("containerInstance", Instance)],
            ),
            (
                "UpdateContainerInstancesState",
                json!({"cluster": cluster, "containerInstances": [instance], "status": "ACTIVE"}),
                vec![("cluster", Cluster)],
            ),
            (
                "PutAttributes",
                json!({"cluster": cluster, "attributes": [{"name": "a", "targetId": instance}]}),
                vec![("cluster", Cluster)],
            ),
            (
                "DeleteAttributes",
                json!({"cluster": cluster, "attributes": [{"name": "a", "targetId": instance}]}),
                vec![("cluster", Cluster)],
            ),
            (
                "ListAttributes",
                json!({"cluster": cluster, "targetType": "container-instance"}),
                vec![("cluster", Cluster)],
            ),
            (
                "DescribeTaskDefinition",
                json!({"taskDefinition": "steady"}),
                vec![("taskDefinition", Definition)],
            ),
            (
                "DeregisterTaskDefinition",
                json!({"taskDefinition": "steady:1"}),
                vec![("taskDefinition", Definition)],
            ),
        ]
    }
}

/// Waits until the services stop emitting events, so that any later event was caused by a request.
async fn at_rest(any: &Ecs) {
    eventually("the services are at rest", TASK_LIMIT, || async {
        let described = any
            .call("DescribeServices", json!({ "services": SERVICES }))
            .await;
        let (api, sets) = (&described["services"][0], &described["services"][1]);
        let is_deployed = api["deployments"][0]["rolloutState"] == "COMPLETED";
        let is_steady = sets["taskSets"][0]["stabilityStatus"] == "STEADY_STATE";
        (is_deployed && is_steady).then_some(())
    })
    .await;
}

/// An operation, a valid input, and the input's fields that refer to resources.
type Good = (&'static str, Value, Vec<(&'static str, Kind)>);

/// The kind of resource that a field refers to.
enum Kind {
    Cluster,
    Service,
    Task,
    Instance,
    Definition,
    TaskSet,
    Deployment,
    /// Holds the error for a missing capacity provider, because ECS uses a different error for deletion.
    Provider(&'static str),
}

/// Returns the last segment of an ARN.
fn id(arn: &str) -> &str {
    arn.rsplit('/').next().unwrap_or(arn)
}

pub(super) fn cases(world: &World) -> Vec<Case> {
    let mut cases = Vec::new();
    for (operation, good, members) in world.good() {
        for (member, kind) in members {
            if let Some((short, error)) = world.not_of_other(&kind) {
                let mut input = good.clone();
                input["cluster"] = OTHER.into();
                input[member] = short.into();
                let what = format!("{member} of another cluster, by its short name");
                cases.push(Case::new(operation, what, &input, error));
            }
            for (what, value, error) in world.wrong(&kind) {
                let mut input = good.clone();
                input[member] = value;
                cases.push(Case::new(
                    operation,
                    format!("{member} {what}"),
                    &input,
                    error,
                ));
            }
        }
        if good.get("nextToken").is_none() && operation.starts_with("List") {
            for token in ["?", "AAAA", "bm90IG9uZSBvZiBvdXJz"] {
                let mut input = good.clone();
                input["nextToken"] = token.into();
                cases.push(Case::new(
                    operation,
                    "a token that was made up",
                    &input,
                    INVALID,
                ));
            }
        }
    }
    cases.extend(commands(world));
    cases
}

/// Commands in a container.
fn commands(world: &World) -> [Case; 2] {
    let case = |what: &str, container: &str, error| {
        let input = json!({"task": world.task, "container": container, "command": "sh", "interactive": true});
        Case::new("ExecuteCommand", what, &input, error)
    };
    [
        case("no such container", "nobody", INVALID),
        case("a task without enableExecuteCommand", "main", INVALID),
    ]
}
