//! The HTTP side of the metadata endpoint: accepting connections and routing requests.

use std::net::IpAddr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::join_all;
use http::request::Parts;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use quorate_dataplane::{Shares, Slot};
use quorate_proto::agent::Protection;
use quorate_proto::agent::request::Kind;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::api_proxy::Failure;
use super::{Endpoint, Listening, TaskView, api_proxy};
use crate::connection::task_requests::NodeClient;
use crate::runtime::{ContainerKey, MetadataRoute, Runtime, TaskId};
use crate::tasks::observe::ObservedContainer;

/// The connections of one listener, of all tasks. Beyond its share, a task's connections are closed.
const CONNECTIONS_MAX: usize = 512;
/// A connection carries one request, and is closed after this in any case.
const CONNECTION_WAIT: Duration = Duration::from_secs(60);
/// How long a client may take to send the head of its request.
const HEAD_WAIT: Duration = Duration::from_secs(15);
const TOKEN_CHECK_EVERY: Duration = Duration::from_secs(30);
/// How long a request that needs the control plane waits for it.
const NODE_WAIT: Duration = Duration::from_secs(10);
/// Timeout for the lookups of a credentials request. SDKs give up after one or two seconds.
const REFRESH_WAIT: Duration = Duration::from_millis(500);
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
const BODY_MAX_BYTES: usize = 1024;

/// The calls that are being forwarded. Each holds its request in memory.
static CALLS: LazyLock<Shares<Origin>> = LazyLock::new(|| Shares::new(api_proxy::CALLS_MAX));

/// A question to the agent's loop about one task.
pub(crate) type Query = (TaskId, oneshot::Sender<Option<TaskView>>);

/// Where a connection comes from.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Origin {
    /// The machine itself, or a task with its network.
    Host,
    /// The network namespace of this task.
    Namespace(TaskId),
    Address(IpAddr),
}

impl Origin {
    fn of(route: &MetadataRoute, peer: IpAddr) -> Self {
        match route {
            MetadataRoute::Namespace { task, .. } => Self::Namespace(*task),
            MetadataRoute::Address(own) if own.is_loopback() => Self::Host,
            MetadataRoute::Address(_) => Self::Address(peer),
        }
    }
}

/// Answers requests from what the agent's loop, the runtime and the control plane know.
pub(crate) struct Server<R> {
    pub(crate) endpoint: Arc<Endpoint>,
    pub(crate) runtime: Arc<R>,
    pub(crate) node: NodeClient,
    pub(crate) queries: mpsc::Sender<Query>,
}

impl<R: Runtime> Server<R> {
    /// Serves every listener that is opened, until dropped.
    pub(crate) async fn run(self, mut listeners: mpsc::UnboundedReceiver<Listening>) {
        let (server, mut tasks) = (Arc::new(self), JoinSet::new());
        tasks.spawn(Arc::clone(&server).renew_tokens().map(Some));
        while let Some((listener, route, closed)) = listeners.recv().await {
            while tasks.try_join_next().is_some() {}
            match listener
                .set_nonblocking(true)
                .and_then(|()| TcpListener::from_std(listener))
            {
                Ok(listener) => {
                    drop(
                        tasks.spawn(closed.run_until_cancelled_owned(
                            Arc::clone(&server).accept(listener, route),
                        )),
                    );
                }
                Err(error) => tracing::warn!(%error, "cannot serve task metadata"),
            }
        }
    }

    /// Renews the identity tokens of tasks, and removes those of tasks that ended while no agent ran.
    async fn renew_tokens(self: Arc<Self>) {
        let tokens = &self.endpoint.tokens;
        loop {
            sleep(TOKEN_CHECK_EVERY).await;
            for task in tokens.due() {
                if self.view(task).await.is_none() {
                    tokens.remove(task);
                } else if let Err(why) = tokens.renew(&self.node, task).await {
                    tracing::warn!(%task, why, "cannot renew the task's identity token; will retry");
                }
            }
        }
    }

    async fn accept(self: Arc<Self>, listener: TcpListener, route: MetadataRoute) {
        let mut connections = JoinSet::new();
        let shares = Shares::new(CONNECTIONS_MAX);
        loop {
            tokio::select! {
                Some(_) = connections.join_next() => {}
                accepted = listener.accept() => match accepted {
                    Ok((stream, peer)) => {
                        let origin = Origin::of(&route, peer.ip());
                        if let Some(slot) = shares.take(origin) {
                            connections.spawn(Arc::clone(&self).serve(stream, origin, slot));
                        }
                    }
                    Err(_) => sleep(ACCEPT_PAUSE).await,
                },
            }
        }
    }

