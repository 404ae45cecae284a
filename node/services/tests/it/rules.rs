//! EventBridge rules, with the leader's decisions applied in process.

use quorate_core::events::{Action, Event, Point, ServiceAction, What};

use super::schedules::{ECS, ROLE};
use super::text;
use super::*;
use quorate_controllers::rules::Matcher;

fn call(api: &mut TestApi, operation: &str, input: Value) -> Value {
    api.call_service("events", operation, input).unwrap()
}

#[test]
fn a_scheduled_rule_starts_the_task_of_each_target() {
    let mut api = TestApi::with_timers();
    let arn = call(&mut api, "PutRule", json!({"Name": "r", "ScheduleExpression": "rate(5 minutes)", "Tags": [{"Key": "a", "Value": "b"}]}))["RuleArn"].take();
    let target = |id| json!({"Id": id, "Arn": format!("{ECS}:cluster/default"), "RoleArn": ROLE, "EcsParameters": {"TaskDefinitionArn": format!("{ECS}:task-definition/web:1"), "Group": ""}});
    call(
        &mut api,
        "PutTargets",
        json!({"Rule": "r", "EventBusName": "default", "Targets": [target("b"), target("a")]}),
    );
    api.automate(280);
    assert_eq!(api.runs("rule/r").0, "");
    api.automate(20);
    call(&mut api, "DisableRule", json!({"Name": "r"}));
    api.automate(300);
    assert_eq!(api.runs("rule/r").0, "RUNNING RUNNING");
    assert_eq!(
        call(
            &mut api,
            "ListTargetsByRule",
            json!({"Rule": "r", "Limit": 1})
        )["Targets"],
        json!([target("a")])
    );
    assert_eq!(
        call(&mut api, "ListTagsForResource", json!({"ResourceARN": arn}))["Tags"][0]["Key"],
        "a"
    );
    assert_eq!(
        call(&mut api, "ListRules", json!({}))["Rules"][0]["State"],
        call(&mut api, "DescribeRule", json!({"Name": "r"}))["State"]
    );
    assert!(
        api.call_service("events", "DeleteRule", json!({"Name": "r"}))
            .unwrap_err()
            .message()
            .contains("has targets")
    );
    let lambda = json!({"Rule": "r", "Targets": [{"Id": "f", "Arn": "arn:aws:lambda:us-east-1:000000000000:function:f"}]});
    assert_eq!(
        api.call_service("events", "PutTargets", lambda)
            .unwrap_err()
            .kind(),
        Refused::UnsupportedFeature
    );
    call(
        &mut api,
        "RemoveTargets",
        json!({"Rule": "r", "Ids": ["a", "b"]}),
    );
    call(&mut api, "DeleteRule", json!({"Name": "r"}));
}

