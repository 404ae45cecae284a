//! Simulates unary gRPC calls. A request or response can be lost, delayed or reordered, and a request can be duplicated.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Request, Response, response};
use http_body_util::{BodyExt, Full, StreamBody};
use rand::RngExt;
use tokio::task::{AbortHandle, JoinHandle};
use tonic::Status;
use tonic::body::Body;
use tower::ServiceExt;

use super::{Delivery, Network, Server};
use crate::world::{Incarnation, Place};

/// The header that carries the caller's timeout.
const TIMEOUT: &str = "grpc-timeout";

/// A call's name: the last part of its path.
pub(super) fn method(request: &Request<Body>) -> String {
    let path = request.uri().path();
    path.rsplit('/').next().unwrap_or(path).to_owned()
}

/// Parses the caller's timeout, if the request has one.
pub(super) fn time_limit(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(TIMEOUT)?.to_str().ok()?;
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let count: u64 = digits.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(count * 3600),
        "M" => Duration::from_secs(count * 60),
        "S" => Duration::from_secs(count),
        "m" => Duration::from_millis(count),
        "u" => Duration::from_micros(count),
        "n" => Duration::from_nanos(count),
        _ => return None,
    })
}

/// A fully buffered response.
struct BufferedResponse {
    head: response::Parts,
    body: Bytes,
    trailers: Option<HeaderMap>,
}

impl BufferedResponse {
    async fn read(response: Response<Body>) -> Result<Self, Status> {
        let (head, body) = response.into_parts();
        let collected = body.collect().await?;
        Ok(Self {
            trailers: collected.trailers().cloned(),
            body: collected.to_bytes(),
            head,
        })
    }

    fn into_response(self) -> Response<Body> {
        let data = (!self.body.is_empty()).then(|| http_body::Frame::data(self.body));
        let frames = data
            .into_iter()
            .chain(self.trailers.map(http_body::Frame::trailers))
            .map(Ok::<_, Status>);
        let body = StreamBody::new(futures::stream::iter(frames));
        Response::from_parts(self.head, Body::new(body))
    }
}

/// Cancels the server's handler when the caller drops the call. The cancellation crosses the network, so it is delayed and may be lost.
struct Reset {
    network: Network,
    from: Place,
    to: Place,
    handler: AbortHandle,
    is_done: bool,
}

impl Drop for Reset {
    fn drop(&mut self) {
        let Ok(runtime) = tokio::runtime::Handle::try_current() else {
            return;
        };
        if self.is_done {
            return;
        }
        let (network, from, to) = (self.network.clone(), self.from, self.to);
        let handler = self.handler.clone();
        runtime.spawn(async move {
            if network.transmit(from, to).await == Delivery::Arrived {
                handler.abort();
            }
        });
    }
}

impl Network {
    /// Delivers one request and returns its response.
    pub(super) async fn unary_call(
        &self,
        from: &Incarnation,
        address: &str,
        method: &str,
        request: Request<Body>,
    ) -> Result<Response<Body>, Status> {
        let (here, there) = (from.place, Self::place(address)?);
        let (head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        let request_copy = || {
            let mut request = Request::new(Body::new(Full::new(body.clone())));
            *request.method_mut() = head.method.clone();
            *request.uri_mut() = head.uri.clone();
            *request.headers_mut() = head.headers.clone();
            request
        };
        if self.transmit(here, there).await == Delivery::Lost || self.is_firewalled(here) {
            self.trace
                .note(format_args!("{from}>{there} {method} lost"));
            return self.time_out(here, there).await;
        }
        let Some(server) = self.server(address) else {
            return match self.transmit(there, here).await {
                Delivery::Arrived => Err(Status::unavailable("connection refused")),
                Delivery::Lost => self.time_out(here, there).await,
            };
        };
        self.trace.note(format_args!(
            "{from}>{} {method} {}",
            server.incarnation,
            body.len()
        ));
        if self.draw(|rng, conditions| rng.random_range(0..1000) < conditions.twice_permille) {
            self.again(from, &server, request_copy());
        }
        let mut handler = answer(&server, request_copy());
        let mut reset = Reset {
            network: self.clone(),
            from: here,
            to: there,
            handler: handler.abort_handle(),
            is_done: false,
        };
        let answered = (&mut handler).await;
        reset.is_done = true;
        if self.transmit(there, here).await == Delivery::Lost {
            self.trace.note(format_args!(
                "{}>{from} {method} answer lost",
                server.incarnation
            ));
            return self.time_out(there, here).await;
        }
        match answered {
            Ok(Some(buffered)) => {
                let buffered = buffered?;
                self.trace.note(format_args!(
                    "{}>{from} {method} {}",
                    server.incarnation,
                    buffered.body.len()
                ));
                Ok(buffered.into_response())
            }
            _ => Err(Status::unavailable("connection reset")),
        }
    }

    /// Delivers a duplicate of the request after a delay, and discards the response.
    fn again(&self, from: &Incarnation, server: &Server, request_copy: Request<Body>) {
        let (network, server, from) = (self.clone(), server.clone(), from.place);
        tokio::spawn(async move {
            if network.transmit(from, server.incarnation.place).await == Delivery::Arrived {
                network
                    .trace
                    .note(format_args!("{from}>{} again", server.incarnation));
                let _ = answer(&server, request_copy).await;
            }
        });
    }
}

/// Spawns the server's handler. The task returns `None` if the server dies first.
fn answer(
    server: &Server,
    request_copy: Request<Body>,
) -> JoinHandle<Option<Result<BufferedResponse, Status>>> {
    let server = server.clone();
    tokio::spawn(async move {
        let answered = async {
            let Ok(response) = server.routes.oneshot(request_copy).await;
            BufferedResponse::read(response).await
        };
        tokio::select! {
            biased;
            () = server.incarnation.over() => None,
            buffered = answered => Some(buffered),
        }
    })
}
