//! Application Auto Scaling, with the leader's evaluations applied in process.

use quorate_proto::monitoring::SeriesQuery;
use quorate_proto::monitoring::node_request::Kind as Ask;

use super::*;
use super::{items, text};
use quorate_services::monitoring::Monitoring as _;

fn call(api: &mut TestApi, operation: &str, mut input: Value) -> Result<Value, Exception> {
    for (member, value) in [
        ("ServiceNamespace", "ecs"),
        ("ResourceId", "service/default/web"),
        ("ScalableDimension", "ecs:service:DesiredCount"),
    ] {
        input[member] = input[member].as_str().unwrap_or(value).into();
    }
    api.call_service("application-autoscaling", operation, input)
}

/// Sets up a service with one task, and a scalable target of two to six tasks.
fn scalable() -> TestApi {
    let mut api = TestApi::today();
    api.ok(
        "CreateService",
        json!({"serviceName": "web", "taskDefinition": "web", "desiredCount": 1}),
    );
    call(
        &mut api,
        "RegisterScalableTarget",
        json!({"MinCapacity": 2, "MaxCapacity": 6, "Tags": {"a": "b"}}),
    )
    .unwrap();
    assert_eq!(live(&mut api, 120, None), "2");
    api
}

/// Runs the service and autoscaling for `seconds`. The custom metric is `load` divided by the number of tasks. Returns the
/// desired counts that were set.
fn live(api: &mut TestApi, seconds: u64, load: Option<f64>) -> String {
    let (end, mut counts) = (api.now().plus_ms(seconds * 1000), Vec::new());
    let desired = |api: &TestApi| api.state.services().next().unwrap().spec.desired_count;
    while api.now() < end {
        let before = desired(api);
        api.skip_ms(5_000);
        api.wait(0);
        api.settle_tasks();
        if let Some(load) = load {
            api.call_service("cloudwatch", "PutMetricData", json!({"Namespace": "shop", "MetricData": [{"MetricName": "Backlog", "Value": load / before as f64}]})).unwrap();
        }
        let evaluation =
            quorate_controllers::autoscaling::Evaluation::of(&api.state, api.now(), api.now())
                .unwrap();
        let replies = at_once(api.ask_all(Ask::Series(SeriesQuery {
            ranges: evaluation.ranges(),
            ..SeriesQuery::default()
        })))
        .replies;
        for command in evaluation.decide(&api.state, replies) {
            api.apply(command.clone()).unwrap();
            assert!(
                api.apply(command).is_err(),
                "a second leader cannot repeat it"
            );
        }
        counts.extend((desired(api) != before).then(|| desired(api).to_string()));
    }
    counts.join(" ")
}

fn newest_cause(api: &mut TestApi) -> String {
    text(&call(api, "DescribeScalingActivities", json!({})).unwrap()["ScalingActivities"][0]["Cause"]).to_owned()
}

#[test]
fn a_custom_metric_is_tracked_and_its_absence_does_not_scale_in() {
    let mut api = scalable();
    let configuration = json!({"TargetValue": 100, "ScaleInCooldown": 120, "CustomizedMetricSpecification": {"Namespace": "shop", "MetricName": "Backlog", "Statistic": "Average"}});
    call(&mut api, "PutScalingPolicy", json!({"PolicyName": "backlog", "PolicyType": "TargetTrackingScaling", "TargetTrackingScalingPolicyConfiguration": configuration})).unwrap();
    assert_eq!(live(&mut api, 900, Some(450.0)), "5");
    assert_eq!(
        newest_cause(&mut api),
        "policy backlog: Backlog averaged 225.0 over 60 s at a task count of 2, and its target is 100"
    );
    assert_eq!(live(&mut api, 900, None), "");
    call(
        &mut api,
        "RegisterScalableTarget",
        json!({"SuspendedState": {"DynamicScalingInSuspended": true}}),
    )
    .unwrap();
    assert_eq!(live(&mut api, 600, Some(50.0)), "");
    call(
        &mut api,
        "RegisterScalableTarget",
        json!({"SuspendedState": {"DynamicScalingInSuspended": false}}),
    )
    .unwrap();
    assert_eq!(live(&mut api, 600, Some(50.0)), "2");
    let activities = call(&mut api, "DescribeScalingActivities", json!({})).unwrap();
    assert!(
        items(&activities["ScalingActivities"])
            .iter()
            .map(|one| text(&one["StatusCode"]))
            .eq(["Successful"; 3]),
        "{activities}"
    );
    assert_eq!(
        api.ok("DescribeServices", json!({"services": ["web"]}))["services"][0]["desiredCount"],
        2
    );
}

