//! Figures that a node gives of others, and of the replicated state, which is the same at every node.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::State;
use quorate_core::ids::NodeId;

/// A figure that this node, while it leads, has of each other one.
pub(crate) struct OfPeers {
    name: &'static str,
    told: BTreeSet<NodeId>,
}

impl OfPeers {
    pub(crate) fn new(name: &'static str) -> Self {
        Self {
            name,
            told: BTreeSet::new(),
        }
    }

    /// Updates the gauges. A figure that is no longer known, because this node stopped leading or the peer left, becomes NaN: otherwise its last
    /// value would stay for ever and could keep an alert firing.
    pub(crate) fn measure(&mut self, figures: &BTreeMap<NodeId, f64>) {
        let known: BTreeSet<NodeId> = figures.keys().copied().collect();
        for node in self.told.difference(&known) {
            self.set_one(*node, f64::NAN);
        }
        for (node, figure) in figures {
            self.set_one(*node, *figure);
        }
        self.told = known;
    }

    fn set_one(&self, node: NodeId, figure: f64) {
        metrics::gauge!(self.name, "node" => node.to_string()).set(figure);
    }
}

/// Counts the tasks that wait for capacity. RunTask reports a lack of capacity to its caller; these have no caller.
pub(crate) fn measure_want(state: &State) {
    let services = state.services_without_room().count();
    metrics::gauge!("quorate_services_without_room").set(services as f64);
    metrics::gauge!("quorate_tasks_waiting").set(state.waiting_count() as f64);
}

#[cfg(test)]
mod tests {
    use metrics_exporter_prometheus::PrometheusBuilder;

    use super::*;

    #[test]
    fn the_gauges_of_a_removed_node_are_cleared() {
        let recorder = PrometheusBuilder::new().build_recorder();
        let handle = recorder.handle();
        let mut lags = OfPeers::new("quorate_peer_lag_entries");
        let both = BTreeMap::from([(NodeId(2), 0.0), (NodeId(3), 90.0)]);
        let one = BTreeMap::from([(NodeId(2), 1.0)]);
        metrics::with_local_recorder(&recorder, || lags.measure(&both));
        let text = handle.render();
        assert!(
            text.contains("quorate_peer_lag_entries{node=\"3\"} 90\n"),
            "{text}"
        );
        metrics::with_local_recorder(&recorder, || lags.measure(&one));
        let text = handle.render();
        assert!(
            text.contains("quorate_peer_lag_entries{node=\"2\"} 1\n"),
            "{text}"
        );
        assert!(
            text.contains("quorate_peer_lag_entries{node=\"3\"} NaN\n"),
            "{text}"
        );
    }
}
