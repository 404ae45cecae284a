//! Applies the newest version of each project. The decisions are in [`quorate_services::apps::projects`], because plans use them too.

use std::collections::BTreeMap;

use quorate_core::IdGenerator;
use quorate_resources::Resource as _;
use quorate_services::Context;
use quorate_services::apps::projects::{self, Project};
use quorate_services::records::Record;

use crate::schedules::Attempt;
use crate::{ClockTrust, Controller, ControllerStep, Observations, Wake};

/// The interval between passes while a version is being applied. A task can become healthy without any change of the state.
const APPLYING_MS: u64 = 1000;
/// The interval at which an idle project is maintained.
const MAINTAIN_MS: u64 = 60_000;

/// The controller of projects.
#[derive(Default)]
pub struct Projects {
    /// For each idle project, the version of its row and the uptime at its last maintenance.
    idle: BTreeMap<String, (u64, u64)>,
    /// The project that was changed last. The next pass begins after it, so that no project can hold up the others.
    last: String,
}

impl Controller for Projects {
    const NAME: &'static str = "projects";
    const CLOCK: ClockTrust = ClockTrust::Jumped;
    const GATHER_MS: u64 = 200;

    fn reconcile(
        &mut self,
        cx: &Context<'_>,
        observed: Observations,
        mint: &mut IdGenerator,
    ) -> ControllerStep {
        let mut step = ControllerStep::waiting_for(Wake::Table);
        self.idle
            .retain(|_, (_, at_ms)| observed.uptime_ms < *at_ms + MAINTAIN_MS);
        let mut rows = Vec::from_iter(cx.state.table().resources(Project::KIND, ""));
        rows.sort_by_key(|it| it.key.id <= self.last);
        for row in rows {
            step.again_after_ms.get_or_insert(MAINTAIN_MS);
            let is_idle = self
                .idle
                .get(&row.key.id)
                .is_some_and(|it| it.0 == row.version);
            let Some(record) = (!is_idle).then(|| Record::<Project>::of(row)).flatten() else {
                continue;
            };
            let cx = Context {
                request: mint.request(),
                ..*cx
            };
            let decision = if record.data.is_applying() {
                step.again_after_ms = Some(APPLYING_MS);
                step.wake = Wake::Always;
                projects::advance(&cx, &record)
            } else {
                self.idle
                    .insert(row.key.id.clone(), (row.version, observed.uptime_ms));
                projects::maintain(&cx, &record)
            };
            // One project at a time, because two projects may both create something that they share.
            if let Some(decision) = decision {
                let attempts = decision.changes.into_iter().map(|change| Attempt {
                    role: decision.principal.clone(),
                    action: "quorate:ApplyProject",
                    resources: [format!("project/{}", row.key.id), change],
                    denial: None,
                });
                self.last.clone_from(&row.key.id);
                return ControllerStep {
                    attempts: attempts.collect(),
                    ..ControllerStep::periodic(vec![decision.command], 0)
                };
            }
        }
        step
    }
}
