//! Tests access keys: a secret is returned only once, lists omit secrets, and the last usable key cannot be removed.

use super::*;

fn create(api: &mut TestApi, user: &str) -> Value {
    let made = api.own_ok("CreateAccessKey", json!({ "userName": user }));
    made["accessKey"].clone()
}

#[test]
fn a_key_is_told_once_with_its_secret() {
    let mut api = TestApi::new();
    let key = create(&mut api, "ci");
    let id = key["accessKeyId"].as_str().unwrap();
    let secret = key["secretAccessKey"].as_str().unwrap();
    assert!(id.starts_with("AKIA") && id.len() == 20, "{key}");
    assert_eq!(secret.len(), 40);
    assert_eq!(key["status"], "Active");
    assert_eq!(key["createdBy"], api.caller.arn.as_str());
    let kept = api.state.access_key(id).unwrap();
    let opened = api.keychain.open(id, &kept.secret);
    assert_eq!(opened.as_deref(), Ok(secret));
    let listed = api.own_ok("ListAccessKeys", json!({}));
    assert_eq!(listed["accessKeys"][0]["accessKeyId"], id);
    assert_eq!(listed["accessKeys"][0].get("secretAccessKey"), None);
}

#[test]
fn keys_are_switched_off_on_and_deleted() {
    let mut api = TestApi::new();
    let first = create(&mut api, "ci")["accessKeyId"].clone();
    let second = create(&mut api, "deploy")["accessKeyId"].clone();
    let off = json!({"accessKeyId": first, "status": "Inactive"});
    let changed = api.own_ok("UpdateAccessKey", off)["accessKey"].clone();
    assert_eq!(changed["status"], "Inactive");
    assert_eq!(changed["changedBy"], api.caller.arn.as_str());
    api.own_ok("DeleteAccessKey", json!({ "accessKeyId": first }));
    let of_ci = api.own_ok("ListAccessKeys", json!({"userName": "ci"}));
    assert_eq!(of_ci["accessKeys"], json!([]));
    let of_all = api.own_ok("ListAccessKeys", json!({}));
    assert_eq!(of_all["accessKeys"][0]["accessKeyId"], second);
}

#[test]
fn what_can_not_be_is_refused_and_says_what_to_do() {
    let mut api = TestApi::new();
    let only = create(&mut api, "ci")["accessKeyId"].clone();
    let refused = |api: &mut TestApi, operation: &str, input: Value| {
        let exception = api.own(operation, input).unwrap_err();
        (exception.kind(), exception.message().to_owned())
    };
    for user in ["", "a b", &"x".repeat(65), "ümlaut"] {
        let (kind, _) = refused(&mut api, "CreateAccessKey", json!({ "userName": user }));
        assert_eq!(kind, Refused::InvalidParameter, "{user}");
    }
    let last = json!({"accessKeyId": only, "status": "Inactive"});
    let (kind, message) = refused(&mut api, "UpdateAccessKey", last);
    assert!(kind == Refused::ResourceInUse && message.contains("create another key first"));
    let (kind, _) = refused(&mut api, "DeleteAccessKey", json!({ "accessKeyId": only }));
    assert_eq!(kind, Refused::ResourceInUse);
    let odd = json!({"accessKeyId": only, "status": "Off"});
    let (kind, _) = refused(&mut api, "UpdateAccessKey", odd);
    assert_eq!(kind, Refused::InvalidParameter);
    let (kind, _) = refused(&mut api, "DeleteAccessKey", json!({"accessKeyId": "AKIA0"}));
    assert_eq!(kind, Refused::ResourceNotFound);
    create(&mut api, "ci");
    let (kind, message) = refused(&mut api, "CreateAccessKey", json!({"userName": "ci"}));
    assert!(kind == Refused::LimitExceeded && message.contains("delete one first"));
    // If the node's settings define a key, removing the last stored key locks nobody out.
    api.keychain = Keychain::new([7; 32]).with_keys_in_settings(true);
    for key in api.own_ok("ListAccessKeys", json!({}))["accessKeys"]
        .as_array()
        .unwrap()
    {
        api.own_ok(
            "DeleteAccessKey",
            json!({"accessKeyId": key["accessKeyId"]}),
        );
    }
}

#[test]
fn keys_of_another_key_file_are_not_mixed_with_ours() {
    let mut api = TestApi::new();
    create(&mut api, "ci");
    api.keychain = Keychain::new([8; 32]);
    let refused = api.own("CreateAccessKey", json!({"userName": "deploy"}));
    let message = refused.unwrap_err().message().to_owned();
    assert!(
        message.contains("copy the key file from another node"),
        "{message}"
    );
}
