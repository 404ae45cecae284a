//! A simulated fleet of four instances and three services. Random actions change it, and the leader reconciles after each action.

mod checker;
mod forecasts;
mod sets;
mod tests;

use proptest::prelude::*;
use proptest::test_runner::TestCaseError;
use quorate_core::command::{NewDeployment, ServiceUpdate, TaskObserved};
use quorate_core::documents::{
    Breaker, Controller, Document, PauseHook, Scheduling, ServiceSpec, Stage, Threshold,
};
use quorate_core::ids::{ClusterName, DeploymentId, InstanceId, ServiceKey};
use quorate_core::state::{ServiceStatus, StopCode, Task, TaskStatus};
use quorate_core::{Command, Policy};

use crate::model::{self, Model, definition};
use sets::{Move, any_move};

const INSTANCES: u128 = 4;
/// The service that has task sets.
const EXTERNAL: u8 = 2;

/// A user's action, an agent's report or a fault.
#[derive(Clone, Debug)]
pub(crate) enum Action {
    /// Creates a service, or updates it if it exists.
    Want {
        service: u8,
        desired: u64,
        percent: (u64, u64),
        deploys: bool,
        breaker: bool,
    },
    /// Changes the task sets of the EXTERNAL service.
    Sets(Move),
    /// A service is deleted.
    Delete { service: u8 },
    /// The newest service deployment of a service is stopped.
    StopDeployment { service: u8, is_rollback: bool },
    /// Each task selected by the bit mask `which` reaches its desired status.
    GoOn { which: u64 },
    /// Each task selected by the bit mask `which` exits unexpectedly.
    Break { which: u64 },
    /// An instance is drained, or takes tasks again.
    Drain { instance: u128, is_draining: bool },
    /// An instance is lost.
    Lose { instance: u128 },
    /// An instance registers (again).
    Register { instance: u128 },
    /// A task is protected for a minute.
    Protect { which: u64 },
    /// Time passes.
    Wait { ms: u64 },
    /// Tasks exit between the planning of commands and their application.
    Outrun { which: u64 },
    /// All instances register, and all tasks reach their desired status.
    AllWell,
}

pub(crate) fn action() -> impl Strategy<Value = Action> {
    let percent = prop_oneof![
        3 => Just((100, 200)), 2 => Just((50, 100)), 1 => Just((0, 100)), 1 => Just((50, 150)), 1 => Just((0, 200)),
        1 => Just((100, 100)), 1 => Just((75, 125))
    ];
    let instance = 1..=INSTANCES;
    let wait = prop_oneof![
        Just(500_u64),
        Just(5_000),
        Just(15_000),
        Just(41_000),
        Just(400_000)
    ];
    prop_oneof![
        6 => (0_u8..3, 0_u64..7, percent, any::<bool>(), any::<bool>()).prop_map(
            |(service, desired, percent, deploys, breaker)| Action::Want { service, desired, percent, deploys, breaker }),
        4 => any_move().prop_map(Action::Sets),
        1 => (0_u8..3).prop_map(|service| Action::Delete { service }),
        1 => (0_u8..2, any::<bool>()).prop_map(|(service, is_rollback)| Action::StopDeployment { service, is_rollback }),
        8 => any::<u64>().prop_map(|which| Action::GoOn { which }),
        2 => Just(Action::GoOn { which: u64::MAX }),
        2 => (any::<u64>(), any::<u64>()).prop_map(|(a, b)| Action::Break { which: a & b }),
        1 => (instance.clone(), any::<bool>()).prop_map(|(instance, is_draining)| Action::Drain { instance, is_draining }),
        1 => instance.clone().prop_map(|instance| Action::Lose { instance }),
        1 => instance.prop_map(|instance| Action::Register { instance }),
        1 => any::<u64>().prop_map(|which| Action::Protect { which }),
        8 => wait.prop_map(|ms| Action::Wait { ms }),
        2 => any::<u64>().prop_map(|which| Action::Outrun { which }),
    ]
}

