//! A request body as a JSON object without unknown members, and checks that many operations share.

use std::fmt::Display;

use quorate_resources::Document;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use sha2::{Digest as _, Sha256};

use crate::exception::{Exception, Kind};
use crate::model::Model;

/// The input of one operation. The listener has checked its shape.
#[derive(Debug, Clone)]
pub struct Input(Map<String, Value>);

impl Input {
    /// Reads a body; an empty one is an empty object. Members that the operation's model lacks are dropped.
    pub fn parse(model: Option<&Model>, operation: &str, body: &[u8]) -> Result<Self, Exception> {
        if body.is_empty() {
            return Ok(Self(Map::new()));
        }
        let unreadable = |error| Exception::new(Kind::Serialization, format!("{error}"));
        let mut input: Value = serde_json::from_slice(body).map_err(unreadable)?;
        if let Some(model) = model {
            model.prune_input(operation, &mut input);
        }
        crate::model::into_object(input).map(Self)
    }

    /// The input as the operation's own type.
    pub fn read<T: DeserializeOwned>(self) -> Result<T, Exception> {
        serde_json::from_value(Value::Object(self.0)).map_err(|error| unreadable("input", &error))
    }

    /// Removes a member, and returns its value.
    pub fn take(&mut self, member: &str) -> Option<Value> {
        self.0.remove(member)
    }

    /// Inserts or replaces a member.
    pub fn put(&mut self, member: &str, value: impl Into<Value>) {
        self.0.insert(member.to_owned(), value.into());
    }

    /// The members as a JSON object.
    pub fn object(&self) -> &Map<String, Value> {
        &self.0
    }

    /// The members as a `Document`, for storing in the state.
    pub fn document(&self) -> Document {
        Document::new(&self.0)
    }

    /// SHA-256 over the members in the order of their names.
    pub fn fingerprint(&self) -> [u8; 32] {
        Sha256::digest(self.document().text()).into()
    }
}

/// The error for a value that the model allows but the operation's type cannot hold, such as a negative size. Rust's type names
/// in serde's message are replaced with plain words.
pub fn unreadable(what: &str, error: &impl Display) -> Exception {
    const NUMBERS: [(&str, &str); 4] = [
        ("expected u16", "expected a number from 0 to 65535"),
        ("expected u32", "expected a number from 0 to 4294967295"),
        ("expected u64", "expected a number that is not negative"),
        ("expected i32", "expected a number of at most 31 bits"),
    ];
    let mut text = error.to_string();
    for (ours, plain) in NUMBERS {
        text = text.replace(ours, plain);
    }
    Exception::invalid_parameter(format!("Invalid {what}: {text}."))
}

/// Refuses a list with no entries or with more than `max`.
pub fn check_list<T>(what: &str, list: &[T], max: usize) -> Result<(), Exception> {
    match list.len() {
        0 => Err(Exception::invalid_parameter(format!(
            "{what} cannot be empty."
        ))),
        _ => check_at_most(what, list, max),
    }
}

/// Refuses a list with more than `max` entries.
pub fn check_at_most<T>(what: &str, list: &[T], max: usize) -> Result<(), Exception> {
    if list.len() > max {
        return Err(Exception::invalid_parameter(format!(
            "{what} can not have more than {max} entries."
        )));
    }
    Ok(())
}

/// Rejects a client token that is longer than `max`, or has characters outside ASCII 33 to 126, as ECS does.
pub fn check_client_token(token: &str, max: usize) -> Result<(), Exception> {
    let is_graphic = token.bytes().all(|byte| byte.is_ascii_graphic());
    if !is_graphic || token.len() > max {
        return Err(Exception::invalid_parameter(format!(
            "clientToken can have at most {max} characters between 33 and 126 in ASCII."
        )));
    }
    Ok(())
}

/// Refuses a text of more than `max` characters.
pub fn check_length(what: &str, text: &str, max: usize) -> Result<(), Exception> {
    if text.chars().count() > max {
        return Err(Exception::invalid_parameter(format!(
            "{what} can have at most {max} characters."
        )));
    }
    Ok(())
}