    async fn serve(self: Arc<Self>, stream: TcpStream, origin: Origin, _slot: Slot<Origin>) {
        let service = service_fn(|request: Request<Incoming>| async {
            let (head, body) = request.into_parts();
            if api_proxy::is_signed(&head) {
                return Ok(Box::pin(self.forward(head, body, origin))
                    .await
                    .unwrap_or_else(api_proxy::refusal));
            }
            let (status, body) = self
                .route(head, body, origin)
                .await
                .unwrap_or_else(|(status, text)| (status, json!({ "error": {"Message": text} })));
            let mut response = Response::new(Full::new(Bytes::from(body.to_string())));
            *response.status_mut() = status;
            response.headers_mut().insert(
                http::header::CONTENT_TYPE,
                http::HeaderValue::from_static("application/json"),
            );
            Ok::<_, !>(response)
        });
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(HEAD_WAIT)
            .keep_alive(false)
            .half_close(true)
            .serve_connection(TokioIo::new(stream), service);
        // A client that goes away is not the agent's problem.
        let _ = timeout(CONNECTION_WAIT, connection).await;
    }

    /// Forwards the call of an AWS SDK. A call to a container's own URL is made as the container's task role.
    async fn forward(
        &self,
        head: Parts,
        body: Incoming,
        origin: Origin,
    ) -> Result<Response<Full<Bytes>>, Failure> {
        let forbidden = || {
            (
                StatusCode::FORBIDDEN,
                "The agent does not forward calls for this container.".to_owned(),
            )
        };
        let nodes = self.endpoint.nodes.as_ref().ok_or_else(forbidden)?;
        let own_path = head.uri.path().strip_prefix("/aws/").map(str::to_owned);
        let _slot = CALLS.take(origin).ok_or_else(api_proxy::too_many_calls)?;
        let mut request = api_proxy::read(head, body).await?;
        if let Some(own_path) = own_path {
            let (token, path) = own_path.split_once('/').unwrap_or((&own_path, ""));
            let key = self.endpoint.verify("aws", token).ok_or_else(forbidden)?;
            let view = self.view(key.task).await.ok_or_else(forbidden)?;
            let own = view
                .observed
                .containers
                .get(&key.container)
                .ok_or_else(forbidden)?;
            if !self.is_of_task(origin, &key).await {
                return Err(forbidden());
            }
            let signer = api_proxy::Signer {
                credentials: &self.credentials(&key).await?,
                region: own.tag.task_arn.split(':').nth(3).unwrap_or_default(),
            };
            request = api_proxy::sign_again(request, path, &signer)?;
        }
        api_proxy::forward(nodes, request).await
    }

    async fn route(
        &self,
        parts: Parts,
        body: Incoming,
        origin: Origin,
    ) -> Result<(StatusCode, Value), Failure> {
        let not_found = || {
            (
                StatusCode::NOT_FOUND,
                "no such container or path".to_owned(),
            )
        };
        let mut path = parts.uri.path().trim_matches('/').splitn(3, '/');
        let (prefix, token, rest) = (
            path.next(),
            path.next().unwrap_or_default(),
            path.next().unwrap_or_default(),
        );
        let key = self
            .endpoint
            .verify(prefix.unwrap_or_default(), token)
            .ok_or_else(not_found)?;
        let view = self.view(key.task).await.ok_or_else(not_found)?;
        let own = view
            .observed
            .containers
            .get(&key.container)
            .ok_or_else(not_found)?;
        let document = match (&parts.method, prefix, rest) {
            (&Method::GET, Some("v4"), "") => self.container(&view, own).await,
            (&Method::GET, Some("v4"), "stats") => {
                self.runtime.stats(&key).await.unwrap_or_default()
            }
            (&Method::GET, Some("v4"), "task") => self.task(&view, own).await,
            (&Method::GET, Some("v4"), "task/stats") => self.task_stats(&view).await,
            (&Method::GET, Some("v4"), "taskWithTags") => {
                let (mut task, mut tags) = (
                    self.task(&view, own).await,
                    self.ask_node(&key, Kind::Tags(true)).await?,
                );
                for member in ["TaskTags", "ContainerInstanceTags"] {
                    task[member] = tags[member].take();
                }
                task
            }
            (&Method::GET, Some("api"), "task-protection/v1/state") => {
                self.ask_node(&key, Kind::Protection(Protection::default()))
                    .await?
            }
            (&Method::PUT, Some("api"), "task-protection/v1/state") => {
                self.ask_node(&key, Kind::Protection(protection(body).await?))
                    .await?
            }
            (&Method::GET, Some("credentials"), "") if self.is_of_task(origin, &key).await => {
                self.credentials(&key).await?
            }
            _ => return Err(not_found()),
        };
        Ok((
            if document.get("error").is_some() {
                StatusCode::BAD_REQUEST
            } else {
                StatusCode::OK
            },
            document,
        ))
    }

