//! Turns a service's command-line arguments into members of CreateService and UpdateService.

use std::path::PathBuf;

use clap::Args;
use serde_json::{Map, Value, json};

use crate::failure::Failure;
use crate::input_file;

/// The flags of `create` and `update`. A member without a flag is not sent, so the cluster's default applies.
#[derive(Args, Debug, Default)]
pub(super) struct ServiceArgs {
    /// Task definition to run: family, family:revision or ARN
    #[arg(long, value_name = "DEFINITION")]
    pub(super) task_definition: Option<String>,
    /// Number of tasks to keep running
    #[arg(long, value_name = "N")]
    pub(super) desired_count: Option<u32>,
    /// Minimum number of healthy tasks during a deployment, as a percentage of the desired count
    #[arg(long, value_name = "PERCENT")]
    min: Option<u32>,
    /// Maximum number of tasks during a deployment, as a percentage of the desired count
    #[arg(long, value_name = "PERCENT")]
    max: Option<u32>,
    /// Placement strategy: spread:FIELD, binpack:cpu, binpack:memory or random (repeatable, most important first). `none` removes
    /// all strategies
    #[arg(long = "strategy", value_name = "TYPE[:FIELD]", value_parser = strategy)]
    strategies: Vec<Value>,
    /// Placement constraint: distinctInstance or memberOf:EXPRESSION (repeatable). `none` removes all constraints
    #[arg(long = "constraint", value_name = "TYPE[:EXPRESSION]", value_parser = constraint)]
    constraints: Vec<Value>,
    /// Fail a deployment whose tasks do not start. Use --circuit-breaker=false to turn this off
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    circuit_breaker: Option<bool>,
    /// Turn on the circuit breaker, and roll back a deployment that fails. Use --rollback=false to turn rollbacks off
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    rollback: Option<bool>,
    /// Allow `quorate exec` and `quorate port-forward` for tasks that start from now on
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    enable_execute_command: Option<bool>,
    /// JSON or YAML file with the request, as for `aws ecs ... --cli-input-json`. Flags override the file. Use `-` for standard input
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Name or ARN of the cluster [default: default]
    #[arg(long)]
    cluster: Option<String>,
}

impl ServiceArgs {
    /// Builds the request from `--file` and the shared flags. The caller adds the members that are specific to its operation.
    pub(super) fn members(&self, operation: &str) -> Result<Map<String, Value>, Failure> {
        let Some(file) = &self.file else {
            return Ok(self.over(Map::new()));
        };
        let given = input_file::object(file)?;
        input_file::check_members(file, operation, &given)?;
        Ok(self.over(given))
    }

    /// Applies the flags over the content of a file.
    fn over(&self, mut members: Map<String, Value>) -> Map<String, Value> {
        let plain = [
            (
                "taskDefinition",
                self.task_definition.as_ref().map(|text| json!(text)),
            ),
            ("desiredCount", self.desired_count.map(|count| json!(count))),
            (
                "enableExecuteCommand",
                self.enable_execute_command.map(Value::from),
            ),
            ("placementStrategy", rules(&self.strategies)),
            ("placementConstraints", rules(&self.constraints)),
            ("cluster", self.cluster.as_ref().map(|text| json!(text))),
        ];
        put(&mut members, plain);
        members.entry("cluster").or_insert_with(|| json!("default"));

        let mut deployment = taken(&mut members, "deploymentConfiguration");
        let percents = [
            (
                "minimumHealthyPercent",
                self.min.map(|percent| json!(percent)),
            ),
            ("maximumPercent", self.max.map(|percent| json!(percent))),
            ("deploymentCircuitBreaker", self.breaker(&mut deployment)),
        ];
        put(&mut deployment, percents);
        if !deployment.is_empty() {
            members.insert("deploymentConfiguration".into(), Value::Object(deployment));
        }
        members
    }

