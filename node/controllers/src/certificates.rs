//! Issues and renews the certificates of load balancers, from the cluster's CA or an ACME directory.
//!
//! Only the retry backoff and the advice on renewals are kept in memory. A delay that the ACME server requests is stored in the state. If a leader fails
//! during an order, the next leader places the order again.

use std::collections::{BTreeMap, BTreeSet};

use quorate_aws::exception::Exception;
use quorate_bugs::{Bug, is_seeded};
use quorate_core::documents::Document;
use quorate_core::{Command, IdGenerator, Millis, State};
use quorate_pki::PrivateKey;
use quorate_resources::elbv2::Listener;
use quorate_services::Context;
use quorate_services::acm::issuance::{issue_from_ca, retire_replaced};
use quorate_services::acm::rows::{self, Certificate, Source};
use quorate_services::acm::validation;
use quorate_services::elbv2::settings::Settings;
use quorate_services::keychain::Keychain;
use quorate_services::records::{Changes, Record};
use quorate_services::security;

use crate::renewal_advice::{Advice, Advised};
use crate::{ClockTrust, Controller, ControllerStep, Finished, Observations, OutsideCall, Wake};

/// The interval between scans. Certificates become due for renewal without any change to the table.
const RESCAN_MS: u64 = 600_000;
/// The pause after a failure grows fourfold up to an hour, which stays within Let's Encrypt's limit on failed validations. It then grows by
/// an eighth up to a day, because Let's Encrypt blocks a name after about a thousand failures in a row.
const RETRY_FIRST_MS: u64 = 15_000;
const HOUR_MS: u64 = 3_600_000;
const RETRY_MAX_MS: u64 = 24 * HOUR_MS;
/// The longest of Let's Encrypt's rate limits.
const RATE_LIMIT_MAX_MS: u64 = 7 * RETRY_MAX_MS;
const CHALLENGE_PORT: u16 = 80;
const NO_RECORDS: &str = "With a wildcard, each name needs its validation record in a public hosted zone of this cluster.";
const FAILURE_MAX_CHARS: usize = 500;

/// The controller that issues and renews certificates.
#[derive(Default)]
pub struct Certificates {
    /// For each failed certificate: the uptime at which to retry, and the length of the current pause.
    failed: BTreeMap<String, (u64, u64)>,
    /// The directory and its roots at the last pass, and whether a listener could answer challenges. A change resets the backoff.
    setup: (Option<String>, Option<String>, bool),
    advised: Advised,
}

/// The result of a call for a certificate.
#[derive(Clone)]
pub enum Progress {
    /// The ACME server has accepted the order.
    Placed {
        /// The order's URL.
        url: String,
        /// The thumbprint of the ACME account's key.
        thumbprint: String,
        /// The tokens of the order's http-01 challenges.
        tokens: Vec<String>,
        /// Each name with the TXT value of its dns-01 challenge.
        dns_values: Vec<(String, String)>,
    },
    /// The chain in PEM, and its key.
    Issued(String, PrivateKey),
    /// When the ACME server wants the current certificate to be renewed, if it says so.
    Advised(Option<Advice>),
    /// A key for the cluster's CA to certify.
    Key(PrivateKey),
    /// The reason for the failure, and any delay in milliseconds that the ACME server requested.
    Failed(String, Option<u64>),
}

impl Controller for Certificates {
    const NAME: &'static str = "certificates";
    const CLOCK: ClockTrust = ClockTrust::New;
    const GATHER_MS: u64 = 2000;
    /// An order that the CA leaves pending must not hold up the others.
    const CALLS_MAX: usize = 4;

