//! Tests RegisterTaskDefinition, DescribeTaskDefinition, ListTaskDefinitions, ListTaskDefinitionFamilies, DeregisterTaskDefinition.

use quorate_core::documents::DefinitionSpec;

use super::*;

/// A task definition that sets many members.
fn full() -> Value {
    json!({
        "family": "full", "networkMode": "host", "cpu": ".5 vCPU", "memory": "1 GB", "taskRoleArn": "role",
        "containerDefinitions": [{
            "name": "app", "image": "nginx:1", "cpu": 10, "memoryReservation": 64, "essential": true,
            "command": ["serve"], "entryPoint": ["/bin/app"], "environment": [{"name": "A", "value": "1"}],
            "portMappings": [{"containerPort": 80, "protocol": "udp", "name": "dns"}],
            "dockerLabels": {"traefik.enable": "true"}, "stopTimeout": 5, "user": "root",
            "healthCheck": {"command": ["CMD", "true"]}, "ulimits": [],
            "logConfiguration": {"logDriver": "awslogs", "options": {"awslogs-group": "g"}},
        }],
        "volumes": [], "placementConstraints": [], "requiresCompatibilities": ["EXTERNAL"],
        "runtimePlatform": {"cpuArchitecture": "X86_64", "operatingSystemFamily": "LINUX"},
        "tags": [{"key": "team", "value": "a"}],
    })
}

#[test]
fn the_echo_is_the_document_with_notes_and_the_defaults_of_ecs_and_no_more() {
    let mut api = TestApi::new();
    let mut shown = api.register(&web());
    let registered_at = shown["registeredAt"].take();
    assert!(registered_at.as_f64().unwrap() > 0.0);
    assert_eq!(
        shown,
        json!({
            "family": "web", "volumes": [], "placementConstraints": [],
            "containerDefinitions": [{
                "name": "app", "image": "nginx:1", "cpu": 100, "memory": 128, "essential": true,
                "portMappings": [{"containerPort": 80, "hostPort": 0, "protocol": "tcp"}],
                "environment": [], "mountPoints": [], "volumesFrom": [], "systemControls": [],
            }],
            "taskDefinitionArn": "arn:aws:ecs:us-east-1:000000000000:task-definition/web:1", "revision": 1,
            "status": "ACTIVE", "requiresAttributes": [], "compatibilities": ["EXTERNAL", "EC2"],
            "registeredAt": null, "registeredBy": "arn:aws:iam::000000000000:user/dev",
        })
    );
}

#[test]
fn what_is_described_can_be_registered_again_and_means_the_same() {
    let mut api = TestApi::new();
    for definition in [web(), full()] {
        let family = definition["family"].clone();
        api.register(&definition);
        let described = api.ok(
            "DescribeTaskDefinition",
            json!({"taskDefinition": family, "include": ["TAGS"]}),
        );
        let mut input = described["taskDefinition"].as_object().unwrap().clone();
        let notes = [
            "taskDefinitionArn",
            "revision",
            "status",
            "requiresAttributes",
            "compatibilities",
            "registeredAt",
            "registeredBy",
        ];
        notes
            .iter()
            .for_each(|note| assert!(input.remove(*note).is_some(), "{note}"));
        input.insert("tags".into(), described["tags"].clone());
        let twin = api.register(&Value::Object(input.clone()));
        assert_eq!(twin["revision"], 2);
        let spec = |document: &Value| DefinitionSpec::parse(document.as_object().unwrap()).unwrap();
        assert_eq!(spec(&definition), spec(&Value::Object(input)));
        let again = api.ok(
            "DescribeTaskDefinition",
            json!({"taskDefinition": family, "include": ["TAGS"]}),
        );
        assert_eq!(
            again["taskDefinition"]["containerDefinitions"],
            described["taskDefinition"]["containerDefinitions"]
        );
    }
}

