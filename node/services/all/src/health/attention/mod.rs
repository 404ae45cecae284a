//! The attention list: the problems that an operator should look at. `quorate status`, the console and the metric
//! `quorate_attention_items` all show this list. The module does no I/O.

mod backups;
mod experiments;
mod images;
pub(crate) mod instances;
mod jobs;
mod network;
mod nodes;
pub(crate) mod notifications;
pub(crate) mod replicas;
mod resources;
pub mod rows;
pub(crate) mod services;
mod volumes;

use bytes::Bytes;
use quorate_aws::exception::Exception;
use quorate_aws::input::Input;
use quorate_core::ids::ClusterName;
use quorate_operations as api;
use quorate_operations::Request as _;
use quorate_operations::admin;
use quorate_services_base::access;
pub(crate) use quorate_services_base::condition::span;
pub use quorate_services_base::condition::{Condition, Severity};
use quorate_services_base::context::{Context, json_body};
use serde::Deserialize;
use serde_json::Value;

pub use self::nodes::NodeReport;
use crate::apps::projects;
use crate::records::Record;

/// Items in one response; `total` counts all.
const ITEMS_MAX: usize = 1000;

/// What an item is about. Items of equal severity are listed in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SubjectKind {
    /// A node of the control plane, its disk or its certificate.
    Node,
    /// All instances together.
    Fleet,
    /// A service or its deployment.
    Service,
    /// A container instance or its disk.
    Instance,
    /// A load balancer.
    LoadBalancer,
    /// A schedule or an event rule.
    Schedule,
    /// A metric alarm.
    Alarm,
    /// A certificate of ACM.
    Certificate,
    /// The periodic backups of a node, a destination, the off-site backup, or a restore.
    Backup,
    /// An IAM policy.
    Policy,
    /// A row of the generic table that cannot be read.
    Record,
    /// The blob store, or an image in it.
    Image,
    /// The backups of a sticky volume.
    Volume,
    /// A topic's subscription, or a recipient of alerts.
    Notification,
    /// The newest version of a project.
    Project,
    /// The standalone tasks of a cluster that wait for capacity.
    Job,
    /// An experiment of the Fault Injection Service.
    Experiment,
    /// An Auto Scaling group.
    Group,
}

impl SubjectKind {
    /// Every kind.
    pub const ALL: [Self; 18] = [
        Self::Node,
        Self::Fleet,
        Self::Service,
        Self::Instance,
        Self::LoadBalancer,
        Self::Schedule,
        Self::Alarm,
        Self::Certificate,
        Self::Backup,
        Self::Policy,
        Self::Record,
        Self::Image,
        Self::Volume,
        Self::Notification,
        Self::Project,
        Self::Job,
        Self::Experiment,
        Self::Group,
    ];

    /// Its name in responses and in the metric's label.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Node => "node",
            Self::Fleet => "fleet",
            Self::Service => "service",
            Self::Instance => "instance",
            Self::LoadBalancer => "load-balancer",
            Self::Schedule => "schedule",
            Self::Alarm => "alarm",
            Self::Certificate => "certificate",
            Self::Backup => "backup",
            Self::Policy => "policy",
            Self::Record => "record",
            Self::Image => "image",
            Self::Volume => "volume",
            Self::Notification => "notification",
            Self::Project => "project",
            Self::Job => "job",
            Self::Experiment => "experiment",
            Self::Group => "auto-scaling-group",
        }
    }

    /// The service and the operation that a caller needs permission for, in order to see items of this kind.
    const fn operation(self) -> (&'static str, &'static str) {
        match self {
            Self::Node | Self::Fleet | Self::Backup | Self::Record => ("quorate", "ListNodes"),
            Self::Service => ("ecs", "DescribeServices"),
            Self::Instance => ("ecs", "DescribeContainerInstances"),
            Self::LoadBalancer => ("elasticloadbalancing", "DescribeLoadBalancers"),
            Self::Schedule => ("quorate", "DescribeSchedules"),
            Self::Alarm => ("cloudwatch", "DescribeAlarms"),
            Self::Certificate => ("acm", "ListCertificates"),
            Self::Image => ("ecr", "DescribeRepositories"),
            Self::Volume => ("quorate", "ListVolumes"),
            Self::Notification => ("quorate", "DescribeAlerts"),
            Self::Project => ("quorate", "DescribeProjects"),
            Self::Experiment => ("quorate", "DescribeExperiments"),
            Self::Job => ("ecs", "DescribeTasks"),
            Self::Group => ("autoscaling", "DescribeAutoScalingGroups"),
            Self::Policy => ("iam", "ListPolicies"),
        }
    }
}

/// One entry of the list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    /// What it is about.
    pub kind: SubjectKind,
    /// Set for a service or an instance.
    pub cluster: Option<ClusterName>,
    /// The resource's name or id.
    pub name: String,
    /// What is wrong.
    pub condition: Condition,
}

impl Item {
    fn new(kind: SubjectKind, name: impl Into<String>, condition: Condition) -> Self {
        Self {
            kind,
            cluster: None,
            name: name.into(),
            condition,
        }
    }

    fn in_cluster(self, cluster: &ClusterName) -> Self {
        Self {
            cluster: Some(cluster.clone()),
            ..self
        }
    }

