//! Metrics from agents to CloudWatch's clients, and a deployment that an alarm rolls back.

use quorate_chaos::cluster::{Runtime, ask};
use quorate_tests::harness::{TestCluster, eventually};
use quorate_tests::tools::{Operator, python};
use serde_json::{Value, json};

use super::{LIMIT, aws, register, run};

async fn cloudwatch(cluster: &TestCluster, operation: &str, input: Value) -> Option<Value> {
    cluster
        .any()
        .client()
        .call_service("monitoring", operation, input)
        .await
        .ok()
}

fn cpu_of_web() -> Value {
    json!({"Namespace": "AWS/ECS", "MetricName": "CPUUtilization", "Dimensions": [{"Name": "ClusterName", "Value": "default"}, {"Name": "ServiceName", "Value": "web"}], "Period": 10})
}

#[tokio::test]
async fn a_revision_that_burns_cpu_is_rolled_back_and_its_metrics_survive_every_node_restarting() {
    let mut cluster = TestCluster::start(|options| {
        options.node_arguments = vec!["--healthy-after=1s".to_owned()];
    })
    .await;
    let ecs = cluster.any();
    for script in [
        "exec sleep 3600",
        "exec nice -n 5 sh -c 'while :; do :; done'",
    ] {
        register(&ecs, "web", script, json!({"cpu": 64})).await;
    }
    ecs.call(
        "CreateService",
        json!({"serviceName": "web", "taskDefinition": "web:1", "desiredCount": 1}),
    )
    .await;
    let mut alarm = cpu_of_web();
    for (member, value) in [
        ("AlarmName", json!("cpu")),
        ("Statistic", json!("Maximum")),
        ("EvaluationPeriods", json!(1)),
        ("Threshold", json!(50)),
        ("ComparisonOperator", json!("GreaterThanThreshold")),
    ] {
        alarm[member] = value;
    }
    cloudwatch(&cluster, "PutMetricAlarm", alarm)
        .await
        .expect("the alarm is made");
    eventually("web is deployed", LIMIT, || async {
        (ecs.service("web").await["deployments"][0]["rolloutState"] == "COMPLETED").then_some(())
    })
    .await;
    let alarms = json!({"alarms": {"enable": true, "rollback": true, "alarmNames": ["cpu"]}});
    ecs.call(
        "UpdateService",
        json!({"service": "web", "taskDefinition": "web:2", "deploymentConfiguration": alarms}),
    )
    .await;
    let rolled_back = eventually("the deployment is rolled back", LIMIT, || async {
        let newest = ecs
            .call("ListServiceDeployments", json!({"service": "web"}))
            .await["serviceDeployments"][0]
            .take();
        assert_ne!(newest["status"], "SUCCESSFUL");
        (newest["status"] == "ROLLBACK_SUCCESSFUL").then_some(newest)
    })
    .await;
    let described = ecs
        .call(
            "DescribeServiceDeployments",
            json!({"serviceDeploymentArns": [rolled_back["serviceDeploymentArn"]]}),
        )
        .await;
    assert_eq!(
        described["serviceDeployments"][0]["alarms"],
        json!({"status": "TRIGGERED", "alarmNames": ["cpu"], "triggeredAlarmNames": ["cpu"]})
    );
    assert!(
        ecs.service_tasks("web").await[0]["taskDefinitionArn"]
            .as_str()
            .is_some_and(|arn| arn.ends_with("web:1"))
    );

    // Only periods that ended ten seconds ago are read, so that no late sample changes them. The alarm can fire before that.
    let (query, before) = eventually("the history shows the high CPU", LIMIT, || async {
        let now = jiff::Timestamp::now().as_second();
        let mut query = cpu_of_web();
        query["StartTime"] = json!(now - 300);
        query["EndTime"] = json!(now / 10 * 10 - 10);
        query["Statistics"] = json!(["Maximum"]);
        let history = cloudwatch(&cluster, "GetMetricStatistics", query.clone())
            .await
            .expect("it answers");
        let points = history["Datapoints"].as_array().expect("a list");
        let is_high = |point: &Value| point["Maximum"].as_f64() > Some(50.0);
        points.iter().any(is_high).then_some((query, history))
    })
    .await;
    for node in ["n1", "n2", "n3"] {
        cluster.restart(node).expect("the node restarts");
        cluster.serve().await;
    }
    eventually("the history is there", LIMIT, || async {
        cloudwatch(&cluster, "GetMetricStatistics", query.clone())
            .await
            .inspect(|after| eprintln!("before: {before}, after: {after}"))
            .filter(|after| *after == before)
    })
    .await;
}

