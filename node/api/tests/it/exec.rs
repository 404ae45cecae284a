//! The tokens of exec sessions.

use super::*;
use quorate_api::ecs::execute::Grant;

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