/// The fleet.
pub(crate) struct Fleet {
    model: Model,
    deployments: u64,
    /// The memory of each instance.
    memory_mib: u64,
}

fn key(service: u8) -> ServiceKey {
    ServiceKey {
        cluster: ClusterName::default_cluster(),
        name: ["web", "log", "ext"][usize::from(service)].parse().unwrap(),
    }
}

/// Some services let their deployments wait for half a minute, and are then rolled back or not.
fn hooks(percent: (u64, u64), desired: u64) -> Vec<PauseHook> {
    let hook = PauseHook {
        runs: None,
        stages: Stage::ALL.to_vec(),
        timeout_ms: 30_000,
        rolls_back: desired.is_multiple_of(2),
    };
    if percent.0 == 75 {
        vec![hook]
    } else {
        Vec::new()
    }
}

impl Fleet {
    /// Creates a fleet with `memory_mib` per instance. With little memory, some tasks cannot be placed.
    pub(crate) fn new(memory_mib: u64) -> Self {
        let mut fleet = Self {
            model: Model::new(Policy::default()),
            deployments: 0,
            memory_mib,
        };
        fleet.model.define(10, 100);
        fleet.model.define(10, 150);
        (1..=INSTANCES).for_each(|number| fleet.register(number));
        fleet
    }

    /// Performs an action, and then reconciles until no command is due.
    pub(crate) fn go(&mut self, action: &Action) -> Result<(), TestCaseError> {
        match *action {
            Action::Want { .. } => self.want(action),
            Action::Sets(ref wanted) => self.go_on_with_sets(wanted),
            Action::Delete { service } => {
                let _ = self.model.apply(Command::DeleteService {
                    service: key(service),
                    force: true,
                });
            }
            Action::StopDeployment {
                service,
                is_rollback,
            } => self.stop_deployment(service, is_rollback),
            Action::GoOn { which } => self.go_on(which),
            Action::Break { which } => self.break_some(which),
            Action::Drain {
                instance,
                is_draining,
            } => {
                let instances = vec![InstanceId::from_u128(instance)];
                self.model.must(Command::SetDraining {
                    instances,
                    is_draining,
                });
            }
            Action::Lose { instance } => self.lose(instance),
            Action::Register { instance } => self.register(instance),
            Action::Protect { which } => {
                let tasks = self.some(which).iter().map(|task| task.id).collect();
                self.model.must(Command::ProtectTasks {
                    tasks,
                    for_ms: Some(60_000),
                });
            }
            Action::Wait { ms } => self.model.now = self.model.now.plus_ms(ms),
            Action::Outrun { which } => self.outrun(which)?,
            Action::AllWell => {
                (1..=INSTANCES).for_each(|number| self.register(number));
                self.go_on(u64::MAX);
            }
        }
        self.lead()
    }

    /// All instances take tasks.
    pub(crate) fn recover(&mut self) {
        for number in 1..=INSTANCES {
            self.register(number);
        }
        self.model.must(Command::SetDraining {
            instances: (1..=INSTANCES).map(InstanceId::from_u128).collect(),
            is_draining: false,
        });
    }

    fn lead(&mut self) -> Result<(), TestCaseError> {
        self.model.lead(60, |model, before, command| {
            checker::check(before, &model.state, command)?;
            forecasts::is_explained(model, before, command)
        })
    }

    /// Applies stale commands, which must either be rejected or be harmless.
    fn outrun(&mut self, which: u64) -> Result<(), TestCaseError> {
        self.model.now = self.model.now.plus_ms(500);
        let due = self.model.due();
        self.break_some(which);
        for command in due {
            let before = self.model.state.clone();
            if self.model.apply(command.clone()).is_ok() {
                checker::check(&before, &self.model.state, &command)?;
            }
        }
        Ok(())
    }

    fn want(&mut self, action: &Action) {
        if let Some(command) = self.wanted(action) {
            let _ = self.model.apply(command);
        }
    }

