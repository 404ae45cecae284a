//! A service's rebalancing state: the move in progress, the times of recent moves, and whether a new instance would help.

use serde::{Deserialize, Serialize};

use super::{Service, ServiceStatus, State, Topic};
use crate::ids::{ClusterName, ServiceKey, TaskId};
use crate::time::Millis;

/// The span that moves are counted over: a minute.
pub const MOVES_WINDOW_MS: u64 = 60_000;

/// The kind of new instance that would let a steady service spread its tasks more evenly.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RebalanceNeed {
    /// No instance would help: the tasks are fully spread, or the service does not rebalance.
    #[default]
    None,
    /// Only an instance in a new zone would help: the zones are even, and no tasks share an instance.
    Zone,
    /// Any instance may help: tasks share an instance, or the zones are uneven.
    Instance,
}

/// A rebalancing move. A new task starts in a less crowded location, and the old task is stopped once the new task is healthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moving {
    /// The task that is to be stopped.
    pub from: TaskId,
    /// The task that replaces it.
    pub to: TaskId,
}

/// A service's stored rebalancing state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Balance {
    /// The kind of new instance that would help, as of the last reconciliation.
    pub crowd: RebalanceNeed,
    /// Whether such an instance was added. The service is then already due, so further instances need not mark it again.
    pub is_stirred: bool,
    /// The move under way; never more than one.
    pub moving: Option<Moving>,
    /// The start times of the newest move and of the moves in the minute before it, oldest first.
    pub began_at: Vec<Millis>,
}

impl Service {
    /// Whether its tasks are being moved one by one: the start event was emitted, and the end event not yet.
    #[must_use]
    pub fn is_rebalancing(&self) -> bool {
        let mut said = self.said.iter();
        said.any(|said| said.topic == Topic::Rebalancing)
    }

    /// The service's key in the index `rebalancing_candidates`, if it waits for a new instance.
    fn rebalancing_key(&self) -> Option<(ClusterName, RebalanceNeed, ServiceKey)> {
        let waits = self.status == ServiceStatus::Active && !self.balance.is_stirred;
        let crowd =
            Some(self.balance.crowd).filter(|crowd| waits && *crowd != RebalanceNeed::None)?;
        Some((self.key.cluster.clone(), crowd, self.key.clone()))
    }
}

impl State {
    /// When moves of tasks began, the last first.
    pub fn moves(&self) -> impl Iterator<Item = Millis> {
        self.index.moves.iter().rev().map(|(at, _)| *at)
    }

    /// The services of a cluster whose spread a new instance could improve. `is_new_zone` says whether the instance is the first in its zone.
    pub(crate) fn rebalancing_candidates_in(
        &self,
        cluster: &ClusterName,
        is_new_zone: bool,
    ) -> impl Iterator<Item = &Service> {
        let least = if is_new_zone {
            RebalanceNeed::Zone
        } else {
            RebalanceNeed::Instance
        };
        let from = (
            cluster.clone(),
            least,
            super::services::least_service(cluster),
        );
        let all = self.index.rebalancing_candidates.range(from.clone()..);
        all.take_while(move |(cluster, ..)| *cluster == from.0)
            .filter_map(|(_, _, key)| self.service(key))
    }

    /// The state as if the task did not count in its group and service. Its reservations remain. Used to find where the task would go now.
    pub(crate) fn without(&self, task: TaskId) -> Self {
        let mut fork = self.clone();
        fork.remove_task(task);
        fork
    }

    pub(super) fn index_balance(&mut self, before: Option<&Service>, now: &Service) {
        let (was, is) = (
            before.and_then(Service::rebalancing_key),
            now.rebalancing_key(),
        );
        if was != is {
            if let Some(place) = was {
                self.index.rebalancing_candidates.remove(&place);
            }
            if let Some(place) = is {
                self.index.rebalancing_candidates.insert(place);
            }
        }
        let began = before.map(|before| &before.balance.began_at);
        if began != Some(&now.balance.began_at) {
            for at in began.into_iter().flatten() {
                self.index.moves.remove(&(*at, now.key.clone()));
            }
            for at in &now.balance.began_at {
                self.index.moves.insert((*at, now.key.clone()));
            }
        }
    }
}
