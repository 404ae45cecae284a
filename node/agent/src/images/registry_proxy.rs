//! A pull-only registry on loopback, which Docker trusts without any set-up. It reads from the node that has the agent's session, and a download
//! continues at the next node when that one fails.
//!
//! Tasks on the host's network can reach the port, so the proxy has no credentials of its own. Each request's password is a token
//! that a node issued for one repository.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use http::header::{
    AUTHORIZATION, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, RANGE, WWW_AUTHENTICATE,
};
use http::request::Parts;
use http::{Method, Request};
use http_body_util::StreamBody;
use hyper::body::Frame;
use hyper_util::rt::{TokioIo, TokioTimer};
use quorate_proto::blobs::images_client::ImagesClient;
use quorate_proto::blobs::{PullRequest, Pulled};
use quorate_resources::reason::ErrorReason;
use tokio::net::TcpListener;
use tokio::sync::{OnceCell, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use tonic::{Code, Status, Streaming};

use crate::config::Config;
use crate::connection::channel::Connect;
use crate::connection::transfers::Nodes;
use crate::images::layer_cache::LayerCache;
use crate::monitor::{Contact, Monitor};
use crate::runtime::REGISTRY_ADDRESS;

/// How long a request goes on trying without progress.
const RETRY_FOR: Duration = Duration::from_secs(90);
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Timeout for one message from a node. It allows for 128 KiB of each of three layers at about 50 kbit/s.
const MESSAGE_WAIT: Duration = Duration::from_secs(60);
/// A smaller layer is not kept for resuming.
const KEPT_BYTES_MIN: u64 = 512 << 10;
const MANIFEST_PIECES_MAX: usize = 8;
const CONNECTIONS_MAX: usize = 256;

type Response = http::Response<StreamBody<BoxStream<'static, Result<Frame<Bytes>, Status>>>>;

/// The loopback registry. It starts listening at the first pull.
pub(crate) struct ImageProxy {
    /// The port is part of the names of cached images, so the same one is used again if it is free.
    port_file: PathBuf,
    layers: Arc<LayerCache>,
    nodes: Arc<Nodes>,
    serving: OnceCell<(u16, AbortOnDropHandle<()>)>,
}

impl ImageProxy {
    pub(crate) fn new(config: &Config, connect: Connect, monitor: &Monitor) -> Self {
        Self {
            port_file: config.data_dir.join("registry-port"),
            layers: Arc::new(LayerCache(config.data_dir.join("layers"))),
            nodes: Arc::new(Nodes::new(connect, monitor)),
            serving: OnceCell::new(),
        }
    }

    /// Downloads the layer of a single-layer image that `task` is allowed to pull.
    pub(crate) fn layer(
        &self,
        node: crate::connection::task_requests::NodeClient,
        task: crate::runtime::TaskId,
        image: String,
    ) -> crate::runtime::Archive {
        let nodes = Arc::clone(&self.nodes);
        Box::pin(async move {
            let mut grant = node
                .request_with_reason(task, quorate_proto::agent::request::Kind::Image(image))
                .await
                .map_err(|(reason, why)| match reason {
                    Some(ErrorReason::RepositoryDeleted) => crate::runtime::SEED_GONE.to_owned(),
                    // A node of the previous release sends only the text.
                    None if why.ends_with("was deleted") => crate::runtime::SEED_GONE.to_owned(),
                    _ => why,
                })?;
            let [repository, digest, token] = ["repository", "digest", "token"]
                .map(|name| grant.remove(name).unwrap_or_default());
            let open = |digest| {
                Download::open(
                    Arc::clone(&nodes),
                    PullRequest {
                        token: token.clone(),
                        repository: repository.clone(),
                        digest,
                        start: 0,
                    },
                )
            };
            let why = |status: Status| match status.code() {
                Code::NotFound => crate::runtime::SEED_GONE.to_owned(),
                _ => status.message().to_owned(),
            };
            let pieces: Vec<Bytes> = open(digest)
                .await
                .map_err(why)?
                .1
                .take(MANIFEST_PIECES_MAX)
                .try_collect()
                .await
                .map_err(why)?;
            let manifest: serde_json::Value =
                serde_json::from_slice(&pieces.concat()).unwrap_or_default();
            let layer = manifest["layers"][0]["digest"]
                .as_str()
                .filter(|_| manifest["layers"][1].is_null())
                .ok_or("the image must have one layer")?;
            Ok(open(layer.to_owned())
                .await
                .map_err(why)?
                .1
                .map_err(io::Error::other)
                .boxed())
        })
    }

    /// Deletes the layers that were kept for resuming a pull from `repository`.
    pub(crate) async fn forget_layers(&self, repository: &str) {
        self.layers.forget(repository).await;
    }

    pub(crate) async fn port(&self) -> io::Result<u16> {
        let listen = async || {
            let last = std::fs::read_to_string(&self.port_file)
                .ok()
                .and_then(|text| text.parse().ok());
            let listener = match TcpListener::bind((REGISTRY_ADDRESS, last.unwrap_or(0))).await {
                Ok(listener) => listener,
                Err(_) => TcpListener::bind((REGISTRY_ADDRESS, 0)).await?,
            };
            let port = listener.local_addr()?.port();
            quorate_files::write_private(&self.port_file, port.to_string().as_bytes())?;
            io::Result::Ok((
                port,
                AbortOnDropHandle::new(tokio::spawn(serve(
                    listener,
                    Arc::clone(&self.nodes),
                    Arc::clone(&self.layers),
                ))),
            ))
        };
        Ok(self.serving.get_or_try_init(listen).await?.0)
    }
}

async fn serve(listener: TcpListener, nodes: Arc<Nodes>, layers: Arc<LayerCache>) {
    let mut connections = JoinSet::new();
    loop {
        let accepted = listener.accept().await;
        while connections.try_join_next().is_some() {}
        let Some((stream, _)) = accepted
            .ok()
            .filter(|_| connections.len() < CONNECTIONS_MAX)
        else {
            sleep(RETRY_PAUSE).await;
            continue;
        };
        let (_, nodes) = (stream.set_nodelay(true), Arc::clone(&nodes));
        let layers = Arc::clone(&layers);
        let service = hyper::service::service_fn(move |request: Request<_>| {
            let responding = respond(
                Arc::clone(&nodes),
                Arc::clone(&layers),
                request.into_parts().0,
            );
            async { Ok::<_, !>(responding.await.unwrap_or_else(|status| refusal(&status))) }
        });
        connections.spawn(
            hyper::server::conn::http1::Builder::new()
                .timer(TokioTimer::new())
                .serve_connection(TokioIo::new(stream), service),
        );
    }
}

fn password(head: &Parts) -> Option<String> {
    let encoded = head
        .headers
        .get(AUTHORIZATION)?
        .as_bytes()
        .strip_prefix(b"Basic ")?;
    Some(
        String::from_utf8(STANDARD.decode(encoded).ok()?)
            .ok()?
            .split_once(':')?
            .1
            .to_owned(),
    )
}

/// Opens a download from the offset `request.start`. A large layer continues after the bytes that the cache has kept.
async fn resume(
    nodes: Arc<Nodes>,
    layers: &LayerCache,
    request: PullRequest,
) -> Result<(Pulled, BoxStream<'static, Result<Bytes, Status>>), Status> {
    let (head, content) = Download::open(Arc::clone(&nodes), request.clone()).await?;
    if head.size < KEPT_BYTES_MIN || request.start >= head.size {
        return Ok((head, content));
    }
    let kept = layers
        .open(&request.repository, &request.digest, head.size)
        .await;
    let Some(kept) = kept.filter(|it| it.length >= request.start) else {
        return Ok((head, content));
    };
    let start = request.start;
    let rest = if kept.length == start {
        content
    } else {
        drop(content);
        Download::open(
            nodes,
            PullRequest {
                start: kept.length,
                ..request
            },
        )
        .await?
        .1
    };
    Ok((head, kept.serve(start, rest).await?))
}

async fn respond(
    nodes: Arc<Nodes>,
    layers: Arc<LayerCache>,
    head: Parts,
) -> Result<Response, Status> {
    let token =
        password(&head).ok_or_else(|| Status::unauthenticated("authentication is required"))?;
    let path: Vec<&str> = head
        .uri
        .path()
        .strip_prefix("/v2/")
        .unwrap_or_default()
        .rsplitn(3, '/')
        .collect();
    let (&Method::GET | &Method::HEAD, &[digest, "manifests" | "blobs", repository]) =
        (&head.method, &path[..])
    else {
        return Err(Status::not_found("only pulls by digest are served"));
    };
    // Engines resume with an open range.
    let resumed_at = head.headers.get(RANGE).and_then(|it| {
        it.to_str()
            .ok()?
            .strip_prefix("bytes=")?
            .strip_suffix('-')?
            .parse::<u64>()
            .ok()
    });
    let start = if head.method == Method::HEAD {
        u64::MAX
    } else {
        resumed_at.unwrap_or(0)
    };
    let request = PullRequest {
        token,
        repository: repository.to_owned(),
        digest: digest.to_owned(),
        start,
    };
    let (
        Pulled {
            size, media_type, ..
        },
        content,
    ) = resume(nodes, &layers, request).await?;
    let media_type = if media_type.is_empty() {
        "application/octet-stream"
    } else {
        &media_type
    };
    let response = http::Response::builder()
        .header(CONTENT_TYPE, media_type)
        .header("docker-content-digest", digest);
    let response = match resumed_at {
        Some(at) if at >= size => response.status(416),
        Some(at) => response
            .status(206)
            .header(CONTENT_RANGE, format!("bytes {at}-{}/{size}", size - 1))
            .header(CONTENT_LENGTH, size - at),
        None => response.header(CONTENT_LENGTH, size),
    };
    response
        .body(StreamBody::new(content.map_ok(Frame::data).boxed()))
        .map_err(|error| Status::internal(error.to_string()))
}

fn refusal(status: &Status) -> Response {
    let (number, code) = match status.code() {
        Code::Unauthenticated => (401, "UNAUTHORIZED"),
        Code::PermissionDenied => (403, "DENIED"),
        Code::NotFound => (404, "MANIFEST_UNKNOWN"),
        _ => (503, "UNAVAILABLE"),
    };
    let body =
        serde_json::json!({"errors": [{"code": code, "message": status.message()}]}).to_string();
    let head = http::Response::builder()
        .status(number)
        .header(CONTENT_TYPE, "application/json")
        .header(WWW_AUTHENTICATE, r#"Basic realm="quorate""#);
    head.body(StreamBody::new(
        stream::iter([Ok(Frame::data(body.into()))]).boxed(),
    ))
    .expect("the head is constant")
}

/// A resumable download of one blob, starting at offset `request.start`.
struct Download {
    nodes: Arc<Nodes>,
    contact: watch::Receiver<Option<Contact>>,
    request: PullRequest,
    stream: Option<Streaming<Pulled>>,
}

impl Download {
    /// Starts the download. Returns the blob's size and media type, and a stream of its bytes.
    async fn open(
        nodes: Arc<Nodes>,
        request: PullRequest,
    ) -> Result<(Pulled, BoxStream<'static, Result<Bytes, Status>>), Status> {
        let mut download = Self {
            contact: nodes.contact.clone(),
            nodes,
            request,
            stream: None,
        };
        let head = download.next(false).await?;
        let size = head.size;
        let content = stream::try_unfold(download, move |mut download| async move {
            if download.request.start >= size {
                return Ok(None);
            }
            Ok(Some((download.next(true).await?.data, download)))
        });
        Ok((head, content.boxed()))
    }

    /// Receives the next message, reconnecting after failures. With `needs_data`, messages without data are skipped.
    async fn next(&mut self, needs_data: bool) -> Result<Pulled, Status> {
        let began = Instant::now();
        loop {
            let address = self
                .contact
                .borrow_and_update()
                .clone()
                .unwrap_or_default()
                .address;
            let mut contact = self.contact.clone();
            let received = tokio::select! {
                received = timeout(MESSAGE_WAIT, Box::pin(self.receive(address))) => received.ok(),
                _ = contact.changed() => None,
            };
            match received.unwrap_or_else(|| Err(Status::unavailable("the node does not answer"))) {
                Ok(message) if needs_data && message.data.is_empty() => {}
                Ok(message) => {
                    self.request.start += message.data.len() as u64;
                    return Ok(message);
                }
                Err(status)
                    if matches!(status.code(), Code::NotFound | Code::PermissionDenied)
                        || began.elapsed() > RETRY_FOR =>
                {
                    return Err(status);
                }
                Err(_) => {
                    self.stream = None;
                    self.nodes.wire.lock().await.take();
                    sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    async fn receive(&mut self, address: String) -> Result<Pulled, Status> {
        let stream = match &mut self.stream {
            Some(stream) => stream,
            empty => empty.insert(
                ImagesClient::new(self.nodes.wire(address).await?)
                    .pull(self.request.clone())
                    .await?
                    .into_inner(),
            ),
        };
        stream
            .message()
            .await?
            .ok_or_else(|| Status::unavailable("the node ended the download early"))
    }
}
