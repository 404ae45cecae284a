//! Reads JSON that has no Rust type: the documents of ECS, and a request that is being authorized.

use quorate_aws::exception::Exception;
use quorate_aws::input::unreadable;
use serde::Deserialize;
use serde_json::{Map, Value};

/// The items of an array, or an empty slice for any other value.
pub fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The text of a string, or an empty string for any other value.
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The name that a variant without fields is serialized as.
pub fn name(variant: impl serde::Serialize) -> String {
    text(&serde_json::to_value(variant).unwrap_or_default()).to_owned()
}

/// Reads one member of a document as its type. An absent member has the default value.
pub fn member<'a, T: Deserialize<'a> + Default>(
    document: &'a Map<String, Value>,
    name: &str,
) -> Result<T, Exception> {
    match document.get(name) {
        None | Some(Value::Null) => Ok(T::default()),
        Some(value) => T::deserialize(value).map_err(|error| unreadable(name, &error)),
    }
}
