//! Tests the decisions of a chaos test: its plan, its verdicts and their causes.

use std::ops::Range;
use std::time::Duration;

use quorate_operations::admin::{ChaosFault, ChaosReport, ChaosVerdict};
use quorate_resources::fault::{CAPABILITY, NETEM_CAPABILITY};
use serde_json::{Value, json};

use super::fis::Ended;
use super::plan::FaultKind::{self, Degrade, Freeze, Isolate, Stop};
use super::subject::{CheckKind, HealthCheck, Replica, Subject, container_checks, task_problem};
use super::verdict::{Abort, Observation, Sample, Thresholds};
use super::{causes, plan, url, verdict, view};
use crate::response::example;

const THRESHOLDS: Thresholds = Thresholds {
    max_recovery: Duration::from_secs(20),
    max_outage: None,
    max_failed: None,
    max_latency: None,
};

/// A service with a task on each of `machines`, and a fast HTTP check.
fn service(machines: &[&str]) -> Subject {
    let replicas = machines.iter().enumerate().map(|(index, machine)| Replica {
        task_arn: format!("task/{index}"),
        instance_arn: (*machine).to_owned(),
        attributes: [CAPABILITY, NETEM_CAPABILITY]
            .map(|it| (it.to_owned(), String::new()))
            .into(),
        is_routed: false,
        created_at_s: index as u64,
    });
    Subject {
        name: "web".to_owned(),
        replicas: replicas.collect(),
        checks: vec![HealthCheck {
            owner: "the target group web".to_owned(),
            kind: CheckKind::Http,
            detection: Duration::from_secs(12),
        }],
        ..Subject::default()
    }
}

/// One request in each second. Its latency in milliseconds equals that second.
fn samples(seconds: u64, failing: Range<u64>) -> Vec<Sample> {
    let sample = |second| Sample {
        sent: Duration::from_secs(second),
        outcome: if failing.contains(&second) {
            Err(String::new())
        } else {
            Ok(Duration::from_millis(second))
        },
    };
    (0..seconds).map(sample).collect()
}

/// Judges a fault that lasts from second 10 to second 40 of 60.
fn judge(
    kind: FaultKind,
    failing: Range<u64>,
    thresholds: &Thresholds,
    subject: &Subject,
) -> ChaosFault {
    let seen = Observation {
        start: Duration::from_secs(10),
        end: Duration::from_secs(40),
        ..Observation::default()
    };
    let steps = plan::steps(&[kind], subject, thresholds);
    verdict::judge(&steps[0], &seen, &samples(60, failing), thresholds, subject)
}

fn template(kind: FaultKind, subject: &Subject) -> Value {
    let victim = plan::victim(subject).expect("the service has a task");
    json!(plan::steps(&[kind], subject, &THRESHOLDS)[0].template(subject, victim, "role"))
}

fn cause_codes(kind: FaultKind, failing: Range<u64>, subject: &Subject) -> Vec<String> {
    let fault = judge(kind, failing, &THRESHOLDS, subject);
    let found = causes::find(kind, &fault, None, subject, THRESHOLDS.max_recovery);
    found.into_iter().map(|it| it.code).collect()
}

#[test]
fn the_plan_skips_or_adapts_the_faults_that_cannot_be_injected() {
    let skipped = |subject: &Subject| {
        Vec::from_iter(
            plan::steps(&[], subject, &THRESHOLDS)
                .into_iter()
                .filter(|it| it.skipped.is_some())
                .map(|it| it.kind),
        )
    };
    let action =
        |subject: &Subject| template(Degrade, subject)["actions"]["degrade"]["actionId"].take();
    let mut subject = service(&["a", "b"]);
    assert_eq!(action(&subject), "aws:ecs:task-network-latency");
    subject.replicas[1].attributes.remove(NETEM_CAPABILITY);
    assert_eq!(action(&subject), "aws:ecs:task-network-packet-loss");
    assert!(skipped(&subject).is_empty());
    subject.network_mode = "host".to_owned();
    assert_eq!(skipped(&subject), [Degrade, Isolate]);
    subject.replicas[1].attributes.clear();
    assert_eq!(skipped(&subject), [Freeze, Degrade, Isolate]);
}

