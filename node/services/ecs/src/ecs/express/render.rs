//! An Express service in responses.

use bytes::Bytes;
use quorate_core::documents::Tags;
use quorate_core::state::{Revision, Rollout, Service};
use quorate_resources::without_nulls;
use quorate_services_base::context::{Context, json_body};
use serde::Serialize;
use serde_json::Value;

use super::definition::{self, Members};
use super::row::{Express, Network, Scaling};

#[derive(Serialize)]
struct Response<'a> {
    service: ShownService<'a>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ShownService<'a> {
    cluster: String,
    service_name: &'a str,
    service_arn: String,
    infrastructure_role_arn: &'a str,
    status: ShownStatus,
    current_deployment: Option<String>,
    active_configurations: &'a [Configuration<'a>],
    target_configuration: Option<&'a Configuration<'a>>,
    tags: Option<&'a Tags>,
    created_at: f64,
    updated_at: f64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ShownStatus {
    status_code: &'static str,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Configuration<'a> {
    #[serde(flatten)]
    of_definition: Members,
    service_revision_arn: String,
    created_at: f64,
    task_definition_arn: Option<String>,
    network_configuration: &'a Network,
    health_check_path: &'a str,
    scaling_target: &'a Scaling,
    ingress_paths: [IngressPath<'a>; 1],
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct IngressPath<'a> {
    access_type: &'static str,
    endpoint: &'a str,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ManagedResources<'a> {
    ingress_paths: [ManagedPath<'a>; 1],
    auto_scaling: ManagedScaling<'a>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ManagedPath<'a> {
    #[serde(flatten)]
    path: IngressPath<'a>,
    load_balancer: Managed<'a>,
    listener: Managed<'a>,
    rule: Managed<'a>,
    target_groups: Vec<Managed<'a>>,
    certificate: Option<Managed<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ManagedScaling<'a> {
    scalable_target: Managed<'a>,
    application_auto_scaling_policies: Vec<Managed<'a>>,
}

/// A resource that Express Mode has created.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Managed<'a> {
    arn: &'a str,
    status: &'static str,
    updated_at: f64,
    #[serde(flatten)]
    details: Details<'a>,
}

#[derive(Clone, Copy, Serialize)]
#[serde(untagged, rename_all_fields = "camelCase")]
enum Details<'a> {
    None {},
    Balancer {
        scheme: &'static str,
    },
    TargetGroup {
        health_check_path: &'a str,
        health_check_port: u16,
        port: u16,
    },
    Certificate {
        domain_name: &'a str,
    },
    ScalableTarget {
        min_capacity: u64,
        max_capacity: u64,
    },
    Policy {
        policy_type: &'static str,
        target_value: u64,
        metric: &'static str,
    },
}

fn ingress_path(row: &Express) -> IngressPath<'_> {
    IngressPath {
        access_type: if row.ingress.is_private {
            "PRIVATE"
        } else {
            "PUBLIC"
        },
        endpoint: &row.ingress.url,
    }
}

fn configuration<'a>(
    cx: &Context<'_>,
    row: &'a Express,
    revision: &Revision,
) -> Option<Configuration<'a>> {
    let settings = row.settings_of(revision.id);
    let definition_arn = cx.arn_scope.definition(&revision.spec.definition);
    Some(Configuration {
        of_definition: definition::shown(cx.state.definition(&revision.spec.definition)?),
        service_revision_arn: cx
            .arn_scope
            .service_revision(&revision.service, revision.id),
        created_at: revision.created_at.as_epoch_seconds(),
        task_definition_arn: settings.has_own_definition.then_some(definition_arn),
        network_configuration: &settings.network,
        health_check_path: &settings.health_check_path,
        scaling_target: &row.scaling,
        ingress_paths: [ingress_path(row)],
    })
}

/// Renders all members of the service. The operation's model selects which members the response keeps.
pub fn service(cx: &Context<'_>, service: &Service, row: &Express, with_tags: bool) -> Bytes {
    let key = &service.key;
    let revisions = service
        .deployments
        .iter()
        .filter_map(|deployment| cx.state.revision(deployment.id));
    let active = Vec::from_iter(revisions.filter_map(|revision| configuration(cx, row, revision)));
    let current = service
        .primary()
        .filter(|deployment| deployment.rollout == Rollout::InProgress);
    let service = ShownService {
        cluster: cx.arn_scope.cluster(&key.cluster),
        service_name: key.name.as_str(),
        service_arn: cx.arn_scope.service(key),
        infrastructure_role_arn: &row.role,
        status: ShownStatus {
            status_code: service.status.as_str(),
        },
        current_deployment: current
            .map(|deployment| cx.arn_scope.service_deployment(key, deployment.id)),
        active_configurations: &active,
        target_configuration: active.first(),
        tags: with_tags.then_some(&service.tags),
        created_at: service.created_at.as_epoch_seconds(),
        updated_at: row.updated_at,
    };
    let mut shown = without_nulls(&Response { service });
    crate::ecs::model::ecs().prune_output(cx.operation, &mut shown);
    json_body(&shown)
}

/// The `ecsManagedResources` of a revision.
pub(crate) fn managed_resources(cx: &Context<'_>, revision: &Revision) -> Option<Value> {
    let row = Express::of(cx.state, cx.state.service(&revision.service)?)?.data;
    let Express {
        ingress, scaling, ..
    } = &row;
    let port = definition::port(cx.state.definition(&revision.spec.definition)?).ok()?;
    let managed = |arn, details| Managed {
        arn,
        status: "ACTIVE",
        updated_at: row.updated_at,
        details,
    };
    let scheme = if ingress.is_private {
        "internal"
    } else {
        "internet-facing"
    };
    let group = Details::TargetGroup {
        health_check_path: &row.settings_of(revision.id).health_check_path,
        health_check_port: port,
        port,
    };
    let certificate = Details::Certificate {
        domain_name: &ingress.host,
    };
    let path = ManagedPath {
        path: ingress_path(&row),
        load_balancer: managed(&ingress.balancer, Details::Balancer { scheme }),
        listener: managed(&ingress.listener, Details::None {}),
        rule: managed(&ingress.rule, Details::None {}),
        target_groups: ingress
            .groups
            .iter()
            .map(|arn| managed(arn, group))
            .collect(),
        certificate: (!ingress.certificate.is_empty())
            .then(|| managed(&ingress.certificate, certificate)),
    };
    let target = Details::ScalableTarget {
        min_capacity: scaling.min_task_count,
        max_capacity: scaling.max_task_count,
    };
    let policy = Details::Policy {
        policy_type: "TargetTrackingScaling",
        target_value: scaling.auto_scaling_target_value,
        metric: scaling.metric(),
    };
    let policy = (!row.policy.is_empty()).then(|| managed(&row.policy, policy));
    let auto_scaling = ManagedScaling {
        scalable_target: managed(&row.scalable_target, target),
        application_auto_scaling_policies: Vec::from_iter(policy),
    };
    Some(without_nulls(&ManagedResources {
        ingress_paths: [path],
        auto_scaling,
    }))
}
