//! Measures the load generator's maximum rate (its *ceiling*) against stub servers that respond immediately.
//!
//! The requests and the number of connections match the real benchmark. A result near the ceiling reflects the generator as much
//! as the system under test.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use quorate_client::{Client, ClientConfig};
use serde::Serialize;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status};

use super::etcd::api::kv_client::KvClient;
use super::etcd::api::kv_server::{Kv, KvServer};
use super::etcd::api::{
    KeyValue, PutRequest, PutResponse, RangeRequest, RangeResponse, ResponseHeader,
};
use super::etcd::channel;
use super::load::{Shape, closed_loop};
use super::pairs::Measure;
use super::steady::{Arena, CALL_LIMIT, CONNECTIONS_MAX};
use super::target::{Api, Operation, PAYLOAD_BYTES, Target};

/// The warm-up is short because the stub servers need no time to settle.
const WARM_UP: Duration = Duration::from_millis(300);
const MEASURE: Duration = Duration::from_secs(1);

/// A rate above this fraction of the ceiling counts as limited by the generator.
const NEAR: f64 = 0.7;

/// A buffer size that is larger than any request.
const REQUEST_BYTES: usize = 4096;

/// The generator's maximum rate with the requests for one system.
#[derive(Debug, Serialize)]
pub(super) struct Ceiling {
    #[serde(flatten)]
    measure: Measure,
    side: &'static str,
    per_second: f64,
    /// The fraction of the ceiling that the real system reached.
    reached: f64,
}

impl fmt::Display for Ceiling {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Measure { name, clients }, side) = (&self.measure, self.side);
        write!(
            f,
            "the generator itself makes {:.0}/s with {side}'s requests ({name}, clients: {clients}); {:.0} % of that was reached",
            self.per_second,
            self.reached * 100.0
        )?;
        if self.reached >= NEAR {
            f.write_str(": IT HOLDS THIS RATE DOWN")?;
        }
        Ok(())
    }
}

/// Measures the ceilings for Quorate and etcd. `rate` returns the real system's calls per second.
pub(super) async fn ceilings(
    arena: &Arena,
    operation: Operation,
    clients: usize,
    rate: impl Fn(&str) -> f64,
) -> Result<Vec<Ceiling>> {
    let api = Api::of(&arena.quorate, &arena.quorate.names(), 1, CALL_LIMIT)?;
    let answer = api.ask(0, operation, 0).await?;
    let mut servers = JoinSet::new();
    let shape = Shape {
        clients,
        warm_up: WARM_UP,
        measure: MEASURE,
        pids: &[],
    };
    let mut ceilings = Vec::new();
    for target in idle(&answer, clients.min(CONNECTIONS_MAX), &mut servers).await? {
        let sample = closed_loop(&target.asked(operation), &shape).await;
        let (side, failures) = (target.name(), sample.failures);
        ensure!(failures == 0, "{failures} calls for {side} failed idly");
        ceilings.push(Ceiling {
            measure: Measure {
                name: operation.name(),
                clients,
            },
            side,
            per_second: sample.per_second,
            reached: rate(side) / sample.per_second,
        });
    }
    Ok(ceilings)
}

/// Starts stub servers for both systems, which run until `servers` is dropped. Quorate's stub always returns `answer`. The stubs
/// share the generator's CPUs, as the real nodes do.
async fn idle(
    answer: &Value,
    connections: usize,
    servers: &mut JoinSet<()>,
) -> Result<[Target; 2]> {
    let (api, kv) = (idle_api(answer, servers).await?, idle_kv(servers).await?);
    let client = |_| {
        Client::new(ClientConfig {
            endpoints: vec![api.clone()],
            region: "us-east-1".to_owned(),
            access_key_id: "bench".to_owned(),
            secret_access_key: "bench".to_owned(),
            session_token: None,
            timeout: CALL_LIMIT,
        })
    };
    let clients = (0..connections).map(client);
    let channels = (0..connections).map(|_| channel(kv.clone()));
    let kv_clients = channels.map(|channel| Ok(KvClient::new(channel?)));
    Ok([
        Target::Etcd(kv_clients.collect::<Result<_>>()?),
        Target::Quorate(Api {
            clients: clients.collect::<Result<_, _>>()?,
            account: "000000000000".to_owned(),
        }),
    ])
}

