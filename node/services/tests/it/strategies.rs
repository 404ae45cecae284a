//! Tests which capacity provider strategies are accepted, and how their weights are returned.

use super::capacity::{update, with_provider};
use super::*;

/// Terraform sends 0 for an omitted weight, and replaces the resource if the response has a different weight.
#[test]
fn weights_are_shown_as_given_and_one_provider_needs_none() {
    let mut api = with_provider();
    api.ok("CreateCapacityProvider", json!({"name": "far"}));
    let attach = |strategy: &Value| json!({"cluster": "default", "capacityProviders": ["own", "far"], "defaultCapacityProviderStrategy": strategy});
    let item = |name: &str| json!({"capacityProvider": name, "weight": 0, "base": 0});
    let bare = json!([{"capacityProvider": "own"}]);
    let shown = api.ok("PutClusterCapacityProviders", attach(&bare));
    assert_eq!(
        shown["cluster"]["defaultCapacityProviderStrategy"],
        json!([item("own")])
    );
    let ran = api.ok("RunTask", json!({"taskDefinition": "web"}));
    assert_eq!(ran["tasks"][0]["capacityProviderName"], "own", "{ran}");
    let two = json!([item("own"), item("far")]);
    let shown = api.ok("PutClusterCapacityProviders", attach(&two));
    assert_eq!(shown["cluster"]["defaultCapacityProviderStrategy"], two);
    for (more, text) in [
        (
            json!({}),
            "There are no capacity providers with a weight value",
        ),
        (
            json!({ "capacityProviderStrategy": two }),
            "At least one capacity provider",
        ),
    ] {
        let mut run = json!({"taskDefinition": "web"});
        let more = more.as_object().unwrap().clone();
        run.as_object_mut().unwrap().extend(more);
        let refused = api.refused("RunTask", run);
        assert_eq!(refused.0, Refused::InvalidParameter);
        assert!(refused.1.starts_with(text), "{}", refused.1);
    }
}

#[test]
fn strategies_that_are_none_are_refused() {
    let mut api = with_provider();
    api.ok("CreateCapacityProvider", json!({"name": "far"}));
    for wrong in [
        json!([{"capacityProvider": "gone", "weight": 1}]),
        json!([{"capacityProvider": "far", "weight": 1}]),
        json!([{"capacityProvider": "own"}, {"capacityProvider": "own", "weight": 1}]),
    ] {
        let run = json!({"taskDefinition": "web", "capacityProviderStrategy": wrong});
        let refused = api.refused("RunTask", run.clone());
        assert_eq!(refused.0, Refused::InvalidParameter, "{run}: {}", refused.1);
        let mut create = run;
        create["serviceName"] = json!("api");
        create["desiredCount"] = json!(1);
        assert_eq!(
            api.refused("CreateService", create).0,
            Refused::InvalidParameter
        );
    }
    assert_eq!(api.state.tasks().count(), 0);
}

/// As in ECS, an empty list returns a service to a launch type, and an omitted list changes nothing.
#[test]
fn an_empty_strategy_takes_a_service_back_to_a_launch_type() {
    let mut api = with_provider();
    let strategy = json!([{"capacityProvider": "own", "weight": 1, "base": 0}]);
    let create = json!({"serviceName": "api", "taskDefinition": "web", "desiredCount": 1, "capacityProviderStrategy": strategy});
    api.ok("CreateService", create);
    let scaled = update(&mut api, json!({"desiredCount": 2}));
    assert_eq!(scaled["capacityProviderStrategy"], strategy);
    let back = update(&mut api, json!({"capacityProviderStrategy": []}));
    assert_eq!(
        (&back["launchType"], back.get("capacityProviderStrategy")),
        (&json!("EXTERNAL"), None)
    );
    let same = update(&mut api, json!({"capacityProviderStrategy": []}));
    assert_eq!(same["deployments"][0]["id"], back["deployments"][0]["id"]);
}
