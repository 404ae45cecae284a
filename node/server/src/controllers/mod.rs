//! Runs the controllers while this node leads. `runner` has the loop that drives each controller, and [`Outside`] is their
//! interface to external systems.

pub(crate) mod acme;
mod calls;
mod clock_trust;
mod http;
mod mail;
mod proposals;
mod provider;
mod runner;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_controllers::certificates::Progress;
use quorate_controllers::deliveries::DeliveryOutcome;
use quorate_controllers::machines::GroupLimits;
use quorate_controllers::schedules::Attempt;
use quorate_controllers::{Finished, OutsideCall};
use quorate_proto::monitoring::{NodeReply, SeriesRange};
use quorate_services::keychain::Keychain;
use quorate_services::notifications::outgoing::{Outgoing, Rendered};
use quorate_services::outbound::Guard;

pub(crate) use self::runner::Runner;
use crate::config::ScalingGroup;
use crate::executor::Executor;
use crate::security::AuditRecord;

/// The timeout of a request to an API destination, as in EventBridge.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout of a delivery to a notification's recipient, as in SNS.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(15);

/// Gives controllers access to everything outside the replicated state. The simulation has its own implementation.
pub trait Outside: Send + Sync {
    /// The groups of machines that [`call`](Self::call) can reach.
    fn scaling_groups(&self) -> BTreeMap<String, GroupLimits>;

    /// Reads the metric samples in `ranges` from each node.
    fn read_series(&self, ranges: Vec<SeriesRange>) -> BoxFuture<'_, Vec<NodeReply>>;

    /// Makes a call to an external system. It returns within a few minutes.
    fn call(&self, call: OutsideCall) -> BoxFuture<'_, Finished>;

    /// Writes to the audit log.
    fn audit(&self, attempt: &Attempt);
}

/// The real [`Outside`], which uses the network and the programs of the node's machine.
pub(crate) struct RealOutside {
    pub(crate) executor: Executor,
    pub(crate) keychain: Arc<Keychain>,
    pub(crate) groups: BTreeMap<String, ScalingGroup>,
    pub(crate) health_port: u16,
    pub(crate) adviser: acme::Adviser,
}

impl RealOutside {
    async fn send(
        &self,
        mut request: ::http::Request<bytes::Bytes>,
        limit: Duration,
    ) -> Result<u16, String> {
        if let Some(guard) = request.extensions_mut().get_mut::<Guard>() {
            guard.add_own_port(self.health_port);
        }
        http::send(request, limit).await
    }

    async fn deliver(&self, outgoing: Outgoing) -> DeliveryOutcome {
        match outgoing.render() {
            Ok(Rendered::Http(request)) => {
                DeliveryOutcome::of_http(self.send(request, DELIVERY_TIMEOUT).await)
            }
            Ok(Rendered::Mail(mail)) => mail::send(mail).await,
            Err(why) => DeliveryOutcome::Failed(why),
        }
    }
}

impl Outside for RealOutside {
    fn scaling_groups(&self) -> BTreeMap<String, GroupLimits> {
        self.groups
            .iter()
            .map(|(name, group)| (name.clone(), group.limits()))
            .collect()
    }

    fn read_series(&self, ranges: Vec<SeriesRange>) -> BoxFuture<'_, Vec<NodeReply>> {
        Box::pin(async move {
            match self.executor.monitor() {
                Some(monitor) => monitor.read_series(ranges).await,
                None => Vec::new(),
            }
        })
    }

    fn call(&self, call: OutsideCall) -> BoxFuture<'_, Finished> {
        Box::pin(async move {
            match call {
                OutsideCall::Http(call) => {
                    Finished::Http(call.run, self.send(call.request, RESPONSE_TIMEOUT).await)
                }
                OutsideCall::Deliver(outgoing) => {
                    Finished::Delivery(outgoing.id.clone(), Box::pin(self.deliver(*outgoing)).await)
                }
                OutsideCall::GenerateSigningKey => {
                    Finished::SigningKey(acme::generate_key(Some("RSA_2048".to_owned())).await.ok())
                }
                OutsideCall::Provider(call) => {
                    let result = match quorate_controllers::machines::setting_of(
                        &self.groups,
                        &call.group,
                    ) {
                        Some((_, group)) => provider::call(group, &call).await,
                        None => Err(format!(
                            "the leader's setting scaling-groups has no group {}",
                            call.group
                        )),
                    };
                    Finished::Provider(call, result)
                }
                OutsideCall::Destination(_) => {
                    unreachable!("the runner gives this call to the registry")
                }
                OutsideCall::PlaceOrder(order) => {
                    let progress = acme::place(&self.keychain, &order).await;
                    Finished::Certificate(order, progress)
                }
                OutsideCall::FinishOrder(order, url) => {
                    let progress = acme::finish(&self.keychain, &order, url).await;
                    Finished::Certificate(order, progress)
                }
                OutsideCall::AskAdvice(order) => {
                    let advice = acme::ask_advice(&self.adviser, &self.keychain, &order).await;
                    Finished::Certificate(order, Progress::Advised(advice))
                }
                OutsideCall::GenerateKey(order) => {
                    let progress = acme::generate_key(order.key_algorithm.clone())
                        .await
                        .map_or_else(|why| Progress::Failed(why.to_string(), None), Progress::Key);
                    Finished::Certificate(order, progress)
                }
            }
        })
    }

    fn audit(&self, attempt: &Attempt) {
        if let Some(security) = self.executor.security() {
            security.audit.record(AuditRecord {
                principal: Some(&attempt.role),
                action: attempt.action,
                resources: attempt.resources.iter().map(String::as_str).collect(),
                reason: attempt.denial.as_deref(),
                ..AuditRecord::default()
            });
        }
    }
}
