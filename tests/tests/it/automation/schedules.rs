//! Schedules through the CLI and the aws CLI, and a rule that reports a failed deployment.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, channel};

use quorate_tests::ecs::{Ecs, TASK_LIMIT};
use quorate_tests::harness::{TestCluster, eventually};
use quorate_tests::tools::{Aws, Operator};
use serde_json::{Value, json};

/// Waits until the runs of a schedule, the oldest first, have these statuses, and returns them.
async fn until_runs(operator: &Operator, name: &str, expected: &[&str]) -> Vec<Value> {
    eventually(
        &format!("{name} has the runs {expected:?}"),
        TASK_LIMIT,
        || async {
            let (_, shown, _) = operator.run(&["schedule", "describe", name, "-o", "json"]);
            let mut runs = serde_json::from_str::<Value>(&shown).ok()?["schedules"][0]["runs"]
                .as_array()?
                .clone();
            runs.reverse();
            runs.iter()
                .map(|run| &run["status"])
                .eq(expected)
                .then_some(runs)
        },
    )
    .await
}

#[tokio::test]
async fn a_schedule_runs_once_while_its_leader_dies_and_is_managed_from_the_cli() {
    let mut cluster = TestCluster::start(|_| {}).await;
    let (ecs, operator) = (cluster.any(), Operator::of(&cluster));
    ecs.register("job", &["sleep", "3600"]).await;
    let (code, _, said) =
        operator.run(&["schedule", "create", "bad", "job", "--cron", "0 25 * * ? *"]);
    assert!(
        code != 0 && said.contains("the hours field cannot be \"25\""),
        "{said}"
    );
    assert!(
        operator
            .ok(&[
                "schedule",
                "create",
                "past",
                "job",
                "--cron",
                "0 0 1 1 ? 2020"
            ])
            .contains("never")
    );

    let leader = cluster.the_leader().await;
    let at = jiff::Timestamp::from_second(jiff::Timestamp::now().as_second() + 4).unwrap();
    let _ = operator.ok(&[
        "schedule",
        "create",
        "once",
        "job",
        "--once",
        &at.strftime("%FT%T").to_string(),
        "--",
        "sh",
        "-c",
        "echo report; exit 3",
    ]);
    tokio::time::sleep(
        at.duration_since(jiff::Timestamp::now())
            .try_into()
            .unwrap_or_default(),
    )
    .await;
    cluster.kill(&leader).unwrap();
    let runs = until_runs(&operator, "once", &["FAILED"]).await;
    assert_eq!(
        (
            &runs[0]["exitCode"],
            ecs.call("ListTasks", json!({"desiredStatus": "STOPPED"}))
                .await["taskArns"]
                .as_array()
                .map(Vec::len)
        ),
        (&json!(3), Some(1))
    );
    let task = runs[0]["tasks"][0].as_str().unwrap();
    assert!(operator.ok(&["why", task]).contains("mi-"));

    let _ = operator.ok(&[
        "schedule",
        "create",
        "slow",
        "job",
        "--every",
        "1h",
        "--overlap",
        "skip",
    ]);
    let _ = operator.ok(&[
        "schedule",
        "create",
        "limited",
        "job",
        "--every",
        "1h",
        "--time-limit",
        "1s",
    ]);
    until_runs(&operator, "limited", &["TIMED_OUT"]).await;
    until_runs(&operator, "slow", &["RUNNING"]).await;
    assert!(
        operator
            .ok(&["schedule", "pause", "slow"])
            .contains("DISABLED")
    );
    let _ = operator.ok(&["schedule", "run", "slow"]);
    let runs = until_runs(&operator, "slow", &["RUNNING", "SKIPPED"]).await;
    assert_eq!(runs[1]["reason"], "run 1 had not ended");
    let aws = Aws::at(&cluster, &cluster.the_leader().await);
    assert_eq!(
        aws.run(&["scheduler", "get-schedule", "--name", "slow"])["ScheduleExpression"],
        "rate(60 minutes)"
    );
    let _ = operator.ok(&["schedule", "rm", "limited"]);
    assert_eq!(
        (
            operator.run(&["schedule", "describe", "limited"]).0,
            operator.ok(&["schedule", "ls"]).lines().count()
        ),
        (3, 4)
    );
}

fn read_request(stream: &TcpStream) -> Option<(String, Value)> {
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while stream.read_line(&mut head).ok()? > 2 {}
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok())?;
    let mut body = vec![0; length];
    stream.read_exact(&mut body).ok()?;
    Some((head, serde_json::from_slice(&body).unwrap()))
}

