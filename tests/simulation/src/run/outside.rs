//! Simulates the external systems that controllers use: metrics, a machine provider, a webhook, and an ACME directory that is always down.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_controllers::certificates::Progress;
use quorate_controllers::deliveries::DeliveryOutcome;
use quorate_controllers::machines::{GroupLimits, ProviderCall};
use quorate_controllers::schedules::Attempt;
use quorate_controllers::{Finished, OutsideCall};
use quorate_proto::monitoring::{Bucket, NodeReply, Series, SeriesRange};
use quorate_server::controllers::Outside;
use quorate_server::entropy;
use quorate_services::notifications::outgoing::{Outgoing, Rendered};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::client_api::ClientApi;
use super::cluster::Cluster;
use super::failure;
use super::hosts::Host;
use crate::workload::controllers::{GROUP, load};
use crate::workload::setup::call;

const LIMITS: GroupLimits = GroupLimits {
    min: 0,
    max: 6,
    join_timeout_ms: 120_000,
    scale_in_after_ms: 5_000,
};
/// I26: after a failed certificate order, a node must wait at least this long before it orders again.
const ORDER_PAUSE: Duration = Duration::from_secs(15);

/// The provider's machines by name, and the messages that the webhook has received.
#[derive(Default)]
pub(super) struct ExternalState(
    Mutex<BTreeMap<String, Machine>>,
    pub(super) Mutex<Vec<Value>>,
);

enum Machine {
    Booting,
    Running(Host),
    Destroyed,
}

/// The external systems as one incarnation of a node sees them.
pub(super) struct Simulated {
    cluster: Cluster,
    last_order: Mutex<Option<Instant>>,
}

fn one_in(count: u128) -> bool {
    entropy::number().is_multiple_of(count)
}

async fn take_up_to(ms: u64) {
    sleep(Duration::from_millis(entropy::number() as u64 % ms)).await;
}

impl Simulated {
    pub(super) fn new(cluster: Cluster) -> Self {
        Self {
            cluster,
            last_order: Mutex::default(),
        }
    }

    /// Creates or destroys a machine. The call is idempotent by machine name, as providers must be. It may report a failure after it has acted.
    async fn provide(&self, ProviderCall { request, .. }: &ProviderCall) -> Result<(), String> {
        take_up_to(4_000).await;
        let name = request["machine"].as_str().unwrap_or_default().to_owned();
        self.cluster
            .trace()
            .note(format_args!("provider: {} {name}", request["action"]));
        let mut machines = self.cluster.external().0.lock();
        if request["action"] == "destroy" {
            if let Some(Machine::Running(host)) = machines.insert(name, Machine::Destroyed) {
                host.remove();
            }
        } else if !machines.contains_key(&name) {
            machines.insert(name.clone(), Machine::Booting);
            tokio::spawn(boot(self.cluster.clone(), name, request["token"].clone()));
        }
        if one_in(5) {
            Err("the provider's answer was lost".to_owned())
        } else {
            Ok(())
        }
    }

    /// Delivers a message to the webhook. The call may fail before or after the webhook has received the message.
    async fn deliver(&self, outgoing: Outgoing) -> DeliveryOutcome {
        take_up_to(1_000).await;
        let (Ok(Rendered::Http(request)), false) = (outgoing.render(), one_in(4)) else {
            return DeliveryOutcome::of_http(Ok(503));
        };
        self.cluster
            .external()
            .1
            .lock()
            .extend(serde_json::from_slice(request.body()).ok());
        take_up_to(1_000).await;
        DeliveryOutcome::of_http(Ok(if one_in(8) { 504 } else { 200 }))
    }

    /// Simulates a failing certificate order, checks I26, and returns the error message.
    async fn order(&self) -> String {
        take_up_to(1_000).await;
        if self
            .last_order
            .lock()
            .replace(Instant::now())
            .is_some_and(|last| last.elapsed() < ORDER_PAUSE)
        {
            self.cluster.monitor().fail(failure(
                "I26 orders",
                "a certificate was ordered again without a pause",
            ));
        }
        "the directory is down".to_owned()
    }
}

/// Uses the machine's token, and starts its agent.
async fn boot(cluster: Cluster, name: String, token: Value) {
    let (api, key) = (ClientApi::new(cluster.clone()), format!("{name:0>64}"));
    let is_wanted = || {
        matches!(
            cluster.external().0.lock().get(&name),
            Some(Machine::Booting)
        )
    };
    while is_wanted() {
        take_up_to(5_000).await;
        if call(
            &api,
            "quorate",
            "UseJoinToken",
            json!({"token": token, "role": "agent", "key": key}),
        )
        .await
        .is_ok()
            && is_wanted()
        {
            let host = Host::new(
                cluster.plan(),
                cluster.hosts().len() as u32,
                None,
                cluster.network(),
                cluster.trace(),
            );
            host.set_key(key);
            cluster.add_host(host.clone());
            cluster
                .external()
                .0
                .lock()
                .insert(name, Machine::Running(host));
            return;
        }
    }
}

impl Outside for Simulated {
    fn scaling_groups(&self) -> BTreeMap<String, GroupLimits> {
        [(GROUP.to_owned(), LIMITS)].into()
    }

    /// Returns the scenario's load metric. One read in eight gets no reply from any node.
    fn read_series(&self, ranges: Vec<SeriesRange>) -> BoxFuture<'_, Vec<NodeReply>> {
        let bucket = |time_s| Bucket {
            time_s,
            count: 1.0,
            sum: load(time_s),
            min: load(time_s),
            max: load(time_s),
            bins: Vec::new(),
        };
        let series = ranges.into_iter().map(|range| Series {
            buckets: (range.start_s..range.end_s)
                .step_by(range.resolution_s as usize)
                .map(bucket)
                .collect(),
            ..Series::default()
        });
        let reply = NodeReply {
            series: series.collect(),
            ..NodeReply::default()
        };
        Box::pin(async move {
            take_up_to(200).await;
            Vec::from_iter((!one_in(8)).then_some(reply))
        })
    }

    fn call(&self, call: OutsideCall) -> BoxFuture<'_, Finished> {
        Box::pin(async move {
            match call {
                OutsideCall::Http(call) => {
                    Finished::Http(call.run, Err("there is no endpoint".to_owned()))
                }
                OutsideCall::Deliver(outgoing) => {
                    Finished::Delivery(outgoing.id.clone(), self.deliver(*outgoing).await)
                }
                OutsideCall::Destination(_) => {
                    unreachable!("the runner gives this call to the registry")
                }
                OutsideCall::GenerateSigningKey => unreachable!("no world has a topic"),
                OutsideCall::Provider(call) => {
                    let result = self.provide(&call).await;
                    Finished::Provider(call, result)
                }
                OutsideCall::AskAdvice(order) => {
                    Finished::Certificate(order, Progress::Advised(None))
                }
                OutsideCall::PlaceOrder(order)
                | OutsideCall::FinishOrder(order, _)
                | OutsideCall::GenerateKey(order) => {
                    Finished::Certificate(order, Progress::Failed(self.order().await, None))
                }
            }
        })
    }

    fn audit(&self, attempt: &Attempt) {
        if let Some(denial) = &attempt.denial {
            self.cluster
                .trace()
                .note(format_args!("{} was denied: {denial}", attempt.action));
        }
    }
}
