//! Tests that the output of DescribeTaskDefinition can be registered again, for every member. Also tests that the output has no
//! unexpected members, which keeps Terraform's plans empty.

use serde_json::Map;

use super::*;

/// The output-only members of ECS's TaskDefinition.
const ADDED: [&str; 7] = [
    "taskDefinitionArn",
    "revision",
    "status",
    "requiresAttributes",
    "compatibilities",
    "registeredAt",
    "registeredBy",
];

fn model() -> Value {
    serde_json::from_str(include_str!(
        "../../../services/ecs/src/ecs/model/model.json"
    ))
    .unwrap()
}

/// A minimal value that has every member of the shape.
fn example(model: &Value, name: &str) -> Value {
    let shape = &model["shapes"][name];
    let length = usize::try_from(shape["min"].as_u64().unwrap_or(1).max(1)).unwrap();
    match shape["type"].as_str().unwrap() {
        "string" => shape["enum"]
            .get(0)
            .cloned()
            .unwrap_or_else(|| "x".repeat(length).into()),
        "integer" | "long" | "double" => shape["min"].as_i64().unwrap_or(1).max(1).into(),
        "boolean" => true.into(),
        "list" => json!([example(model, shape["member"].as_str().unwrap())]),
        "map" => json!({"key": example(model, shape["value"].as_str().unwrap())}),
        "structure" => {
            let members = shape["members"].as_object().unwrap();
            let each = members.iter();
            each.map(|(member, of)| (member.clone(), example(model, of.as_str().unwrap())))
                .collect::<Map<_, _>>()
                .into()
        }
        other => panic!("{name} is {other}"),
    }
}

/// Adds the members that ECS returns for every container, empty if they were not set. Providers and tools rely on exactly these members.
fn with_echoes(mut container: Value) -> Value {
    let echoes = json!({
        "cpu": 0, "environment": [], "mountPoints": [], "portMappings": [], "systemControls": [], "volumesFrom": [],
    });
    let members = container.as_object_mut().unwrap();
    members.extend(echoes.as_object().unwrap().clone());
    container
}

/// A valid definition with every member: its references resolve, and its numbers are consistent.
fn full_definition() -> Value {
    let model = model();
    let mut full_definition = example(&model, "RegisterTaskDefinitionRequest");
    let container = &mut full_definition["containerDefinitions"][0];
    for (member, value) in [
        ("name", json!("a")),
        ("memory", json!(64)),
        ("memoryReservation", json!(32)),
        ("links", json!(["b"])),
        (
            "dependsOn",
            json!([{"containerName": "b", "condition": "START"}]),
        ),
        (
            "volumesFrom",
            json!([{"sourceContainer": "b", "readOnly": true}]),
        ),
        (
            "resourceRequirements",
            json!([{"type": "GPU", "value": "1"}]),
        ),
        (
            "healthCheck",
            json!({"command": ["CMD", "true"], "interval": 30, "timeout": 5, "retries": 3, "startPeriod": 1}),
        ),
    ] {
        container[member] = value;
    }
    container["mountPoints"][0]["sourceVolume"] = "data".into();
    container["environmentFiles"][0]["value"] = "arn:aws:s3:::bucket/a.env".into();
    container["restartPolicy"]["restartAttemptPeriod"] = 60.into();
    container["disableNetworking"] = false.into();
    container["secrets"][0]["name"] = "SECRET".into();
    // A mapping has a port or a range, and a volume has one configuration.
    container["portMappings"][0]
        .as_object_mut()
        .unwrap()
        .remove("containerPortRange");
    container["portMappings"]
        .as_array_mut()
        .unwrap()
        .push(json!({"containerPortRange": "80-81", "protocol": "tcp"}));
    let second = with_echoes(json!({"name": "b", "image": "i", "memory": 8, "essential": false}));
    full_definition["containerDefinitions"]
        .as_array_mut()
        .unwrap()
        .push(second);
    let kinds = full_definition["volumes"][0]
        .as_object()
        .unwrap()
        .iter()
        .filter(|(kind, _)| *kind != "name");
    full_definition["volumes"] = kinds
        .map(|(kind, value)| json!({"name": kind, kind: value}))
        .collect();
    full_definition["volumes"][0]["name"] = "data".into();
    for (member, value) in [
        ("family", json!("whole")),
        ("networkMode", json!("bridge")),
        ("cpu", json!("256")),
        ("memory", json!("512")),
        (
            "placementConstraints",
            json!([{"type": "memberOf", "expression": "attribute:a == b"}]),
        ),
    ] {
        full_definition[member] = value;
    }
    full_definition
}

/// The input that a tool sends to register a described definition again, unchanged.
fn again(described: &Value) -> Value {
    let mut again = described["taskDefinition"].clone();
    let members = again.as_object_mut().unwrap();
    members.retain(|member, _| !ADDED.contains(&member.as_str()));
    members.insert("tags".into(), described["tags"].clone());
    again
}

fn describe(api: &mut TestApi, definition: &str) -> Value {
    api.ok(
        "DescribeTaskDefinition",
        json!({"taskDefinition": definition, "include": ["TAGS"]}),
    )
}

#[test]
fn what_is_described_is_what_was_registered_and_can_be_registered_again() {
    let container = with_echoes(json!({"name": "a", "image": "i", "memory": 8, "essential": true}));
    let small = json!({"family": "small", "containerDefinitions": [container], "placementConstraints": [], "volumes": [], "tags": []});
    for (name, definition) in [("whole", full_definition()), ("small", small)] {
        let mut api = TestApi::new();
        api.ok("RegisterTaskDefinition", definition.clone());
        let first = again(&describe(&mut api, name));
        assert_eq!(first, definition, "{name} as it was written");
        api.ok("RegisterTaskDefinition", first.clone());
        let second = describe(&mut api, name);
        assert_eq!(second["taskDefinition"]["revision"], 2);
        assert_eq!(again(&second), first, "{name}, registered again");
    }
}

#[test]
fn the_whole_definition_has_every_member() {
    let model = model();
    let members = model["shapes"]["RegisterTaskDefinitionRequest"]["members"].clone();
    let full_definition = full_definition();
    for member in members.as_object().unwrap().keys() {
        assert!(!full_definition[member].is_null(), "{member}");
    }
    let members = model["shapes"]["ContainerDefinition"]["members"].clone();
    for member in members.as_object().unwrap().keys() {
        assert!(
            !full_definition["containerDefinitions"][0][member].is_null(),
            "{member}"
        );
    }
}
