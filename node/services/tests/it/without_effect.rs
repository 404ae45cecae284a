//! Checks that `docs/reference/without-effect.md` has a reason for everything that Quorate stores and does not apply.

use quorate_core::documents::definition::features::UNAPPLIED_TASK_MEMBERS;

use super::*;

const PAGE: &str = include_str!("../../../../docs/reference/without-effect.md");
/// What `quorate check` knows about Terraform's arguments.
const ARGUMENTS: &str = include_str!("../../all/src/check/terraform.txt");

/// Operations as `service:Operation`, Terraform's arguments as `aws_type.path`, and members of task definitions.
fn stored_without_effect() -> BTreeSet<String> {
    let operations = Service::all()
        .flat_map(Service::operations)
        .filter(|row| row.without_effect.is_some());
    let mut names = BTreeSet::from_iter(operations.map(Operation::action));
    let mut resource = "";
    for line in ARGUMENTS.lines() {
        if let Some(rule) = line.strip_prefix("  stored ") {
            let conditions = rule.split_once(": ").unwrap().0.split(' ');
            let paths = conditions.map(|condition| condition.split(['=', '!']).next().unwrap());
            // A data source stores nothing.
            names.extend(
                paths
                    .filter(|_| !resource.starts_with("data."))
                    .map(|path| format!("aws_{resource}.{path}")),
            );
        } else if !line.starts_with(' ') {
            resource = line.split(' ').next().unwrap();
        }
    }
    names.extend(
        UNAPPLIED_TASK_MEMBERS
            .iter()
            .map(|member| format!("taskDefinition.{member}")),
    );
    names
}

#[test]
fn the_table_lists_exactly_what_is_stored_without_effect() {
    let mut listed = BTreeSet::new();
    for row in PAGE
        .lines()
        .filter(|line| line.starts_with("| ") && line.contains('`'))
    {
        let cells = Vec::from_iter(row.split('|').map(str::trim));
        assert!(cells[3].ends_with('.'), "this row has no reason: {row}");
        listed.extend(cells[2].split('`').skip(1).step_by(2).map(str::to_owned));
    }
    let stored = stored_without_effect();
    assert_eq!(
        Vec::from_iter(stored.difference(&listed)),
        [""; 0],
        "the table lacks these"
    );
    assert_eq!(
        Vec::from_iter(listed.difference(&stored)),
        [""; 0],
        "these have an effect, or do not exist"
    );
}
