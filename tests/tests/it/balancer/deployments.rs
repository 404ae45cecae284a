//! Services behind a balancer, under load.

use quorate_tests::harness::quorate_binary;

use super::traffic::Traffic;
use super::*;

async fn deploy(ecs: &Ecs, version: &str, configuration: Value) -> Value {
    register_web(ecs, version).await;
    let update = json!({"service": "web", "taskDefinition": "web", "deploymentConfiguration": configuration});
    ecs.call("UpdateService", update).await["service"]["currentServiceDeployment"].take()
}

#[tokio::test]
async fn no_request_fails_through_deployments_drains_restarts_and_outages() {
    let mut cluster = TestCluster::start(|_| {}).await;
    let ecs = cluster.any();
    let (balancer, blue, green) = (
        balancer(&ecs, "web", json!({})).await,
        group(&ecs, "blue", json!({})).await,
        group(&ecs, "green", json!({})).await,
    );
    let [production, test] = [
        listener(&ecs, &balancer, 80, &blue, json!({})).await,
        listener(&ecs, &balancer, 81, &blue, json!({})).await,
    ];
    register_web(&ecs, "1").await;
    let advanced = json!({"advancedConfiguration": {"alternateTargetGroupArn": green, "productionListenerRule": production, "testListenerRule": test}});
    ecs.call("CreateService", json!({"serviceName": "web", "taskDefinition": "web", "desiredCount": 3, "loadBalancers": [with(target_of(&blue), &advanced)]})).await;
    until_steady(&ecs, "web").await;
    let traffic = Traffic::start("127.0.0.1:80");

    // Each old task drains for far less than the deregistration delay of 300 s, or this would not end in time.
    deploy(&ecs, "2", json!({})).await;
    until_steady(&ecs, "web").await;
    traffic.expect("2", "a rolling deployment").await;

    let pause = json!([{"targetType": "PAUSE", "lifecycleStages": ["POST_TEST_TRAFFIC_SHIFT"]}]);
    let arn = deploy(
        &ecs,
        "3",
        json!({"strategy": "BLUE_GREEN", "bakeTimeInMinutes": 10, "lifecycleHooks": pause}),
    )
    .await;
    let hook = eventually("it pauses", TASK_LIMIT, || async {
        let shown = ecs
            .call(
                "DescribeServiceDeployments",
                json!({"serviceDeploymentArns": [arn]}),
            )
            .await;
        shown["serviceDeployments"][0]["lifecycleHookDetails"][0]["hookId"]
            .as_str()
            .map(str::to_owned)
    })
    .await;
    until_curl("127.0.0.1:81", "3").await;
    traffic.expect("2", "the shift of test traffic").await;
    ecs.call(
        "ContinueServiceDeployment",
        json!({"serviceDeploymentArn": arn, "hookId": hook, "action": "CONTINUE"}),
    )
    .await;
    traffic.expect("3", "a blue/green switch").await;
    ecs.call(
        "StopServiceDeployment",
        json!({"serviceDeploymentArn": arn, "stopType": "ROLLBACK"}),
    )
    .await;
    until_steady(&ecs, "web").await;
    traffic.expect("2", "its rollback").await;

    ecs.call(
        "UpdateService",
        json!({"service": "web", "desiredCount": 2}),
    )
    .await;
    until_steady(&ecs, "web").await;
    traffic.expect("2", "a scale-in").await;
    let instance = ecs.service_tasks("web").await[0]["containerInstanceArn"].take();
    ecs.call(
        "UpdateContainerInstancesState",
        json!({"containerInstances": [instance], "status": "DRAINING"}),
    )
    .await;
    eventually("the instance is empty", TASK_LIMIT, || async {
        ecs.instances()
            .await
            .iter()
            .any(|one| one["containerInstanceArn"] == instance && one["runningTasksCount"] == 0)
            .then_some(())
    })
    .await;
    traffic.expect("2", "an instance drain").await;

    // Another binary's data plane takes over.
    let upgraded = cluster.directory().join("quorate");
    std::fs::copy(quorate_binary(), &upgraded).unwrap();
    for agent in ["a1", "a2"] {
        cluster
            .kill(agent)
            .and_then(|()| cluster.install(agent, &upgraded))
            .and_then(|()| cluster.start(agent))
            .unwrap();
    }
    let count = |pattern: String| {
        Command::new("pgrep")
            .args(["-c", "-f", &pattern])
            .output()
            .unwrap()
            .stdout
    };
    eventually("only the new data planes run", TASK_LIMIT, || async {
        (count(format!("{} dataplane", upgraded.display())) == b"2\n"
            && count(format!("dataplane {}/", cluster.directory().display())) == b"2\n")
            .then_some(())
    })
    .await;
    traffic.expect("2", "an agent upgrade").await;

    deploy(
        &ecs,
        "4",
        json!({"bakeTimeInMinutes": 0, "lifecycleHooks": []}),
    )
    .await;
    let leader = cluster.the_leader().await;
    cluster.kill(&leader).unwrap();
    until_steady(&ecs, "web").await;
    traffic.expect("4", "a leader kill in a deployment").await;
    for node in cluster
        .followers()
        .await
        .into_iter()
        .chain([cluster.the_leader().await])
    {
        cluster.kill(&node).unwrap();
    }
    traffic.expect("4", "a stop of all nodes").await;
}