/// Sets up a rule that sends service actions to an endpoint, which accepts `rate` calls a second.
fn with_endpoint(rate: u32) -> TestApi {
    let mut api = TestApi::with_timers();
    let auth = json!({"ApiKeyAuthParameters": {"ApiKeyName": "X-Key", "ApiKeyValue": "hunter2"}});
    let connection = call(
        &mut api,
        "CreateConnection",
        json!({"Name": "c", "AuthorizationType": "API_KEY", "AuthParameters": auth}),
    )["ConnectionArn"]
        .take();
    let destination = json!({"Name": "d", "ConnectionArn": connection, "InvocationEndpoint": "https://chat.example/rooms/*", "HttpMethod": "POST", "InvocationRateLimitPerSecond": rate});
    let destination =
        call(&mut api, "CreateApiDestination", destination)["ApiDestinationArn"].take();
    call(
        &mut api,
        "PutRule",
        json!({"Name": "r", "EventPattern": r#"{"detail": {"eventType": ["ERROR"]}}"#}),
    );
    let parameters = json!({"PathParameterValues": ["a/b"], "QueryStringParameters": {"q": "1 2"}});
    call(
        &mut api,
        "PutTargets",
        json!({"Rule": "r", "Targets": [{"Id": "t", "Arn": destination, "RoleArn": ROLE, "HttpParameters": parameters, "RetryPolicy": {"MaximumRetryAttempts": 1}}]}),
    );
    api
}

/// Matches the events of one entry, in as many commands as that takes.
fn happen(api: &mut TestApi, actions: &[Action], reason: &str) -> usize {
    let (index, service) = (
        api.state.applied_index(),
        quorate_core::ids::ServiceKey {
            cluster: ClusterName::default_cluster(),
            name: "web".parse().unwrap(),
        },
    );
    let event = |action: &Action| Event {
        at: api.now(),
        what: What::Service(ServiceAction {
            service: service.clone(),
            action: *action,
            set: None,
            reason: reason.to_owned(),
        }),
    };
    let (events, mut commands): (Vec<Event>, _) = (actions.iter().map(event).collect(), 0);
    loop {
        let matcher = Matcher::of(&api.state).unwrap();
        let (from, all) = (
            matcher.start(),
            (1..).map(|place| Point { index, place }).zip(&events),
        );
        let cx = api.context(find("ecs", "RunTask").unwrap());
        let Some(command) = matcher.decide(
            &cx,
            all.filter(|(point, _)| *point > from),
            (from, Point::after(index)),
            false,
        ) else {
            return commands;
        };
        api.apply(command.clone()).unwrap();
        assert!(
            api.apply(command).is_err(),
            "a second leader cannot queue them again"
        );
        commands += 1;
    }
}

#[test]
fn a_matching_event_is_sent_until_the_endpoint_takes_it_or_the_retries_are_used_up() {
    for (results, expected) in [
        ([None, Some(503), Some(204)], "SUCCEEDED"),
        ([None, Some(500), Some(429)], "FAILED"),
        ([None, None, Some(404)], "FAILED"),
    ] {
        let mut api = with_endpoint(300);
        happen(
            &mut api,
            &[Action::SteadyState, Action::TaskPlacementFailure],
            "full",
        );
        for result in results {
            let sent = api.automate(15).pop().unwrap();
            assert_eq!(
                (
                    sent.request.uri().to_string(),
                    &sent.request.headers()["x-key"]
                ),
                (
                    "https://chat.example/rooms/a%2Fb?q=1%202".to_owned(),
                    &"hunter2".parse().unwrap()
                )
            );
            assert_eq!(
                serde_json::from_slice::<Value>(sent.request.body()).unwrap()["detail"]["reason"],
                "full"
            );
            result.map(|status| {
                api.apply(
                    quorate_controllers::schedules::finish_call(
                        &api.state,
                        &sent.run,
                        &Ok(status),
                        api.now(),
                    )
                    .unwrap(),
                )
                .unwrap()
            });
        }
        assert_eq!(
            (api.automate(600).len(), api.runs("rule/r").0),
            (0, expected.to_owned())
        );
    }
}

#[test]
fn a_burst_is_queued_once_and_sent_at_the_rate_of_the_destination() {
    let mut api = with_endpoint(1);
    assert!(
        happen(
            &mut api,
            &[Action::TaskPlacementFailure; 30],
            &"x".repeat(20_000)
        ) > 3
    );
    assert_eq!(
        (
            api.automate(0).len(),
            api.automate(5).len(),
            api.runs("rule/r").0.split(' ').count()
        ),
        (1, 8, 30)
    );
}

#[test]
fn the_secret_of_a_connection_is_neither_shown_nor_stored() {
    let mut api = with_endpoint(1);
    call(
        &mut api,
        "UpdateConnection",
        json!({"Name": "c", "AuthParameters": {"InvocationHttpParameters": {"HeaderParameters": [{"Key": "X-More", "Value": "hunter2", "IsValueSecret": true}]}}}),
    );
    let shown = [
        call(&mut api, "DescribeConnection", json!({"Name": "c"})),
        call(&mut api, "ListConnections", json!({})),
    ];
    assert_eq!(
        text(&shown[0]["AuthParameters"]["ApiKeyAuthParameters"]["ApiKeyName"]),
        "X-Key"
    );
    assert!(!format!("{shown:?}{}", String::from_utf8_lossy(&api.snapshot())).contains("hunter2"));
    call(&mut api, "DeleteConnection", json!({"Name": "c"}));
    assert_eq!(
        call(&mut api, "ListApiDestinations", json!({}))["ApiDestinations"][0]["ApiDestinationState"],
        "INACTIVE"
    );
}

#[test]
fn patterns_and_templates_are_checked_as_in_eventbridge() {
    let mut api = TestApi::with_timers();
    let mut test = |pattern: Value| {
        api.call_service(
            "events",
            "TestEventPattern",
            json!({"Event": r#"{"a.b": "x"}"#, "EventPattern": pattern.to_string()}),
        )
    };
    assert_eq!(test(json!({"a": {"b": ["x"]}})).unwrap()["Result"], true);
    for invalid in [
        json!({"anything-but": null}),
        json!({"anything-but": {"prefix": ""}}),
        json!({"numeric": [">", 1, ">", 2]}),
        json!({"wildcard": "a**b"}),
    ] {
        assert!(test(json!({"a": [invalid]})).is_err(), "{invalid}");
    }
    api.call_service(
        "events",
        "PutRule",
        json!({"Name": "r", "ScheduleExpression": "rate(1 day)"}),
    )
    .unwrap();
    for (template, is_valid) in [
        ("\"<v> is\"\n\"<https://a|b>\"", true),
        ("[<other>]", false),
        ("{\"a\": <v>", false),
    ] {
        let target = json!({"Id": "t", "Arn": "arn:aws:sns:us-east-1:000000000000:t", "InputTransformer": {"InputPathsMap": {"v": "$.id"}, "InputTemplate": template}});
        assert_eq!(
            api.call_service(
                "events",
                "PutTargets",
                json!({"Rule": "r", "Targets": [target]})
            )
            .is_ok(),
            is_valid,
            "{template}"
        );
    }
}
