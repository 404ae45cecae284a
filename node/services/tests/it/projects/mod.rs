//! Projects, from a specification to running tasks. The real controller and scheduler run, and the agent is simulated.

mod digests;
mod experiments;
mod guards;
mod lifecycle;
mod partial;
mod random_edits;
mod replacement;
mod stateful;

use quorate_controllers::projects::Projects;
use quorate_controllers::{Controller as _, Observations};
use quorate_core::balancing::{ProxyRole, ProxyStatus};
use quorate_core::command::{ProxyAssignment, ProxyReport, TargetVerdict};
use quorate_core::network::{NetworkOffer, NetworkSettings};
use quorate_core::state::{Service, StopCode, Task};
use quorate_operations::project::{Plan, Project, Status};

use super::*;

/// A cluster with one instance, on which every task starts unless its image is `broken`.
struct Site {
    api: TestApi,
    /// Whether jobs keep running.
    holds_jobs: bool,
}

/// A service of the project `shop`, as the CLI translates it. `more` overrides members of its container.
fn service(name: &str, more: &Value) -> Value {
    let mut container = json!({"name": name, "image": format!("{name}:1"), "essential": true, "memoryReservation": 8});
    container
        .as_object_mut()
        .unwrap()
        .extend(more.as_object().unwrap().clone());
    let sticky =
        json!({"scope": "shared", "autoprovision": true, "labels": {"quorate.sticky": "true"}});
    let volumes = Vec::from_iter(
        items(&container["mountPoints"])
            .iter()
            .map(|it| json!({"name": it["sourceVolume"], "dockerVolumeConfiguration": sticky})),
    );
    let family = format!("shop-{name}");
    json!({
        "name": name, "family": family, "replicas": 1, "networks": {"shop_default": [name]}, "hasStableAddress": true, "stopsFirst": !volumes.is_empty(),
        "definition": {"family": family, "networkMode": "awsvpc", "containerDefinitions": [container], "volumes": volumes},
    })
}

fn plain(name: &str) -> Value {
    service(name, &json!({}))
}

fn database(name: &str, volume: &str, path: &str) -> Value {
    service(
        name,
        &json!({"mountPoints": [{"sourceVolume": volume, "containerPath": path}]}),
    )
}

/// The submission of `quorate up` in a checkout.
fn up(checkout: &str, services: &[Value]) -> Value {
    let origin = json!({"machine": "laptop", "directory": checkout, "files": ["compose.yaml"]});
    json!({"name": "shop", "writtenName": "shop", "specification": {"origin": origin, "services": services, "networks": {"shop_default": {}}}})
}

fn down() -> Value {
    json!({"name": "shop", "action": "down"})
}

fn with(mut request: Value, member: &str, value: Value) -> Value {
    request[member] = value;
    request
}

fn lines(plan: &Plan) -> Vec<String> {
    plan.changes
        .iter()
        .map(|it| format!("{} {} {}", it.action, it.kind, it.name))
        .collect()
}

impl Site {
    fn new() -> Self {
        let mut api = TestApi::new();
        join(&mut api, 1);
        let assignment = ProxyAssignment {
            instance: InstanceId::from_u128(1),
            session: session(1),
            role: ProxyRole::Checker,
            ports: BTreeSet::new(),
            is_lost: false,
        };
        api.apply(Command::AssignProxy(assignment)).unwrap();
        Self {
            api,
            holds_jobs: false,
        }
    }

    fn plan(&mut self, submission: &Value) -> Plan {
        serde_json::from_value(self.api.own_ok("PlanProject", submission.clone())).unwrap()
    }

    fn submit(&mut self, submission: &Value) {
        self.api.own_ok("ApplyProject", submission.clone());
    }

    /// Submits a version, which must be applied. Returns its plan.
    fn apply(&mut self, submission: &Value) -> Plan {
        let plan = self.plan(submission);
        self.submit(submission);
        self.settle();
        let project = self.project();
        assert_eq!(project.versions[0].status, Status::Applied, "{project:#?}");
        plan
    }

    fn project(&mut self) -> Project {
        let listed = self.api.own_ok("DescribeProjects", json!({"name": "shop"}));
        serde_json::from_value(listed["projects"][0].clone()).unwrap()
    }

    fn service(&self, name: &str) -> Option<&Service> {
        self.api
            .state
            .services()
            .find(|it| it.key.name.as_str() == format!("shop-{name}") && it.primary().is_some())
    }

    fn definition(&self, name: &str) -> Value {
        let id = &self.service(name).unwrap().primary().unwrap().definition;
        self.api
            .state
            .definition(id)
            .unwrap()
            .document
            .object()
            .into()
    }

