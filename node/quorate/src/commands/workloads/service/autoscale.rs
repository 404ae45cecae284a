//! `quorate service autoscale`: a scalable target with target tracking policies.

use clap::Args;
use quorate_client::Client;
use quorate_operations::{WithJson, elbv2};
use quorate_operations::{autoscaling, ecs};
use quorate_presentation::scaling::tracked;
use serde::Deserialize;

use crate::failure::{Exit, Failure};
use crate::render::{row, short, table, time};
use crate::response::Requests;

const NAMESPACE: &str = "ecs";
const DIMENSION: &str = "ecs:service:DesiredCount";
const ACTIVITIES_SHOWN: u32 = 10;

#[derive(Args, Debug)]
pub(crate) struct AutoscaleArgs {
    /// Name or ARN of the service. Without other flags, the command shows the service's current scaling
    service: String,
    /// Name or ARN of the cluster
    #[arg(long, default_value = "default")]
    cluster: String,
    /// Minimum number of tasks
    #[arg(long)]
    min: Option<u32>,
    /// Maximum number of tasks
    #[arg(long)]
    max: Option<u32>,
    /// Keep the average CPU use near this percentage of what a task reserves
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u32).range(1..))]
    cpu: Option<u32>,
    /// Keep the average memory use near this percentage of what a task reserves
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u32).range(1..))]
    memory: Option<u32>,
    /// Keep each task near this many requests a minute from the service's load balancer
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    requests: Option<u32>,
    /// How long the count must be unchanged before tasks are removed. The load must also have been low for 15 minutes. Requires --cpu, --memory or --requests [default: 300]
    #[arg(long, value_name = "SECONDS")]
    scale_in_cooldown: Option<u32>,
    /// Turn autoscaling off, and remove its policies and scheduled actions. The desired count is kept
    #[arg(long, conflicts_with_all = ["min", "max", "cpu", "memory", "requests", "scale_in_cooldown"])]
    off: bool,
}

pub(super) async fn run(args: &AutoscaleArgs, client: &Client) -> Result<Scaling, Failure> {
    let found = client
        .request(&ecs::DescribeServices::one(&args.cluster, &args.service))
        .await?;
    let service = found
        .services
        .first()
        .ok_or_else(|| Failure::no_service(&args.service, &args.cluster))?;
    let id = format!(
        "service/{}/{}",
        short(&service.cluster_arn),
        service.service_name
    );

    let policies = policies(args, service, client).await?;
    if args.off {
        client
            .request(&autoscaling::DeregisterScalableTarget {
                service_namespace: NAMESPACE.to_owned(),
                scalable_dimension: DIMENSION.to_owned(),
                resource_id: id.clone(),
            })
            .await?;
    } else if args.min.or(args.max).is_some() || !policies.is_empty() {
        client
            .request(&autoscaling::RegisterScalableTarget {
                service_namespace: NAMESPACE.to_owned(),
                scalable_dimension: DIMENSION.to_owned(),
                resource_id: id.clone(),
                min_capacity: args.min.map(u64::from),
                max_capacity: args.max.map(u64::from),
            })
            .await?;
    }
    for (name, configuration) in policies {
        client
            .request(&autoscaling::PutScalingPolicy {
                service_namespace: NAMESPACE.to_owned(),
                scalable_dimension: DIMENSION.to_owned(),
                resource_id: id.clone(),
                policy_name: name.to_owned(),
                policy_type: "TargetTrackingScaling".into(),
                target_tracking_scaling_policy_configuration: Some(configuration.clone()),
            })
            .await?;
    }
    describe(client, &id, service.desired_count).await
}

async fn describe(client: &Client, id: &str, desired_count: i64) -> Result<Scaling, Failure> {
    let targets = autoscaling::DescribeScalableTargets {
        service_namespace: NAMESPACE.to_owned(),
        scalable_dimension: DIMENSION.to_owned(),
        resource_ids: vec![id.to_owned()],
    };
    let policies = autoscaling::DescribeScalingPolicies {
        service_namespace: NAMESPACE.to_owned(),
        scalable_dimension: DIMENSION.to_owned(),
        resource_id: id.to_owned(),
        ..Default::default()
    };
    let actions = autoscaling::DescribeScheduledActions {
        service_namespace: NAMESPACE.to_owned(),
        scalable_dimension: DIMENSION.to_owned(),
        resource_id: id.to_owned(),
        ..Default::default()
    };
    let activities = autoscaling::DescribeScalingActivities {
        service_namespace: NAMESPACE.to_owned(),
        scalable_dimension: DIMENSION.to_owned(),
        resource_id: id.to_owned(),
        max_results: Some(ACTIVITIES_SHOWN.into()),
        include_not_scaled_activities: true,
        ..Default::default()
    };
    Ok(Scaling {
        desired_count,
        scalable_targets: client.request(&targets).await?.scalable_targets,
        scaling_policies: client.request(&policies).await?.scaling_policies,
        scheduled_actions: client.request(&actions).await?.scheduled_actions,
        scaling_activities: client.request(&activities).await?.scaling_activities,
    })
}