#[test]
fn a_fault_hits_the_fullest_machine_or_the_routed_replica_and_outlasts_the_threshold() {
    let mut subject = service(&["a", "b", "b", "c"]);
    let isolate = template(Isolate, &subject);
    let target = &isolate["targets"]["tasks"];
    assert_eq!(target["parameters"]["service"], "web");
    assert_eq!(target["filters"][0]["values"], json!(["b"]));
    assert_eq!(
        isolate["actions"]["isolate"]["parameters"]["duration"],
        "PT30S"
    );
    assert_eq!(plan::victim(&subject).map(|it| it.created_at_s), Some(1));
    subject.replicas[0].is_routed = true;
    assert_eq!(
        template(Stop, &subject)["targets"]["tasks"]["resourceArns"],
        json!(["task/0"])
    );
}

#[test]
fn each_threshold_fails_a_fault_only_once_it_is_exceeded() {
    let subject = service(&["a", "b"]);
    let strict = |percent, ms| Thresholds {
        max_failed: Some(percent),
        max_latency: Some(Duration::from_millis(ms)),
        ..THRESHOLDS
    };
    let at_limit = judge(Freeze, 25..30, &strict(10, 59), &subject);
    assert_eq!(
        (at_limit.verdict, at_limit.outage_ms, at_limit.recovery_ms),
        (ChaosVerdict::Passed, 5000, 20_000)
    );
    for (failing, thresholds, flag) in [
        (26..31, THRESHOLDS, "--max-recovery"),
        (24..30, THRESHOLDS, "--max-outage"),
        (25..30, strict(9, 59), "--max-failed"),
        (25..30, strict(10, 58), "--max-latency"),
    ] {
        let fault = judge(Freeze, failing, &thresholds, &subject);
        assert_eq!(
            (fault.verdict, fault.reasons.len()),
            (ChaosVerdict::Failed, 1)
        );
        assert!(fault.reasons[0].contains(flag), "{flag}");
    }
    assert_eq!(
        judge(Degrade, 39..41, &THRESHOLDS, &subject).recovery_ms,
        1000
    );
    assert_eq!(judge(Stop, 0..60, &THRESHOLDS, &subject).outage_ms, 49_000);
}

#[test]
fn a_test_that_proved_nothing_does_not_pass() {
    let subject = service(&["a", "b"]);
    let step = &plan::steps(&[Stop], &subject, &THRESHOLDS)[0];
    for (error, abort) in [
        (Some(String::new()), None),
        (None, Some(Abort::Incomplete(String::new()))),
    ] {
        let seen = Observation {
            error,
            abort,
            ..Observation::default()
        };
        let faults = [
            judge(Stop, 0..0, &THRESHOLDS, &subject),
            verdict::judge(step, &seen, &[], &THRESHOLDS, &subject),
        ];
        assert_eq!(verdict::overall(&faults), ChaosVerdict::Incomplete);
    }
    assert_eq!(
        verdict::overall(&[verdict::skipped(step, "")]),
        ChaosVerdict::Incomplete
    );
}

#[test]
fn a_cause_is_named_only_for_the_failure_that_it_explains() {
    assert_eq!(
        cause_codes(Freeze, 10..40, &service(&["a"])),
        ["one-replica"]
    );
    assert!(cause_codes(Stop, 10..11, &service(&["a"])).is_empty());
    assert_eq!(
        cause_codes(Isolate, 10..40, &service(&["a", "a"])),
        ["one-machine"]
    );
    assert!(cause_codes(Freeze, 10..40, &service(&["a", "a"])).is_empty());
    let mut subject = service(&["a", "b"]);
    subject.checks[0].kind = CheckKind::Tcp;
    assert_eq!(cause_codes(Freeze, 10..40, &subject), ["no-health-check"]);
    assert!(cause_codes(Isolate, 10..40, &subject).is_empty());
    subject.checks = container_checks(&example(
        json!({"containerDefinitions": [{"name": "app", "healthCheck": {}}]}),
    ));
    assert_eq!(cause_codes(Freeze, 10..40, &subject), ["slow-health-check"]);
    assert_eq!(cause_codes(Isolate, 10..40, &subject), ["no-health-check"]);
    let killed = causes::find(
        Stop,
        &ChaosFault::default(),
        Some("app"),
        &subject,
        Duration::ZERO,
    );
    assert_eq!(killed[0].code, "sigterm-ignored");
}

