//! The context that every page gets: the user, the selected cluster and point in time, and helpers that call the API as that user.

use futures::future::try_join_all;
use percent_encoding::percent_decode_str;
use quorate_operations::{Call, Paged, Request as ApiRequest, WithJson};
use quorate_operations::{admin, ecs};
use quorate_presentation::short;
use serde_json::Value;

use crate::Request;
use crate::api::{ApiCall, ApiError, Result};
use crate::url::{Params, Url};

pub(crate) const DEFAULT_CLUSTER: &str = "default";
/// The most items that are read from a paginated API. A list that is cut short says so.
pub(crate) const ITEMS_MAX: usize = 5000;
/// The most clusters in the selector and the overview.
pub(crate) const CLUSTERS_MAX: usize = 100;

pub(crate) struct Context {
    pub(crate) request: Request,
    pub(crate) segments: Vec<String>,
    pub(crate) cluster: String,
    /// The clusters that the user may see.
    pub(crate) clusters: Vec<String>,
    /// The past moment that the page shows.
    pub(crate) at: Option<String>,
    /// Ages are measured from this time, in seconds since 1970.
    pub(crate) clock_s: f64,
    /// Names the action that led here.
    pub(crate) done: String,
    /// Once one read has timed out for lack of a leader, the others fail at once.
    unavailable: Option<ApiError>,
}

impl Context {
    pub(crate) fn new(mut request: Request) -> Self {
        let segments = request.path.split('/').filter(|one| !one.is_empty());
        Self {
            segments: segments
                .map(|one| percent_decode_str(one).decode_utf8_lossy().into_owned())
                .collect(),
            cluster: request.query.get("cluster").to_owned(),
            clusters: Vec::new(),
            at: Some(request.query.get("at").trim().to_owned()).filter(|at| !at.is_empty()),
            clock_s: request.now_s,
            done: request.query.take("done"),
            unavailable: None,
            request,
        }
    }

    /// Finds the user's clusters, and chooses one if the URL names none.
    pub(crate) async fn load_clusters(&mut self) {
        let listed: Result<ecs::ListClustersResponse> = self
            .send_if_allowed(ecs::ListClusters {
                max_results: Some(CLUSTERS_MAX as u64),
                ..Default::default()
            })
            .await;
        let is_denied = listed.as_ref().is_err_and(|error| error.status == 403);
        match listed {
            Ok(found) => {
                for arn in &found.cluster_arns {
                    let name = short(arn).to_owned();
                    if self
                        .check(&ecs::ListServices {
                            cluster: name.clone(),
                            ..Default::default()
                        })
                        .await
                        .is_ok()
                    {
                        self.clusters.push(name);
                    }
                }
            }
            Err(error) => self.unavailable = Some(error).filter(ApiError::is_unavailable),
        }
        if self.cluster.is_empty() {
            let usual = self
                .clusters
                .iter()
                .find(|name| *name == DEFAULT_CLUSTER)
                .or(self.clusters.first());
            self.cluster = usual.map_or(DEFAULT_CLUSTER, String::as_str).to_owned();
        }
        // A user who may not list clusters can still open one.
        if (is_denied || !self.param("cluster").is_empty())
            && !self.clusters.contains(&self.cluster)
        {
            self.clusters.push(self.cluster.clone());
        }
    }

    pub(crate) fn param(&self, name: &str) -> &str {
        self.request.query.get(name)
    }

    /// The URL of another page, with the same cluster and point in time.
    pub(crate) fn url(&self, segments: &[&str]) -> Url {
        Url::new(segments, Params::default())
            .with("cluster", self.param("cluster"))
            .with("at", self.param("at"))
    }

    /// Like [`Self::url`], but as a string for a row of a list.
    pub(crate) fn link(&self, segments: &[&str]) -> String {
        self.url(segments).to_string()
    }

    /// The page of a service, task, instance or task definition, by its ARN.
    pub(crate) fn link_to(&self, arn: &str) -> Option<String> {
        let resource: Vec<&str> = arn.splitn(6, ':').nth(5)?.split('/').collect();
        let (section, cluster, id) = match resource[..] {
            ["task-definition", id] => return Some(self.definition_link(id)),
            ["service", cluster, id] => ("services", cluster, id),
            ["task", cluster, id] => ("tasks", cluster, id),
            ["container-instance", cluster, id] => ("instances", cluster, id),
            _ => return None,
        };
        Some(self.in_cluster(cluster, &[section, id]).to_string())
    }

    pub(crate) fn in_cluster(&self, cluster: &str, segments: &[&str]) -> Url {
        let url = self.url(segments);
        if cluster == self.cluster {
            url
        } else {
            url.with("cluster", cluster)
        }
    }

    /// The URL of a task definition's page. `id` is `FAMILY:REVISION`.
    pub(crate) fn definition_link(&self, id: &str) -> String {
        let (family, revision) = id.split_once(':').unwrap_or((id, ""));
        self.link(&["definitions", family, revision])
    }

