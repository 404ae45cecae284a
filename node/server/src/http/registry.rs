//! The registry on the API listener: basic authentication, streamed bodies, and the registry's host in ECR's responses.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use http::header::{AUTHORIZATION, CONTENT_LENGTH};
use http::request::Parts;
use http::{Method, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use quorate_aws::exception::{Exception, Kind};
use quorate_blobstore::{Blob, BlobError, Content, Digest};
use quorate_services::ecr::names::{amazon_host, is_host};
use quorate_services::sts::Session;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use super::api_service::{ApiService, check_size};
use super::body::busy;
use super::request_head::{called_host, origin};
use super::response_body::{ResponseBody, Streaming};
use super::targets::basic_credentials;
use crate::gateway::{Principal, caller};
use crate::registry::{Body, Registry, RegistryError, exception};
use crate::security::AuditRecord;

/// Requests at once. A download holds about 2 MiB.
pub(super) const TRANSFERS_MAX: usize = 512;
/// A client that reads nothing for this long loses its download.
const STALL: Duration = Duration::from_secs(120);
/// The rest of a refused body is read for this long, so that its sender gets the error and not a reset.
const DISCARD_TIME: Duration = Duration::from_secs(5);

/// Whether the request is for the registry. A signed request under `/v2` is for an AWS REST service instead.
pub(super) fn handles(parts: &Parts) -> bool {
    let path = parts.uri.path();
    (path == "/v2" || path.starts_with("/v2/"))
        && !parts
            .headers
            .get(AUTHORIZATION)
            .is_some_and(|it| it.as_bytes().starts_with(b"AWS"))
}

/// Streams a blob as a response body. After a read error the body ends early, which the client detects by its length.
fn streamed(mut content: Content, place: Option<OwnedSemaphorePermit>) -> ResponseBody {
    let ((sender, frames), (keep, kept)) = (mpsc::channel(1), oneshot::channel());
    let task = tokio::spawn(async move {
        let _held = (kept, place);
        while let Ok(Some(data)) = content
            .try_next()
            .await
            .inspect_err(|error| tracing::warn!(%error, "a blob could not be read"))
        {
            if sender.send_timeout(data, STALL).await.is_err() {
                return;
            }
        }
    });
    ResponseBody::Stream(Streaming {
        frames,
        keep: Some(keep),
        _task: AbortOnDropHandle::new(task),
    })
}

impl ApiService {
    pub(super) fn registry(&self) -> Option<&Arc<Registry>> {
        self.gateway.as_ref()?.registry.get()
    }

    /// Handles a registry request in its own task. The task continues if the client disconnects, so that a retry finds a layer
    /// whose replication took too long. Each step has a timeout.
    pub(super) async fn serve_registry(
        self: &Arc<Self>,
        registry: &Arc<Registry>,
        parts: Parts,
        body: Incoming,
    ) -> Response<ResponseBody> {
        let (this, registry) = (Arc::clone(self), Arc::clone(registry));
        let answered = tokio::spawn(Box::pin(async move {
            this.answer_registry(&registry, &parts, body).await
        }));
        answered.await.unwrap_or_else(|error| {
            RegistryError::new(500, "UNKNOWN", error)
                .into_response()
                .map(|_| Full::default().into())
        })
    }

    async fn answer_registry(
        &self,
        registry: &Registry,
        parts: &Parts,
        body: Incoming,
    ) -> Response<ResponseBody> {
        let (mut body, mut place) = (
            body.into_data_stream()
                .map_err(|_| BlobError::Interrupted)
                .fuse()
                .boxed(),
            None,
        );
        let answered = async {
            check_size(parts).map_err(|_| {
                RegistryError::new(431, "UNSUPPORTED", "the request's headers are too large")
            })?;
            self.check_transport(parts)?;
            let principal = self.registry_user(registry, parts).await?;
            place = Some(
                Arc::clone(&self.transfers)
                    .try_acquire_owned()
                    .map_err(busy)?,
            );
            if parts.method == Method::PUT {
                // A task definition will name the image as it was pushed.
                self.public_host(parts).await;
            }
            Ok(registry.respond(&caller(principal), parts, &mut body).await)
        };
        let response = answered.await.unwrap_or_else(RegistryError::into_response);
        let _ = timeout(DISCARD_TIME, async {
            while let Some(Ok(_)) = body.next().await {}
        })
        .await;
        metrics::counter!("quorate_registry_requests_total", "status" => response.status().as_str().to_owned()).increment(1);
        response.map(|body| match body {
            _ if parts.method == Method::HEAD => Full::default().into(),
            Body::Whole(bytes) => Full::new(bytes).into(),
            Body::Stream(content) => streamed(content, place),
        })
    }

    async fn registry_user(
        &self,
        registry: &Registry,
        parts: &Parts,
    ) -> Result<Principal, RegistryError> {
        let refusal = |why: &str| {
            RegistryError::new(
                401,
                "UNAUTHORIZED",
                format!(
                    "{why}. Sign in as AWS with the password from `aws ecr get-login-password`, or run `quorate registry login`."
                ),
            )
        };
        let (user, password) =
            basic_credentials(parts).ok_or_else(|| refusal("Authentication is required"))?;
        let keychain = self
            .gateway
            .as_ref()
            .filter(|_| user == "AWS")
            .map(|it| it.keychain());
        let session =
            keychain.and_then(|keychain| Session::of_registry_password(keychain, password.trim()));
        let principal = || self.principal_of(parts, session.clone()?);
        if session.is_some() && principal().is_none() {
            // This node may not know a new key yet.
            registry.current_state().await?;
        }
        let why = if session.is_some() {
            "Your authorization token has expired or was revoked"
        } else {
            "The user name or the authorization token is invalid"
        };
        let principal = principal();
        match (&self.security, &principal) {
            (Some(security), None) => security.audit.record(AuditRecord {
                source: Some(origin(parts).address),
                action: "quorate:RegistrySignIn",
                reason: Some(why),
                ..AuditRecord::default()
            }),
            (Some(security), Some(principal)) if !origin(parts).is_tls => {
                security.note_plain_caller(&principal.arn, origin(parts).address);
            }
            _ => {}
        }
        principal.ok_or_else(|| refusal(why))
    }

    async fn public_host(&self, parts: &Parts) -> Option<String> {
        let called = Some(called_host(parts))
            .filter(|it| is_host(it))
            .unwrap_or("-");
        self.registry()?
            .public_host(called, || self.is_own_host(called) == Some(true))
            .await
    }

    /// Whether `host` has this node's API port and a name in its certificate. On port 443 a wildcard match does not count,
    /// because it could be another registry.
    fn is_own_host(&self, host: &str) -> Option<bool> {
        let (certificate, consensus) = (
            &self.security.as_ref()?.api,
            self.gateway.as_ref()?.consensus(),
        );
        let (name, port) = host.rsplit_once(':').unwrap_or((host, "443"));
        let has_port = consensus
            .state()
            .node(consensus.node())?
            .api_address
            .ends_with(&format!(":{port}"));
        Some(
            has_port
                && certificate.covers(name.trim_matches(['[', ']']))
                && !(port == "443" && certificate.covers(&format!("x{name}"))),
        )
    }

    /// Replaces the Amazon-style registry host that handlers write with this cluster's host. Users' strings are not affected,
    /// because their quotes are escaped.
    pub(super) async fn with_public_host(&self, parts: &Parts, body: Bytes) -> Bytes {
        let text = String::from_utf8_lossy(&body);
        if let Some(member) = [r#""repositoryUri":""#, r#""proxyEndpoint":"https://"#]
            .into_iter()
            .find(|it| text.contains(it))
            && let Some(gateway) = &self.gateway
            && let Some(host) = self.public_host(parts).await
        {
            return text
                .replace(
                    &format!("{member}{}", amazon_host(gateway.executor().arn_scope())),
                    &format!("{member}{host}"),
                )
                .into();
        }
        body
    }

    /// `GET /backup?blob=FILE-NAME`, for a caller that may save backups.
    pub(super) async fn send_blob(&self, query: &str) -> Result<Response<ResponseBody>, Exception> {
        let find = || {
            let digest = Digest::of_file_name(query.strip_prefix("blob=")?)?;
            let blob: Blob = self
                .gateway
                .as_ref()?
                .consensus()
                .state()
                .table()
                .read(digest.as_str())?;
            Some((self.registry()?, digest, blob.size))
        };
        let (registry, digest, size) = find()
            .ok_or_else(|| Exception::new(Kind::ResourceNotFound, "There is no such blob."))?;
        let place = Arc::clone(&self.transfers)
            .try_acquire_owned()
            .map_err(busy)?;
        let mut response = Response::new(streamed(
            registry
                .store
                .read(&digest, size, 0..size)
                .await
                .map_err(exception)?,
            Some(place),
        ));
        response.headers_mut().insert(CONTENT_LENGTH, size.into());
        Ok(response)
    }
}