    /// While the control plane does not answer, cached credentials are served until they expire.
    async fn credentials(&self, key: &ContainerKey) -> Result<Value, Failure> {
        let cache = &self.endpoint.credentials;
        let fetch = self.ask_node(key, Kind::Credentials(true));
        let fetched = match cache.get(key.task) {
            Some((cached, false)) => return Ok(cached),
            Some((cached, true)) => match timeout(REFRESH_WAIT, fetch).await {
                Ok(fetched) => fetched?,
                Err(_) => return Ok(cached),
            },
            None => fetch.await?,
        };
        cache.put(key.task, fetched.clone());
        Ok(fetched)
    }

    /// Checks that the request comes from the task, so that other containers cannot use a leaked URL. Passes if the runtime does not respond.
    async fn is_of_task(&self, origin: Origin, key: &ContainerKey) -> bool {
        match origin {
            Origin::Host => true,
            Origin::Namespace(task) => task == key.task,
            Origin::Address(peer) => {
                let details = timeout(REFRESH_WAIT, self.runtime.details(key)).await;
                let details = details.ok().flatten();
                details.is_none_or(|it| it.addresses.contains(&peer.to_string()))
            }
        }
    }

    async fn view(&self, task: TaskId) -> Option<TaskView> {
        let (respond, response) = oneshot::channel();
        self.queries.send((task, respond)).await.ok()?;
        response.await.ok()?
    }

    async fn container(&self, view: &TaskView, seen: &ObservedContainer) -> Value {
        view.container(
            seen,
            &self
                .runtime
                .details(&seen.tag.key)
                .await
                .unwrap_or_default(),
        )
    }

    async fn task(&self, view: &TaskView, own: &ObservedContainer) -> Value {
        let containers = view
            .observed
            .containers
            .values()
            .map(|seen| self.container(view, seen));
        view.task(&own.tag, join_all(containers).await)
    }

    /// The statistics of each container, by its runtime id.
    async fn task_stats(&self, view: &TaskView) -> Value {
        let all = view.observed.containers.values().map(|seen| async {
            let stats = self.runtime.stats(&seen.tag.key).await?;
            Some((stats["id"].as_str()?.to_owned(), stats))
        });
        join_all(all).await.into_iter().flatten().collect()
    }

    async fn ask_node(&self, key: &ContainerKey, kind: Kind) -> Result<Value, Failure> {
        let answer = timeout(NODE_WAIT, self.node.request(key.task, kind)).await;
        let answer = answer.map_err(|_| {
            (
                StatusCode::GATEWAY_TIMEOUT,
                "the control plane did not answer; retry".to_owned(),
            )
        })?;
        let values = answer.map_err(|why| (StatusCode::BAD_REQUEST, why))?;
        Ok(values
            .get("json")
            .and_then(|text| serde_json::from_str(text).ok())
            .unwrap_or_else(|| json!({})))
    }
}

async fn protection(body: Incoming) -> Result<Protection, Failure> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase", deny_unknown_fields)]
    struct Wanted {
        protection_enabled: bool,
        expires_in_minutes: Option<i64>,
    }
    let invalid = |why: &dyn std::fmt::Display| {
        (
            StatusCode::BAD_REQUEST,
            format!("invalid request of at most {BODY_MAX_BYTES} bytes: {why}"),
        )
    };
    let body = Limited::new(body, BODY_MAX_BYTES)
        .collect()
        .await
        .map_err(|error| invalid(&error))?;
    let wanted: Wanted =
        serde_json::from_slice(&body.to_bytes()).map_err(|error| invalid(&error))?;
    Ok(Protection {
        enabled: Some(wanted.protection_enabled),
        minutes: wanted.expires_in_minutes,
    })
}
