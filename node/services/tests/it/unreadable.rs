//! Tests that a row which cannot be deserialized is reported, is never overwritten, and grants no access.

use quorate_core::documents::Document;
use quorate_core::table::{RowKey, RowValue, Transaction};
use quorate_proto::monitoring::Source;
use quorate_services::logs::Retention;

use super::authorization::document;
use super::schedules::{created, job};
use super::*;

impl TestApi {
    /// Corrupts the first row of `kind` by giving `member` an invalid value.
    pub(super) fn damage(&mut self, kind: &str, member: &str) -> (RowKey, Document) {
        let row = self.state.table().resources(kind, "").next().unwrap();
        let mut body = row.value.body.object();
        body.insert(member.to_owned(), json!([[true]]));
        let (key, body) = (row.key.clone(), Document::new(&body));
        let puts = vec![(
            key.clone(),
            RowValue {
                body: body.clone(),
                ..row.value.clone()
            },
        )];
        self.apply(Command::Transact(Box::new(Transaction {
            puts,
            ..Transaction::default()
        })))
        .unwrap();
        (key, body)
    }
}

#[test]
fn an_unreadable_alarm_is_listed_in_status_and_is_not_overwritten() {
    let mut api = TestApi::new();
    let alarm = |name: &str| {
        json!({
            "AlarmName": name, "Namespace": "n", "MetricName": "m", "Statistic": "Sum", "Period": 60, "EvaluationPeriods": 1, "Threshold": 1, "ComparisonOperator": "LessThanThreshold",
        })
    };
    for name in ["a", "b"] {
        api.call_service("cloudwatch", "PutMetricAlarm", alarm(name))
            .unwrap();
    }
    let (key, body) = api.damage("cloudwatch:alarm", "Threshold");
    let items = api.own_ok("DescribeAttention", json!({}))["items"].take();
    assert_eq!(
        [&items[0]["kind"], &items[0]["name"], &items[1]],
        [&json!("record"), &json!("cloudwatch:alarm a"), &Value::Null]
    );
    let listed = api
        .call_service("cloudwatch", "DescribeAlarms", json!({}))
        .unwrap();
    assert_eq!(listed["MetricAlarms"][0]["AlarmName"], "b");
    let refusal = api
        .call_service("cloudwatch", "PutMetricAlarm", alarm("a"))
        .unwrap_err();
    assert!(
        refusal
            .message()
            .contains("cloudwatch:alarm a exists, but this version cannot read it"),
        "{refusal:?}"
    );
    for operation in ["DeleteAlarms", "DisableAlarmActions"] {
        let refused = api.call_service("cloudwatch", operation, json!({"AlarmNames": ["a"]}));
        assert_eq!(refused.unwrap_err().message(), refusal.message());
    }
    assert_eq!(api.state.table().get(&key).unwrap().value.body, body);
}

#[test]
fn the_events_of_an_unreadable_log_group_are_retained() {
    let mut api = TestApi::today();
    api.call_service("logs", "CreateLogGroup", json!({"logGroupName": "g"}))
        .unwrap();
    api.damage("logs:log-group", "retention_days");
    let oldest_ms = |group: &str| {
        let source = Source {
            group: group.to_owned(),
            ..Source::default()
        };
        Retention::new(&api.state, api.now()).oldest_ms(&source)
    };
    assert_eq!([oldest_ms("g"), oldest_ms("deleted")], [Some(0), None]);
}

#[test]
fn an_unreadable_schedule_holds_up_no_other() {
    let mut api = created(job("rate(1 minute)", &json!([])));
    let mut other = job("rate(1 minute)", &json!([]));
    other["Name"] = "z".into();
    api.call_service("scheduler", "CreateSchedule", other)
        .unwrap();
    let (key, body) = api.damage("scheduler:schedule", "shown");
    api.automate(5);
    assert_eq!(api.runs("schedule/default/z").0, "RUNNING");
    assert_eq!(api.state.table().get(&key).unwrap().value.body, body);
}

#[test]
fn an_unreadable_user_group_or_policy_denies_everything() {
    for kind in ["iam:user", "iam:group", "iam:policy"] {
        let mut api = TestApi::new();
        let everything = json!([{"Effect": "Allow", "Action": "*", "Resource": "*"}]);
        api.sign_in_with("ada", everything.clone());
        let ada = api.caller.clone();
        api.become_administrator();
        for (operation, input) in [
            ("CreateGroup", json!({"GroupName": "g"})),
            (
                "AddUserToGroup",
                json!({"GroupName": "g", "UserName": "ada"}),
            ),
            (
                "CreatePolicy",
                json!({"PolicyName": "p", "PolicyDocument": document(everything)}),
            ),
            (
                "AttachUserPolicy",
                json!({"UserName": "ada", "PolicyArn": "arn:aws:iam::000000000000:policy/p"}),
            ),
        ] {
            api.call_service("iam", operation, input).unwrap();
        }
        api.caller = ada;
        assert!(api.allows("ecs:ListClusters", &json!({})));
        api.damage(kind, "name");
        assert!(!api.allows("ecs:ListClusters", &json!({})), "{kind}");
    }
}

#[test]
fn unreadable_security_settings_keep_the_cluster_closed() {
    let mut api = TestApi::new();
    api.apply(security::SecuritySettings::founded().into_command())
        .unwrap();
    api.damage("quorate:security", "is_closed");
    let settings = security::SecuritySettings::of(&api.state);
    assert!(settings.is_closed && settings.authorities(&api.keychain).is_err());
}

#[test]
fn a_row_of_an_earlier_release_is_guarded() {
    let provider = r#"{"created_at": 1, "client_ids": [], "thumbprints": []}"#;
    let provider: identity::provider::Provider = serde_json::from_str(provider).unwrap();
    let shown = serde_json::json!({
        "Name": "d", "ApiDestinationArn": "", "ConnectionArn": "", "InvocationEndpoint": "https://localhost", "HttpMethod": "GET",
        "InvocationRateLimitPerSecond": 1, "CreationTime": 0, "LastModifiedTime": 0,
    });
    let destination: events::destinations::ApiDestinationRow =
        serde_json::from_value(serde_json::json!({"shown": shown, "next_slot": 0})).unwrap();
    assert!(provider.is_guarded);
    assert_eq!(serde_json::json!(destination)["is_guarded"], true);
}