#[tokio::test]
async fn a_node_is_ready_only_when_it_has_the_history_of_the_others_and_keeps_it_on_disk() {
    let mut cluster = TestCluster::start(|options| options.agents = 0).await;
    let point = json!({"Namespace": "shop", "MetricData": [{"MetricName": "orders", "Value": 7}]});
    let ecs = cluster.ecs(&["n1"]);
    let put = ecs
        .client()
        .call_service("monitoring", "PutMetricData", point);
    put.await.expect("the point is stored");
    let health = |node| {
        let addresses = cluster.member(node).expect("a member").addresses.clone();
        addresses.expect("a node").health
    };
    let (first, second) = (health("n1"), health("n2"));
    let series = async |address: &str| {
        let page = ask(address, "/metrics").await.ok()?.body;
        let count = page
            .lines()
            .find_map(|line| line.strip_prefix("quorate_metric_series "));
        count.map(str::to_owned)
    };
    cluster.stop("n1").expect("the node stops");
    eventually("it sent the point before it stopped", LIMIT, || async {
        series(&second).await.filter(|count| count == "1")
    })
    .await;

    let directory = cluster
        .member("n1")
        .expect("a member")
        .data_dir(cluster.directory());
    std::fs::remove_file(directory.join("metrics")).expect("the node has stored its metrics");
    for node in ["n2", "n3"] {
        cluster.pause(node).expect("the node pauses");
    }
    cluster.start("n1").expect("the node starts");
    let readiness = || async { ask(&first, "/readyz?verbose").await.ok() };
    let alone = eventually("the node answers", LIMIT, readiness).await;
    assert!(alone.body.contains("[-]metrics"), "{}", alone.body);
    assert_eq!(series(&first).await.as_deref(), Some("0"));

    // One peer is enough.
    cluster.resume("n2").expect("the node resumes");
    eventually("the node is ready", LIMIT, || async {
        readiness().await.filter(|ready| ready.status == 200)
    })
    .await;
    assert_eq!(series(&first).await.as_deref(), Some("1"));
    cluster.resume("n3").expect("the node resumes");

    cluster.stop("n1").expect("the node stops");
    for node in ["n2", "n3"] {
        cluster.kill(node).expect("the node dies");
    }
    cluster.start("n1").expect("the node starts");
    eventually("the node has read its file", LIMIT, || async {
        series(&first).await.filter(|count| count == "1")
    })
    .await;
}

#[tokio::test]
async fn top_shows_what_containers_use() {
    let cluster = TestCluster::start(|options| {
        (options.nodes, options.agents, options.runtime) = (1, 1, Runtime::Docker);
    })
    .await;
    register(&cluster.any(), "busy", "head -c 20000000 /dev/zero > /dev/shm/ballast; while :; do wget -q -O /dev/null $ECS_CONTAINER_METADATA_URI_V4; sleep 0.1; done", json!({})).await;
    let (task, operator) = (run(&cluster.any(), "busy").await, Operator::of(&cluster));
    eventually("the task's use is reported", LIMIT, || async {
        let usage = serde_json::from_str::<Value>(&operator.ok(&["top", "-o", "json"]))
            .expect("JSON")["tasks"][0]
            .clone();
        let least = [
            ("cpuUnits", 0.1),
            ("memoryBytes", 2e7),
            ("memoryUtilization", 29.0),
            ("receivedBytesPerSecond", 100.0),
            ("sentBytesPerSecond", 100.0),
        ];
        least
            .iter()
            .all(|(member, least)| usage[member].as_f64() >= Some(*least))
            .then_some(())
    })
    .await;
    let shown = operator.ok(&["top"]);
    assert!(
        ["SERVICE ", "INSTANCE ", &task]
            .iter()
            .all(|part| shown.contains(part)),
        "{shown}"
    );
}

#[tokio::test]
async fn cloudwatch_speaks_json_cbor_and_query() {
    let cluster = TestCluster::start(|options| options.agents = 0).await;
    let followers = cluster.followers().await;
    assert_eq!(
        python(&cluster, &followers[0], "cloudwatch.py").trim(),
        "json smithy-rpc-v2-cbor query"
    );
    let listed = aws(
        &cluster,
        &followers[1],
        &[
            "cloudwatch",
            "list-metrics",
            "--namespace",
            "json",
            "--query",
            "length(Metrics)",
        ],
    )
    .output()
    .expect("it runs");
    assert_eq!(
        String::from_utf8_lossy(&listed.stdout).trim(),
        "300",
        "{listed:?}"
    );
}
