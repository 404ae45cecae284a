//! `quorate service autoscale`: a scalable target with target tracking policies.

use clap::Args;
use quorate_client::Client;
use serde_json::{Value, json};

use crate::failure::{Exit, Failure};
use crate::render::{list, short, table, text, time};

const TRACKING: &str = "TargetTrackingScalingPolicyConfiguration";
const ACTIVITIES_SHOWN: u32 = 10;

#[derive(Args, Debug)]
pub(crate) struct AutoscaleArgs {
    /// Name or ARN. Without other flags, its scaling is shown
    service: String,
    /// Name or ARN of the cluster
    #[arg(long, default_value = "default")]
    cluster: String,
    /// Fewest tasks
    #[arg(long)]
    min: Option<u32>,
    /// Most tasks
    #[arg(long)]
    max: Option<u32>,
    /// Keep the average CPU use near this percentage of what a task reserves
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u32).range(1..))]
    cpu: Option<u32>,
    /// The same for memory
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u32).range(1..))]
    memory: Option<u32>,
    /// Keep each task near this many requests a minute from the service's load balancer
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    requests: Option<u32>,
    /// For those policies: how long the load must stay low before tasks are removed [default: 300]
    #[arg(long, value_name = "SECONDS")]
    scale_in_cooldown: Option<u32>,
    /// Remove the target, its policies and its scheduled actions. The desired count stays
    #[arg(long, conflicts_with_all = ["min", "max", "cpu", "memory", "requests", "scale_in_cooldown"])]
    off: bool,
}

pub(super) async fn run(args: &AutoscaleArgs, client: &Client) -> Result<Value, Failure> {
    let found = client
        .call(
            "DescribeServices",
            json!({"cluster": args.cluster, "services": [args.service]}),
        )
        .await?;
    let service = found.pointer("/services/0").ok_or_else(|| {
        Failure::new(
            Exit::NotFound,
            format!("there is no service {}", args.service),
        )
    })?;
    let id = format!(
        "service/{}/{}",
        short(&text(service, "/clusterArn")),
        text(service, "/serviceName")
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
    let mut shown = json!({"desiredCount": service["desiredCount"]});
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

/// Those that the flags ask for, by name.
async fn policies(
    args: &AutoscaleArgs,
    service: &Value,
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

async fn resource_label(service: &Value, client: &Client) -> Result<String, Failure> {
    let missing = || {
        Failure::new(
            Exit::Failed,
            "--requests needs a service behind a load balancer",
        )
        .next("quorate service expose")
    };
    let group = service["loadBalancers"][0]["targetGroupArn"]
        .as_str()
        .ok_or_else(missing)?;
    let found = client
        .call_service(
            "elasticloadbalancing",
            "DescribeTargetGroups",
            json!({"TargetGroupArns": [group]}),
        )
        .await?;
    let balancer = text(&found, "/TargetGroups/0/LoadBalancerArns/0");
    let (_, balancer) = balancer.split_once(":loadbalancer/").ok_or_else(missing)?;
    Ok(format!(
        "{balancer}/{}",
        group.rsplit(':').next().unwrap_or_default()
    ))
}

pub(super) fn report(shown: &Value) -> String {
    let Some(target) = shown.pointer("/ScalableTargets/0") else {
        return "autoscaling is off; --min, --max and --cpu turn it on\n".to_owned();
    };
    let policies = list(shown, "/ScalingPolicies").iter().map(|one| {
        let tracked = &one[TRACKING];
        let metric = text(
            tracked,
            "/PredefinedMetricSpecification/PredefinedMetricType",
        ) + &text(tracked, "/CustomizedMetricSpecification/MetricName");
        let what = if tracked.is_null() {
            format!("steps by the alarm {}", text(one, "/Alarms/0/AlarmName"))
        } else {
            format!("{metric} near {}", text(tracked, "/TargetValue"))
        };
        vec![text(one, "/PolicyName"), what]
    });
    let actions = list(shown, "/ScheduledActions").iter().map(|one| {
        vec![
            text(one, "/ScheduledActionName"),
            format!(
                "{} at {} {}",
                one["ScalableTargetAction"],
                text(one, "/Schedule"),
                text(one, "/Timezone")
            ),
        ]
    });
    let activities = list(shown, "/ScalingActivities").iter().map(|one| {
        vec![
            time(&one["StartTime"]),
            text(one, "/StatusCode"),
            text(one, "/Description"),
            text(one, "/Cause"),
        ]
    });
    format!(
        "{} tasks, between {} and {}\n\n{}\n{}",
        shown["desiredCount"],
        target["MinCapacity"],
        target["MaxCapacity"],
        table(&["POLICY", "RULE"], policies.chain(actions)),
        table(&["TIME", "STATUS", "ACTIVITY", "CAUSE"], activities)
    )
}
