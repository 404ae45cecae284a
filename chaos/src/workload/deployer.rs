//! A test client that repeatedly redeploys one service with a new revision and a random desired count.

use std::time::Duration;

use fastrand::Rng;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::fixtures::{definition, revision};
use super::{Caller, Options, Outcome, SETUP_CLIENT};

/// The range of desired counts.
const TASKS: std::ops::RangeInclusive<u32> = 2..=5;
const PAUSE: Duration = Duration::from_millis(300);

pub(super) struct Deployer {
    service: String,
    every: Duration,
    rng: Rng,
    caller: Caller,
}

impl Deployer {
    /// Creates the deployer for a service. Its random choices depend on the service's `number`, because the name differs between runs.
    pub(super) fn new(number: u64, service: String, options: &Options, caller: Caller) -> Self {
        let of_service = options.seed.rotate_left(8) ^ number;
        Self {
            service,
            every: options.deploy_every,
            rng: Rng::with_seed(of_service),
            caller,
        }
    }

    pub(super) async fn run(mut self, mut stopped: watch::Receiver<bool>) {
        loop {
            let is_over = stopped.wait_for(|stopped| *stopped);
            if timeout(self.every, is_over).await.is_ok() {
                return;
            }
            self.deploy(&stopped).await;
        }
    }

    /// Registers a revision and updates the service to it. Calls with an unknown outcome are retried, because a duplicate is harmless.
    async fn deploy(&mut self, stopped: &watch::Receiver<bool>) {
        let mut node_index = self.rng.usize(0..self.caller.nodes());
        let (mut wanted, count) = (None, self.rng.u32(TASKS));
        while !*stopped.borrow() {
            let (operation, body) = match &wanted {
                None => ("RegisterTaskDefinition", definition(&self.service)),
                Some(revision) => (
                    "UpdateService",
                    json!({ "service": self.service, "taskDefinition": revision, "desiredCount": count }),
                ),
            };
            let call = self
                .caller
                .call(SETUP_CLIENT, node_index, operation, &body, &self.service);
            match call.await {
                Outcome::Done(registered) if wanted.is_none() => {
                    wanted = Some(revision(&registered));
                }
                Outcome::Done(_) | Outcome::Refused(_) => return,
                Outcome::NotSent | Outcome::Unknown => {
                    node_index += 1;
                    sleep(PAUSE).await;
                }
            }
        }
    }
}