/// Starts an HTTP/1.1 server that always returns `answer`, and returns its address.
async fn idle_api(answer: &Value, servers: &mut JoinSet<()>) -> Result<String> {
    let body = answer.to_string();
    let answer = format!(
        "HTTP/1.1 200 OK\r\nx-amzn-requestid: 00000000-0000-4000-8000-000000000000\r\ndate: Thu, 01 Jan 1970 00:00:00 GMT\r\n\
content-type: application/x-amz-json-1.1\r\nx-quorate-index: 1000000\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    let answer: Arc<str> = answer.into();
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    servers.spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((stream, _)) = listener.accept().await {
            connections.spawn(answer_all(stream, Arc::clone(&answer)));
        }
    });
    Ok(format!("http://{address}"))
}

async fn answer_all(mut stream: TcpStream, answer: Arc<str>) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut received: Vec<u8> = Vec::with_capacity(REQUEST_BYTES);
    while stream.read_buf(&mut received).await? > 0 {
        while let Some(bytes) = request_bytes(&received) {
            received.drain(..bytes);
            stream.write_all(answer.as_bytes()).await?;
        }
    }
    Ok(())
}

/// Returns the length of the first request in `received`, or `None` if it is incomplete.
fn request_bytes(received: &[u8]) -> Option<usize> {
    let head = received.windows(4).position(|end| end == b"\r\n\r\n")? + 4;
    let mut lines = std::str::from_utf8(&received[..head]).ok()?.lines();
    let body = lines.find_map(|line| line.strip_prefix("content-length: "))?;
    let bytes = head + body.parse::<usize>().ok()?;
    (received.len() >= bytes).then_some(bytes)
}

/// Starts a stub etcd server, and returns its address.
async fn idle_kv(servers: &mut JoinSet<()>) -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
    let router = Server::builder().add_service(KvServer::new(Idle));
    servers.spawn(async move {
        // If the server exits early, the failed calls are reported.
        let _ = router.serve_with_incoming(incoming).await;
    });
    Ok(format!("http://{address}"))
}

/// A stub etcd service that stores nothing.
struct Idle;

#[tonic::async_trait]
impl Kv for Idle {
    async fn range(
        &self,
        request: Request<RangeRequest>,
    ) -> Result<Response<RangeResponse>, Status> {
        let found = KeyValue {
            key: request.into_inner().key,
            value: vec![b'x'; PAYLOAD_BYTES],
        };
        Ok(Response::new(RangeResponse {
            header: Some(header()),
            kvs: vec![found],
            count: 1,
        }))
    }

    async fn put(&self, _: Request<PutRequest>) -> Result<Response<PutResponse>, Status> {
        let header = Some(header());
        Ok(Response::new(PutResponse { header }))
    }
}

/// Returns a response header of realistic size.
fn header() -> ResponseHeader {
    ResponseHeader {
        cluster_id: u64::MAX,
        member_id: u64::MAX,
        revision: 1_000_000,
        raft_term: 2,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn the_requests_of_both_sides_are_answered() {
        let mut servers = JoinSet::new();
        let moment = Duration::from_millis(100);
        let shape = Shape {
            clients: 4,
            warm_up: moment,
            measure: moment,
            pids: &[],
        };
        let answer = json!({"taskDefinition": {}});
        for target in idle(&answer, 2, &mut servers).await.unwrap() {
            for operation in [Operation::Register, Operation::Write, Operation::Read] {
                let sample = closed_loop(&target.asked(operation), &shape).await;
                let name = target.name();
                assert!(
                    sample.per_second > 0.0 && sample.failures == 0,
                    "{name}: {sample:?}"
                );
            }
        }
    }

    #[test]
    fn a_request_is_whole_with_the_last_byte_of_its_body() {
        let request = b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 2\r\n\r\n{}";
        let bytes = request.len();
        assert_eq!(request_bytes(request), Some(bytes));
        assert_eq!(request_bytes(&request[..bytes - 1]), None);
        let more = [&request[..], b"POST"].concat();
        assert_eq!(request_bytes(&more), Some(bytes));
    }
}
