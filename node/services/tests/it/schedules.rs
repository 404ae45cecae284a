//! Schedules and their runs, with the leader's decisions applied in process.

use super::*;
use super::{items, text};
use quorate_controllers::schedules::{HttpCall, Schedules};
use quorate_controllers::{Controller as _, Observations, OutsideCall};

pub(super) const ROLE: &str = "arn:aws:iam::000000000000:role/timers";
pub(super) const ECS: &str = "arn:aws:ecs:us-east-1:000000000000";

impl TestApi {
    /// Sets up an instance that fits eight tasks of `web`, and the role `timers`.
    pub(super) fn with_timers() -> Self {
        let mut api = Self::today();
        let policy = |statement: Value| {
            json!({"Version": "2012-10-17", "Statement": [statement]}).to_string()
        };
        let trust = policy(
            json!({"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"Service": ["scheduler.amazonaws.com", "events.amazonaws.com"]}}),
        );
        api.call_service(
            "iam",
            "CreateRole",
            json!({"RoleName": "timers", "AssumeRolePolicyDocument": trust}),
        )
        .unwrap();
        let rights = policy(
            json!({"Effect": "Allow", "Action": ["ecs:RunTask", "events:InvokeApiDestination"], "Resource": "*"}),
        );
        api.call_service(
            "iam",
            "PutRolePolicy",
            json!({"RoleName": "timers", "PolicyName": "p", "PolicyDocument": rights}),
        )
        .unwrap();
        api
    }

    /// Lets time pass, and applies what is due then.
    pub(super) fn automate(&mut self, after_s: u64) -> Vec<HttpCall> {
        self.skip_ms(after_s * 1000);
        let mut mint = self.mint.clone();
        let decisions = Schedules.reconcile(
            &self.context(find("ecs", "RunTask").unwrap()),
            Observations::default(),
            &mut mint,
        );
        self.mint = mint;
        if !decisions.commands.is_empty() {
            self.apply_all(decisions.commands.clone()).unwrap();
            let count = self.state.tasks().count();
            // Propose the command again, as a deposed leader would.
            assert!(
                self.apply_all(decisions.commands).is_err() && self.state.tasks().count() == count
            );
        }
        self.snapshot();
        let http = |call| match call {
            OutsideCall::Http(call) => call,
            _ => panic!("schedules make only HTTP calls"),
        };
        decisions.calls.into_iter().map(http).collect()
    }

    /// `STATUS[:EXIT]` of each run, the oldest first, and the reason of the newest.
    pub(super) fn runs(&mut self, source: &str) -> (String, String) {
        let runs =
            self.own_ok("DescribeSchedules", json!({"source": source}))["schedules"][0]["runs"]
                .take();
        let each = items(&runs).iter().rev().map(|run| {
            format!(
                "{}{}",
                text(&run["status"]),
                run["exitCode"]
                    .as_i64()
                    .map(|code| format!(":{code}"))
                    .unwrap_or_default()
            )
        });
        (
            each.collect::<Vec<_>>().join(" "),
            text(&runs[0]["reason"]).to_owned(),
        )
    }

    fn finish_tasks(&mut self, code: i32) {
        let live: Vec<TaskId> = self
            .state
            .tasks()
            .filter(|task| task.holds_resources())
            .map(|task| task.id)
            .collect();
        live.into_iter()
            .for_each(|task| self.observe(task, TaskStatus::Stopped, Some(code)));
    }
}

const JOB: &str = "schedule/default/job";

pub(super) fn job(expression: &str, tags: &Value) -> Value {
    json!({
        "Name": "job", "ScheduleExpression": expression, "FlexibleTimeWindow": {"Mode": "OFF"},
        "Target": {"Arn": format!("{ECS}:cluster/default"), "RoleArn": ROLE, "EcsParameters": {"TaskDefinitionArn": format!("{ECS}:task-definition/web"), "Tags": tags}},
    })
}

pub(super) fn created(schedule: Value) -> TestApi {
    let mut api = TestApi::with_timers();
    api.call_service("scheduler", "CreateSchedule", schedule)
        .unwrap();
    api.automate(0);
    api
}

#[test]
fn a_schedule_starts_its_task_and_records_the_exit_code() {
    let mut schedule = job("rate(1 minute)", &json!([]));
    schedule["Target"]["Input"] =
        r#"{"containerOverrides": [{"name": "app", "command": ["<aws.scheduler.schedule-arn>"]}]}"#
            .into();
    let mut api = created(schedule.clone());
    let task = api.state.tasks().next().unwrap();
    assert!(
        task.started_by == "chronos-schedule/job"
            && task.overrides.text().contains(":schedule/default/job")
    );
    for code in [0, 3] {
        api.finish_tasks(code);
        api.automate(55);
    }
    assert_eq!(api.runs(JOB).0, "SUCCEEDED:0 FAILED:3 RUNNING");
    assert_eq!(api.attention(), ["schedule Failing"]);
    schedule["Target"]["RetryPolicy"] =
        json!({"MaximumEventAgeInSeconds": 86_400, "MaximumRetryAttempts": 185});
    let shown = api
        .call_service("scheduler", "GetSchedule", json!({"Name": "job"}))
        .unwrap();
    assert_eq!(
        (&shown["Target"], &shown["State"]),
        (&schedule["Target"], &json!("ENABLED"))
    );

    schedule["State"] = "DISABLED".into();
    api.call_service("scheduler", "UpdateSchedule", schedule)
        .unwrap();
    for _ in 0..30 {
        api.finish_tasks(0);
        api.own_ok("RunSchedule", json!({"source": JOB}));
        api.automate(600);
    }
    assert_eq!(api.runs(JOB).0, "SUCCEEDED:0 ".repeat(20) + "RUNNING");
    let listed = api
        .call_service("scheduler", "ListSchedules", json!({"State": "DISABLED"}))
        .unwrap();
    assert_eq!(listed["Schedules"][0]["Name"], "job");
    api.call_service("scheduler", "DeleteSchedule", json!({"Name": "job"}))
        .unwrap();
    assert_eq!(
        api.own_ok("DescribeSchedules", json!({}))["schedules"],
        json!([])
    );
}

#[test]
fn policies_decide_on_overlaps_outages_and_time_limits() {
    for (policy, value, pause_s, expected) in [
        ("overlap", "allow", 60, "RUNNING RUNNING"),
        ("overlap", "skip", 60, "RUNNING SKIPPED"),
        ("overlap", "replace", 60, "REPLACED:0 RUNNING"),
        ("time-limit", "20s", 30, "TIMED_OUT:0"),
        ("missed", "skip", 180, "RUNNING RUNNING RUNNING RUNNING"),
        ("missed", "skip", 3600, "RUNNING MISSED"),
        ("missed", "run-once", 3600, "RUNNING MISSED RUNNING"),
    ] {
        let mut api = created(job(
            "rate(1 minute)",
            &json!([{"key": format!("quorate:{policy}"), "value": value}]),
        ));
        api.automate(pause_s);
        api.settle_tasks();
        api.automate(0);
        assert_eq!(api.runs(JOB).0, expected, "{policy} {value}");
    }
}

#[test]
fn a_run_waits_for_room_until_its_deadline() {
    let mut schedule = job("rate(1 day)", &json!([]));
    (
        schedule["Target"]["EcsParameters"]["TaskCount"],
        schedule["Target"]["RetryPolicy"],
    ) = (5.into(), json!({"MaximumEventAgeInSeconds": 120}));
    schedule["Target"]["EcsParameters"]["CapacityProviderStrategy"] =
        json!([{"capacityProvider": "FARGATE"}]);
    let mut api = TestApi::with_timers();
    api.ok("PutClusterCapacityProviders", json!({"cluster": "default", "capacityProviders": ["FARGATE"], "defaultCapacityProviderStrategy": []}));
    api.call_service("scheduler", "CreateSchedule", schedule)
        .unwrap();
    api.automate(0);
    api.own_ok("RunSchedule", json!({"source": JOB}));
    api.automate(0);
    assert_eq!(
        api.runs(JOB),
        (
            "RUNNING PENDING".to_owned(),
            "no room: only 3 of 5 tasks fit".to_owned()
        )
    );
    api.finish_tasks(0);
    api.automate(15);
    api.own_ok("RunSchedule", json!({"source": JOB}));
    api.automate(0);
    api.automate(120);
    assert_eq!(
        api.runs(JOB),
        (
            "SUCCEEDED:0 RUNNING FAILED".to_owned(),
            "its deadline passed: no room: only 3 of 5 tasks fit".to_owned()
        )
    );
}

#[test]
fn a_target_that_has_gone_records_a_failed_run() {
    let forget_rights = (
        "iam",
        "DeleteRolePolicy",
        json!({"RoleName": "timers", "PolicyName": "p"}),
    );
    for (calls, expected) in [
        (
            vec![(
                "ecs",
                "DeregisterTaskDefinition",
                json!({"taskDefinition": "web:1"}),
            )],
            "TaskDefinition is inactive",
        ),
        (
            vec![
                (
                    "ecs",
                    "DeregisterContainerInstance",
                    json!({"containerInstance": InstanceId::from_u128(1).to_string()}),
                ),
                ("ecs", "DeleteCluster", json!({"cluster": "default"})),
            ],
            "luster",
        ),
        (
            vec![forget_rights.clone()],
            "assumed-role/timers/job is not authorized to perform: ecs:RunTask",
        ),
        (
            vec![
                forget_rights,
                ("iam", "DeleteRole", json!({"RoleName": "timers"})),
            ],
            "role/timers does not exist",
        ),
    ] {
        let mut api = TestApi::with_timers();
        api.call_service(
            "scheduler",
            "CreateSchedule",
            job("rate(1 day)", &json!([])),
        )
        .unwrap();
        for (service, operation, input) in calls {
            api.call_service(service, operation, input).unwrap();
        }
        (0..7).for_each(|_| drop(api.automate(15)));
        let (statuses, reason) = api.runs(JOB);
        assert!(
            statuses == "FAILED" && reason.contains(expected),
            "{statuses}: {reason}"
        );
    }
}

#[test]
fn a_completed_schedule_and_those_of_a_deleted_group_are_deleted() {
    let (mut api, mut schedule) = (
        TestApi::with_timers(),
        job("at(2026-10-01T00:00:00)", &json!([])),
    );
    schedule["ActionAfterCompletion"] = "DELETE".into();
    api.call_service("scheduler", "CreateSchedule", schedule.clone())
        .unwrap();
    api.call_service("scheduler", "CreateScheduleGroup", json!({"Name": "g"}))
        .unwrap();
    schedule["GroupName"] = "g".into();
    api.call_service("scheduler", "CreateSchedule", schedule)
        .unwrap();
    api.call_service("scheduler", "DeleteScheduleGroup", json!({"Name": "g"}))
        .unwrap();
    api.automate(20 * 86_400);
    assert_eq!(
        (api.runs(JOB).0, api.state.tasks().count()),
        ("RUNNING".to_owned(), 1)
    );
    assert_eq!(
        api.call_service("scheduler", "ListSchedules", json!({}))
            .unwrap()["Schedules"],
        json!([])
    );
}

#[test]
fn invalid_schedules_are_refused_with_what_is_wrong() {
    let mut api = TestApi::with_timers();
    for (pointer, value, expected) in [
        (
            "/ScheduleExpression",
            json!("cron(0 25 * * ? *)"),
            "hours field",
        ),
        (
            "/ScheduleExpression",
            json!("cron(0 0 31 4 ? *)"),
            "never fires",
        ),
        (
            "/ScheduleExpressionTimezone",
            json!("Mars/Olympus"),
            "time zone",
        ),
        (
            "/FlexibleTimeWindow/Mode",
            json!("FLEXIBLE"),
            "MaximumWindowInMinutes",
        ),
        ("/GroupName", json!("none"), "does not exist"),
        (
            "/Target",
            json!({"Arn": "arn:aws:scheduler:::aws-sdk:ecs:runTask", "RoleArn": ROLE, "Input": r#"{"TaskDefinition": "web", "Count": <aws.scheduler.attempt-number>}"#}),
            "context attribute",
        ),
        (
            "/Target/Arn",
            json!("arn:aws:lambda:us-east-1:000000000000:function:f"),
            "ECS cluster",
        ),
        (
            "/Target/RoleArn",
            json!(format!("{ROLE}2")),
            "must allow AWS EventBridge Scheduler to assume the role",
        ),
        (
            "/Target/EcsParameters/Group",
            json!("service:web"),
            "belong to services",
        ),
        ("/Target/Input", json!("hello"), "overrides in JSON"),
        (
            "/Target/Input",
            json!(r#"{"containerOverride": []}"#),
            "containerOverride",
        ),
        (
            "/Target/DeadLetterConfig",
            json!({"Arn": "arn:aws:sqs:us-east-1:000000000000:q"}),
            "DeadLetterConfig",
        ),
        (
            "/Target/EcsParameters/Tags",
            json!([{"quorate:overlap": "queue"}]),
            "allow, skip or replace",
        ),
    ] {
        let (mut schedule, (parent, member)) = (
            job("rate(1 day)", &json!([])),
            pointer.rsplit_once('/').unwrap(),
        );
        schedule.pointer_mut(parent).unwrap()[member] = value;
        let error = api
            .call_service("scheduler", "CreateSchedule", schedule)
            .unwrap_err();
        assert!(
            error.status() == 400 && error.message().contains(expected),
            "{pointer}: {error}"
        );
    }
    let (row, input) = (
        find("scheduler", "CreateSchedule").unwrap(),
        job("rate(1 day)", &json!([])),
    );
    let needs = row.needs(&api.context(row), input.as_object().unwrap());
    assert!(needs.iter().map(|need| &need.resource).eq([
        "arn:aws:scheduler:us-east-1:000000000000:schedule/default/job",
        ROLE
    ]));
}
