//! Converts settings from strings to typed values. Flags and variables are always strings, and a file may use strings too.

use figment::value::{Dict, Num, Value};

/// The type to which a setting's string is converted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shape {
    /// A string, even if it looks like a number. An account number can begin with zeros.
    Text,
    Number,
    /// `true` or `false`.
    Boolean,
    /// Strings separated by commas. `[]` is the empty list, as in TOML.
    Texts,
    Numbers,
    /// `K=V`, separated by commas.
    Pairs,
}

impl Shape {
    /// Converts a string or a list of strings to this type. Other values are unchanged, so that a file may use TOML's own types.
    pub(super) fn value(self, given: Value) -> Value {
        let texts = match &given {
            Value::String(_, text) => Some(vec![text.as_str()]),
            Value::Array(_, elements) => elements.iter().map(Value::as_str).collect(),
            _ => None,
        };
        let Some(texts) = texts else { return given };
        let parts = || {
            texts
                .iter()
                .flat_map(|text| text.split(','))
                .map(str::trim)
                .filter(|part| !matches!(*part, "" | "[]"))
        };
        match self {
            Self::Text => Value::from(texts.join(",")),
            Self::Boolean => boolean(texts.join(",").trim()),
            Self::Number => number(texts.join(",").trim()),
            Self::Texts => parts().map(Value::from).collect::<Vec<_>>().into(),
            Self::Numbers => parts().map(number).collect::<Vec<_>>().into(),
            Self::Pairs => {
                let pair = |part: &str| {
                    part.split_once('=')
                        .map(|(key, value)| (key.to_owned(), Value::from(value)))
                };
                parts()
                    .map(pair)
                    .collect::<Option<Dict>>()
                    .map_or(given, Value::from)
            }
        }
    }
}

/// Parses a boolean. Invalid text is returned unchanged, so that deserialization rejects it and names its source.
fn boolean(text: &str) -> Value {
    text.parse::<bool>()
        .map_or_else(|_| Value::from(text), Value::from)
}

/// Parses a number. Invalid text is returned unchanged, so that deserialization rejects it and names its source.
fn number(text: &str) -> Value {
    text.parse::<u64>().map_or_else(
        |_| Value::from(text),
        |number| Value::from(Num::U64(number)),
    )
}
