//! Tests the chaos tool's help and usage errors, which it prints before it changes anything.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use quorate_tests::harness::built;
use serde_json::Value;

use super::Ground;

#[test]
fn a_wrong_file_is_refused_before_anything_is_touched() {
    let ground = Ground::new();
    let wrong = [
        (
            "actions:\n  a: {actionId: cp:node-kil, targets: {nodes: leader}}\n",
            "wrong.yaml:2: there is no action cp:node-kil; did you mean cp:node-kill?",
        ),
        (
            "actions:\n  a: {actionId: cp:node-kill, targets: {nodes: n9}}\n",
            "wrong.yaml:2: a: there is no n9",
        ),
        (
            "actions:\n  a: {actionId: cp:node-kill, targets: {nodes: COUNT(3)}}\n",
            "allowQuorumLoss: true",
        ),
        (
            "actions:\n  a: {actionId: cp:node-kill, targets: {nodes: leader}, at: 5}\n",
            "5 has no unit; write 5s",
        ),
    ];
    for (text, expected) in wrong {
        ground.write("wrong.yaml", text);
        let said = ground.ends(2, "run wrong.yaml");
        assert!(said.contains(expected), "{said}");
    }
    let left = fs::read_dir(ground.path()).expect("the folder is there");
    assert_eq!(left.count(), 1, "nothing was made beside the file itself");
}

#[test]
fn whoever_asks_for_what_is_not_there_is_told() {
    let ground = Ground::new();
    ground.write("wrong.json", "{}");
    for (words, expected) in [
        ("run no-such", "lists the built-in experiments"),
        ("run leader-kill --seed x", "invalid value"),
        ("replay nothing.json", "nothing.json"),
        ("replay wrong.json", "is not a valid plan.json"),
        ("check nowhere", "read nowhere/history.jsonl"),
        ("stop", "there is no cluster in"),
        ("soak --experiment leader-kill", "has no `random` section"),
        ("soak --hours 1e300", "is not a valid duration"),
    ] {
        let said = ground.ends(2, words);
        assert!(said.contains(expected), "{words}: {said}");
    }
    let said = ground.ends(0, "clean");
    assert!(said.contains("Nothing to clean"), "{said}");
}

#[test]
fn the_doctor_tells_programs_what_can_be_injected() {
    let ground = Ground::new();
    let output = ground.tool("doctor --output json").output();
    let output = output.expect("the chaos tool starts");
    let all: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let backends = all.as_array().expect("a list");
    assert!(backends.len() > 8, "{all:#}");
    let missing = backends.iter().filter(|one| !one["missing"].is_null());
    assert_eq!(missing.count(), 0, "the tests need them all: {all:#}");
    assert_eq!(output.status.code(), Some(0));
}

#[test]
fn whoever_is_not_root_is_told_what_remains() {
    let ground = Ground::new();
    // Copy the tool, because other users cannot read the build directory.
    let own = ground.path().join("tool");
    fs::copy(built("QUORATE_CHAOS_BIN", "quorate-chaos"), &own).expect("there is room");
    fs::set_permissions(ground.path(), Permissions::from_mode(0o755)).expect("it is ours");
    let as_nobody = |words: &str| {
        let mut command = Command::new("setpriv");
        command
            .args(["--reuid=65534", "--regid=65534", "--clear-groups", "--"])
            .arg(&own)
            .args(words.split(' '))
            .current_dir(ground.path())
            .env("QUORATE_BIN", &own)
            .env("TMPDIR", ground.path());
        command.output().expect("setpriv, of util-linux, is there")
    };

    let output = as_nobody("doctor --output json");
    assert_eq!(output.status.code(), Some(5));
    let all: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let missing = |word: &str| {
        let mut all = all.as_array().expect("a list").iter();
        let is_it = |one: &&Value| one["faults"].as_str().is_some_and(|it| it.contains(word));
        all.find(is_it).expect("it is listed")["missing"].clone()
    };
    assert_eq!(missing("kill"), Value::Null);
    let why = missing("partitions");
    assert!(
        why.as_str().is_some_and(|why| why.contains("sudo")),
        "{why}"
    );

    let output = as_nobody("run one-way");
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{said}");
    assert!(
        said.contains("These actions work without root: cp:node-kill, "),
        "{said}"
    );
    assert!(!ground.directory().exists(), "no cluster was started");
}
