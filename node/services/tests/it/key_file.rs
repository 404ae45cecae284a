//! Rotation of the key file.

use quorate_services::security::SecuritySettings;

use super::TestApi;
use super::*;
use quorate_services::TaskRoles;
use quorate_services::sts::Session;

#[test]
fn the_old_key_opens_nothing_new_and_its_tokens_end() {
    let (mut api, directory) = (TestApi::new(), tempfile::tempdir().unwrap());
    let (path, old) = (directory.path().join("key"), Keychain::new([7; 32]));
    let issue = |api: &mut TestApi, name: &str| {
        api.call_service(
            "secretsmanager",
            "CreateSecret",
            json!({"Name": name, "SecretString": name}),
        )
        .unwrap();
        let role =
            json!({"RoleArn": "arn:aws:iam::000000000000:role/any", "RoleSessionName": "test"});
        let session = api.call_service("sts", "AssumeRole", role).unwrap()["Credentials"].take();
        let token = api.own_ok("CreateJoinToken", json!({"role": "agent"}))["token"].take();
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        (
            text(&session["SessionToken"]),
            text(&session["SecretAccessKey"]),
            text(&token) + "10.0.0.1:6571",
        )
    };
    let before = issue(&mut api, "before");
    let (text, fingerprint) = api.keychain.text_with_new_key().unwrap();
    assert!(
        api.own("UseKey", json!({"fingerprint": fingerprint}))
            .is_err()
    );
    api.keychain.add_keys(&text, &path).unwrap();
    api.own_ok("UseKey", json!({"fingerprint": fingerprint}));
    assert!(
        api.own("UseKey", json!({"fingerprint": old.fingerprint()}))
            .is_err()
    );
    let settings = SecuritySettings::of(&api.state);
    assert!(settings.select_key(&old).is_err());
    api.keychain = Keychain::load(&path).unwrap();
    settings.select_key(&api.keychain).unwrap();
    assert_eq!(api.state.key_file(), Some(fingerprint.as_str()));

    let after = issue(&mut api, "after");
    for (name, (session, secret, token), is_old) in
        [("before", &before, true), ("after", &after, false)]
    {
        assert_eq!(api.secret(name).unwrap(), name);
        assert_eq!(
            resolve_secret(&api.state, &api.arn_scope, &old, name).is_ok(),
            is_old
        );
        assert_eq!(Session::open(&old, session).is_some(), is_old);
        assert_eq!(sts::session_secret(&api.keychain, session), *secret);
        let joined = api.own(
            "UseJoinToken",
            json!({"token": token, "role": "agent", "key": "a".repeat(64)}),
        );
        assert_eq!(joined.is_ok(), !is_old, "{name}");
    }
    let opens = |token: &String| {
        Session::accept(&api.keychain, &api.state, &api.arn_scope, token).is_some()
    };
    assert_eq!([&before.0, &after.0].map(opens), [false, true]);
}

#[test]
fn a_replaced_key_makes_only_what_a_task_of_that_time_was_given() {
    let (mut api, directory) = (TestApi::with_room(), tempfile::tempdir().unwrap());
    let trust = json!({"Statement": {"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"Service": "ecs-tasks.amazonaws.com"}}});
    let role = json!({"RoleName": "app", "AssumeRolePolicyDocument": trust.to_string()});
    api.call_service("iam", "CreateRole", role).unwrap();
    let container = json!({"name": "a", "image": "a", "memory": 8});
    api.ok(
        "RegisterTaskDefinition",
        json!({"family": "app", "taskRoleArn": "app", "containerDefinitions": [container]}),
    );
    let old = Keychain::new([7; 32]);
    let run = |api: &mut TestApi| {
        api.skip_ms(1000);
        api.ok("RunTask", json!({"taskDefinition": "app"}));
        let task = api
            .state
            .tasks()
            .max_by_key(|task| task.created_at)
            .unwrap();
        let roles = TaskRoles {
            state: &api.state,
            arn_scope: &api.arn_scope,
            now: api.state.now(),
        };
        let credentials = roles.credentials(&old, task).unwrap();
        Session::open(&old, credentials["Token"].as_str().unwrap()).unwrap()
    };
    let earlier = run(&mut api);
    // The first of these keys is never used, as after a rotation that failed.
    let [(unused, _), (_, new)] = [(); 2].map(|()| {
        let (text, fingerprint) = api.keychain.text_with_new_key().unwrap();
        api.keychain
            .add_keys(&text, &directory.path().join("key"))
            .unwrap();
        (
            Keychain::load(&directory.path().join("key")).unwrap(),
            fingerprint,
        )
    });
    api.own_ok("UseKey", json!({"fingerprint": new}));
    SecuritySettings::of(&api.state)
        .select_key(&api.keychain)
        .unwrap();
    let later = run(&mut api);

    let accepts = |session: &Session, keychain: &Keychain| {
        Session::accept(
            &api.keychain,
            &api.state,
            &api.arn_scope,
            &session.seal(keychain).0,
        )
        .is_some()
    };
    assert!(accepts(&earlier, &old) && accepts(&later, &api.keychain));
    assert!(!accepts(&earlier, &unused) && !accepts(&later, &old));
    let changes: [fn(&mut Session); 4] = [
        |it| it.scope.role_id = None,
        |it| it.begun_by = "AKIA1".to_owned(),
        |it| it.arn = it.arn.replace("app", "admin"),
        |it| it.expires_at = it.expires_at.plus_ms(3_600_000),
    ];
    for change in changes {
        let mut forged = earlier.clone();
        change(&mut forged);
        assert!(!accepts(&forged, &old), "{forged:?}");
    }
}
