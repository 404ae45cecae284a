//! Smithy's rpc-v2-cbor: the body is a map with the model's member names, and a time is epoch seconds under tag 1.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use ciborium::Value as Cbor;
use serde_json::{Map, Number, Value};

use crate::exception::{Exception, Kind};
use crate::model::shape::{Shape, ShapeId, Shapes};
use crate::model::{DEPTH, Model};

const EPOCH_TAG: u64 = 1;

/// Decodes a request body to JSON. An empty body is an empty input.
pub fn decode(mut body: &[u8]) -> Result<Value, Exception> {
    if body.is_empty() {
        return Ok(Map::new().into());
    }
    let value = super::size::check_cbor(body)
        .transpose()?
        .and_then(|()| ciborium::de::from_reader_with_recursion_limit(&mut body, DEPTH).ok());
    value
        .filter(|_| body.is_empty())
        .and_then(to_json)
        .filter(Value::is_object)
        .ok_or_else(|| {
            Exception::new(
                Kind::Serialization,
                "The body is not one CBOR map with unique text keys and finite numbers.",
            )
        })
}

fn to_json(value: Cbor) -> Option<Value> {
    Some(match value {
        Cbor::Null => Value::Null,
        Cbor::Bool(truth) => truth.into(),
        Cbor::Integer(number) => i64::try_from(number).ok()?.into(),
        Cbor::Float(number) => Number::from_f64(number)?.into(),
        Cbor::Text(text) => text.into(),
        Cbor::Bytes(bytes) => STANDARD.encode(bytes).into(),
        Cbor::Tag(EPOCH_TAG, seconds) => to_json(*seconds)?,
        Cbor::Array(items) => items.into_iter().map(to_json).collect::<Option<_>>()?,
        Cbor::Map(members) => {
            let count = members.len();
            let members = members
                .into_iter()
                .map(|(name, value)| Some((name.into_text().ok()?, to_json(value)?)));
            members
                .collect::<Option<Map<_, _>>>()
                .filter(|unique| unique.len() == count)?
                .into()
        }
        _ => return None,
    })
}

/// The response body for the output of `operation`.
pub fn encode(model: &Model, operation: &str, output: &Value) -> Result<Bytes, Exception> {
    Ok(to_bytes(&from_json(
        &model.shapes,
        model.find(operation)?.output,
        output,
    )))
}

pub(super) fn to_bytes(value: &Cbor) -> Bytes {
    let mut bytes = Vec::new();
    ciborium::into_writer(value, &mut bytes).expect("writing to a Vec cannot fail");
    bytes.into()
}

fn from_json(shapes: &Shapes, id: ShapeId, value: &Value) -> Cbor {
    let float = || Cbor::Float(value.as_f64().unwrap_or_default());
    match (shapes.get(id), value) {
        (Shape::Structure(structure), Value::Object(members)) => {
            let known = members.iter().filter_map(|(name, value)| {
                Some((
                    name.as_str().into(),
                    from_json(shapes, *structure.members.get(name)?, value),
                ))
            });
            Cbor::Map(known.collect())
        }
        (Shape::Map { value: shape }, Value::Object(members)) => Cbor::Map(
            members
                .iter()
                .map(|(name, value)| (name.as_str().into(), from_json(shapes, *shape, value)))
                .collect(),
        ),
        (Shape::List { member, .. }, Value::Array(items)) => Cbor::Array(
            items
                .iter()
                .map(|item| from_json(shapes, *member, item))
                .collect(),
        ),
        (Shape::Timestamp, _) => Cbor::Tag(EPOCH_TAG, Box::new(float())),
        (Shape::Double { .. }, _) => float(),
        (Shape::Blob { .. }, Value::String(text)) => {
            Cbor::Bytes(STANDARD.decode(text).unwrap_or_default())
        }
        _ => Cbor::serialized(value).unwrap_or(Cbor::Null),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn a_tagged_time_in_a_map_of_indefinite_length_is_read() {
        assert_eq!(
            decode(b"\xbf\x61t\xc1\xf9\x3e\x00\xff").unwrap(),
            serde_json::json!({"t": 1.5})
        );
    }

    #[test]
    fn malformed_bodies_are_refused() {
        let deep = [&b"\xa1\x61a"[..], &[0x81; 10_000]].concat();
        let huge = b"\xa1\x61a\x9b\x7f\xff\xff\xff\xff\xff\xff\xff";
        for body in [
            &b"\x01"[..],
            b"\xa1\x01\x01",
            b"\xa0\x00",
            b"\xa1\x61a\xf9\x7e\x00",
            b"\xa2\x61a\x01\x61a\x02",
            huge,
            &deep,
        ] {
            assert_eq!(decode(body).unwrap_err().kind(), Kind::Serialization);
        }
    }
}