#[test]
fn an_alarm_takes_the_step_that_its_metric_is_in() {
    let mut api = scalable();
    let steps = json!([{"MetricIntervalLowerBound": 0, "MetricIntervalUpperBound": 50, "ScalingAdjustment": 1}, {"MetricIntervalLowerBound": 50, "ScalingAdjustment": 3}]);
    let policy = json!({"PolicyName": "up", "StepScalingPolicyConfiguration": {"AdjustmentType": "ChangeInCapacity", "StepAdjustments": steps, "Cooldown": 200}});
    let arn = call(&mut api, "PutScalingPolicy", policy).unwrap()["PolicyARN"].take();
    let alarm = json!({"AlarmName": "high", "Namespace": "shop", "MetricName": "Backlog", "Statistic": "Average", "Period": 60, "EvaluationPeriods": 1, "Threshold": 100, "ComparisonOperator": "GreaterThanThreshold", "AlarmActions": [arn]});
    api.call_service("cloudwatch", "PutMetricAlarm", alarm)
        .unwrap();
    assert_eq!(live(&mut api, 100, Some(400.0)), "");
    api.call_service(
        "cloudwatch",
        "SetAlarmState",
        json!({"AlarmName": "high", "StateValue": "ALARM", "StateReason": "test"}),
    )
    .unwrap();
    assert_eq!(live(&mut api, 150, Some(400.0)), "5");
    assert_eq!(
        newest_cause(&mut api),
        "monitor alarm high in state ALARM triggered policy up: Backlog is 200.0, and the threshold is 100"
    );
    assert_eq!(live(&mut api, 600, Some(600.0)), "6");
    let all = call(
        &mut api,
        "DescribeScalingActivities",
        json!({"IncludeNotScaledActivities": true}),
    )
    .unwrap();
    assert_eq!(
        (
            &all["ScalingActivities"][0]["NotScaledReasons"][0]["Code"],
            items(&all["ScalingActivities"]).len()
        ),
        (&json!("AlreadyAtMaxCapacity"), 4)
    );
    assert_eq!(
        call(&mut api, "DescribeScalingPolicies", json!({})).unwrap()["ScalingPolicies"][0]["Alarms"]
            [0]["AlarmName"],
        "high"
    );
}

#[test]
fn a_scheduled_action_moves_the_bounds_and_a_target_ends_with_its_service() {
    let mut api = scalable();
    let action = json!({"ScheduledActionName": "hourly", "Schedule": "cron(0 * * * ? *)", "Timezone": "Europe/Berlin", "ScalableTargetAction": {"MinCapacity": 3}});
    call(&mut api, "PutScheduledAction", action).unwrap();
    call(
        &mut api,
        "PutScheduledAction",
        json!({"ScheduledActionName": "hourly", "ScalableTargetAction": {"MinCapacity": 7}}),
    )
    .unwrap();
    assert_eq!(
        call(&mut api, "DescribeScheduledActions", json!({})).unwrap()["ScheduledActions"][0]["Timezone"],
        "Europe/Berlin"
    );
    assert_eq!(live(&mut api, 3600, None), "7");
    assert_eq!(
        newest_cause(&mut api),
        "scheduled action hourly set the minimum capacity to 7 and the maximum to 7"
    );
    let arn = call(&mut api, "DescribeScalableTargets", json!({})).unwrap()["ScalableTargets"][0]["ScalableTargetARN"].take();
    assert_eq!(
        call(&mut api, "ListTagsForResource", json!({"ResourceARN": arn})).unwrap()["Tags"],
        json!({"a": "b"})
    );
    api.ok(
        "UpdateService",
        json!({"service": "web", "desiredCount": 0}),
    );
    assert_eq!(live(&mut api, 60, None), "");
    api.ok("DeleteService", json!({"service": "web"}));
    live(&mut api, 1, None);
    assert_eq!(api.state.table().rows().len(), 0);
}

