//! A `quorate.*` label that would have no effect is refused at registration.

use super::*;

fn labelled(container: &Value, scope: &str, volume: &Value) -> Value {
    let mut definition = web();
    definition["containerDefinitions"][0]["dockerLabels"] = container.clone();
    definition["containerDefinitions"][0]["mountPoints"] =
        json!([{"sourceVolume": "data", "containerPath": "/data"}]);
    definition["volumes"] =
        json!([{"name": "data", "dockerVolumeConfiguration": {"scope": scope, "labels": volume}}]);
    definition
}

#[test]
fn unknown_names_and_misspelt_values_are_refused() {
    let mut api = TestApi::new();
    let none = json!({});
    for (container, scope, volume, why) in [
        (
            &none,
            "shared",
            &json!({"quorate.sticky": "True"}),
            "must be 'true' or 'false', not 'True'",
        ),
        (
            &none,
            "shared",
            &json!({"quorate.stiky": "true"}),
            "'quorate.stiky' of volume 'data' is unknown",
        ),
        (
            &none,
            "shared",
            &json!({"Quorate.Sticky": "true"}),
            "is unknown",
        ),
        (
            &none,
            "task",
            &json!({"quorate.sticky": "true"}),
            "needs the scope 'shared'",
        ),
        (
            &json!({"quorate.sticky": "true"}),
            "shared",
            &none,
            "of container 'app' is unknown",
        ),
        (
            &json!({"quorate.follow-data": "no"}),
            "shared",
            &none,
            "not 'no'",
        ),
    ] {
        let said = api
            .refused("RegisterTaskDefinition", labelled(container, scope, volume))
            .1;
        assert!(said.contains(why), "{said}");
    }
    assert_eq!(api.state.definitions().count(), 0);
    api.register(&labelled(
        &json!({"quorate.follow-data": "false", "team": "True"}),
        "shared",
        &json!({"quorate.sticky": "true"}),
    ));
}