/// An HTTP server that answers its first request with 503. It passes on each request's head and body.
fn endpoint() -> (String, Receiver<(String, Value)>) {
    let (listener, (sender, requests)) = (TcpListener::bind("127.0.0.1:0").unwrap(), channel());
    let url = format!("http://{}/hook", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        let mut status = 503;
        for mut stream in listener.incoming().flatten() {
            // A leader may be killed in the middle of a request.
            let Some(request) = read_request(&stream) else {
                continue;
            };
            let _ = sender.send(request);
            let _ = write!(stream, "HTTP/1.1 {status} X\r\ncontent-length: 0\r\n\r\n");
            status = 200;
        }
    });
    (url, requests)
}

async fn call(ecs: &Ecs, service: &'static str, operation: &str, input: Value) -> Value {
    ecs.client()
        .call_service(service, operation, input)
        .await
        .unwrap()
}

#[tokio::test]
async fn a_failed_deployment_calls_an_endpoint_and_starts_a_task_after_a_change_of_leader() {
    let mut cluster = TestCluster::start(|_| {}).await;
    let (ecs, operator, (url, requests)) = (cluster.any(), Operator::of(&cluster), endpoint());
    let (notify, broken) = (
        ecs.register("notify", &["true"]).await,
        ecs.register("broken", &["false"]).await,
    );
    let trust = json!({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"Service": "events.amazonaws.com"}}]});
    let role = call(
        &ecs,
        "iam",
        "CreateRole",
        json!({"RoleName": "events", "AssumeRolePolicyDocument": trust.to_string()}),
    )
    .await["Role"]["Arn"]
        .take();
    call(
        &ecs,
        "iam",
        "AttachRolePolicy",
        json!({"RoleName": "events", "PolicyArn": "arn:aws:iam::aws:policy/PowerUserAccess"}),
    )
    .await;
    let auth = json!({"BasicAuthParameters": {"Username": "a", "Password": "b"}});
    let connection = call(
        &ecs,
        "events",
        "CreateConnection",
        json!({"Name": "c", "AuthorizationType": "BASIC", "AuthParameters": auth}),
    )
    .await["ConnectionArn"]
        .take();
    let destination = json!({"Name": "d", "ConnectionArn": connection, "InvocationEndpoint": url, "HttpMethod": "POST"});
    let destination =
        call(&ecs, "events", "CreateApiDestination", destination).await["ApiDestinationArn"].take();
    call(&ecs, "events", "PutRule", json!({"Name": "failed", "EventPattern": r#"{"source": ["aws.ecs"], "detail": {"eventName": ["SERVICE_DEPLOYMENT_FAILED"]}}"#})).await;
    let transformer = json!({"InputPathsMap": {"s": "$.resources[0]"}, "InputTemplate": r#"{"containerOverrides": [{"name": "main", "command": ["echo", <s>]}]}"#});
    let targets = json!([
        {"Id": "chat", "Arn": destination, "RoleArn": role},
        {"Id": "task", "Arn": ecs.call("ListClusters", json!({})).await["clusterArns"][0], "RoleArn": role, "EcsParameters": {"TaskDefinitionArn": notify}, "InputTransformer": transformer},
    ]);
    call(
        &ecs,
        "events",
        "PutTargets",
        json!({"Rule": "failed", "Targets": targets}),
    )
    .await;

    let breaker = json!({"deploymentCircuitBreaker": {"enable": true, "rollback": false, "thresholdConfiguration": {"type": "COUNT", "value": 1}}});
    ecs.call("CreateService", json!({"serviceName": "web", "taskDefinition": broken, "desiredCount": 1, "deploymentConfiguration": breaker})).await;
    let leader = cluster.the_leader().await;
    cluster.kill(&leader).unwrap();
    let runs = until_runs(&operator, "rule:failed", &["SUCCEEDED", "SUCCEEDED"]).await;
    let (head, event) = requests.try_iter().last().unwrap();
    assert!(
        head.starts_with("POST /hook ")
            && head.contains("authorization: Basic YTpi")
            && runs[0]["attempts"].as_u64() >= Some(2),
        "{head} {runs:?}"
    );
    assert_eq!(event["detail"]["eventName"], "SERVICE_DEPLOYMENT_FAILED");
    let task = ecs
        .describe_tasks(&[runs[1]["tasks"][0].as_str().unwrap().to_owned()])
        .await
        .remove(0);
    assert_eq!(
        task["overrides"]["containerOverrides"][0]["command"][1],
        event["resources"][0]
    );
}
