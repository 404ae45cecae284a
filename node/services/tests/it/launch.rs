//! Tests RunTask and StartTask.

use super::*;

fn run(extra: Value) -> Value {
    let mut input = json!({"taskDefinition": "web"});
    input
        .as_object_mut()
        .unwrap()
        .extend(extra.as_object().unwrap().clone());
    input
}

#[test]
fn a_new_task_has_all_that_clients_look_for() {
    let mut api = TestApi::with_room();
    let ran = api.ok(
        "RunTask",
        run(json!({"startedBy": "me", "tags": [{"key": "a", "value": "b"}]})),
    );
    assert_eq!(ran["failures"], json!([]));
    let task = &ran["tasks"][0];
    let expected = json!({
        "attachments": [], "attributes": [{"name": "ecs.cpu-architecture", "value": "x86_64"}],
        "availabilityZone": "rack-1", "clusterArn": "arn:aws:ecs:us-east-1:000000000000:cluster/default",
        "connectivity": "CONNECTED", "cpu": "100", "memory": "128", "desiredStatus": "RUNNING", "lastStatus": "PENDING",
        "containerInstanceArn": "arn:aws:ecs:us-east-1:000000000000:container-instance/default/mi-00000000000000001",
        "enableExecuteCommand": false, "group": "family:web", "healthStatus": "UNKNOWN", "launchType": "EXTERNAL",
        "overrides": {"containerOverrides": [{"name": "app"}], "inferenceAcceleratorOverrides": []},
        "startedBy": "me", "tags": [{"key": "a", "value": "b"}], "version": 1,
        "taskDefinitionArn": "arn:aws:ecs:us-east-1:000000000000:task-definition/web:1",
    });
    for (member, value) in expected.as_object().unwrap() {
        assert_eq!(&task[member], value, "{member}");
    }
    let container = &task["containers"][0];
    assert_eq!(
        container["networkBindings"],
        json!([{"bindIP": "0.0.0.0", "containerPort": 80, "hostPort": 61000, "protocol": "tcp"}])
    );
    assert_eq!(
        (&container["cpu"], &container["memory"]),
        (&json!("100"), &json!("128"))
    );
    assert_eq!(
        (
            container.get("exitCode"),
            container.get("memoryReservation")
        ),
        (None, None)
    );
}

#[test]
fn where_there_is_no_room_each_instance_says_why() {
    let mut api = TestApi::with_room();
    let ran = api.ok("RunTask", run(json!({"count": 10})));
    assert_eq!(ran["tasks"].as_array().unwrap().len(), 8);
    assert_eq!(
        ran["failures"],
        json!([{"arn": "arn:aws:ecs:us-east-1:000000000000:container-instance/default/mi-00000000000000001", "reason": "RESOURCE:MEMORY"}])
    );
}

#[test]
fn a_family_by_arn_is_its_newest_revision() {
    let mut api = TestApi::with_room();
    api.register(&web());
    // Terraform's `arn_without_revision`.
    let family = "arn:aws:ecs:us-east-1:000000000000:task-definition/web";
    let ran = api.ok("RunTask", json!({ "taskDefinition": family }));
    assert_eq!(ran["tasks"][0]["taskDefinitionArn"], format!("{family}:2"));
}

#[test]
fn an_empty_cluster_and_unusable_definitions_are_refused() {
    let mut api = TestApi::new();
    api.register(&web());
    assert_eq!(
        api.refused("RunTask", run(json!({}))),
        (
            Refused::InvalidParameter,
            "No Container Instances were found in your cluster.".into()
        )
    );
    api.instance(1, "default");
    let mut refusal = |definition: &str| {
        api.refused("RunTask", json!({ "taskDefinition": definition }))
            .1
    };
    assert_eq!(refusal("nope"), "TaskDefinition not found.");
    assert_eq!(refusal("web:2"), "TaskDefinition not found.");
    assert!(refusal("a/b").contains("Invalid identifier"));
    api.ok(
        "DeregisterTaskDefinition",
        json!({"taskDefinition": "web:1"}),
    );
    for inactive in ["web:1", "web"] {
        let refusal = api.refused("RunTask", json!({ "taskDefinition": inactive }));
        assert_eq!(
            refusal,
            (Refused::Client, "TaskDefinition is inactive".into())
        );
    }
    assert_eq!(
        api.refused("RunTask", run(json!({"cluster": "nope"}))).0,
        Refused::ClusterNotFound
    );
}