    /// Changes a service's definition as `quorate deploy` does.
    fn deploy(&mut self, name: &str, change: impl FnOnce(&mut Value)) {
        let mut definition = self.definition(name);
        change(&mut definition["containerDefinitions"][0]);
        let arn = self.api.register(&definition)["taskDefinitionArn"].clone();
        self.api.ok(
            "UpdateService",
            json!({"service": format!("shop-{name}"), "taskDefinition": arn}),
        );
    }

    /// Runs until nothing is in progress, or for some simulated minutes.
    fn settle(&mut self) {
        for _ in 0..80 {
            self.round();
            let state = &self.api.state;
            let is_applying = state
                .table()
                .read::<apps::projects::Project>("shop")
                .is_some_and(|it| it.is_applying());
            let is_complete = |it: &Service| {
                it.primary().is_none_or(|primary| {
                    it.deployments.len() == 1 && it.completed == Some(primary.id)
                })
            };
            if !is_applying && state.services().all(is_complete) {
                return;
            }
        }
    }

    /// One pass of everything. The controller is new each time, as after an election.
    fn round(&mut self) {
        let api = &mut self.api;
        let mut seed = [0; 32];
        seed[..8].copy_from_slice(&api.state.applied_index().to_be_bytes());
        let cx = Context {
            caller: &Caller::default(),
            ..api.context(find("quorate", "ApplyProject").unwrap())
        };
        let step = Projects::default().reconcile(
            &cx,
            Observations::default(),
            &mut IdGenerator::new(seed),
        );
        for command in step.commands {
            let item = Item {
                request: api.request,
                command: command.clone(),
                by: None,
            };
            assert!(
                item.encode().len() < 768 << 10,
                "the command must fit into a proposal"
            );
            api.apply(command.clone()).unwrap();
            assert!(
                api.apply(command).is_err(),
                "a deposed leader's command must be rejected"
            );
        }
        api.skip_ms(20_000);
        api.wait(1);
        for one in api.state.clone().instances().filter(|it| it.connected) {
            let tasks = api
                .state
                .live_tasks_on(&one.id)
                .map(|it| observed(it, self.holds_jobs))
                .collect();
            api.apply(Command::Observe {
                instance: one.id,
                session: one.session,
                tasks,
            })
            .unwrap();
        }
        let instance = InstanceId::from_u128(1);
        let verdicts = api.state.tasks().flat_map(|task| {
            task.target_healths().map(|(group, _)| TargetVerdict {
                owner: task.id.to_string(),
                group: group.to_owned(),
                failure: None,
            })
        });
        let status = ProxyStatus {
            drained_through: api.state.applied_index(),
            ..ProxyStatus::default()
        };
        let report = ProxyReport {
            instance,
            session: session(1),
            status,
            is_idle: false,
            verdicts: verdicts.collect(),
        };
        api.apply(Command::ReportProxy(Box::new(report))).unwrap();
    }
}

/// What the agent reports next about a task.
fn observed(task: &Task, holds_jobs: bool) -> TaskObserved {
    let is_broken = task.containers[0].image == "broken";
    let exits =
        is_broken || task.last == TaskStatus::Running && task.service.is_none() && !holds_jobs;
    let ends = exits || task.must_stop();
    let containers = task.containers.iter().map(|it| ContainerObserved {
        name: it.name.clone(),
        status: if ends {
            ContainerStatus::Stopped
        } else {
            ContainerStatus::Running
        },
        runtime_id: "feed".into(),
        exit_code: ends.then_some(i32::from(is_broken)),
        reason: String::new(),
        image_digest: String::new(),
        bindings: Vec::new(),
        health: None,
        last_output: String::new(),
    });
    TaskObserved {
        task: task.id,
        status: if ends {
            TaskStatus::Stopped
        } else {
            TaskStatus::Running
        },
        containers: containers.collect(),
        pull_started_at: None,
        pull_stopped_at: None,
        execution_stopped_at: None,
        is_steady: !ends,
        stop_code: exits.then_some(StopCode::EssentialContainerExited),
        reason: String::new(),
    }
}

/// Registers an instance of the task network.
fn join(api: &mut TestApi, number: u8) {
    let host = std::net::Ipv4Addr::new(192, 0, 2, number);
    let capabilities = [
        "ecs.capability.task-eni",
        "quorate.capability.volumes",
        "quorate.capability.docker-options",
        "ecs.capability.execute-command",
        "quorate.capability.extensions",
        "quorate.capability.volume-copies",
        "quorate.capability.stateful",
        "quorate.capability.faults",
        quorate_resources::elbv2::CLIENT_ADDRESS_CAPABILITY,
    ];
    let mut new = quorate_core::samples::instance(number.into());
    new.network = Some(NetworkOffer {
        host,
        settings: NetworkSettings::default(),
    });
    new.attributes
        .extend(capabilities.map(|it| (it.into(), "".into())));
    new.attributes
        .insert("quorate.address".into(), host.to_string().as_str().into());
    api.apply(Command::RegisterInstance(Box::new(new))).unwrap();
}
