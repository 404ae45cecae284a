//! Sends thousands of invalid requests: violations of the API model, malformed bodies and bad references. Each must get the
//! expected exception, never a 5xx, and must not change the state.

mod bodies;
mod definitions;
mod meaning;
mod registry;
mod rest;
mod senseless;
mod shapes;

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::thread;

use quorate_services::Service;
use quorate_tests::harness::TestCluster;
use quorate_tests::raw::Request;
use serde_json::{Value, json};

/// The minimum total number of cases.
const CASES: usize = 2500;
const CASES_OF_AN_OPERATION: usize = 20;

/// Connections at once; signing costs more than answering.
const SENDERS: usize = 8;

const SERIALIZATION: &str = "SerializationException";
const INVALID: &str = "InvalidParameterException";

/// One request that has to be refused.
struct Case {
    operation: String,
    /// Which rule it breaks, and where.
    what: String,
    body: String,
    /// The name of the exception.
    error: &'static str,
}

impl Case {
    fn new(operation: &str, what: impl Into<String>, input: &Value, error: &'static str) -> Self {
        Self {
            operation: operation.to_owned(),
            what: what.into(),
            body: input.to_string(),
            error,
        }
    }
}

fn operations(service: Service) -> Vec<String> {
    service
        .operations()
        .iter()
        .map(|row| row.name.to_owned())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_case_has_its_error_and_changes_nothing() {
    let cluster = TestCluster::start(|options| options.agents = 1).await;
    let world = meaning::World::made(&cluster).await;
    let follower = cluster.followers().await.remove(0);
    let operations = operations(Service::Ecs);
    let mut cases = shapes::cases(
        Service::Ecs.model_source().expect("ECS has a model"),
        &operations,
    );
    cases.extend(bodies::cases(&operations));
    // The receiving node rejects violations of the model itself, so they add no log entry.
    let before = cluster.idle(&follower).await;
    let visible = world.visible().await;
    let mut broken = refused(&cluster, &follower, &cases);
    assert_eq!(
        cluster.settled(&follower).await,
        before,
        "entries were added"
    );
    // The leader resolves references. A rejection may add a log entry, but must not change any visible resource.
    let mut references = meaning::cases(&world);
    references.extend(definitions::cases());
    references.extend(senseless::cases());
    broken.extend(refused(&cluster, &follower, &references));
    cases.extend(references);
    assert_eq!(world.visible().await, visible, "something was changed");
    assert_eq!(cluster.living_nodes().count(), 3, "a node has ended");

    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for case in &cases {
        *counts.entry(case.operation.as_str()).or_default() += 1;
    }
    println!("{} cases of {} operations", cases.len(), counts.len());
    assert!(
        broken.is_empty(),
        "{} broken:\n{}",
        broken.len(),
        broken.join("\n")
    );
    assert!(cases.len() >= CASES, "{} cases", cases.len());
    for operation in &operations {
        let count = counts.get(operation.as_str()).copied().unwrap_or_default();
        assert!(count >= CASES_OF_AN_OPERATION, "{operation}: {count} cases");
    }
}

/// Sends all cases concurrently, and returns those that got an unexpected response.
fn refused(cluster: &TestCluster, node: &str, cases: &[Case]) -> Vec<String> {
    let (next, broken) = (Mutex::new(cases.iter()), Mutex::new(Vec::new()));
    let send = || {
        while let Some(case) = { next.lock().expect("nobody panics with it").next() } {
            let request = Request::ecs(cluster, node, &case.operation, case.body.as_str());
            let answer = request.send();
            let (name, message) = match answer.status {
                200 => ("nothing".to_owned(), answer.body.clone()),
                _ => answer.exception(),
            };
            if answer.status != 400 || name != case.error {
                let Case {
                    operation,
                    what,
                    error,
                    body,
                } = case;
                let shown: String = body.chars().take(200).collect();
                broken.lock().expect("nobody panics with it").push(format!(
                    "{operation}, {what}: {error} was expected, HTTP {} {name} came ({message}) for {shown}",
                    answer.status
                ));
            }
        }
    };
    thread::scope(|scope| {
        for _ in 0..SENDERS {
            scope.spawn(send);
        }
    });
    broken.into_inner().expect("all have ended")
}

/// `{"a": {"b": value}}` for the path `a`, `b`; lists are steps without a name.
fn at(path: &[&str], value: Value) -> Value {
    path.iter().rev().fold(value, |inner, step| match *step {
        "[]" => json!([inner]),
        name => json!({ name: inner }),
    })
}
