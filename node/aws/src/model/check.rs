//! Validates a JSON value against its shape. The same code checks callers' requests and Quorate's responses.

use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::shape::{Bounds, Shape, ShapeId, Shapes, Structure};
use crate::exception::{Exception, Kind};

/// Whether a request or a response is validated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    /// A request. Unknown members and `null` are accepted, as on AWS.
    Input,
    /// A response. Anything that the model does not define is an error.
    Output,
}

/// Where a value breaks its shape, and how.
#[derive(Debug)]
pub(super) struct Fault {
    /// The path to the invalid value, innermost step first, because steps are added as the recursion returns.
    path: Vec<PathStep>,
    problem: Problem,
}

#[derive(Debug)]
enum PathStep {
    Member(String),
    Item(usize),
}

#[derive(Debug)]
enum Problem {
    Type {
        found: &'static str,
        wanted: &'static str,
    },
    Union,
    Missing,
    Unknown,
    Constraint {
        value: String,
        constraint: String,
    },
}

impl Shapes {
    /// Checks `value` against the shape, stopping at the first fault.
    pub(super) fn check(
        &self,
        id: ShapeId,
        value: &Value,
        direction: Direction,
    ) -> Result<(), Fault> {
        match self.get(id) {
            Shape::Document => Ok(()),
            Shape::Structure(structure) => self.check_structure(structure, value, direction),
            Shape::List { member, length } => {
                let items = value
                    .as_array()
                    .ok_or_else(|| Fault::wrong_type(value, "a List"))?;
                // AWS answers with empty lists that its own models do not allow.
                if !(items.is_empty() && matches!(direction, Direction::Output)) {
                    check_length(value, items.len(), *length)?;
                }
                items.iter().enumerate().try_for_each(|(index, item)| {
                    self.check(*member, item, direction)
                        .map_err(|fault| fault.inside(PathStep::Item(index)))
                })
            }
            Shape::Map { value: member } => {
                let entries = value
                    .as_object()
                    .ok_or_else(|| Fault::wrong_type(value, "a Map"))?;
                entries.iter().try_for_each(|(key, item)| {
                    self.check(*member, item, direction)
                        .map_err(|fault| fault.inside(PathStep::Member(key.clone())))
                })
            }
            scalar => check_scalar(scalar, value),
        }
    }

    fn check_structure(
        &self,
        structure: &Structure,
        value: &Value,
        direction: Direction,
    ) -> Result<(), Fault> {
        let Structure {
            members,
            required,
            is_union,
        } = structure;
        let given = value
            .as_object()
            .ok_or_else(|| Fault::wrong_type(value, "a Structure"))?;
        for (name, item) in given {
            let inside = |fault: Fault| fault.inside(PathStep::Member(name.clone()));
            match members.get(name) {
                _ if item.is_null() && direction == Direction::Input => {}
                Some(shape) => self.check(*shape, item, direction).map_err(inside)?,
                None if direction == Direction::Input => {}
                None => return Err(inside(Fault::new(Problem::Unknown))),
            }
        }
        let is_missing = |name: &&String| match given.get(*name) {
            None | Some(Value::Null) => true,
            Some(value) => value == "" && !may_be_empty(structure, name),
        };
        if let Some(name) = required.iter().find(is_missing) {
            return Err(Fault::new(Problem::Missing).inside(PathStep::Member(name.clone())));
        }
        let set = given
            .iter()
            .filter(|(name, item)| members.contains_key(*name) && !item.is_null());
        if *is_union && set.count() > 1 {
            Err(Fault::new(Problem::Union))
        } else {
            Ok(())
        }
    }
}

/// Whether a required member may be an empty string. The models do not say, and only a tag's value and a description may.
fn may_be_empty(structure: &Structure, member: &str) -> bool {
    match member {
        "Value" => structure.members.contains_key("Key"),
        "TagValue" | "Description" => true,
        _ => false,
    }
}

fn check_scalar(shape: &Shape, value: &Value) -> Result<(), Fault> {
    match shape {
        Shape::String {
            allowed,
            length,
            pattern,
            is_sensitive,
        } => {
            let text = value
                .as_str()
                .ok_or_else(|| Fault::wrong_type(value, "a String"))?;
            let value = if *is_sensitive { &Value::Null } else { value };
            if !allowed.is_empty() && !allowed.iter().any(|one| one == text) {
                let set = format!("satisfy enum value set: [{}]", allowed.join(", "));
                return Err(Fault::constraint(value, set));
            }
            check_length(value, text.chars().count(), *length)?;
            match pattern {
                Some(pattern) if !pattern.is_match(text) => {
                    Err(Fault::constraint(value, "contain allowed characters only"))
                }
                _ => Ok(()),
            }
        }
        Shape::Blob { length } => {
            let bytes = value.as_str().and_then(|text| STANDARD.decode(text).ok());
            let bytes = bytes.ok_or_else(|| Fault::wrong_type(value, "a base64 Blob"))?;
            check_length(&Value::Null, bytes.len(), *length)
        }
        Shape::Integer { range } => {
            let number = value.as_i64().and_then(|number| i32::try_from(number).ok());
            let number = number.ok_or_else(|| Fault::wrong_type(value, "an Integer"))?;
            check_range(value, f64::from(number), *range)
        }
        Shape::Long { range } => {
            let number = value
                .as_i64()
                .ok_or_else(|| Fault::wrong_type(value, "a Long"))?;
            check_range(value, number as f64, *range)
        }
        Shape::Double { range } => {
            let number = value
                .as_f64()
                .ok_or_else(|| Fault::wrong_type(value, "a Double"))?;
            check_range(value, number, *range)
        }
        Shape::Boolean if !value.is_boolean() => Err(Fault::wrong_type(value, "a Boolean")),
        Shape::Timestamp if !value.is_number() => Err(Fault::wrong_type(value, "a Timestamp")),
        Shape::Boolean | Shape::Timestamp => Ok(()),
        Shape::Document | Shape::Structure(_) | Shape::List { .. } | Shape::Map { .. } => {
            unreachable!("Shapes::check walks into these itself")
        }
    }
}

