//! Service models as data: which operations exist and what their inputs and outputs look like.
//!
//! Each model is botocore's without its prose (see `reduce.py`), embedded and parsed once. Listeners check every input against it before the call
//! goes anywhere; tests check every output. The free functions of this module use the ECS model.

mod check;
mod glance;
mod json;
mod prune;
mod shape;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde_json::Value;

use self::check::Direction;
use self::shape::{ShapeId, Shapes};
use super::exception::{Exception, Kind};

static MODEL: LazyLock<Model> = LazyLock::new(|| {
    Model::embedded(
        include_str!("../../../model/ecs.json"),
        Kind::InvalidParameter,
    )
});

/// The model of one service.
pub struct Model {
    target_prefix: String,
    operations: BTreeMap<String, Operation>,
    shapes: Shapes,
    /// The error for input that breaks a constraint.
    invalid: Kind,
}

struct Operation {
    input: ShapeId,
    output: ShapeId,
    errors: Vec<String>,
}

impl Model {
    /// Parses the output of `reduce.py`. `invalid` is the service's error for input that breaks a constraint.
    ///
    /// # Panics
    /// If it does not parse; a test parses every embedded model.
    pub fn embedded(source: &str, invalid: Kind) -> Self {
        Self::parse(source, invalid).expect("embedded models are tested to parse")
    }

    /// The operation's name as the model owns it, if the model has it.
    pub fn operation(&self, name: &str) -> Option<&str> {
        self.operations
            .get_key_value(name)
            .map(|(name, _)| name.as_str())
    }

    /// Checks a body as the operation's input, without building its value unless it is refused.
    pub fn check_input(&self, operation: &str, body: &[u8]) -> Result<(), Exception> {
        let known = self.operations.get(operation);
        if known.is_some_and(|known| self.shapes.takes(known.input, body)) {
            return Ok(());
        }
        self.validate_input(operation, &parse(body)?)
    }

    /// Checks a value as the operation's input. Members that the model does not know pass, as they do on AWS; `null` is the same as absent.
    ///
    /// Wrong types are `SerializationException`. Missing members, unknown enum values and broken limits get the service's error and name the member.
    pub fn validate_input(&self, operation: &str, input: &Value) -> Result<(), Exception> {
        let known = self.operations.get(operation);
        let known = known.ok_or_else(|| Exception::unknown_operation(operation))?;
        let checked = self.shapes.check(known.input, input, Direction::Input);
        checked.map_err(|fault| fault.exception(self.invalid))
    }

    /// Drops from a checked input the members that the model does not know, and those that are `null`.
    pub fn prune_input(&self, operation: &str, input: &mut Value) {
        if let Some(operation) = self.operations.get(operation) {
            self.shapes.prune(operation.input, input);
        }
    }

    /// The first member of `input` that the model does not know: its path, and the members that are known there.
    pub fn unknown_member(&self, operation: &str, input: &Value) -> Option<(String, Vec<&str>)> {
        self.shapes
            .unknown_member(self.operations.get(operation)?.input, input)
    }

    /// Checks a value as the operation's output, strictly: an unknown member, a `null` and a broken limit are all errors.
    pub fn check_output(&self, operation: &str, output: &Value) -> Result<(), String> {
        let known = self.operations.get(operation);
        let known = known.ok_or_else(|| format!("no operation {operation}"))?;
        let checked = self.shapes.check(known.output, output, Direction::Output);
        checked.map_err(|fault| format!("{operation}: {}", fault.exception(self.invalid).message()))
    }
}

/// The ECS model.
pub fn ecs() -> &'static Model {
    &MODEL
}

/// The names of all ECS operations, sorted.
pub fn operations() -> impl Iterator<Item = &'static str> {
    MODEL.operations.keys().map(String::as_str)
}

/// [`Model::operation`] of ECS.
pub fn operation(name: &str) -> Option<&'static str> {
    MODEL.operation(name)
}

/// What stands before the dot in ECS's `X-Amz-Target`.
pub fn target_prefix() -> &'static str {
    &MODEL.target_prefix
}

/// Parses a body as JSON: at most 64 levels deep, no key twice in one object.
pub fn parse(body: &[u8]) -> Result<Value, Exception> {
    json::parse(body)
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
    let known = MODEL.operations.get(operation);
    known.is_some_and(|known| known.errors.iter().any(|error| error == exception.name()))
}

#[cfg(test)]
mod tests;
