//! JSON objects as text, which is how rows and users' documents are stored.

use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// A JSON object as text, with its members sorted by name. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Document(Arc<str>);

impl Document {
    /// The document that holds `object`.
    #[must_use]
    pub fn new(object: &Map<String, Value>) -> Self {
        Self(
            serde_json::to_string(object)
                .expect("a JSON object always has a text")
                .into(),
        )
    }

    /// Serializes a struct, omitting its `null` members.
    #[must_use]
    pub fn of(value: &impl Serialize) -> Self {
        Self::new(&object(value))
    }

    /// Deserializes the document.
    pub fn read<T: DeserializeOwned>(&self) -> serde_json::Result<T> {
        serde_json::from_str(&self.0)
    }

    /// The JSON text.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.0
    }

    /// Parses the document into a map.
    #[must_use]
    pub fn object(&self) -> Map<String, Value> {
        serde_json::from_str(&self.0).expect("made from an object in new()")
    }
}

impl Default for Document {
    /// The empty object.
    fn default() -> Self {
        Self::new(&Map::new())
    }
}

/// A value as JSON, without its `null` members.
pub fn without_nulls(value: &impl Serialize) -> Value {
    let mut value = serde_json::to_value(value).expect("responses and rows have only string keys");
    drop_nulls(&mut value);
    value
}

/// A struct as a JSON object, without its `null` members.
pub fn object(value: &impl Serialize) -> Map<String, Value> {
    match without_nulls(value) {
        Value::Object(members) => members,
        _ => unreachable!("responses and rows are structs"),
    }
}

/// Removes `null` members, at any depth.
pub fn drop_nulls(value: &mut Value) {
    match value {
        Value::Object(members) => {
            members.retain(|_, member| !member.is_null());
            members.values_mut().for_each(drop_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(drop_nulls),
        _ => {}
    }
}
