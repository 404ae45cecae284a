//! Calls that set a world up before its first fault.

use std::time::Duration;

use serde_json::Value;

use crate::api::{Api, Call, Outcome};

const TRIES: usize = 5;

pub(super) async fn call(
    api: &dyn Api,
    service: &'static str,
    operation: &'static str,
    body: Value,
) -> Result<(), String> {
    let mut last = Outcome::NotSent;
    for _ in 0..TRIES {
        last = api
            .call(Call {
                client: 0,
                node: api.nodes()[0],
                service,
                operation,
                body: body.clone(),
                patience: Duration::from_secs(5),
            })
            .await;
        if matches!(&last, Outcome::Answered(answer) if answer.status == 200) {
            return Ok(());
        }
    }
    Err(format!("{operation}: {last:?}"))
}
