//! Calls the operator's program or URL that creates and destroys machines.

use std::process::Stdio;
use std::time::Duration;

use bytes::Bytes;
use quorate_controllers::machines::ProviderCall;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{ChildStderr, Command};
use tokio::sync::watch;
use tokio::time::timeout;

use super::http::send;
use crate::config::ScalingGroup;

const CALL_TIMEOUT: Duration = Duration::from_secs(120);
const ERROR_MAX_BYTES: usize = 1024;
/// How much of the program's standard error is kept. It is far more than is shown, so that a token is never cut before it is redacted.
const TAIL_BYTES: usize = 256 * 1024;
const LAST_OUTPUT_WAIT: Duration = Duration::from_secs(1);

pub(super) async fn call(group: &ScalingGroup, call: &ProviderCall) -> Result<(), String> {
    if group.provider.starts_with('/') {
        execute(&group.provider, call).await
    } else {
        post(&group.provider, group.secret.as_deref(), call).await
    }
}

async fn post(url: &str, secret: Option<&str>, call: &ProviderCall) -> Result<(), String> {
    let mut request =
        http::Request::post(url).header(http::header::CONTENT_TYPE, "application/json");
    if let Some(secret) = secret {
        request = request.header(http::header::AUTHORIZATION, format!("Bearer {secret}"));
    }
    let request = request.body(Bytes::from(call.request.to_string()));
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
    let mut child = command
        .spawn()
        .map_err(|error| format!("{program} cannot be run with `timeout`: {error}"))?;
    let (tail, mut printed) = watch::channel(Vec::new());
    // A process that the program leaves in the background may hold the pipe open for long.
    if let Some(stderr) = child.stderr.take() {
        tokio::spawn(keep_tail(stderr, tail));
    }
    let ran = async {
        if let Some(mut input) = child.stdin.take() {
            // The write may fail, because a program need not read its input.
            let _ = input
                .write_all(format!("{}\n", call.request).as_bytes())
                .await;
        }
        child.wait().await
    };
    let status = timeout(CALL_TIMEOUT, ran)
        .await
        .map_err(|_| format!("{program} did not end within {} s", CALL_TIMEOUT.as_secs()))?
        .map_err(|error| format!("could not wait for {program}: {error}"))?;
    if status.success() {
        return Ok(());
    }
    let _ = timeout(LAST_OUTPUT_WAIT, printed.wait_for(|_| false)).await;
    let mut printed = String::from_utf8_lossy(&printed.borrow()).into_owned();
    if let Some(token) = call.request["token"].as_str() {
        printed = printed.replace(token, "TOKEN");
    }
    let end = &printed[printed.ceil_char_boundary(printed.len().saturating_sub(ERROR_MAX_BYTES))..];
    Err(format!("{program} ended with {status}: {}", end.trim()))
}

/// Reads `stderr` to its end, and keeps the last [`TAIL_BYTES`].
async fn keep_tail(mut stderr: ChildStderr, tail: watch::Sender<Vec<u8>>) {
    let mut chunk = vec![0; TAIL_BYTES];
    while let Ok(length @ 1..) = stderr.read(&mut chunk).await {
        tail.send_modify(|tail| {
            tail.extend_from_slice(&chunk[..length]);
            tail.drain(..tail.len().saturating_sub(TAIL_BYTES));
        });
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn a_program_is_done_when_it_exits_and_only_the_end_of_its_errors_is_kept() {
        let run = async |script: &str| {
            let call = ProviderCall {
                key: String::new(),
                group: String::new(),
                request: json!({"action": "-c", "machine": script, "token": "hunter2"}),
            };
            execute("/bin/sh", &call).await
        };
        // The background process ends when this test closes its standard error.
        assert_eq!(run("while echo . >&2; do sleep 1; done &").await, Ok(()));
        let error = run("seq 300000 >&2; echo hunter2 >&2; exit 3")
            .await
            .unwrap_err();
        assert!(
            error.ends_with("300000\nTOKEN") && error.len() < 2 * ERROR_MAX_BYTES,
            "{error}"
        );
    }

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
                assert!(
                    String::from_utf8_lossy(&received).contains("authorization: Bearer word\r\n")
                );
                stream
                    .write_all(
                        format!("HTTP/1.1 {status} X\r\ncontent-length: 0\r\n\r\n").as_bytes(),
                    )
                    .await
                    .unwrap();
            };
            assert_eq!(
                tokio::join!(post(&url, Some("word"), &call), serve).0,
                expected
            );
        }
    }
}
