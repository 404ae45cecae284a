//! Runs the experiments of the Fault Injection Service. The decisions are in [`quorate_services::fis`].

use quorate_core::IdGenerator;
use quorate_services::{Context, fis};

use crate::schedules::Attempt;
use crate::{ClockTrust, Controller, ControllerStep, Observations, Wake};

/// The controller that advances experiments.
pub struct Experiments;

impl Controller for Experiments {
    const NAME: &'static str = "experiments";
    /// A new leader continues at once, so that a stop is not delayed. Only timeouts wait for [`ClockTrust::Full`].
    const CLOCK: ClockTrust = ClockTrust::Jumped;
    const GATHER_MS: u64 = 100;

    fn reconcile(
        &mut self,
        cx: &Context<'_>,
        observed: Observations,
        _: &mut IdGenerator,
    ) -> ControllerStep {
        let running = fis::rows::running(cx.state);
        if running.is_empty() {
            return ControllerStep::waiting_for(Wake::Table);
        }
        // One experiment a pass: the runner writes audit records only if all commands of a pass are committed.
        let next = running
            .into_iter()
            .find_map(|it| fis::advance(cx, it, observed.clock == ClockTrust::Full));
        let (command, audited) = next.unzip();
        let attempts = audited.into_iter().flatten().map(|it| Attempt {
            role: it.role,
            action: it.action,
            resources: it.resources,
            denial: it.denial,
        });
        ControllerStep {
            attempts: attempts.collect(),
            ..ControllerStep::periodic(Vec::from_iter(command), Self::GATHER_MS)
        }
    }
}
