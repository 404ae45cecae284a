//! Clients that keep calling while a test changes their cluster.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use quorate_tests::ecs::Ecs;
use quorate_tests::harness::{SERVING_LIMIT, TestCluster, eventually};
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// A planned restart moves leadership in a fraction of a second; the machine is busy with three nodes that start and stop.
const ANSWER_LIMIT: Duration = Duration::from_secs(15);

/// Clients that write and read all the time. Each call has to be answered.
pub(crate) struct Load {
    stop: Arc<AtomicBool>,
    answered: Arc<AtomicUsize>,
    clients: JoinSet<Duration>,
}

impl Load {
    pub(crate) fn start(cluster: &TestCluster) -> Self {
        Self::of(|| cluster.any())
    }

    pub(crate) fn of(connect: impl Fn() -> Ecs) -> Self {
        let mut load = Self {
            stop: Arc::default(),
            answered: Arc::default(),
            clients: JoinSet::new(),
        };
        for client in 0..2 {
            let (ecs, stop, answered) = (
                connect(),
                Arc::clone(&load.stop),
                Arc::clone(&load.answered),
            );
            load.clients
                .spawn(call_on(ecs, format!("load-{client}"), stop, answered));
        }
        load
    }

    pub(crate) async fn end(mut self) {
        let is_load = || self.answered.load(Ordering::Relaxed) > 100;
        eventually("a hundred calls are answered", SERVING_LIMIT, || async {
            is_load().then_some(())
        })
        .await;
        self.stop.store(true, Ordering::Relaxed);
        let mut longest = Duration::ZERO;
        while let Some(ended) = self.clients.join_next().await {
            longest = longest.max(ended.expect("every call was answered"));
        }
        let answered = self.answered.load(Ordering::Relaxed);
        println!(
            "{answered} calls, every one answered; the longest took {} ms",
            longest.as_millis()
        );
    }
}

/// Registers one revision after the other and reads it back; gives the longest time that an answer took.
async fn call_on(
    ecs: Ecs,
    family: String,
    stop: Arc<AtomicBool>,
    answered: Arc<AtomicUsize>,
) -> Duration {
    let mut longest = Duration::ZERO;
    let container = json!({"name": "main", "image": "app", "memory": 16});
    let register = json!({"family": family, "containerDefinitions": [container]});
    let describe = json!({"taskDefinition": family});
    while !stop.load(Ordering::Relaxed) {
        for (operation, body) in [
            ("RegisterTaskDefinition", &register),
            ("DescribeTaskDefinition", &describe),
        ] {
            let issued = Instant::now();
            let answer = ecs
                .client()
                .call_until(operation, body.clone(), issued + ANSWER_LIMIT)
                .await;
            answer.unwrap_or_else(|error| panic!("{operation} was not answered: {error:?}"));
            longest = longest.max(issued.elapsed());
            answered.fetch_add(1, Ordering::Relaxed);
        }
    }
    longest
}
