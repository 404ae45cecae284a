//! CloudWatch Logs, and where the output of tasks goes.

use quorate_logstore::{BlockBuilder, Line};
use quorate_proto::monitoring::Source;

use super::*;
use super::{items, text};
use quorate_services::logs::{LogDestination, MissingGroup};
use quorate_services::monitoring::Monitoring as _;

const DAY_MS: u64 = 86_400_000;

/// Calls an operation on the group `g`.
fn call(api: &mut TestApi, operation: &str, mut input: Value) -> Result<Value, Exception> {
    input["logGroupName"] = "g".into();
    api.call_service("logs", operation, input)
}

fn put(api: &mut TestApi, events: &[(u64, &str)]) -> Result<Value, Exception> {
    let events: Vec<Value> = events
        .iter()
        .map(|(time, message)| json!({"timestamp": time, "message": message}))
        .collect();
    call(
        api,
        "PutLogEvents",
        json!({"logStreamName": "s", "logEvents": events}),
    )
}

fn with_stream() -> TestApi {
    let mut api = TestApi::today();
    call(&mut api, "CreateLogGroup", json!({})).unwrap();
    call(&mut api, "CreateLogStream", json!({"logStreamName": "s"})).unwrap();
    api
}

fn messages(page: &Value) -> String {
    items(&page["events"])
        .iter()
        .map(|event| text(&event["message"]))
        .collect::<Vec<_>>()
        .join(" ")
}

fn all(api: &mut TestApi) -> String {
    messages(&call(api, "FilterLogEvents", json!({})).unwrap())
}

#[test]
fn tokens_go_both_ways_and_repeat_at_the_ends() {
    let mut api = with_stream();
    let now = api.now().0;
    put(&mut api, &[(now, "a"), (now, "b"), (now, "c")]).unwrap();
    put(&mut api, &[(now, "d"), (now + 1, "e")]).unwrap();
    let mut get = |token: &Value| {
        call(
            &mut api,
            "GetLogEvents",
            json!({"logStreamName": "s", "limit": 3, "nextToken": token}),
        )
        .unwrap()
    };
    let last = get(&Value::Null);
    let (first, end) = (
        get(&last["nextBackwardToken"]),
        get(&last["nextForwardToken"]),
    );
    let start = get(&first["nextBackwardToken"]);
    assert_eq!(
        [&start, &first, &last, &end].map(messages),
        ["", "a b", "c d e", ""]
    );
    assert_eq!(
        (&start["nextBackwardToken"], &end["nextForwardToken"]),
        (&first["nextBackwardToken"], &last["nextForwardToken"])
    );
    assert_eq!(
        [
            &start["nextForwardToken"],
            &first["nextForwardToken"],
            &end["nextBackwardToken"]
        ]
        .map(|token| messages(&get(token))),
        ["a b c", "c d e", "c d e"]
    );

    let page = call(
        &mut api,
        "FilterLogEvents",
        json!({"filterPattern": "-b", "limit": 3}),
    )
    .unwrap();
    let rest = call(
        &mut api,
        "FilterLogEvents",
        json!({"filterPattern": "-b", "limit": 3, "nextToken": page["nextToken"]}),
    )
    .unwrap();
    assert_eq!(
        (messages(&page), messages(&rest), &rest["nextToken"]),
        ("a c d".into(), "e".into(), &Value::Null)
    );
}

#[test]
fn retention_and_deletion_hide_events_at_once() {
    let mut api = with_stream();
    let now = api.now().0;
    let rejected = put(
        &mut api,
        &[
            (now - 14 * DAY_MS - 9000, "too old"),
            (now - 13 * DAY_MS - 10_000, "old"),
        ],
    )
    .unwrap();
    assert_eq!(
        rejected["rejectedLogEventsInfo"],
        json!({"tooOldLogEventEndIndex": 1})
    );
    put(&mut api, &[(now, "new"), (now + DAY_MS, "too new")]).unwrap();
    assert_eq!(all(&mut api), "old new");
    call(
        &mut api,
        "PutRetentionPolicy",
        json!({"retentionInDays": 1}),
    )
    .unwrap();
    assert_eq!(all(&mut api), "new");
    let stream = json!({"logStreamName": "s"});
    for deletion in ["DeleteLogStream", "DeleteLogGroup"] {
        call(&mut api, deletion, stream.clone()).unwrap();
        assert_eq!(
            put(&mut api, &[(now, "lost")]).unwrap_err().kind(),
            Refused::ResourceNotFound
        );
        let _ = call(&mut api, "CreateLogGroup", json!({}));
        assert_eq!(
            call(&mut api, "DescribeLogStreams", json!({})).unwrap()["logStreams"],
            json!([])
        );
        call(&mut api, "CreateLogStream", stream.clone()).unwrap();
        put(&mut api, &[(now, deletion)]).unwrap();
        assert_eq!(all(&mut api), deletion);
    }
}