#[test]
fn a_token_starts_its_tasks_once() {
    let mut api = TestApi::with_room();
    let input = run(json!({"clientToken": "t-1", "count": 2}));
    let first = api.ok("RunTask", input.clone());
    let arns = |answer: &Value| [0, 1].map(|n| answer["tasks"][n]["taskArn"].clone());
    // The request still counts as a repeat if it names the cluster differently, and if its definition is gone by now.
    api.ok(
        "DeregisterTaskDefinition",
        json!({"taskDefinition": "web:1"}),
    );
    let mut again = input;
    again["cluster"] = json!("arn:aws:ecs:us-east-1:000000000000:cluster/default");
    assert_eq!(arns(&api.ok("RunTask", again)), arns(&first));
    assert_eq!(api.state.tasks().count(), 2);
    let other = api
        .call("RunTask", run(json!({"clientToken": "t-1", "count": 3})))
        .unwrap_err();
    assert_eq!(other.kind(), Refused::Conflict);
    let body: Value = serde_json::from_slice(&other.render()).unwrap();
    let mut ids: Vec<_> = body["resourceIds"].as_array().unwrap().clone();
    let mut expected = arns(&first).to_vec();
    ids.sort_by_key(Value::to_string);
    expected.sort_by_key(Value::to_string);
    assert_eq!(ids, expected);
    for token in ["with space", "ä", &"x".repeat(65)] {
        assert_eq!(
            api.refused("RunTask", run(json!({ "clientToken": token })))
                .0,
            Refused::InvalidParameter
        );
    }
}

#[test]
fn a_token_remembers_why_not_all_were_placed() {
    let mut api = TestApi::with_room();
    let input = run(json!({
        "clientToken": "t-1", "count": 2, "placementConstraints": [{"type": "distinctInstance"}],
    }));
    let first = api.ok("RunTask", input.clone());
    let counts = |list: &str| first[list].as_array().unwrap().len();
    assert_eq!((counts("tasks"), counts("failures")), (1, 1));
    let again = api.ok("RunTask", input);
    assert_eq!(again["failures"], first["failures"]);
    assert_eq!(again["tasks"][0]["taskArn"], first["tasks"][0]["taskArn"]);
}

#[test]
fn a_call_that_is_repeated_fails_where_it_failed() {
    let mut api = TestApi::with_room();
    let alone = json!([{"type": "distinctInstance"}]);
    let run = |group: &str| run(json!({"count": 2, "group": group, "placementConstraints": alone}));
    let mut with_token = run("a");
    with_token["clientToken"] = json!("t-1");
    let one = "mi-00000000000000001";
    let port = json!([{"containerPort": 80, "hostPort": 8080}]);
    let container = json!({"name": "app", "image": "i", "memory": 16, "portMappings": port});
    api.register(&json!({"family": "one-port", "containerDefinitions": [container]}));
    let start =
        json!({"taskDefinition": "one-port", "containerInstances": [one, one, one, "gone"]});
    for (operation, input, failed) in [
        ("RunTask", with_token, 1),
        ("RunTask", run("b"), 1),
        ("StartTask", start, 3),
    ] {
        let response = api.ok(operation, input.clone());
        let failures = response["failures"].as_array().unwrap();
        assert_eq!(
            (response["tasks"][0].is_object(), failures.len()),
            (true, failed),
            "{response}"
        );
        // Retry the request at a leader that finds the stored reply in the state.
        let input = find("ecs", operation)
            .unwrap()
            .input(input.to_string().as_bytes())
            .unwrap();
        let again =
            ecs::failures_again(&api.context(find("ecs", operation).unwrap()), input).unwrap();
        assert_eq!(json!(again), response["failures"]);
    }
}

