//! Finds a node that responds. Connection attempts are staggered and run concurrently, and the first to succeed wins. A dead node
//! on a LAN therefore costs one second, while a slow link gets all the time that it needs.

use std::collections::VecDeque;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep, sleep_until};
use tonic::{Code, Status};
use tracing::debug;

use super::{back_off, warn_no_node};
use crate::connection::channel::{Connect, Wire};

/// The delay before the next node is tried. A live node on a LAN accepts a connection well within this time.
const NEXT_NODE_AFTER: Duration = Duration::from_secs(1);
/// How much earlier a quiet node is asked for a new connection than the other nodes are.
const HEAD_START: Duration = Duration::from_millis(250);
/// The delay before the local node is tried. A cloned machine must find the original nodes before its own copy of a node.
const LOCAL_NODE_AFTER: Duration = Duration::from_secs(5);

/// A connection on which the agent can register.
pub(super) struct Opened {
    pub(super) address: String,
    pub(super) wire: Wire,
    took: Duration,
}

impl Opened {
    /// Estimates the round-trip time. TCP, TLS and the certificate request have taken one round trip each.
    pub(super) fn round_trip(&self) -> Duration {
        (self.took / 3).min(super::timing::ROUND_TRIP_MAX)
    }
}

#[derive(Clone)]
pub(super) struct Dialer {
    pub(super) connect: Connect,
    /// The nodes' addresses, in the order in which they are tried.
    pub(super) addresses: VecDeque<String>,
    /// The loopback address of a node on this machine. If the machine's address changes, no other node may exist to announce the new address.
    pub(super) local_node: Option<String>,
    /// The maximum random reconnect delay. It is nonzero in a large fleet, where a dead node's agents would overload the other nodes.
    pub(super) spread: Duration,
}

impl Dialer {
    /// Tries until a node answers. Fails only if a node refuses this agent for good.
    pub(super) async fn dial(mut self) -> Result<Opened, Status> {
        let began = Instant::now();
        let count = self.addresses.len();
        let connect = &self.connect;
        let mut attempts = FuturesUnordered::new();
        let mut next_at = began;
        let mut failures = 0;
        loop {
            tokio::select! {
                biased;
                Some((address, result, took)) = attempts.next() => {
                    let status: Status = match result {
                        Ok(wire) => return Ok(Opened { address, wire, took }),
                        Err(status) => status,
                    };
                    if status.code() == Code::PermissionDenied {
                        return Err(status);
                    }
                    failures += 1;
                    if failures == count {
                        warn_no_node(&address, status.message());
                    }
                    debug!(node = %address, why = status.message(), "cannot connect");
                    self.addresses.push_back(address);
                    // The time that the attempt took counts toward the backoff.
                    next_at = Instant::now() + back_off(failures, count).saturating_sub(took);
                }
                () = sleep_until(next_at) => {
                    self.addresses.extend(self.local_node.take_if(|_| began.elapsed() >= LOCAL_NODE_AFTER));
                    attempts.extend(self.addresses.pop_front().map(|address| async move {
                        let began = Instant::now();
                        let result = connect.open(&address).await;
                        (address, result, began.elapsed())
                    }));
                    next_at = Instant::now() + NEXT_NODE_AFTER + self.spread / 4;
                }
            }
        }
    }

    /// Replaces the connection to the first address, whose node has stopped responding. The caller drops this future if the node recovers.
    ///
    /// A node that still accepts connections is only busy, and is left four round trips after `silent_at`. A node that has refused
    /// a connection is tried again with the others, because it may have restarted.
    pub(super) async fn replace_quiet(
        mut self,
        silent_at: Instant,
        mut round_trip: Duration,
    ) -> Result<Opened, Status> {
        let began = Instant::now();
        let quiet = self.addresses.pop_front().unwrap_or_default();
        let mut is_busy = true;
        if self.spread.is_zero() {
            let others = async {
                sleep(HEAD_START).await;
                self.clone().dial().await
            };
            tokio::select! {
                biased;
                answer = self.connect.open(&quiet) => {
                    is_busy = answer.is_ok();
                    // The estimate may come from an outage that is over.
                    round_trip = round_trip.min(began.elapsed());
                }
                opened = others => return opened,
                () = sleep_until(silent_at + 4 * round_trip) => {}
            }
        }
        if is_busy {
            sleep_until(silent_at + 4 * round_trip).await;
        }
        sleep(crate::clock::up_to(self.spread)).await;
        self.addresses.push_back(quiet);
        self.dial().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each address is the number of milliseconds that a connection to it takes.
    fn dialer(addresses: [&str; 2]) -> Dialer {
        let open = |address: &str| {
            let takes = Duration::from_millis(address.parse().unwrap());
            async move {
                sleep(takes).await;
                Ok(Wire::new(tower::service_fn(|_| async {
                    Err(Status::unimplemented(""))
                })))
            }
        };
        Dialer {
            connect: Connect::new(open).with_timeout(crate::connection::channel::OPEN_LIMIT),
            addresses: addresses.map(str::to_owned).into(),
            local_node: None,
            spread: Duration::ZERO,
        }
    }

    async fn took_ms(dialing: impl Future<Output = Result<Opened, Status>>) -> u128 {
        let began = Instant::now();
        assert!(dialing.await.is_ok());
        began.elapsed().as_millis()
    }

    #[tokio::test(start_paused = true)]
    async fn a_dead_node_costs_a_second_and_a_slow_line_gets_its_time() {
        assert_eq!(took_ms(dialer(["999000", "2"]).dial()).await, 1_002);
        assert_eq!(took_ms(dialer(["25000", "25000"]).dial()).await, 25_000);
    }

    #[tokio::test(start_paused = true)]
    async fn a_quiet_node_that_has_restarted_is_reached_before_the_limit_on_silence() {
        let (began, mut dialer) = (Instant::now(), dialer(["1", "2"]));
        dialer.connect = Connect::new(move |address: &str| {
            let is_up = address == "1" && began.elapsed() > Duration::from_secs(1);
            let wire = Wire::new(tower::service_fn(|_| async {
                Err(Status::unimplemented(""))
            }));
            std::future::ready(is_up.then_some(wire).ok_or_else(|| Status::unavailable("")))
        });
        assert!(
            took_ms(dialer.replace_quiet(began + Duration::from_secs(19), Duration::ZERO)).await
                < 5_000
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_quiet_node_is_left_at_once_only_if_it_accepts_no_connection() {
        let silent_at = || Instant::now() + Duration::from_secs(4);
        assert_eq!(
            took_ms(dialer(["999000", "2"]).replace_quiet(silent_at(), Duration::ZERO)).await,
            252
        );
        assert_eq!(
            took_ms(dialer(["3", "2"]).replace_quiet(silent_at(), Duration::ZERO)).await,
            4_002
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_quiet_node_gets_more_time_only_while_its_line_is_slow() {
        let left_after_ms = |quiet| {
            let silent_at = Instant::now() + Duration::from_secs(4);
            took_ms(dialer([quiet, "3500"]).replace_quiet(silent_at, Duration::from_secs(3)))
        };
        assert_eq!(left_after_ms("5").await, 4_020 + 1_005);
        assert_eq!(left_after_ms("3000").await, 16_000 + 3_500);
    }
}
