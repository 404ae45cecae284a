//! Tests that the authorization tables agree with the operation registry, which is in a higher crate.

use std::path::Path;

use quorate_services::access::{conditions, reference, tagging};
use quorate_services::{Service, find};
use serde_json::json;

#[test]
fn every_operation_is_authorized_on_each_resource_that_aws_requires() {
    let of_aws = Service::all().filter(|service| *service != Service::Quorate);
    for row in of_aws.flat_map(Service::operations) {
        let name = row.action();
        let listed = reference::action(&name).unwrap_or_else(|| panic!("{name}: run reference.py"));
        let is_named = |kind: &&String| {
            row.resources()
                .any(|template| template.split(['/', ':']).next() == Some(kind))
        };
        let unnamed: Vec<_> = listed.resources.iter().filter(|it| !is_named(it)).collect();
        // A member that holds an ARN stands for one type.
        let arns = row.resources().filter(|it| it.starts_with('{')).count();
        assert!(unnamed.len() <= arns, "{name} lacks one of {unnamed:?}");
    }
}

#[test]
fn every_service_of_aws_has_the_tagging_action() {
    for row in Service::all().flat_map(Service::operations) {
        let found = tagging::action(row.service, row.name).map(|name| find(row.service, name));
        assert!(found.is_none_or(|it| it.is_ok()), "{}", row.action());
    }
}

#[test]
fn every_member_is_one_of_an_operation_that_has_the_key() {
    for (key, path) in conditions::member_paths() {
        let input = json!({path.split('.').next().unwrap(): null});
        let mut rows = Service::all().flat_map(Service::operations).filter(|row| {
            reference::action(&row.action()).is_some_and(|it| it.keys.iter().any(|one| one == key))
        });
        assert!(
            rows.any(|row| row
                .model()
                .unwrap()
                .unknown_member(row.name, &input)
                .is_none()),
            "{key}: {path}"
        );
    }
}

#[test]
fn the_list_of_actions_has_every_operation() {
    // The build for upgrade tests has one extra operation.
    let rows = Service::all()
        .flat_map(Service::operations)
        .filter(|row| row.name != "RehearseUpgrade");
    let actions = Vec::from_iter(rows.map(|row| row.action()));
    if std::env::var_os("UPDATE_OPERATIONS").is_some() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../base/src/access/actions.txt");
        return std::fs::write(path, actions.join("\n") + "\n").unwrap();
    }
    assert!(
        reference::implemented_actions().eq(actions),
        "actions.txt is outdated: UPDATE_OPERATIONS=1 writes it"
    );
}
