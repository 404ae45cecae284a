//! State as the API shows it: values that borrow from the state and are serialised straight to bytes.

pub mod capacity;
pub mod cluster;
pub mod definition;
pub mod deployment;
pub mod event;
pub mod explained;
pub mod instance;
pub(crate) mod raw_object;
pub(crate) mod rollout;
pub mod service;
pub mod task;
pub(crate) mod task_set;

use bytes::Bytes;
use quorate_core::documents::{StrategyItem, Tag};
use quorate_core::events::{Event, Point};
use quorate_core::{ArnScope, Millis};
pub use quorate_services_base::context::{Failure, json_body as body};
use serde_json::{Value, json};

/// Renders an event as one line of the event stream.
pub fn event_line(arn_scope: &ArnScope, point: Point, event: &Event) -> Bytes {
    body(&event::event(arn_scope, point, event))
}

/// A list that is always empty here.
pub(crate) type Nothing = [(); 0];

/// The tags, if they were asked for.
pub(crate) fn tags(tags: &[Tag], wanted: bool) -> &[Tag] {
    if wanted { tags } else { &[] }
}

/// A capacity provider strategy.
pub(crate) fn strategy(strategy: &[StrategyItem]) -> Value {
    let items = strategy.iter().map(|item| {
        json!({"capacityProvider": item.provider.as_str(), "weight": item.weight, "base": item.base})
    });
    items.collect()
}

/// An optional time as the API gives it.
pub(crate) fn seconds(at: Option<Millis>) -> Option<f64> {
    at.map(Millis::as_epoch_seconds)
}

/// A text, unless it is empty.
pub(crate) fn text(text: &str) -> Option<&str> {
    Some(text).filter(|text| !text.is_empty())
}
