//! Parses untrusted JSON. It limits the nesting depth, and rejects duplicate keys.
//!
//! Duplicate keys could make two parsers read different requests: one might validate the first value while the other acts on the last.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Number, Value};

use crate::exception::{Exception, Kind};

/// Levels of nesting that a body may have. The deepest input of the model has 8; the rest is room for documents, and far
/// from what could exhaust a stack.
pub const DEPTH: usize = 64;

/// The prefix of `serde_json`'s internal keys. If an object starts with such a key, the next parse treats its string value as
/// embedded JSON, which was not validated here.
const RESERVED: &str = "$serde_json::private::";

/// Rejects a reserved key or a duplicate key.
pub(super) fn check_key<E: Error>(key: &str, is_duplicate: bool) -> Result<(), E> {
    if is_duplicate {
        Err(E::custom("a key appears twice in one object"))
    } else if key.starts_with(RESERVED) {
        Err(E::custom(format_args!(
            "keys that begin with {RESERVED} are reserved"
        )))
    } else {
        Ok(())
    }
}

/// Parses a body, or refuses it as `SerializationException`.
pub fn parse(body: &[u8]) -> Result<Value, Exception> {
    let mut source = serde_json::Deserializer::from_slice(body);
    let value = Level(DEPTH)
        .deserialize(&mut source)
        .and_then(|value| source.end().map(|()| value));
    value.map_err(|error| {
        Exception::new(
            Kind::Serialization,
            format!("The request body is not valid JSON: {error}"),
        )
    })
}

/// Deserializes a value that may have this many more levels of nesting.
struct Level(usize);

impl Level {
    fn below<E: Error>(&self) -> Result<usize, E> {
        self.0
            .checked_sub(1)
            .ok_or_else(|| E::custom(format_args!("more than {DEPTH} levels of nesting")))
    }
}

impl<'de> DeserializeSeed<'de> for Level {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Level {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(Value::Bool(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(Value::Number(value.into()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(Value::Number(value.into()))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(Number::from_f64(value).map_or(Value::Null, Value::Number))
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(Value::String(value.to_owned()))
    }

    fn visit_string<E>(self, value: String) -> Result<Value, E> {
        Ok(Value::String(value))
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let below = self.below()?;
        let mut list = Vec::new();
        while let Some(item) = items.next_element_seed(Level(below))? {
            list.push(item);
        }
        Ok(Value::Array(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let below = self.below()?;
        let mut object = Map::new();
        while let Some(key) = entries.next_key::<String>()? {
            check_key(&key, object.contains_key(&key))?;
            let value = entries.next_value_seed(Level(below))?;
            object.insert(key, value);
        }
        Ok(Value::Object(object))
    }
}
