//! An Express service in responses.

use bytes::Bytes;
use quorate_core::state::{Revision, Rollout, Service};
use quorate_services_base::context::{Context, json_body};
use serde_json::{Value, json};

use super::definition;
use super::row::Express;

fn ingress_path(row: &Express) -> Value {
    json!({"accessType": if row.ingress.is_private { "PRIVATE" } else { "PUBLIC" }, "endpoint": row.ingress.url})
}

fn configuration(cx: &Context<'_>, row: &Express, revision: &Revision) -> Option<Value> {
    let (mut shown, settings) = (
        quorate_resources::without_nulls(&definition::shown(
            cx.state.definition(&revision.spec.definition)?,
        )),
        row.settings_of(revision.id),
    );
    shown.as_object_mut()?.append(json!({
    "serviceRevisionArn": cx.arn_scope.service_revision(&revision.service, revision.id), "createdAt": revision.created_at.as_epoch_seconds(),
    "taskDefinitionArn": settings.has_own_definition.then(|| cx.arn_scope.definition(&revision.spec.definition)),
    "networkConfiguration": settings.network, "healthCheckPath": settings.health_check_path, "scalingTarget": row.scaling, "ingressPaths": [ingress_path(row)],
}).as_object_mut()?);
    Some(shown)
}

/// Renders all members of the service. The operation's model selects which members the response keeps.
pub fn service(cx: &Context<'_>, service: &Service, row: &Express, with_tags: bool) -> Bytes {
    let (key, active) = (
        &service.key,
        Vec::from_iter(
            service
                .deployments
                .iter()
                .filter_map(|it| configuration(cx, row, cx.state.revision(it.id)?)),
        ),
    );
    let current = service
        .primary()
        .filter(|it| it.rollout == Rollout::InProgress)
        .map(|it| cx.arn_scope.service_deployment(key, it.id));
    let mut shown = json!({"service": {
        "cluster": cx.arn_scope.cluster(&key.cluster), "serviceName": key.name, "serviceArn": cx.arn_scope.service(key), "infrastructureRoleArn": row.role,
        "status": {"statusCode": service.status.as_str()}, "currentDeployment": current, "activeConfigurations": active, "targetConfiguration": active.first(),
        "tags": with_tags.then_some(&service.tags), "createdAt": service.created_at.as_epoch_seconds(), "updatedAt": row.updated_at,
    }});
    crate::ecs::model::ecs().prune_output(cx.operation, &mut shown);
    json_body(&shown)
}

/// The `ecsManagedResources` of a revision.
pub(crate) fn managed_resources(cx: &Context<'_>, revision: &Revision) -> Option<Value> {
    let row = Express::of(cx.state, cx.state.service(&revision.service)?)?.data;
    let (ingress, scaling, port) = (
        &row.ingress,
        &row.scaling,
        definition::port(cx.state.definition(&revision.spec.definition)?).ok()?,
    );
    let resource = |arn: &str, mut more: Value| {
        (more["arn"], more["status"], more["updatedAt"]) =
            (arn.into(), "ACTIVE".into(), row.updated_at.into());
        more
    };
    let (mut path, check) = (
        ingress_path(&row),
        json!({"healthCheckPath": row.settings_of(revision.id).health_check_path, "healthCheckPort": port, "port": port}),
    );
    path["loadBalancer"] = resource(
        &ingress.balancer,
        json!({"scheme": if ingress.is_private { "internal" } else { "internet-facing" }}),
    );
    (path["listener"], path["rule"]) = (
        resource(&ingress.listener, json!({})),
        resource(&ingress.rule, json!({})),
    );
    path["targetGroups"] = ingress
        .groups
        .iter()
        .map(|it| resource(it, check.clone()))
        .collect();
    if !ingress.certificate.is_empty() {
        path["certificate"] = resource(&ingress.certificate, json!({"domainName": ingress.host}));
    }
    let policy = json!({"policyType": "TargetTrackingScaling", "targetValue": scaling.auto_scaling_target_value, "metric": scaling.metric()});
    let (policies, target) = (
        Vec::from_iter((!row.policy.is_empty()).then(|| resource(&row.policy, policy))),
        resource(
            &row.scalable_target,
            json!({"minCapacity": scaling.min_task_count, "maxCapacity": scaling.max_task_count}),
        ),
    );
    Some(
        json!({"ingressPaths": [path], "autoScaling": {"scalableTarget": target, "applicationAutoScalingPolicies": policies}}),
    )
}
