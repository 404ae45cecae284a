//! `docs/reference/api-coverage.md` says what each operation of the model comes to, and what keeps a task definition from running. `UPDATE_OPERATIONS=1` writes it anew.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use quorate_core::documents::definition::features;

use super::*;

/// What the table says beside the name.
fn note(operation: &'static str) -> (&'static str, String) {
    match find("ecs", operation) {
        Ok(_) if operation == "SubmitAttachmentStateChanges" => (
            "works",
            "answered by any node; rejects every change, because Quorate derives an attachment's status from its task"
                .to_owned(),
        ),
        Ok(row) => match row.kind() {
            OperationKind::Write => ("works", "answered by the leader".to_owned()),
            OperationKind::Read | OperationKind::Here => ("works", "answered by any node".to_owned()),
        },
        Err(exception) => ("refuses", exception.to_string()),
    }
}

fn page() -> String {
    let rows: Vec<_> = model::operations().map(|name| (name, note(name))).collect();
    let works = rows
        .iter()
        .filter(|(_, (what, _))| *what == "works")
        .count();
    let mut page = format!(
        "# API coverage\n\n\
         This page lists the operations that Quorate implements.\n\n\
         <!-- Generated from the code by: UPDATE_OPERATIONS=1 tests/run -E 'test(coverage)' -->\n\n\
         The column \"IAM resource\" shows the last part of the ARN against which a [policy](../how-to/iam.md) is checked.\n\
         A name in braces is replaced by the value of the request field with that name.\n\n\
         ## ECS\n\n\
         The ECS API has {} operations, and {works} of them work. The other {} return an error that names the operation.\n\n\
         | Operation | Status | Note | IAM resource |\n| --- | --- | --- | --- |\n",
        rows.len(),
        rows.len() - works,
    );
    for (name, (what, more)) in rows {
        let resource = find("ecs", name).map_or_else(|_| String::new(), resources);
        writeln!(page, "| {name} | {what} | {more} | {resource} |").unwrap();
    }
    page + &not_run() + &other_services()
}

fn resources(row: &Operation) -> String {
    format!("`{}`", row.resources().collect::<Vec<_>>().join("`, `"))
}

/// The members of task definitions that are refused where tasks are to be started.
fn not_run() -> String {
    let names = |members: &[&str]| format!("`{}`", members.join("`, `"));
    format!(
        "\n## Task definitions that do not run\n\n\
         You can register a task definition that sets the following fields, but you cannot run it. RunTask, StartTask and services reject it with `UnsupportedFeatureException`.\n\n\
         - Task: {}, and an `operatingSystemFamily` other than LINUX.\n\
         - Container: {}, and `resourceRequirements` other than GPU.\n\
         - Mounted volume: {}.\n",
        names(&features::UNSUPPORTED_TASK_MEMBERS),
        names(&features::UNSUPPORTED_CONTAINER_MEMBERS),
        names(&features::UNSUPPORTED_VOLUME_MEMBERS),
    )
}

fn other_services() -> String {
    let mut text = "\n## Other services\n\nAn operation that is not listed returns an error that names the operation.\nThe column \"Only stored\" marks operations whose input Quorate stores and returns, but does not apply.\n\n| Action | IAM resource | Only stored |\n| --- | --- | --- |\n".to_owned();
    let rows = Service::all()
        .filter(|service| *service != Service::Ecs)
        .flat_map(Service::operations);
    // The upgrade tests' build has one more.
    for row in rows.filter(|row| row.name != "RehearseUpgrade") {
        writeln!(
            text,
            "| {} | {} | {} |",
            row.action(),
            resources(row),
            row.without_effect.unwrap_or_default()
        )
        .unwrap();
    }
    text
}

#[test]
fn the_page_of_operations_is_true() {
    let path =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference/api-coverage.md");
    let page = page();
    if std::env::var_os("UPDATE_OPERATIONS").is_some() {
        fs::write(&path, &page).unwrap();
    }
    let kept = fs::read_to_string(&path).unwrap_or_default();
    assert!(
        kept == page,
        "docs/reference/api-coverage.md is not what the table says: UPDATE_OPERATIONS=1 writes it"
    );
}
