//! The network's settings, and tokens that name a site.

use quorate_services::security::Machine;

use super::*;

#[test]
fn a_wrong_public_address_changes_nothing() {
    let mut api = TestApi::new();
    let request = json!({"encrypted": true, "publicAddresses": ["hq.example:443"]});
    let settings = json!({"encrypted": true, "publicAddresses": ["hq.example:443"], "outsideProxies": [], "drillDestinations": []});
    assert_eq!(api.own_ok("ConfigureNetwork", request), settings);
    for wrong in [
        json!(["hq.example"]),
        json!(["hq.example:0"]),
        json!(["a b:443"]),
        json!(vec!["a:1"; 8]),
        json!("a:1"),
    ] {
        let refused = api.own(
            "ConfigureNetwork",
            json!({"encrypted": false, "publicAddresses": wrong}),
        );
        assert!(refused.is_err(), "{wrong}");
    }
    assert_eq!(
        api.own_ok("DescribeNetwork", json!({}))["settings"],
        settings
    );
}

#[test]
fn a_second_token_moves_a_machine_to_its_site_and_replaces_its_rights() {
    let mut api = TestApi::new();
    let key = "7".repeat(64);
    let token = |api: &mut TestApi, input| {
        let made = api.own_ok("CreateJoinToken", input);
        json!({"token": format!("{}10.0.0.1:6571", made["token"].as_str().unwrap()), "role": "agent", "key": key})
    };
    let machine = |api: &TestApi| {
        Machine::find(&api.state, &key)
            .map(|it| (it.site.unwrap(), it.is_ingress_denied))
            .unwrap()
    };
    let office = token(
        &mut api,
        json!({"role": "agent", "site": "office", "ingress": true}),
    );
    let shop = token(&mut api, json!({"role": "agent", "site": "shop"}));
    api.own_ok("UseJoinToken", office.clone());
    assert_eq!(machine(&api), ("office".to_owned(), false));
    api.own_ok("UseJoinToken", shop);
    assert!(
        api.own("UseJoinToken", office).is_err(),
        "the token is used up"
    );
    assert_eq!(machine(&api), ("shop".to_owned(), true));
}

#[test]
fn a_removed_machine_does_not_return_with_the_token_that_moved_it() {
    let mut api = TestApi::new();
    api.apply(security::SecuritySettings::founded().into_command())
        .unwrap();
    let key = "7".repeat(64);
    let [first, second, unused] = ["office", "shop", "shop"].map(|site| {
        let input = json!({"role": "agent", "site": site, "uses": 5});
        let made = api.own_ok("CreateJoinToken", input);
        let token = format!("{}10.0.0.1:6571", made["token"].as_str().unwrap());
        json!({"token": token, "role": "agent", "key": key})
    });
    api.own_ok("UseJoinToken", first.clone());
    let instance = Machine::find(&api.state, &key).unwrap().instance;
    let registration = quorate_core::samples::instance(instance.as_u128());
    api.apply(Command::RegisterInstance(Box::new(registration)))
        .unwrap();
    api.own_ok("UseJoinToken", second.clone());
    api.apply(Command::DeregisterInstance {
        instance,
        force: true,
    })
    .unwrap();
    for used in [first, second] {
        let error = api.own("UseJoinToken", used).unwrap_err();
        assert!(error.message().contains("needs a new token"), "{error}");
    }
    api.own_ok("UseJoinToken", unused);
}
