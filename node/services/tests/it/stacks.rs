//! What `quorate check` says about the resources of a stack together, and the answers that other projects' clients rely on.

use quorate_services::check::{SupportLevel, stack};

use super::*;

/// The verdicts of a plan in which all `addresses` are created. `root` is the plan's configuration.
fn verdicts(addresses: &[(&str, Value)], root: &Value) -> Vec<SupportLevel> {
    let change = |(address, after): &(&str, Value)| {
        let kind = address.rsplit('.').nth(1).unwrap();
        json!({"address": address, "mode": "managed", "type": kind, "change": {"after": after}})
    };
    let plan = json!({"format_version": "1.2", "resource_changes": Value::from_iter(addresses.iter().map(change)), "configuration": {"root_module": root}});
    let reports = stack(&plan, &[]).unwrap();
    Vec::from_iter(addresses.iter().map(|(address, _)| {
        reports
            .iter()
            .find(|it| it.address == *address)
            .unwrap()
            .verdict
    }))
}

#[test]
fn a_resource_is_blocked_through_variables_outputs_and_depends_on() {
    let uses = |address: &str, references: &[&str]| json!({"address": address, "expressions": {"name": {"references": references}}});
    let inner = json!({
        "resources": [uses("aws_sns_topic.inner", &["var.bucket"]), uses("aws_sns_topic.free", &[])],
        "outputs": {"inner": {"expression": {"references": ["aws_sns_topic.inner[0].arn"]}}, "free": {"expression": {"references": ["aws_sns_topic.free.arn"]}}},
    });
    let mut whole = uses("aws_sns_topic.whole", &["module.m.free", "module.m"]);
    whole["depends_on"] = json!(["module.m"]);
    let root = json!({
        "resources": [uses("aws_sns_topic.output", &["module.m.inner", "module.m"]), uses("aws_sns_topic.other", &["module.m.free", "module.m"]), whole, uses("aws_sns_topic.local", &["local.name"])],
        "module_calls": {"m": {"expressions": {"bucket": {"references": ["aws_s3_bucket.b.id", "aws_s3_bucket.b"]}}, "module": inner}},
    });
    let addresses = [
        "aws_s3_bucket.b",
        "module.m.aws_sns_topic.inner[0]",
        "aws_sns_topic.output",
        "aws_sns_topic.whole",
        "aws_sns_topic.other",
        "aws_sns_topic.local",
    ];
    assert_eq!(
        verdicts(&addresses.map(|it| (it, json!({}))), &root),
        [
            SupportLevel::NotAvailable,
            SupportLevel::Blocked,
            SupportLevel::Blocked,
            SupportLevel::Blocked,
            SupportLevel::Works,
            SupportLevel::NotChecked
        ]
    );
}

#[test]
fn a_second_region_a_shared_port_and_an_unknown_function_are_refused() {
    let region = |name: &str| json!({"region": name});
    let listener = |protocol: &str| json!({"port": 443, "protocol": protocol});
    let alarm = |expression: &str| json!({"metric_query": [{"expression": expression}]});
    let resources = [
        ("aws_sns_topic.a", region("eu-west-1")),
        ("aws_sns_topic.b", region("eu-west-1")),
        ("aws_lb_listener.a", listener("HTTPS")),
        ("aws_lb_listener.b", listener("HTTPS")),
        (
            "aws_cloudwatch_metric_alarm.a",
            alarm("IF(m1 > 0, m2 / m1, 0)"),
        ),
        ("aws_sns_topic.c", region("us-east-1")),
        ("aws_lb_listener.c", listener("TCP")),
        (
            "aws_cloudwatch_metric_alarm.b",
            alarm("ANOMALY_DETECTION_BAND(m1)"),
        ),
    ];
    assert_eq!(
        verdicts(&resources, &Value::Null),
        [
            [SupportLevel::Works; 5].as_slice(),
            &[SupportLevel::Refused; 3]
        ]
        .concat()
    );
}

#[test]
fn a_task_has_the_members_that_ecs_always_sends_and_takes_a_definitions_overrides() {
    let mut api = TestApi::with_room();
    api.register(&web());
    let overrides = json!({"ephemeralStorage": {"sizeInGiB": 30}});
    let task = api.ok(
        "RunTask",
        json!({"taskDefinition": "web", "launchType": "FARGATE", "overrides": overrides}),
    )["tasks"][0]
        .take();
    assert_eq!(
        json!([
            task["availabilityZone"],
            task["platformVersion"],
            task["ephemeralStorage"]
        ]),
        json!(["rack-1", "1.4.0", {"sizeInGiB": 30}])
    );
    let gpu = json!({"containerOverrides": [{"name": task["containers"][0]["name"], "resourceRequirements": [{"type": "GPU", "value": "1"}]}]});
    let answer = api.ok(
        "RunTask",
        json!({"taskDefinition": "web", "overrides": gpu}),
    );
    assert_eq!(answer["failures"][0]["reason"], "RESOURCE:GPU");
}

#[test]
fn a_security_group_is_found_by_its_name() {
    let mut api = TestApi::new();
    let mut ec2 = |operation, input| api.call_service("ec2", operation, input);
    ec2("CreateDefaultVpc", json!({})).unwrap();
    ec2(
        "CreateSecurityGroup",
        json!({"GroupName": "dask", "Description": "d"}),
    )
    .unwrap();
    ec2(
        "AuthorizeSecurityGroupIngress",
        json!({"GroupName": "dask", "IpProtocol": "-1", "CidrIp": "10.0.0.0/8"}),
    )
    .unwrap();
    ec2("DeleteSecurityGroup", json!({"GroupName": "dask"})).unwrap();
    assert!(
        ec2("DeleteSecurityGroup", json!({"GroupName": "dask"}))
            .unwrap_err()
            .to_string()
            .contains("InvalidGroup.NotFound")
    );
}
