//! Tests the API operations that Amazon's ECS agent calls.

use super::*;

fn registration(more: Value) -> Value {
    let mut input = json!({
        "totalResources": [
            {"name": "CPU", "type": "INTEGER", "integerValue": 2048}, {"name": "MEMORY", "type": "INTEGER", "integerValue": 512},
            {"name": "PORTS", "type": "STRINGSET", "stringSetValue": ["22", "2376"]}, {"name": "PORTS_UDP", "type": "STRINGSET", "stringSetValue": []},
        ],
        "versionInfo": {"agentVersion": "1.105.1"}, "attributes": [{"name": "ecs.os-type", "value": "linux"}, {"name": "bare"}],
        "platformDevices": [{"id": "gpu-0", "type": "GPU"}], "instanceIdentityDocument": "", "tags": [{"key": "rack", "value": "a"}],
    });
    let more = more.as_object().unwrap().clone();
    input.as_object_mut().unwrap().extend(more);
    input
}

fn register(api: &mut TestApi, more: Value) -> Value {
    api.ok("RegisterContainerInstance", registration(more))["containerInstance"].clone()
}

#[test]
fn an_instance_that_is_registered_by_a_call_is_known_and_takes_no_tasks() {
    let mut api = TestApi::new();
    api.register(&web());
    let made = register(&mut api, json!({}));
    assert_eq!(
        (&made["status"], &made["agentConnected"]),
        (&json!("ACTIVE"), &json!(false))
    );
    assert_eq!(made["tags"], json!([{"key": "rack", "value": "a"}]));
    assert_eq!(made["versionInfo"]["agentVersion"], "1.105.1");
    for attribute in [
        json!({"name": "ecs.os-type", "value": "linux"}),
        json!({"name": "bare"}),
    ] {
        assert!(
            made["attributes"].as_array().unwrap().contains(&attribute),
            "{made}"
        );
    }
    let arn = made["containerInstanceArn"].clone();
    assert_eq!(
        api.ok("ListContainerInstances", json!({}))["containerInstanceArns"],
        json!([arn])
    );
    let ran = api.ok("RunTask", json!({"taskDefinition": "web"}));
    assert_eq!(ran["failures"][0]["reason"], "AGENT");
    // The same machine again, with less memory than before.
    let again = json!({"containerInstanceArn": arn, "totalResources": [{"name": "CPU", "integerValue": 1024}, {"name": "MEMORY", "integerValue": 256}]});
    let again = register(&mut api, again);
    assert_eq!(again["containerInstanceArn"], arn);
    assert_eq!(again["registeredResources"][1]["integerValue"], 256);
    let gone = json!({"containerInstance": arn});
    let gone = api.ok("DeregisterContainerInstance", gone);
    assert_eq!(gone["containerInstance"]["status"], "INACTIVE");
}

#[test]
fn a_registration_that_is_sent_again_makes_one_instance() {
    let mut api = TestApi::new();
    let token = |token: &str| json!({ "clientToken": token });
    let made = register(&mut api, token("t-1"));
    let again = register(&mut api, token("t-1"));
    assert_eq!(again["containerInstanceArn"], made["containerInstanceArn"]);
    let other = register(&mut api, token("t-2"));
    assert_ne!(other["containerInstanceArn"], made["containerInstanceArn"]);
    assert_eq!(api.state.instances().count(), 2);
}

#[test]
fn registrations_that_can_not_be_are_refused() {
    let mut api = TestApi::new();
    let connected = api.instance(1, "default");
    let connected = api
        .arn_scope
        .instance(&"default".parse().unwrap(), connected);
    let refused = |api: &mut TestApi, more: Value| {
        api.refused("RegisterContainerInstance", registration(more))
    };
    let (kind, text) = refused(&mut api, json!({ "containerInstanceArn": connected }));
    assert!(
        kind == Refused::Client && text.contains("own agent is connected"),
        "{text}"
    );
    assert_eq!(
        refused(&mut api, json!({"cluster": "nowhere"})).0,
        Refused::ClusterNotFound
    );
    for more in [
        json!({"containerInstanceArn": "mi-0123456789abcdef0"}),
        json!({"totalResources": []}),
        json!({"totalResources": [{"name": "CPU", "integerValue": 1}, {"name": "MEMORY", "integerValue": -1}]}),
        json!({"totalResources": [{"name": "CPU", "integerValue": 1}, {"name": "MEMORY", "integerValue": 1}, {"name": "PORTS", "stringSetValue": ["70000"]}]}),
        json!({"tags": [{"key": "aws:x", "value": "y"}]}),
        json!({"versionInfo": {"agentVersion": "x".repeat(256)}}),
    ] {
        assert_eq!(
            refused(&mut api, more.clone()).0,
            Refused::InvalidParameter,
            "{more}"
        );
    }
}

