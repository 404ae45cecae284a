//! The operations that the console needs beyond ECS's.

use serde_json::{Value, json};

use super::TestApi;

fn with_definitions(families: [&str; 2]) -> TestApi {
    let mut api = TestApi::with_room();
    for family in families {
        api.ok("RegisterTaskDefinition", json!({"family": family, "containerDefinitions": [{"name": "main", "image": "app", "memory": 16}]}));
    }
    api
}

#[test]
fn tasks_are_filtered_sorted_and_paged() {
    let mut api = with_definitions(["zebra", "yak"]);
    let [zebra, yak] = ["zebra", "yak"].map(|family| {
        api.ok("RunTask", json!({"taskDefinition": family}))["tasks"][0]["taskArn"].clone()
    });
    api.ok("StopTask", json!({"task": yak}));
    let id = zebra.as_str().unwrap().rsplit('/').next();
    for (input, arns, total) in [
        (json!({"sort": "definition"}), json!([yak, zebra]), 2),
        (
            json!({"sort": "definition", "descending": true, "offset": 1, "limit": 1}),
            json!([yak]),
            2,
        ),
        (json!({"filter": "EBR"}), json!([zebra]), 1),
        (json!({"filter": id}), json!([zebra]), 1),
        (json!({"filter": "f".repeat(33)}), json!([]), 0),
        (json!({"desiredStatus": "STOPPED"}), json!([yak]), 1),
    ] {
        assert_eq!(
            api.own_ok("SearchTasks", input.clone()),
            json!({"taskArns": arns, "total": total}),
            "{input}"
        );
    }
    for input in [
        json!({"limit": 0}),
        json!({"sort": "size"}),
        json!({"filter": "x".repeat(256)}),
        json!({"offset": -1}),
    ] {
        assert_eq!(api.own("SearchTasks", input).unwrap_err().status(), 400);
    }
}

#[test]
fn summaries_and_access_checks_follow_the_policies_for_ecs() {
    let mut api = with_definitions(["open", "hidden"]);
    for name in ["open", "hidden"] {
        api.ok(
            "CreateService",
            json!({"serviceName": name, "taskDefinition": name, "desiredCount": 0}),
        );
    }
    api.sign_in_with("ada", json!([{"Effect": "Allow", "Action": "ecs:*Services", "Resource": "*"}, {"Effect": "Deny", "Action": "*", "Resource": "arn:aws:ecs:*:*:service/*/hidden"}]));
    let listed = api.own_ok("ListServiceSummaries", json!({}));
    assert_eq!(
        listed["services"]
            .as_array()
            .unwrap()
            .iter()
            .map(|one| one["serviceName"].clone())
            .collect::<Value>(),
        json!(["open"])
    );
    assert!(
        api.own("SearchTasks", json!({}))
            .unwrap_err()
            .message()
            .contains("ecs:ListTasks")
    );
    let allowed = ["open", "hidden"].map(|name| api.own_ok("DescribeAccess", json!({"service": "ecs", "operation": "DescribeServices", "input": {"services": [name]}}))["allowed"].clone());
    assert_eq!(allowed, [true, false]);
}

#[test]
fn a_link_is_used_once_and_temporary_credentials_get_none() {
    let mut api = TestApi::new();
    api.sign_in("ada");
    let link = api.own_ok("CreateConsoleLink", json!({}));
    let token = json!({"token": {"text": link["path"].as_str().unwrap().rsplit('=').next()}});
    api.own_ok("RevokeConsoleToken", token.clone());
    assert!(
        api.own("RevokeConsoleToken", token)
            .unwrap_err()
            .message()
            .contains("was used")
    );
    api.caller.arn = "arn:aws:sts::000000000000:assumed-role/deploy/ci".to_owned();
    assert!(
        api.own("CreateConsoleLink", json!({}))
            .unwrap_err()
            .message()
            .contains("temporary")
    );
}

#[test]
fn no_secret_value_can_be_read_in_the_past() {
    let supports = |service, name| {
        quorate_services::find(service, name)
            .unwrap()
            .supports_point_in_time_reads()
    };
    assert!(
        supports("secretsmanager", "ListSecrets")
            && !supports("secretsmanager", "GetSecretValue")
            && !supports("ssm", "GetParameter")
    );
}

/// DescribeAccess passes its input to the authorization of any operation without validating it.
#[test]
fn an_access_check_takes_members_of_any_type() {
    let mut api = TestApi::with_room();
    api.sign_in_with(
        "ada",
        json!([{"Effect": "Allow", "Action": "ecs:List*", "Resource": "*"}]),
    );
    for service in quorate_services::Service::all() {
        let words = service
            .model_source()
            .unwrap_or_default()
            .split('"')
            .filter(|word| word.bytes().all(|byte| byte.is_ascii_alphabetic()));
        let members: std::collections::BTreeSet<&str> = words.collect();
        for value in [
            json!(-1),
            json!("é:/"),
            json!([null, "", [], {}]),
            json!({"é": []}),
        ] {
            let input: Value = members
                .iter()
                .map(|member| (*member, value.clone()))
                .collect();
            for row in service.operations() {
                let verdict = api.own_ok(
                    "DescribeAccess",
                    json!({"service": row.service, "operation": row.name, "input": input}),
                );
                assert!(verdict["allowed"].is_boolean(), "{}", row.name);
            }
        }
    }
}