    fn wanted(&mut self, action: &Action) -> Option<Command> {
        let Action::Want {
            service,
            desired,
            percent,
            deploys,
            breaker,
        } = *action
        else {
            return None;
        };
        let key = key(service);
        let is_daemon = service == 1;
        let is_external = service == EXTERNAL;
        let spec = ServiceSpec {
            scheduling: if is_daemon {
                Scheduling::Daemon
            } else {
                Scheduling::Replica
            },
            controller: if is_external {
                Controller::External
            } else {
                Controller::Ecs
            },
            desired_count: desired,
            minimum_percent: percent.0,
            maximum_percent: percent.1,
            breaker: Breaker {
                enabled: breaker,
                rollback: true,
                threshold: Threshold::Count(3),
                reset_on_healthy_task: true,
            },
            rebalances: !desired.is_multiple_of(3),
            hooks: hooks(percent, desired),
            alarms: None,
            early_success: None,
            ..ServiceSpec::default()
        };
        let active = self
            .model
            .state
            .service(&key)
            .filter(|one| one.status == ServiceStatus::Active);
        let updates = active.map(|one| one.updates);
        let deploys = !is_external && (deploys || updates.is_none());
        let deploy = deploys.then(|| self.deployment());
        let document = Document::default();
        Some(match updates {
            Some(seen_updates) => Command::UpdateService(Box::new(ServiceUpdate {
                key,
                seen_updates,
                document,
                spec,
                deploy,
            })),
            None => model::create_service(key, spec, deploy),
        })
    }

    fn deployment(&mut self) -> NewDeployment {
        self.deployments += 1;
        model::deployment(DeploymentId(self.deployments), 1 + self.deployments % 2)
    }

    fn go_on_with_sets(&mut self, wanted: &Move) {
        let Some(service) = self.model.state.service(&key(EXTERNAL)).cloned() else {
            return;
        };
        self.deployments += 1;
        let revision = definition(1 + self.deployments % 2);
        if let Some(command) = sets::command(&service, wanted, self.deployments, revision) {
            let _ = self.model.apply(command);
        }
    }

    fn stop_deployment(&mut self, service: u8, is_rollback: bool) {
        let newest = self.model.state.deployments_of(&key(service)).next();
        if let Some(deployment) = newest.map(|one| one.id) {
            let _ = self.model.apply(Command::StopDeployment {
                deployment,
                is_rollback,
            });
        }
    }

    /// The live tasks selected by the bit mask `which`.
    fn some(&self, which: u64) -> Vec<Task> {
        let chosen = |task: &&Task| which >> (task.id.as_u128() % 64) & 1 == 1;
        let live = self
            .model
            .state
            .tasks()
            .filter(|task| task.holds_resources());
        live.filter(chosen).cloned().collect()
    }

    fn go_on(&mut self, which: u64) {
        let mut tasks = self.some(which);
        tasks.retain(|task| !self.model.silent.contains_key(&task.instance));
        for task in tasks {
            if let Some(status) = model::next_status(&task) {
                self.model
                    .observe(task.instance, vec![TaskObserved::of(task.id, status)]);
            }
        }
    }

    fn break_some(&mut self, which: u64) {
        for task in self.some(which) {
            let exited = TaskObserved {
                stop_code: Some(StopCode::EssentialContainerExited),
                ..TaskObserved::of(task.id, TaskStatus::Stopped)
            };
            self.model.observe(task.instance, vec![exited]);
        }
    }

    fn lose(&mut self, instance: u128) {
        let instance = InstanceId::from_u128(instance);
        let session = self.model.state.instance(&instance).unwrap().session;
        self.model.must(Command::LoseInstance { instance, session });
    }

    fn register(&mut self, number: u128) {
        self.model.register(number, self.memory_mib, &[]);
    }

    /// Checks that exactly the desired tasks run, unless the percentages or a failed deployment prevent that.
    pub(crate) fn is_at_rest(&self) -> Result<(), TestCaseError> {
        self.model
            .state
            .services()
            .try_for_each(|service| checker::is_at_rest(&self.model.state, service))
    }
}
