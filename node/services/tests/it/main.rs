//! Tests the API's operations from a caller's view, on a state that the real `apply` builds. Every request and response is
//! validated against the model.
#![expect(
    clippy::too_many_lines,
    reason = "a scenario reads best as one function"
)]
#![allow(clippy::unwrap_used)]

mod access_keys;
mod actions;
mod agent_calls;
mod attention;
mod attributes;
mod authorization;
mod autoscaling;
mod balanced_services;
mod balancers;
mod capacity;
mod closing;
mod cloud_map;
mod cloudwatch;
mod clusters;
mod console;
mod coverage;
mod definitions;
mod exec;
mod explain;
mod express;
mod fleet;
mod forecast;
mod iam;
mod images;
mod ingress;
mod instances;
mod isolation;
mod key_expiry;
mod key_file;
mod kms;
mod labels;
mod launch;
mod launch_rights;
mod local_node;
mod logs;
mod members;
mod migration;
mod network;
mod notifications;
mod other_services;
mod ownership;
mod pages;
mod placement;
mod policies;
mod projects;
mod protection;
mod quota_limits;
mod read_back;
mod registry;
mod rollouts;
mod round_trip;
mod rules;
mod schedules;
mod secrets;
mod services;
mod settings;
mod sites;
mod speed;
mod ssm;
mod stacks;
mod strangers;
mod strategies;
mod tags;
mod task_network;
mod task_sets;
mod tasks;
mod unreadable;
mod volumes;
mod vpcs;
mod without_effect;

use std::collections::{BTreeMap, BTreeSet};

use quorate_aws::exception::{Exception, Kind as Refused};
use quorate_aws::input::Input;
use quorate_core::command::{ContainerObserved, NewInstance, TaskObserved};
use quorate_core::history::{History, HistoryLimits};
use quorate_core::ids::{ClusterName, InstanceId, NodeId, RequestId, SessionId, TaskId};
use quorate_core::members::Members;
use quorate_core::network::EndpointTable;
use quorate_core::run_request::decide;
use quorate_core::state::{ContainerStatus, Health, InstanceVersion, Resources, TaskStatus};
use quorate_core::version::Raise;
use quorate_core::{
    ArnScope, Command, Entry, IdGenerator, Item, Liveness, Millis, Policy, Rejection, Reply, State,
    StateVersion, apply, reconcile, snapshot,
};
use serde_json::{Value, json};

use quorate_services::Handler::{
    Attention, ExpensiveRead, Local, Membership, Monitoring, Nodes, Read, Upgrade, Write,
};
use quorate_services::ecs::{model, refusals};
use quorate_services::keychain::Keychain;
use quorate_services::lifecycle::restoration;
use quorate_services::*;

static TLS_NAMES: std::sync::LazyLock<[String; 1]> =
    std::sync::LazyLock::new(|| ["nodes.example".to_owned()]);

/// A control plane without nodes: the state, and operations on it.
pub(crate) struct TestApi {
    pub(crate) state: State,
    pub(crate) arn_scope: ArnScope,
    pub(crate) caller: Caller,
    rights: access::RightsCache,
    mint: IdGenerator,
    /// The request id of the current call.
    request: RequestId,
    /// The simulated time that has passed between log entries.
    idle_ms: u64,
    pub(crate) keychain: Keychain,
    history: History,
    policy: Policy,
    pub(crate) members: Members,
    /// Follows the state entry by entry.
    endpoints: EndpointTable,
    /// Opened by the first call that needs it.
    stores: std::sync::OnceLock<local_node::Stores>,
}

impl TestApi {
    /// Creates a control plane with the default cluster.
    pub(crate) fn new() -> Self {
        Self::at_version(StateVersion::NEWEST)
    }

    /// Like `new`, in a state of an earlier version.
    pub(crate) fn at_version(version: StateVersion) -> Self {
        let mut api = Self {
            state: State::default(),
            arn_scope: ArnScope {
                region: "us-east-1".into(),
                account: "000000000000".into(),
            },
            caller: Caller {
                arn: "arn:aws:iam::000000000000:user/dev".into(),
                account: "000000000000".into(),
                user_id: "AIDADEV".into(),
                access_key_id: "AKIADEV".into(),
                context: quorate_aws::sigv4::CallContext::internal(),
            },
            rights: access::RightsCache::default(),
            mint: IdGenerator::new([7; 32]),
            request: RequestId::from_u128(0),
            idle_ms: 0,
            keychain: Keychain::new([7; 32]),
            history: History::new(HistoryLimits::default()),
            policy: Policy::default(),
            endpoints: EndpointTable::default(),
            stores: std::sync::OnceLock::new(),
            members: Members {
                cluster_id: "c0ffee".to_owned(),
                leader: NodeId(1),
                voters: BTreeSet::from([NodeId(1)]),
                learners: BTreeSet::new(),
                reachable: BTreeSet::from([NodeId(1)]),
                caught_up: BTreeSet::from([NodeId(1)]),
            },
        };
        let raise = Raise {
            to: version,
            members: Vec::new(),
        };
        let create = Command::CreateCluster {
            name: ClusterName::default_cluster(),
            tags: Vec::new(),
            document: Default::default(),
            capacity: Default::default(),
        };
        api.apply_all(vec![Command::RaiseVersion(raise), create])
            .unwrap();
        api
    }

