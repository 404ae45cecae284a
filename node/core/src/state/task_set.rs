//! Task sets, which are the deployments of a service with an EXTERNAL controller. The controller decides each set's scale, which
//! set is PRIMARY, and when to delete a set.

use serde::{Deserialize, Serialize};

use super::rollout::Revision;
use super::service::{Deployment, Service};
use super::{ExpiringMap, State};
use crate::documents::{Scale, Tags};
use crate::ids::{DeploymentId, ServiceKey, TaskSetKey};
use crate::time::Millis;

/// ECS's limit on task sets per service, including DRAINING sets.
pub const TASK_SETS_MAX: usize = 5;

/// A task set's `stabilityStatus`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stability {
    /// Tasks are missing, too many, not healthy or on instances that are drained.
    Stabilizing,
    /// The set has the desired number of tasks, and all are healthy.
    SteadyState,
}

impl Stability {
    /// Its name in ECS.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Stabilizing => "STABILIZING",
            Self::SteadyState => "STEADY_STATE",
        }
    }
}

/// A task set's `status`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskSetStatus {
    /// The set serves production, and supplies the service's parameters.
    Primary,
    /// The set runs alongside the PRIMARY set.
    Active,
    /// Deleted; its tasks are ending.
    Draining,
}

impl TaskSetStatus {
    /// Its name in ECS.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Primary => "PRIMARY",
            Self::Active => "ACTIVE",
            Self::Draining => "DRAINING",
        }
    }
}

/// A client's idempotency token, with a fingerprint of the request. It is retained until a day after its task set is removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskSetToken {
    /// Up to 36 printable characters.
    pub token: String,
    /// SHA-256 of the request's parameters.
    pub fingerprint: [u8; 32],
}

/// The further fields of a deployment that is a task set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskSet {
    /// The set's share of the service's desired count.
    pub scale: Scale,
    /// The stability status.
    pub stability: Stability,
    /// When the stability status last changed.
    pub stability_at: Millis,
    /// Whether the set is being deleted.
    pub is_draining: bool,
    /// Whether the deletion was forced, which overrides task protection.
    pub is_forced: bool,
    /// Its name in the caller's system; not unique, empty if there is none.
    pub external_id: String,
    /// What makes its creation idempotent.
    pub token: Option<TaskSetToken>,
    /// Its tags.
    pub tags: Tags,
}

/// The final state of a removed task set, retained for a client that retries the creation with its token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastTaskSet {
    /// The task set's last record.
    pub deployment: Deployment,
    /// The task set's revision.
    pub revision: Option<Revision>,
    /// When the task set was removed.
    pub at: Millis,
}

/// Removed task sets, by service and client token.
pub(crate) type PastTaskSets = ExpiringMap<(ServiceKey, String), PastTaskSet>;

impl TaskSet {
    /// Sets the stability status, and records the time if the status changed.
    pub(crate) fn stabilize(&mut self, stability: Stability, now: Millis) {
        if self.stability != stability {
            self.stability = stability;
            self.stability_at = now;
        }
    }
}

impl Deployment {
    /// Whether it is a task set that was deleted.
    #[must_use]
    pub fn is_draining(&self) -> bool {
        self.set.as_ref().is_some_and(|set| set.is_draining)
    }
}

impl Service {
    /// One of its task sets.
    #[must_use]
    pub fn task_set(&self, id: DeploymentId) -> Option<(&Deployment, &TaskSet)> {
        let one = self.deployment(id)?;
        Some((one, one.set.as_ref()?))
    }

    /// Its task sets, newest first.
    pub fn task_sets(&self) -> impl Iterator<Item = (&Deployment, &TaskSet)> {
        let all = self.deployments.iter();
        all.filter_map(|one| Some((one, one.set.as_ref()?)))
    }

    /// A task set's status in the service.
    #[must_use]
    pub fn status_of(&self, one: &Deployment) -> TaskSetStatus {
        if one.is_draining() {
            TaskSetStatus::Draining
        } else if self.primary_set == Some(one.id) {
            TaskSetStatus::Primary
        } else {
            TaskSetStatus::Active
        }
    }

    /// How many tasks are wanted of a task set (`computedDesiredCount`).
    #[must_use]
    pub fn wanted_of(&self, set: &TaskSet) -> u64 {
        if set.is_draining {
            0
        } else {
            set.scale.of(self.spec.desired_count)
        }
    }
}

impl State {
    /// The task set that a client token of CreateTaskSet created for this service, even if it was deleted.
    #[must_use]
    pub fn task_set_made_with<'a>(
        &'a self,
        service: &'a Service,
        token: &str,
    ) -> Option<(DeploymentId, &'a TaskSetToken)> {
        let made = |one: &'a Deployment| {
            let known = one.set.as_ref()?.token.as_ref()?;
            (known.token == token).then_some((one.id, known))
        };
        let past = || {
            let key = (service.key.clone(), token.to_owned());
            let past = &self.past_task_sets.get(&key)?.deployment;
            // An earlier service of this name is another service.
            (past.created_at >= service.created_at).then_some(past)
        };
        service
            .deployments
            .iter()
            .find_map(made)
            .or_else(|| made(past()?))
    }

    /// Finds a removed task set. A linear search is enough, because only a retried creation needs this.
    #[must_use]
    pub fn past_task_set(&self, key: &TaskSetKey) -> Option<&PastTaskSet> {
        let mut all = self.past_task_sets.iter();
        all.find_map(|((service, _), _, past)| {
            (*service == key.service && past.deployment.id == key.id).then_some(past)
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::codec::{decode, encode};
    use crate::state::{RecentEvent, Rollout, Topic};

    #[test]
    fn what_was_written_before_there_were_task_sets_is_read_and_written_the_same() {
        let one = Deployment {
            id: DeploymentId(1),
            definition: "web:1".parse().unwrap(),
            rollout: Rollout::Completed,
            rollout_reason: String::new(),
            created_at: Millis(1),
            updated_at: Millis(1),
            failed_in_row: 0,
            failed_in_all: 0,
            failed_at: None,
            set: None,
            traffic: None,
            restarts: Default::default(),
        };
        let said = RecentEvent {
            topic: Topic::SteadyState,
            of: None,
            message: "steady".into(),
            at: Millis(1),
        };
        let bytes = [encode(&one), encode(&said)];
        // A text of MessagePack begins with its length.
        let tells = |bytes: &[u8], member: &[u8]| bytes.windows(member.len()).any(|w| w == member);
        assert!(tells(&bytes[0], b"\xa9failed_at") && !tells(&bytes[0], b"\xa3set"));
        assert!(tells(&bytes[1], b"\xa5topic") && !tells(&bytes[1], b"\xa2of"));
        assert_eq!(decode::<Deployment>("deployment", &bytes[0]).unwrap(), one);
        assert_eq!(decode::<RecentEvent>("said", &bytes[1]).unwrap(), said);
    }
}
