//! The context that every page gets: the user, the selected cluster and point in time, and helpers that call the API as that user.

use futures::future::try_join_all;
use percent_encoding::percent_decode_str;
use quorate_presentation::short;
use quorate_responses::{admin, ecs};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::Request;
use crate::api::{ApiCall, ApiError, Result, ecs, quorate};
use crate::url::{Params, Url};

pub(crate) const DEFAULT_CLUSTER: &str = "default";
/// The most items that are read from a paginated API. A list that is cut short says so.
pub(crate) const ITEMS_MAX: usize = 5000;
/// The most clusters in the selector and the overview.
pub(crate) const CLUSTERS_MAX: usize = 100;

/// The type of a response.
pub(crate) trait Response: DeserializeOwned + Default {}
impl<T: DeserializeOwned + Default> Response for T {}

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
            .send_if_allowed(ecs("ListClusters", json!({"maxResults": CLUSTERS_MAX})))
            .await;
        let is_denied = listed.as_ref().is_err_and(|error| error.status == 403);
        match listed {
            Ok(found) => {
                for arn in &found.cluster_arns {
                    let name = short(arn).to_owned();
                    if self
                        .check(&ecs("ListServices", json!({"cluster": name})))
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
    pub(crate) async fn send<R: Response>(&self, call: ApiCall) -> Result<R> {
        Ok(quorate_responses::read(self.execute(call).await?)?)
    }

    /// Calls an operation, and returns its response as untyped JSON.
    pub(crate) async fn execute(&self, call: ApiCall) -> Result<Value> {
        let needs_leader = !matches!(
            call.operation,
            "ListNodes" | "DescribeUpgrade" | "DescribeAccess"
        );
        match &self.unavailable {
            Some(error) if needs_leader => Err(error.clone()),
            _ => (self.request.api)(call).await,
        }
    }

    /// Calls an operation on the state that the page shows.
    pub(crate) async fn read<R: Response>(&self, call: ApiCall) -> Result<R> {
        self.send(ApiCall {
            at: self.at.clone(),
            ..call
        })
        .await
    }

    /// Fails with the denial that the call would get. Unlike the call, this leaves nothing in the audit log.
    pub(crate) async fn check(&self, call: &ApiCall) -> Result<()> {
        let input =
            json!({"service": call.service, "operation": call.operation, "input": call.input});
        let verdict: admin::AccessVerdict = self.send(quorate("DescribeAccess", input)).await?;
        match &verdict.reason {
            Some(reason) => Err(ApiError::new(403, "AccessDenied", reason)),
            None => Ok(()),
        }
    }

    /// Whether to offer an action that makes this call.
    pub(crate) async fn may(&self, call: &ApiCall) -> bool {
        self.at.is_none() && self.check(call).await.is_ok()
    }

    /// Like [`Self::send`], but checks the permission first. Optional parts of a page use it, so that they do not log a denial at every update.
    pub(crate) async fn send_if_allowed<R: Response>(&self, call: ApiCall) -> Result<R> {
        self.check(&call).await?;
        self.send(call).await
    }

    /// Like [`Self::send_if_allowed`], but reads at the page's point in time.
    pub(crate) async fn read_if_allowed<R: Response>(&self, call: ApiCall) -> Result<R> {
        self.send_if_allowed(ApiCall {
            at: self.at.clone(),
            ..call
        })
        .await
    }

    /// The items of all pages, up to [`ITEMS_MAX`].
    pub(crate) async fn read_all<R: Response, T>(
        &self,
        mut call: ApiCall,
        items_of: fn(R) -> Vec<T>,
    ) -> Result<Vec<T>> {
        const TOKENS: [(&str, &str); 4] = [
            ("nextToken", "nextToken"),
            ("NextToken", "NextToken"),
            ("NextMarker", "Marker"),
            ("Marker", "Marker"),
        ];
        self.check(&call).await?;
        let mut items = Vec::new();
        loop {
            let page: Value = self.read(call.clone()).await?;
            let next = TOKENS
                .iter()
                .find_map(|(given, sent)| Some((sent, page.get(given)?.clone())));
            items.extend(items_of(quorate_responses::read(page)?));
            match next {
                Some((sent, token)) if items.len() < ITEMS_MAX => call.input[sent] = token,
                _ => return Ok(items),
            }
        }
    }

    /// Describes `ids`, `at_once` in each call, and returns the items in order.
    pub(crate) async fn describe<R: Response, T>(
        &self,
        ids: &[String],
        at_once: usize,
        items_of: fn(R) -> Vec<T>,
        call: impl Fn(&[String]) -> ApiCall,
    ) -> Result<Vec<T>> {
        let pages = try_join_all(ids.chunks(at_once).map(|chunk| self.read(call(chunk)))).await?;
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
    pub(crate) async fn read_one<R: Response, T>(
        &self,
        call: ApiCall,
        items_of: fn(R) -> Vec<T>,
        what: &str,
    ) -> Result<T> {
        let found = items_of(self.read(call).await?).pop();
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
