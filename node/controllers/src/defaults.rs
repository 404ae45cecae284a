//! Creates the default resources that every account has, once the state version supports them. Also writes the migration
//! after the state version has risen.

use quorate_core::IdGenerator;
use quorate_services::{Context, defaults, migration};

use crate::{ClockTrust, Controller, Observations, Step, Wake};

/// The controller that creates the default resources.
pub struct Defaults;

impl Controller for Defaults {
    const NAME: &'static str = "defaults";
    const CLOCK: ClockTrust = ClockTrust::Jumped;
    const GATHER_MS: u64 = 20;

    fn reconcile(&mut self, cx: &Context<'_>, _: Observations, mint: &mut IdGenerator) -> Step {
        let cx = &Context {
            request: mint.request(),
            ..*cx
        };
        if !defaults::exist(cx.state) {
            Step::periodic(vec![defaults::create(cx)], 0)
        } else if cx.state.awaits_migration() {
            Step::periodic(vec![migration::next_command(cx)], 0)
        } else if cx.state.is_migrated() {
            Step::default()
        } else {
            Step::waiting_for(Wake::Always)
        }
    }
}
