//! A value in a Compose file, with its key path for error messages. Reading a key removes it, so that leftover keys can be
//! reported as not applied.

use std::str::FromStr;

use quorate_resources::span::Span;
use serde_json::Value;

pub(super) type Result<T> = std::result::Result<T, String>;

#[derive(Clone)]
pub(super) struct Item {
    pub(super) path: String,
    pub(super) value: Value,
}

impl Item {
    pub(super) fn error(&self, what: impl std::fmt::Display) -> String {
        format!("{}: {what}", self.path)
    }

    fn child(&self, key: &str, value: Value) -> Self {
        Self {
            path: if self.path.is_empty() {
                key.to_owned()
            } else {
                format!("{}.{key}", self.path)
            },
            value,
        }
    }

    /// Removes and returns the child `key`. Its value is null if the key is missing.
    pub(super) fn take(&mut self, key: &str) -> Self {
        let value = self
            .value
            .as_object_mut()
            .and_then(|members| members.remove(key));
        self.child(key, value.unwrap_or_default())
    }

    pub(super) fn text(&self) -> Result<Option<String>> {
        match &self.value {
            Value::Null => Ok(None),
            Value::String(text) => Ok(Some(text.clone())),
            Value::Bool(_) | Value::Number(_) => Ok(Some(self.value.to_string())),
            Value::Array(_) | Value::Object(_) => Err(self.error("expected a single value")),
        }
    }

    pub(super) fn required(&self) -> Result<String> {
        self.text()?
            .filter(|text| !text.is_empty())
            .ok_or_else(|| self.error("a value is required"))
    }

    /// Parses the value from its text, because variable substitution leaves numbers and booleans as strings.
    pub(super) fn parse<T: FromStr>(&self, expected: &str) -> Result<Option<T>> {
        self.text()?
            .map(|text| {
                text.parse()
                    .map_err(|_| self.error(format!("expected {expected}, not {text:.64}")))
            })
            .transpose()
    }

    pub(super) fn is_true(&self) -> Result<bool> {
        match self.text()?.map(|text| text.to_lowercase()).as_deref() {
            Some("true" | "yes" | "on" | "y") => Ok(true),
            None | Some("false" | "no" | "off" | "n") => Ok(false),
            Some(_) => Err(self.error("expected true or false")),
        }
    }

    pub(super) fn milliseconds(&self) -> Result<Option<u32>> {
        let expected = "a duration such as 1m30s";
        if self.text()?.is_some_and(|it| it == "0") {
            return Ok(Some(0));
        }
        let span = self.parse::<Span>(expected)?;
        Ok(span.map(|span| span.as_millis().try_into().unwrap_or(u32::MAX)))
    }

    /// Parses a size such as `512m` or `1.5gb` into MiB, rounded up.
    pub(super) fn mib(&self) -> Result<Option<u64>> {
        let Some(text) = self.text()?.map(|text| text.to_lowercase()) else {
            return Ok(None);
        };
        let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
        let power = ["", "k", "m", "g", "t"]
            .into_iter()
            .zip(-2..)
            .find(|(known, _)| *known == unit.trim_end_matches('b').trim_end_matches('i'));
        let size = number
            .trim()
            .parse::<f64>()
            .ok()
            .filter(|number| *number >= 0.0)
            .zip(power);
        size.map(|(number, (_, power))| Some((number * 1024_f64.powi(power)).ceil() as u64))
            .ok_or_else(|| self.error("expected a size such as 512m"))
    }

    /// Returns the elements of a list. A single value counts as a list with one element.
    pub(super) fn items(self) -> Vec<Self> {
        match self.value {
            Value::Null => Vec::new(),
            Value::Array(items) => (0..)
                .zip(items)
                .map(|(place, value)| Self {
                    path: format!("{}[{place}]", self.path),
                    value,
                })
                .collect(),
            _ => vec![self],
        }
    }

    pub(super) fn texts(self) -> Result<Vec<String>> {
        self.items().iter().map(Self::required).collect()
    }

    /// Returns the entries of a mapping, or of a list of `KEY=VALUE` and `KEY`.
    pub(super) fn entries(self) -> Result<Vec<(String, Self)>> {
        let entry = |key: &str, value: Value| (key.to_owned(), self.child(key, value));
        match &self.value {
            Value::Object(members) => Ok(members
                .iter()
                .map(|(key, value)| entry(key, value.clone()))
                .collect()),
            Value::Null | Value::Array(_) => {
                let texts = self.clone().texts()?;
                Ok(texts
                    .iter()
                    .map(|text| {
                        text.split_once('=').map_or_else(
                            || entry(text, Value::Null),
                            |(key, value)| entry(key, value.into()),
                        )
                    })
                    .collect())
            }
            _ => Err(self.error("expected a mapping or a list")),
        }
    }

    /// Reads a boolean that defaults to true.
    pub(super) fn is_not_false(&self) -> Result<bool> {
        Ok(self.value.is_null() || self.is_true()?)
    }
}
