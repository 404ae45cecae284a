//! Issues and renews the certificates of load balancers, from the cluster's CA or an ACME directory.
//!
//! Only the backoff is in memory. An order that is lost with a leader is placed again by the next.

use std::collections::BTreeMap;

use quorate_api::Context;
use quorate_api::acm::issuance::issue_from_ca;
use quorate_api::acm::rows::{self, Certificate, Source};
use quorate_api::elbv2::settings::Settings;
use quorate_api::keychain::Keychain;
use quorate_api::records::{Changes, Record};
use quorate_api::security;
use quorate_aws::exception::Exception;
use quorate_bugs::{Bug, is_seeded};
use quorate_core::documents::Document;
use quorate_core::{Command, IdGenerator, Millis, State};
use quorate_pki::PrivateKey;

use crate::{Call, ClockTrust, Controller, Finished, Observations, Step, Wake};

/// Certificates age while the table stays the same.
const RESCAN_MS: u64 = 600_000;
/// The pause after a failure grows fourfold up to an hour, which stays within Let's Encrypt's limit on failed validations.
const RETRY_FIRST_MS: u64 = 15_000;
const RETRY_MAX_MS: u64 = 3_600_000;
const FAILURE_MAX_CHARS: usize = 500;

/// The controller.
#[derive(Default)]
pub struct Certificates {
    /// By certificate: the uptime at which to try again, and the pause before that.
    failed: BTreeMap<String, (u64, u64)>,
}

impl Controller for Certificates {
    const NAME: &'static str = "certificates";
    const CLOCK: ClockTrust = ClockTrust::New;
    const GATHER_MS: u64 = 2000;
    const CALLS_MAX: usize = 1;

    fn reconcile(&mut self, cx: &Context<'_>, observed: Observations, _: &mut IdGenerator) -> Step {
        let (mut step, uptime_ms) = (Step::periodic(Vec::new(), 0), observed.uptime_ms);
        let message = |error: Exception| error.message().to_owned();
        match observed.finished.into_iter().next() {
            Some(Finished::AcmeAccount(order, result)) => {
                let begun = result
                    .and_then(|thumbprint| order.begin(cx.state, &thumbprint).map_err(message));
                if self.record(cx, &order, begun, uptime_ms, &mut step) {
                    step.calls.push(Call::AcmeOrder(order));
                }
                return step;
            }
            Some(Finished::AcmeOrder(order, result)) => {
                let stored = result.and_then(|(chain, key)| {
                    order
                        .complete(cx.state, cx.keychain, &chain, &key)
                        .map_err(message)
                });
                self.record(cx, &order, stored, uptime_ms, &mut step);
                return step;
            }
            _ => {}
        }
        let orders = Order::due(cx.state, cx.now);
        self.failed
            .retain(|id, _| orders.iter().any(|order| order.id == *id));
        for order in orders {
            if self
                .failed
                .get(&order.id)
                .is_some_and(|(at, _)| *at > uptime_ms)
                && !is_seeded(Bug::OrderRepeatedAtOnce)
            {
                continue;
            }
            if order.directory.is_some() {
                step.calls.push(Call::AcmeAccount(order));
            } else {
                self.record(
                    cx,
                    &order,
                    order.renew(cx.state, cx.keychain, cx.now).map_err(message),
                    uptime_ms,
                    &mut step,
                );
            }
        }
        let retries = self
            .failed
            .values()
            .filter_map(|(at, _)| at.checked_sub(uptime_ms + 1));
        Step {
            again_after_ms: Some(retries.fold(RESCAN_MS, u64::min) + 1),
            wake: Wake::Table,
            ..step
        }
    }
}

impl Certificates {
    /// Adds the command, or the one that records its failure. Returns whether it succeeded.
    fn record(
        &mut self,
        cx: &Context<'_>,
        order: &Order,
        result: Result<Command, String>,
        uptime_ms: u64,
        step: &mut Step,
    ) -> bool {
        let is_ok = result.is_ok();
        step.commands.extend(result.or_else(|why| {
            let pause_ms = next_pause_ms(self.failed.get(&order.id).copied(), uptime_ms);
            tracing::warn!(names = ?order.names, why, retry_in_s = pause_ms / 1000, "a certificate was not issued");
            self.failed.insert(order.id.clone(), (uptime_ms + pause_ms, pause_ms));
            order.fail(cx.state, &why)
        }));
        is_ok
    }
}

