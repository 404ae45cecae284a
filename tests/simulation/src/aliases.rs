//! Alternative names of public methods, kept for compatibility. Each forwards to the method that new code should call.

use std::time::Duration;

use crate::invariants::{Checker, Violation};
use crate::moment::WorldView;
use crate::plan::{Plan, Scenario};
use crate::trace::{Event, Trace};
use crate::world::network::{Network, NetworkConditions};
use crate::world::{Incarnation, Place};

impl Checker {
    #[doc(hidden)]
    pub fn hear(&mut self, at: Duration, event: &Event) {
        self.record_event(at, event);
    }

    #[doc(hidden)]
    pub fn look(&mut self, view: &WorldView) -> Result<(), Violation> {
        self.check(view)
    }

    #[doc(hidden)]
    pub fn settle(&mut self, view: &WorldView) -> Result<(), Violation> {
        self.finish(view)
    }

    #[doc(hidden)]
    pub fn is_settled(&self, view: &WorldView) -> Result<(), String> {
        self.check_converged(view)
    }
}

impl Plan {
    #[doc(hidden)]
    pub fn of_upkeep(seed: u64, scenario: Scenario) -> Self {
        Self::of_scenario(seed, scenario)
    }
}

impl Trace {
    #[doc(hidden)]
    pub fn tell(&self, event: Event) {
        self.record(event);
    }

    #[doc(hidden)]
    pub fn news(&self) -> Vec<(Duration, Event)> {
        self.take_events()
    }
}

impl Network {
    #[doc(hidden)]
    pub fn weather(&self) -> NetworkConditions {
        self.conditions()
    }

    #[doc(hidden)]
    pub fn set_weather(&self, conditions: NetworkConditions) {
        self.set_conditions(conditions);
    }

    #[doc(hidden)]
    pub fn mend(&self, from: Place, to: Place) {
        self.heal(from, to);
    }

    #[doc(hidden)]
    pub fn vanish(&self, address: &str, incarnation: &Incarnation) {
        self.stop_serving(address, incarnation);
    }
}
