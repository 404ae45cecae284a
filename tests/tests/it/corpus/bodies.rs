//! Request bodies that are invalid for every operation: not JSON, not an object, nested too deeply, or with a duplicate key.

use super::{Case, SERIALIZATION};

/// A nesting depth above the server's limit of 64.
const DEEP: usize = 100;

pub(super) fn cases(operations: &[String]) -> Vec<Case> {
    let deep = format!("{{\"x\":{}{}}}", "[".repeat(DEEP), "]".repeat(DEEP));
    let bodies = [
        ("nothing", ""),
        ("an open object", "{"),
        ("an open text", "{\"cluster\": \"x"),
        ("a comma too much", "{\"cluster\": \"x\",}"),
        ("something behind it", "{} {}"),
        ("no quotes", "{cluster: 1}"),
        ("a key twice", "{\"cluster\": \"a\", \"cluster\": \"b\"}"),
        ("a control character", "{\"cluster\": \"\u{2}\"}"),
        ("half a surrogate", "{\"cluster\": \"\\ud800\"}"),
        ("null", "null"),
        ("XML", "<cluster/>"),
        ("a form", "Action=ListClusters&Version=2014-11-13"),
        ("too deep", deep.as_str()),
    ];
    let of = |operation: &String| {
        let operation = operation.clone();
        bodies.map(|(what, body)| Case {
            operation: operation.clone(),
            what: what.to_owned(),
            body: body.to_owned(),
            error: SERIALIZATION,
        })
    };
    operations.iter().flat_map(of).collect()
}
