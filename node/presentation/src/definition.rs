//! Helpers for task definitions that users edit and register again.

use quorate_operations::ecs;
use quorate_resources::task_definition::TaskDefinition;
use serde_json::{Map, Value};

/// The minimum similarity for suggesting a known member (Jaro-Winkler, 0 to 1).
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

/// Whether running this definition in this cluster needs the launch type `FARGATE`, because the default, `EC2`, would fail.
#[must_use]
pub fn needs_fargate(definition: &TaskDefinition, cluster: Option<&ecs::Cluster>) -> bool {
    definition.needs_fargate(cluster.is_none_or(|cluster| {
        cluster.registered_container_instances_count > 0
            || !cluster.default_capacity_provider_strategy.is_empty()
    }))
}

/// Converts a task definition, or a whole DescribeTaskDefinition response with its tags, into a RegisterTaskDefinition request.
pub fn registrable(mut given: Map<String, Value>) -> Map<String, Value> {
    if let Some(Value::Object(mut inside)) = given.remove("taskDefinition") {
        let tags = given
            .remove("tags")
            .filter(|tags| tags.as_array().is_none_or(|all| !all.is_empty()));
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
        None => format!("the valid members are {}", known.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use quorate_operations::read;
    use serde_json::json;

    use super::*;

    #[test]
    fn fargate_is_named_where_the_default_would_place_nothing() {
        for (required, instances, strategy, expected) in [
            (json!(["FARGATE"]), 3, json!([]), true),
            (json!(["EC2", "FARGATE"]), 0, json!([]), true),
            (json!(["EC2", "FARGATE"]), 3, json!([]), false),
            (json!(["EC2", "FARGATE"]), 0, json!([{}]), false),
            (json!(null), 0, json!([]), false),
        ] {
            let definition = json!({"requiresCompatibilities": required});
            let cluster = json!({"registeredContainerInstancesCount": instances, "defaultCapacityProviderStrategy": strategy});
            let (definition, cluster) = (read(definition).unwrap(), read(cluster).unwrap());
            assert_eq!(needs_fargate(&definition, Some(&cluster)), expected);
        }
    }
}