#[test]
fn sizes_lose_their_units_and_what_the_model_does_not_know_is_dropped() {
    let mut api = TestApi::new();
    let mut definition = full();
    definition["newInAnotherRelease"] = json!(1);
    definition["pidMode"] = Value::Null;
    let shown = api.register(&definition);
    assert_eq!(
        (&shown["cpu"], &shown["memory"]),
        (&json!("512"), &json!("1024"))
    );
    assert_eq!(
        (shown.get("newInAnotherRelease"), shown.get("pidMode")),
        (None, None)
    );
    let container = &shown["containerDefinitions"][0];
    assert_eq!(
        container["healthCheck"],
        json!({"command": ["CMD", "true"], "interval": 30, "timeout": 5, "retries": 3})
    );
    assert_eq!(
        container["portMappings"],
        json!([{"containerPort": 80, "hostPort": 80, "protocol": "udp", "name": "dns"}])
    );
}

#[test]
fn bad_definitions_are_refused_with_the_texts_of_ecs() {
    let mut api = TestApi::new();
    let of =
        |api: &mut TestApi, definition: Value| api.refused("RegisterTaskDefinition", definition);
    let none = json!({"family": "f", "containerDefinitions": []});
    assert_eq!(
        of(&mut api, none),
        (Refused::Client, "Container list cannot be empty.".into())
    );
    let mut family = web();
    family["family"] = json!("with space");
    assert_eq!(of(&mut api, family).0, Refused::Client);
    let mut large = web();
    large["containerDefinitions"][0]["command"] = json!(["x".repeat(70_000)]);
    assert_eq!(
        of(&mut api, large),
        (
            Refused::Client,
            "Task definition can not exceed 64 KiB.".into()
        )
    );
    assert_eq!(
        of(&mut api, json!({"family": "f"})).0,
        Refused::InvalidParameter
    );
    assert_eq!(api.state.families().count(), 0);
}

#[test]
fn a_family_means_its_newest_active_revision() {
    let mut api = TestApi::new();
    (0..2).for_each(|_| drop(api.register(&web())));
    let describe = |api: &mut TestApi, text: &str| {
        api.call("DescribeTaskDefinition", json!({ "taskDefinition": text }))
    };
    assert_eq!(
        describe(&mut api, "web").unwrap()["taskDefinition"]["revision"],
        2
    );
    let gone = api.ok(
        "DeregisterTaskDefinition",
        json!({"taskDefinition": "web:2"}),
    );
    assert_eq!(gone["taskDefinition"]["status"], "INACTIVE");
    assert!(gone["taskDefinition"]["deregisteredAt"].is_number());
    assert_eq!(
        describe(&mut api, "web").unwrap()["taskDefinition"]["revision"],
        1
    );
    assert_eq!(
        describe(&mut api, "web:2").unwrap()["taskDefinition"]["status"],
        "INACTIVE"
    );
    let missing = describe(&mut api, "nope").unwrap_err();
    assert_eq!(
        (missing.kind(), missing.message()),
        (Refused::Client, "Unable to describe task definition.")
    );
    assert_eq!(
        api.refused("DeregisterTaskDefinition", json!({"taskDefinition": "web"}))
            .0,
        Refused::Client
    );
    assert_eq!(
        api.refused(
            "DeregisterTaskDefinition",
            json!({"taskDefinition": "web:9"})
        )
        .0,
        Refused::Client
    );
    assert_eq!(api.register(&web())["revision"], 3);
}

#[test]
fn definitions_are_listed_by_family_and_number_in_both_directions() {
    let mut api = TestApi::new();
    (0..11).for_each(|_| drop(api.register(&web())));
    api.register(&full());
    api.ok(
        "DeregisterTaskDefinition",
        json!({"taskDefinition": "web:1"}),
    );
    let list = |api: &mut TestApi, input: Value| -> Vec<String> {
        let arns = api.ok("ListTaskDefinitions", input)["taskDefinitionArns"].clone();
        arns.as_array()
            .unwrap()
            .iter()
            .map(|arn| arn.as_str().unwrap().rsplit('/').next().unwrap().to_owned())
            .collect()
    };
    let all = list(&mut api, json!({}));
    assert_eq!(
        (
            all.len(),
            all[0].as_str(),
            all[1].as_str(),
            all[10].as_str()
        ),
        (11, "full:1", "web:2", "web:11")
    );
    assert_eq!(
        list(&mut api, json!({"sort": "DESC", "maxResults": 1})),
        ["web:11"]
    );
    assert_eq!(list(&mut api, json!({"status": "INACTIVE"})), ["web:1"]);
    assert_eq!(list(&mut api, json!({"familyPrefix": "we"})), [""; 0]);
    let first = api.ok(
        "ListTaskDefinitions",
        json!({"sort": "DESC", "maxResults": 10}),
    );
    let rest = list(
        &mut api,
        json!({"sort": "DESC", "nextToken": first["nextToken"]}),
    );
    assert_eq!(rest, ["full:1"]);
}

