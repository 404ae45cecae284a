//! A test client. It sends random requests at a steady rate, and retries on the next node until it learns the outcome or runs out
//! of attempts.

use std::time::Duration;

use fastrand::Rng;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep};

use super::fixtures::Fixtures;
use super::request::{KnownResources, Request, draw};
use super::{Caller, Options, Outcome};

/// The most attempts for one request.
const TRIES: u32 = 5;
/// The pause before a retry.
const PAUSE: Duration = Duration::from_millis(100);

pub(super) struct Client {
    number: u32,
    rng: Rng,
    known: KnownResources,
    caller: Caller,
    fixtures: Fixtures,
    /// The time between the starts of two requests.
    every: Duration,
    /// The prefix of this client's request ids. It differs between runs on the same cluster.
    id_prefix: String,
}

impl Client {
    pub(super) fn new(number: u32, options: &Options, caller: Caller, fixtures: Fixtures) -> Self {
        let mut rng = Rng::with_seed(options.seed ^ u64::from(number) << 32);
        let run = fastrand::u32(..);
        let every = f64::from(options.clients) / f64::from(options.rate.max(1));
        Self {
            number,
            id_prefix: format!("{run:08x}-{number}-{}", rng.u32(0..1000)),
            rng,
            known: KnownResources::default(),
            caller,
            fixtures,
            every: Duration::from_secs_f64(every),
        }
    }

    pub(super) async fn run(mut self, stopped: watch::Receiver<bool>) {
        // Start at a random offset. Otherwise all clients would keep sending at the same moments.
        let first = Instant::now() + self.every.mul_f64(self.rng.f64());
        let mut beat = interval_at(first, self.every);
        beat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for request in 0_u64.. {
            beat.tick().await;
            if *stopped.borrow() {
                return;
            }
            let request_id = format!("{}-{request}", self.id_prefix);
            let kind = draw(&mut self.rng);
            let request = self
                .known
                .request(kind, &request_id, &self.fixtures, &mut self.rng);
            self.send_with_retries(request, &request_id, &stopped).await;
        }
    }

    async fn send_with_retries(
        &mut self,
        request: Request,
        request_id: &str,
        stopped: &watch::Receiver<bool>,
    ) {
        let first = self.rng.usize(0..self.caller.nodes());
        for attempt in 0..TRIES {
            let node_index = first + attempt as usize;
            let call = self.caller.call(
                self.number,
                node_index,
                request.operation,
                &request.body,
                request_id,
            );
            match call.await {
                Outcome::Done(output) => return self.known.learn(request.operation, &output),
                Outcome::Refused(_) => return,
                Outcome::Unknown if !request.is_repeatable => return,
                Outcome::Unknown | Outcome::NotSent => {}
            }
            if *stopped.borrow() {
                return;
            }
            sleep(PAUSE).await;
        }
    }
}
