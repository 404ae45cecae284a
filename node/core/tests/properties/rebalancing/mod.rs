//! A simulated cluster for rebalancing tests. Its machines are in zones and racks, and its services' tasks start on arbitrary
//! machines. The leader rebalances them, and no task fails.

mod checker;
mod tests;

use std::collections::BTreeMap;

use proptest::prelude::*;
use proptest::test_runner::TestCaseError;
use quorate_core::command::{
    NewContainer, NewTask, Reservation, ServiceStart, ServiceStep, ServiceUpdate, TaskObserved,
    Transition,
};
use quorate_core::documents::{Document, ServiceSpec, ServiceStrategy};
use quorate_core::forecast::{What, forecast};
use quorate_core::ids::{ClusterName, DeploymentId, InstanceId, ServiceKey, TaskId};
use quorate_core::state::{RebalanceNeed, Task};
use quorate_core::{Command, IdGenerator, Millis, Policy};

use crate::model::{self, Model, STEADY_MS};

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
    model: Model,
}

impl Simulation {
    pub(crate) fn new(machines: &[Machine], services: &[ServiceSetup], policy: Policy) -> Self {
        let mut model = Model::new(policy);
        model.define(0, TASK_MIB);
        for (number, (zone, rack, room)) in (1..).zip(machines) {
            let attributes = [
                ("ecs.availability-zone", format!("z{zone}")),
                ("rack", format!("r{rack}")),
            ];
            model.register(number, room * TASK_MIB, &attributes);
        }
        let mut simulation = Self { model };
        for (number, wanted) in services.iter().enumerate() {
            simulation.create(number, wanted, machines.len());
        }
        simulation.run_agents();
        simulation.model.now = simulation.model.now.plus_ms(STEADY_MS);
        simulation
    }

    pub(crate) fn key(&self, service: usize) -> ServiceKey {
        ServiceKey {
            cluster: ClusterName::default_cluster(),
            name: format!("s{service}").parse().unwrap(),
        }
    }

    pub(crate) fn tasks_of(&self, service: usize) -> Vec<&Task> {
        self.model.state.live_tasks_of(&self.key(service)).collect()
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
        let spec = ServiceSpec {
            desired_count: start.len() as u64,
            minimum_percent: 100,
            maximum_percent: wanted.maximum_percent,
            strategies: strategies.collect(),
            rebalances: wanted.rebalances,
            ..ServiceSpec::default()
        };
        let deploy = model::deployment(deployment, 1);
        self.model
            .must(model::create_service(key.clone(), spec, Some(deploy)));
        let seen_steps = self.model.state.service(&key).unwrap().steps;
        self.model.must(Command::StepService(Box::new(ServiceStep {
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
            look_at: Some(self.model.now),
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
        let instances = self.model.state.instances();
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
            id: self.model.mint.task(),
            cluster: ClusterName::default_cluster(),
            definition: model::definition(1),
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
        let service = self.model.state.service(&key).unwrap();
        let update = Command::UpdateService(Box::new(ServiceUpdate {
            key: key.clone(),
            seen_updates: service.updates,
            document: service.document.clone(),
            spec: service.spec.clone(),
            deploy: None,
        }));
        let (state, policy) = (&self.model.state, &self.model.policy);
        let mut mint = IdGenerator::new([0; 32]);
        let come = forecast(
            state,
            &key.cluster,
            &[update],
            policy,
            self.model.now,
            &mut mint,
        )
        .unwrap();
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
            let is_moving = self.model.state.services().any(|one| one.is_rebalancing());
            let waits = self
                .model
                .state
                .services()
                .filter_map(|one| one.look_at)
                .min();
            match waits.filter(|_| !has_reported) {
                None if has_reported => self.model.now = self.model.now.plus_ms(STEADY_MS),
                Some(at) if is_moving || at <= self.model.now => {
                    self.model.now = self.model.now.max(at);
                }
                Some(_) | None => break,
            }
        }
        Ok(moves)
    }

    fn lead(&mut self, moves: &mut Vec<Moved>) -> Result<(), TestCaseError> {
        self.model.lead(20, |model, before, command| {
            if let Command::StepService(step) = command {
                checker::check(before, &model.state, step)?;
                moves.extend(begun(model, step));
            }
            Ok(())
        })
    }

    /// Reports that every task has reached its desired status. Returns whether any task changed.
    fn run_agents(&mut self) -> bool {
        let mut seen: BTreeMap<InstanceId, Vec<TaskObserved>> = BTreeMap::new();
        for task in self
            .model
            .state
            .tasks()
            .filter(|task| task.holds_resources())
        {
            let Some(status) = model::next_status(task) else {
                continue;
            };
            let of_instance = seen.entry(task.instance).or_default();
            of_instance.push(TaskObserved::of(task.id, status));
        }
        let is_any = !seen.is_empty();
        for (instance, tasks) in seen {
            self.model.observe(instance, tasks);
        }
        is_any
    }
}

fn begun(model: &Model, step: &ServiceStep) -> Option<Moved> {
    let moving = step.turns.iter().find_map(|turn| match turn {
        Transition::Move(moving) => Some(moving),
        _ => None,
    })?;
    let on = |task: &TaskId| model.state.task(task).unwrap().instance;
    Some(Moved {
        at: model.now,
        from: on(&moving.from),
        to: on(&moving.to),
    })
}