#[test]
fn the_endpoint_is_the_node_that_was_called() {
    let mut api = TestApi::new();
    let (kind, _) = api.refused("DiscoverPollEndpoint", json!({}));
    assert_eq!(kind, Refused::Server);
    let record = |api: &mut TestApi, number: u64| {
        api.apply(Command::RecordNode {
            node: NodeId(number),
            store: quorate_core::ids::StoreId::from_u128(number.into()),
            peer_address: format!("10.0.0.{number}:6571"),
            api_address: format!("10.0.0.{number}:6570"),
            version: "0.1.0".into(),
            state_version: StateVersion::NEWEST,
        })
        .unwrap();
    };
    record(&mut api, 1);
    let other = api.ok("DiscoverPollEndpoint", json!({}));
    assert_eq!(other["endpoint"], "http://10.0.0.1:6570/");
    // The node that handles the call is node 2.
    record(&mut api, 2);
    let found = api.ok("DiscoverPollEndpoint", json!({}));
    assert_eq!(found["endpoint"], "http://10.0.0.2:6570/");
    assert_eq!(found["telemetryEndpoint"], found["endpoint"]);
    let (kind, _) = api.refused(
        "DiscoverPollEndpoint",
        json!({"containerInstance": "mi-0123456789abcdef0"}),
    );
    assert_eq!(kind, Refused::InvalidParameter);
}

/// Sets up a task whose instance's agent is disconnected.
fn unreported() -> (TestApi, String) {
    let mut api = TestApi::with_room();
    let ran = api.ok("RunTask", json!({"taskDefinition": "web"}));
    let task = ran["tasks"][0]["taskArn"].as_str().unwrap().to_owned();
    api.apply(Command::Disconnect {
        instance: InstanceId::from_u128(1),
        session: session(1),
    })
    .unwrap();
    (api, task)
}

fn described(api: &mut TestApi, task: &str) -> Value {
    api.ok("DescribeTasks", json!({"tasks": [task]}))["tasks"][0].clone()
}

#[test]
fn states_of_tasks_are_taken_forward_only() {
    let (mut api, task) = unreported();
    let running = json!({
        "task": task, "status": "RUNNING", "pullStartedAt": 1.5, "pullStoppedAt": 2.5,
        "containers": [{"containerName": "app", "status": "RUNNING", "runtimeId": "feed", "imageDigest": "sha256:1",
            "networkBindings": [{"containerPort": 80, "hostPort": 61234, "protocol": "tcp", "bindIP": "0.0.0.0"}]}],
    });
    for _ in 0..2 {
        let response = api.ok("SubmitTaskStateChange", running.clone());
        assert_eq!(response["acknowledgment"], "ACCEPT");
        let now = described(&mut api, &task);
        assert_eq!(now["lastStatus"], "RUNNING");
        assert_eq!(now["pullStartedAt"], 1.5);
        assert_eq!(now["containers"][0]["runtimeId"], "feed");
        assert_eq!(
            now["containers"][0]["networkBindings"][0]["hostPort"],
            61234
        );
    }
    let container = json!({"task": task, "containerName": "app", "status": "STOPPED", "exitCode": 3, "reason": "crashed"});
    api.ok("SubmitContainerStateChange", container);
    let now = described(&mut api, &task);
    assert_eq!(
        (&now["lastStatus"], &now["containers"][0]["exitCode"]),
        (&json!("RUNNING"), &json!(3))
    );
    api.ok(
        "SubmitTaskStateChange",
        json!({"task": task, "status": "STOPPED", "reason": "Essential container in task exited"}),
    );
    let ended = described(&mut api, &task);
    assert_eq!(ended["lastStatus"], "STOPPED");
    assert_eq!(ended["stoppedReason"], "Essential container in task exited");
    api.ok("SubmitTaskStateChange", running);
    assert_eq!(described(&mut api, &task)["lastStatus"], "STOPPED");
}

#[test]
fn states_that_can_not_be_are_refused() {
    let (mut api, task) = unreported();
    for (operation, input) in [
        (
            "SubmitTaskStateChange",
            json!({"task": "0123456789abcdef0123456789abcdef", "status": "RUNNING"}),
        ),
        (
            "SubmitTaskStateChange",
            json!({"task": task, "status": "DONE"}),
        ),
        (
            "SubmitTaskStateChange",
            json!({"task": task, "status": "RUNNING", "reason": "x".repeat(1025)}),
        ),
        (
            "SubmitTaskStateChange",
            json!({"task": task, "containers": [{"containerName": "nobody", "status": "RUNNING"}]}),
        ),
        (
            "SubmitTaskStateChange",
            json!({"task": task, "attachments": [{"attachmentArn": "a", "status": "ATTACHED"}]}),
        ),
        (
            "SubmitContainerStateChange",
            json!({"task": task, "containerName": "nobody", "status": "RUNNING"}),
        ),
        (
            "SubmitContainerStateChange",
            json!({"task": task, "containerName": "app", "status": "GONE"}),
        ),
        (
            "SubmitAttachmentStateChanges",
            json!({"attachments": [{"attachmentArn": "a", "status": "ATTACHED"}]}),
        ),
    ] {
        let (kind, text) = api.refused(operation, input.clone());
        assert_eq!(kind, Refused::InvalidParameter, "{input}: {text}");
    }
    let none = api.ok("SubmitAttachmentStateChanges", json!({"attachments": []}));
    assert_eq!(none["acknowledgment"], "ACCEPT");
    // A connected agent reports its own tasks, so the API rejects submissions for them.
    let mut api = TestApi::with_room();
    let ran = api.ok("RunTask", json!({"taskDefinition": "web"}));
    let input = json!({"task": ran["tasks"][0]["taskArn"], "status": "STOPPED"});
    let (kind, _) = api.refused("SubmitTaskStateChange", input);
    assert_eq!(kind, Refused::Client);
}
