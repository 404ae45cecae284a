//! Leader-only loop that advances rolls and managed scaling, and calls the operator's programs and URLs.

use std::collections::BTreeMap;
use std::process::Stdio;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::fleet::{self, ProviderCall};
use quorate_raft::Consensus;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};

use crate::automation::calls::send;
use crate::clock_trust::{ClockCheck, Trust};
use crate::config::ScalingGroup;
use crate::executor::Executor;
use crate::proposals::propose_all;

const POLL: Duration = Duration::from_millis(500);
const CALL_TIMEOUT: Duration = Duration::from_secs(120);
/// Further calls wait for their turn.
const CALLS_MAX: usize = 16;
const ERROR_MAX_BYTES: usize = 1024;

pub(crate) async fn run(
    consensus: Consensus,
    executor: Executor,
    groups: BTreeMap<String, ScalingGroup>,
) {
    let limits = groups
        .iter()
        .map(|(name, group)| (name.clone(), group.limits()))
        .collect();
    let (mut leadership, mut clock) = (consensus.leadership(), ClockCheck::default());
    let (mut tasks, mut in_flight) = (JoinSet::new(), BTreeMap::<String, AbortHandle>::new());
    while let Ok(term) = leadership
        .wait_for(|now| now.is_me)
        .await
        .map(|now| now.term)
    {
        while tasks.try_join_next().is_some() {}
        in_flight.retain(|_, task| !task.is_finished());
        // Timeouts destroy machines, so they wait for a leader whose clock is steady and whose agents have had time to reconnect.
        if clock.check(term, consensus.machine_clock().wall(), Instant::now()) == Trust::Full {
            let decisions =
                executor.with_context(&consensus.state(), |cx| fleet::reconcile(cx, &limits));
            for call in decisions.calls {
                if let Some(group) = groups
                    .get(&call.group)
                    .filter(|_| in_flight.len() < CALLS_MAX)
                {
                    in_flight.entry(call.key.clone()).or_insert_with(|| {
                        tasks.spawn(make(consensus.clone(), group.provider.clone(), call))
                    });
                }
            }
            propose_all(&consensus, decisions.commands).await;
        }
        sleep(POLL).await;
    }
}

async fn make(consensus: Consensus, provider: String, call: ProviderCall) {
    let result = if provider.starts_with('/') {
        execute(&provider, &call).await
    } else {
        post(&provider, &call).await
    };
    let command = fleet::finish_call(
        &consensus.state(),
        &call,
        result,
        consensus.machine_clock().wall(),
    );
    propose_all(&consensus, command.into_iter().collect()).await;
}

async fn post(url: &str, call: &ProviderCall) -> Result<(), String> {
    let request = http::Request::post(url)
        .header(http::header::CONTENT_TYPE, "application/json")
        .body(Bytes::from(call.request.to_string()));
    match send(request.map_err(|error| error.to_string())?, CALL_TIMEOUT).await? {
        200..300 => Ok(()),
        status => Err(format!("the endpoint answered {status}")),
    }
}

/// Runs `PROGRAM ACTION MACHINE` with the request on standard input, where `ps` does not show the token.
async fn execute(program: &str, call: &ProviderCall) -> Result<(), String> {
    // `timeout` also kills the program's children, and does so even if this node has died.
    let mut command = Command::new("timeout");
    command.args(["-s", "KILL", &CALL_TIMEOUT.as_secs().to_string(), program]);
    command.args(
        ["action", "machine"].map(|member| call.request[member].as_str().unwrap_or_default()),
    );
    command
        .env_remove("NOTIFY_SOCKET")
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped());
    let ran = async {
        let mut child = command.spawn()?;
        if let Some(mut input) = child.stdin.take() {
            // A program need not read it.
            let _ = input
                .write_all(format!("{}\n", call.request).as_bytes())
                .await;
        }
        child.wait_with_output().await
    };
    let output = timeout(CALL_TIMEOUT, ran)
        .await
        .map_err(|_| format!("{program} did not end within {} s", CALL_TIMEOUT.as_secs()))?;
    let output =
        output.map_err(|error| format!("{program} cannot be run with `timeout`: {error}"))?;
    let printed = String::from_utf8_lossy(&output.stderr);
    let printed = call.request["token"].as_str().map_or_else(
        || printed.to_string(),
        |token| printed.replace(token, "TOKEN"),
    );
    let end = &printed[printed.ceil_char_boundary(printed.len().saturating_sub(ERROR_MAX_BYTES))..];
    output
        .status
        .success()
        .then_some(())
        .ok_or_else(|| format!("{program} ended with {}: {}", output.status, end.trim()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use serde_json::json;
    use tokio::io::AsyncReadExt as _;

    use super::*;

    #[tokio::test]
    async fn a_url_gets_the_request_and_only_2xx_is_success() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/scale", listener.local_addr().unwrap());
        let call = ProviderCall {
            key: String::new(),
            group: String::new(),
            request: json!({"action": "destroy"}),
        };
        for (status, expected) in [
            (204, Ok(())),
            (503, Err("the endpoint answered 503".to_owned())),
        ] {
            let serve = async {
                let (mut stream, mut received) = (listener.accept().await.unwrap().0, Vec::new());
                while !received.ends_with(br#"{"action":"destroy"}"#) {
                    assert_ne!(stream.read_buf(&mut received).await.unwrap(), 0);
                }
                stream
                    .write_all(
                        format!("HTTP/1.1 {status} X\r\ncontent-length: 0\r\n\r\n").as_bytes(),
                    )
                    .await
                    .unwrap();
            };
            assert_eq!(tokio::join!(post(&url, &call), serve).0, expected);
        }
    }
}
