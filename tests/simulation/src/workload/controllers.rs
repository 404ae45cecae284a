//! Creates the resources for the controller scenarios: an autoscaled service on managed machines, instance rolls, or image repositories.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::sleep;

use super::setup::call;
use crate::api::Api;
use crate::plan::Scenario;
use crate::world::clocks::BEGINNING_MS;

/// The name of the scaling group and of its capacity provider.
pub const GROUP: &str = "lab";
/// The hook that every machine has.
pub const HOOK: &str = "patch";
/// The cooldown of both scaling policies.
pub const COOLDOWN_S: u64 = 70;
/// The metric is above the alarms' threshold until this Unix time, and below it afterwards.
pub const BUSY_UNTIL_S: i64 = BEGINNING_MS / 1000 + 200;
/// The image repositories. The first has a lifecycle policy that keeps one image, and a service uses its tag `used`.
pub const REPOSITORIES: [&str; 3] = ["expiring", "one", "two"];
const ROLL_AT_ONCE: u64 = 2;

/// The metric's value at a time.
#[must_use]
pub fn load(time_s: i64) -> f64 {
    if time_s < BUSY_UNTIL_S { 90.0 } else { 10.0 }
}

/// Creates what the controllers act on.
///
/// # Errors
/// Describes the call that failed.
pub async fn create_scenario(api: &dyn Api, scenario: Scenario) -> Result<(), String> {
    if matches!(scenario, Scenario::Projects | Scenario::Stateful) {
        return Ok(());
    }
    if scenario.has_moves() {
        return super::create_application(api, 0).await;
    }

    if scenario == Scenario::Images {
        return create_repositories(api).await;
    }
    // A daemon ignores SIGTERM, so even an idle machine has a task that takes seconds to leave.
    let daemon = json!({"serviceName": "daemon", "schedulingStrategy": "DAEMON"});
    create_service(
        api,
        daemon,
        json!({"image": "deaf", "memory": 8, "stopTimeout": 3}),
    )
    .await?;
    if scenario == Scenario::Rolls {
        return create_service(
            api,
            json!({"serviceName": "web", "desiredCount": 4}),
            json!({"image": "run", "memory": 8}),
        )
        .await;
    }
    create_scaled_service(api).await?;
    call(
        api,
        "quorate",
        "ConfigureLoadBalancing",
        json!({"acmeDirectory": "https://acme.example/directory"}),
    )
    .await?;
    call(
        api,
        "acm",
        "RequestCertificate",
        json!({"DomainName": "web.example.com"}),
    )
    .await
    .map(drop)
}

/// Creates the repositories, a lifecycle policy, and a service that uses one of the images.
async fn create_repositories(api: &dyn Api) -> Result<(), String> {
    for name in REPOSITORIES {
        call(
            api,
            "ecr",
            "CreateRepository",
            json!({"repositoryName": name}),
        )
        .await?;
    }
    let rule = json!({"rulePriority": 1, "selection": {"tagStatus": "any", "countType": "imageCountMoreThan", "countNumber": 1}, "action": {"type": "expire"}});
    call(api, "ecr", "PutLifecyclePolicy", json!({"repositoryName": REPOSITORIES[0], "lifecyclePolicyText": json!({"rules": [rule]}).to_string()})).await?;
    let image = format!(
        "000000000000.dkr.ecr.us-east-1.amazonaws.com/{}:used",
        REPOSITORIES[0]
    );
    create_service(
        api,
        json!({"serviceName": "web", "desiredCount": 0}),
        json!({"image": image, "memory": 8}),
    )
    .await
}

/// Creates a service with scaling policies, on a capacity provider with managed scaling.
async fn create_scaled_service(api: &dyn Api) -> Result<(), String> {
    let scaling = json!({"autoScalingGroupArn": GROUP, "managedScaling": {"status": "ENABLED", "instanceWarmupPeriod": 1}});
    call(
        api,
        "ecs",
        "CreateCapacityProvider",
        json!({"name": GROUP, "autoScalingGroupProvider": scaling}),
    )
    .await?;
    call(api, "ecs", "PutClusterCapacityProviders", json!({"cluster": "default", "capacityProviders": [GROUP], "defaultCapacityProviderStrategy": []})).await?;
    // Each task needs a machine of its own.
    let web = json!({"serviceName": "web", "desiredCount": 1, "capacityProviderStrategy": [{"capacityProvider": GROUP, "weight": 1}]});
    create_service(api, web, json!({"image": "run", "memory": 5000})).await?;
    call(
        api,
        "application-autoscaling",
        "RegisterScalableTarget",
        of_target(json!({"MinCapacity": 1, "MaxCapacity": 6})),
    )
    .await?;
    create_policy(
        api,
        "high",
        "GreaterThanThreshold",
        json!({"MetricIntervalLowerBound": 0, "ScalingAdjustment": 1}),
    )
    .await?;
    create_policy(
        api,
        "low",
        "LessThanThreshold",
        json!({"MetricIntervalUpperBound": 0, "ScalingAdjustment": -1}),
    )
    .await?;
    Ok(())
}

async fn create_service(
    api: &dyn Api,
    mut service: Value,
    mut container: Value,
) -> Result<(), String> {
    let name = service["serviceName"].clone();
    (
        container["name"],
        service["taskDefinition"],
        service["clientToken"],
    ) = (name.clone(), name.clone(), name.clone());
    call(
        api,
        "ecs",
        "RegisterTaskDefinition",
        json!({"family": name, "containerDefinitions": [container]}),
    )
    .await?;
    call(api, "ecs", "CreateService", service).await.map(drop)
}

fn of_target(mut request: Value) -> Value {
    (
        request["ServiceNamespace"],
        request["ResourceId"],
        request["ScalableDimension"],
    ) = (
        "ecs".into(),
        "service/default/web".into(),
        "ecs:service:DesiredCount".into(),
    );
    request
}

/// Creates a step scaling policy, and an alarm of the same name that triggers it.
async fn create_policy(
    api: &dyn Api,
    name: &str,
    comparison: &str,
    step: Value,
) -> Result<(), String> {
    let steps = json!({"AdjustmentType": "ChangeInCapacity", "Cooldown": COOLDOWN_S, "StepAdjustments": [step]});
    let policy = call(
        api,
        "application-autoscaling",
        "PutScalingPolicy",
        of_target(json!({"PolicyName": name, "StepScalingPolicyConfiguration": steps})),
    )
    .await?;
    let alarm = json!({
        "AlarmName": name, "Namespace": "shop", "MetricName": "Load", "Statistic": "Average", "Period": 10, "EvaluationPeriods": 1, "Threshold": 50,
        "ComparisonOperator": comparison, "TreatMissingData": "ignore", "AlarmActions": [policy["PolicyARN"]],
    });
    call(api, "cloudwatch", "PutMetricAlarm", alarm)
        .await
        .map(drop)
}

/// Starts a roll whenever none is in progress, until the future is dropped. Rejected calls are ignored.
pub async fn start_rolls(api: &dyn Api) {
    loop {
        sleep(Duration::from_secs(5)).await;
        let _ = call(
            api,
            "quorate",
            "StartInstanceRoll",
            json!({"hook": HOOK, "atOnce": ROLL_AT_ONCE}),
        )
        .await;
    }
}
