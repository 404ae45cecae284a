//! Delivers queued notifications and retries failures. Each recipient gets one message at a time, oldest first.

use quorate_bugs::{Bug, is_seeded};
use quorate_core::table::{Row, RowKey};
use quorate_core::{Command, IdGenerator};
use quorate_services::Context;
use quorate_services::notifications::outgoing::Outgoing;
use quorate_services::notifications::queue::{Delivery, Message, recipient_of, used_percent};
use quorate_services::notifications::recipients::{ALERTS, HEARTBEAT, Recipient};
use quorate_services::notifications::signing::SigningKey;
use quorate_services::records::{Changes, Record, Resource as _};

use crate::{ClockTrust, Controller, ControllerStep, Finished, Observations, OutsideCall, Wake};

/// The longest pause between retries. The pause starts at one second and doubles.
const PAUSE_MAX_MS: u64 = 60_000;
/// A message is dropped after this many failures, which takes about a day. Attempts are counted instead of time, so a wrong clock
/// or a stopped cluster loses no message.
const FAILURES_MAX: u32 = 1440;
/// The (message count, bytes) retained for a failing recipient, so that it cannot fill the shared queue. The newest messages are kept.
const KEPT_MAX: (usize, usize) = (1000, 8 << 20);
/// When the queue is at least this full, the smaller limit `KEPT_IF_CROWDED` applies.
const CROWDED_PERCENT: usize = 75;
const KEPT_IF_CROWDED: (usize, usize) = (20, 1 << 20);
/// When the queue is at least this full, a slow recipient counts as failing. Usage can exceed 100% because alarms are never rejected.
const OVERFULL_PERCENT: usize = 150;
/// A recipient counts as failing after this many consecutive failures.
const OUTAGE_FAILURES: u64 = 10;
/// How many of a recipient's messages that await a retry can be skipped to send a newer message. This limits the requests to an endpoint
/// that always fails.
const OVERTAKEN_MAX: usize = 10;
/// After this many failures, about half an hour, later messages may overtake. The message itself may be why the recipient appears
/// to be down.
const BLOCKING_FAILURES: u32 = 35;
const DELETES_MAX: usize = 500;
const REASON_CHARS_MAX: usize = 400;

/// The result of an attempt. The texts are reasons for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeliveryOutcome {
    /// The recipient accepted the message.
    Delivered,
    /// The message will be retried, and later messages wait for it.
    Unavailable(String),
    /// The message will be retried, and later messages may overtake it.
    Failed(String),
    /// The recipient rejected the message permanently.
    Refused(String),
}

impl DeliveryOutcome {
    /// Classifies an HTTP status, or the error that prevented a response.
    #[must_use]
    pub fn of_http(result: Result<u16, String>) -> Self {
        let answered = |status| format!("the endpoint answered {status}");
        match result {
            Ok(200..300) => Self::Delivered,
            Ok(status @ (400 | 413 | 415 | 422)) => Self::Refused(answered(status)),
            Ok(status @ 300..400) => {
                Self::Unavailable(answered(status) + ", and redirects are not followed")
            }
            Ok(status @ (404 | 408 | 429 | 502..=504)) => Self::Unavailable(answered(status)),
            Ok(status) => Self::Failed(answered(status)),
            Err(why) => Self::Unavailable(why),
        }
    }
}

/// The controller that delivers notifications.
pub struct Deliveries;

impl Controller for Deliveries {
    const NAME: &'static str = "deliveries";
    const CLOCK: ClockTrust = ClockTrust::Jumped;
    const GATHER_MS: u64 = 100;
    const RUNS_ON_STANDBY: bool = false;
    const CALLS_MAX: usize = 256;

    fn reconcile(
        &mut self,
        cx: &Context<'_>,
        observed: Observations,
        _: &mut IdGenerator,
    ) -> ControllerStep {
        let results =
            Vec::from_iter(
                observed
                    .finished
                    .into_iter()
                    .filter_map(|finished| match finished {
                        Finished::Delivery(id, outcome) => record(cx, &id, outcome),
                        Finished::SigningKey(Some(key)) if SigningKey::of(cx.state).is_none() => {
                            Some(SigningKey::store(cx, &key))
                        }
                        _ => None,
                    }),
            );
        if !results.is_empty() {
            return ControllerStep::periodic(results, 0);
        }
        let (table, mut step) = (cx.state.table(), ControllerStep::waiting_for(Wake::Table));
        let all = Vec::from_iter(table.resources(Delivery::KIND, ""));
        let used = used_percent(cx.state);
        let mut unused = Vec::from_iter(
            table
                .resources(Message::KIND, "")
                .filter(|row| table.referrer(&row.key).is_none()),
        );
        for waiting in
            all.chunk_by(|one, other| recipient_of(&one.key.id) == recipient_of(&other.key.id))
        {
            match table
                .get(&RowKey::new(
                    Recipient::KIND,
                    recipient_of(&waiting[0].key.id),
                ))
                .map(Record::of)
            {
                Some(Some(recipient)) => match trim(cx, &recipient, waiting, used) {
                    Some(command) => step.commands.push(command),
                    None => attempt(cx, recipient, waiting, &mut step),
                },
                Some(None) => {}
                None => unused.extend(waiting),
            }
        }
        if !unused.is_empty() {
            step.commands.push(deleting(&unused).into_command());
        }
        step
    }
}

