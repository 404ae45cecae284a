//! Runs a single-node Docker Swarm for comparison.

use std::collections::HashMap;

use anyhow::{Context, Result, bail};
use bollard::Docker;
use bollard::models::{
    LocalNodeState, ServiceSpec, ServiceSpecMode, ServiceSpecModeReplicated, SwarmInitRequest,
    TaskSpec, TaskSpecContainerSpec, TaskState,
};
use bollard::query_parameters::{LeaveSwarmOptionsBuilder, ListTasksOptionsBuilder};
use tokio::time::Instant;

use super::{COMMAND, IMAGE, Sample, none_left, watch};

/// A label that Docker puts on the containers of Swarm services.
const LABEL: &str = "com.docker.swarm.service.name";
/// The grace period is minimal because shutdown is not measured.
const STOP_GRACE_NS: i64 = 1_000_000;

/// A swarm whose only node is the local engine.
pub(super) struct Swarm<'a> {
    engine: &'a Docker,
}

impl<'a> Swarm<'a> {
    /// Puts the engine into swarm mode.
    pub(super) async fn start(engine: &'a Docker) -> Result<Self> {
        let info = engine.info().await.context("ask the Docker engine")?;
        let state = info.swarm.and_then(|swarm| swarm.local_node_state);
        if state.is_some_and(|state| state != LocalNodeState::INACTIVE) {
            bail!("this Docker engine is of a swarm that is not ours: measure on another machine");
        }
        let alone = SwarmInitRequest {
            listen_addr: Some("127.0.0.1".to_owned()),
            advertise_addr: Some("127.0.0.1".to_owned()),
            ..SwarmInitRequest::default()
        };
        let started = engine.init_swarm(alone).await;
        started.context("make the Docker engine a swarm")?;
        Ok(Self { engine })
    }

    /// Starts a service, and returns how long that took.
    pub(super) async fn create(&self, name: &str, replicas: usize) -> Result<Sample> {
        let container = TaskSpecContainerSpec {
            image: Some(IMAGE.to_owned()),
            command: Some(COMMAND.map(str::to_owned).to_vec()),
            stop_grace_period: Some(STOP_GRACE_NS),
            ..TaskSpecContainerSpec::default()
        };
        let spec = ServiceSpec {
            name: Some(name.to_owned()),
            task_template: Some(TaskSpec {
                container_spec: Some(container),
                ..TaskSpec::default()
            }),
            mode: Some(ServiceSpecMode {
                replicated: Some(ServiceSpecModeReplicated {
                    replicas: Some(i64::try_from(replicas)?),
                }),
                ..ServiceSpecMode::default()
            }),
            ..ServiceSpec::default()
        };
        let began = Instant::now();
        let created = self.engine.create_service(spec, None).await;
        created.context("create a service of the swarm")?;
        watch("swarm", replicas, began, || self.running(name)).await
    }

    pub(super) async fn delete(&self, name: &str) -> Result<()> {
        let deleted = self.engine.delete_service(name).await;
        deleted.context("delete a service of the swarm")?;
        none_left(self.engine, "swarm", LABEL).await
    }

    async fn running(&self, name: &str) -> Result<usize> {
        let filters = HashMap::from([("service", vec![name])]);
        let options = ListTasksOptionsBuilder::default().filters(&filters).build();
        let tasks = self.engine.list_tasks(Some(options)).await;
        let states = tasks.context("list the swarm's tasks")?;
        let states = states
            .into_iter()
            .filter_map(|task| task.status.and_then(|status| status.state));
        Ok(states.filter(|state| *state == TaskState::RUNNING).count())
    }

    /// Takes the engine out of swarm mode.
    pub(super) async fn end(self) -> Result<()> {
        let options = LeaveSwarmOptionsBuilder::default().force(true).build();
        let left = self.engine.leave_swarm(Some(options)).await;
        left.context("end the swarm: docker swarm leave --force")
    }
}