/// Returns the name and configuration of each policy that the flags request.
async fn policies(
    args: &AutoscaleArgs,
    service: &ecs::Service,
    client: &Client,
) -> Result<
    Vec<(
        &'static str,
        autoscaling::TargetTrackingScalingPolicyConfiguration,
    )>,
    Failure,
> {
    let mut policies = Vec::new();
    for (name, target, kind) in [
        ("cpu", args.cpu, "ECSServiceAverageCPUUtilization"),
        ("memory", args.memory, "ECSServiceAverageMemoryUtilization"),
        ("requests", args.requests, "ALBRequestCountPerTarget"),
    ] {
        let Some(target) = target else { continue };
        let mut metric = autoscaling::PredefinedMetricSpecification {
            predefined_metric_type: kind.to_owned(),
            ..Default::default()
        };
        if name == "requests" {
            metric.resource_label = resource_label(service, client).await?;
        }
        policies.push((
            name,
            autoscaling::TargetTrackingScalingPolicyConfiguration {
                target_value: target.into(),
                predefined_metric_specification: metric.clone(),
                scale_in_cooldown: args.scale_in_cooldown.map(i64::from),
                scale_out_cooldown: Some(30),
                ..Default::default()
            },
        ));
    }
    if policies.is_empty() && args.scale_in_cooldown.is_some() {
        return Err(Failure::new(
            Exit::Failed,
            "--scale-in-cooldown needs --cpu, --memory or --requests",
        ));
    }
    Ok(policies)
}

async fn resource_label(service: &ecs::Service, client: &Client) -> Result<String, Failure> {
    let missing = || {
        Failure::new(
            Exit::Failed,
            "--requests needs a service behind a load balancer",
        )
        .next("quorate service expose")
    };
    let group = service
        .load_balancers
        .first()
        .map(|one| &one.target_group_arn)
        .filter(|arn| !arn.is_empty())
        .ok_or_else(missing)?;
    let found = client
        .all_pages(elbv2::DescribeTargetGroups {
            target_group_arns: vec![group.clone()],
            ..Default::default()
        })
        .await?;
    let mut balancers = found.iter().flat_map(|one| &one.load_balancer_arns);
    let (_, balancer) = balancers
        .find_map(|arn| arn.split_once(":loadbalancer/"))
        .ok_or_else(missing)?;
    Ok(format!(
        "{balancer}/{}",
        group.rsplit(':').next().unwrap_or_default()
    ))
}

/// What [`run`] returns.
#[derive(Default, Deserialize, serde::Serialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Scaling {
    #[serde(rename = "desiredCount")]
    desired_count: i64,
    scalable_targets: Vec<WithJson<autoscaling::ScalableTarget>>,
    scaling_policies: Vec<WithJson<autoscaling::ScalingPolicy>>,
    scheduled_actions: Vec<WithJson<autoscaling::ScheduledAction>>,
    scaling_activities: Vec<WithJson<autoscaling::ScalingActivity>>,
}

pub(super) fn report(shown: &Scaling) -> String {
    let Some(target) = shown.scalable_targets.first() else {
        return "autoscaling is off; --min, --max and --cpu turn it on\n".to_owned();
    };
    let policies = shown.scaling_policies.iter().map(|one| {
        let what = match tracked(one) {
            Some((metric, target)) => format!("{metric} near {target}"),
            None => format!(
                "steps by the alarm {}",
                one.alarms.first().map_or("", |it| &it.alarm_name)
            ),
        };
        row![one.policy_name, what]
    });
    let actions = shown.scheduled_actions.iter().map(|one| {
        row![
            one.scheduled_action_name,
            format!(
                "{} at {} {}",
                one.scalable_target_action.json, one.schedule, one.timezone
            ),
        ]
    });
    let activities = shown.scaling_activities.iter().map(|one| {
        row![
            time(one.start_time),
            one.status_code,
            one.description,
            one.cause,
        ]
    });
    let plural = if shown.desired_count == 1 { "" } else { "s" };
    format!(
        "{} task{plural}, between {} and {}\n\n{}\n{}",
        shown.desired_count,
        target.min_capacity,
        target.max_capacity,
        table(&["POLICY", "RULE"], policies.chain(actions)),
        table(&["TIME", "STATUS", "ACTIVITY", "CAUSE"], activities)
    )
}