#[test]
fn a_token_outlives_its_tasks() {
    let mut api = TestApi::with_room();
    let input = run(json!({"clientToken": "t-1"}));
    let task = api.ok("RunTask", input.clone())["tasks"][0].clone();
    api.observe(TestApi::id(&task), TaskStatus::Stopped, Some(0));
    let tasks = vec![TestApi::id(&task)];
    api.apply(Command::Forget { tasks }).unwrap();
    let again = api.ok("RunTask", input);
    assert_eq!(
        again,
        json!({"tasks": [], "failures": [{"arn": task["taskArn"], "reason": "MISSING"}]})
    );
}

#[test]
fn limits_hold() {
    let mut api = TestApi::with_room();
    for wrong in [
        json!({"count": 0}),
        json!({"count": 11}),
        json!({"startedBy": "x".repeat(129)}),
        json!({"group": "x".repeat(256)}),
        json!({"group": "service:web"}),
        json!({"propagateTags": "SERVICE"}),
        json!({"launchType": "EC2", "capacityProviderStrategy": [{"capacityProvider": "a"}]}),
        json!({"tags": [{"key": "aws:x", "value": ""}]}),
        json!({"overrides": {"containerOverrides": [{"name": "app", "command": ["x".repeat(8192)]}]}}),
        json!({"overrides": {"containerOverrides": [{"name": "other"}]}}),
        json!({"overrides": {"containerOverrides": [{"name": "app"}, {"name": "app"}]}}),
        json!({"overrides": {"containerOverrides": [{"name": "app", "cpu": -1}]}}),
        json!({"overrides": {"cpu": "1 GB"}}),
        json!({"overrides": {"containerOverrides": [{"name": "app", "environmentFiles": [{"value": "v", "type": "s3"}]}]}}),
    ] {
        assert_eq!(
            api.refused("RunTask", run(wrong.clone())).0,
            Refused::InvalidParameter,
            "{wrong}"
        );
    }
    assert_eq!(api.state.tasks().count(), 0);
}

#[test]
fn what_cannot_work_yet_is_refused_and_empty_lists_ask_for_nothing() {
    let mut api = TestApi::with_room();
    for members in [
        json!({"launchType": "MANAGED_INSTANCES"}),
        json!({"platformVersion": "1.3.0"}),
    ] {
        assert_eq!(
            api.refused("RunTask", run(members.clone())).0,
            Refused::UnsupportedFeature,
            "{members}"
        );
    }
    let empty = json!({"capacityProviderStrategy": [], "placementConstraints": [], "placementStrategy": [], "tags": [],
        "volumeConfigurations": [], "networkConfiguration": {}, "overrides": {"containerOverrides": []}, "clientToken": "",
        "launchType": "EC2", "placementStrategy": [{"type": "spread", "field": "instanceId"}]});
    let ran = api.ok("RunTask", run(empty));
    assert_eq!(ran["tasks"][0]["launchType"], "EC2");
}

#[test]
fn definitions_that_ask_for_more_than_agents_give_are_not_run() {
    let mut api = TestApi::with_room();
    let with = |member: &str, value: Value| {
        let mut definition = web();
        definition["containerDefinitions"][0][member] = value;
        definition
    };
    let mut windows = web();
    windows["runtimePlatform"] = json!({"operatingSystemFamily": "WINDOWS_SERVER_2022_CORE"});
    let accelerator = json!([{"type": "InferenceAccelerator", "value": "a"}]);
    let secrets = json!([{"name": "A", "valueFrom": "b"}]);
    for definition in [
        windows,
        with("resourceRequirements", accelerator),
        with("credentialSpecs", json!(["credentialspec:a"])),
    ] {
        api.register(&definition);
        assert_eq!(
            api.refused("RunTask", run(json!({}))).0,
            Refused::UnsupportedFeature,
            "{definition}"
        );
    }
    // The instance runs an agent of the first release.
    api.register(&with("secrets", secrets));
    assert_eq!(
        api.ok("RunTask", run(json!({})))["failures"][0]["reason"],
        "ATTRIBUTE"
    );
    api.register(&with("privileged", json!(false)));
    api.register(&with("links", json!([])));
    let sizes = json!({"overrides": {"cpu": "0.25 vCPU", "memory": "", "containerOverrides": [{"name": "app", "memory": 0}]}});
    assert_eq!(api.ok("RunTask", run(sizes))["tasks"][0]["cpu"], "256");
}

