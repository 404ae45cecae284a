//! State as the API shows it: values that borrow from the state and are serialised straight to bytes.

pub(crate) mod capacity;
pub(crate) mod cluster;
pub(crate) mod definition;
pub(crate) mod deployment;
pub mod event;
pub(crate) mod explained;
pub(crate) mod instance;
pub(crate) mod raw_object;
pub(crate) mod rollout;
pub(crate) mod service;
pub(crate) mod task;
pub(crate) mod task_set;

use bytes::Bytes;
use quorate_core::documents::{StrategyItem, Tag};
use quorate_core::events::{Event, Point};
use quorate_core::ids::ClusterName;
use quorate_core::{ArnScope, Millis};
use serde_json::{Value, json};

pub(crate) use crate::context::{Failure, json_body as body};

/// An event as the stream of events has it: one line.
pub fn event_line(arn_scope: &ArnScope, point: Point, told: &Event) -> Bytes {
    body(&event::event(arn_scope, point, told))
}

/// A list that is always empty here.
pub(crate) type Nothing = [(); 0];

impl Failure {
    /// Something asked for by ARN, name or id does not exist.
    pub(crate) fn missing(arn: String) -> Self {
        Self {
            arn,
            reason: "MISSING".into(),
            detail: None,
        }
    }

    /// A task or an instance of `cluster` does not exist; `text` is how the caller named it.
    pub(crate) fn missing_in(
        arn_scope: &ArnScope,
        cluster: &ClusterName,
        kind: &str,
        text: &str,
    ) -> Self {
        if text.starts_with("arn:") {
            return Self::missing(text.to_owned());
        }
        let ArnScope { region, account } = arn_scope;
        Self::missing(format!(
            "arn:aws:ecs:{region}:{account}:{kind}/{cluster}/{text}"
        ))
    }
}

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