    /// Like `new`, plus one instance and a task definition whose only container maps one port.
    pub(crate) fn with_room() -> Self {
        let mut api = Self::new();
        api.instance(1, "default");
        api.register(&web());
        api
    }

    pub(crate) fn apply(&mut self, command: Command) -> Result<Reply, Rejection> {
        self.apply_all(vec![command])
    }

    /// Applies one entry, and returns the outcome of its first command.
    fn apply_all(&mut self, commands: Vec<Command>) -> Result<Reply, Rejection> {
        let index = self.state.applied_index() + 1;
        let items = commands.into_iter().map(|command| Item {
            request: self.mint.request(),
            command,
            by: None,
        });
        let items = items.collect();
        // A second passes with each entry.
        let entry = Entry {
            at: Millis(index * 1000 + self.idle_ms),
            items,
        };
        let encoded = entry.encode();
        self.history.keep(&self.state, index, &entry, &encoded);
        let before = self.state.clone();
        let mut applied = apply(&mut self.state, index, &entry);
        self.history.keep_causes(applied.causes);
        let outcome = applied.outcomes.remove(0);
        self.endpoints.follow(&before, &self.state);
        assert_eq!(self.endpoints, EndpointTable::of(&self.state));
        assert_eq!(self.state.check(), []);
        for row in self
            .state
            .table()
            .rows()
            .filter(|row| row.version > before.table().revision())
        {
            let has_type =
                health::attention::rows::check(row).is_some() || row.value.body.object().is_empty();
            assert!(has_type, "{} is missing in attention/rows.rs", row.key.kind);
        }
        outcome
    }

    pub(crate) fn call(&mut self, operation: &str, input: Value) -> Result<Value, Exception> {
        let body = input.to_string();
        let checked = model::parse_input(operation, body.as_bytes()).map(drop);
        assert_eq!(model::check_input(operation, body.as_bytes()), checked);
        checked?;
        let row = find("ecs", operation)?;
        let input = row.input(body.as_bytes())?;
        let answer = self.answer(row, input)?;
        model::check_output(operation, &answer).unwrap();
        Ok(answer)
    }

    /// Calls an operation of any service that has a model.
    pub(crate) fn call_service(
        &mut self,
        service: &str,
        operation: &str,
        input: Value,
    ) -> Result<Value, Exception> {
        let (row, body) = (find(service, operation)?, input.to_string());
        let model = row.model().unwrap();
        model.check_input(operation, body.as_bytes())?;
        let answer = self.answer(row, row.input(body.as_bytes())?)?;
        // A balancer has more attributes than the 20 that AWS's model allows in their list.
        // ECR answers with an empty list of images, which its model does not allow either.
        // AWS also breaks its models with the state of a VPC endpoint, and the ARN of a connection's secret.
        if ![
            "LoadBalancerAttributes",
            "VpcEndpoint",
            "DescribeConnection",
        ]
        .iter()
        .any(|name| operation.contains(name))
            && answer["imageIds"] != json!([])
            // A private zone has no delegation set, which Route 53's model requires.
            && answer["HostedZone"]["Config"]["PrivateZone"] != true
        {
            model.check_output(operation, &answer).unwrap();
        }
        Ok(answer)
    }

    /// What a task gets for a `valueFrom`.
    pub(crate) fn secret(&self, reference: &str) -> Result<String, Exception> {
        resolve_secret(&self.state, &self.arn_scope, &self.keychain, reference)
            .map(|(value, _)| value)
    }

    /// The state as a snapshot, which must read back as the same state.
    pub(crate) fn snapshot(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        snapshot::write(&self.state, &mut bytes).unwrap();
        assert_eq!(snapshot::read(&mut bytes.as_slice()).unwrap(), self.state);
        bytes
    }

