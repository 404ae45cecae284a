//! The expiry and the last use of access keys.

use quorate_services::admin::key_times::last_used_at;

use super::TestApi;
use super::*;

#[test]
fn a_key_expires_for_good_with_its_tokens_but_not_the_last_administrator_s() {
    let mut api = TestApi::new();
    let key = api.sign_in("ada");
    let expire = json!({"accessKeyId": key, "ttlSeconds": 60});
    assert_eq!(
        api.own("ExpireAccessKey", expire.clone())
            .unwrap_err()
            .kind(),
        Refused::ResourceInUse
    );
    api.own_ok("CreateJoinToken", json!({"role": "agent"}));
    api.sign_in("bob");
    api.own_ok("ExpireAccessKey", expire.clone());
    for (wait_ms, key_status, token_status) in
        [(0, "Active", "active"), (60_000, "Expired", "revoked")]
    {
        api.skip_ms(wait_ms);
        let listed = api.own_ok("ListAccessKeys", json!({"userName": "ada"}));
        assert_eq!(listed["accessKeys"][0]["status"], key_status);
        assert_eq!(
            api.own_ok("ListJoinTokens", json!({}))["tokens"][0]["status"],
            token_status
        );
    }
    assert!(api.own("ExpireAccessKey", expire).is_err());
    assert!(
        api.own(
            "UpdateAccessKey",
            json!({"accessKeyId": key, "status": "Active"})
        )
        .is_err()
    );
    let listed = api
        .call_service("iam", "ListAccessKeys", json!({"UserName": "ada"}))
        .unwrap();
    assert_eq!(listed["AccessKeyMetadata"][0]["Status"], "Inactive");
}

#[test]
fn a_use_is_recorded_once_in_a_while_and_goes_with_its_key() {
    let mut api = TestApi::new();
    let key = api.sign_in("ada");
    api.sign_in("bob");
    let record = |api: &mut TestApi| {
        api.own_ok(
            "RecordAccessKeyUse",
            json!({"accessKeyIds": [key, "task/1"]}),
        );
        last_used_at(&api.state, &key)
    };
    let first = record(&mut api);
    assert!(first.is_some() && record(&mut api) == first);
    api.skip_ms(15 * 60_000);
    assert!(record(&mut api) > first);
    api.own_ok("DeleteAccessKey", json!({"accessKeyId": key}));
    assert_eq!(
        (record(&mut api), api.state.table().count("quorate:key-use")),
        (None, 0)
    );
}
