//! Trims responses to the members that invariants read. Recording complete responses would make a history ten times as large.

use serde_json::Value;

/// The JSON members to keep, at any nesting depth. Sorted for binary search.
const KEPT: &[&str] = &[
    "__type",
    "agentConnected",
    "arn",
    "availabilityZoneRebalancing",
    "cluster",
    "clusterArn",
    "clusterArns",
    "clusterName",
    "clusters",
    "containerInstance",
    "containerInstanceArn",
    "containerInstanceArns",
    "containerInstances",
    "containers",
    "cpu",
    "deploymentConfiguration",
    "deployments",
    "desiredCount",
    "desiredStatus",
    "exitCode",
    "failures",
    "hostPort",
    "integerValue",
    "key",
    "lastStatus",
    "maximumPercent",
    "memory",
    "message",
    "minimumHealthyPercent",
    "name",
    "networkBindings",
    "nextToken",
    "pendingCount",
    "reason",
    "registeredResources",
    "remainingResources",
    "rolloutState",
    "runningCount",
    "service",
    "serviceArn",
    "serviceName",
    "services",
    "startedBy",
    "status",
    "stopCode",
    "tags",
    "task",
    "taskArn",
    "taskArns",
    "taskDefinition",
    "taskDefinitionArn",
    "tasks",
    "value",
];

/// Removes every member that no invariant reads from a response body.
#[must_use]
pub fn trim_response(answer: Value) -> Value {
    match answer {
        Value::Object(members) => members
            .into_iter()
            .filter(|(name, _)| KEPT.binary_search(&name.as_str()).is_ok())
            .map(|(name, value)| (name, trim_response(value)))
            .collect(),
        Value::Array(items) => items.into_iter().map(trim_response).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => answer,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn checked_members_are_kept_at_every_depth() {
        assert!(KEPT.is_sorted());
        let answer = json!({
            "tasks": [{ "taskArn": "t", "createdAt": 7, "containers": [{ "name": "m", "image": "i" }] }],
            "metadata": { "name": "gone" },
        });
        let kept = json!({ "tasks": [{ "taskArn": "t", "containers": [{ "name": "m" }] }] });
        assert_eq!(trim_response(answer), kept);
    }
}
