//! Forwards the API calls of a task's AWS SDK to the node that has the agent's session. The task then needs neither the nodes'
//! addresses nor the cluster's CA.

use std::time::Duration;

use bytes::Bytes;
use http::header::{AUTHORIZATION, CONNECTION, CONTENT_TYPE, EXPECT, TRANSFER_ENCODING};
use http::request::Parts;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use object_store::aws::{AwsAuthorizer, AwsCredential};
use quorate_proto::agent::task_api_client::TaskApiClient;
use quorate_proto::agent::{HttpCall, HttpHeader, HttpReply};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use crate::connection::transfers::Nodes;

/// The largest request. Only `PutImage` can be larger.
const BODY_MAX_BYTES: usize = 3 << 20;
/// The most calls that one agent forwards at once. SDKs retry a refused call.
pub(super) const CALLS_MAX: usize = 128;
const REPLY_MAX_BYTES: usize = 32 << 20;
/// How long a call waits for the agent to reach a node. It covers the change to another node after a node's death.
const CONNECT_WAIT: Duration = Duration::from_secs(20);
const CONNECT_PAUSE: Duration = Duration::from_millis(250);

/// The status and the message of a call that got no answer from a node.
pub(super) type Failure = (StatusCode, String);

/// The identity with which the agent signs a call again.
pub(super) struct Signer<'a> {
    /// The document of the container credentials endpoint.
    pub(super) credentials: &'a Value,
    pub(super) region: &'a str,
}

/// Whether an AWS SDK has signed the request.
pub(super) fn is_signed(head: &Parts) -> bool {
    signing_name(head).is_some()
}

fn signing_name(head: &Parts) -> Option<&str> {
    let scope = head
        .headers
        .get(AUTHORIZATION)?
        .to_str()
        .ok()?
        .strip_prefix("AWS4-HMAC-SHA256 ")?;
    scope.split('/').nth(3)
}

pub(super) fn too_many_calls() -> Failure {
    (
        StatusCode::SERVICE_UNAVAILABLE,
        format!(
            "This task has used up its share of the {CALLS_MAX} calls that the agent forwards at once. Try again."
        ),
    )
}

pub(super) async fn read(head: Parts, body: Incoming) -> Result<Request<Bytes>, Failure> {
    let body = Limited::new(body, BODY_MAX_BYTES).collect().await;
    let why = |error| {
        format!("The request cannot be read: {error}. It can have at most {BODY_MAX_BYTES} bytes.")
    };
    let body = body.map_err(|error| (StatusCode::PAYLOAD_TOO_LARGE, why(error)))?;
    Ok(Request::from_parts(head, body.to_bytes()))
}

/// Replaces the request's signature, which was made with credentials of AWS. `path` replaces the request's path.
pub(super) fn sign_again(
    request: Request<Bytes>,
    path: &str,
    signer: &Signer<'_>,
) -> Result<Request<Bytes>, Failure> {
    let invalid = |why: &dyn std::fmt::Display| {
        (
            StatusCode::BAD_REQUEST,
            format!("The request cannot be signed: {why}"),
        )
    };
    let (mut head, body) = request.into_parts();
    let service = signing_name(&head)
        .ok_or_else(|| invalid(&"it names no service"))?
        .to_owned();
    let query = head
        .uri
        .query()
        .map(|it| format!("?{it}"))
        .unwrap_or_default();
    head.uri = format!("http://agent/{path}{query}")
        .parse()
        .map_err(|error| invalid(&error))?;
    for name in [AUTHORIZATION, CONNECTION, EXPECT, TRANSFER_ENCODING] {
        head.headers.remove(name);
    }
    let text = |name| {
        signer.credentials[name]
            .as_str()
            .unwrap_or_default()
            .to_owned()
    };
    let credential = AwsCredential {
        key_id: text("AccessKeyId"),
        secret_key: text("SecretAccessKey"),
        token: Some(text("Token")),
    };
    let mut signed = Request::from_parts(head, body.clone().into());
    AwsAuthorizer::new(&credential, &service, signer.region)
        .try_authorize(&mut signed, None)
        .map_err(|error| invalid(&error))?;
    // The library signs the URL's host, and leaves the header to an HTTP client.
    signed
        .headers_mut()
        .insert(http::header::HOST, http::HeaderValue::from_static("agent"));
    Ok(signed.map(|_| body))
}

/// Sends the call once. A call that may have reached a node is not repeated, because only the SDK knows whether that is safe.
pub(super) async fn forward(
    nodes: &Nodes,
    request: Request<Bytes>,
) -> Result<Response<Full<Bytes>>, Failure> {
    let unavailable = |why: &str| {
        (
            StatusCode::SERVICE_UNAVAILABLE,
            format!("The agent got no answer from a node: {why}"),
        )
    };
    let (head, body) = request.into_parts();
    let headers = head.headers.iter().map(|(name, value)| HttpHeader {
        name: name.to_string(),
        value: value.as_bytes().to_vec(),
    });
    let call = HttpCall {
        method: head.method.to_string(),
        uri: head
            .uri
            .path_and_query()
            .map_or("/", |it| it.as_str())
            .to_owned(),
        headers: headers.collect(),
        body: body.into(),
    };
    let mut contact = nodes.contact.clone();
    let connecting = async {
        loop {
            let address = contact
                .borrow_and_update()
                .clone()
                .unwrap_or_default()
                .address;
            tokio::select! {
                Ok(wire) = nodes.wire(address) => return wire,
                _ = contact.changed() => {}
                () = sleep(CONNECT_WAIT / 4) => {}
            }
            sleep(CONNECT_PAUSE).await;
        }
    };
    let wire = timeout(CONNECT_WAIT, Box::pin(connecting))
        .await
        .map_err(|_| unavailable("no node can be reached"))?;
    let mut client = TaskApiClient::new(wire).max_decoding_message_size(REPLY_MAX_BYTES);
    let reply = tokio::select! {
        reply = client.forward(call) => reply.map_err(|status| status.message().to_owned()),
        _ = contact.changed() => Err("the agent's connection to its node has ended".to_owned()),
    };
    if reply.is_err() {
        nodes.wire.lock().await.take();
    }
    let HttpReply {
        status,
        headers,
        body,
    } = reply.map_err(|why| unavailable(&why))?.into_inner();
    let head = Response::builder().status(u16::try_from(status).unwrap_or_default());
    let head = headers
        .into_iter()
        .fold(head, |head, it| head.header(it.name, it.value));
    head.body(body.into())
        .map_err(|error| unavailable(&error.to_string()))
}

/// The failure as an error of AWS's JSON protocol. SDKs of the other protocols act on the status alone.
pub(super) fn refusal((status, message): Failure) -> Response<Full<Bytes>> {
    let code = if status.is_server_error() {
        "ServiceUnavailableException"
    } else {
        "ClientException"
    };
    let head = Response::builder()
        .status(status)
        .header(CONTENT_TYPE, "application/x-amz-json-1.1");
    let body = json!({"__type": code, "message": message}).to_string();
    head.body(body.into()).expect("the head is constant")
}
