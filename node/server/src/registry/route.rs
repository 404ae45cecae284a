//! Finds the endpoint of a request under `/v2/`, and authorizes it by ECR's actions.

use std::collections::BTreeMap;

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderValue, StatusCode};
use percent_encoding::percent_decode_str;
use quorate_aws::exception::Exception;
use quorate_blobstore::{Content, Digest};
use quorate_services::access::check_all;
use quorate_services::ecr::access::need;
use quorate_services::ecr::names::is_repository_name;
use quorate_services::ecr::rows::{self, Repository, Tag};
use quorate_services::records::Record;
use quorate_services::{Caller, Context};
use serde_json::{Map, Value, json};

use super::{Registry, RegistryError};
use crate::security::AuditRecord;

/// Names in one page of a list.
const PAGE_MAX: usize = 1000;

/// The body of a response.
pub enum Body {
    /// A body that is already in memory.
    Whole(Bytes),
    /// A blob, whose length is in the headers.
    Stream(Content),
}

/// A response of the registry.
pub type Response = http::Response<Body>;
pub(super) type Reply = Result<Response, RegistryError>;

pub(super) fn with_headers(
    mut response: Response,
    headers: impl IntoIterator<Item = (&'static str, String)>,
) -> Response {
    for (name, value) in headers {
        if let Ok(value) = HeaderValue::try_from(value) {
            response.headers_mut().insert(name, value);
        }
    }
    response
}

pub(super) fn response(
    status: u16,
    headers: impl IntoIterator<Item = (&'static str, String)>,
) -> Response {
    let mut response = Response::new(Body::Whole(Bytes::new()));
    *response.status_mut() = StatusCode::from_u16(status).expect("it is a literal");
    // The console has the same origin, so a browser must never interpret a blob as a page.
    let common = [
        ("docker-distribution-api-version", "registry/2.0"),
        ("x-content-type-options", "nosniff"),
    ];
    with_headers(
        response,
        common
            .map(|(name, value)| (name, value.to_owned()))
            .into_iter()
            .chain(headers),
    )
}

pub(super) fn json_response(status: u16, body: &Value) -> Response {
    response(status, [("content-type", "application/json".to_owned())])
        .map(|_| Body::Whole(body.to_string().into()))
}

pub(super) fn digest(text: &str) -> Result<Digest, RegistryError> {
    text.parse()
        .map_err(|why| RegistryError::new(400, "DIGEST_INVALID", why))
}

/// One request about one repository.
pub(super) struct Exchange<'a> {
    pub(super) registry: &'a Registry,
    pub(super) caller: &'a Caller,
    pub(super) head: &'a Parts,
    pub(super) repository: &'a str,
    query: BTreeMap<String, String>,
}

/// The repository, the endpoint and the reference after it. A repository's name can itself have a part such as `blobs`.
fn split(path: &str) -> Option<(&str, &str, &str)> {
    if let Some(repository) = path.strip_suffix("/blobs/uploads") {
        return Some((repository, "uploads", ""));
    }
    let (rest, reference) = path.rsplit_once('/')?;
    match rest.rsplit_once('/')? {
        (rest, "uploads") => Some((rest.strip_suffix("/blobs")?, "uploads", reference)),
        (repository, endpoint) => Some((repository, endpoint, reference)),
    }
}

impl Registry {
    /// Answers an authenticated request. `body` must be fused.
    pub async fn respond(&self, caller: &Caller, head: &Parts, body: &mut Content) -> Response {
        let path = percent_decode_str(head.uri.path()).decode_utf8_lossy();
        let path = path.strip_prefix("/v2/").unwrap_or_default();
        let (repository, endpoint, reference) = split(path).unwrap_or(("", path, ""));
        // A plus sign must not decode to a space, because media types contain it.
        let query = form_urlencoded::parse(
            head.uri
                .query()
                .unwrap_or_default()
                .replace('+', "%2B")
                .as_bytes(),
        )
        .into_owned()
        .collect();
        let exchange = Exchange {
            registry: self,
            caller,
            head,
            repository,
            query,
        };
        Box::pin(exchange.route(endpoint, reference, body))
            .await
            .unwrap_or_else(RegistryError::into_response)
    }
}

impl Exchange<'_> {
    async fn route(&self, endpoint: &str, reference: &str, body: &mut Content) -> Reply {
        self.registry.current_state().await?;
        match (self.head.method.as_str(), endpoint, reference) {
            ("GET" | "HEAD", "", "") => Ok(json_response(200, &json!({}))),
            ("GET", "_catalog", "") => self.catalog(),
            _ if self.repository.is_empty() => Err(RegistryError::new(
                404,
                "UNSUPPORTED",
                "there is no such endpoint",
            )),
            _ if !is_repository_name(self.repository) => Err(RegistryError::new(
                400,
                "NAME_INVALID",
                "a repository name must have 2 to 256 characters: lower-case letters and digits, optionally separated by . _ - or /",
            )),
            ("GET" | "HEAD", "manifests", _) => self.get_manifest(reference).await,
            ("PUT", "manifests", _) => self.put_manifest(reference, body).await,
            ("DELETE", "manifests", _) => self.delete_manifest(reference).await,
            ("GET", "referrers", _) => self.referrers(&digest(reference)?).await,
            ("GET", "tags", "list") => self.tags(),
            ("HEAD", "blobs", _) => self.check_blob(&digest(reference)?).await,
            ("GET", "blobs", _) => self.get_blob(&digest(reference)?).await,
            ("DELETE", "blobs", _) => self.delete_blob(&digest(reference)?).await,
            ("POST", "uploads", "") => self.begin_upload(body).await,
            ("GET" | "PATCH" | "PUT" | "DELETE", "uploads", _) => {
                self.continue_upload(reference, body).await
            }
            (_, "manifests" | "blobs" | "uploads" | "referrers", _) => Err(RegistryError::new(
                405,
                "UNSUPPORTED",
                "the endpoint does not take this method",
            )),
            _ => Err(RegistryError::new(
                404,
                "UNSUPPORTED",
                "there is no such endpoint",
            )),
        }
    }

    pub(super) fn read<T>(&self, work: impl FnOnce(&Context<'_>) -> T) -> T {
        work(
            &self
                .registry
                .executor
                .context_of(&self.registry.consensus.state(), self.caller),
        )
    }

    pub(super) fn header(&self, name: &str) -> Option<&str> {
        self.head.headers.get(name)?.to_str().ok()
    }

    pub(super) fn parameter(&self, name: &str) -> Option<&str> {
        self.query.get(name).map(String::as_str)
    }

    pub(super) fn check(&self, action: &str, repository: &str) -> Result<(), Exception> {
        self.read(|cx| {
            check_all(
                cx,
                &[need(cx.state, cx.arn_scope, action, repository)],
                &Map::new(),
            )
        })
    }

    /// Authorizes `action`, and checks that the repository exists. Denials and changes to images are written to the audit log.
    pub(super) fn authorize(&self, action: &str) -> Result<(), Exception> {
        let verdict = self.check(action, self.repository);
        if verdict.is_err() {
            metrics::counter!("quorate_access_denied_total").increment(1);
        }
        let is_audited =
            verdict.is_err() || matches!(action, "ecr:PutImage" | "ecr:BatchDeleteImage");
        if let Some(security) = self.registry.executor.security().filter(|_| is_audited) {
            let reference = self.head.uri.path().rsplit('/').next();
            security.audit.record(AuditRecord {
                principal: Some(&self.caller.arn),
                access_key_id: Some(&self.caller.access_key_id),
                source: self.caller.context.source_ip,
                action,
                resources: vec![
                    &self.read(|cx| need(cx.state, cx.arn_scope, action, self.repository).resource),
                ],
                reason: verdict.as_ref().err().map(Exception::message),
                parameters: AuditRecord::masked(
                    None,
                    "",
                    &Map::from_iter([("reference".to_owned(), reference.into())]),
                ),
                ..AuditRecord::default()
            });
        }
        verdict.and_then(|()| self.read(|cx| rows::repository(cx, None, self.repository).map(drop)))
    }

    fn catalog(&self) -> Reply {
        self.read(|cx| {
            let names = Record::<Repository>::list(cx.state, "").map(|it| it.key.id);
            self.page(
                names.filter(|name| self.check("ecr:DescribeRepositories", name).is_ok()),
                |names| json!({"repositories": names}),
            )
        })
    }

    fn tags(&self) -> Reply {
        self.authorize("ecr:ListImages")?;
        self.read(|cx| {
            self.page(
                rows::all::<Tag>(cx.state, self.repository).map(|it| it.key.part),
                |tags| json!({"name": self.repository, "tags": tags}),
            )
        })
    }

    fn page(
        &self,
        sorted: impl Iterator<Item = String>,
        render: impl FnOnce(&[String]) -> Value,
    ) -> Reply {
        let size = self.parameter("n").map_or(Ok(PAGE_MAX), str::parse);
        let size = size
            .map_err(|_| {
                RegistryError::new(400, "PAGINATION_NUMBER_INVALID", "n must be a number")
            })?
            .min(PAGE_MAX);
        let mut rest = sorted.skip_while(|name| Some(name.as_str()) <= self.parameter("last"));
        let names: Vec<String> = rest.by_ref().take(size).collect();
        let link = rest
            .next()
            .and(names.last())
            .map(|last| self.next_link(&[("n", &size.to_string()), ("last", last)]));
        Ok(with_headers(json_response(200, &render(&names)), link))
    }

    pub(super) fn next_link(&self, query: &[(&str, &str)]) -> (&'static str, String) {
        let query = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(query)
            .finish();
        (
            "link",
            format!(r#"<{}?{query}>; rel="next""#, self.head.uri.path()),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repository_may_be_named_like_an_endpoint() {
        assert_eq!(
            split("a/blobs/blobs/uploads/"),
            Some(("a/blobs", "uploads", ""))
        );
        assert_eq!(
            split("a/blobs/uploads/manifests/v1"),
            Some(("a/blobs/uploads", "manifests", "v1"))
        );
        assert_eq!(
            split("tags/manifests/uploads"),
            Some(("tags", "manifests", "uploads"))
        );
        assert_eq!(split("_catalog"), None);
    }
}
