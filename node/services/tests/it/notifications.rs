//! Topics, alerts and their deliveries, with the controllers' decisions applied in process.

use quorate_controllers::alerts::Alerts;
use quorate_controllers::deliveries::{Deliveries, DeliveryOutcome as Attempt};
use quorate_controllers::{Controller, Finished, Observations, OutsideCall};
use quorate_services::health::attention::{
    Condition, Item as Problem, Severity, SubjectKind as About,
};
use quorate_services::notifications::outgoing::Rendered;
use quorate_services::outbound::Guard;

use super::authorization::document;
use super::schedules::{ROLE, job};
use super::*;

const TOPIC: &str = "arn:aws:sns:us-east-1:000000000000:t";

impl TestApi {
    fn control(
        &mut self,
        controller: &mut impl Controller,
        observed: Observations,
    ) -> Vec<OutsideCall> {
        let mut mint = self.mint.clone();
        let step = controller.reconcile(
            &self.context(find("ecs", "RunTask").unwrap()),
            observed,
            &mut mint,
        );
        self.mint = mint;
        step.commands
            .into_iter()
            .for_each(|command| drop(self.apply(command).unwrap()));
        step.calls
    }

    /// The bodies of the requests that are due, each with whether it is guarded. The endpoint answers all with `status`.
    fn deliver(&mut self, status: u16) -> Vec<Value> {
        let mut sent = Vec::new();
        while let Some(call) = self.control(&mut Deliveries, Observations::default()).pop() {
            let finished = if let OutsideCall::Deliver(outgoing) = call {
                let (id, Ok(Rendered::Http(request))) = (outgoing.id.clone(), outgoing.render())
                else {
                    panic!("it is no request")
                };
                let mut body: Value = serde_json::from_slice(request.body()).unwrap();
                body["isGuarded"] = request.extensions().get::<Guard>().is_some().into();
                sent.push(body);
                Finished::Delivery(id, Attempt::of_http(Ok(status)))
            } else {
                Finished::SigningKey(quorate_pki::PrivateKey::generate("RSA_2048"))
            };
            self.control(
                &mut Deliveries,
                Observations {
                    finished: vec![finished],
                    ..Default::default()
                },
            );
        }
        sent
    }

    fn messages(&mut self, status: u16) -> Vec<String> {
        self.deliver(status)
            .iter()
            .map(|it| text(&it["Message"]).to_owned())
            .collect()
    }

    fn sns(&mut self, operation: &str, mut input: Value) -> Result<Value, Exception> {
        input["TopicArn"] = TOPIC.into();
        self.call_service("sns", operation, input)
    }

    fn subscribed(attributes: &Value) -> Self {
        let mut api = Self::with_timers();
        api.sns("CreateTopic", json!({"Name": "t"})).unwrap();
        api.sns("Subscribe", json!({"Protocol": "http", "Endpoint": "http://127.0.0.1:9/", "Attributes": attributes})).unwrap();
        api.sns("Publish", json!({"Message": "before the confirmation"}))
            .unwrap();
        let [confirmation] = &api.deliver(200)[..] else {
            panic!("not one message")
        };
        assert_eq!(api.attention(), ["notification Not confirmed"]);
        assert!(
            api.sns("ConfirmSubscription", json!({"Token": ""}))
                .is_err()
        );
        api.sns(
            "ConfirmSubscription",
            json!({"Token": confirmation["Token"]}),
        )
        .unwrap();
        api
    }
}

