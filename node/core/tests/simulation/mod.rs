//! A simulated cluster for rebalancing tests. Its machines are in zones and racks, and its services' tasks start on arbitrary
//! machines. The leader rebalances them, and no task fails.

mod checker;

use std::collections::BTreeMap;
use std::sync::Arc;

use proptest::prelude::*;
use proptest::test_runner::TestCaseError;
use quorate_core::command::{
    NewContainer, NewDeployment, NewInstance, NewService, NewTask, Reservation, ServiceStart,
    ServiceStep, ServiceUpdate, TaskObserved, Transition,
};
use quorate_core::documents::{
    Capacity, DefinitionSpec, Document, RevisionSpec, ServiceSpec, ServiceStrategy,
};
use quorate_core::forecast::{What, forecast};
use quorate_core::ids::{
    ClusterName, DefinitionId, DeploymentId, InstanceId, NodeId, ServiceKey, SessionId, TaskId,
};
use quorate_core::state::{
    DesiredStatus, InstanceVersion, PortRange, RebalanceNeed, Resources, Task, TaskStatus,
};
use quorate_core::{
    Command, Entry, IdGenerator, Item, Liveness, Millis, Policy, State, apply, reconcile,
};

/// More machines than zones and racks, so that all are shared.
pub(crate) const MACHINES_MAX: usize = 8;
/// What each task needs of a machine's memory.
const TASK_MIB: u64 = 100;

/// A machine's zone, rack and capacity in tasks.
pub(crate) type Machine = (u8, u8, u64);

pub(crate) fn machine() -> impl Strategy<Value = Machine> {
    (0_u8..3, 0_u8..3, 1_u64..8)
}

/// A service's settings, and the index of each task's initial machine. If that machine is full, the next machine is used.
#[derive(Clone, Debug)]
pub(crate) struct ServiceSetup {
    pub(crate) stand: Vec<usize>,
    pub(crate) strategies: Vec<(&'static str, &'static str)>,
    pub(crate) maximum_percent: u64,
    pub(crate) rebalances: bool,
}

pub(crate) fn wanted() -> impl Strategy<Value = ServiceSetup> {
    const ZONE: (&str, &str) = ("spread", "attribute:ecs.availability-zone");
    const RACK: (&str, &str) = ("spread", "attribute:rack");
    const HOST: (&str, &str) = ("spread", "host");
    const PACK: (&str, &str) = ("binpack", "memory");
    let strategies = prop_oneof![
        4 => Just(vec![]), 1 => Just(vec![ZONE]), 1 => Just(vec![HOST]), 1 => Just(vec![ZONE, HOST]), 1 => Just(vec![RACK, ZONE]),
        1 => Just(vec![HOST, ZONE]), 1 => Just(vec![ZONE, PACK]), 1 => Just(vec![RACK, HOST, PACK])
    ];
    let stand = prop_oneof![
        proptest::collection::vec(0..MACHINES_MAX, 1..12),
        proptest::collection::vec(0_usize..2, 1..12)
    ];
    (stand, strategies).prop_map(|(stand, strategies)| ServiceSetup {
        stand,
        strategies,
        maximum_percent: 200,
        rebalances: true,
    })
}

/// A task that was moved.
#[derive(Clone, Debug)]
pub(crate) struct Moved {
    pub(crate) at: Millis,
    pub(crate) from: InstanceId,
    pub(crate) to: InstanceId,
}

pub(crate) struct Simulation {
    pub(crate) state: State,
    pub(crate) now: Millis,
    policy: Policy,
    mint: IdGenerator,
}

impl Simulation {
    pub(crate) fn new(machines: &[Machine], services: &[ServiceSetup], policy: Policy) -> Self {
        let mut simulation = Self {
            state: State::at_version(quorate_core::StateVersion::NEWEST),
            now: Millis(1000),
            policy,
            mint: IdGenerator::counting(0),
        };
        simulation.must(Command::CreateCluster {
            name: ClusterName::default_cluster(),
            tags: Vec::new(),
            document: Document::default(),
            capacity: Capacity::default(),
        });
        simulation.must(Command::RegisterDefinition {
            family: "web".parse().unwrap(),
            document: Document::default(),
            spec: Arc::new(DefinitionSpec {
                memory_mib: TASK_MIB,
                ..DefinitionSpec::default()
            }),
            tags: Vec::new(),
            registered_by: String::new(),
            owner: None,
        });
        for (number, machine) in (1..).zip(machines) {
            simulation.register(number, *machine);
        }
        for (number, wanted) in services.iter().enumerate() {
            simulation.create(number, wanted, machines.len());
        }
        simulation.run_agents();
        simulation.now = simulation.now.plus_ms(40_000);
        simulation
    }