    fn reconcile(
        &mut self,
        cx: &Context<'_>,
        observed: Observations,
        _: &mut IdGenerator,
    ) -> ControllerStep {
        let (mut step, uptime_ms) = (ControllerStep::periodic(Vec::new(), 0), observed.uptime_ms);
        if !observed.finished.is_empty() {
            for finished in observed.finished {
                if let Finished::Certificate(order, progress) = finished {
                    self.advance(cx, &order, progress, uptime_ms, &mut step);
                }
            }
            return step;
        }
        let (orders, questions) = self.orders_and_questions(cx);
        self.failed
            .retain(|id, _| orders.iter().any(|order| order.id == *id));
        if !orders.is_empty() {
            let settings = Settings::of(cx.state);
            let can_answer =
                Record::<Listener>::list(cx.state, "").any(|one| one.data.port == CHALLENGE_PORT);
            let setup = (settings.acme_directory, settings.acme_roots, can_answer);
            if std::mem::replace(&mut self.setup, setup) != self.setup {
                for (at, pause_ms) in self.failed.values_mut() {
                    (*at, *pause_ms) = ((*at).min(uptime_ms + RETRY_FIRST_MS), RETRY_FIRST_MS);
                }
            }
        }
        let mut rescan_ms = RESCAN_MS;
        for order in orders {
            if let Some(until) = order.not_before.filter(|until| *until > cx.now) {
                rescan_ms = rescan_ms.min(until.since_ms(cx.now));
                continue;
            }
            if self
                .failed
                .get(&order.id)
                .is_some_and(|(at, _)| *at > uptime_ms)
                && !is_seeded(Bug::OrderRepeatedAtOnce)
            {
                continue;
            }
            if order.directory.is_some() && has_wildcard(&order.names) && !order.uses_dns {
                // Do not back off, so that the order proceeds as soon as the records exist.
                let is_recorded = Record::<Certificate>::get(cx.state, &order.id)
                    .is_some_and(|it| it.data.failure.as_deref() == Some(NO_RECORDS));
                step.commands.extend(
                    order
                        .fail(cx.state, NO_RECORDS)
                        .ok()
                        .filter(|_| !is_recorded),
                );
            } else if order.directory.is_some() {
                step.calls.push(OutsideCall::PlaceOrder(order));
            } else if order.key_algorithm.is_some() {
                step.calls.push(OutsideCall::GenerateKey(order));
            } else {
                let renewed = order.renew(cx.state, cx.keychain, cx.now);
                step.commands
                    .extend(self.or_failure(cx, &order, renewed, uptime_ms));
            }
        }
        step.calls.extend(questions);
        let retries = self
            .failed
            .values()
            .filter_map(|(at, _)| at.checked_sub(uptime_ms + 1));
        ControllerStep {
            again_after_ms: Some(retries.fold(rescan_ms, u64::min) + 1),
            wake: Wake::Table,
            ..step
        }
    }
}

impl Certificates {
    /// The orders that are due or advised, and the questions to the ACME server about the other certificates.
    fn orders_and_questions(
        &mut self,
        cx: &Context<'_>,
    ) -> (Vec<CertificateOrder>, Vec<OutsideCall>) {
        let all = CertificateOrder::all(cx.state, cx.now);
        let current = BTreeSet::from_iter(all.iter().filter_map(|(it, _)| it.current.as_deref()));
        self.advised.retain(|it| current.contains(it));
        let (mut orders, mut questions) = (Vec::new(), Vec::new());
        for (order, is_due) in all {
            let current = order.current.as_deref();
            if is_due
                || current.is_some_and(|it| self.advised.should_renew(it, order.valid_from, cx.now))
            {
                orders.push(order);
            } else if current.is_some_and(|it| self.advised.should_ask(it, cx.now)) {
                questions.push(OutsideCall::AskAdvice(order));
            }
        }
        (orders, questions)
    }

