//! Reads members of JSON that has no Rust type. A missing member is empty, never an error.

use serde_json::Value;

/// Returns the string, number or boolean at a JSON pointer as text. Any other value gives an empty string.
pub fn text(value: &Value, pointer: &str) -> String {
    match value.pointer(pointer) {
        Some(Value::String(text)) => text.clone(),
        Some(other @ (Value::Number(_) | Value::Bool(_))) => other.to_string(),
        _ => String::new(),
    }
}

/// The elements of the list at a JSON pointer; none if there is no list.
pub fn list<'a>(value: &'a Value, pointer: &str) -> &'a [Value] {
    value
        .pointer(pointer)
        .and_then(Value::as_array)
        .map_or(&[], Vec::as_slice)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn values_become_texts() {
        let value = json!({"a": [{"b": "arn:x/y", "c": 3, "d": true, "e": null}]});
        let texts = ["/a/0/b", "/a/0/c", "/a/0/d", "/a/0/e", "/nothing"]
            .map(|pointer| text(&value, pointer));
        assert_eq!(texts, ["arn:x/y", "3", "true", "", ""]);

        assert_eq!(list(&value, "/a").len(), 1);
        assert!(list(&value, "/a/0/c").is_empty());
    }
}
