//! Converts scalar values to and from the text that forms, paths, headers and XML use.

use jiff::Timestamp;
use serde_json::{Number, Value};

use crate::exception::Exception;
use crate::model::Model;
use crate::model::shape::Shape;

/// The value of the parameter `name`. The error does not repeat `text`, which may be a secret.
pub(super) fn parse(
    model: &Model,
    shape: &Shape,
    name: &str,
    text: &str,
) -> Result<Value, Exception> {
    let number = || {
        text.parse()
            .ok()
            .and_then(Number::from_f64)
            .map(Value::Number)
    };
    let (value, expected) = match shape {
        Shape::Boolean => (
            text.to_ascii_lowercase()
                .parse::<bool>()
                .ok()
                .map(Value::from),
            "true or false",
        ),
        Shape::Integer { .. } => (text.parse::<i32>().ok().map(Value::from), "an integer"),
        Shape::Long { .. } => (text.parse::<i64>().ok().map(Value::from), "an integer"),
        Shape::Double { .. } => (number(), "a number"),
        Shape::Timestamp => (epoch_seconds(text).or_else(number), "a time in ISO 8601"),
        _ => return Ok(text.into()),
    };
    value.ok_or_else(|| Exception::new(model.invalid, format!("{name} must be {expected}.")))
}

pub(super) fn epoch_seconds(text: &str) -> Option<Value> {
    let time: Timestamp = text.parse().ok()?;
    Some((time.as_millisecond() as f64 / 1000.0).into())
}

/// Formats a value as text. Timestamps become ISO 8601.
pub(super) fn text(shape: &Shape, value: &Value) -> String {
    match (shape, value) {
        (_, Value::String(text)) => text.clone(),
        (Shape::Timestamp, Value::Number(seconds)) => {
            let ms = (seconds.as_f64().unwrap_or_default() * 1000.0).round() as i64;
            Timestamp::from_millisecond(ms)
                .unwrap_or(Timestamp::MAX)
                .to_string()
        }
        _ => value.to_string(),
    }
}
