//! Reads JSON that has no Rust type: the documents of ECS, and a request that is being authorized.

use serde_json::Value;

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