    fn advance(
        &mut self,
        cx: &Context<'_>,
        order: &CertificateOrder,
        progress: Progress,
        uptime_ms: u64,
        step: &mut ControllerStep,
    ) {
        let result = match progress {
            // Fail early, because a failed validation counts against the CA's rate limit. Any HTTP listener will do, since a
            // router may forward port 80 to another port.
            Progress::Placed { tokens, .. }
                if !tokens.is_empty()
                    && !Record::<Listener>::list(cx.state, "")
                        .any(|one| one.data.protocol.is_http()) =>
            {
                Err(Exception::client(
                    "each name must lead to an HTTP listener on port 80, and no load balancer has one",
                ))
            }
            Progress::Placed {
                url,
                thumbprint,
                tokens,
                dns_values,
            } => {
                let published = order.change_with(cx.state, dns_values, |record| {
                    (record.data.thumbprint, record.data.tokens) = (thumbprint, tokens);
                    Ok(())
                });
                published.inspect(|_| {
                    step.calls
                        .push(OutsideCall::FinishOrder(order.clone(), url));
                })
            }
            Progress::Advised(advice) => {
                let current = order.current.as_deref().unwrap_or_default();
                return self.advised.note(current, advice, cx.now);
            }
            Progress::Issued(chain, key) => order.complete(cx.state, cx.keychain, &chain, &key),
            Progress::Key(key) => order.change(cx.state, |record| {
                issue_from_ca(record, cx.state, cx.keychain, cx.now, Some(key))
            }),
            Progress::Failed(why, asked_ms) => {
                return step
                    .commands
                    .extend(self.back_off(cx, order, (&why, asked_ms), uptime_ms));
            }
        };
        step.commands
            .extend(self.or_failure(cx, order, result, uptime_ms));
    }

    /// Returns the command in `result`. On an error, backs off and returns a command that records the failure.
    fn or_failure(
        &mut self,
        cx: &Context<'_>,
        order: &CertificateOrder,
        result: Result<Command, Exception>,
        uptime_ms: u64,
    ) -> Option<Command> {
        result.map_or_else(
            |error| self.back_off(cx, order, (error.message(), None), uptime_ms),
            Some,
        )
    }

    fn back_off(
        &mut self,
        cx: &Context<'_>,
        order: &CertificateOrder,
        (why, asked_ms): (&str, Option<u64>),
        uptime_ms: u64,
    ) -> Option<Command> {
        let pause_ms = next_pause_ms(self.failed.get(&order.id).copied(), uptime_ms);
        let asked_ms = asked_ms.map(|ms| ms.min(RATE_LIMIT_MAX_MS));
        let wait_ms = pause_ms.max(asked_ms.unwrap_or(0));
        tracing::warn!(names = ?order.names, why, retry_in_s = wait_ms / 1000, "a certificate was not issued");
        self.failed
            .insert(order.id.clone(), (uptime_ms + wait_ms, pause_ms));
        order
            .fail_until(cx.state, why, asked_ms.map(|ms| cx.now.plus_ms(ms)))
            .ok()
    }
}

fn has_wildcard(names: &[String]) -> bool {
    names.iter().any(|name| name.starts_with('*'))
}

/// The next backoff. A failure during a pause does not lengthen it: that is the previous failure, redelivered because its command
/// was not committed.
fn next_pause_ms(last: Option<(u64, u64)>, uptime_ms: u64) -> u64 {
    match last {
        None => RETRY_FIRST_MS,
        Some((retry_at_ms, pause_ms)) if uptime_ms < retry_at_ms => pause_ms,
        Some((_, pause_ms)) => HOUR_MS
            .min(pause_ms * 4)
            .max(pause_ms + pause_ms / 8)
            .min(RETRY_MAX_MS),
    }
}

/// An ACME server.
#[derive(Clone, PartialEq, Eq)]
pub struct AcmeDirectory {
    /// The URL of its directory.
    pub url: String,
    /// PEM root certificates for verifying the server, in place of the system's roots.
    pub roots: Option<String>,
}

/// A certificate that must be issued: it is pending, has passed two thirds of its lifetime, or was signed by a CA that has been rotated.
#[derive(Clone)]
pub struct CertificateOrder {
    /// The id of its row.
    pub id: String,
    /// Its DNS names.
    pub names: Vec<String>,
    /// The ACME server, or `None` if the cluster's CA issues the certificate.
    pub directory: Option<AcmeDirectory>,
    /// The key algorithm, as ACM names it. `None` means P-256.
    pub key_algorithm: Option<String>,
    /// The time until which the ACME server has rate-limited this certificate.
    pub not_before: Option<Millis>,
    /// Whether validation uses dns-01 instead of http-01.
    pub uses_dns: bool,
    /// The certificate that the ACME server has issued, in PEM.
    pub current: Option<String>,
    /// The start of the issued certificate's validity.
    valid_from: Millis,
}

