//! Describes the standalone tasks that wait for capacity.

use quorate_core::state::WaitingTask;
use quorate_services_base::context::Context;

use super::{Condition, Item, SubjectKind, span};

/// A queue is normal for batch work, so it needs attention only when its oldest task has waited this long.
const ATTENTION_AFTER_MS: u64 = 15 * 60_000;

/// One item for each cluster that has a queue. It is named after the task that has waited longest.
pub(super) fn items(cx: &Context<'_>) -> Vec<Item> {
    let items = cx.state.queues().filter_map(|queue| {
        let count = cx.state.queued_in(&queue.cluster).count();
        let oldest = cx.state.queued_in(&queue.cluster).next()?;
        let item = Item::new(
            SubjectKind::Job,
            oldest.new.id.to_string(),
            condition(cx, oldest, count),
        );
        Some(item.in_cluster(&queue.cluster))
    });
    items.collect()
}

fn condition(cx: &Context<'_>, oldest: &WaitingTask, count: usize) -> Condition {
    let waited_ms = cx.now.since_ms(oldest.created_at);
    let detail = format!(
        "Tasks that wait for capacity: {count}. The oldest task uses the task definition {}, has waited {}, and needs {}. It is stopped after {} of waiting. \
         To see which resource each machine lacks: quorate why {} --cluster {}",
        oldest.new.wish.definition,
        span(waited_ms),
        oldest.new.size(),
        span(cx.policy.queue_timeout_ms),
        oldest.new.id,
        oldest.new.cluster,
    );
    let mut condition = Condition::warning("Waiting", detail);
    condition.needs_attention = waited_ms >= ATTENTION_AFTER_MS;
    condition
}
