//! CreateCluster, DescribeClusters, ListClusters and DeleteCluster.

use bytes::Bytes;
use quorate_aws::exception::Exception;
use quorate_aws::input::{Input, check_list};
use quorate_aws::paging::Order;
use quorate_core::documents::{Document, Tags, tags};
use quorate_core::ids::ClusterName;
use quorate_core::state::ClusterStatus;
use quorate_core::{Command, Reply};
use quorate_services_base::context::{Context, Intent, Outcome};
pub use quorate_services_base::ecs_state::clusters::{active, existing, named};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::cluster_settings::{ClusterCapacityRequest, Setting, check_settings};
use super::render::cluster::{ClusterJson, Include};
use super::render::{self, Failure};
use super::{refusals, settings};

/// ECS's limit on the number of clusters in one DescribeClusters.
const DESCRIBED_MAX: usize = 100;
/// The size limit of a cluster's stored document, which excludes its name and tags. ECS has no such limit, and valid input stays
/// far below it.
const DOCUMENT_MAX_BYTES: usize = 64 * 1024;
/// Includes every optional part, as the response of CreateCluster does.
pub const ALL: Include = Include {
    attachments: false,
    configurations: true,
    settings: true,
    statistics: false,
    tags: true,
};

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Create {
    cluster_name: String,
    tags: Tags,
    #[serde(flatten)]
    capacity: ClusterCapacityRequest,
    settings: Vec<Setting>,
    service_connect_defaults: Option<Namespace>,
}

/// `serviceConnectDefaults`: a Cloud Map namespace; an empty name removes it.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Namespace {
    namespace: String,
}

impl Namespace {
    /// Resolves the namespace to its ARN, which is the stored form.
    pub(crate) fn resolve(&self, cx: &Context<'_>) -> Result<Option<serde_json::Value>, Exception> {
        if self.namespace.is_empty() {
            return Ok(None);
        }
        super::services::namespace_name(cx, &self.namespace)?;
        Ok(Some(
            json!({"namespace": quorate_services_network::cloudmap::find_namespace(cx, &self.namespace)?.data.arn}),
        ))
    }
}

/// Rejects a document that exceeds the size limit.
pub(crate) fn check_size(document: &Document) -> Result<(), Exception> {
    if document.text().len() > DOCUMENT_MAX_BYTES {
        return Err(Exception::invalid_parameter(
            "The cluster's configuration can not exceed 64 KiB.",
        ));
    }
    Ok(())
}

/// Handles CreateCluster.
pub fn create(cx: &Context<'_>, mut input: Input) -> Result<Intent, Exception> {
    let create: Create = input.clone().read()?;
    let name = match create.cluster_name.as_str() {
        "" => ClusterName::default_cluster(),
        name => name.parse().map_err(|_| {
            Exception::invalid_parameter(
                "Cluster names have up to 255 letters, numbers, hyphens and underscores.",
            )
        })?,
    };
    tags::check(&create.tags).map_err(|error| refusals::tags(&error))?;
    let capacity = create.capacity.checked(cx)?;
    check_settings(&create.settings)?;
    let namespace = create.service_connect_defaults.as_ref();
    let namespace = namespace.map_or(Ok(None), |one| one.resolve(cx))?;
    // These members are stored outside the document, or in another form.
    for member in [
        "clusterName",
        "tags",
        "capacityProviders",
        "defaultCapacityProviderStrategy",
        "serviceConnectDefaults",
    ] {
        input.take(member);
    }
    if let Some(namespace) = namespace {
        input.put("serviceConnectDefaults", namespace);
    }
    if let Some(value) = settings::container_insights(cx)?
        && !input.object().contains_key("settings")
    {
        input.put(
            "settings",
            json!([{"name": settings::CONTAINER_INSIGHTS, "value": value}]),
        );
    }
    let document = input.document();
    check_size(&document)?;
    Ok(Intent::Change(Command::CreateCluster {
        name,
        tags: create.tags,
        document,
        capacity,
    }))
}

#[derive(Serialize)]
struct Answer<'a> {
    cluster: ClusterJson<'a>,
}

/// Renders the response of CreateCluster, UpdateCluster, UpdateClusterSettings and PutClusterCapacityProviders.
pub fn created(cx: &Context<'_>, outcome: &Outcome) -> Result<Bytes, Exception> {
    answer(cx, outcome, ALL)
}

/// Renders the response of DeleteCluster.
pub fn deleted(cx: &Context<'_>, outcome: &Outcome) -> Result<Bytes, Exception> {
    answer(cx, outcome, Include::default())
}

fn answer(cx: &Context<'_>, outcome: &Outcome, include: Include) -> Result<Bytes, Exception> {
    let Reply::Cluster(name) = &outcome.reply else {
        return Err(outcome.unexpected_reply());
    };
    let cluster = cx
        .state
        .cluster(name)
        .expect("clusters are never removed from the state");
    let cluster = ClusterJson::of(cx.state, cx.arn_scope, cluster, include);
    Ok(render::body(&Answer { cluster }))
}

#[derive(Deserialize)]
struct Delete {
    cluster: String,
}

/// Handles DeleteCluster.
pub fn delete(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let delete: Delete = input.read()?;
    let name = named(cx, Some(&delete.cluster))?;
    quorate_services_volumes::volumes::start::check_no_backups(cx.state, &name)?;
    Ok(Intent::Change(Command::DeleteCluster { name }))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Describe {
    clusters: Vec<String>,
    include: Vec<String>,
}

#[derive(Serialize)]
struct Described<'a> {
    clusters: Vec<ClusterJson<'a>>,
    failures: Vec<Failure>,
}

/// Handles DescribeClusters. Without names, it describes the default cluster.
pub fn describe(cx: &Context<'_>, input: Input) -> Result<Bytes, Exception> {
    let mut describe: Describe = input.read()?;
    if describe.clusters.is_empty() {
        describe.clusters.push(String::new());
    }
    check_list("Clusters", &describe.clusters, DESCRIBED_MAX)?;
    let wanted = |field: &str| describe.include.iter().any(|one| one == field);
    let include = Include {
        attachments: wanted("ATTACHMENTS"),
        configurations: wanted("CONFIGURATIONS"),
        settings: wanted("SETTINGS"),
        statistics: wanted("STATISTICS"),
        tags: wanted("TAGS"),
    };
    let mut described = Described {
        clusters: Vec::new(),
        failures: Vec::new(),
    };
    for text in &describe.clusters {
        match cx.arn_scope.parse_cluster(text) {
            Err(_) => described.failures.push(Failure::missing(text.clone())),
            Ok(name) => match cx.state.cluster(&name) {
                None => described
                    .failures
                    .push(Failure::missing(cx.arn_scope.cluster(&name))),
                Some(cluster) => {
                    described.clusters.push(ClusterJson::of(
                        cx.state,
                        cx.arn_scope,
                        cluster,
                        include,
                    ));
                }
            },
        }
    }
    Ok(render::body(&described))
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Listed {
    cluster_arns: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next_token: Option<String>,
}

/// ListClusters: lists the ACTIVE clusters.
pub fn list(cx: &Context<'_>, input: Input) -> Result<Bytes, Exception> {
    let paging = cx.paging(&input)?;
    let active = cx
        .state
        .clusters()
        .filter(|cluster| cluster.status == ClusterStatus::Active);
    let page = paging.page(Order::Ascending, active, |cluster| cluster.name.clone())?;
    Ok(render::body(&Listed {
        cluster_arns: page
            .items
            .iter()
            .map(|cluster| cx.arn_scope.cluster(&cluster.name))
            .collect(),
        next_token: page.next_token,
    }))
}
