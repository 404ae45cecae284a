//! Calls that set a world up before its first fault.

use std::time::Duration;

use serde_json::Value;

use crate::api::{Api, Call, Outcome};

const TRIES: usize = 5;

/// Calls the first node until the call succeeds, at most [`TRIES`] times. Returns the response body, or describes the last failure.
pub(crate) async fn call(
    api: &dyn Api,
    service: &'static str,
    operation: &'static str,
    body: Value,
) -> Result<Value, String> {
    let mut last = Outcome::NotSent;
    for _ in 0..TRIES {
        last = api
            .call(Call {
                client: 0,
                node: api.nodes()[0],
                service,
                operation,
                body: body.clone(),
                time_limit: Duration::from_secs(5),
            })
            .await;
        if let Outcome::Answered(answer) = &last
            && answer.status == 200
        {
            return Ok(answer.body.clone());
        }
    }
    Err(format!("{operation}: {last:?}"))
}