    /// The circuit breaker, if a flag sets it. ECS requires both of its members.
    fn breaker(&self, deployment: &mut Map<String, Value>) -> Option<Value> {
        if self.circuit_breaker.is_none() && self.rollback.is_none() {
            return None;
        }
        let mut breaker = taken(deployment, "deploymentCircuitBreaker");
        let is_on = |member: &str| breaker.get(member) == Some(&json!(true));
        let rolls_back = self.rollback.unwrap_or_else(|| is_on("rollback"));
        let is_enabled = self
            .circuit_breaker
            .unwrap_or(rolls_back || is_on("enable"));
        breaker.insert("enable".into(), json!(is_enabled));
        breaker.insert("rollback".into(), json!(rolls_back && is_enabled));
        Some(Value::Object(breaker))
    }
}

fn put<const N: usize>(members: &mut Map<String, Value>, given: [(&str, Option<Value>); N]) {
    for (member, value) in given {
        if let Some(value) = value {
            members.insert(member.into(), value);
        }
    }
}

/// Removes and returns the object `member`. Returns an empty object if it is missing.
fn taken(members: &mut Map<String, Value>, member: &str) -> Map<String, Value> {
    match members.remove(member) {
        Some(Value::Object(object)) => object,
        _ => Map::new(),
    }
}

/// The placement rules as a JSON list, or `None` if no flag was given. The value `none` adds no rule, so alone it gives an empty list.
fn rules(named: &[Value]) -> Option<Value> {
    let rules: Vec<&Value> = named.iter().filter(|rule| !rule.is_null()).collect();
    (!named.is_empty()).then(|| json!(rules))
}

/// One strategy; `none` is null. The cluster validates the types.
fn strategy(text: &str) -> Result<Value, String> {
    rule(text, "field")
}

fn constraint(text: &str) -> Result<Value, String> {
    rule(text, "expression")
}

fn rule(text: &str, member: &str) -> Result<Value, String> {
    match text.split_once(':') {
        _ if text == "none" => Ok(Value::Null),
        None if text.is_empty() => Err("the value is empty".to_owned()),
        None => Ok(json!({"type": text})),
        Some((kind, rest)) => Ok(json!({"type": kind, member: rest})),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn object(value: Value) -> Map<String, Value> {
        let Value::Object(object) = value else {
            panic!("{value} is no object")
        };
        object
    }

    #[test]
    fn a_member_without_a_flag_is_not_sent() {
        let members = ServiceArgs::default().over(Map::new());
        assert_eq!(Value::Object(members), json!({"cluster": "default"}));
    }

    #[test]
    fn flags_win_over_the_file_member_by_member() {
        let file = json!({
            "cluster": "prod", "desiredCount": 2, "taskDefinition": "web",
            "deploymentConfiguration": {"maximumPercent": 150, "deploymentCircuitBreaker": {
                "enable": false, "rollback": false, "thresholdConfiguration": {"type": "COUNT", "value": 1}}},
        });
        let wanted = ServiceArgs {
            desired_count: Some(5),
            min: Some(50),
            rollback: Some(true),
            ..ServiceArgs::default()
        };
        let expected = json!({
            "cluster": "prod", "desiredCount": 5, "taskDefinition": "web",
            "deploymentConfiguration": {"minimumHealthyPercent": 50, "maximumPercent": 150, "deploymentCircuitBreaker": {
                "enable": true, "rollback": true, "thresholdConfiguration": {"type": "COUNT", "value": 1}}},
        });
        assert_eq!(Value::Object(wanted.over(object(file))), expected);
    }

    #[test]
    fn a_breaker_that_is_off_rolls_nothing_back() {
        let wanted = ServiceArgs {
            circuit_breaker: Some(false),
            ..ServiceArgs::default()
        };
        let breaker = json!({"deploymentCircuitBreaker": {"enable": true, "rollback": true}});
        let members = wanted.over(object(json!({"deploymentConfiguration": breaker})));
        assert_eq!(
            members["deploymentConfiguration"]["deploymentCircuitBreaker"],
            json!({"enable": false, "rollback": false})
        );
    }

    #[test]
    fn rules_are_a_type_and_what_follows() {
        assert_eq!(strategy("random"), Ok(json!({"type": "random"})));
        assert_eq!(
            constraint("memberOf:attribute:rack == r1"),
            Ok(json!({"type": "memberOf", "expression": "attribute:rack == r1"}))
        );
        assert!(strategy("").is_err());
        assert_eq!(rules(&[]), None);
        assert_eq!(rules(&[strategy("none").unwrap()]), Some(json!([])));
    }
}
