//! Turns an API response into a claim that can be checked against a state. A claim is a query and the result that the API returned.
//!
//! A reference model evaluates the same query. The model is deliberately simpler than the product: it scans whole tables, without
//! indexes or cursors. Timestamps, tags, attributes, overrides and human-readable texts are not compared.

mod query;
mod response;

use quorate_core::State;
use quorate_judge::history::{Call, Outcome};
use serde_json::{Value, json};

use self::query::Query;

/// A query, and the result that a response gave for it.
#[derive(Debug)]
pub(super) struct Claim {
    query: Query,
    response: Value,
    /// Whether the response is to a read rather than to a write.
    pub(super) is_read: bool,
}

impl Claim {
    /// Extracts the claim from a call's response. Returns `None` if the call failed, was throttled, or is not modelled.
    pub(super) fn of(call: &Call) -> Option<Self> {
        let Outcome::Answered { status, body } = &call.outcome else {
            return None;
        };
        if let Some(query) = Query::asked(&call.operation, &call.body) {
            let response = match status {
                200 => response::read(&call.operation, body),
                400 if body["__type"] != "ThrottlingException" => {
                    json!({ "error": body["__type"] })
                }
                _ => return None,
            };
            return Some(Self {
                query,
                response,
                is_read: true,
            });
        }
        let (query, response) =
            (*status == 200).then(|| response::written(&call.operation, &call.body, body))??;
        Some(Self {
            query,
            response,
            is_read: false,
        })
    }

    /// Whether the query has the claimed result in `state`.
    pub(super) fn is_true_of(&self, state: &State) -> bool {
        self.query.evaluate(state) == self.response
    }

    /// Describes the claimed result and the result in `state`, for an error message.
    pub(super) fn against(&self, state: &State) -> String {
        format!(
            "the response has {}, but the state at index {} has {}",
            self.response,
            state.applied_index(),
            self.query.evaluate(state)
        )
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use serde_json::json;

    use super::super::tests::harness::Harness;
    use super::*;
    use quorate_judge::history::{Event, What, calls};

    fn claim(operation: &str, input: Value, status: u16, output: Value) -> Claim {
        let invoke = What::Invoke {
            call: 1,
            client: 1,
            node: quorate_core::ids::NodeId(1),
            operation: operation.into(),
            intent: "w1".into(),
            body: input,
        };
        let answer = What::Return {
            call: 1,
            status,
            body: output,
            index: None,
        };
        let events = [invoke, answer].map(|what| Event { at_us: 1, what });
        Claim::of(&calls(&events)[0]).unwrap()
    }

    fn shown(task: &str, last: &str) -> Value {
        json!({
            "taskArn": format!("arn:aws:ecs:us-east-1:000000000000:task/default/{task}"), "lastStatus": last, "desiredStatus": "RUNNING",
            "version": 1, "taskDefinitionArn": "arn:aws:ecs:us-east-1:000000000000:task-definition/web:1", "startedBy": "w1",
            "containerInstanceArn": "arn:aws:ecs:us-east-1:000000000000:container-instance/default/mi-00000000000000001",
            "containers": [{ "name": "main", "lastStatus": "PENDING" }],
        })
    }

    #[test]
    fn an_answer_is_true_of_the_state_it_shows_and_of_no_other() {
        let mut harness = Harness::new();
        let before = harness.state();
        let task = harness.run_task("w1").to_string();
        let input = json!({ "tasks": [task] });
        let right = json!({ "tasks": [shown(&task, "PENDING")], "failures": [] });
        let right = claim("DescribeTasks", input.clone(), 200, right);
        assert!(
            right.is_read && right.is_true_of(&harness.state()),
            "{}",
            right.against(&harness.state())
        );
        assert!(!right.is_true_of(&before));
        let wrong = json!({ "tasks": [shown(&task, "RUNNING")], "failures": [] });
        assert!(!claim("DescribeTasks", input, 200, wrong).is_true_of(&harness.state()));
    }

    #[test]
    fn lists_are_compared_with_their_order_and_their_end() {
        let mut harness = Harness::new();
        harness.create_cluster("c0");
        let arns = |names: &[&str]| -> Vec<String> {
            names
                .iter()
                .map(|name| format!("arn:aws:ecs:us-east-1:000000000000:cluster/{name}"))
                .collect()
        };
        let all = claim(
            "ListClusters",
            json!({}),
            200,
            json!({ "clusterArns": arns(&["c0", "default"]) }),
        );
        assert!(
            all.is_true_of(&harness.state()),
            "{}",
            all.against(&harness.state())
        );
        let page = json!({ "clusterArns": arns(&["c0"]), "nextToken": "x" });
        assert!(
            claim(
                "ListClusters",
                json!({ "maxResults": 1 }),
                200,
                page.clone()
            )
            .is_true_of(&harness.state())
        );
        assert!(!claim("ListClusters", json!({}), 200, page).is_true_of(&harness.state()));
        harness.delete_cluster("c0");
        assert!(!all.is_true_of(&harness.state()));
    }

    #[test]
    fn a_refused_read_claims_that_something_is_missing() {
        let harness = Harness::new();
        let refused =
            json!({ "__type": "ClusterNotFoundException", "message": "Cluster not found." });
        let of = |name: &str| {
            claim(
                "ListTasks",
                json!({ "cluster": name }),
                400,
                refused.clone(),
            )
        };
        assert!(of("c9").is_true_of(&harness.state()));
        assert!(!of("default").is_true_of(&harness.state()));
    }
}
