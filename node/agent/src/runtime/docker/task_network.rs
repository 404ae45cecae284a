//! Connects an `awsvpc` task's holder (its pause container) to the task network. A label stores the address, so a restarted agent
//! can reconnect it.

use std::net::Ipv4Addr;
use std::sync::Arc;

use ipnet::Ipv4Net;
use tracing::warn;

use super::api::{ContainerInspectResponse, text};
use super::{Docker, labels, network};
use crate::network::TaskNetwork;
use crate::runtime::{StartError, TaskId};

impl Docker {
    pub(crate) fn bridge(&self) -> Option<Ipv4Net> {
        self.bridge
    }

    pub(crate) fn use_network(&mut self, network: TaskNetwork) {
        self.task_network = Some(Arc::new(network));
    }

    pub(crate) fn task_network(&self) -> Option<Arc<TaskNetwork>> {
        self.task_network.clone()
    }

    /// The name server for containers whose definition names none.
    pub(super) async fn resolver(&self) -> Option<Ipv4Addr> {
        self.task_network.as_ref()?.resolver().await
    }

    /// Gives the running holder of a task its interface. Idempotent.
    pub(super) async fn attach(&self, task: TaskId) -> Result<(), StartError> {
        let holder = self
            .engine
            .inspect_container(&network::name(&task), None)
            .await;
        self.attach_holder(
            task,
            &holder.map_err(|error| StartError::CannotStart(text(&error)))?,
        )
        .await
    }

    async fn attach_holder(
        &self,
        task: TaskId,
        holder: &ContainerInspectResponse,
    ) -> Result<(), StartError> {
        let cannot = |why: &dyn std::fmt::Display| {
            StartError::CannotInitialize(format!(
                "failed to set up the task's network interface: {why}"
            ))
        };
        let network = self
            .task_network
            .as_ref()
            .ok_or_else(|| cannot(&"the agent has left the task network"))?;
        let (address, pid) = address(holder)
            .zip(pid(holder))
            .ok_or_else(|| cannot(&"its namespace is gone"))?;
        network
            .attach(task, address, pid, is_isolated(holder))
            .await
            .map_err(|error| cannot(&error))?;
        // Few programs need DNS at 127.0.0.11, so a failure here does not fail the task.
        if is_isolated(holder)
            && holder
                .config
                .as_ref()
                .and_then(|it| it.labels.as_ref())
                .is_some_and(|all| all.contains_key(labels::DOCKER_DNS))
            && let Some(server) = network.resolver().await
            && let Err(error) = crate::network::docker_dns::redirect(pid, server).await
        {
            warn!(%task, %error, "cannot set up DNS at 127.0.0.11 in the task");
        }
        Ok(())
    }

    /// Runs the task network, and restores the links that were deleted while their tasks run.
    pub(super) async fn maintain_network(&self) -> ! {
        let Some(network) = &self.task_network else {
            std::future::pending::<!>().await
        };
        let mut detached = network.detached();
        let reattach = async {
            loop {
                let _ = detached.changed().await;
                let tasks = detached.borrow_and_update().clone();
                for task in tasks {
                    if let Ok(holder) = self
                        .engine
                        .inspect_container(&network::name(&task), None)
                        .await
                        && pid(&holder).is_some()
                        && let Err(error) = self.attach_holder(task, &holder).await
                    {
                        warn!(%task, %error, "cannot restore the task's network interface");
                    }
                }
            }
        };
        tokio::select! {
            never = network.run(self) => never,
            never = reattach => never,
        }
    }
}

/// The address of the holder's task.
pub(super) fn address(holder: &ContainerInspectResponse) -> Option<Ipv4Addr> {
    holder
        .config
        .as_ref()?
        .labels
        .as_ref()?
        .get(labels::ADDRESS)?
        .parse()
        .ok()
}

pub(super) fn pid(holder: &ContainerInspectResponse) -> Option<i64> {
    holder.state.as_ref()?.pid.filter(|pid| *pid > 0)
}

/// Whether the holder has Docker's network mode `none`.
pub(super) fn is_isolated(holder: &ContainerInspectResponse) -> bool {
    holder
        .host_config
        .as_ref()
        .is_some_and(|config| config.network_mode.as_deref() == Some("none"))
}
