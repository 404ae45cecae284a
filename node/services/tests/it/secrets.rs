//! Secrets Manager through the registry, with every request and response checked against the model.

use serde_json::{Value, json};

use super::TestApi;

fn ok(api: &mut TestApi, operation: &str, input: Value) -> Value {
    api.call_service("secretsmanager", operation, input)
        .unwrap()
}

fn refused(api: &mut TestApi, operation: &str, input: Value) -> String {
    api.call_service("secretsmanager", operation, input)
        .unwrap_err()
        .to_string()
}

fn token(number: u32) -> String {
    format!("terraform-{number:026}")
}

#[test]
fn a_new_value_becomes_current_and_the_old_one_previous() {
    let mut api = TestApi::new();
    let create = json!({"Name": "db", "SecretString": "one", "ClientRequestToken": token(1)});
    let arn = ok(&mut api, "CreateSecret", create.clone())["ARN"].take();
    assert_eq!(
        ok(&mut api, "CreateSecret", create)["ARN"],
        arn,
        "the same token is idempotent"
    );
    assert!(
        refused(&mut api, "CreateSecret", json!({"Name": "db"}))
            .starts_with("ResourceExistsException")
    );
    let put = |value: &str| json!({"SecretId": arn, "SecretString": value, "ClientRequestToken": token(2)});
    ok(&mut api, "PutSecretValue", put("two"));
    ok(&mut api, "PutSecretValue", put("two"));
    assert!(
        refused(&mut api, "PutSecretValue", put("three")).starts_with("ResourceExistsException")
    );
    let stages =
        ok(&mut api, "DescribeSecret", json!({"SecretId": "db"}))["VersionIdsToStages"].take();
    assert_eq!(
        stages,
        json!({token(1): ["AWSPREVIOUS"], token(2): ["AWSCURRENT"]})
    );

    let mut back =
        json!({"SecretId": "db", "VersionStage": "AWSCURRENT", "MoveToVersionId": token(1)});
    assert!(
        refused(&mut api, "UpdateSecretVersionStage", back.clone()).contains("RemoveFromVersionId")
    );
    back["RemoveFromVersionId"] = token(2).into();
    ok(&mut api, "UpdateSecretVersionStage", back);
    assert_eq!(
        ok(&mut api, "GetSecretValue", json!({"SecretId": "db"}))["SecretString"],
        "one"
    );
}

#[test]
fn a_task_selects_a_key_a_stage_and_a_version() {
    let mut api = TestApi::new();
    let first = json!({"Name": "db", "SecretString": r#"{"user":"old","port":5}"#, "ClientRequestToken": token(1)});
    let arn = ok(&mut api, "CreateSecret", first)["ARN"].take();
    let arn = arn.as_str().unwrap();
    ok(
        &mut api,
        "PutSecretValue",
        json!({"SecretId": "db", "SecretString": r#"{"user":"new"}"#}),
    );
    assert_eq!(api.secret(&format!("{arn}:user::")).unwrap(), "new");
    assert_eq!(
        api.secret(&format!("{arn}:user:AWSPREVIOUS:")).unwrap(),
        "old"
    );
    assert_eq!(
        api.secret(&format!("{arn}:port::{}", token(1))).unwrap(),
        "5"
    );
    assert_eq!(
        api.secret(&arn[..arn.len() - 7]).unwrap(),
        r#"{"user":"new"}"#,
        "an ARN without its suffix"
    );
    assert_eq!(api.secret("db:user").unwrap(), "new");
    assert!(
        api.secret(&format!("{arn}:port::"))
            .unwrap_err()
            .message()
            .contains("json key port")
    );
    assert!(
        api.secret(&arn.replace("000000000000", "111111111111"))
            .is_err()
    );
}

#[test]
fn no_value_is_in_a_snapshot_or_an_error() {
    let mut api = TestApi::new();
    ok(
        &mut api,
        "CreateSecret",
        json!({"Name": "db", "SecretString": "hunter2"}),
    );
    assert!(!String::from_utf8_lossy(&api.snapshot()).contains("hunter2"));
    let error = refused(
        &mut api,
        "PutSecretValue",
        json!({"SecretId": "db", "SecretString": "hunter2".repeat(10_000)}),
    );
    assert!(
        error.starts_with("ValidationException") && !error.contains("hunter2"),
        "{error}"
    );
    assert!(
        refused(
            &mut api,
            "PutSecretValue",
            json!({"SecretId": "db", "SecretBinary": "?"})
        )
        .starts_with("Serialization")
    );
}

#[test]
fn a_deleted_secret_can_be_restored_until_its_window_ends() {
    let mut api = TestApi::new();
    let id = || json!({"SecretId": "db"});
    ok(
        &mut api,
        "CreateSecret",
        json!({"Name": "db", "SecretString": "x"}),
    );
    ok(&mut api, "DeleteSecret", id());
    assert!(refused(&mut api, "GetSecretValue", id()).contains("marked for deletion"));
    assert_eq!(
        ok(&mut api, "ListSecrets", json!({}))["SecretList"],
        json!([])
    );
    ok(&mut api, "RestoreSecret", id());
    ok(
        &mut api,
        "DeleteSecret",
        json!({"SecretId": "db", "RecoveryWindowInDays": 7}),
    );
    api.skip_ms(7 * 24 * 3_600_000);
    assert!(refused(&mut api, "DescribeSecret", id()).starts_with("ResourceNotFoundException"));
}

#[test]
fn only_a_hundred_versions_are_kept() {
    let mut api = TestApi::new();
    ok(&mut api, "CreateSecret", json!({"Name": "db"}));
    for number in 0..102 {
        ok(
            &mut api,
            "PutSecretValue",
            json!({"SecretId": "db", "SecretString": "x", "ClientRequestToken": token(number)}),
        );
    }
    let listed = ok(
        &mut api,
        "ListSecretVersionIds",
        json!({"SecretId": "db", "IncludeDeprecated": true}),
    );
    assert_eq!(
        (&listed["Versions"][0]["VersionId"], listed.get("NextToken")),
        (&json!(token(2)), None)
    );
}

#[test]
fn secrets_are_filtered_and_paged() {
    let mut api = TestApi::new();
    for name in ["prod/a", "prod/b", "test/a"] {
        ok(
            &mut api,
            "CreateSecret",
            json!({"Name": name, "Tags": [{"Key": "team", "Value": name}]}),
        );
    }
    let mut request =
        json!({"MaxResults": 1, "Filters": [{"Key": "tag-value", "Values": ["!test"]}]});
    let mut first = ok(&mut api, "ListSecrets", request.clone());
    request["NextToken"] = first["NextToken"].take();
    let second = ok(&mut api, "ListSecrets", request);
    assert_eq!(
        [
            &first["SecretList"][0]["Name"],
            &second["SecretList"][0]["Name"]
        ],
        ["prod/a", "prod/b"]
    );
    assert_eq!(second.get("NextToken"), None);
}

#[test]
fn a_password_has_each_included_type() {
    let mut api = TestApi::new();
    let request = json!({"PasswordLength": 2, "ExcludeLowercase": true, "ExcludePunctuation": true, "ExcludeCharacters": "012345678"});
    let password = ok(&mut api, "GetRandomPassword", request)["RandomPassword"].take();
    let password = password.as_str().unwrap();
    assert!(
        password.len() == 2 && password.contains('9') && password.contains(char::is_uppercase),
        "{password}"
    );
    assert!(
        refused(&mut api, "GetRandomPassword", json!({"PasswordLength": 3})).contains("too short")
    );
}
