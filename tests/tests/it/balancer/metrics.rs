//! What a load balancer reports to CloudWatch.

use std::time::{SystemTime, UNIX_EPOCH};

use super::backend::Stage;
use super::*;

#[tokio::test]
async fn requests_and_healthy_targets_become_metrics() {
    let stage = Stage::start().await;
    curl("127.0.0.1/?[1-40]");
    let of = |name: &str, arn: &Value, before: &str| json!({"Name": name, "Value": arn.as_str().unwrap().rsplit(before).next()});
    let both = [
        of("LoadBalancer", &stage.balancer, ":loadbalancer/"),
        of("TargetGroup", &stage.group, ":"),
    ];
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .as_secs();
    for (name, dimensions, statistic, expected) in [
        ("RequestCount", &both[..1], "Sum", 40.0),
        ("HTTPCode_Target_2XX_Count", &both[..], "Sum", 40.0),
        ("TargetResponseTime", &both[..], "SampleCount", 40.0),
        ("RequestCountPerTarget", &both[1..], "Sum", 20.0),
        ("HealthyHostCount", &both[..], "Maximum", 2.0),
    ] {
        let query = json!({"Namespace": "AWS/ApplicationELB", "MetricName": name, "Dimensions": dimensions,
            "StartTime": now - 600, "EndTime": now + 600, "Period": 3600, "Statistics": [statistic]});
        eventually(&format!("{name} is {expected}"), TASK_LIMIT, || async {
            let answer = stage
                .ecs
                .client()
                .call_service("monitoring", "GetMetricStatistics", query.clone())
                .await
                .ok()?;
            (answer["Datapoints"][0][statistic].as_f64() == Some(expected)).then_some(())
        })
        .await;
    }
}