#[test]
fn invalid_scaling_is_refused_in_the_words_of_aws() {
    let (mut api, steps) = (
        scalable(),
        |steps: Value| json!({"PolicyName": "p", "StepScalingPolicyConfiguration": {"AdjustmentType": "ChangeInCapacity", "StepAdjustments": steps}}),
    );
    let tracking = |metric: &str| json!({"PolicyName": "p", "PolicyType": "TargetTrackingScaling", "TargetTrackingScalingPolicyConfiguration": {"TargetValue": 1, "PredefinedMetricSpecification": {"PredefinedMetricType": metric}}});
    for (operation, input, expected) in [
        (
            "RegisterScalableTarget",
            json!({"MinCapacity": 7}),
            "ValidationException: Maximum capacity cannot be less than minimum capacity",
        ),
        (
            "RegisterScalableTarget",
            json!({"MinCapacity": -1}),
            "between 0 and",
        ),
        (
            "RegisterScalableTarget",
            json!({"ResourceId": "service/default/other"}),
            "ECS service doesn't exist",
        ),
        (
            "RegisterScalableTarget",
            json!({"ServiceNamespace": "dynamodb"}),
            "Unsupported service namespace",
        ),
        (
            "DeleteScalingPolicy",
            json!({"PolicyName": "p"}),
            "ObjectNotFoundException",
        ),
        (
            "PutScalingPolicy",
            tracking("ALBRequestCountPerTarget"),
            "ResourceLabel",
        ),
        (
            "PutScalingPolicy",
            tracking("RDSReaderAverageCPUUtilization"),
            "needs one metric",
        ),
        (
            "PutScalingPolicy",
            json!({"PolicyName": "p", "PolicyType": "PredictiveScaling"}),
            "Predictive",
        ),
        (
            "PutScalingPolicy",
            steps(
                json!([{"MetricIntervalUpperBound": 0, "ScalingAdjustment": 1}, {"MetricIntervalLowerBound": 1, "ScalingAdjustment": 1}]),
            ),
            "gap",
        ),
        (
            "PutScheduledAction",
            json!({"ScheduledActionName": "a", "Schedule": "cron(0 0 * * ? 1)", "ScalableTargetAction": {"MinCapacity": 1}}),
            "never fires",
        ),
    ] {
        let error = call(&mut api, operation, input).unwrap_err();
        assert!(
            format!("{}: {}", error.kind().name(), error.message()).contains(expected),
            "{operation}: {error}"
        );
    }
}

#[test]
fn a_task_that_is_warming_up_does_not_count_for_scaling() {
    let mut api = scalable();
    let task = api
        .state
        .tasks()
        .find(|it| it.started_at.is_some())
        .unwrap()
        .clone();
    let usage = quorate_proto::monitoring::TaskUsage {
        task_id: task.id.to_string(),
        cpu_units: 512.0,
        ..Default::default()
    };
    let is_counted = |api: &TestApi, age_s: i64| {
        let mut points = quorate_services::cloudwatch::Points::default();
        let now_s = (task.started_at.unwrap().0 / 1000).cast_signed() + age_s;
        points.add_usage(
            &api.state,
            api.state.instance(&task.instance).unwrap(),
            std::slice::from_ref(&usage),
            now_s,
        );
        points
            .into_series()
            .iter()
            .any(|it| it.key.contains(quorate_services::cloudwatch::WARM_CPU))
    };
    assert!(!is_counted(&api, 45) && is_counted(&api, 61));
    call(&mut api, "DeregisterScalableTarget", json!({})).unwrap();
    assert!(!is_counted(&api, 61));
}