#[test]
fn overrides_and_tags_are_shown_as_given() {
    let mut api = TestApi::with_room();
    let mut definition = web();
    definition["tags"] =
        json!([{"key": "a", "value": "definition"}, {"key": "b", "value": "definition"}]);
    definition["containerDefinitions"]
        .as_array_mut()
        .unwrap()
        .push(json!({"name": "side", "image": "x", "memory": 16}));
    api.register(&definition);
    let ran = api.ok(
        "RunTask",
        run(json!({"overrides": {"containerOverrides": [{"name": "app", "command": ["x"], "memory": 256}], "taskRoleArn": "r"},
            "tags": [{"key": "a", "value": "mine"}], "propagateTags": "TASK_DEFINITION", "enableECSManagedTags": true})),
    );
    let task = &ran["tasks"][0];
    assert_eq!(
        task["overrides"],
        json!({"containerOverrides": [{"name": "app", "command": ["x"], "memory": 256}, {"name": "side"}],
            "inferenceAcceleratorOverrides": [], "taskRoleArn": "r"})
    );
    assert_eq!(task["memory"], "272");
    assert_eq!(
        task["tags"],
        json!([{"key": "a", "value": "mine"}, {"key": "b", "value": "definition"}, {"key": "aws:ecs:clusterName", "value": "default"}])
    );
}

#[test]
fn an_instance_that_is_named_twice_gets_two_tasks_or_as_many_as_fit() {
    let mut api = TestApi::with_room();
    let port = json!([{"containerPort": 80, "hostPort": 8080}]);
    let container = json!({"name": "app", "image": "i", "memory": 16, "portMappings": port});
    api.ok(
        "RegisterTaskDefinition",
        json!({"family": "one-port", "containerDefinitions": [container]}),
    );
    let twice = |definition| json!({"taskDefinition": definition, "containerInstances": ["mi-00000000000000001", "mi-00000000000000001"]});
    let started = api.ok("StartTask", twice("web"));
    assert_eq!(started["tasks"].as_array().unwrap().len(), 2);
    let started = api.ok("StartTask", twice("one-port"));
    assert_eq!(started["tasks"].as_array().unwrap().len(), 1);
    assert_eq!(started["failures"][0]["reason"], "RESOURCE:PORTS");
}

#[test]
fn start_task_goes_where_it_is_told() {
    let mut api = TestApi::with_room();
    api.instance(2, "default");
    api.ok("CreateCluster", json!({"clusterName": "other"}));
    let far = api.instance(3, "other");
    let near = ["mi-00000000000000002", "mi-0000000000000000f"];
    let chosen = json!([near[0], near[1], far.to_string(), "nonsense"]);
    let started = api.ok(
        "StartTask",
        json!({"taskDefinition": "web", "containerInstances": chosen}),
    );
    assert_eq!(started["tasks"].as_array().unwrap().len(), 1);
    assert!(
        started["tasks"][0]["containerInstanceArn"]
            .as_str()
            .unwrap()
            .ends_with(near[0])
    );
    let failures = started["failures"].as_array().unwrap();
    assert_eq!(failures.len(), 3);
    assert!(
        failures
            .iter()
            .all(|failure| failure["reason"] == "MISSING")
    );
    api.ok(
        "DeregisterContainerInstance",
        json!({"containerInstance": near[0], "force": true}),
    );
    let started = api.ok(
        "StartTask",
        json!({"taskDefinition": "web", "containerInstances": [near[0]]}),
    );
    assert_eq!(
        (&started["tasks"], &started["failures"][0]["reason"]),
        (&json!([]), &json!("INACTIVE"))
    );
    let long = json!({"taskDefinition": "web", "containerInstances": [near[0]], "startedBy": "x".repeat(37)});
    assert_eq!(api.refused("StartTask", long).0, Refused::InvalidParameter);
    let none = json!({"taskDefinition": "web", "containerInstances": []});
    assert_eq!(api.refused("StartTask", none).0, Refused::InvalidParameter);
}