impl CertificateOrder {
    /// The orders for all certificates that are due.
    #[must_use]
    pub fn due(state: &State, now: Millis) -> Vec<Self> {
        let all = Self::all(state, now).into_iter();
        all.filter_map(|(order, is_due)| is_due.then_some(order))
            .collect()
    }

    /// The next order of each certificate that Quorate renews, and whether that order is due.
    fn all(state: &State, now: Millis) -> Vec<(Self, bool)> {
        let order = |record: Record<Certificate>| {
            let Certificate {
                source,
                names,
                issued,
                key_algorithm,
                rate_limit,
                has_dns_failed,
                ..
            } = record.data;
            let is_current = issued.as_ref().is_some_and(|one| {
                let is_old = now.as_epoch_seconds() as i64
                    > one.not_after_s - (one.not_after_s - one.not_before_s) / 3;
                !is_old
                    && (source != Source::ClusterCa
                        || one.ca_generation == security::SecuritySettings::of(state).generation())
            });
            let directory = match source {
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
            let order = Self {
                id: record.key.id,
                current: directory
                    .as_ref()
                    .and(issued.as_ref())
                    .and_then(|it| it.chain.first().cloned()),
                valid_from: Millis(
                    issued.map_or(0, |it| it.not_before_s.max(0).unsigned_abs() * 1000),
                ),
                uses_dns: directory.is_some()
                    && (has_dns_failed.is_none() || has_wildcard(&names))
                    && validation::is_complete(state, &names),
                names,
                key_algorithm,
                not_before: rate_limit
                    .filter(|(url, _)| directory.as_ref().is_some_and(|it| it.url == *url))
                    .map(|(_, until)| until),
                directory,
            };
            Some((order, !is_current))
        };
        Record::list(state, "").filter_map(order).collect()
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

    /// Issues the certificate from the cluster's CA.
    pub fn renew(
        &self,
        state: &State,
        keychain: &Keychain,
        now: Millis,
    ) -> Result<Command, Exception> {
        self.change(state, |record| {
            issue_from_ca(record, state, keychain, now, None)
        })
    }

    /// Records why the certificate was not issued.
    pub fn fail(&self, state: &State, why: &str) -> Result<Command, Exception> {
        self.fail_until(state, why, None)
    }

    fn fail_until(
        &self,
        state: &State,
        why: &str,
        until: Option<Millis>,
    ) -> Result<Command, Exception> {
        self.change(state, |record| {
            record.data.tokens.clear();
            record.data.has_dns_failed = self.uses_dns.then_some(true);
            record.data.rate_limit = self.directory.as_ref().map(|it| it.url.clone()).zip(until);
            record.data.failure = Some(why.chars().take(FAILURE_MAX_CHARS).collect());
            Ok(())
        })
    }

    fn change(
        &self,
        state: &State,
        edit: impl FnOnce(&mut Record<Certificate>) -> Result<(), Exception>,
    ) -> Result<Command, Exception> {
        self.change_with(state, Vec::new(), edit)
    }

    /// Builds a command that edits the certificate's row and replaces its dns-01 TXT values.
    fn change_with(
        &self,
        state: &State,
        dns_values: Vec<(String, String)>,
        edit: impl FnOnce(&mut Record<Certificate>) -> Result<(), Exception>,
    ) -> Result<Command, Exception> {
        let mut record = Record::get(state, &self.id)
            .ok_or_else(|| rows::invalid("The certificate was deleted."))?;
        edit(&mut record)?;
        let mut changes = Changes::default();
        validation::set_challenges(state, &mut record.data, dns_values, &mut changes);
        retire_replaced(state, &record, &mut changes);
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
        assert_eq!(next_pause_ms(Some((0, 960_000)), 1), HOUR_MS);
        assert_eq!(next_pause_ms(Some((0, HOUR_MS)), 1), 4_050_000);
        assert_eq!(next_pause_ms(Some((0, RETRY_MAX_MS)), 1), RETRY_MAX_MS);
    }
}