    pub(crate) fn key(&self, service: usize) -> ServiceKey {
        ServiceKey {
            cluster: ClusterName::default_cluster(),
            name: format!("s{service}").parse().unwrap(),
        }
    }

    pub(crate) fn tasks_of(&self, service: usize) -> Vec<&Task> {
        self.state.live_tasks_of(&self.key(service)).collect()
    }

    fn must(&mut self, command: Command) {
        let request = self.mint.request();
        let entry = Entry {
            at: self.now,
            items: vec![Item {
                request,
                command: command.clone(),
                by: None,
            }],
        };
        let index = self.state.applied_index() + 1;
        let outcome = apply(&mut self.state, index, &entry).outcomes.remove(0);
        assert!(outcome.is_ok(), "{command:?}: {outcome:?}");
        assert_eq!(self.state.check(), []);
    }

    fn register(&mut self, number: u128, (zone, rack, room): Machine) {
        let id = InstanceId::from_u128(number);
        let attributes = [
            ("ecs.availability-zone".to_owned(), format!("z{zone}")),
            ("rack".to_owned(), format!("r{rack}")),
        ];
        self.must(Command::RegisterInstance(Box::new(NewInstance {
            network: None,
            connected: true,
            id,
            returning: false,
            cluster: ClusterName::default_cluster(),
            token: format!("of {id}"),
            session: SessionId::from_u128(1),
            node: NodeId(1),
            resources: Resources {
                memory_mib: room * TASK_MIB,
                ..Resources::default()
            },
            dynamic_ports: PortRange::default(),
            attributes: attributes.into(),
            tags: Vec::new(),
            version: InstanceVersion::default(),
            hostname: String::new(),
        })));
    }

    /// Creates a service with as many tasks as fit, and starts them on their initial machines.
    fn create(&mut self, number: usize, wanted: &ServiceSetup, machines: usize) {
        let deployment = DeploymentId(number as u64 + 1);
        let start = self.starts(number, deployment, &wanted.stand, machines);
        let strategies = wanted
            .strategies
            .iter()
            .map(|(kind, field)| ServiceStrategy {
                kind: (*kind).to_owned(),
                field: (*field).to_owned(),
            });
        let key = self.key(number);
        self.must(Command::CreateService(Box::new(NewService {
            key: key.clone(),
            document: Document::default(),
            spec: ServiceSpec {
                desired_count: start.len() as u64,
                minimum_percent: 100,
                maximum_percent: wanted.maximum_percent,
                strategies: strategies.collect(),
                rebalances: wanted.rebalances,
                ..ServiceSpec::default()
            },
            deploy: Some(NewDeployment {
                id: deployment,
                document: Document::default(),
                spec: RevisionSpec {
                    balancing: Default::default(),
                    definition: definition(),
                    launch_type: "EXTERNAL".into(),
                    strategy: Vec::new(),
                },
            }),
            tags: Vec::new(),
            created_by: String::new(),
            fingerprint: [0; 32],
            token: None,
        })));
        let seen_steps = self.state.service(&key).unwrap().steps;
        self.must(Command::StepService(Box::new(ServiceStep {
            hook: None,
            key,
            seen_steps,
            seen_changes: 0,
            healthy_after_ms: None,
            seen_losses: 0,
            lost: Vec::new(),
            seen_mark: 0,
            mark: 0,
            start,
            stop: Vec::new(),
            wait: Vec::new(),
            turns: Vec::new(),
            events: Vec::new(),
            settled: Vec::new(),
            settled_of: Vec::new(),
            look_at: Some(self.now),
            wants_room: false,
            crowd: RebalanceNeed::None,
        })));
    }

    fn starts(
        &mut self,
        service: usize,
        deployment: DeploymentId,
        stand: &[usize],
        machines: usize,
    ) -> Vec<ServiceStart> {
        let instances = self.state.instances();
        let mut room: Vec<u64> = instances
            .map(|one| one.memory_mib_free() / TASK_MIB)
            .collect();
        let mut starts = Vec::new();
        for place in stand {
            let mut near = (0..machines).map(|further| (place + further) % machines);
            let Some(machine) = near.find(|machine| room[*machine] > 0) else {
                break;
            };
            room[machine] -= 1;
            let task = self.task(
                service,
                deployment,
                InstanceId::from_u128(machine as u128 + 1),
            );
            starts.push(ServiceStart { deployment, task });
        }
        starts
    }

