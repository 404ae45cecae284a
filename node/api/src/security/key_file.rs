//! The rotation of the key file: a new key goes to every node, and then the state puts it into use.
//!
//! The key travels only over the nodes' TLS connections. In the log, whoever has the old file could read it.

use bytes::Bytes;
use quorate_aws::exception::Exception;
use quorate_aws::input::Input;
use quorate_core::members::Members;
use quorate_core::table::RowKey;
use quorate_core::{Millis, State, StateVersion, version};
use quorate_proto::monitoring::node_request::Kind as Ask;
use serde::Deserialize;
use serde_json::json;

use super::Settings;
use super::operations::{change, check_all_up};
use crate::context::{Context, Intent, json_body};
use crate::keychain::Keychain;
use crate::monitoring::Monitoring;
use crate::records::Record;
use crate::typed;

impl Settings {
    /// When a key that was in use was replaced.
    pub(crate) fn replaced_at(&self, keychain: &Keychain, fingerprint: &str) -> Option<Millis> {
        let later = self.keys.iter().map(|(key, _)| key.as_str());
        let mut used = [keychain.fingerprint()].into_iter().chain(later);
        Some(self.keys.get(used.position(|key| key == fingerprint)?)?.1)
    }

    /// Makes the keychain seal with the key in use.
    ///
    /// # Errors
    /// If the key file lacks that key.
    pub fn select_key(&self, keychain: &Keychain) -> Result<(), Exception> {
        let current = self
            .keys
            .last()
            .map_or(keychain.fingerprint(), |(key, _)| key);
        if keychain.select(current) {
            return Ok(());
        }
        Err(Exception::server(format!(
            "The key file lacks the key {current}, which a rotation added. Copy that of another node."
        )))
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct DistributeRequest {
    adds_key: bool,
}

/// DistributeKeyFile: gives every node this node's keys, and a new one if that is asked for.
pub(crate) fn distribute(
    cx: &Context<'_>,
    nodes: &dyn Monitoring,
    input: Input,
) -> Result<Bytes, Exception> {
    let request: DistributeRequest = input.read()?;
    version::admit(cx.state, StateVersion::RESILIENCE)
        .map_err(|why| Exception::invalid_parameter(why.to_string()))?;
    if !Settings::of(cx.state).is_closed {
        return Err(Exception::invalid_parameter(
            "Only a closed cluster can rotate its key file. See: quorate secure",
        ));
    }
    // First without the new key, so that a node that is down does not leave an unused one with the others.
    send_to_all(nodes, cx.keychain.text())?;
    let mut fingerprint = cx.keychain.current_fingerprint();
    if request.adds_key {
        let (text, new) = cx.keychain.text_with_new_key().ok_or_else(|| {
            Exception::invalid_parameter("The key file has as many keys as it can.")
        })?;
        send_to_all(nodes, text)?;
        fingerprint = new;
    }
    Ok(json_body(&json!({"fingerprint": fingerprint})))
}

fn send_to_all(nodes: &dyn Monitoring, keys: String) -> Result<(), Exception> {
    let asked = nodes.ask_all(Ask::AddKeys(keys));
    let missing: Vec<_> = asked.missing.iter().map(ToString::to_string).collect();
    if missing.is_empty() {
        return Ok(());
    }
    Err(Exception::invalid_parameter(format!(
        "These nodes are down, or cannot write their key file: {}. A rotation needs every node.",
        missing.join(", ")
    )))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct UseRequest {
    fingerprint: String,
}

/// UseKey: seals with a key that `DistributeKeyFile` has returned. Idempotent.
pub(crate) fn use_key(
    cx: &Context<'_>,
    members: &Members,
    input: Input,
) -> Result<Intent, Exception> {
    typed::write(cx, input, |cx, UseRequest { fingerprint }, changes| {
        check_all_up(members)?;
        let settings = Settings::of(cx.state);
        if settings
            .keys
            .last()
            .is_some_and(|(key, _)| *key == fingerprint)
        {
            return Ok(json!({"revision": settings.revision}));
        }
        let was_used = fingerprint == cx.keychain.fingerprint()
            || settings.keys.iter().any(|(key, _)| *key == fingerprint);
        if was_used || !cx.keychain.has(&fingerprint) {
            return Err(Exception::invalid_parameter(
                "The fingerprint is not that of a new key in the key file.",
            ));
        }
        for row in cx.state.table().resources(State::ROTATED_KEY, "") {
            changes.delete_key(row.key.clone());
        }
        changes.put(&Record::with_key(
            RowKey::new(State::ROTATED_KEY, &fingerprint),
            json!({}),
        ));
        Ok(change(cx, changes, |settings| {
            settings.keys.push((fingerprint, cx.now));
        }))
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::TaskRoles;
    use crate::sts::Session;
    use crate::tests::TestApi;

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
            let session =
                api.call_service("sts", "AssumeRole", role).unwrap()["Credentials"].take();
            let token = api.own_ok("CreateJoinToken", json!({"role": "agent"}))["token"].take();
            let text = |value: &serde_json::Value| value.as_str().unwrap().to_owned();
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
        let settings = Settings::of(&api.state);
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
                crate::resolve_secret(&api.state, &api.arn_scope, &old, name).is_ok(),
                is_old
            );
            assert_eq!(Session::open(&old, session).is_some(), is_old);
            assert_eq!(crate::sts::session_secret(&api.keychain, session), *secret);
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
        Settings::of(&api.state).select_key(&api.keychain).unwrap();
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
}