    /// Lets time pass, and applies an entry after it.
    pub(crate) fn skip_ms(&mut self, ms: u64) {
        self.idle_ms += ms;
        self.apply(Command::PurgeDefinitions).unwrap();
    }

    /// Calls one of Quorate's own operations, which have no model.
    pub(crate) fn own(&mut self, operation: &str, input: Value) -> Result<Value, Exception> {
        let input = find("quorate", operation)?.input(input.to_string().as_bytes())?;
        self.answer(find("quorate", operation)?, input)
    }

    pub(crate) fn own_ok(&mut self, operation: &str, input: Value) -> Value {
        self.own(operation, input).unwrap()
    }

    pub(crate) fn answer(&mut self, row: &Operation, input: Input) -> Result<Value, Exception> {
        self.request = self.mint.request();
        access::authorize(&self.context(row), row, &input)
            .denial
            .map_or(Ok(()), Err)?;
        let answer = match row.handler {
            Read(read) | ExpensiveRead(read) | Local(read) => read(&self.context(row), input),
            Write(ask, show) => {
                let intent = ask(&self.context(row), input.clone())?;
                if access::may_remove_administrator(&self.context(row), row) {
                    access::check_administrator_remains(&self.context(row), &intent)?;
                }
                quotas::check(&self.state, &intent)?;
                let authorized = quorate_services::launch::authorize(
                    &self.context(row),
                    row,
                    || Ok(input),
                    intent,
                )?;
                let outcome = self.execute(authorized.into_intent())?;
                show(&self.context(row), &outcome)
            }
            Membership(ask, show) => {
                let intent = ask(&self.context(row), &self.members, input)?;
                let outcome = self.execute(intent)?;
                show(&self.context(row), &outcome)
            }
            Monitoring(handler) => at_once(handler(&self.context(row), self, input)),
            Attention => health::attention::describe(&self.context(row), &[], input),
            Handler::Manifests | Handler::WebIdentity => Err(Exception::unsupported(row.name)),
            Nodes | Upgrade => unreachable!("{} needs no state", row.name),
        }?;
        Ok(serde_json::from_slice(&answer).unwrap())
    }

    pub(crate) fn ok(&mut self, operation: &str, input: Value) -> Value {
        self.call(operation, input).unwrap()
    }

    /// Makes a call that must fail, and returns its error. The model must declare the error, unless it reports an unsupported feature.
    fn refused(&mut self, operation: &str, input: Value) -> (Refused, String) {
        let exception = self.call(operation, input).unwrap_err();
        let (kind, text) = (exception.kind(), exception.message().to_owned());
        let is_known = model::declares(operation, kind);
        assert!(
            is_known || kind == Refused::UnsupportedFeature,
            "{operation} does not declare {exception}"
        );
        (kind, text)
    }

    /// Advances the clock, and runs the leader's reconciliation.
    fn wait(&mut self, ms: u64) {
        self.idle_ms += ms;
        for _ in 0..20 {
            let now = self.state.now().plus_ms(ms);
            let (liveness, policy) = (Liveness::default(), Policy::default());
            let owed = reconcile(&self.state, &liveness, &policy, now, &mut self.mint);
            if owed.is_empty() {
                return;
            }
            for command in owed {
                self.apply(command).unwrap();
            }
        }
        panic!("duties come to no end");
    }

    /// Reports that every task has reached its desired status.
    fn settle_tasks(&mut self) {
        let tasks: Vec<_> = self.state.tasks().cloned().collect();
        for task in tasks.iter().filter(|task| task.holds_resources()) {
            let must_stop = task.must_stop();
            match (must_stop, task.last) {
                (true, _) => self.observe(task.id, TaskStatus::Stopped, Some(0)),
                (false, TaskStatus::Running) => {}
                (false, _) => self.observe(task.id, TaskStatus::Running, None),
            }
        }
    }