#[test]
fn families_are_listed_by_what_is_left_of_them() {
    let mut api = TestApi::new();
    api.register(&web());
    api.register(&full());
    api.ok(
        "DeregisterTaskDefinition",
        json!({"taskDefinition": "web:1"}),
    );
    let mut list = |input: Value| api.ok("ListTaskDefinitionFamilies", input)["families"].clone();
    assert_eq!(list(json!({})), json!(["full", "web"]));
    assert_eq!(list(json!({"status": "ACTIVE"})), json!(["full"]));
    assert_eq!(list(json!({"status": "INACTIVE"})), json!(["web"]));
    assert_eq!(
        list(json!({"status": "ALL", "familyPrefix": "w"})),
        json!(["web"])
    );
}

#[test]
fn revisions_are_deleted_once_nothing_uses_them() {
    let mut api = TestApi::new();
    for _ in 0..3 {
        api.register(&web());
    }
    api.instance(1, "default");
    let task = api.ok("RunTask", json!({"taskDefinition": "web:1"}))["tasks"][0].take();
    for revision in ["web:1", "web:2"] {
        let input = json!({"taskDefinition": revision});
        api.ok("DeregisterTaskDefinition", input);
    }
    let all =
        json!({"taskDefinitions": ["web:1", "web:2", "web:2", "web:3", "web:4", "web", "w:e:b"]});
    let deleted = api.ok("DeleteTaskDefinitions", all);
    let shown = deleted["taskDefinitions"].as_array().unwrap();
    let shown: Vec<_> = shown
        .iter()
        .map(|one| (&one["revision"], &one["status"]))
        .collect();
    let going = json!("DELETE_IN_PROGRESS");
    assert_eq!(shown, [(&json!(1), &going), (&json!(2), &going)]);
    assert!(deleted["taskDefinitions"][0]["deleteRequestedAt"].is_number());
    let failures = deleted["failures"].as_array().unwrap();
    let failed: Vec<_> = failures
        .iter()
        .map(|one| one["arn"].as_str().unwrap())
        .collect();
    assert_eq!(failed, ["web:3", "web:4", "web", "w:e:b"]);
    api.wait(0);
    let describe = |revision: &str| json!({"taskDefinition": revision});
    assert_eq!(
        api.refused("DescribeTaskDefinition", describe("web:2")),
        (
            Refused::Client,
            "Unable to describe task definition.".to_owned()
        )
    );
    let used = api.ok("DescribeTaskDefinition", describe("web:1"));
    assert_eq!(used["taskDefinition"]["status"], going);
    let run = api.refused("RunTask", json!({"taskDefinition": "web:1"}));
    assert_eq!(
        run,
        (Refused::Client, "TaskDefinition is inactive".to_owned())
    );
    let list = json!({"status": "DELETE_IN_PROGRESS"});
    let listed = api.ok("ListTaskDefinitions", list)["taskDefinitionArns"].take();
    assert_eq!(listed.as_array().unwrap().len(), 1);
    api.ok("StopTask", json!({"task": task["taskArn"]}));
    api.observe(TestApi::id(&task), TaskStatus::Stopped, Some(0));
    api.wait(2 * 3_600_000);
    api.wait(60_000);
    assert_eq!(
        api.refused("DescribeTaskDefinition", describe("web:1")).0,
        Refused::Client
    );
    let all_gone = json!({"taskDefinitions": ["web:1"]});
    assert_eq!(
        api.ok("DeleteTaskDefinitions", all_gone)["taskDefinitions"],
        json!([])
    );
    let too_many: Vec<String> = (0..11).map(|n| format!("web:{n}")).collect();
    let too_many = api.refused(
        "DeleteTaskDefinitions",
        json!({"taskDefinitions": too_many}),
    );
    assert_eq!(too_many.0, Refused::InvalidParameter);
}
