//! Task definitions as users edit them.

use serde_json::{Map, Value, json};

/// A known member is suggested from this similarity on (Jaro-Winkler, 0 to 1).
const SIMILAR: f64 = 0.8;
/// Members of a described definition that RegisterTaskDefinition does not take.
const DESCRIBED_ONLY: [&str; 9] = [
    "taskDefinitionArn",
    "revision",
    "status",
    "requiresAttributes",
    "compatibilities",
    "registeredAt",
    "registeredBy",
    "deregisteredAt",
    "deleteRequestedAt",
];

/// What RegisterTaskDefinition takes of a definition, or of an answer of DescribeTaskDefinition, where tags stand beside it.
pub fn registrable(mut given: Map<String, Value>) -> Map<String, Value> {
    if let Some(Value::Object(mut inside)) = given.remove("taskDefinition") {
        let tags = given.remove("tags").filter(|tags| *tags != json!([]));
        inside.extend(tags.map(|tags| ("tags".to_owned(), tags)));
        given = inside;
    }
    for member in DESCRIBED_ONLY {
        given.remove(member);
    }
    given
}

/// What to write in place of the unknown member at `path`: the closest of the `known` names, or all of them.
pub fn member_hint(path: &str, known: &[&str]) -> String {
    let name = path.rsplit('.').next().unwrap_or_default().to_lowercase();
    let scored = known
        .iter()
        .map(|one| (strsim::jaro_winkler(&name, &one.to_lowercase()), one));
    let closest = scored
        .filter(|(score, _)| *score >= SIMILAR)
        .max_by(|a, b| a.0.total_cmp(&b.0));
    match closest {
        Some((_, closest)) => format!("did you mean {closest}?"),
        None => format!("the members there are {}", known.join(", ")),
    }
}
