//! Turns a service's command-line arguments into members of CreateService and UpdateService.

use std::path::PathBuf;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use quorate_operations::ecs;
use quorate_resources::object;
use serde_json::{Map, Value};

use crate::failure::Failure;
use crate::input_file;
use crate::response::Typed;

/// The flags of `create` and `update`. A member without a flag is not sent, so the cluster's default applies.
#[derive(Args, Debug, Default)]
pub(super) struct ServiceArgs {
    /// Task definition to run: family, family:revision or ARN
    #[arg(long, value_name = "DEFINITION", value_parser = NonEmptyStringValueParser::new())]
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
    #[arg(long = "strategy", value_name = "TYPE[:FIELD]", value_parser = rule)]
    strategies: Vec<Rule>,
    /// Placement constraint: distinctInstance or memberOf:EXPRESSION (repeatable). `none` removes all constraints
    #[arg(long = "constraint", value_name = "TYPE[:EXPRESSION]", value_parser = rule)]
    constraints: Vec<Rule>,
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
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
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

    /// Applies the flags over the content of a file. CreateService has the same names for these members as UpdateService.
    fn over(&self, mut members: Map<String, Value>) -> Map<String, Value> {
        let mut deployment = taken(&mut members, DEPLOYMENT);
        let of_file: ecs::DeploymentConfiguration = Value::Object(deployment.clone())
            .typed()
            .unwrap_or_default();
        if let Some(of_flags) = self.breaker(of_file.deployment_circuit_breaker.unwrap_or_default())
        {
            let mut breaker = taken(&mut deployment, BREAKER);
            breaker.extend(object(&of_flags));
            put_unless_empty(&mut deployment, BREAKER, breaker);
        }
        deployment.extend(object(&ecs::DeploymentConfiguration {
            minimum_healthy_percent: self.min.map(i64::from),
            maximum_percent: self.max.map(i64::from),
            ..Default::default()
        }));
        put_unless_empty(&mut members, DEPLOYMENT, deployment);
        members.entry("cluster").or_insert_with(|| "default".into());
        let flags = ecs::UpdateService {
            cluster: self.cluster.clone().unwrap_or_default(),
            task_definition: self.task_definition.clone().unwrap_or_default(),
            desired_count: self.desired_count.map(u64::from),
            enable_execute_command: self.enable_execute_command,
            placement_strategy: rules(&self.strategies, |r#type, field| ecs::PlacementStrategy {
                r#type,
                field,
            }),
            placement_constraints: rules(&self.constraints, |r#type, expression| {
                ecs::PlacementConstraint { r#type, expression }
            }),
            ..ecs::UpdateService::default()
        };
        members.extend(given_members(&flags));
        members
    }

    /// The circuit breaker, if a flag sets it. ECS requires both of its members.
    fn breaker(
        &self,
        of_file: ecs::DeploymentCircuitBreaker,
    ) -> Option<ecs::DeploymentCircuitBreaker> {
        if self.circuit_breaker.is_none() && self.rollback.is_none() {
            return None;
        }
        let rolls_back = self.rollback.unwrap_or(of_file.rollback);
        let enable = self.circuit_breaker.unwrap_or(rolls_back || of_file.enable);
        Some(ecs::DeploymentCircuitBreaker {
            enable,
            rollback: rolls_back && enable,
        })
    }
}

const DEPLOYMENT: &str = "deploymentConfiguration";
const BREAKER: &str = "deploymentCircuitBreaker";

/// The members that a request sets, without the required members that it leaves empty.
pub(super) fn given_members(request: &impl serde::Serialize) -> Map<String, Value> {
    let mut members = object(request);
    members.retain(|_, value| value != "");
    members
}

fn put_unless_empty(members: &mut Map<String, Value>, member: &str, object: Map<String, Value>) {
    if !object.is_empty() {
        members.insert(member.to_owned(), Value::Object(object));
    }
}

/// Removes and returns the object `member`. Returns an empty object if it is missing.
fn taken(members: &mut Map<String, Value>, member: &str) -> Map<String, Value> {
    match members.remove(member) {
        Some(Value::Object(object)) => object,
        _ => Map::new(),
    }
}

/// A placement strategy or constraint, as `TYPE[:ARGUMENT]`. The cluster validates the type.
#[derive(Clone, Debug)]
struct Rule {
    kind: String,
    argument: String,
}

/// The placement rules, or `None` if no flag was given. The value `none` adds no rule, so alone it gives an empty list.
fn rules<T>(named: &[Rule], build: fn(String, String) -> T) -> Option<Vec<T>> {
    let rules = named.iter().filter(|rule| rule.kind != "none");
    (!named.is_empty()).then(|| {
        rules
            .map(|rule| build(rule.kind.clone(), rule.argument.clone()))
            .collect()
    })
}

fn rule(text: &str) -> Result<Rule, String> {
    if text.is_empty() {
        return Err("the value is empty".to_owned());
    }
    let (kind, argument) = text.split_once(':').unwrap_or((text, ""));
    Ok(Rule {
        kind: kind.to_owned(),
        argument: argument.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use serde_json::json;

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
        let pairs =
            |text: &str| rules(&[rule(text).unwrap()], |kind, argument| [kind, argument]).unwrap();
        assert_eq!(pairs("random"), [["random", ""]]);
        assert_eq!(
            pairs("memberOf:attribute:rack == r1"),
            [["memberOf", "attribute:rack == r1"]]
        );
        assert!(rule("").is_err());
        assert_eq!(rules(&[], |_, _| ()), None);
        assert!(pairs("none").is_empty());
    }
}
