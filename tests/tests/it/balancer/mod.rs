//! Load balancers on real clusters. Each test has a network namespace of its own, so ports are fixed.

#![allow(clippy::unwrap_used)]

mod backend;
mod certificates;
mod deployments;
mod machines;
mod metrics;
mod protocols;
mod stable;
mod traffic;
mod wire;

use std::process::Command;
use std::time::Duration;

use quorate_tests::ecs::{Ecs, TASK_LIMIT};
use quorate_tests::harness::{TestCluster, eventually};
use quorate_tests::tools::{Operator, client};
use serde_json::{Value, json};

async fn elb(ecs: &Ecs, operation: &str, body: Value) -> Value {
    let answer = ecs
        .client()
        .call_service("elasticloadbalancing", operation, body)
        .await;
    answer.unwrap_or_else(|error| panic!("{operation}: {error:?}"))
}

/// `base` with the members of `more`.
fn with(mut base: Value, more: &Value) -> Value {
    more.as_object()
        .into_iter()
        .flatten()
        .for_each(|(name, value)| base[name] = value.clone());
    base
}

async fn balancer(ecs: &Ecs, name: &str, more: Value) -> Value {
    // The cluster may not have agreed on its version yet.
    let create = || async {
        ecs.client()
            .call_service(
                "elasticloadbalancing",
                "CreateLoadBalancer",
                with(json!({"Name": name}), &more),
            )
            .await
            .ok()
    };
    eventually("the balancer is created", TASK_LIMIT, create).await["LoadBalancers"][0]["LoadBalancerArn"].take()
}

async fn group(ecs: &Ecs, name: &str, more: Value) -> Value {
    let base = json!({"Name": name, "Protocol": "HTTP", "Port": 8080, "HealthCheckIntervalSeconds": 5, "HealthyThresholdCount": 2});
    elb(ecs, "CreateTargetGroup", with(base, &more)).await["TargetGroups"][0]["TargetGroupArn"]
        .take()
}

fn forward(group: &Value) -> Value {
    json!([{"Type": "forward", "TargetGroupArn": group}])
}

async fn listener(ecs: &Ecs, balancer: &Value, port: u16, group: &Value, more: Value) -> Value {
    let base = json!({"LoadBalancerArn": balancer, "Protocol": "HTTP", "Port": port, "DefaultActions": forward(group)});
    elb(ecs, "CreateListener", with(base, &more)).await["Listeners"][0]["ListenerArn"].take()
}

async fn until_healthy(ecs: &Ecs, group: &Value, count: usize) {
    eventually(
        &format!("{group} has {count} targets, all healthy"),
        TASK_LIMIT,
        || async {
            let all = elb(
                ecs,
                "DescribeTargetHealth",
                json!({"TargetGroupArn": group}),
            )
            .await["TargetHealthDescriptions"]
                .take();
            (all.as_array()?
                .iter()
                .map(|one| one["TargetHealth"]["State"].as_str())
                .eq(vec![Some("healthy"); count]))
            .then_some(())
        },
    )
    .await;
}

/// Registers ports of the test itself, which shares loopback with the cluster's first instance.
async fn register(ecs: &Ecs, group: &Value, ports: &[u16]) {
    let instance = ecs.instances().await[0]["containerInstanceArn"]
        .as_str()
        .unwrap()
        .rsplit('/')
        .next()
        .unwrap()
        .to_owned();
    let targets: Value = ports
        .iter()
        .map(|port| json!({"Id": instance, "Port": port}))
        .collect();
    elb(
        ecs,
        "RegisterTargets",
        json!({"TargetGroupArn": group, "Targets": targets}),
    )
    .await;
}

/// What curl prints for these arguments, which are separated by spaces.
fn curl(arguments: &str) -> String {
    let output = Command::new("curl")
        .args(["--silent", "--max-time", "20", "--noproxy", "*"])
        .args(arguments.split(' '))
        .output()
        .unwrap();
    String::from_utf8_lossy(&output.stdout).into_owned()
}

async fn until_curl(arguments: &str, expected: &str) {
    eventually(
        &format!("curl {arguments} prints {expected:?}"),
        TASK_LIMIT,
        || async { curl(arguments).contains(expected).then_some(()) },
    )
    .await;
}

/// A revision of the family `web`, which answers with `version`.
async fn register_web(ecs: &Ecs, version: &str) {
    let container = json!({
        "name": "app", "image": "none", "memory": 64, "command": ["/usr/bin/python3", client("web.py")],
        "environment": [{"name": "VERSION", "value": version}], "portMappings": [{"containerPort": 8080}],
    });
    ecs.call(
        "RegisterTaskDefinition",
        json!({"family": "web", "containerDefinitions": [container]}),
    )
    .await;
}

fn target_of(group: &Value) -> Value {
    json!({"targetGroupArn": group, "containerName": "app", "containerPort": 8080})
}

/// Until the service has one deployment, which is complete, and no task beyond those it wants.
async fn until_steady(ecs: &Ecs, service: &str) {
    eventually(&format!("{service} is steady"), 2 * TASK_LIMIT, || async {
        let shown = ecs.service(service).await;
        let is_steady = shown["deployments"][1].is_null()
            && shown["deployments"][0]["rolloutState"] == "COMPLETED";
        (is_steady && shown["runningCount"] == shown["desiredCount"] && shown["pendingCount"] == 0)
            .then_some(())
    })
    .await;
}