    fn task(&mut self, service: usize, deployment: DeploymentId, instance: InstanceId) -> NewTask {
        NewTask {
            network: None,
            id: self.mint.task(),
            cluster: ClusterName::default_cluster(),
            definition: definition(),
            instance,
            reserved: Reservation {
                cpu_units: 0,
                memory_mib: TASK_MIB,
                gpus: 0,
                ports: Vec::new(),
            },
            containers: Vec::<NewContainer>::new(),
            group: format!("service:s{service}"),
            started_by: deployment.to_string(),
            overrides: Document::default(),
            tags: Vec::new(),
            launch_type: "EXTERNAL".into(),
            provider: None,
            stop_timeout_ms: 30_000,
            enable_execute_command: false,
            replica: None,
        }
    }

    /// Forecasts the starts and stops, in order, after an update that triggers rebalancing of the first service.
    pub(crate) fn forecast_moves(&mut self) -> Vec<(What, InstanceId)> {
        let key = self.key(0);
        let service = self.state.service(&key).unwrap();
        let update = Command::UpdateService(Box::new(ServiceUpdate {
            key: key.clone(),
            seen_updates: service.updates,
            document: service.document.clone(),
            spec: service.spec.clone(),
            deploy: None,
        }));
        let (state, policy) = (&self.state, &self.policy);
        let mut mint = IdGenerator::new([0; 32]);
        let come = forecast(state, &key.cluster, &[update], policy, self.now, &mut mint).unwrap();
        assert!(come.is_at_rest);
        let moves = come.moves.iter();
        moves.map(|one| (one.what, one.instance)).collect()
    }

    /// Reconciles and runs the agents until every service is stable. Returns the moves in order.
    pub(crate) fn settle(&mut self) -> Result<Vec<Moved>, TestCaseError> {
        let mut moves = Vec::new();
        for round in 0.. {
            prop_assert!(round < 1000, "rebalancing does not terminate");
            self.lead(&mut moves)?;
            let has_reported = self.run_agents();
            let is_moving = self.state.services().any(|one| one.is_rebalancing());
            let waits = self.state.services().filter_map(|one| one.look_at).min();
            match waits.filter(|_| !has_reported) {
                None if has_reported => self.now = self.now.plus_ms(40_000),
                Some(at) if is_moving || at <= self.now => self.now = self.now.max(at),
                Some(_) | None => break,
            }
        }
        Ok(moves)
    }

    fn lead(&mut self, moves: &mut Vec<Moved>) -> Result<(), TestCaseError> {
        for round in 0.. {
            prop_assert!(round < 20, "reconciliation does not converge");
            let liveness = Liveness::default();
            let due = reconcile(
                &self.state,
                &liveness,
                &self.policy,
                self.now,
                &mut self.mint,
            );
            if due.is_empty() {
                break;
            }
            for command in due {
                let before = self.state.clone();
                self.must(command.clone());
                if let Command::StepService(step) = &command {
                    checker::check(&before, &self.state, step)?;
                    moves.extend(self.begun(step));
                }
            }
        }
        Ok(())
    }

    fn begun(&self, step: &ServiceStep) -> Option<Moved> {
        let moving = step.turns.iter().find_map(|turn| match turn {
            Transition::Move(moving) => Some(moving),
            _ => None,
        })?;
        let on = |task: &TaskId| self.state.task(task).unwrap().instance;
        Some(Moved {
            at: self.now,
            from: on(&moving.from),
            to: on(&moving.to),
        })
    }

    /// Reports that every task has reached its desired status. Returns whether any task changed.
    fn run_agents(&mut self) -> bool {
        let mut seen: BTreeMap<InstanceId, Vec<TaskObserved>> = BTreeMap::new();
        for task in self.state.tasks().filter(|task| task.holds_resources()) {
            let status = match task.desired {
                DesiredStatus::Running if task.last == TaskStatus::Running => continue,
                DesiredStatus::Running => TaskStatus::Running,
                DesiredStatus::Stopped => TaskStatus::Stopped,
            };
            let of_instance = seen.entry(task.instance).or_default();
            of_instance.push(TaskObserved::of(task.id, status));
        }
        let is_any = !seen.is_empty();
        for (instance, tasks) in seen {
            self.must(Command::Observe {
                instance,
                session: SessionId::from_u128(1),
                tasks,
            });
        }
        is_any
    }
}

fn definition() -> DefinitionId {
    DefinitionId {
        family: "web".parse().unwrap(),
        revision: 1,
    }
}
