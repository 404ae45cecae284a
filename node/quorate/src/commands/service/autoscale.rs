//! `quorate service autoscale`: a scalable target with target tracking policies.

use clap::Args;
use quorate_client::Client;
use quorate_presentation::scaling::tracked;
use quorate_responses::{autoscaling, ecs};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::commands::lb::target_groups;
use crate::failure::{Exit, Failure};
use crate::render::{row, short, table, time};
use crate::response::Typed;

const TRACKING: &str = "TargetTrackingScalingPolicyConfiguration";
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

pub(super) async fn run(args: &AutoscaleArgs, client: &Client) -> Result<Value, Failure> {
    let found: ecs::DescribeServicesResponse = client
        .call(
            "DescribeServices",
            json!({"cluster": args.cluster, "services": [args.service]}),
        )
        .await?
        .typed()?;
    let service = found
        .services
        .first()
        .ok_or_else(|| Failure::no_service(&args.service, &args.cluster))?;
    let id = format!(
        "service/{}/{}",
        short(&service.cluster_arn),
        service.service_name
    );
    let call = async |operation: &str, mut body: Value| {
        (body["ServiceNamespace"], body["ScalableDimension"]) =
            ("ecs".into(), "ecs:service:DesiredCount".into());
        client
            .call_service("application-autoscaling", operation, body)
            .await
    };
    let policies = policies(args, service, client).await?;
    if args.off {
        call("DeregisterScalableTarget", json!({"ResourceId": id})).await?;
    } else if args.min.or(args.max).is_some() || !policies.is_empty() {
        call(
            "RegisterScalableTarget",
            json!({"ResourceId": id, "MinCapacity": args.min, "MaxCapacity": args.max}),
        )
        .await?;
    }
    for (name, configuration) in policies {
        call("PutScalingPolicy", json!({"ResourceId": id, "PolicyName": name, "PolicyType": "TargetTrackingScaling", TRACKING: configuration})).await?;
    }
    let mut shown = json!({"desiredCount": service.desired_count});
    for (member, body) in [
        ("ScalableTargets", json!({"ResourceIds": [id]})),
        ("ScalingPolicies", json!({"ResourceId": id})),
        ("ScheduledActions", json!({"ResourceId": id})),
        (
            "ScalingActivities",
            json!({"ResourceId": id, "MaxResults": ACTIVITIES_SHOWN, "IncludeNotScaledActivities": true}),
        ),
    ] {
        shown[member] = call(&format!("Describe{member}"), body).await?[member].take();
    }
    Ok(shown)
}

/// Returns the name and configuration of each policy that the flags request.
async fn policies(
    args: &AutoscaleArgs,
    service: &ecs::Service,
    client: &Client,
) -> Result<Vec<(&'static str, Value)>, Failure> {
    let mut policies = Vec::new();
    for (name, target, kind) in [
        ("cpu", args.cpu, "ECSServiceAverageCPUUtilization"),
        ("memory", args.memory, "ECSServiceAverageMemoryUtilization"),
        ("requests", args.requests, "ALBRequestCountPerTarget"),
    ] {
        let Some(target) = target else { continue };
        let mut metric = json!({"PredefinedMetricType": kind});
        if name == "requests" {
            metric["ResourceLabel"] = resource_label(service, client).await?.into();
        }
        policies.push((name, json!({"TargetValue": target, "PredefinedMetricSpecification": metric, "ScaleInCooldown": args.scale_in_cooldown, "ScaleOutCooldown": 30})));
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
    let found = target_groups(client, json!({"TargetGroupArns": [group]})).await?;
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
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Scaling {
    #[serde(rename = "desiredCount")]
    desired_count: i64,
    scalable_targets: Vec<autoscaling::ScalableTarget>,
    scaling_policies: Vec<autoscaling::ScalingPolicy>,
    scheduled_actions: Vec<autoscaling::ScheduledAction>,
    scaling_activities: Vec<autoscaling::ScalingActivity>,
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
