//! Tests the operation registry, and behaviour that needs no state.

use super::*;

#[test]
fn every_operation_is_listed_once_and_is_in_its_model() {
    for service in Service::all() {
        let rows = service.operations();
        for (place, row) in rows.iter().enumerate() {
            assert_eq!(row.service, service.name());
            assert!(
                row.model().is_some() || service == Service::Quorate,
                "{}",
                row.name
            );
            assert!(
                rows[..place].iter().all(|other| other.name != row.name),
                "{} twice",
                row.name
            );
        }
    }
    assert_eq!(
        Service::with_target_prefix(model::target_prefix()),
        Some(Service::Ecs)
    );
}

#[test]
fn an_input_is_pruned_by_the_model_of_its_own_service() {
    let row = find("secretsmanager", "TagResource").unwrap();
    let input = row.input(br#"{"SecretId":"a","resourceArn":"b"}"#).unwrap();
    assert_eq!(input.document().text(), r#"{"SecretId":"a"}"#);
}

#[test]
fn what_is_not_in_the_table_says_so_by_name() {
    let refusal = |service, name| find(service, name).map(|row| row.name).unwrap_err();
    assert_eq!(
        refusal("ecs", "CreateDaemon").kind(),
        Refused::UnsupportedFeature
    );
    assert!(
        refusal("ecs", "CreateDaemon")
            .message()
            .contains("CreateDaemon")
    );
    assert_eq!(
        refusal("ecs", "NoSuchThing").kind(),
        Refused::UnknownOperation
    );
    assert_eq!(
        refusal("sts", "GetSessionToken").kind(),
        Refused::UnsupportedFeature
    );
    assert_eq!(
        refusal("ecs", "ListNodes").kind(),
        Refused::UnknownOperation
    );
}

#[test]
fn callers_learn_who_they_are() {
    let shown = TestApi::new()
        .call_service("sts", "GetCallerIdentity", json!({}))
        .unwrap();
    assert_eq!(
        shown,
        json!({"Account": "000000000000", "Arn": "arn:aws:iam::000000000000:user/dev", "UserId": "AIDADEV"})
    );
}

#[test]
fn the_iam_resource_of_each_operation_names_members_of_its_input() {
    for row in Service::all().flat_map(Service::operations) {
        let members = row
            .resource
            .split('{')
            .skip(1)
            .filter_map(|rest| rest.split(['}', '.']).next());
        // In SetRulePriorities, the member is inside each item of a list. Of a path, only the first member is checked.
        let members = members.filter(|_| row.name != "SetRulePriorities");
        for (member, model) in members.filter_map(|member| Some((member, row.model()?))) {
            assert_eq!(
                model.unknown_member(row.name, &json!({member: null})),
                None,
                "{}",
                row.action()
            );
        }
    }
}
