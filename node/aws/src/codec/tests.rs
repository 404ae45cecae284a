//! Tests every codec against botocore: the codec must decode botocore's requests, and botocore must parse the codec's responses.
#![allow(clippy::unwrap_used)]

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::error::ErrorResponse;
use super::query::Form;
use super::{Protocol, rest_json, rest_xml, xml};
use crate::exception::Kind;
use crate::model::{self, Model};

fn oracle(arguments: &[&str]) {
    let python = std::env::var("QUORATE_PYTHON").unwrap_or_else(|_| "python3".to_owned());
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/clients/codec_oracle.py");
    let run = Command::new(python)
        .arg("-B")
        .arg(script)
        .args(arguments)
        .output()
        .unwrap();
    assert!(
        run.status.success(),
        "{}",
        String::from_utf8_lossy(&run.stderr)
    );
}

fn text<'a>(case: &'a Value, member: &str) -> &'a str {
    case[member].as_str().unwrap()
}

fn decode(model: &Model, protocol: Protocol, case: &Value) -> Value {
    let (operation, body) = (text(case, "operation"), text(case, "body").as_bytes());
    match protocol {
        Protocol::Json { .. } => model::parse(body).unwrap(),
        Protocol::Query | Protocol::QueryCompatible { .. } | Protocol::Ec2Query => {
            let form = Form::parse(body).unwrap();
            assert_eq!(form.action(), Some(operation));
            form.decode(model, protocol, operation).unwrap()
        }
        Protocol::RestJson | Protocol::RestXml => {
            let decode = if protocol == Protocol::RestXml {
                rest_xml::decode
            } else {
                rest_json::decode
            };
            let mut request = http::Request::builder()
                .method(text(case, "method"))
                .uri(text(case, "uri"));
            for (name, value) in case["headers"].as_object().unwrap() {
                request = request.header(name, value.as_str().unwrap());
            }
            let (routed, input) =
                decode(model, &request.body(()).unwrap().into_parts().0, body).unwrap();
            assert_eq!(routed, operation);
            input
        }
    }
}

/// The status and body of the case's output, then of each of its errors.
fn encode(model: &Model, protocol: Protocol, case: &Value) -> Vec<Value> {
    let (operation, output) = (text(case, "operation"), &case["output"]);
    let pair =
        |(status, body): (u16, bytes::Bytes)| json!([status, String::from_utf8_lossy(&body)]);
    let success = match protocol {
        Protocol::Json { .. } => (200, output.to_string().into()),
        Protocol::Query | Protocol::QueryCompatible { .. } | Protocol::Ec2Query => (
            200,
            xml::encode(model, protocol, operation, output, "id").unwrap(),
        ),
        Protocol::RestXml => rest_xml::encode(
            model,
            operation,
            output.clone(),
            &mut http::HeaderMap::new(),
        )
        .unwrap(),
        Protocol::RestJson => rest_json::encode(model, operation, output.clone())
            .map(|(status, body)| (status, body.to_string().into()))
            .unwrap(),
    };
    let errors = case["errors"].as_array().unwrap().iter().map(|error| {
        let body = error.to_string();
        let error = ErrorResponse::new(Some(model), 400, body.as_bytes());
        match protocol {
            Protocol::Query | Protocol::QueryCompatible { .. } | Protocol::RestXml => {
                error.query("id")
            }
            Protocol::Ec2Query => error.ec2("id"),
            Protocol::Json { .. } | Protocol::RestJson => (error.status(), body.into()),
        }
    });
    [success].into_iter().chain(errors).map(pair).collect()
}

/// Converts all numbers to floats, because `Value` distinguishes `5` from `5.0` and JSON does not.
fn with_floats(value: &Value) -> Value {
    match value {
        Value::Number(number) => number.as_f64().into(),
        Value::Array(items) => items.iter().map(with_floats).collect(),
        Value::Object(members) => members
            .iter()
            .map(|(name, member)| (name.clone(), with_floats(member)))
            .collect(),
        other => other.clone(),
    }
}

/// Checks the operations of `service` whose names match `pattern`.
fn check(service: &str, protocol: Protocol, pattern: &str) {
    let folder = tempfile::tempdir().unwrap();
    let read = |name: &str| std::fs::read_to_string(folder.path().join(name)).unwrap();
    let path = folder.path().to_str().unwrap();
    oracle(&["requests", service, path, pattern]);
    let model = Model::embedded(&read("model.json"), Kind::VALIDATION);
    let cases: Vec<Value> = serde_json::from_str(&read("cases.json")).unwrap();
    assert!(cases.len() >= 10, "{} operations", cases.len());
    for case in &cases {
        assert_eq!(
            with_floats(&decode(&model, protocol, case)),
            with_floats(&case["input"]),
            "{}",
            case["operation"]
        );
    }
    let responses: Value = cases
        .iter()
        .map(|case| encode(&model, protocol, case))
        .collect();
    std::fs::write(folder.path().join("responses.json"), responses.to_string()).unwrap();
    oracle(&["responses", service, path]);
}

#[test]
#[ignore = "needs botocore; tests/run runs it"]
fn json_agrees_with_botocore() {
    check(
        "ssm",
        Protocol::Json {
            target_prefix: "AmazonSSM",
        },
        "Parameter",
    );
}

#[test]
#[ignore = "needs botocore; tests/run runs it"]
fn query_agrees_with_botocore() {
    for service in ["iam", "elbv2", "sns"] {
        check(service, Protocol::Query, "");
    }
}

#[test]
#[ignore = "needs botocore; tests/run runs it"]
fn ec2_query_agrees_with_botocore() {
    check(
        "ec2",
        Protocol::Ec2Query,
        "Vpcs?$|Subnet|SecurityGroup|RouteTable|Tags|^Describe(Instances|NetworkInterfaces)$",
    );
}

#[test]
#[ignore = "needs botocore; tests/run runs it"]
fn rest_json_agrees_with_botocore() {
    check("scheduler", Protocol::RestJson, "");
}

#[test]
#[ignore = "needs botocore; tests/run runs it"]
fn rest_xml_agrees_with_botocore() {
    check(
        "route53",
        Protocol::RestXml,
        "^(Get|Delete|List)HostedZones?$|RecordSets$|TagsForResource$|VPC.*HostedZone$|^GetChange$",
    );
}
