//! Traffic shifts: each step changes the deployment and the weights of its listener rules in one log entry.

use super::Applier;
use crate::balancing::{ShiftStep, Traffic, WHOLE, rows};
use crate::command::NewDeployment;
use crate::ids::DeploymentId;
use crate::state::Service;

impl Applier<'_> {
    /// The start of a new deployment's shift, if it has one.
    pub(super) fn first_traffic(&self, service: &Service, new: &NewDeployment) -> Option<Traffic> {
        new.spec.balancing.shift.as_ref()?;
        Some(Traffic {
            blue: service.completed?,
            position: 0,
            since: self.now,
            production: 0,
            has_test: false,
        })
    }

    pub(super) fn advance_traffic(&mut self, service: &mut Service, position: u16) {
        let Some((id, before)) = service.green().map(|(green, traffic)| (green.id, traffic)) else {
            return;
        };
        let plan = self
            .state
            .revision(id)
            .and_then(|one| one.spec.balancing.shift.as_ref());
        let Some(step) = plan.and_then(|plan| plan.step(position)) else {
            // From here on the old tasks stop, so the new revision is what a later deployment rolls back to.
            self.edit(service, id, |one| one.traffic = None);
            service.completed = Some(id);
            service.updates += 1;
            return;
        };
        let mut traffic = Traffic {
            position,
            since: self.now,
            ..before
        };
        match step {
            ShiftStep::ShiftTest => traffic.has_test = true,
            ShiftStep::Shift(share) => traffic.production = share,
            ShiftStep::ScaleUp | ShiftStep::Hooks(_) | ShiftStep::StepBake | ShiftStep::Bake => {}
        }
        self.set_traffic(service, id, before, traffic);
    }

    /// Gives all traffic back to blue, if a shift is in progress.
    pub(super) fn revert_traffic(&mut self, service: &mut Service) {
        if let Some((id, before)) = service.green().map(|(green, traffic)| (green.id, traffic)) {
            self.set_traffic(
                service,
                id,
                before,
                Traffic {
                    production: 0,
                    has_test: false,
                    ..before
                },
            );
        }
    }

    fn set_traffic(
        &mut self,
        service: &mut Service,
        id: DeploymentId,
        before: Traffic,
        traffic: Traffic,
    ) {
        self.edit(service, id, |one| one.traffic = Some(traffic));
        if (before.production, before.has_test) == (traffic.production, traffic.has_test) {
            return;
        }
        let targets = self
            .state
            .revision(id)
            .map(|one| one.spec.balancing.targets.clone());
        for target in targets.iter().flatten() {
            let Some(route) = &target.route else { continue };
            let groups = (target.group.as_str(), route.other_group.as_str());
            if let Some(test) = &route.test {
                rows::set_weights(
                    self.state,
                    test,
                    groups,
                    if traffic.has_test { WHOLE } else { 0 },
                );
            }
            rows::set_weights(self.state, &route.production, groups, traffic.production);
        }
    }
}
