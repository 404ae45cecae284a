//! Compares the policy evaluator with an independent implementation, and tests which documents are rejected.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::*;

fn decide(policies: &[Policy], action: &str, resource: &str, keys: &Keys) -> &'static str {
    let request = Request {
        action,
        resource,
        keys,
        principals: &[],
    };
    match evaluate(policies.iter().map(|policy| ("", policy)), &request) {
        Decision::Allowed(..) => "Allowed",
        Decision::ExplicitDeny(..) => "ExplicitlyDenied",
        Decision::ImplicitDeny => "ImplicitlyDenied",
    }
}

fn identity(document: &Value) -> Result<Policy, PolicyError> {
    Policy::parse(&document.to_string(), PolicyKind::Identity)
}

#[test]
#[ignore = "needs Node.js; tests/run --full runs it"]
fn generated_policies_are_decided_as_iam_simulate_decides_them() {
    let script = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../tests/clients/javascript/policy_oracle.cjs");
    let seed = std::env::var("PROPTEST_RNG_SEED").unwrap_or_else(|_| "1".to_owned());
    let run = Command::new("node")
        .arg(script)
        .args([&seed, "5000"])
        .output()
        .unwrap();
    assert!(
        run.status.success(),
        "{}",
        String::from_utf8_lossy(&run.stderr)
    );
    let (mut counts, mut differences) = (BTreeMap::<&str, usize>::new(), Vec::new());
    for line in String::from_utf8(run.stdout).unwrap().lines() {
        let case: Value = serde_json::from_str(line).unwrap();
        let policies: Vec<Policy> = case["policies"]
            .as_array()
            .unwrap()
            .iter()
            .map(|one| identity(one).unwrap())
            .collect();
        let mut keys = Keys::default();
        for (name, value) in case["keys"].as_object().unwrap() {
            for value in value
                .as_array()
                .map_or(std::slice::from_ref(value), Vec::as_slice)
            {
                keys.add(name, value.as_str().unwrap());
            }
        }
        let ours = decide(
            &policies,
            case["action"].as_str().unwrap(),
            case["resource"].as_str().unwrap(),
            &keys,
        );
        *counts.entry(ours).or_default() += 1;
        if ours != case["decision"] {
            differences.push(format!("{ours}: {line}"));
        }
    }
    differences.sort_by_key(String::len);
    assert!(
        differences.is_empty(),
        "{} differ:\n{}",
        differences.len(),
        differences[..differences.len().min(8)].join("\n")
    );
    assert!(
        counts.len() == 3 && counts.values().all(|count| *count > 300),
        "{counts:?}"
    );
}

#[test]
fn a_document_that_cannot_be_evaluated_is_refused_with_its_cause() {
    let cases = [
        (json!({"Effect": "allow"}), "Effect must be"),
        (json!({"NotAction": "*"}), "exactly one of Action"),
        (json!({"Action": "RunTask"}), "SERVICE:NAME"),
        (json!({"Action": []}), "at least one"),
        (json!({"Resource": "cluster/web"}), "an ARN"),
        (
            json!({"Resource": "arn:aws:ecs:*:*:cluster/${aws:username"}),
            "an ARN",
        ),
        (json!({"Principal": "*"}), "\"Principal\" is not allowed"),
        (json!({"Conditions": {}}), "\"Conditions\" is not allowed"),
        (
            json!({"Condition": {"StringMatches": {}}}),
            "StringMatches is not a condition operator",
        ),
        (
            json!({"Condition": {"NullIfExists": {"a": true}}}),
            "not a condition operator",
        ),
        (
            json!({"Condition": {"IpAddress": {"aws:SourceIp": "10.0.0.0/33"}}}),
            "not a value for IpAddress",
        ),
        (
            json!({"Condition": {"DateLessThan": {"aws:CurrentTime": "soon"}}}),
            "not a value for DateLessThan",
        ),
        (
            json!({"Sid": "x".repeat(DOCUMENT_BYTES_MAX)}),
            "more than 65536 bytes",
        ),
    ];
    for (change, cause) in cases {
        let mut statement = json!({"Effect": "Allow", "Action": "*", "Resource": "*"});
        statement
            .as_object_mut()
            .unwrap()
            .extend(change.as_object().unwrap().clone());
        let refused = identity(&json!({"Version": "2012-10-17", "Statement": statement}))
            .unwrap_err()
            .to_string();
        assert!(refused.contains(cause), "{refused}");
    }
    let twice =
        r#"{"Statement": {"Effect": "Deny", "Effect": "Allow", "Action": "*", "Resource": "*"}}"#;
    assert!(Policy::parse(twice, PolicyKind::Identity).is_err());
}

#[test]
fn a_variable_is_no_wildcard_and_a_wildcard_stays_in_its_part_of_an_arn() {
    let allows = |resource: &str, asked: &str| {
        let policy = identity(
            &json!({"Version": "2012-10-17", "Statement": {"Effect": "Allow", "Action": "*", "Resource": resource}}),
        );
        let mut keys = Keys::default();
        keys.add("aws:username", "*");
        decide(&[policy.unwrap()], "ecs:A", asked, &keys) == "Allowed"
    };
    assert!(!allows(
        "arn:aws:ecs:r:1:c/${aws:username}",
        "arn:aws:ecs:r:1:c/x"
    ));
    assert!(allows(
        "arn:aws:ecs:r:1:c/${aws:userid, 'é'}?",
        "arn:aws:ecs:r:1:c/éß"
    ));
    assert!(!allows("arn:aws:ecs:*:2:x", "arn:aws:ecs:r:1:c:2:x"));
    assert!(allows("arn:aws:ecs:*", "arn:aws:ecs:r:1:c") && !allows("arn:aws:ecs:*", "*"));
}