fn check_length(value: &Value, length: usize, bounds: Bounds) -> Result<(), Fault> {
    check_bounds(value, length as f64, bounds, "length")
}

fn check_range(value: &Value, number: f64, bounds: Bounds) -> Result<(), Fault> {
    check_bounds(value, number, bounds, "value")
}

fn check_bounds(value: &Value, number: f64, bounds: Bounds, what: &str) -> Result<(), Fault> {
    if let Some(min) = bounds.min.filter(|min| number < *min) {
        return Err(Fault::constraint(
            value,
            format!("have {what} greater than or equal to {min}"),
        ));
    }
    if let Some(max) = bounds.max.filter(|max| number > *max) {
        return Err(Fault::constraint(
            value,
            format!("have {what} less than or equal to {max}"),
        ));
    }
    Ok(())
}

impl Fault {
    fn new(problem: Problem) -> Self {
        Self {
            path: Vec::new(),
            problem,
        }
    }

    fn wrong_type(value: &Value, wanted: &'static str) -> Self {
        Self::new(Problem::Type {
            found: token(value),
            wanted,
        })
    }

    fn constraint(value: &Value, constraint: impl Into<String>) -> Self {
        Self::new(Problem::Constraint {
            value: shown(value),
            constraint: constraint.into(),
        })
    }

    fn inside(mut self, step: PathStep) -> Self {
        self.path.push(step);
        self
    }

    /// The error for the caller, worded as AWS's services word it.
    pub(super) fn exception(&self, invalid: Kind) -> Exception {
        let path = self.path();
        match &self.problem {
            Problem::Type { found, wanted } => {
                let place = if path.is_empty() {
                    String::new()
                } else {
                    format!(" at {path}")
                };
                Exception::new(
                    Kind::Serialization,
                    format!("{found} can not be converted to {wanted}{place}"),
                )
            }
            Problem::Union => Exception::new(
                Kind::Serialization,
                format!("More than one member of the union is set at {path}"),
            ),
            Problem::Missing => {
                Exception::new(invalid, format!("{} can not be blank.", capitalised(&path)))
            }
            Problem::Unknown => {
                Exception::new(invalid, format!("{path} is not a member of the model."))
            }
            Problem::Constraint { value, constraint } => Exception::new(
                invalid,
                format!(
                    "1 validation error detected: Value '{value}' at '{path}' failed to satisfy constraint: Member must {constraint}"
                ),
            ),
        }
    }

    fn path(&self) -> String {
        self.path
            .iter()
            .rev()
            .fold(String::new(), |mut path, step| {
                match step {
                    PathStep::Member(name) if path.is_empty() => path.push_str(name),
                    PathStep::Member(name) => {
                        path.push('.');
                        path.push_str(name);
                    }
                    PathStep::Item(index) => {
                        write!(path, "[{index}]").expect("writing to a String cannot fail");
                    }
                }
                path
            })
    }
}

fn capitalised(path: &str) -> String {
    let mut characters = path.chars();
    characters.next().map_or_else(String::new, |first| {
        first.to_uppercase().chain(characters).collect()
    })
}

/// A value's kind in the words of AWS's JSON parser.
fn token(value: &Value) -> &'static str {
    match value {
        Value::Null => "NULL_VALUE",
        Value::Bool(true) => "TRUE_VALUE",
        Value::Bool(false) => "FALSE_VALUE",
        Value::Number(_) => "NUMBER_VALUE",
        Value::String(_) => "STRING_VALUE",
        Value::Array(_) => "START_ARRAY",
        Value::Object(_) => "START_OBJECT",
    }
}

/// How many characters of an invalid value an error quotes. They are enough to recognise the value, and too few to fill a log.
const SHOWN: usize = 64;

fn shown(value: &Value) -> String {
    match value {
        Value::String(text) => text.chars().take(SHOWN).collect(),
        Value::Array(items) => format!("a list of {}", items.len()),
        Value::Null => "(not shown)".to_owned(),
        Value::Bool(_) | Value::Number(_) | Value::Object(_) => value.to_string(),
    }
}
