//! Tests capacity providers, strategies, launch types, and tasks that wait for capacity.

use super::*;

const GROUP_ARN: &str =
    "arn:aws:autoscaling:us-east-1:000000000000:autoScalingGroup:1:autoScalingGroupName/workers";

fn attach(api: &mut TestApi, providers: &Value, strategy: &Value) -> Value {
    api.ok(
        "PutClusterCapacityProviders",
        json!({"cluster": "default", "capacityProviders": providers, "defaultCapacityProviderStrategy": strategy}),
    )["cluster"]
        .clone()
}

fn mark(api: &mut TestApi, instance: InstanceId, provider: &str) {
    let attribute = json!({"name": "quorate.capacity-provider", "value": provider, "targetId": instance.to_string()});
    api.ok("PutAttributes", json!({ "attributes": [attribute] }));
}

/// Sets up a cluster with the provider `own`. Instance 1 belongs to that provider, and has room for eight tasks.
pub(super) fn with_provider() -> TestApi {
    let mut api = TestApi::with_room();
    api.ok("CreateCapacityProvider", json!({"name": "own"}));
    attach(&mut api, &json!(["own"]), &json!([]));
    mark(&mut api, InstanceId::from_u128(1), "own");
    api
}

fn on_own(count: u32) -> Value {
    json!({"taskDefinition": "web", "count": count, "startedBy": "me",
        "capacityProviderStrategy": [{"capacityProvider": "own"}]})
}

#[test]
fn a_provider_is_made_described_updated_and_deleted() {
    let mut api = TestApi::with_room();
    let group = json!({"autoScalingGroupArn": GROUP_ARN, "managedScaling": {"status": "DISABLED", "targetCapacity": 100}});
    let input = json!({"name": "own", "autoScalingGroupProvider": group, "tags": [{"key": "a", "value": "b"}]});
    let made = api.ok("CreateCapacityProvider", input.clone())["capacityProvider"].clone();
    let arn = "arn:aws:ecs:us-east-1:000000000000:capacity-provider/own";
    let expected = json!({
        "capacityProviderArn": arn, "name": "own", "status": "ACTIVE", "type": "EC2_AUTOSCALING", "updateStatus": "CREATE_COMPLETE",
        "tags": [{"key": "a", "value": "b"}],
        "autoScalingGroupProvider": {"autoScalingGroupArn": GROUP_ARN, "managedDraining": "DISABLED",
            "managedScaling": {"status": "DISABLED", "targetCapacity": 100}, "managedTerminationProtection": "DISABLED"},
    });
    assert_eq!(made, expected);
    let (kind, text) = api.refused("CreateCapacityProvider", input.clone());
    assert_eq!(kind, Refused::Client);
    assert!(text.contains("already exists"), "{text}");
    let mut twin = input;
    twin["name"] = json!("twin");
    let (kind, text) = api.refused("CreateCapacityProvider", twin);
    assert_eq!(kind, Refused::Client);
    assert!(text.contains("already being used"), "{text}");
    let update = json!({"name": arn, "autoScalingGroupProvider": {"managedScaling": {"status": "DISABLED"}}});
    let updated = api.ok("UpdateCapacityProvider", update)["capacityProvider"].clone();
    assert_eq!(updated["updateStatus"], "UPDATE_COMPLETE");
    assert_eq!(
        updated["autoScalingGroupProvider"]["autoScalingGroupArn"],
        GROUP_ARN
    );
    attach(&mut api, &json!([arn]), &json!([]));
    let (kind, text) = api.refused("DeleteCapacityProvider", json!({"capacityProvider": arn}));
    assert_eq!(kind, Refused::Client);
    assert!(text.contains("associated with cluster: default"), "{text}");
    attach(&mut api, &json!([]), &json!([]));
    let deleted = api.ok("DeleteCapacityProvider", json!({"capacityProvider": arn}));
    assert_eq!(deleted["capacityProvider"]["status"], "INACTIVE");
    let named = api.ok(
        "DescribeCapacityProviders",
        json!({"capacityProviders": ["own"]}),
    );
    assert_eq!(
        named["capacityProviders"][0]["updateStatus"],
        "DELETE_COMPLETE"
    );
    let again = api.refused("DeleteCapacityProvider", json!({"capacityProvider": "own"}));
    assert!(again.1.contains("does not exist"), "{again:?}");
}

