//! Pings the gateways of a few other instances, so that the leader can tell a dead machine from a dead agent. A machine's kernel
//! answers the pings even while its agent is down.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

use parking_lot::Mutex;
use tracing::debug;

use super::gateways::{SMALL_BYTES, unanswered};

/// The pause between two rounds. A round waits up to 3.5 seconds for answers.
const PAUSE: Duration = Duration::from_millis(1500);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Reach {
    /// The gateway has never answered. A firewall may drop the pings, so its silence means nothing.
    #[default]
    Unknown,
    Answering,
    Silent,
}

/// The gateways that this machine watches.
#[derive(Default)]
pub(crate) struct Neighbours(Mutex<BTreeMap<Ipv4Addr, Reach>>);

impl Neighbours {
    /// Replaces the watched gateways. A gateway that was already watched keeps its result.
    pub(crate) fn watch(&self, gateways: &[u32]) {
        let mut known = self.0.lock();
        let gateways = gateways.iter().map(|it| Ipv4Addr::from_bits(*it));
        *known = gateways
            .map(|it| (it, known.get(&it).copied().unwrap_or_default()))
            .collect();
    }

    /// The gateways that have answered before, and did not answer in the last round.
    pub(crate) fn silent(&self) -> Vec<u32> {
        let known = self.0.lock();
        let silent = known.iter().filter(|(_, reach)| **reach == Reach::Silent);
        silent.map(|(gateway, _)| gateway.to_bits()).collect()
    }

    pub(crate) async fn run(&self) -> ! {
        loop {
            tokio::time::sleep(PAUSE).await;
            let pinged: BTreeSet<Ipv4Addr> = self.0.lock().keys().copied().collect();
            if pinged.is_empty() {
                continue;
            }
            match unanswered(&pinged, SMALL_BYTES).await {
                Ok(silent) => self.record(&pinged, &silent),
                Err(error) => {
                    debug!(%error, "cannot ping other instances");
                    self.0.lock().clear();
                }
            }
        }
    }

    fn record(&self, pinged: &BTreeSet<Ipv4Addr>, silent: &BTreeSet<Ipv4Addr>) {
        let mut known = self.0.lock();
        for (gateway, reach) in known.iter_mut().filter(|(it, _)| pinged.contains(it)) {
            *reach = match (silent.contains(gateway), *reach) {
                (false, _) => Reach::Answering,
                (true, Reach::Unknown) => Reach::Unknown,
                (true, Reach::Answering | Reach::Silent) => Reach::Silent,
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_gateway_that_has_answered_can_be_silent() {
        let set = |all: &[u32]| all.iter().map(|it| Ipv4Addr::from_bits(*it)).collect();
        let neighbours = Neighbours::default();
        neighbours.watch(&[1, 2]);
        neighbours.record(&set(&[1, 2]), &set(&[2]));
        // Gateway 3 is added while a round is in progress, so that round is no answer from it.
        neighbours.watch(&[1, 2, 3]);
        neighbours.record(&set(&[1, 2]), &set(&[1, 2]));
        neighbours.record(&set(&[1, 2, 3]), &set(&[1, 2, 3]));
        assert_eq!(neighbours.silent(), [1]);
        neighbours.record(&set(&[1, 2, 3]), &set(&[2, 3]));
        assert!(neighbours.silent().is_empty());
    }
}