    pub(crate) fn context(&self, row: &Operation) -> Context<'_> {
        Context {
            state: &self.state,
            arn_scope: &self.arn_scope,
            caller: &self.caller,
            model: row.model(),
            operation: row.name,
            request: self.request,
            keychain: &self.keychain,
            rights: &self.rights,
            tls_names: TLS_NAMES.as_slice(),
            present: None,
            history: &self.history,
            now: self.state.now(),
            wall: self.state.now(),
            policy: &self.policy,
            cluster_id: "c0ffee",
            node: NodeId(2),
        }
    }

    fn execute(&mut self, intent: Intent) -> Result<Outcome, Exception> {
        let (command, mut failures) = match intent {
            Intent::Already(outcome) => return Ok(outcome),
            Intent::HandOver(node) => return Ok(Outcome::of(Reply::Node(node))),
            Intent::Change(command) => (Some(command), Vec::new()),
            Intent::ChangeSome { command, failures } => (Some(command), failures),
            Intent::Run { ask, missing } => {
                let decision = decide(&self.state, self.request, &ask, &mut self.mint);
                let missed = refusals::missed(&decision.missed, &ask.cluster, &self.arn_scope);
                (
                    decision.command,
                    missing.into_iter().chain(missed).collect(),
                )
            }
        };
        let Some(command) = command else {
            return Ok(Outcome {
                reply: Reply::Tasks(Vec::new()),
                failures,
            });
        };
        let reply = self
            .apply(command)
            .map_err(|why| refusals::rejection(&why, &self.state, &self.arn_scope))?;
        Ok(Outcome {
            reply,
            failures: std::mem::take(&mut failures),
        })
    }

    /// A connected instance with one core, 1 GiB and port 22 taken.
    pub(crate) fn instance(&mut self, number: u128, cluster: &str) -> InstanceId {
        let id = InstanceId::from_u128(number);
        let mut resources = Resources {
            cpu_units: 1024,
            memory_mib: 1024,
            ..Resources::default()
        };
        resources.ports.insert(quorate_core::state::HostPort {
            protocol: quorate_core::documents::Protocol::Tcp,
            port: 22,
        });
        let attributes = [
            ("ecs.availability-zone", "rack-1"),
            ("ecs.cpu-architecture", "x86_64"),
            ("ecs.capability.container-health-check", ""),
            ("bare", ""),
        ];
        self.apply(Command::RegisterInstance(Box::new(NewInstance {
            cluster: cluster.parse().unwrap(),
            session: session(number),
            resources,
            attributes: BTreeMap::from(attributes.map(|(name, value)| (name.into(), value.into()))),
            version: InstanceVersion {
                agent_version: "0.3.0".into(),
                ..InstanceVersion::default()
            },
            ..quorate_core::samples::instance(number)
        })))
        .unwrap();
        id
    }

    fn register(&mut self, definition: &Value) -> Value {
        self.ok("RegisterTaskDefinition", definition.clone())["taskDefinition"].clone()
    }

    /// Simulates the agent's status report for a task's only container.
    fn observe(&mut self, task: TaskId, status: TaskStatus, exit_code: Option<i32>) {
        self.report(task, status, exit_code, None);
    }

    /// Simulates the agent's health report for a running task.
    fn observe_health(&mut self, task: TaskId, health: Health) {
        self.report(task, TaskStatus::Running, None, Some(health));
    }

    fn report(
        &mut self,
        task: TaskId,
        status: TaskStatus,
        exit_code: Option<i32>,
        health: Option<Health>,
    ) {
        let container = match status {
            TaskStatus::Running => ContainerStatus::Running,
            TaskStatus::Stopped => ContainerStatus::Stopped,
            _ => ContainerStatus::Pending,
        };
        let containers = vec![ContainerObserved {
            name: "app".into(),
            status: container,
            runtime_id: "feed".into(),
            exit_code,
            reason: String::new(),
            image_digest: "sha256:1".into(),
            bindings: Vec::new(),
            health,
            last_output: exit_code.map_or_else(String::new, |code| format!("code {code}")),
        }];
        let seen = TaskObserved {
            task,
            status,
            containers,
            pull_started_at: Some(Millis(1)),
            pull_stopped_at: Some(Millis(2)),
            execution_stopped_at: None,
            is_steady: false,
            stop_code: None,
            reason: String::new(),
        };
        let instance = self.state.task(&task).unwrap().instance;
        let session = self.state.instance(&instance).unwrap().session;
        self.apply(Command::Observe {
            instance,
            session,
            tasks: vec![seen],
        })
        .unwrap();
    }

    /// The id of a task in a response.
    fn id(task: &Value) -> TaskId {
        task["taskArn"]
            .as_str()
            .unwrap()
            .rsplit('/')
            .next()
            .unwrap()
            .parse()
            .unwrap()
    }
}

fn session(number: u128) -> SessionId {
    SessionId::from_u128(number)
}

/// A definition of one container.
fn web() -> Value {
    json!({
        "family": "web",
        "containerDefinitions": [{
            "name": "app", "image": "nginx:1", "cpu": 100, "memory": 128, "portMappings": [{"containerPort": 80}],
        }],
    })
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Runs a future that completes immediately. The stores in these tests never make a handler wait.
fn at_once<T>(future: impl Future<Output = T>) -> T {
    futures::FutureExt::now_or_never(future).unwrap()
}