#[tokio::test]
async fn an_exposed_service_finishes_a_long_request_and_rolls_back_from_unhealthy_targets() {
    let cluster = TestCluster::start_enrolled(|options| {
        (options.nodes, options.agents, options.node_arguments) =
            (1, 1, vec!["--healthy-after=1s".to_owned()]);
    })
    .await;
    let (ecs, operator) = (cluster.any(), Operator::of(&cluster));
    register_web(&ecs, "1").await;
    let breaker = json!({"deploymentCircuitBreaker": {"enable": true, "rollback": true, "thresholdConfiguration": {"type": "COUNT", "value": 1}}});
    ecs.call("CreateService", json!({"serviceName": "web", "taskDefinition": "web", "desiredCount": 1, "deploymentConfiguration": breaker})).await;
    for _ in 0..2 {
        assert!(
            operator
                .ok(&[
                    "service",
                    "expose",
                    "web",
                    "--port",
                    "8443",
                    "--host",
                    "shop.test",
                    "--tls"
                ])
                .starts_with("https://shop.test:8443/\n")
        );
    }
    until_steady(&ecs, "web").await;
    let request = "--insecure --resolve shop.test:8443:127.0.0.1 https://shop.test:8443/";
    assert_eq!(
        [curl(request), curl("--insecure https://127.0.0.1:8443/")],
        ["1", "No service is exposed under this name.\n"]
    );

    let long = std::thread::spawn(move || curl(&format!("--data 8 {request}")));
    until_curl(
        "127.0.0.1:6576/metrics",
        "quorate_proxy_in_flight{target_group=\"targetgroup/web-",
    )
    .await;
    eventually("the request is at the task", TASK_LIMIT, || async {
        curl("127.0.0.1:6576/metrics")
            .lines()
            .any(|line| line.starts_with("quorate_proxy_in_flight") && line.ends_with(" 1"))
            .then_some(())
    })
    .await;
    let task = ecs.task_arns().await;
    assert_eq!(
        ecs.call("StopTask", json!({"task": task[0]})).await["task"]["lastStatus"],
        "DEACTIVATING"
    );
    ecs.stopped(&task).await;
    assert_eq!(long.join().unwrap(), "1");

    let group = ecs.service("web").await["loadBalancers"][0]["targetGroupArn"].take();
    elb(&ecs, "ModifyTargetGroup", json!({"TargetGroupArn": group, "HealthCheckIntervalSeconds": 5, "UnhealthyThresholdCount": 2})).await;
    register_web(&ecs, "broken").await;
    ecs.call(
        "UpdateService",
        json!({"service": "web", "taskDefinition": "web"}),
    )
    .await;
    until_steady(&ecs, "web").await;
    let events = ecs.service("web").await["events"].to_string();
    assert!(
        events.contains("rolling back") && events.contains("these codes: [500]"),
        "{events}"
    );
    assert_eq!(curl(request), "1");
}

#[tokio::test]
async fn slow_expose_prints_no_url_for_a_wrong_port_and_can_be_corrected_behind_a_wildcard_rule() {
    let stage = backend::Stage::start().await;
    let (ecs, operator) = (&stage.ecs, Operator::of(&stage.cluster));
    let container = json!({
        "name": "app", "image": "none", "memory": 64, "command": ["/usr/bin/python3", client("web.py")],
        "environment": [{"name": "VERSION", "value": "1"}], "portMappings": [{"containerPort": 8080}, {"containerPort": 9}],
    });
    ecs.call(
        "RegisterTaskDefinition",
        json!({"family": "web", "containerDefinitions": [container]}),
    )
    .await;
    ecs.call(
        "CreateService",
        json!({"serviceName": "web", "taskDefinition": "web", "desiredCount": 1}),
    )
    .await;
    let empty = group(ecs, "empty", json!({})).await;
    let listener = listener(
        ecs,
        &balancer(ecs, "quorate", json!({})).await,
        80,
        &empty,
        json!({}),
    )
    .await;
    elb(ecs, "CreateRule", json!({"ListenerArn": listener, "Priority": 1, "Conditions": [{"Field": "host-header", "Values": ["*.test"]}], "Actions": forward(&empty)})).await;
    let expose = |port| {
        operator.run(&[
            "service",
            "expose",
            "web",
            "--host",
            "shop.test",
            "--container-port",
            port,
        ])
    };
    let (code, printed, why) = expose("9");
    assert!(
        code == 1 && printed.is_empty() && why.contains("a new task has failed"),
        "{why}"
    );
    let (_, printed, why) = expose("8080");
    assert!(printed.starts_with("http://shop.test/\n"), "{why}");
    assert_eq!(curl("-H Host:shop.test 127.0.0.1"), "1");
    assert!(ecs.service("web").await["loadBalancers"][1].is_null());
}
