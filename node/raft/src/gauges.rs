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

    /// Puts the figures into the metrics. What is not known any more, because this node leads no longer or the other is no member, becomes no number:
    /// the last one known would stand there for ever, and somebody would be woken for it.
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

/// What stands still for want of room. Callers of RunTask are told when there is none; of these nobody is.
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
    fn nobody_is_woken_for_a_node_that_is_gone() {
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
