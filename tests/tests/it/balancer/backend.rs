//! A load balancer target that runs in the test process. It responds with its port, the request line and the request headers.

use std::fmt::Write as _;

use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::service::service_fn;
use hyper::{HeaderMap, Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use tokio::net::{TcpListener, UdpSocket};

use super::*;

/// It runs on a thread of its own, because tests block while curl runs. UDP datagrams to the same port come back as they are.
pub(super) fn start(port: u16) {
    let serve = async move {
        let (listener, udp) = (
            TcpListener::bind(("127.0.0.1", port)).await.unwrap(),
            UdpSocket::bind(("127.0.0.1", port)).await.unwrap(),
        );
        let mut datagram = [0; 100];
        loop {
            tokio::select! {
                Ok((stream, _)) = listener.accept() => drop(tokio::spawn(async move {
                    let service = service_fn(|request| answer(port, request));
                    auto::Builder::new(TokioExecutor::new()).serve_connection_with_upgrades(TokioIo::new(stream), service).await
                })),
                Ok((length, peer)) = udp.recv_from(&mut datagram) => drop(udp.send_to(&datagram[..length], peer).await),
            }
        }
    };
    std::thread::spawn(|| {
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap()
            .block_on(serve)
    });
}

async fn answer(
    port: u16,
    mut request: Request<Incoming>,
) -> Result<Response<UnsyncBoxBody<Bytes, hyper::Error>>, !> {
    let mut text = format!(
        "port {port} {:?} {} {}\n",
        request.version(),
        request.method(),
        request.uri()
    );
    request
        .headers()
        .iter()
        .for_each(|(name, value)| writeln!(text, "{name}: {}", value.to_str().unwrap()).unwrap());
    let body = Full::from(text).map_err(|never| match never {});
    Ok(match request.uri().path() {
        "/echo" => Response::new(request.into_body().boxed_unsync()),
        "/never" => std::future::pending().await,
        "/smuggled" => std::process::abort(),
        "/grpc.Test/Call" => {
            let trailers = HeaderMap::from_iter([("grpc-status".parse().unwrap(), 0.into())]);
            Response::new(
                body.with_trailers(async { Some(Ok(trailers)) })
                    .boxed_unsync(),
            )
        }
        "/socket" => {
            let upgrade = hyper::upgrade::on(&mut request);
            tokio::spawn(async move {
                let (mut from, mut to) = tokio::io::split(TokioIo::new(upgrade.await.unwrap()));
                tokio::io::copy(&mut from, &mut to).await
            });
            Response::builder()
                .status(101)
                .header("connection", "upgrade")
                .header("upgrade", "websocket")
                .body(UnsyncBoxBody::default())
                .unwrap()
        }
        _ => Response::new(body.boxed_unsync()),
    })
}

/// One node and one agent, with a balancer whose port 80 leads to two of these targets.
pub(super) struct Stage {
    pub(super) cluster: TestCluster,
    pub(super) ecs: Ecs,
    pub(super) balancer: Value,
    pub(super) group: Value,
    pub(super) listener: Value,
}

impl Stage {
    pub(super) async fn start() -> Self {
        [9001, 9002].into_iter().for_each(start);
        let cluster =
            TestCluster::start_enrolled(|options| (options.nodes, options.agents) = (1, 1)).await;
        let ecs = cluster.any();
        let (balancer, group) = (
            balancer(&ecs, "web", json!({})).await,
            group(&ecs, "web", json!({})).await,
        );
        let listener = listener(&ecs, &balancer, 80, &group, json!({})).await;
        register(&ecs, &group, &[9001, 9002]).await;
        until_healthy(&ecs, &group, 2).await;
        Self {
            cluster,
            ecs,
            balancer,
            group,
            listener,
        }
    }

    pub(super) async fn set(&self, of: &str, key: &str, value: &str) {
        let arn = if of == "LoadBalancer" {
            &self.balancer
        } else {
            &self.group
        };
        elb(
            &self.ecs,
            &format!("Modify{of}Attributes"),
            json!({format!("{of}Arn"): arn, "Attributes": [{"Key": key, "Value": value}]}),
        )
        .await;
    }
}
