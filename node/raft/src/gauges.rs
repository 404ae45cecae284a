//! Metrics about a node's peers and about the replicated state.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::State;
use quorate_core::ids::NodeId;

/// A gauge with one value per peer, which only the leader reports.
pub(crate) struct PeerGauge {
    name: &'static str,
    reported: BTreeSet<NodeId>,
}

impl PeerGauge {
    pub(crate) fn new(name: &'static str) -> Self {
        Self {
            name,
            reported: BTreeSet::new(),
        }
    }

    /// Updates the gauges. A value becomes NaN when this node stops leading or the peer leaves. Otherwise the last value would
    /// stay forever and could keep an alert firing.
    pub(crate) fn measure(&mut self, values: &BTreeMap<NodeId, f64>) {
        let known: BTreeSet<NodeId> = values.keys().copied().collect();
        for node in self.reported.difference(&known) {
            self.set_one(*node, f64::NAN);
        }
        for (node, value) in values {
            self.set_one(*node, *value);
        }
        self.reported = known;
    }

    fn set_one(&self, node: NodeId, value: f64) {
        metrics::gauge!(self.name, "node" => node.to_string()).set(value);
    }
}

/// Counts the services and tasks that wait for capacity. RunTask reports a lack of capacity to its caller, but these have no
/// caller to notify.
pub(crate) fn measure_unmet_demand(state: &State) {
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
        let mut lags = PeerGauge::new("quorate_peer_lag_entries");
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
