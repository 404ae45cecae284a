//! Tests TagResource, UntagResource, ListTagsForResource.

use super::*;

fn tags(pairs: &[(&str, &str)]) -> Value {
    let tag = |(key, value): &(&str, &str)| json!({"key": key, "value": value});
    pairs.iter().map(tag).collect()
}

fn listed(api: &mut TestApi, arn: &Value) -> Value {
    api.ok("ListTagsForResource", json!({"resourceArn": arn}))["tags"].take()
}

#[test]
fn everything_that_has_an_arn_and_tags_can_be_tagged() {
    let mut api = TestApi::with_room();
    let task = api.ok("RunTask", json!({"taskDefinition": "web"}))["tasks"][0].take();
    let service = json!({"serviceName": "web", "taskDefinition": "web", "desiredCount": 1});
    let service = api.ok("CreateService", service)["service"].take();
    let external = json!({"serviceName": "sets", "desiredCount": 1, "deploymentController": {"type": "EXTERNAL"}});
    api.ok("CreateService", external);
    let set = json!({"cluster": "default", "service": "sets", "taskDefinition": "web"});
    let set = api.ok("CreateTaskSet", set)["taskSet"].take();
    let group =
        "arn:aws:autoscaling:us-east-1:000000000000:autoScalingGroup:1:autoScalingGroupName/g";
    let provider = json!({"name": "p", "autoScalingGroupProvider": {"autoScalingGroupArn": group}});
    let provider = api.ok("CreateCapacityProvider", provider)["capacityProvider"].take();
    let arns = [
        json!("arn:aws:ecs:us-east-1:000000000000:cluster/default"),
        task["taskArn"].clone(),
        task["containerInstanceArn"].clone(),
        task["taskDefinitionArn"].clone(),
        service["serviceArn"].clone(),
        set["taskSetArn"].clone(),
        provider["capacityProviderArn"].clone(),
    ];
    for arn in &arns {
        let put = |pairs: &[(&str, &str)]| json!({"resourceArn": arn, "tags": tags(pairs)});
        let answer = api.ok("TagResource", put(&[("team", "a"), ("cost", "")]));
        assert_eq!(answer, json!({}));
        api.ok("TagResource", put(&[("team", "b")]));
        assert_eq!(listed(&mut api, arn), tags(&[("team", "b"), ("cost", "")]));
        let keys = json!({"resourceArn": arn, "tagKeys": ["cost", "never there"]});
        assert_eq!(api.ok("UntagResource", keys), json!({}));
        assert_eq!(listed(&mut api, arn), tags(&[("team", "b")]));
    }
    let shown = json!({"tasks": [task["taskArn"]], "include": ["TAGS"]});
    let shown = api.ok("DescribeTasks", shown);
    assert_eq!(shown["tasks"][0]["tags"], tags(&[("team", "b")]));
}

#[test]
fn tags_that_ecs_would_not_take_are_refused() {
    let mut api = TestApi::new();
    let arn = "arn:aws:ecs:us-east-1:000000000000:cluster/default";
    let put = |given: Value| json!({"resourceArn": arn, "tags": given});
    let long = "v".repeat(257);
    for wrong in [
        tags(&[("AWS:mine", "")]),
        tags(&[("k", &long)]),
        tags(&[("k", "1"), ("k", "2")]),
        tags(&[]),
        json!([{"value": "of nothing"}]),
    ] {
        let refusal = api.refused("TagResource", put(wrong));
        assert_eq!(refusal.0, Refused::InvalidParameter, "{refusal:?}");
    }
    let many = |from: usize, to: usize| -> Value {
        let tag = |n| json!({"key": format!("k{n}"), "value": ""});
        (from..to).map(tag).collect()
    };
    api.ok("TagResource", put(many(0, 50)));
    api.ok("TagResource", put(many(10, 20)));
    let one_more = api.refused("TagResource", put(many(50, 51)));
    let expected = "Tags can not have more than 50 entries.";
    assert_eq!(one_more, (Refused::InvalidParameter, expected.to_owned()));
    assert_eq!(listed(&mut api, &json!(arn)), many(0, 50));
    let keys = json!({"resourceArn": arn, "tagKeys": ["aws:mine"]});
    assert_eq!(
        api.refused("UntagResource", keys).0,
        Refused::InvalidParameter
    );
}

#[test]
fn what_is_not_there_or_has_ended_is_refused() {
    let mut api = TestApi::with_room();
    let one = tags(&[("k", "v")]);
    let ours = "arn:aws:ecs:us-east-1:000000000000";
    let refused = |api: &mut TestApi, operation: &str, arn: &str| {
        let input = match operation {
            "TagResource" => json!({"resourceArn": arn, "tags": one}),
            "UntagResource" => json!({"resourceArn": arn, "tagKeys": ["k"]}),
            _ => json!({"resourceArn": arn}),
        };
        api.refused(operation, input).0
    };
    for operation in ["TagResource", "UntagResource", "ListTagsForResource"] {
        for malformed in [
            "web".to_owned(),
            format!("{ours}:task-definition/web"),
            format!("{ours}:service-deployment/default/web/1"),
            "arn:aws:ecs:us-east-1:111111111111:cluster/default".to_owned(),
            "arn:aws:s3:::bucket/key".to_owned(),
        ] {
            let kind = refused(&mut api, operation, &malformed);
            assert_eq!(kind, Refused::InvalidParameter, "{operation} {malformed}");
        }
        let cluster = refused(&mut api, operation, &format!("{ours}:cluster/none"));
        assert_eq!(cluster, Refused::ClusterNotFound);
        let task = format!("{ours}:task/default/{}", "0".repeat(32));
        let expected = match operation {
            "ListTagsForResource" => Refused::InvalidParameter,
            _ => Refused::ResourceNotFound,
        };
        assert_eq!(refused(&mut api, operation, &task), expected);
    }
    let task = api.ok("RunTask", json!({"taskDefinition": "web"}))["tasks"][0].take();
    api.ok("StopTask", json!({"task": task["taskArn"]}));
    api.observe(TestApi::id(&task), TaskStatus::Stopped, Some(0));
    let input = json!({"resourceArn": task["taskArn"], "tags": one});
    let expected = "The specified task is stopped. Specify a running task and try again.";
    assert_eq!(
        api.refused("TagResource", input),
        (Refused::InvalidParameter, expected.to_owned())
    );
    assert_eq!(listed(&mut api, &task["taskArn"]), json!([]));
}