#[test]
fn providers_are_described_by_name_by_cluster_and_in_pages() {
    let mut api = TestApi::new();
    for number in 0..10 {
        let tags = json!([{"key": "a", "value": "b"}]);
        api.ok(
            "CreateCapacityProvider",
            json!({"name": format!("p{number}"), "tags": tags}),
        );
    }
    let first = api.ok("DescribeCapacityProviders", json!({}));
    assert_eq!(first["capacityProviders"].as_array().unwrap().len(), 10);
    assert_eq!(first["capacityProviders"][0]["name"], "FARGATE");
    assert_eq!(first["capacityProviders"][2]["tags"], json!([]));
    let first = api.ok("DescribeCapacityProviders", json!({"include": ["TAGS"]}));
    let next = json!({"nextToken": first["nextToken"], "include": ["TAGS"]});
    let rest = api.ok("DescribeCapacityProviders", next);
    assert_eq!(rest["capacityProviders"].as_array().unwrap().len(), 2);
    assert_eq!(rest["capacityProviders"][1]["tags"][0]["key"], "a");
    assert_eq!(rest.get("nextToken"), None);
    attach(&mut api, &json!(["p3", "FARGATE_SPOT"]), &json!([]));
    let of_cluster = api.ok("DescribeCapacityProviders", json!({"cluster": "default"}));
    let names = |answer: &Value| -> Vec<String> {
        let all = answer["capacityProviders"].as_array().unwrap().iter();
        all.map(|one| one["name"].as_str().unwrap().to_owned())
            .collect()
    };
    assert_eq!(names(&of_cluster), ["FARGATE_SPOT", "p3"]);
    let some = api.ok(
        "DescribeCapacityProviders",
        json!({"capacityProviders": ["FARGATE", "gone", "a b"]}),
    );
    assert_eq!(names(&some), ["FARGATE"]);
    let missing = "arn:aws:ecs:us-east-1:000000000000:capacity-provider/gone";
    assert_eq!(
        some["failures"],
        json!([{"arn": missing, "reason": "MISSING"}, {"arn": "a b", "reason": "MISSING"}])
    );
    let mut eleven = json!({"capacityProviders": vec!["p1"; 11]});
    let first = api.ok("DescribeCapacityProviders", eleven.clone());
    eleven["nextToken"] = first["nextToken"].clone();
    let rest = api.ok("DescribeCapacityProviders", eleven);
    assert_eq!([names(&first).len(), names(&rest).len()], [10, 1]);
    assert_eq!(rest.get("nextToken"), None);
    let long = api.refused("DescribeCapacityProviders", json!({"maxResults": 11}));
    assert_eq!(long.1, "maxResults must be between 1 and 10.");
    let many: Vec<_> = (0..101).map(|number| number.to_string()).collect();
    let refused = api.refused(
        "DescribeCapacityProviders",
        json!({ "capacityProviders": many }),
    );
    assert_eq!(refused.0, Refused::InvalidParameter);
    assert_eq!(
        api.refused("DescribeCapacityProviders", json!({"cluster": "nope"}))
            .0,
        Refused::ClusterNotFound
    );
}

#[test]
fn what_is_no_provider_is_refused() {
    let mut api = TestApi::new();
    for wrong in [
        json!({"name": "a b"}),
        json!({"name": "AWS-mine"}),
        json!({"name": "ecs"}),
        json!({"name": "fargate2"}),
        json!({"name": "p", "cluster": "default"}),
        json!({"name": "p", "autoScalingGroupProvider": {"autoScalingGroupArn": "arn:aws:autoscaling:x"}}),
        json!({"name": "p", "tags": [{"key": "aws:x"}]}),
    ] {
        let refused = api.refused("CreateCapacityProvider", wrong.clone());
        assert_eq!(
            refused.0,
            Refused::InvalidParameter,
            "{wrong}: {}",
            refused.1
        );
    }
    let instances = json!({"infrastructureRoleArn": "r", "instanceLaunchTemplate": {
        "ec2InstanceProfileArn": "p", "networkConfiguration": {"subnets": ["s"]}}});
    let group = |more: Value| {
        let mut group = json!({ "autoScalingGroupArn": GROUP_ARN });
        group
            .as_object_mut()
            .unwrap()
            .extend(more.as_object().unwrap().clone());
        json!({"name": "p", "autoScalingGroupProvider": group})
    };
    let managed = json!({"name": "p", "cluster": "default", "managedInstancesProvider": instances});
    assert_eq!(
        api.refused("CreateCapacityProvider", managed).0,
        Refused::UnsupportedFeature
    );
    for wrong in [
        group(
            json!({"managedScaling": {"status": "ENABLED", "minimumScalingStepSize": 3, "maximumScalingStepSize": 2}}),
        ),
        group(json!({"managedTerminationProtection": "ENABLED"})),
    ] {
        assert_eq!(
            api.refused("CreateCapacityProvider", wrong).0,
            Refused::InvalidParameter
        );
    }
    for reserved in ["FARGATE", "FARGATE_SPOT"] {
        let refused = api.refused(
            "DeleteCapacityProvider",
            json!({ "capacityProvider": reserved }),
        );
        assert_eq!(refused.0, Refused::InvalidParameter);
        assert!(refused.1.contains("reserved"), "{}", refused.1);
    }
}