    /// The input with which [`SubjectKind::operation`] would describe the item's resource.
    fn request(&self) -> Value {
        let cluster = self.cluster.as_ref().map(ClusterName::to_string);
        let call = match self.kind {
            SubjectKind::Service => api::ecs::DescribeServices {
                cluster: cluster.unwrap_or_default(),
                services: vec![self.name.clone()],
                ..Default::default()
            }
            .to_call(),
            SubjectKind::Instance => api::ecs::DescribeContainerInstances {
                cluster: cluster.unwrap_or_default(),
                container_instances: vec![self.name.clone()],
                ..Default::default()
            }
            .to_call(),
            SubjectKind::Volume => admin::ListVolumes(admin::VolumeRequest {
                cluster,
                ..Default::default()
            })
            .to_call(),
            SubjectKind::Project => api::project::DescribeProjects(api::project::Query {
                cluster,
                ..Default::default()
            })
            .to_call(),
            SubjectKind::Job => api::ecs::DescribeTasks {
                cluster: cluster.unwrap_or_default(),
                tasks: vec![self.name.clone()],
                ..Default::default()
            }
            .to_call(),
            SubjectKind::Schedule => admin::DescribeSchedules {
                source: Some(self.name.clone()),
                ..Default::default()
            }
            .to_call(),
            SubjectKind::Image => {
                let parsed = quorate_services_images::ecr::names::ImageName::parse(&self.name);
                let name = parsed.map_or(self.name.as_str(), |it| it.repository);
                api::ecr::DescribeRepositories {
                    repository_names: vec![
                        name.split([':', '@']).next().unwrap_or_default().to_owned(),
                    ],
                }
                .to_call()
            }
            _ => return no_input(),
        };
        call.input
    }

    fn render(&self) -> admin::AttentionItem {
        admin::AttentionItem {
            severity: self.condition.severity.as_str().to_owned(),
            kind: self.kind.as_str().to_owned(),
            cluster: self.cluster.as_ref().map(ToString::to_string),
            name: self.name.clone(),
            status: self.condition.status.to_owned(),
            detail: self.condition.detail.clone(),
        }
    }
}

/// Lists all items, without filtering by the caller's permissions.
#[must_use]
pub fn list(cx: &Context<'_>, nodes: &[NodeReport], checked: &rows::Checked) -> Vec<Item> {
    let mut items: Vec<Item> = nodes.iter().flat_map(nodes::items).collect();
    items.extend(nodes::two_voters(nodes));
    items.extend(instances::items(cx));
    items.extend(network::items(cx.state));
    items.extend(services::items(cx));
    items.extend(resources::items(cx));
    items.extend(rows::items(cx, checked));
    items.extend(images::items(cx));
    items.extend(volumes::items(cx));
    items.extend(backups::items(cx));
    items.extend(notifications::items(cx));
    items.extend(experiments::items(cx));
    items.extend(
        jobs::items(cx)
            .into_iter()
            .filter(|it| it.condition.needs_attention),
    );
    items.extend(
        Record::<projects::Project>::list(cx.state, "").filter_map(|it| {
            let item = Item::new(
                SubjectKind::Project,
                it.id(),
                projects::problem(cx, &it.data)?,
            );
            Some(item.in_cluster(&it.data.cluster))
        }),
    );
    items.sort_by_cached_key(|it| {
        (
            std::cmp::Reverse(it.condition.severity),
            it.kind,
            it.cluster.clone(),
            it.condition.status,
        )
    });
    items
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Request {}

/// DescribeAttention: the items about resources that the caller may describe.
///
/// # Errors
/// Fails if the input is not empty.
pub fn describe(cx: &Context<'_>, nodes: &[NodeReport], input: Input) -> Result<Bytes, Exception> {
    let Request {} = input.read()?;
    let mut visible = Vec::new();
    let items = list(cx, nodes, &rows::Checked::default());
    for of_kind in items.chunk_by(|one, other| one.kind == other.kind) {
        let (service, operation) = of_kind[0].kind.operation();
        let allows = access::checker(cx, crate::find(service, operation)?);
        visible.extend(of_kind.iter().filter(|item| allows(&|| item.request())));
    }
    let shown = visible
        .iter()
        .take(ITEMS_MAX)
        .map(|item| item.render())
        .collect();
    let mut hints = Vec::new();
    for (kind, of_kind) in [
        (SubjectKind::Backup, backups::hints(cx)),
        (SubjectKind::Fleet, network::hints(cx.state)),
        (SubjectKind::Group, instances::hints(cx)),
        (SubjectKind::Experiment, experiments::hints(cx)),
    ] {
        let (service, operation) = kind.operation();
        if access::checker(cx, crate::find(service, operation)?)(&no_input) {
            hints.extend(of_kind);
        }
    }
    let (service, operation) = SubjectKind::Job.operation();
    let sees_job = access::checker(cx, crate::find(service, operation)?);
    let mut queues = jobs::items(cx);
    queues.retain(|it| !it.condition.needs_attention && sees_job(&|| it.request()));
    Ok(json_body(&admin::Attention {
        queues: queues.iter().take(ITEMS_MAX).map(Item::render).collect(),
        hints,
        items: shown,
        total: visible.len(),
    }))
}

/// The condition of a certificate that has expired or expires soon. Renewal begins when a third of the lifetime is left, so if
/// only a sixth is left, renewal has failed.
fn expiry((not_before_s, not_after_s): (i64, i64), now_s: i64) -> Option<Condition> {
    const NOTICE_MAX_S: i64 = 21 * 86_400;
    let left_s = not_after_s.saturating_sub(now_s);
    let left = span(left_s.unsigned_abs().saturating_mul(1000));
    if left_s < 0 {
        return Some(Condition::problem(
            "Expired",
            format!("The certificate expired {left} ago."),
        ));
    }
    (left_s < NOTICE_MAX_S.min(not_after_s.saturating_sub(not_before_s) / 6))
        .then(|| Condition::warning("Expiring", format!("The certificate expires in {left}.")))
}

fn no_input() -> Value {
    Value::Object(serde_json::Map::new())
}
