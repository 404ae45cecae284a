//! The generated cases for every other service in the registry, each in its own protocol.

use quorate_aws::codec::Protocol;
use quorate_services::Service;
use quorate_tests::harness::TestCluster;
use quorate_tests::raw::{Answer, Request};
use serde_json::{Map, Value};

use super::{Case, INVALID, bodies, operations, rest, shapes};

fn send(cluster: &TestCluster, service: Service, operation: &str, input: &str) -> Answer {
    let mut request = Request::ecs(cluster, "n1", operation, input);
    request.service = service.signing_name();
    match service.protocol() {
        Protocol::Json { target_prefix } | Protocol::QueryCompatible { target_prefix } => {
            request.headers[1].1 = format!("{target_prefix}.{operation}");
        }
        // `clients/route53.py` sends bad XML.
        Protocol::RestXml => request.headers[1].1 = format!("QuorateJson.{operation}"),
        Protocol::Query | Protocol::Ec2Query => {
            request.headers = vec![(
                "content-type".to_owned(),
                "application/x-www-form-urlencoded".to_owned(),
            )];
            request.body = format!("Action={operation}&{input}").into();
        }
        Protocol::RestJson => {
            let built = rest::request(&model(service), operation, input)
                .expect("only expressible inputs are sent");
            request.headers = vec![("content-type".to_owned(), "application/json".to_owned())];
            (request.method, request.uri, request.body) =
                (built.method, built.uri, built.body.into());
        }
    }
    request.send()
}

fn model(service: Service) -> Value {
    serde_json::from_str(service.model_source().expect("it has a model"))
        .expect("the model is JSON")
}

/// The case as a form, if it has only scalars and is still invalid when they are text.
fn form(case: &Case) -> Option<String> {
    let input: Map<String, Value> = serde_json::from_str(&case.body).ok()?;
    let pairs =
        input
            .iter()
            .filter(|(_, value)| !value.is_null())
            .map(|(name, value)| match value {
                Value::String(text) => Some(format!("{name}={text}")),
                Value::Array(_) | Value::Object(_) => None,
                _ => Some(format!("{name}={value}")),
            });
    // A form has no types, so a value of another JSON type is valid text for a string, and may be valid for a blob.
    let is_text = case.what.contains("for a string") || case.what.contains("for a blob");
    let is_invalid = case.error == INVALID || !is_text;
    (is_invalid && !case.what.contains("for a list") && !case.what.contains("for a map"))
        .then_some(pairs.collect::<Option<Vec<_>>>()?.join("&"))
}

/// The inputs that `service` must refuse, each with its operation and a part of the expected response.
fn refusals(service: Service) -> Vec<(String, String, String)> {
    let operations = operations(service);
    let mut cases = service
        .model_source()
        .map(|model| shapes::cases(model, &operations))
        .unwrap_or_default();
    // Some patterns allow every character.
    cases.retain(|case| {
        !case.what.contains("pattern")
            || service.model().is_some_and(|model| {
                model
                    .check_input(&case.operation, case.body.as_bytes())
                    .is_err()
            })
    });
    let code = match service.protocol() {
        Protocol::Query if service.name() == "sns" => "<Code>InvalidParameter<",
        Protocol::Query => "<Code>ValidationError<",
        Protocol::Ec2Query => "<Code>InvalidParameterValue<",
        // Members of the path are filled in, which may mend a case or add an earlier fault. An empty body is valid.
        Protocol::RestJson => {
            let source = model(service);
            let cases = cases.into_iter().chain(bodies::cases(&operations));
            let refusal = |case: Case| {
                let input = rest::request(&source, &case.operation, &case.body)?.input;
                let error = service
                    .model()?
                    .check_input(&case.operation, input.as_bytes())
                    .err()?;
                Some((case.operation, case.body, error.kind().name().to_owned()))
            };
            return cases
                .filter(|case| !case.body.is_empty() && case.body != "null")
                .filter_map(refusal)
                .collect();
        }
        Protocol::Json { .. } | Protocol::QueryCompatible { .. } | Protocol::RestXml => {
            let invalid = service
                .model()
                .map_or(INVALID, |model| model.validation_error().name());
            let cases = cases.into_iter().chain(bodies::cases(&operations));
            return cases
                .map(|case| {
                    (
                        case.operation,
                        case.body,
                        case.error.replace(INVALID, invalid),
                    )
                })
                .collect();
        }
    };
    let invalid = cases
        .iter()
        .filter_map(|case| Some((case.operation.clone(), form(case)?, code.to_owned())));
    let malformed = operations.iter().flat_map(|name| {
        ["A=1&A=2", "A=%ff"].map(|form| {
            (
                name.clone(),
                form.to_owned(),
                "<Code>MalformedInput<".to_owned(),
            )
        })
    });
    invalid.chain(malformed).collect()
}

#[tokio::test]
async fn every_service_refuses_what_its_model_forbids() {
    let cluster = TestCluster::start(|options| (options.nodes, options.agents) = (1, 0)).await;
    let before = cluster.idle("n1").await;
    let others = || Service::all().filter(|service| *service != Service::Ecs);
    for service in others() {
        let refusals = refusals(service);
        assert!(
            refusals.len() >= 10,
            "{service} has {} cases",
            refusals.len()
        );
        for (operation, input, expected) in refusals {
            let answer = send(&cluster, service, &operation, &input);
            assert!(
                answer.status == 400 && answer.body.contains(&expected),
                "{service} {operation} {input:.200}: {answer:?}"
            );
        }
    }
    assert_eq!(cluster.settled("n1").await, before, "entries were added");

    for service in others() {
        let empty = if matches!(
            service.protocol(),
            Protocol::Json { .. }
                | Protocol::QueryCompatible { .. }
                | Protocol::RestJson
                | Protocol::RestXml
        ) {
            "{}"
        } else {
            ""
        };
        for operation in operations(service) {
            let answer = send(&cluster, service, &operation, empty);
            assert!(answer.status < 500, "{service} {operation}: {answer:?}");
        }
    }
}
