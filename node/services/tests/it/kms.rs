//! A value under a customer's KMS key needs `kms:Decrypt`, and an enabled key.

use quorate_aws::sigv4::CallContext;

use super::*;

/// Stores the secret `db` and the parameter `db` under a new key, and returns the key's ARN.
fn store(api: &mut TestApi) -> Value {
    let key = api.call_service("kms", "CreateKey", json!({})).unwrap()["KeyMetadata"]["Arn"].take();
    api.call_service(
        "secretsmanager",
        "CreateSecret",
        json!({"Name": "db", "SecretString": "value", "KmsKeyId": key}),
    )
    .unwrap();
    api.call_service(
        "ssm",
        "PutParameter",
        json!({"Name": "db", "Value": "value", "Type": "SecureString", "KeyId": key}),
    )
    .unwrap();
    key
}

/// For the secret and the parameter, the value or the error's name.
fn read(api: &mut TestApi) -> [String; 2] {
    let secret = api.call_service(
        "secretsmanager",
        "GetSecretValue",
        json!({"SecretId": "db"}),
    );
    let parameter = api.call_service(
        "ssm",
        "GetParameter",
        json!({"Name": "db", "WithDecryption": true}),
    );
    [(secret, "/SecretString"), (parameter, "/Parameter/Value")].map(|(answer, pointer)| {
        match answer {
            Ok(answer) => text(answer.pointer(pointer).unwrap()).to_owned(),
            Err(error) => error.kind().name().to_owned(),
        }
    })
}

#[test]
fn reading_needs_the_permission_to_decrypt() {
    let mut api = TestApi::new();
    let key = store(&mut api);
    let reads = json!({"Effect": "Allow", "Action": ["secretsmanager:GetSecretValue", "ssm:GetParameter"], "Resource": "*"});
    api.sign_in_with("reader", json!([reads]));
    assert_eq!(read(&mut api), ["AccessDeniedException"; 2]);
    api.sign_in_with(
        "decrypter",
        json!([reads, {"Effect": "Allow", "Action": "kms:Decrypt", "Resource": key}]),
    );
    assert_eq!(read(&mut api), ["value"; 2]);

    let decrypter = api.caller.clone();
    api.caller.context = CallContext::internal();
    let root = json!({"Effect": "Allow", "Principal": {"AWS": "arn:aws:iam::000000000000:root"}, "Action": "kms:*", "Resource": "*"});
    let deny = json!({"Effect": "Deny", "Principal": {"AWS": decrypter.arn}, "Action": "kms:Decrypt", "Resource": "*"});
    let policy = authorization::document(json!([root, deny]));
    api.call_service(
        "kms",
        "PutKeyPolicy",
        json!({"KeyId": key, "PolicyName": "default", "Policy": policy}),
    )
    .unwrap();
    api.caller = decrypter;
    assert_eq!(read(&mut api), ["AccessDeniedException"; 2]);
}

#[test]
fn a_disabled_key_stops_callers_and_tasks() {
    let mut api = TestApi::with_room();
    api.ok("RunTask", json!({"taskDefinition": "web"}));
    let task_reads = |api: &TestApi| {
        let roles = TaskRoles {
            state: &api.state,
            arn_scope: &api.arn_scope,
            now: api.state.now(),
        };
        roles.check_secrets(api.state.tasks().next().unwrap(), &["db".to_owned()])
    };
    let key = store(&mut api);
    api.call_service("kms", "DisableKey", json!({"KeyId": key}))
        .unwrap();
    assert_eq!(read(&mut api), ["DecryptionFailure", "InvalidKeyId"]);
    assert!(
        task_reads(&api)
            .unwrap_err()
            .message()
            .contains("is disabled")
    );
    let put =
        json!({"SecretId": "db", "SecretString": "other", "ClientRequestToken": "1".repeat(32)});
    assert_eq!(
        api.code("secretsmanager", "PutSecretValue", put),
        "DecryptionFailure"
    );
    api.call_service("kms", "EnableKey", json!({"KeyId": key}))
        .unwrap();
    assert_eq!(read(&mut api), ["value"; 2]);
    task_reads(&api).unwrap();
}

#[test]
fn a_secret_leaves_a_disabled_key_only_with_a_new_value_and_without_its_old_values() {
    let mut api = TestApi::new();
    let key = store(&mut api);
    api.call_service("kms", "DisableKey", json!({"KeyId": key}))
        .unwrap();
    let mut update = json!({"SecretId": "db", "KmsKeyId": ""});
    assert_eq!(
        api.code("secretsmanager", "UpdateSecret", update.clone()),
        "DecryptionFailure"
    );
    update["SecretString"] = json!("new");
    api.call_service("secretsmanager", "UpdateSecret", update)
        .unwrap();
    assert_eq!(read(&mut api)[0], "new");
    let previous = json!({"SecretId": "db", "VersionStage": "AWSPREVIOUS"});
    assert_eq!(
        api.code("secretsmanager", "GetSecretValue", previous),
        "ResourceNotFoundException"
    );
}

#[test]
fn an_unknown_key_is_refused() {
    let input = json!({"Name": "db", "SecretString": "value", "KmsKeyId": "alias/absent"});
    assert_eq!(
        TestApi::new().code("secretsmanager", "CreateSecret", input),
        "EncryptionFailure"
    );
}

#[test]
fn a_repeated_grant_with_a_name_is_created_once() {
    let mut api = TestApi::with_room();
    let key = store(&mut api);
    let mut create = |name: Option<&str>| {
        let grant = json!({"KeyId": key, "GranteePrincipal": "arn:aws:iam::000000000000:role/a", "Operations": ["Decrypt"], "Name": name});
        api.call_service("kms", "CreateGrant", grant).unwrap()["GrantId"].take()
    };
    let [first, again, other, unnamed, unnamed_again] =
        [Some("n"), Some("n"), Some("m"), None, None].map(&mut create);
    assert_eq!(first, again);
    assert_ne!(first, other);
    assert_ne!(unnamed, unnamed_again);
}

#[test]
fn only_a_tag_s_value_and_a_description_may_be_empty() {
    let mut api = TestApi::with_room();
    let key = store(&mut api);
    let mut accepts =
        |service, operation, input| api.call_service(service, operation, input).is_ok();
    assert!(accepts(
        "kms",
        "TagResource",
        json!({"KeyId": key, "Tags": [{"TagKey": "a", "TagValue": ""}]})
    ));
    assert!(accepts(
        "kms",
        "UpdateKeyDescription",
        json!({"KeyId": key, "Description": ""})
    ));
    assert!(accepts(
        "iam",
        "CreateUser",
        json!({"UserName": "u", "Tags": [{"Key": "a", "Value": ""}]})
    ));
    assert!(!accepts(
        "ssm",
        "PutParameter",
        json!({"Name": "p", "Type": "String", "Value": ""})
    ));
}