#[test]
fn bad_input_gets_the_errors_of_cloudwatch() {
    let mut api = with_stream();
    let (now, invalid) = (api.now().0, "InvalidParameterException");
    for (operation, input, expected) in [
        (
            "CreateLogGroup",
            json!({}),
            "ResourceAlreadyExistsException",
        ),
        (
            "CreateLogStream",
            json!({"logStreamName": "s"}),
            "ResourceAlreadyExistsException",
        ),
        ("PutRetentionPolicy", json!({"retentionInDays": 2}), invalid),
        (
            "FilterLogEvents",
            json!({"filterPattern": "{ $.a = "}),
            invalid,
        ),
        ("FilterLogEvents", json!({"nextToken": "f/é"}), invalid),
        (
            "FilterLogEvents",
            json!({"logGroupIdentifier": "other"}),
            invalid,
        ),
        (
            "GetLogEvents",
            json!({"logStreamName": "none"}),
            "ResourceNotFoundException",
        ),
    ] {
        assert_eq!(
            call(&mut api, operation, input).unwrap_err().kind().name(),
            expected,
            "{operation}"
        );
    }
    let large = "x".repeat(1 << 20);
    for events in [
        &[(now, "b"), (now - 1, "a")][..],
        &[(now - 2 * DAY_MS, "a"), (now, "b")],
        &[(now, &large)],
    ] {
        assert_eq!(put(&mut api, events).unwrap_err().kind().name(), invalid);
    }
    assert_eq!(all(&mut api), "");
}

/// Runs a task of `web` with these options, and returns where its output goes.
fn destination(api: &mut TestApi, options: Value, role: Option<&str>) -> (LogDestination, String) {
    let container = json!({"name": "app", "image": "i", "memory": 8, "logConfiguration": {"logDriver": "awslogs", "options": options}});
    api.register(
        &json!({"family": "web", "executionRoleArn": role, "containerDefinitions": [container]}),
    );
    let id = TestApi::id(&api.ok("RunTask", json!({"taskDefinition": "web"}))["tasks"][0]);
    let claimed = Source {
        task: id.to_string(),
        container: "app".into(),
        stream: "runtime".into(),
        group: "forged".into(),
        ..Source::default()
    };
    loop {
        let instance = api
            .state
            .instance(&api.state.task(&id).unwrap().instance)
            .unwrap();
        match LogDestination::of(
            TaskRoles {
                state: &api.state,
                arn_scope: &api.arn_scope,
                now: api.now(),
            },
            instance,
            &claimed,
            true,
            "unique",
        ) {
            Ok(destination) => return (destination, claimed.task),
            Err(MissingGroup(command)) => drop(api.apply(*command).unwrap()),
        }
    }
}

#[test]
fn output_goes_to_the_configured_group_or_says_why_not() {
    let mut api = with_stream();
    let trust = json!({"Statement": [{"Effect": "Allow", "Principal": {"Service": "ecs-tasks.amazonaws.com"}, "Action": "sts:AssumeRole"}]});
    api.call_service(
        "iam",
        "CreateRole",
        json!({"RoleName": "mute", "AssumeRolePolicyDocument": trust.to_string()}),
    )
    .unwrap();
    for (options, role, place, notice) in [
        (
            json!({"awslogs-group": "g", "awslogs-stream-prefix": "p"}),
            None,
            "g p/app/ID",
            "",
        ),
        (
            json!({"awslogs-group": "../new", "awslogs-create-group": "true"}),
            None,
            "../new runtime",
            "",
        ),
        (
            json!({"awslogs-group": "none"}),
            None,
            "/quorate/default web/app/ID",
            "none does not exist",
        ),
        (
            json!({"awslogs-group": "a b", "awslogs-create-group": "true"}),
            None,
            "/quorate/default web/app/ID",
            "not a valid name",
        ),
        (
            json!({"awslogs-group": "g"}),
            Some("mute"),
            "/quorate/default web/app/ID",
            "not authorized to perform: logs:PutLogEvents",
        ),
    ] {
        let (found, id) = destination(&mut api, options, role);
        assert_eq!(
            format!("{} {}", found.source.group, found.source.stream),
            place.replace("ID", &id)
        );
        assert!(
            found
                .notice
                .as_ref()
                .map_or(notice.is_empty(), |said| !notice.is_empty()
                    && said.contains(notice)),
            "{found:?}"
        );
    }
}

#[test]
fn following_a_task_yields_each_line_once_across_pages_and_rounds() {
    let mut api = with_stream();
    let (found, id) = destination(&mut api, json!({"awslogs-group": "g"}), None);
    let (mut request, mut seen, mut written) = (json!({"task": id}), Vec::new(), 0);
    // A page holds 10,000 events, so lines arrive while a round is under way.
    for count in [12_000, 5, 0, 3, 0] {
        let mut block = BlockBuilder::default();
        (written..written + count).for_each(|seq| {
            block.push(Line {
                seq,
                time_ms: 7,
                is_stderr: false,
                message: seq.to_string().as_bytes(),
            });
        });
        written += count;
        at_once(api.append(block.finish(found.source.clone(), 0))).unwrap();
        let page = api.own_ok("ReadTaskLogs", request.clone());
        seen.extend(
            items(&page["events"])
                .iter()
                .map(|event| text(&event["message"]).parse::<u64>().unwrap()),
        );
        request["nextToken"] = page["nextToken"].clone();
    }
    assert!(seen.into_iter().eq(0..written));
    assert_eq!(
        messages(&api.own_ok("ReadTaskLogs", json!({"task": id, "tail": 2, "grep": "5$"}))),
        "11995 12005"
    );
}
