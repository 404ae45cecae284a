//! Creates the default resources that every account has, once the state version supports them. Also writes the migration
//! after the state version has risen.

use quorate_core::IdGenerator;
use quorate_services::Context;
use quorate_services::lifecycle::{defaults, migration};

use crate::{ClockTrust, Controller, ControllerStep, Observations, Wake};

/// The controller that creates the default resources.
pub struct Defaults;

impl Controller for Defaults {
    const NAME: &'static str = "defaults";
    const CLOCK: ClockTrust = ClockTrust::Jumped;
    const GATHER_MS: u64 = 20;

    fn reconcile(
        &mut self,
        cx: &Context<'_>,
        _: Observations,
        mint: &mut IdGenerator,
    ) -> ControllerStep {
        let cx = &Context {
            request: mint.request(),
            ..*cx
        };
        if !defaults::exist(cx.state) {
            ControllerStep::periodic(vec![defaults::create(cx)], 0)
        } else if cx.state.awaits_migration() {
            ControllerStep::periodic(vec![migration::next_command(cx)], 0)
        } else if cx.state.is_migrated() {
            ControllerStep::default()
        } else {
            ControllerStep::waiting_for(Wake::Always)
        }
    }
}
