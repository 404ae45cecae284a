//! A cluster with one leader and no Raft. After every command it checks the state's invariants and the emitted events.

use std::collections::BTreeMap;
use std::sync::Arc;

use proptest::prelude::*;
use proptest::test_runner::TestCaseError;
use quorate_core::command::{NewDeployment, NewInstance, NewService, TaskObserved};
use quorate_core::documents::{Capacity, DefinitionSpec, Document, RevisionSpec, ServiceSpec};
use quorate_core::ids::{
    ClusterName, DefinitionId, DeploymentId, InstanceId, NodeId, ServiceKey, SessionId,
};
use quorate_core::state::{DesiredStatus, InstanceVersion, PortRange, Resources, Task, TaskStatus};
use quorate_core::{
    Command, Entry, IdGenerator, Item, Liveness, Millis, Outcome, Policy, State, StateVersion,
    apply, reconcile,
};

use crate::reader::Reader;

/// As in ECS, a task without a health check is healthy after running this long.
pub(crate) const STEADY_MS: u64 = 40_000;

pub(crate) struct Model {
    pub(crate) state: State,
    pub(crate) now: Millis,
    pub(crate) policy: Policy,
    pub(crate) mint: IdGenerator,
    /// The silent instances, each with the start of its silence.
    pub(crate) silent: BTreeMap<InstanceId, Millis>,
    reader: Reader,
}

impl Model {
    /// The cluster `default`, without instances.
    pub(crate) fn new(policy: Policy) -> Self {
        let mut model = Self {
            state: State::at_version(StateVersion::NEWEST),
            now: Millis(1000),
            policy,
            mint: IdGenerator::counting(0),
            silent: BTreeMap::new(),
            reader: Reader::default(),
        };
        model.must(Command::CreateCluster {
            name: ClusterName::default_cluster(),
            tags: Vec::new(),
            document: Document::default(),
            capacity: Capacity::default(),
        });
        model
    }

    pub(crate) fn apply(&mut self, command: Command) -> Outcome {
        let item = Item {
            request: self.mint.request(),
            command,
            by: None,
        };
        let entry = Entry {
            at: self.now,
            items: vec![item],
        };
        let index = self.state.applied_index() + 1;
        let mut applied = apply(&mut self.state, index, &entry);
        assert_eq!(self.state.check(), []);
        self.reader.consume(&applied.events, &self.state);
        applied.outcomes.remove(0)
    }

    pub(crate) fn must(&mut self, command: Command) {
        let outcome = self.apply(command.clone());
        assert!(outcome.is_ok(), "{command:?}: {outcome:?}");
    }

    /// Registers the next revision of the family `web`.
    pub(crate) fn define(&mut self, cpu_units: u64, memory_mib: u64) {
        let spec = DefinitionSpec {
            cpu_units,
            memory_mib,
            ..DefinitionSpec::default()
        };
        self.must(Command::RegisterDefinition {
            family: "web".parse().unwrap(),
            document: Document::default(),
            spec: Arc::new(spec),
            tags: Vec::new(),
            registered_by: String::new(),
            owner: None,
        });
    }

    /// Registers an instance, for the first time or again.
    pub(crate) fn register(
        &mut self,
        number: u128,
        memory_mib: u64,
        attributes: &[(&str, String)],
    ) {
        let id = InstanceId::from_u128(number);
        let attributes = attributes
            .iter()
            .map(|(name, value)| ((*name).to_owned(), value.clone()));
        self.must(Command::RegisterInstance(Box::new(NewInstance {
            network: None,
            connected: true,
            id,
            returning: self.state.instance(&id).is_some(),
            cluster: ClusterName::default_cluster(),
            token: format!("of {id}"),
            session: SessionId::from_u128(1),
            node: NodeId(1),
            resources: Resources {
                cpu_units: 1000,
                memory_mib,
                ..Resources::default()
            },
            dynamic_ports: PortRange::default(),
            attributes: attributes.collect(),
            tags: Vec::new(),
            version: InstanceVersion::default(),
            hostname: String::new(),
        })));
    }

    /// Applies a report of an instance's agent.
    pub(crate) fn observe(&mut self, instance: InstanceId, tasks: Vec<TaskObserved>) {
        let session = self.state.instance(&instance).unwrap().session;
        self.must(Command::Observe {
            instance,
            session,
            tasks,
        });
    }

    /// The commands that the leader would propose now.
    pub(crate) fn due(&mut self) -> Vec<Command> {
        let silence = |id| self.silent.get(id).map_or(0, |at| self.now.since_ms(*at));
        let instances = self.state.instances();
        let liveness = Liveness {
            office_ms: u64::MAX,
            silent_ms: instances.map(|one| (one.id, silence(&one.id))).collect(),
        };
        reconcile(
            &self.state,
            &liveness,
            &self.policy,
            self.now,
            &mut self.mint,
        )
    }

    /// Reconciles until no command is due, which must take fewer than `rounds_max` rounds. After each command, `check` gets the model, the
    /// state before the command, and the command.
    pub(crate) fn lead(
        &mut self,
        rounds_max: usize,
        mut check: impl FnMut(&Self, &State, &Command) -> Result<(), TestCaseError>,
    ) -> Result<(), TestCaseError> {
        for _ in 0..rounds_max {
            let due = self.due();
            if due.is_empty() {
                return Ok(());
            }
            for command in due {
                let before = self.state.clone();
                let outcome = self.apply(command.clone());
                prop_assert!(outcome.is_ok(), "{:?}: {:?}", command, outcome);
                check(self, &before, &command)?;
            }
        }
        Err(TestCaseError::fail("reconciliation does not converge"))
    }
}

pub(crate) fn definition(revision: u64) -> DefinitionId {
    DefinitionId {
        family: "web".parse().unwrap(),
        revision,
    }
}

pub(crate) fn deployment(id: DeploymentId, revision: u64) -> NewDeployment {
    NewDeployment {
        id,
        document: Document::default(),
        spec: RevisionSpec {
            balancing: Default::default(),
            definition: definition(revision),
            launch_type: "EXTERNAL".into(),
            strategy: Vec::new(),
        },
    }
}

pub(crate) fn create_service(
    key: ServiceKey,
    spec: ServiceSpec,
    deploy: Option<NewDeployment>,
) -> Command {
    Command::CreateService(Box::new(NewService {
        key,
        document: Document::default(),
        spec,
        deploy,
        tags: Vec::new(),
        created_by: String::new(),
        fingerprint: [0; 32],
        token: None,
    }))
}

/// The status that an agent has to report next, or `None` if the task has its desired status.
pub(crate) fn next_status(task: &Task) -> Option<TaskStatus> {
    match task.desired {
        DesiredStatus::Stopped => Some(TaskStatus::Stopped),
        DesiredStatus::Running => (task.last < TaskStatus::Running).then_some(TaskStatus::Running),
    }
}

pub(crate) fn is_healthy(now: Millis, task: &Task) -> bool {
    let is_steady = task.started_at.is_some_and(|at| at.0 + STEADY_MS <= now.0);
    task.last == TaskStatus::Running && task.desired == DesiredStatus::Running && is_steady
}
