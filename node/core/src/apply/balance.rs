//! Starts and ends the moves that rebalance a service, and marks services for a check when an instance is added.

use super::Applier;
use crate::command::Change;
use crate::ids::{InstanceId, ServiceKey};
use crate::state::{Instance, MOVES_WINDOW_MS, Moving, Service, Task};
use crate::time::Millis;

/// The delay between an instance joining and the rebalancing check, so that one check covers instances that join together.
const REBALANCE_DELAY_MS: u64 = 5_000;

impl Applier<'_> {
    /// Whether the move may begin: no other move is in progress, and the task to replace is a live task of the service.
    pub(super) fn may_begin_move(&self, service: &Service, moving: &Moving) -> bool {
        let of_service = |task: &Task| task.service_key().as_ref() == Some(&service.key);
        let task = self.state.task(&moving.from);
        service.balance.moving.is_none()
            && task.is_some_and(|task| of_service(task) && task.holds_resources())
    }

    pub(super) fn begin_move(&self, service: &mut Service, moving: Moving) {
        let balance = &mut service.balance;
        balance.moving = Some(moving);
        let is_counted = |at: &Millis| self.now.since_ms(*at) < MOVES_WINDOW_MS;
        balance.began_at.retain(is_counted);
        balance.began_at.push(self.now);
    }

    /// Schedules a rebalancing check for unevenly spread services, if a new or changed instance may accept tasks that it did not accept before.
    pub(super) fn schedule_rebalancing(&mut self, before: Option<&Instance>, id: InstanceId) {
        let Some(now) = self.state.instance(&id) else {
            return;
        };
        let is_as_before = before.is_some_and(|before| {
            before.takes_tasks()
                && before.registered == now.registered
                && before.all_attributes() == now.all_attributes()
        });
        if !now.takes_tasks() || is_as_before {
            return;
        }
        let cluster = now.cluster.clone();
        let placement_index = self.state.placement_index(&cluster);
        let zone =
            placement_index.and_then(|placement_index| placement_index.zones.get(now.zone()));
        let is_new_zone = zone.is_none_or(|zone| zone.len() == 1);
        let clusters = self.state.hosted_by(&cluster);
        let rebalancing_candidates = clusters
            .iter()
            .flat_map(|one| self.state.rebalancing_candidates_in(one, is_new_zone));
        let rebalancing_candidates: Vec<ServiceKey> = rebalancing_candidates
            .map(|service| service.key.clone())
            .collect();
        for key in rebalancing_candidates {
            let Some(mut service) = self.state.service(&key).cloned() else {
                continue;
            };
            let soon = self.now.plus_ms(REBALANCE_DELAY_MS);
            service.balance.is_stirred = true;
            service.changes += 1;
            service.look_at = Some(service.look_at.map_or(soon, |at| at.min(soon)));
            self.touch(Change::Service(key));
            self.put_service(service);
        }
    }
}
