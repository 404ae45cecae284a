//! The tokens of exec sessions.

use super::*;
use quorate_services::ecs::execute::Grant;

#[test]
fn a_token_needs_an_enabled_running_task_and_expires() {
    let mut api = TestApi::today();
    let mut run = |is_enabled: bool| {
        api.ok(
            "RunTask",
            json!({"taskDefinition": "web", "enableExecuteCommand": is_enabled}),
        )["tasks"][0]
            .take()
    };
    let (closed, open) = (run(false), run(true));
    let exec = |task: &Value, command: &str| json!({"task": task["taskArn"], "command": command, "interactive": true});
    assert!(
        api.refused("ExecuteCommand", exec(&closed, "sh"))
            .1
            .contains("was not enabled")
    );
    assert_eq!(
        api.refused("ExecuteCommand", exec(&open, "sh")).0,
        Refused::TargetNotConnected
    );
    api.observe(TestApi::id(&open), TaskStatus::Running, None);
    assert!(
        api.refused("ExecuteCommand", exec(&open, "sh"))
            .1
            .contains("too old")
    );
    api.ok("PutAttributes", json!({"attributes": [{"name": "ecs.capability.execute-command", "targetId": open["containerInstanceArn"]}]}));
    assert_eq!(
        api.refused("ExecuteCommand", exec(&open, "sh -c 'open")).0,
        Refused::InvalidParameter
    );
    assert_eq!(
        api.refused(
            "ExecuteCommand",
            exec(&json!({"taskArn": "0".repeat(32)}), "sh")
        )
        .1,
        "The referenced task was not found."
    );

    let session = api.ok("ExecuteCommand", exec(&open, "sh -c 'echo a  b'"))["session"].take();
    let (token, now) = (session["tokenValue"].as_str().unwrap(), api.now());
    assert_eq!(
        Grant::open(&api.keychain, token, now).unwrap().command,
        ["sh", "-c", "echo a  b"]
    );
    assert!(
        Grant::open(&api.keychain, token, now.plus_ms(60_000)).is_none()
            && Grant::open(&Keychain::new([8; 32]), token, now).is_none()
    );
}

#[test]
fn a_command_as_a_user_needs_a_capable_agent_and_only_execute_command() {
    let mut api = TestApi::today();
    let task = api.ok(
        "RunTask",
        json!({"taskDefinition": "web", "enableExecuteCommand": true}),
    )["tasks"][0]
        .take();
    api.observe(TestApi::id(&task), TaskStatus::Running, None);
    let attribute = |name: &str| json!({"attributes": [{"name": name, "targetId": task["containerInstanceArn"]}]});
    let exec = |api: &mut TestApi, user: &str| {
        api.own(
            "ExecuteCommandAsUser",
            json!({"task": task["taskArn"], "command": "id", "interactive": true, "user": user}),
        )
    };
    api.ok("PutAttributes", attribute("ecs.capability.execute-command"));
    assert!(
        exec(&mut api, "app")
            .unwrap_err()
            .message()
            .contains("as another user")
    );
    api.ok("PutAttributes", attribute("quorate.capability.exec-user"));
    for user in ["", ":1", "1:", "a:b:c", "a b", "-1", &"a".repeat(256)] {
        assert!(
            exec(&mut api, user)
                .unwrap_err()
                .message()
                .starts_with("user must"),
            "{user}"
        );
    }
    let allow = |action: &str| json!([{"Effect": "Allow", "Action": action, "Resource": "*"}]);
    api.sign_in_with("own", allow("quorate:*"));
    assert!(
        exec(&mut api, "app")
            .unwrap_err()
            .message()
            .contains("ecs:ExecuteCommand")
    );
    api.sign_in_with("plain", allow("ecs:ExecuteCommand"));
    let answer = exec(&mut api, "www-data:33").unwrap();
    let token = answer["session"]["tokenValue"].as_str().unwrap();
    let now = api.now();
    let grant = Grant::open(&api.keychain, token, now).unwrap();
    assert_eq!(grant.user.as_deref(), Some("www-data:33"));
}
