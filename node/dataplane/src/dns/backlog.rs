//! The queries that wait for the server. Clients take turns, so that one client's flood delays another's query by one query at most.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// What one client may have waiting. Its further queries are dropped.
const QUERIES_MAX: usize = 512;
const BYTES_MAX: usize = 128 << 10;

#[derive(Default)]
pub(super) struct Backlog(BTreeMap<IpAddr, Queue>);

#[derive(Default)]
struct Queue {
    queries: VecDeque<(SocketAddr, Vec<u8>)>,
    bytes: usize,
    /// Whether the queue has overflowed, and is still more than half full.
    is_flooded: bool,
}

impl Backlog {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn push(&mut self, peer: SocketAddr, query: &[u8]) {
        let queue = self.0.entry(peer.ip()).or_default();
        if queue.queries.len() < QUERIES_MAX && queue.bytes < BYTES_MAX {
            queue.bytes += query.len();
            queue.queries.push_back((peer, query.to_vec()));
        } else {
            queue.is_flooded = true;
        }
    }

    /// The clients whose further queries are not worth reading.
    pub(super) fn flooding_clients(&self) -> BTreeSet<Ipv4Addr> {
        let flooded = self.0.iter().filter(|(_, queue)| queue.is_flooded);
        let addresses = flooded.filter_map(|(client, _)| match client {
            IpAddr::V4(address) => Some(*address),
            IpAddr::V6(_) => None,
        });
        addresses.collect()
    }

    /// Takes the oldest query of each client.
    pub(super) fn next_round(&mut self) -> Vec<(SocketAddr, Vec<u8>)> {
        let mut round = Vec::new();
        self.0.retain(|_, queue| {
            round.extend(
                queue
                    .queries
                    .pop_front()
                    .inspect(|it| queue.bytes -= it.1.len()),
            );
            queue.is_flooded &=
                queue.queries.len() > QUERIES_MAX / 2 || queue.bytes > BYTES_MAX / 2;
            !queue.queries.is_empty()
        });
        round
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_bounded_and_its_neighbour_is_in_the_next_round() {
        let [noisy, quiet] = [2, 3].map(|it| SocketAddr::from(([10, 0, 0, it], 4000)));
        let mut backlog = Backlog::default();
        (0..9_000).for_each(|_| backlog.push(noisy, b"flood"));
        backlog.push(quiet, b"db");
        assert_eq!(backlog.flooding_clients(), [[10, 0, 0, 2].into()].into());
        assert_eq!(
            backlog.next_round(),
            [(noisy, b"flood".to_vec()), (quiet, b"db".to_vec())]
        );
        for left in (0..QUERIES_MAX - 1).rev() {
            assert_eq!(backlog.next_round().len(), 1);
            assert_eq!(
                backlog.flooding_clients().is_empty(),
                left <= QUERIES_MAX / 2
            );
        }
        assert!(backlog.is_empty());
    }
}
