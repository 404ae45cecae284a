//! Creates the default resources that every account has, once the state version supports them.

use quorate_core::{IdGenerator, StateVersion};
use quorate_services::{Context, defaults};

use crate::{ClockTrust, Controller, Observations, Step, Wake};

/// The controller that creates the default resources.
pub struct Defaults;

impl Controller for Defaults {
    const NAME: &'static str = "defaults";
    const CLOCK: ClockTrust = ClockTrust::Jumped;
    const GATHER_MS: u64 = 20;

    fn reconcile(&mut self, cx: &Context<'_>, _: Observations, mint: &mut IdGenerator) -> Step {
        if defaults::exist(cx.state) {
            Step::default()
        } else if cx.state.version() < StateVersion::NOTIFICATIONS {
            Step::waiting_for(Wake::Always)
        } else {
            Step::periodic(
                vec![defaults::create(&Context {
                    request: mint.request(),
                    ..*cx
                })],
                0,
            )
        }
    }
}
