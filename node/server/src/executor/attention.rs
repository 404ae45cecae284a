//! Serves the list of problems that need an operator's attention, as an API response and as a metric. `quorate_services::attention`
//! builds the list.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_aws::exception::Exception;
use quorate_aws::input::Input;
use quorate_services::Operation;
use quorate_services::health::attention::{self, SubjectKind};
use tokio::time::{Instant, sleep};

use super::{Executor, Request, Response, nodes};

/// How often the metric is updated. Each update asks every node, and reads every service and instance.
const COUNT_EVERY: Duration = Duration::from_secs(15);

impl Executor {
    /// Nodes keep no history of their own health, so a point-in-time read leaves them out.
    pub(super) async fn describe_attention(
        &self,
        operation: &'static Operation,
        request: &Request,
        input: Input,
    ) -> Result<Response, Exception> {
        let nodes = match request.at {
            None => nodes::reports(self, request.deadline).await,
            Some(_) => Vec::new(),
        };
        let read =
            move |cx: &quorate_services::Context<'_>, input| attention::describe(cx, &nodes, input);
        self.expensive_read(operation, read, request, input).await
    }

    /// Lists everything that needs attention now.
    pub(crate) async fn attention(&self) -> Option<Vec<attention::Item>> {
        let (nodes, this) = (
            nodes::reports(self, Instant::now() + COUNT_EVERY).await,
            self.clone(),
        );
        let list = move || {
            this.with_context(&this.consensus.state(), |cx| {
                attention::list(cx, &nodes, &this.checked_rows)
            })
        };
        self.consensus.spawn_blocking(list).await.ok()
    }

    /// Keeps `quorate_attention_items` current and logs each unreadable record once, until it is dropped.
    pub(crate) async fn count_attention(self) {
        let mut unreadable = BTreeSet::new();
        loop {
            if let Some(items) = self.attention().await {
                for item in items.iter().filter(|item| item.kind == SubjectKind::Record) {
                    if unreadable.insert(item.name.clone()) {
                        tracing::error!(record = item.name, "{}", item.condition.detail);
                    }
                }
                for kind in SubjectKind::ALL {
                    let count = items.iter().filter(|item| item.kind == kind).count();
                    metrics::gauge!("quorate_attention_items", "kind" => kind.as_str())
                        .set(count as f64);
                }
            }
            sleep(COUNT_EVERY).await;
        }
    }
}