#[test]
fn messages_pass_the_filter_wait_for_the_endpoint_and_leave_no_rows() {
    let mut api =
        TestApi::subscribed(&json!({"FilterPolicy": r#"{"n": [{"numeric": [">", 1]}]}"#}));
    let rows = api.state.table().rows().len();
    let publish = |api: &mut TestApi, n: &str| {
        api.sns("Publish", json!({"Message": n, "MessageAttributes": {"n": {"DataType": "Number", "StringValue": n}}}))
    };
    for n in ["1", "2", "3"] {
        publish(&mut api, n).unwrap();
    }
    assert!(publish(&mut api, "x").is_err());
    assert!(api.messages(503).iter().all(|it| it == "2"));
    assert_eq!(api.attention(), ["notification Failing"]);
    api.skip_ms(60_000);
    assert!(
        api.messages(500).contains(&"3".to_owned()),
        "one message holds up the next"
    );
    api.skip_ms(60_000);
    assert_eq!(api.messages(200), ["2", "3"]);
    assert_eq!(
        (api.attention().len(), api.state.table().rows().len()),
        (0, rows)
    );
    publish(&mut api, "4").unwrap();
    assert_eq!(api.messages(400), ["4"]);
    assert_eq!(
        api.own_ok("DescribeAlerts", json!({}))["recipients"][0]["dropped"],
        1
    );
}

#[test]
fn an_alarm_reaches_its_topic_and_a_rule_needs_the_topics_policy() {
    let mut api = TestApi::subscribed(&json!({}));
    let alarm = json!({
            "AlarmName": "a", "Namespace": "n", "MetricName": "m", "Statistic": "Sum", "Period": 60, "EvaluationPeriods": 1, "Threshold": 1,
            "ComparisonOperator": "LessThanThreshold", "AlarmActions": [TOPIC], "OKActions": [TOPIC],
    });
    api.call_service("cloudwatch", "PutMetricAlarm", alarm)
        .unwrap();
    api.call_service(
        "events",
        "PutRule",
        json!({"Name": "r", "EventPattern": r#"{"detail": {"state": {"value": ["ALARM"]}}}"#}),
    )
    .unwrap();
    api.call_service("events", "PutTargets", json!({"Rule": "r", "Targets": [{"Id": "t", "Arn": TOPIC, "InputPath": "$.detail.configuration.metrics[*].metricStat.stat"}]})).unwrap();
    let change = |api: &mut TestApi, state: &str| {
        api.call_service(
            "cloudwatch",
            "SetAlarmState",
            json!({"AlarmName": "a", "StateValue": state, "StateReason": "r"}),
        )
        .unwrap();
        api.automate(5);
        api.deliver(200)
    };
    let sent = change(&mut api, "ALARM");
    assert_eq!(
        (sent.len(), text(&sent[0]["Subject"])),
        (1, "ALARM: \"a\" in us-east-1")
    );
    assert!(api.runs("rule/r").1.contains("does not allow sns:Publish"));
    let policy = document(
        json!([{"Effect": "Allow", "Action": "SNS:Publish", "Resource": TOPIC, "Principal": {"Service": "events.amazonaws.com"}}]),
    );
    api.sns(
        "SetTopicAttributes",
        json!({"AttributeName": "Policy", "AttributeValue": policy}),
    )
    .unwrap();
    let sent = change(&mut api, "OK");
    assert_eq!((sent.len(), text(&sent[0]["Message"])), (1, r#"["Sum"]"#));
    assert_eq!(api.attention(), ["alarm Action failed"]);
}

#[test]
fn only_an_administrators_url_is_not_guarded() {
    let mut api = TestApi::subscribed(&json!({}));
    api.sign_in_with("dev", json!([{"Effect": "Allow", "Action": ["sns:*", "events:*", "quorate:*", "iam:CreateOpenIDConnectProvider"], "Resource": "*"}]));
    let connection = json!({"Name": "c", "AuthorizationType": "BASIC", "AuthParameters": {"BasicAuthParameters": {"Username": "u", "Password": "p"}}});
    let connection = api
        .call_service("events", "CreateConnection", connection)
        .unwrap();
    for (url, is_taken) in [
        ("https://[::1]/", false),
        ("https://10.0.0.1:6571/", false),
        ("https://hooks.example/", true),
    ] {
        let results = [api.sns("Subscribe", json!({"Protocol": "https", "Endpoint": url})), api.own("AddAlertRecipient", json!({"endpoint": url})), api.call_service("iam", "CreateOpenIDConnectProvider", json!({"Url": url})),
api.call_service("events", "CreateApiDestination", json!({"Name": "d", "ConnectionArn": connection["ConnectionArn"], "HttpMethod": "GET", "InvocationEndpoint": url}))];
        assert_eq!(results.map(|it| it.is_ok()), [is_taken; 4], "{url}");
    }
    assert_eq!(api.deliver(200)[0]["isGuarded"], true);
    api.sns("Publish", json!({"Message": "m"})).unwrap();
    assert_eq!(api.deliver(200)[0]["isGuarded"], false);
    assert_eq!(
        api.own(
            "ConfigureNotifications",
            json!({"allowedAddresses": ["::1"]})
        )
        .unwrap_err()
        .kind(),
        Refused::AccessDenied
    );
}

#[test]
fn alerts_are_grouped_and_do_not_flap() {
    check_alerts([
        "1.......122222|22.....111....111....11.1",
        "..........2...|.........1...............",
        "..............|....2....................",
    ]);
}

#[test]
fn an_alert_is_sent_again_when_its_subject_gets_worse() {
    check_alerts([
        "111!111!1!!!!|!!!1!!!111111111111!!!",
        "..1.......1..|.....................1",
        ".............|......................",
    ]);
}

/// Checks three timelines, in which each character is ten seconds. A digit is the number of problems that are seen, reported as
/// new, or reported as resolved. `!` is one critical problem. `|` is a change of leader.
fn check_alerts([seen, new, resolved]: [&str; 3]) {
    let (mut api, mut controller, mut reported) = (
        TestApi::today(),
        Alerts::default(),
        [String::new(), String::new()],
    );
    api.own_ok(
        "AddAlertRecipient",
        json!({"endpoint": "https://hooks.example/secret"}),
    );
    for (uptime_ms, sign) in (0..).step_by(10_000).zip(seen.chars()) {
        if sign == '|' {
            controller = Alerts::default();
        }
        let problem = |number| Problem {
            kind: About::Service,
            cluster: None,
            name: format!("<!channel> {number}"),
            condition: Condition {
                status: "Failing",
                detail: String::new(),
                needs_attention: true,
                severity: if sign == '!' {
                    Severity::Critical
                } else {
                    Severity::Warning
                },
            },
        };
        api.control(
            &mut controller,
            Observations {
                uptime_ms,
                attention: Some(
                    (0..sign.to_digit(10).unwrap_or((sign == '!').into()))
                        .map(problem)
                        .collect(),
                ),
                ..Default::default()
            },
        );
        let message = api.deliver(200).pop().unwrap_or_default();
        assert!(!text(&message["text"]).contains('<'));
        for (line, member) in reported.iter_mut().zip(["problems", "resolved"]) {
            *line += &items(&message[member])
                .len()
                .to_string()
                .replace('0', if sign == '|' { "|" } else { "." });
        }
    }
    assert_eq!(reported, [new, resolved]);
    assert!(!String::from_utf8_lossy(&api.snapshot()).contains("example/secret"));
}

#[test]
fn universal_targets_run_as_their_role() {
    let mut api = TestApi::with_timers();
    api.ok(
        "CreateService",
        json!({"serviceName": "web", "taskDefinition": "web", "desiredCount": 0}),
    );
    let create = |api: &mut TestApi, name: &str, input: Value| {
        let mut schedule = job("rate(1 day)", &json!([]));
        (schedule["Name"], schedule["Target"]) = (
            name.into(),
            json!({"Arn": format!("arn:aws:scheduler:::aws-sdk:ecs:{name}"), "RoleArn": ROLE, "Input": input.to_string()}),
        );
        api.call_service("scheduler", "CreateSchedule", schedule)
    };
    assert!(
        create(&mut api, "deleteCluster", json!({"Cluster": "default"})).is_err()
            && create(
                &mut api,
                "updateService",
                json!({"Service": "web", "Desired": 1})
            )
            .is_err()
    );
    create(
        &mut api,
        "runTask",
        json!({"TaskDefinition": "web", "Count": 2}),
    )
    .unwrap();
    create(
        &mut api,
        "updateService",
        json!({"Service": "web", "DesiredCount": 3}),
    )
    .unwrap();
    api.automate(1);
    assert!(
        api.state.tasks().count() == 2
            && api
                .runs("schedule/default/updateService")
                .1
                .contains("not authorized")
    );
    let rights =
        document(json!([{"Effect": "Allow", "Action": "ecs:UpdateService", "Resource": "*"}]));
    api.iam(
        "PutRolePolicy",
        json!({"RoleName": "timers", "PolicyName": "q", "PolicyDocument": rights}),
    );
    api.automate(5);
    assert_eq!(
        (
            api.runs("schedule/default/updateService").0.as_str(),
            api.state.services().next().unwrap().spec.desired_count
        ),
        ("SUCCEEDED", 3)
    );
}