#[test]
fn a_cluster_has_what_was_put_last() {
    let mut api = TestApi::with_room();
    api.ok("CreateCapacityProvider", json!({"name": "own"}));
    let strategy = json!([{"capacityProvider": "own", "base": 2, "weight": 1}]);
    let shown = attach(&mut api, &json!(["own", "FARGATE", "own"]), &strategy);
    assert_eq!(shown["capacityProviders"], json!(["own", "FARGATE"]));
    assert_eq!(shown["defaultCapacityProviderStrategy"], strategy);
    let described = api.ok("DescribeClusters", json!({}))["clusters"][0].clone();
    assert_eq!(described["capacityProviders"], json!(["own", "FARGATE"]));
    let shown = attach(&mut api, &json!(["FARGATE"]), &json!([]));
    assert_eq!(shown["defaultCapacityProviderStrategy"], json!([]));
    let many: Vec<_> = (0..21).map(|number| format!("p{number}")).collect();
    for name in &many {
        api.ok("CreateCapacityProvider", json!({ "name": name }));
    }
    let item = |name: &str, base: u32, weight: u32| json!({"capacityProvider": name, "base": base, "weight": weight});
    for (providers, strategy) in [
        (json!(["gone"]), json!([])),
        (json!(many), json!([])),
        (json!(["own"]), json!([item("FARGATE", 0, 1)])),
        (
            json!(["own", "FARGATE"]),
            json!([item("own", 0, 1), item("FARGATE", 0, 1)]),
        ),
        (
            json!(["p1", "p2"]),
            json!([item("p1", 1, 1), item("p2", 1, 1)]),
        ),
        (json!(["p1"]), json!([item("p1", 0, 1), item("p1", 0, 1)])),
    ] {
        let input = json!({"cluster": "default", "capacityProviders": providers, "defaultCapacityProviderStrategy": strategy});
        let refused = api.refused("PutClusterCapacityProviders", input.clone());
        assert_eq!(
            refused.0,
            Refused::InvalidParameter,
            "{input}: {}",
            refused.1
        );
    }
    let nowhere =
        json!({"cluster": "nope", "capacityProviders": [], "defaultCapacityProviderStrategy": []});
    assert_eq!(
        api.refused("PutClusterCapacityProviders", nowhere).0,
        Refused::ClusterNotFound
    );
    let made = json!({"clusterName": "new", "capacityProviders": ["own"], "defaultCapacityProviderStrategy": strategy});
    let made = api.ok("CreateCluster", made)["cluster"].clone();
    assert_eq!(made["defaultCapacityProviderStrategy"], strategy);
}