#[test]
fn the_options_of_a_compose_service_define_its_health_check() {
    let options = json!({"imageHealthCheck": true, "healthTiming": {"intervalMs": 500, "timeoutMs": 1000, "retries": 2}});
    let container =
        json!({"name": "app", "dockerLabels": {"quorate.options": options.to_string()}});
    let checks = container_checks(&example(
        json!({"containerDefinitions": [container, {"name": "plain"}]}),
    ));
    assert_eq!(
        (checks.len(), checks[0].detection),
        (1, Duration::from_secs(3))
    );
}

#[test]
fn a_service_is_healthy_when_all_desired_tasks_are() {
    let tasks = [example(json!({"lastStatus": "RUNNING"}))];
    let problem = |desired: u32, has_check| {
        task_problem(
            &example(json!({"desiredCount": desired})),
            &tasks,
            has_check,
        )
    };
    assert_eq!(problem(1, false), None);
    assert!(problem(1, true).is_some());
    assert!(problem(2, false).is_some());
}

#[test]
fn a_url_is_derived_only_from_a_rule_that_it_surely_matches() {
    let listener = example(json!({"Protocol": "HTTP", "Port": 81}));
    let url = |condition| {
        url::matching(&listener, &[example(condition)], "lb").map(|(origin, path)| origin + &path)
    };
    let path = json!({"Field": "path-pattern", "PathPatternConfig": {"Values": ["/api/*"]}});
    assert_eq!(url(path).as_deref(), Some("http://lb:81/api/"));
    assert_eq!(
        url(json!({"Field": "host-header", "HostHeaderConfig": {"Values": ["*.test"]}})),
        None
    );
    assert_eq!(url(json!({"Field": "http-header"})), None);
}

#[test]
fn a_long_timeline_is_bounded_and_counts_every_request() {
    let (period_ms, periods) = verdict::timeline(&samples(1001, 0..0));
    assert_eq!((period_ms, periods.len()), (5000, 201));
    assert_eq!(periods.iter().map(|it| it.sent).sum::<u32>(), 1001);
}

#[test]
fn text_stays_text_in_a_terminal_and_in_xml() {
    let report: ChaosReport =
        example(json!({"faults": [{"verdict": "failed", "reasons": ["\"<a>&\x1b\n"]}]}));
    assert!(view::junit(&report).contains(r#"message="&quot;&lt;a&gt;&amp;\u001b\u000a""#));
    assert!(view::report(&report).contains(r"<a>&\u001b\u000a"));
}

#[test]
fn a_disconnected_machine_is_reported_only_with_a_fault_that_did_not_pass() {
    let subject = service(&["a", "b"]);
    let step = &plan::steps(&[Freeze], &subject, &THRESHOLDS)[0];
    let seen = Observation {
        was_disconnected: true,
        ..Observation::default()
    };
    assert!(seen.is_disturbed());
    let judged =
        |failing| verdict::judge(step, &seen, &samples(60, failing), &THRESHOLDS, &subject);
    assert_eq!(judged(0..0).verdict, ChaosVerdict::Passed);
    assert!(judged(0..40).reasons.join(" ").contains("disconnected"));
}

#[test]
fn stop_prints_the_final_status_of_an_experiment() {
    let printed = |status: &str| {
        view::stopped(&[Ended {
            id: "EXP1".to_owned(),
            status: status.to_owned(),
            reason: "No answer.".to_owned(),
        }])
    };
    assert_eq!(printed("stopped"), "stopped EXP1\n");
    assert!(printed("failed").starts_with("failed EXP1: No answer.\nA fault"));
}
