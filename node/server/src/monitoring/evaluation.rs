//! Leader-only loops that read metrics from all nodes and propose what follows: the states of alarms, and autoscaling.

use std::sync::Arc;
use std::time::Duration;

use quorate_api::{autoscaling, cloudwatch};
use quorate_proto::monitoring::node_request::Kind;
use quorate_proto::monitoring::{NodeReply, SeriesQuery, SeriesRange};
use tokio::time::{Instant, sleep};

use super::Monitor;
use crate::clock_trust::{ClockCheck, Trust};
use crate::proposals::propose_all;

const ALARMS_EVERY: Duration = Duration::from_secs(5);
const SCALING_EVERY: Duration = Duration::from_secs(3);

impl Monitor {
    async fn read_series(self: &Arc<Self>, ranges: Vec<SeriesRange>) -> Vec<NodeReply> {
        if ranges.is_empty() {
            return Vec::new();
        }
        self.ask_all(&Kind::Series(SeriesQuery {
            ranges,
            ..SeriesQuery::default()
        }))
        .await
        .replies
    }

    pub(super) async fn evaluate_alarms(self: &Arc<Self>) {
        let mut leadership = self.consensus.leadership();
        while leadership.wait_for(|now| now.is_me).await.is_ok() {
            let evaluations =
                cloudwatch::Evaluation::all(&self.consensus.state(), self.consensus.clock().wall());
            let replies = self
                .read_series(evaluations.iter().map(|one| one.range.clone()).collect())
                .await;
            propose_all(
                &self.consensus,
                cloudwatch::Evaluation::decide_all(
                    evaluations,
                    replies,
                    self.consensus.clock().wall(),
                ),
            )
            .await;
            sleep(ALARMS_EVERY).await;
        }
    }

    pub(super) async fn scale_services(self: &Arc<Self>) {
        let (mut leadership, mut clock) = (self.consensus.leadership(), ClockCheck::default());
        while let Ok(term) = leadership
            .wait_for(|now| now.is_me)
            .await
            .map(|now| now.term)
        {
            let (state, now) = (self.consensus.state(), self.consensus.clock().wall());
            let wall = self.consensus.machine_clock().wall();
            if clock.check(term, wall, Instant::now()) == Trust::Full
                && let Some(evaluation) = autoscaling::Evaluation::of(&state, now, wall)
            {
                let replies = self.read_series(evaluation.ranges()).await;
                propose_all(&self.consensus, evaluation.decide(&state, replies)).await;
            }
            drop(state);
            sleep(SCALING_EVERY).await;
        }
    }
}