/// A failure within a pause is the same one, delivered again because its command was not committed.
fn next_pause_ms(last: Option<(u64, u64)>, uptime_ms: u64) -> u64 {
    match last {
        None => RETRY_FIRST_MS,
        Some((retry_at_ms, pause_ms)) if uptime_ms < retry_at_ms => pause_ms,
        Some((_, pause_ms)) => RETRY_MAX_MS.min(pause_ms * 4),
    }
}

/// An ACME server.
#[derive(Clone)]
pub struct AcmeDirectory {
    /// The URL of its directory.
    pub url: String,
    /// PEM roots to verify it with, in place of the machine's.
    pub roots: Option<String>,
}

/// A certificate that is pending, has passed two thirds of its life, or is of a CA that was rotated.
#[derive(Clone)]
pub struct Order {
    /// The id of its row.
    pub id: String,
    /// Its DNS names.
    pub names: Vec<String>,
    /// `None`: the cluster's CA issues it.
    pub directory: Option<AcmeDirectory>,
}

impl Order {
    /// All that are due.
    #[must_use]
    pub fn due(state: &State, now: Millis) -> Vec<Self> {
        let order = |record: Record<Certificate>| {
            let Certificate {
                source,
                names,
                issued,
                ..
            } = record.data;
            let is_current = issued.is_some_and(|one| {
                let is_old = now.as_epoch_seconds() as i64
                    > one.not_after_s - (one.not_after_s - one.not_before_s) / 3;
                !is_old
                    && (source != Source::ClusterCa
                        || one.ca_generation == security::Settings::of(state).generation())
            });
            let directory = match source {
                _ if is_current => return None,
                Source::Imported => return None,
                Source::ClusterCa => None,
                Source::Acme => {
                    let settings = Settings::of(state);
                    Some(AcmeDirectory {
                        url: settings.acme_directory?,
                        roots: settings.acme_roots,
                    })
                }
            };
            Some(Self {
                id: record.key.id,
                names,
                directory,
            })
        };
        Record::list(state, "").filter_map(order).collect()
    }

    /// Makes proxies answer the challenges for its names.
    pub fn begin(&self, state: &State, thumbprint: &str) -> Result<Command, Exception> {
        self.change(state, |record| {
            thumbprint.clone_into(&mut record.data.thumbprint);
            Ok(())
        })
    }

    /// Stores what an ACME server issued.
    pub fn complete(
        &self,
        state: &State,
        keychain: &Keychain,
        chain_pem: &str,
        key: &PrivateKey,
    ) -> Result<Command, Exception> {
        self.change(state, |record| {
            rows::install(record, keychain, (chain_pem, &key.pem()), 0)
        })
    }

    /// Issues it from the cluster's CA.
    pub fn renew(
        &self,
        state: &State,
        keychain: &Keychain,
        now: Millis,
    ) -> Result<Command, Exception> {
        self.change(state, |record| issue_from_ca(record, state, keychain, now))
    }

    /// Records why it was not issued.
    pub fn fail(&self, state: &State, why: &str) -> Result<Command, Exception> {
        self.change(state, |record| {
            record.data.failure = Some(why.chars().take(FAILURE_MAX_CHARS).collect());
            Ok(())
        })
    }

    fn change(
        &self,
        state: &State,
        edit: impl FnOnce(&mut Record<Certificate>) -> Result<(), Exception>,
    ) -> Result<Command, Exception> {
        let mut record = Record::get(state, &self.id)
            .ok_or_else(|| rows::invalid("The certificate was deleted."))?;
        edit(&mut record)?;
        let mut changes = Changes::default();
        changes.put(&record);
        Ok(Command::Transact(Box::new(
            changes.into_transaction(Document::default()),
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_grows_once_for_each_failed_order() {
        assert_eq!(next_pause_ms(None, 0), 15_000);
        assert_eq!(next_pause_ms(Some((15_000, 15_000)), 2_000), 15_000);
        assert_eq!(next_pause_ms(Some((15_000, 15_000)), 15_000), 60_000);
        assert_eq!(next_pause_ms(Some((0, RETRY_MAX_MS)), 1), RETRY_MAX_MS);
    }
}