#[test]
fn tasks_that_find_no_room_with_their_provider_wait_for_it() {
    let mut api = with_provider();
    let ran = api.ok("RunTask", on_own(10));
    assert_eq!(ran["failures"], json!([]));
    let tasks = ran["tasks"].as_array().unwrap().clone();
    assert_eq!(tasks.len(), 10);
    let first = (&tasks[0]["launchType"], &tasks[0]["capacityProviderName"]);
    assert_eq!(first, (&json!("EC2"), &json!("own")));
    let waiting = &tasks[8];
    let expected = json!({
        "lastStatus": "PROVISIONING", "desiredStatus": "RUNNING", "launchType": "EC2", "capacityProviderName": "own", "version": 1,
        "startedBy": "me", "cpu": "100", "memory": "128", "group": "family:web", "healthStatus": "UNKNOWN",
    });
    for (member, value) in expected.as_object().unwrap() {
        assert_eq!(&waiting[member], value, "{member}");
    }
    assert_eq!(waiting.get("containerInstanceArn"), None);
    assert_eq!(waiting["containers"][0]["lastStatus"], "PENDING");
    let arns: Vec<_> = tasks[8..]
        .iter()
        .map(|task| task["taskArn"].clone())
        .collect();
    let mut listed = api.ok("ListTasks", json!({"startedBy": "me"}))["taskArns"].clone();
    listed
        .as_array_mut()
        .unwrap()
        .retain(|arn| arns.contains(arn));
    assert_eq!(listed.as_array().unwrap().len(), 2);
    let instance = api.ok(
        "DescribeContainerInstances",
        json!({"containerInstances": [InstanceId::from_u128(1).to_string()]}),
    );
    let instance = &instance["containerInstances"][0];
    assert_eq!(
        (
            &instance["pendingTasksCount"],
            &instance["capacityProviderName"]
        ),
        (&json!(8), &json!("own"))
    );
    // Stop one waiting task. The other task is placed as soon as there is room.
    let stopped = api.ok("StopTask", json!({"task": arns[0], "reason": "enough"}))["task"].clone();
    assert_eq!(
        [
            &stopped["lastStatus"],
            &stopped["stopCode"],
            &stopped["stoppedReason"]
        ],
        ["STOPPED", "UserInitiated", "enough"]
    );
    let id = TestApi::id(&tasks[9]);
    api.wait(1000);
    assert!(api.state.task(&id).is_none());
    api.observe(TestApi::id(&tasks[0]), TaskStatus::Stopped, Some(0));
    api.wait(1000);
    let shown = api.ok("DescribeTasks", json!({ "tasks": arns }))["tasks"].clone();
    assert_eq!(
        [&shown[0]["lastStatus"], &shown[1]["lastStatus"]],
        ["STOPPED", "PENDING"]
    );
    assert_eq!(shown[1]["createdAt"], tasks[9]["createdAt"]);
    assert_eq!(
        shown[1]["containers"][0]["containerArn"],
        tasks[9]["containers"][0]["containerArn"]
    );
    assert_eq!(shown[1]["version"], 2);
}

#[test]
fn tasks_of_services_wait_for_their_provider_too() {
    let mut api = with_provider();
    let service = json!({"serviceName": "api", "taskDefinition": "web", "desiredCount": 10,
        "capacityProviderStrategy": [{"capacityProvider": "own"}]});
    api.ok("CreateService", service);
    api.wait(1000);
    let shown = api.ok("DescribeServices", json!({"services": ["api"]}))["services"][0].clone();
    let counts = |of: &Value| [of["runningCount"].clone(), of["pendingCount"].clone()];
    assert_eq!(counts(&shown), [0, 10]);
    assert_eq!(counts(&shown["deployments"][0]), [0, 10]);
    let clusters = api.ok("DescribeClusters", json!({}));
    assert_eq!(clusters["clusters"][0]["pendingTasksCount"], 10);
    let arns = api.ok("ListTasks", json!({"serviceName": "api"}))["taskArns"].clone();
    let tasks = api.ok("DescribeTasks", json!({ "tasks": arns }))["tasks"].clone();
    let tasks = tasks.as_array().unwrap();
    let is_waiting = |task: &&Value| task["lastStatus"] == "PROVISIONING";
    let waiting: Vec<&Value> = tasks.iter().filter(is_waiting).collect();
    assert_eq!((tasks.len(), waiting.len()), (10, 2));
    assert_eq!(waiting[0]["group"], "service:api");
    assert_eq!(waiting[0]["startedBy"], shown["deployments"][0]["id"]);
    let why = json!({"task": waiting[0]["taskArn"]});
    let why = api.own("DescribePlacement", why).unwrap();
    assert_eq!(why["serviceArn"], shown["serviceArn"]);
    assert_eq!(why["chosen"], Value::Null);
    let why = api
        .own("DescribePlacement", json!({"service": "api"}))
        .unwrap();
    assert!(why["notes"][0].as_str().unwrap().contains("PROVISIONING"));
    // Once there is more room, the waiting tasks are placed and keep their tags.
    let tag = json!([{"key": "rack", "value": "seven"}]);
    let tagged = &waiting[0]["taskArn"];
    api.ok("TagResource", json!({"resourceArn": tagged, "tags": tag}));
    let instance = api.instance(7, "default");
    mark(&mut api, instance, "own");
    api.wait(1000);
    let now = api.ok("DescribeTasks", json!({ "tasks": arns }))["tasks"].clone();
    let is_placed = |task: &Value| task["lastStatus"] == "PENDING";
    assert!(now.as_array().unwrap().iter().all(is_placed), "{now}");
    let shown = api.ok("ListTagsForResource", json!({ "resourceArn": tagged }));
    assert_eq!(shown["tags"], tag);
}

