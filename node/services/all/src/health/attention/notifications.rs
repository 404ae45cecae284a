//! Attention items for recipients whose messages are not being delivered.

use quorate_services_base::context::Context;
use quorate_services_base::records::Record;
use quorate_services_base::shared_rows::recipients::Recipient;

use super::{Condition, Item, SubjectKind, span};

/// How long a dropped message is shown after deliveries work again.
const DROP_SHOWN_MS: u64 = 3_600_000;

pub(crate) fn condition(cx: &Context<'_>, recipient: &Record<Recipient>) -> Condition {
    let status = recipient.status(cx.state);
    match (
        status.failure,
        status.dropped_at.map(|at| cx.now.since_ms(at)),
    ) {
        (Some(why), _) => Condition::problem("Failing", format!("The last delivery failed: {why}")),
        _ if recipient.data.subscription.is_pending => Condition::problem(
            "Not confirmed",
            "The recipient gets no messages until the confirmation link that was sent to it is opened.",
        ),
        (_, Some(ago_ms @ ..DROP_SHOWN_MS)) => Condition::problem(
            "Dropped",
            format!("An undeliverable message was dropped {} ago.", span(ago_ms)),
        ),
        _ => Condition::fine(if status.delivered > 0 {
            "Delivering"
        } else {
            "Nothing sent"
        }),
    }
}

pub(super) fn items(cx: &Context<'_>) -> impl Iterator<Item = Item> {
    let all = Record::<Recipient>::list(cx.state, "").map(|it| {
        Item::new(
            SubjectKind::Notification,
            format!(
                "{} to {} ({:.8})",
                it.receives(),
                it.data.label,
                crate::health::alerts::short_id(&it)
            ),
            condition(cx, &it),
        )
    });
    all.filter(|item| item.condition.needs_attention)
}
