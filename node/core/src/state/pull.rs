//! The pull of the images that a task's successor needs. The task keeps running until that pull has succeeded.

use quorate_resources::backoff::Backoff;
use serde::{Deserialize, Serialize};

use super::{Container, State, Task};
use crate::ids::{DeploymentId, InstanceId, ServiceKey};
use crate::time::Millis;

/// The pause after a failed pull. It is short at first, so that a circuit breaker soon has its count.
const BACKOFF: Backoff = Backoff::new(5_000, 300_000);

/// The outcome of the latest pull for a task's successor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SuccessorPull {
    /// The deployment whose images were pulled.
    pub deployment: DeploymentId,
    /// The instance that pulled them: the task's own instance, or the target of a volume move.
    pub instance: InstanceId,
    /// How many attempts have ended.
    pub attempts: u32,
    /// When the last attempt ended.
    pub ended_at: Millis,
    /// Why the last attempt failed. `None` if the instance has the images.
    pub error: Option<String>,
}

impl SuccessorPull {
    /// When a failed pull is tried again.
    #[must_use]
    pub fn retry_at(&self) -> Millis {
        self.ended_at
            .plus_ms(BACKOFF.pause_ms(u64::from(self.attempts) - 1))
    }
}

impl Task {
    /// The outcome of the latest pull of `deployment`'s images on `instance`.
    #[must_use]
    pub fn pull_of(
        &self,
        deployment: DeploymentId,
        instance: InstanceId,
    ) -> Option<&SuccessorPull> {
        let pull = self.successor_pull.as_deref();
        pull.filter(|it| (it.deployment, it.instance) == (deployment, instance))
    }

    /// Whether `instance` has pulled `deployment`'s images for this task's successor.
    #[must_use]
    pub fn has_pulled(&self, deployment: DeploymentId, instance: InstanceId) -> bool {
        self.pull_of(deployment, instance)
            .is_some_and(|it| it.error.is_none())
    }
}

impl State {
    /// `task` as `deployment` would start it. The result has no ports, and serves only to describe and authorize pulls.
    #[must_use]
    pub fn successor(&self, task: &Task, deployment: DeploymentId) -> Option<Task> {
        let definition = self.definition(&self.revision(deployment)?.spec.definition)?;
        let template = task.containers.first()?;
        let containers = definition.spec.containers.iter().map(|spec| Container {
            name: spec.name.clone(),
            image: spec.image.clone(),
            bindings: Vec::new(),
            ..template.clone()
        });
        let mut successor = Task {
            definition: definition.id.clone(),
            containers: containers.collect(),
            ..task.clone()
        };
        successor.service.as_mut()?.deployment = deployment;
        Some(successor)
    }

    /// Why an instance could not pull the images of a service's deployment, as a sentence.
    #[must_use]
    pub fn pull_failure(&self, key: &ServiceKey, deployment: DeploymentId) -> Option<String> {
        self.live_tasks_of(key).find_map(|task| {
            let error = task.pull_of(deployment, task.instance)?.error.as_ref()?;
            let host = &self.instance(&task.instance)?.hostname;
            Some(format!("The machine {host} could not pull the new image, and still runs the old task: {error}"))
        })
    }
}