#[test]
fn a_token_starts_waiting_tasks_once_and_the_queue_has_an_end() {
    let mut api = with_provider();
    let mut input = on_own(10);
    input["clientToken"] = json!("t-1");
    let first = api.ok("RunTask", input.clone());
    assert_eq!(api.ok("RunTask", input.clone())["tasks"], first["tasks"]);
    input["count"] = json!(9);
    assert_eq!(
        api.call("RunTask", input).unwrap_err().kind(),
        Refused::Conflict
    );
    for _ in 0..49 {
        api.ok("RunTask", on_own(10));
    }
    api.ok("RunTask", on_own(8));
    let (kind, text) = api.refused("RunTask", on_own(1));
    assert_eq!(kind, Refused::Client);
    assert!(text.contains("PROVISIONING"), "{text}");
    let (kind, text) = api.refused(
        "PutClusterCapacityProviders",
        json!({"cluster": "default", "capacityProviders": [], "defaultCapacityProviderStrategy": []}),
    );
    assert_eq!(
        (kind, text.as_str()),
        (
            Refused::ResourceInUse,
            "The specified capacity provider is in use and cannot be removed."
        )
    );
}

#[test]
fn an_empty_provider_is_waited_for_and_the_default_strategy_counts() {
    let mut api = TestApi::new();
    api.register(&web());
    api.ok("CreateCapacityProvider", json!({"name": "own"}));
    attach(
        &mut api,
        &json!(["own"]),
        &json!([{"capacityProvider": "own", "weight": 1}]),
    );
    let ran = api.ok("RunTask", json!({"taskDefinition": "web"}));
    assert_eq!(ran["tasks"][0]["lastStatus"], "PROVISIONING");
    let by_type = json!({"taskDefinition": "web", "launchType": "EC2"});
    assert!(
        api.refused("RunTask", by_type)
            .1
            .contains("No Container Instances")
    );
    let instance = api.instance(1, "default");
    api.wait(1000);
    assert!(api.state.task(&TestApi::id(&ran["tasks"][0])).is_none());
    mark(&mut api, instance, "own");
    api.wait(1000);
    assert!(api.state.task(&TestApi::id(&ran["tasks"][0])).is_some());
}

#[test]
fn fargate_runs_on_what_the_cluster_has_for_it() {
    let mut api = TestApi::with_room();
    let fargate = json!({"taskDefinition": "web", "launchType": "FARGATE"});
    let ran = api.ok("RunTask", fargate.clone());
    assert_eq!(ran["tasks"][0]["launchType"], "FARGATE");
    assert_eq!(ran["tasks"][0].get("capacityProviderName"), None);
    attach(&mut api, &json!(["FARGATE", "FARGATE_SPOT"]), &json!([]));
    let spot = json!({"taskDefinition": "web", "capacityProviderStrategy": [{"capacityProvider": "FARGATE_SPOT", "weight": 1}]});
    let ran = api.ok("RunTask", spot);
    let shown = [
        &ran["tasks"][0]["launchType"],
        &ran["tasks"][0]["capacityProviderName"],
    ];
    assert_eq!(shown, ["FARGATE", "FARGATE_SPOT"]);
    // An instance that is reserved for another provider is not used.
    mark(&mut api, InstanceId::from_u128(1), "other");
    let ran = api.ok("RunTask", fargate);
    assert_eq!(
        ran["failures"][0]["reason"],
        "CapacityProvider placement constraint unsatisfied."
    );
}