    /// The URL of the current page.
    pub(crate) fn here(&self) -> Url {
        Url::new(&self.segments, self.request.query.clone())
    }

    /// Calls an operation on the present state.
    pub(crate) async fn send<R: ApiRequest>(&self, request: R) -> Result<R::Response> {
        Ok(quorate_operations::read(
            self.execute(request.to_call()).await?,
        )?)
    }

    /// Calls an operation on the present state, and returns its response as untyped JSON.
    pub(crate) async fn execute(&self, call: Call) -> Result<Value> {
        self.execute_at(call, None).await
    }

    async fn execute_at(
        &self,
        Call {
            service,
            operation,
            input,
        }: Call,
        at: Option<String>,
    ) -> Result<Value> {
        let needs_leader = ![
            admin::ListNodes::OPERATION,
            admin::DescribeUpgrade::OPERATION,
            admin::DescribeAccess::OPERATION,
        ]
        .contains(&operation);
        match &self.unavailable {
            Some(error) if needs_leader => Err(error.clone()),
            _ => {
                (self.request.api)(ApiCall {
                    service,
                    operation,
                    input,
                    at,
                })
                .await
            }
        }
    }

    /// Calls an operation on the state that the page shows.
    pub(crate) async fn read<R: ApiRequest>(&self, request: R) -> Result<R::Response> {
        Ok(quorate_operations::read(
            self.execute_at(request.to_call(), self.at.clone()).await?,
        )?)
    }

    /// Like [`Self::read`], but keeps the response's JSON too.
    pub(crate) async fn read_json<R: ApiRequest>(
        &self,
        request: R,
    ) -> Result<WithJson<R::Response>> {
        Ok(WithJson::new(
            self.execute_at(request.to_call(), self.at.clone()).await?,
        )?)
    }

    /// Fails with the denial that the call would get. Unlike the call, this leaves nothing in the audit log.
    pub(crate) async fn check(&self, call: impl Into<Call>) -> Result<()> {
        match self
            .send(admin::DescribeAccess::of(call.into()))
            .await?
            .reason
        {
            Some(reason) => Err(ApiError::new(403, "AccessDenied", &reason)),
            None => Ok(()),
        }
    }

    /// Whether to offer an action that makes this call.
    pub(crate) async fn may(&self, call: impl Into<Call>) -> bool {
        self.at.is_none() && self.check(call).await.is_ok()
    }

    /// Like [`Self::send`], but checks the permission first. Optional parts of a page use it, so that they do not log a denial at every update.
    pub(crate) async fn send_if_allowed<R: ApiRequest>(&self, request: R) -> Result<R::Response> {
        self.check(request.to_call()).await?;
        self.send(request).await
    }

    /// Like [`Self::send_if_allowed`], but reads at the page's point in time.
    pub(crate) async fn read_if_allowed<R: ApiRequest>(&self, request: R) -> Result<R::Response> {
        self.check(request.to_call()).await?;
        self.read(request).await
    }

    /// The items of all pages, up to [`ITEMS_MAX`].
    pub(crate) async fn read_all<R: Paged + Clone>(&self, mut request: R) -> Result<Vec<R::Item>> {
        self.check(request.to_call()).await?;
        let mut items = Vec::new();
        loop {
            let page = self.read(request.clone()).await?;
            if !request.advance(page, &mut items) || items.len() >= ITEMS_MAX {
                return Ok(items);
            }
        }
    }

    /// Describes `ids`, `at_once` in each call, and returns the items in order.
    pub(crate) async fn describe<R: ApiRequest, T>(
        &self,
        ids: &[String],
        at_once: usize,
        items_of: fn(R::Response) -> Vec<T>,
        request: impl Fn(&[String]) -> R,
    ) -> Result<Vec<T>> {
        let pages =
            try_join_all(ids.chunks(at_once).map(|chunk| self.read(request(chunk)))).await?;
        Ok(pages.into_iter().flat_map(items_of).collect())
    }

    /// Turns "not found" into an empty result if the URL names no cluster. The default cluster does not exist until the first agent joins.
    pub(crate) fn or_empty<T: Default>(&self, result: Result<T>) -> Result<T> {
        match result {
            Err(error) if error.status == 404 && self.param("cluster").is_empty() => {
                Ok(T::default())
            }
            result => result,
        }
    }

    /// The only item of a Describe call.
    pub(crate) async fn read_one<R: ApiRequest, T>(
        &self,
        request: R,
        items_of: fn(R::Response) -> Vec<T>,
        what: &str,
    ) -> Result<T> {
        let found = items_of(self.read(request).await?).pop();
        let then = if self.at.is_some() {
            " at that time"
        } else {
            ""
        };
        found.ok_or_else(|| {
            ApiError::not_found(format!("The cluster {} has no {what}{then}.", self.cluster))
        })
    }
}
