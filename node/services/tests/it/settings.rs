//! Tests PutAccountSetting, PutAccountSettingDefault, DeleteAccountSetting, ListAccountSettings.

use super::*;

const INSIGHTS: &str = "containerInsights";

fn setting(value: &str, whose: &str) -> Value {
    let arn = format!("arn:aws:iam::000000000000:{whose}");
    json!({"setting": {"name": INSIGHTS, "value": value, "principalArn": arn, "type": "user"}})
}

fn insights_of_a_new_cluster(api: &mut TestApi, name: &str) -> Value {
    let made = api.ok("CreateCluster", json!({"clusterName": name}));
    made["cluster"]["settings"][0]["value"].clone()
}

#[test]
fn a_principal_has_its_own_or_the_accounts_or_the_usual() {
    let mut api = TestApi::new();
    assert_eq!(insights_of_a_new_cluster(&mut api, "a"), "disabled");
    let default = json!({"name": INSIGHTS, "value": "enabled"});
    let answer = api.ok("PutAccountSettingDefault", default);
    assert_eq!(answer, setting("enabled", "root"));
    assert_eq!(insights_of_a_new_cluster(&mut api, "b"), "enabled");
    let own = json!({"name": INSIGHTS, "value": "enhanced"});
    let answer = api.ok("PutAccountSetting", own);
    assert_eq!(answer, setting("enhanced", "user/dev"));
    assert_eq!(insights_of_a_new_cluster(&mut api, "c"), "enhanced");
    let off = json!([{"name": INSIGHTS, "value": "disabled"}]);
    let said = json!({"clusterName": "d", "settings": off});
    let said = api.ok("CreateCluster", said);
    assert_eq!(said["cluster"]["settings"], off);
    let root = "arn:aws:iam::000000000000:root";
    let set = api.ok("ListAccountSettings", json!({"principalArn": root}));
    assert_eq!(
        set["settings"],
        json!([setting("enabled", "root")["setting"]])
    );
    let answer = api.ok("DeleteAccountSetting", json!({"name": INSIGHTS}));
    assert_eq!(answer, setting("enhanced", "user/dev"));
    let none = api.ok("ListAccountSettings", json!({}));
    assert_eq!(none, json!({"settings": []}));
    assert_eq!(insights_of_a_new_cluster(&mut api, "e"), "enabled");
}

#[test]
fn a_session_has_the_settings_of_its_role() {
    let mut api = TestApi::new();
    api.caller.arn = "arn:aws:sts::000000000000:assumed-role/deploy/first".into();
    let own = json!({"name": INSIGHTS, "value": "enhanced"});
    let answer = api.ok("PutAccountSetting", own);
    assert_eq!(answer, setting("enhanced", "role/deploy"));
    api.caller.arn = "arn:aws:sts::000000000000:assumed-role/deploy/second".into();
    assert_eq!(insights_of_a_new_cluster(&mut api, "a"), "enhanced");
    let set = api.ok("ListAccountSettings", json!({}));
    let role = setting("enhanced", "role/deploy");
    assert_eq!(set["settings"], json!([role["setting"]]));
    api.ok("DeleteAccountSetting", json!({"name": INSIGHTS}));
    assert_eq!(insights_of_a_new_cluster(&mut api, "b"), "disabled");
}

#[test]
fn all_are_listed_with_the_values_that_hold() {
    let mut api = TestApi::new();
    let first = api.ok("ListAccountSettings", json!({"effectiveSettings": true}));
    let second = json!({"effectiveSettings": true, "nextToken": first["nextToken"]});
    let second = api.ok("ListAccountSettings", second);
    let both = [&first, &second].map(|page| page["settings"].as_array().unwrap().len());
    assert_eq!(both, [10, 2]);
    assert_eq!(second.get("nextToken"), None);
    let arns = json!({"effectiveSettings": true, "name": "taskLongArnFormat", "value": "enabled"});
    let arns = api.ok("ListAccountSettings", arns);
    assert_eq!(
        arns["settings"][0]["principalArn"],
        "arn:aws:iam::000000000000:user/dev"
    );
    let none = json!({"effectiveSettings": true, "name": "taskLongArnFormat", "value": "disabled"});
    assert_eq!(api.ok("ListAccountSettings", none)["settings"], json!([]));
}

#[test]
fn what_cannot_be_is_refused() {
    let mut api = TestApi::new();
    let put = |name: &str, value: &str| json!({"name": name, "value": value});
    for (name, value) in [
        ("serviceLongArnFormat", "enabled"),
        ("awsvpcTrunking", "enabled"),
        ("dualStackIPv6", "enabled"),
        ("tagResourceAuthorization", "disabled"),
    ] {
        let stored = api.ok("PutAccountSettingDefault", put(name, value));
        assert_eq!(stored["setting"]["value"], value);
    }
    for (operation, input, kind) in [
        (
            "PutAccountSetting",
            put("serviceLongArnFormat", "disabled"),
            Refused::InvalidParameter,
        ),
        (
            "PutAccountSetting",
            put(INSIGHTS, "on"),
            Refused::InvalidParameter,
        ),
        (
            "PutAccountSetting",
            put("noSuchThing", "on"),
            Refused::InvalidParameter,
        ),
        (
            "DeleteAccountSetting",
            json!({"name": "noSuchThing"}),
            Refused::InvalidParameter,
        ),
        (
            "ListAccountSettings",
            json!({"value": "enabled"}),
            Refused::InvalidParameter,
        ),
        (
            "ListAccountSettings",
            json!({"maxResults": 11}),
            Refused::InvalidParameter,
        ),
        (
            "ListAccountSettings",
            json!({"principalArn": "arn:aws:iam::111111111111:root"}),
            Refused::InvalidParameter,
        ),
    ] {
        let asked = api.call(operation, input.clone()).unwrap_err();
        assert_eq!(asked.kind(), kind, "{operation} {input}");
    }
}