#[test]
fn a_volume_is_configured_at_launch_unless_its_data_should_outlive_the_task() {
    let mut api = TestApi::with_room();
    let container = json!({"name": "app", "image": "i", "memory": 8});
    api.register(&json!({"family": "ebs", "containerDefinitions": [container], "volumes": [{"name": "data", "configuredAtLaunch": true}]}));
    let with = |name: &str, mut ebs: Value| {
        ebs["roleArn"] = json!("arn:aws:iam::000000000000:role/ebs");
        json!({"taskDefinition": "ebs", "volumeConfigurations": [{"name": name, "managedEBSVolume": ebs}]})
    };
    api.ok("RunTask", with("data", json!({"sizeInGiB": 10})));
    for (request, expected) in [
        (with("other", json!({})), Refused::InvalidParameter),
        (
            with("data", json!({"snapshotId": "snap-1"})),
            Refused::UnsupportedFeature,
        ),
        (
            with(
                "data",
                json!({"terminationPolicy": {"deleteOnTermination": false}}),
            ),
            Refused::UnsupportedFeature,
        ),
    ] {
        assert_eq!(api.refused("RunTask", request).0, expected);
    }

    let mut service = with("data", json!({"sizeInGiB": 10}));
    service["serviceName"] = json!("db");
    service["desiredCount"] = json!(0);
    let shown = |answer: Value| answer["service"]["deployments"][0]["volumeConfigurations"].clone();
    assert_eq!(
        shown(api.ok("CreateService", service.clone())),
        service["volumeConfigurations"]
    );
    let update = json!({"service": "db", "taskDefinition": "web"});
    assert_eq!(shown(api.ok("UpdateService", update)), json!([]));
}

#[test]
fn a_cluster_without_instances_runs_confined_fargate_tasks_on_those_of_the_default_cluster() {
    let mut api = TestApi::with_room();
    api.ok("CreateCluster", json!({"clusterName": "shop"}));
    let mut privileged = web();
    (
        privileged["family"],
        privileged["containerDefinitions"][0]["privileged"],
    ) = ("root".into(), true.into());
    api.register(&privileged);
    let launch = |cluster: &str, family: &str, kind: &str| json!({"cluster": cluster, "taskDefinition": family, "launchType": kind, "group": "g", "placementConstraints": [{"type": "distinctInstance"}]});
    for cluster in ["default", "shop"] {
        let task = api.ok("RunTask", launch(cluster, "web", "FARGATE"))["tasks"][0].take();
        assert!(
            task["clusterArn"].as_str().unwrap().ends_with(cluster)
                && task["containerInstanceArn"]
                    .as_str()
                    .unwrap()
                    .contains("/default/"),
            "{task}"
        );
    }
    let waiting = api.ok("RunTask", launch("shop", "web", "FARGATE"))["tasks"][0].take();
    assert_eq!(
        waiting["lastStatus"], "PROVISIONING",
        "its own group is on the instance"
    );
    api.ok(
        "StopTask",
        json!({"cluster": "shop", "task": waiting["taskArn"]}),
    );
    for (family, kind) in [("web", "EC2"), ("root", "FARGATE")] {
        assert_eq!(
            api.call("RunTask", launch("shop", family, kind)),
            Err(Exception::no_container_instances())
        );
    }
    api.snapshot();
    let own = api.instance(2, "shop");
    assert!(
        api.ok("RunTask", launch("shop", "web", "FARGATE"))["tasks"][0]["containerInstanceArn"]
            .as_str()
            .unwrap()
            .ends_with(&format!("shop/{own}"))
    );
}

/// Runs a Fargate task that needs `memory_mib`, and returns the task.
fn run_job(api: &mut TestApi, cluster: &str, memory_mib: u64) -> Value {
    let container = json!({"name": "app", "image": "app", "memory": memory_mib});
    api.register(&json!({"family": "job", "containerDefinitions": [container]}));
    let input = json!({"cluster": cluster, "taskDefinition": "job", "launchType": "FARGATE"});
    api.ok("RunTask", input)["tasks"][0].take()
}

