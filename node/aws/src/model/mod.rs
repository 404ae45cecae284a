//! Service models, which describe each service's operations, their inputs and outputs, and their wire format.
//!
//! Each model is botocore's model without the documentation (see `reduce.py`). It is embedded in the binary and parsed once.
//! Every input is validated against it before the call is handled. Tests validate every output.

mod check;
mod json;
mod prune;
pub(crate) mod shape;
mod streaming;
pub(crate) mod wire;

use std::collections::BTreeMap;

use serde_json::Value;

use self::check::Direction;

pub use self::json::{DEPTH, parse};
use self::shape::{Shape, ShapeId, Shapes};
use self::wire::{ErrorCode, Route};
use crate::exception::{Exception, Kind};

/// Parses a body that must be a JSON object.
pub fn parse_object(body: &[u8]) -> Result<serde_json::Map<String, Value>, Exception> {
    into_object(parse(body)?)
}

pub(crate) fn into_object(body: Value) -> Result<serde_json::Map<String, Value>, Exception> {
    match body {
        Value::Object(members) => Ok(members),
        _ => Err(Exception::new(
            Kind::Serialization,
            "The body is not a JSON object.",
        )),
    }
}

/// The model of one service.
pub struct Model {
    target_prefix: String,
    pub(crate) xml_namespace: String,
    pub(crate) operations: BTreeMap<String, Operation>,
    /// The operations that AWS has and Quorate does not support.
    pub(crate) unsupported: BTreeMap<String, Option<Route>>,
    pub(crate) shapes: Shapes,
    /// Each error's code and status, by the name of its shape.
    pub(crate) error_codes: BTreeMap<String, ErrorCode>,
    /// The error for input that breaks a constraint.
    pub(crate) invalid: Kind,
}

pub(crate) struct Operation {
    pub(crate) input: ShapeId,
    pub(crate) output: ShapeId,
    errors: Vec<String>,
    /// The HTTP method and path. Only REST protocols have them.
    pub(crate) http: Option<Route>,
}

impl Model {
    /// Parses the output of `reduce.py`. `invalid` is the service's error for input that breaks a constraint.
    ///
    /// # Panics
    /// If it does not parse; a test parses every embedded model.
    pub fn embedded(source: &str, invalid: Kind) -> Self {
        Self::parse(source, invalid).expect("embedded models are tested to parse")
    }

    /// The names of all operations, sorted.
    pub fn operations(&self) -> impl Iterator<Item = &str> {
        self.operations.keys().map(String::as_str)
    }

    /// The part of `X-Amz-Target` before the dot. It is empty for protocols without that header.
    pub fn target_prefix(&self) -> &str {
        &self.target_prefix
    }

    /// The names of the errors that the operation declares.
    pub fn errors(&self, operation: &str) -> &[String] {
        self.operations
            .get(operation)
            .map_or(&[], |known| &known.errors)
    }

    /// The error for input that breaks a constraint.
    pub fn validation_error(&self) -> Kind {
        self.invalid
    }

    /// Whether the streaming validator accepts `body`. It accepts no invalid input, and leaves some valid ones to [`Self::validate_input`].
    pub fn accepts_streaming(&self, operation: &str, body: &[u8]) -> bool {
        self.operations
            .get(operation)
            .is_some_and(|known| self.shapes.accepts(known.input, body))
    }

    pub(crate) fn find(&self, operation: &str) -> Result<&Operation, Exception> {
        self.operations
            .get(operation)
            .ok_or_else(|| Exception::unknown_operation(operation))
    }

    /// Whether the AWS service has this operation, even if Quorate does not support it.
    #[must_use]
    pub fn is_of_aws(&self, name: &str) -> bool {
        self.operations.contains_key(name) || self.unsupported.contains_key(name)
    }

    /// The operation's name, borrowed from the model. `None` if the model lacks the operation.
    pub fn operation(&self, name: &str) -> Option<&str> {
        self.operations
            .get_key_value(name)
            .map(|(name, _)| name.as_str())
    }

    /// Checks a body as the operation's input, without building its value unless it is refused.
    pub fn check_input(&self, operation: &str, body: &[u8]) -> Result<(), Exception> {
        if self.accepts_streaming(operation, body) {
            return Ok(());
        }
        self.validate_input(operation, &parse(body)?)
    }

    /// Checks a value as the operation's input. Members that the model does not know pass, as they do on AWS; `null` is the same as absent.
    ///
    /// Wrong types are `SerializationException`. Missing members, unknown enum values and broken limits get the service's error and name the member.
    pub fn validate_input(&self, operation: &str, input: &Value) -> Result<(), Exception> {
        let known = self.find(operation)?;
        let checked = self.shapes.check(known.input, input, Direction::Input);
        checked.map_err(|fault| fault.exception(self.invalid))
    }

    /// Drops from a checked input the members that the model does not know, and those that are `null`.
    pub fn prune_input(&self, operation: &str, input: &mut Value) {
        if let Some(operation) = self.operations.get(operation) {
            self.shapes.prune(operation.input, input);
        }
    }

    /// Renames the members of an input that differ from the model's only by case or underscores.
    pub fn correct_case(&self, operation: &str, input: &mut Value) {
        if let Some(operation) = self.operations.get(operation) {
            self.shapes.correct_case(operation.input, input);
        }
    }

    /// Like [`Self::prune_input`], but for an output. An output may come from a stored row that has more members.
    pub fn prune_output(&self, operation: &str, output: &mut Value) {
        if let Some(operation) = self.operations.get(operation) {
            self.shapes.prune(operation.output, output);
        }
    }

    /// The first member of `input` that the model does not know: its path, and the members that are known there.
    pub fn unknown_member(&self, operation: &str, input: &Value) -> Option<(String, Vec<&str>)> {
        self.shapes
            .unknown_member(self.operations.get(operation)?.input, input)
    }

    /// The members of the operation's input.
    #[must_use]
    pub fn input_members(&self, operation: &str) -> Vec<&str> {
        match self
            .operations
            .get(operation)
            .map(|known| self.shapes.get(known.input))
        {
            Some(Shape::Structure(input)) => input.members.keys().map(String::as_str).collect(),
            _ => Vec::new(),
        }
    }

    /// Whether the model marks a member of the operation's input as sensitive, or it holds bytes.
    pub fn is_sensitive(&self, operation: &str, member: &str) -> bool {
        let input = self
            .operations
            .get(operation)
            .map(|known| self.shapes.get(known.input));
        let Some(Shape::Structure(input)) = input else {
            return false;
        };
        matches!(
            input.members.get(member).map(|id| self.shapes.get(*id)),
            Some(
                Shape::String {
                    is_sensitive: true,
                    ..
                } | Shape::Blob { .. }
            )
        )
    }

    /// Checks a value as the operation's output, strictly: an unknown member, a `null` and a broken limit are all errors.
    pub fn check_output(&self, operation: &str, output: &Value) -> Result<(), String> {
        let known = self.operations.get(operation);
        let known = known.ok_or_else(|| format!("no operation {operation}"))?;
        let checked = self.shapes.check(known.output, output, Direction::Output);
        checked.map_err(|fault| format!("{operation}: {}", fault.exception(self.invalid).message()))
    }
}
