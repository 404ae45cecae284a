//! Tasks with a network of their own (`awsvpc`), as deploy tools ask for them with FARGATE.

use super::*;

/// The instance that [`TestApi::with_room`] registers.
const INSTANCE: &str = "mi-00000000000000001";

fn own() -> Value {
    let ports = json!([{"containerPort": 80, "hostPort": 80, "protocol": "tcp"}]);
    let container = json!({"name": "app", "image": "nginx:1", "portMappings": ports});
    json!({"family": "own", "networkMode": "awsvpc", "requiresCompatibilities": ["FARGATE"], "cpu": "256", "memory": "128",
        "containerDefinitions": [container]})
}

fn within(subnets: &[&str]) -> Value {
    json!({"awsvpcConfiguration": {"subnets": subnets, "securityGroups": ["sg-1"], "assignPublicIp": "ENABLED"}})
}

/// Sets up the definitions `web` (bridge mode) and `own` (`awsvpc`). The instance has an older agent, which cannot run `own`.
fn with_older_agent() -> TestApi {
    let mut api = TestApi::with_room();
    let fargate = json!({"cluster": "default", "capacityProviders": ["FARGATE"], "defaultCapacityProviderStrategy": []});
    api.ok("PutClusterCapacityProviders", fargate);
    api.register(&own());
    api.copy_ids();
    api
}

/// The agent is not on the task network, and its operator has allowed `awsvpc` tasks nevertheless.
fn with_agent() -> TestApi {
    let mut api = with_older_agent();
    let attributes = [
        "ecs.capability.task-eni",
        quorate_resources::sites::UNFILTERED_ATTRIBUTE,
    ];
    let instance = NewInstance {
        attributes: attributes.map(|name| (name.into(), String::new())).into(),
        ..quorate_core::samples::instance(1)
    };
    api.apply(Command::RegisterInstance(Box::new(instance)))
        .unwrap();
    api
}

#[test]
fn tasks_get_host_ports_for_their_own_where_an_agent_can_run_them() {
    let run = json!({"taskDefinition": "own", "count": 2, "launchType": "FARGATE", "platformVersion": "1.4.0",
        "networkConfiguration": within(&["subnet-1"])});
    let refused = with_older_agent().ok("RunTask", run.clone());
    assert_eq!(refused["failures"][0]["reason"], "ATTRIBUTE");

    let mut api = with_agent();
    let tasks = api.ok("RunTask", run)["tasks"].clone();
    for (task, host_port) in [(0, 61_000), (1, 61_001)] {
        let shown = &tasks[task]["containers"][0];
        let binding = json!({"bindIP": "0.0.0.0", "containerPort": 80, "hostPort": host_port, "protocol": "tcp"});
        assert_eq!(shown["networkBindings"], json!([binding]));
        assert_eq!(tasks[task]["attachments"], json!([]));
    }
    let start = json!({"taskDefinition": "own", "containerInstances": [INSTANCE], "networkConfiguration": within(&["subnet-1"])});
    assert_eq!(api.ok("StartTask", start)["failures"], json!([]));
}

#[test]
fn a_network_configuration_goes_with_awsvpc_and_with_nothing_else() {
    let mut api = with_agent();
    let calls = [
        ("RunTask", json!({})),
        ("StartTask", json!({"containerInstances": [INSTANCE]})),
        (
            "CreateService",
            json!({"serviceName": "api", "desiredCount": 1}),
        ),
    ];
    for (definition, configuration, text) in [
        (
            "own",
            json!({}),
            "Network Configuration must be provided when networkMode 'awsvpc' is specified.",
        ),
        ("own", within(&[]), "subnets can not be empty."),
        (
            "web",
            within(&["subnet-1"]),
            "Network Configuration is not valid for the given networkMode of this task definition.",
        ),
    ] {
        for (operation, input) in &calls {
            let mut input = input.clone();
            input["taskDefinition"] = json!(definition);
            input["networkConfiguration"] = configuration.clone();
            let refused = api.refused(operation, input);
            assert_eq!(refused, (Refused::InvalidParameter, text.to_owned()));
        }
    }
}

#[test]
fn a_service_keeps_its_network_configuration_and_deploys_another() {
    let mut api = with_agent();
    let (before, after) = (within(&["subnet-1"]), within(&["subnet-2"]));
    let create = json!({"serviceName": "api", "taskDefinition": "own", "desiredCount": 1, "launchType": "FARGATE",
        "platformVersion": "LATEST", "networkConfiguration": before});
    let made = api.ok("CreateService", create)["service"].clone();
    for shown in [&made, &made["deployments"][0]] {
        assert_eq!(shown["networkConfiguration"], before);
        assert_eq!(shown["platformVersion"], "LATEST");
    }
    let revision = &made["currentServiceRevisions"][0]["arn"];
    let described = json!({ "serviceRevisionArns": [revision] });
    let revisions = api.ok("DescribeServiceRevisions", described)["serviceRevisions"].clone();
    assert_eq!(revisions[0]["networkConfiguration"], before);
    let deploy = json!({"deploy": {"service": "api", "taskDefinition": own()}});
    assert_eq!(api.own_ok("DescribePlan", deploy)["fits"], true);

    let mut update = |more: Value| {
        let mut input = json!({"service": "api"});
        let more = more.as_object().unwrap().clone();
        input.as_object_mut().unwrap().extend(more);
        api.ok("UpdateService", input)["service"].clone()
    };
    let same = update(json!({"desiredCount": 2, "networkConfiguration": before}));
    assert_eq!(same["deployments"].as_array().unwrap().len(), 1);
    let moved = update(json!({ "networkConfiguration": after }));
    assert_eq!(moved["networkConfiguration"], after);
    assert_eq!(moved["deployments"][0]["networkConfiguration"], after);
    assert_eq!(moved["deployments"][1]["networkConfiguration"], before);
    let bridged = update(json!({"taskDefinition": "web"}));
    assert_eq!(bridged.get("networkConfiguration"), None);
}

#[test]
fn a_task_set_has_a_network_configuration_of_its_own() {
    let mut api = with_agent();
    let service = json!({"serviceName": "api", "desiredCount": 1, "deploymentController": {"type": "EXTERNAL"}});
    api.ok("CreateService", service);
    let mut set = json!({"cluster": "default", "service": "api", "taskDefinition": "own", "launchType": "FARGATE"});
    let refused = api.refused("CreateTaskSet", set.clone());
    assert_eq!(refused.0, Refused::InvalidParameter);
    set["networkConfiguration"] = within(&["subnet-1"]);
    let made = api.ok("CreateTaskSet", set.clone())["taskSet"].clone();
    assert_eq!(made["networkConfiguration"], set["networkConfiguration"]);
}

#[test]
fn a_plan_counts_the_fargate_services_of_other_clusters() {
    let mut api = with_agent();
    api.record_node(StateVersion::NEWEST);
    api.ok("CreateCluster", json!({"clusterName": "shop"}));
    let create = json!({"cluster": "shop", "serviceName": "api", "taskDefinition": "own", "desiredCount": 1, "launchType": "FARGATE",
        "networkConfiguration": within(&["subnet-1"])});
    api.ok("CreateService", create);
    api.wait(0);
    let drain = json!({"drain": {"containerInstances": [INSTANCE]}});
    let plan = api.own_ok("DescribePlan", drain);
    assert_eq!(
        (&plan["fits"], &plan["shortfalls"][0]["serviceName"]),
        (&json!(false), &json!("api")),
        "{plan}"
    );
}