fn deleting(rows: &[&Row]) -> Changes {
    let mut changes = Changes::default();
    rows.iter()
        .take(DELETES_MAX)
        .for_each(|row| changes.delete_key(row.key.clone()));
    changes
}

/// Drops the oldest messages of a recipient that fails and has too many.
fn trim(
    cx: &Context<'_>,
    recipient: &Record<Recipient>,
    waiting: &[&Row],
    used_percent: usize,
) -> Option<Command> {
    let (mut status, mut bytes) = (recipient.status(cx.state), 0);
    let most = if used_percent < CROWDED_PERCENT {
        KEPT_MAX
    } else {
        KEPT_IF_CROWDED
    };
    if status.failures_in_row < OUTAGE_FAILURES && used_percent < OVERFULL_PERCENT {
        return None;
    }
    let kept = waiting.iter().rev().take(most.0).take_while(|row| {
        bytes += row
            .value
            .references
            .iter()
            .filter_map(|key| cx.state.table().get(key))
            .map(|message| message.value.body.text().len())
            .sum::<usize>();
        bytes <= most.1
    });
    let surplus = (waiting.len() - kept.count()).min(DELETES_MAX);
    let mut changes = deleting(&waiting[..surplus]);
    (status.dropped, status.dropped_at) = (status.dropped + surplus as u64, Some(cx.now));
    recipient.set_status(&status, &mut changes);
    (surplus > 0).then(|| changes.into_command())
}

fn attempt(
    cx: &Context<'_>,
    recipient: Record<Recipient>,
    waiting: &[&Row],
    step: &mut ControllerStep,
) {
    for delivery in waiting
        .iter()
        .take(OVERTAKEN_MAX + 1)
        .filter_map(|row| Record::<Delivery>::of(row))
    {
        // A longer wait can only come from a wrong clock, and is ignored.
        if let wait_ms @ 1..=PAUSE_MAX_MS = delivery.data.retry_at.since_ms(cx.wall) {
            step.again_after_ms = Some(step.again_after_ms.map_or(wait_ms, |ms| ms.min(wait_ms)));
            if delivery.data.can_be_overtaken {
                continue;
            }
            return;
        }
        if is_seeded(Bug::DeliveryForgotten) {
            step.commands
                .extend(record(cx, delivery.id(), DeliveryOutcome::Delivered));
        }
        return match Outgoing::of(cx, &delivery, recipient) {
            Ok(outgoing) => {
                step.calls
                    .push(outgoing.map_or(OutsideCall::GenerateSigningKey, |it| {
                        OutsideCall::Deliver(Box::new(it))
                    }));
            }
            Err(why) => step.commands.extend(record(
                cx,
                delivery.id(),
                DeliveryOutcome::Unavailable(why.message().to_owned()),
            )),
        };
    }
}

fn record(cx: &Context<'_>, id: &str, outcome: DeliveryOutcome) -> Option<Command> {
    let (mut delivery, recipient) = (
        Record::<Delivery>::get(cx.state, id)?,
        Record::<Recipient>::get(cx.state, recipient_of(id))?,
    );
    let (mut status, mut changes, failures) = (
        recipient.status(cx.state),
        Changes::default(),
        delivery.data.failures,
    );
    match &outcome {
        DeliveryOutcome::Delivered => {
            (status.delivered, status.failures_in_row, status.failure) =
                (status.delivered + 1, 0, None);
            changes.delete(&delivery);
        }
        DeliveryOutcome::Unavailable(why)
        | DeliveryOutcome::Failed(why)
        | DeliveryOutcome::Refused(why) => {
            tracing::warn!(
                recipient = recipient.data.label,
                why,
                "a notification was not delivered"
            );
            status.failures_in_row += 1;
            (status.failed_attempts, status.failure) = (
                status.failed_attempts + 1,
                Some(why.chars().take(REASON_CHARS_MAX).collect()),
            );
            if (matches!(outcome, DeliveryOutcome::Refused(_)) || failures >= FAILURES_MAX)
                && !id.starts_with(HEARTBEAT)
            {
                (status.dropped, status.dropped_at) = (status.dropped + 1, Some(cx.now));
                changes.delete(&delivery);
            } else {
                // Alerts stay in order, so that a resolution never arrives before its problem.
                let can_be_overtaken = (matches!(outcome, DeliveryOutcome::Failed(_))
                    || failures >= BLOCKING_FAILURES)
                    && !id.starts_with(ALERTS);
                delivery.data = Delivery {
                    failures: failures + 1,
                    retry_at: cx.wall.plus_ms(PAUSE_MAX_MS.min(1000 << failures.min(16))),
                    can_be_overtaken,
                };
                changes.put(&delivery);
            }
        }
    }
    recipient.set_status(&status, &mut changes);
    Some(changes.into_command())
}