#[test]
fn definitions_run_on_what_they_are_compatible_with() {
    let mut api = with_provider();
    let mut definition = web();
    definition["requiresCompatibilities"] = json!(["EC2"]);
    api.register(&definition);
    attach(&mut api, &json!(["own", "FARGATE"]), &json!([]));
    api.ok("RunTask", on_own(1));
    api.ok("RunTask", json!({"taskDefinition": "web"}));
    let fargate = json!({"taskDefinition": "web", "launchType": "FARGATE"});
    let refused = api.refused("RunTask", fargate);
    assert_eq!(
        refused.1,
        "Task definition does not support launch_type FARGATE."
    );
    let service = json!({"serviceName": "api", "taskDefinition": "web", "desiredCount": 1,
        "capacityProviderStrategy": [{"capacityProvider": "FARGATE"}]});
    let refused = api.refused("CreateService", service);
    assert_eq!(
        refused.1,
        "Task definition does not support launch_type FARGATE."
    );
}

/// Updates the service `api`, and returns its description.
pub(super) fn update(api: &mut TestApi, more: Value) -> Value {
    let mut input = json!({"service": "api"});
    input
        .as_object_mut()
        .unwrap()
        .extend(more.as_object().unwrap().clone());
    api.ok("UpdateService", input)["service"].clone()
}

#[test]
fn services_are_shared_out_and_shown_with_their_strategy() {
    let mut api = with_provider();
    let strategy = json!([{"capacityProvider": "own", "base": 1, "weight": 1}]);
    let create = json!({"serviceName": "api", "taskDefinition": "web", "desiredCount": 2, "capacityProviderStrategy": strategy});
    let made = api.ok("CreateService", create)["service"].clone();
    assert_eq!(made["capacityProviderStrategy"], strategy);
    assert_eq!(made["deployments"][0]["capacityProviderStrategy"], strategy);
    assert_eq!(
        (
            made.get("launchType"),
            made["deployments"][0].get("launchType")
        ),
        (None, None)
    );
    api.wait(1000);
    let task = api.state.tasks().next().unwrap();
    assert_eq!(
        task.provider.as_ref().map(|name| name.as_str()),
        Some("own")
    );
    // Repeating the strategy starts no deployment, but a different strategy does.
    let same = update(&mut api, json!({ "capacityProviderStrategy": strategy }));
    assert_eq!(same["deployments"].as_array().unwrap().len(), 1);
    let other = json!([{"capacityProvider": "own", "base": 0, "weight": 3}]);
    let changed = update(&mut api, json!({ "capacityProviderStrategy": other }));
    assert_eq!(changed["capacityProviderStrategy"], other);
    assert_eq!(changed["deployments"].as_array().unwrap().len(), 2);
}

#[test]
fn a_service_by_launch_type_may_go_over_to_a_strategy_and_daemons_may_not() {
    let mut api = with_provider();
    let create = json!({"serviceName": "api", "taskDefinition": "web", "desiredCount": 1, "launchType": "EC2"});
    assert_eq!(
        api.ok("CreateService", create)["service"]["launchType"],
        "EC2"
    );
    let strategy = json!([{"capacityProvider": "own", "base": 0, "weight": 1}]);
    let update = json!({"service": "api", "capacityProviderStrategy": strategy});
    let changed = api.ok("UpdateService", update)["service"].clone();
    assert_eq!(
        (
            &changed["capacityProviderStrategy"],
            changed.get("launchType")
        ),
        (&strategy, None)
    );
    let both = json!({"serviceName": "b", "taskDefinition": "web", "desiredCount": 1, "launchType": "EC2", "capacityProviderStrategy": strategy});
    assert_eq!(
        api.refused("CreateService", both).0,
        Refused::InvalidParameter
    );
    let daemon = json!({"serviceName": "log", "taskDefinition": "web", "schedulingStrategy": "DAEMON", "capacityProviderStrategy": strategy});
    assert_eq!(
        api.refused("CreateService", daemon).0,
        Refused::InvalidParameter
    );
    attach(&mut api, &json!(["own"]), &strategy);
    let daemon =
        json!({"serviceName": "log", "taskDefinition": "web", "schedulingStrategy": "DAEMON"});
    assert_eq!(
        api.ok("CreateService", daemon)["service"]["launchType"],
        "EXTERNAL"
    );
    let of_default = json!({"serviceName": "c", "taskDefinition": "web", "desiredCount": 1});
    assert_eq!(
        api.ok("CreateService", of_default)["service"]["capacityProviderStrategy"],
        strategy
    );
}
