//! The ECS model, and shorthands for the methods of [`Model`] on it.

use std::sync::LazyLock;

use quorate_aws::exception::{Exception, Kind};

pub use quorate_aws::model::{Model, parse};
use serde_json::Value;

/// The output of `reduce.py`.
pub const SOURCE: &str = include_str!("model.json");

static MODEL: LazyLock<Model> = LazyLock::new(|| Model::embedded(SOURCE, Kind::InvalidParameter));

/// The ECS model.
pub fn ecs() -> &'static Model {
    &MODEL
}

/// The names of all ECS operations, sorted.
pub fn operations() -> impl Iterator<Item = &'static str> {
    MODEL.operations()
}

/// [`Model::operation`] of ECS.
pub fn operation(name: &str) -> Option<&'static str> {
    MODEL.operation(name)
}

/// What stands before the dot in ECS's `X-Amz-Target`.
pub fn target_prefix() -> &'static str {
    MODEL.target_prefix()
}

/// Parses a body and checks it as the input of an ECS operation.
pub fn parse_input(operation: &str, body: &[u8]) -> Result<Value, Exception> {
    let input = parse(body)?;
    validate_input(operation, &input)?;
    Ok(input)
}

/// [`Model::check_input`] of ECS.
pub fn check_input(operation: &str, body: &[u8]) -> Result<(), Exception> {
    MODEL.check_input(operation, body)
}

/// [`Model::validate_input`] of ECS.
pub fn validate_input(operation: &str, input: &Value) -> Result<(), Exception> {
    MODEL.validate_input(operation, input)
}

/// [`Model::prune_input`] of ECS.
pub fn prune_input(operation: &str, input: &mut Value) {
    MODEL.prune_input(operation, input);
}

/// [`Model::check_output`] of ECS.
pub fn check_output(operation: &str, output: &Value) -> Result<(), String> {
    MODEL.check_output(operation, output)
}

/// Whether the ECS model lists this exception among the operation's errors.
pub fn declares(operation: &str, exception: Kind) -> bool {
    MODEL
        .errors(operation)
        .iter()
        .any(|error| error == exception.name())
}

#[cfg(test)]
mod tests;
