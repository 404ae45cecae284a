//! Invariant I15, client tokens: reusing a token returns the same tasks, or a `ConflictException` if the parameters differ.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::{Context, Invariant, Seen};
use crate::history::{Call, Event, last_part};

/// Checks the responses to `RunTask` requests that have a `clientToken`.
#[derive(Default)]
pub struct Tokens {
    /// The uses of each token, keyed by cluster and token.
    tokens: BTreeMap<(String, String), Token>,
    /// For each pending call, the result already known for its token when the call was sent.
    known: BTreeMap<u64, Known>,
}

/// The requests that used one token, and their result.
#[derive(Default)]
struct Token {
    /// Every set of parameters that was sent with the token.
    sent: BTreeSet<String>,
    returned: Known,
}

/// The parameters that a token is bound to and the tasks that were started. `None` until a client has received them.
type Known = Option<(String, BTreeSet<String>)>;

impl Invariant for Tokens {
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>) {
        match seen {
            Seen::Event(event) => self.begin(event),
            Seen::Answer(call) => {
                if let Some((key, parameters)) = token_of(call) {
                    context.count_check();
                    self.on_response(call, key, parameters, context);
                }
            }
            Seen::Status(_) | Seen::Ended => {}
        }
    }
}

impl Tokens {
    fn begin(&mut self, event: &Event) {
        if let Some(call) = Call::begun(event)
            && let Some((key, parameters)) = token_of(&call)
        {
            let token = self.tokens.entry(key).or_default();
            token.sent.insert(parameters);
            self.known.insert(call.id, token.returned.clone());
        }
    }

    fn on_response(
        &mut self,
        call: &Call,
        key: (String, String),
        parameters: String,
        context: &mut Context<'_>,
    ) {
        let known = self.known.remove(&call.id).flatten();
        let token = self.tokens.entry(key).or_default();
        if call.refusal() == Some("ConflictException") {
            let alone = token.sent.len() == 1;
            let won = known.is_some_and(|(winner, _)| winner == parameters);
            if alone || won {
                context.broken(
                    call.node,
                    format!(
                        "call {} got a conflict although its parameters match its token",
                        call.id
                    ),
                );
            }
            return;
        }
        let Some(tasks) = call.output().map(started).filter(|tasks| !tasks.is_empty()) else {
            return;
        };
        // Any of several concurrent requests may have claimed the token, but all successful responses must agree on the winner.
        let returned = token
            .returned
            .get_or_insert_with(|| (parameters.clone(), tasks.clone()));
        if returned.0 != parameters {
            context.broken(
                call.node,
                format!(
                    "call {} used a token for other parameters, and was given {tasks:?}",
                    call.id
                ),
            );
        } else if returned.1 != tasks {
            let text = format!(
                "call {} was given {tasks:?} for a token that was given {:?} before",
                call.id, returned.1
            );
            context.broken(call.node, text);
        }
    }
}

/// The cluster and token of a RunTask, and its other parameters.
fn token_of(call: &Call) -> Option<((String, String), String)> {
    let token = call.text("clientToken");
    if call.operation != "RunTask" || token.is_empty() {
        return None;
    }
    let mut others = call.body.clone();
    others.as_object_mut()?.remove("clientToken");
    let cluster = match call.text("cluster") {
        "" => "default",
        name => last_part(name),
    };
    others["cluster"] = Value::from(cluster);
    Some(((cluster.to_owned(), token.to_owned()), others.to_string()))
}

/// The ids of the tasks that a `RunTask` started, including expired tasks that the response lists as `MISSING`.
fn started(output: &Value) -> BTreeSet<String> {
    let ids = |member: &'static str, arn: &'static str| {
        let all = output[member].as_array().into_iter().flatten();
        all.filter(move |one| member == "tasks" || one["reason"] == "MISSING")
            .filter_map(move |one| one[arn].as_str())
            .map(|arn| last_part(arn).to_owned())
    };
    ids("tasks", "taskArn")
        .chain(ids("failures", "arn"))
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::harness::Harness;
    use super::*;

    fn ask(harness: &mut Harness, mark: &str, token: &str) -> u64 {
        harness.call(
            1,
            "RunTask",
            json!({ "startedBy": mark, "count": 1, "clientToken": token }),
        )
    }

    fn give(harness: &mut Harness, call: u64, task: &str) {
        let tasks = json!({ "tasks": [{ "taskArn": task }], "failures": [] });
        harness.answer(call, 200, tasks);
    }

    const CONFLICT: &str = "ConflictException";

    #[test]
    fn the_same_tasks_again_and_a_conflict_for_others_pass() {
        let mut harness = Harness::new(Tokens::default());
        for _ in 0..2 {
            let call = ask(&mut harness, "w1", "t1");
            give(&mut harness, call, "7");
        }
        let other = ask(&mut harness, "w2", "t1");
        harness.answer(other, 400, json!({ "__type": CONFLICT }));
        harness.assert_kept();
    }

    #[test]
    fn other_tasks_for_the_same_token_are_found() {
        let mut harness = Harness::new(Tokens::default());
        for task in ["7", "8"] {
            let call = ask(&mut harness, "w1", "t1");
            give(&mut harness, call, task);
        }
        harness.assert_broken("for a token that was given");
    }

    #[test]
    fn a_token_that_takes_other_parameters_is_found() {
        let mut harness = Harness::new(Tokens::default());
        for mark in ["w1", "w2"] {
            let call = ask(&mut harness, mark, "t1");
            give(&mut harness, call, "7");
        }
        harness.assert_broken("used a token for other parameters");
    }

    #[test]
    fn a_conflict_with_oneself_is_found() {
        let mut harness = Harness::new(Tokens::default());
        let call = ask(&mut harness, "w1", "t1");
        harness.answer(call, 400, json!({ "__type": CONFLICT }));
        harness.assert_broken("got a conflict although");
    }
}