#[test]
fn a_job_that_never_gets_room_ends_with_an_exit_code() {
    let mut api = TestApi::with_room();
    let first = TestApi::id(&run_job(&mut api, "default", 900));
    api.observe(first, TaskStatus::Running, None);
    let waiting = run_job(&mut api, "default", 900);
    assert!(waiting["containers"][0]["exitCode"].is_null());
    api.skip_ms(Policy::default().queue_timeout_ms);
    api.wait(0);
    let ended = api.ok("DescribeTasks", json!({"tasks": [waiting["taskArn"]]}))["tasks"][0].take();
    assert_eq!(ended["stopCode"], "TaskFailedToStart");
    assert_eq!(ended["containers"][0]["exitCode"], 137);
}

#[test]
fn a_job_that_is_stopped_while_it_waits_ends_with_an_exit_code() {
    let mut api = TestApi::with_room();
    run_job(&mut api, "default", 900);
    let waiting = run_job(&mut api, "default", 900);
    assert_eq!(waiting["lastStatus"], "PROVISIONING");
    api.ok("StopTask", json!({"task": waiting["taskArn"]}));
    let ended = api.ok("DescribeTasks", json!({"tasks": [waiting["taskArn"]]}))["tasks"][0].take();
    assert_eq!(ended["stopCode"], "UserInitiated");
    assert_eq!(ended["containers"][0]["exitCode"], 137);
}

#[test]
fn a_restore_does_not_start_a_waiting_job_again() {
    let mut api = TestApi::with_room();
    run_job(&mut api, "default", 900);
    let waiting = run_job(&mut api, "default", 900);
    let mode = quorate_core::restoration::Mode::Standby;
    for command in restoration::first_commands(&api.state, mode, api.state.now()) {
        api.apply(command).unwrap();
    }
    let ended = api.ok("DescribeTasks", json!({"tasks": [waiting["taskArn"]]}))["tasks"][0].take();
    assert_eq!(ended["stopCode"], "TaskFailedToStart");
}

#[test]
fn the_machine_with_local_data_is_protected_from_the_first_task_on() {
    for is_service in [true, false] {
        let mut api = TestApi::new();
        let instance = NewInstance {
            resources: Resources {
                cpu_units: 1024,
                memory_mib: 1024,
                ..Resources::default()
            },
            attributes: [("quorate.capability.volumes".into(), "".into())].into(),
            session: session(1),
            ..quorate_core::samples::instance(1)
        };
        api.apply(Command::RegisterInstance(Box::new(instance)))
            .unwrap();
        let container = json!({"name": "app", "image": "app", "memory": 64, "mountPoints": [{"sourceVolume": "data", "containerPath": "/data"}]});
        let volume = json!({"name": "data", "host": {"sourcePath": "/srv/data"}});
        api.register(
            &json!({"family": "job", "containerDefinitions": [container], "volumes": [volume]}),
        );
        let holders = |api: &mut TestApi| {
            api.own_ok("ListVolumes", json!({}))["instancesWithLocalData"]
                .as_array()
                .map_or(0, Vec::len)
        };
        assert_eq!(holders(&mut api), 0);
        if is_service {
            api.ok(
                "CreateService",
                json!({"serviceName": "db", "taskDefinition": "job", "desiredCount": 1}),
            );
            api.wait(0);
        } else {
            api.ok("RunTask", json!({"taskDefinition": "job"}));
        }
        let task = api.state.tasks().next().unwrap().id;
        api.observe(task, TaskStatus::Running, None);
        if !is_service {
            api.observe(task, TaskStatus::Stopped, Some(0));
        }
        assert_eq!(holders(&mut api), 1, "{is_service}");
    }
}

#[test]
fn the_jobs_of_another_cluster_do_not_starve_a_large_job() {
    let mut api = TestApi::with_room();
    api.ok("CreateCluster", json!({"clusterName": "shop"}));
    let first = TestApi::id(&run_job(&mut api, "default", 400));
    api.observe(first, TaskStatus::Running, None);
    let large = TestApi::id(&run_job(&mut api, "shop", 900));
    api.skip_ms(60_000);
    let later = TestApi::id(&run_job(&mut api, "default", 400));
    api.wait(0);
    assert!(api.state.task(&later).is_none());
    api.observe(first, TaskStatus::Stopped, Some(0));
    api.wait(0);
    assert!(api.state.task(&large).is_some());
}
