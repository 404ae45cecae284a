//! The envelope in which EventBridge delivers every event.

use quorate_aws::time::timestamp;
use quorate_core::{ArnScope, Millis};
use serde::Serialize;
use serde_json::{Value, json};

/// An event about one resource.
pub struct Envelope<'a, D> {
    pub id: &'a str,
    pub detail_type: &'a str,
    pub source: &'a str,
    pub at: Millis,
    pub resource: &'a str,
    pub detail: D,
}

impl<D: Serialize> Envelope<'_, D> {
    pub fn render(&self, arn_scope: &ArnScope) -> Value {
        json!({
            "version": "0", "id": self.id, "detail-type": self.detail_type, "source": self.source, "account": arn_scope.account,
            "time": timestamp(self.at).strftime("%Y-%m-%dT%H:%M:%SZ").to_string(), "region": arn_scope.region,
            "resources": [self.resource], "detail": self.detail,
        })
    }
}
