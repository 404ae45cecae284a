//! Limits the memory that a decoded body uses. Three bytes of CBOR can encode a map, which takes hundreds of bytes in memory.
//!
//! A large body is measured before anything is built from it.

use std::fmt;

use serde::de::{
    Deserialize, Deserializer, EnumAccess, MapAccess, SeqAccess, VariantAccess as _, Visitor,
};

use crate::exception::{Exception, Kind};
use crate::model::DEPTH;

/// A decoded body may take this many times its length.
const FACTOR: usize = 30;
/// Any body may use this much memory. The densest valid inputs, such as a task definition full of short variables, exceed [`FACTOR`].
const FLOOR: usize = 4 << 20;
/// A body up to this length cannot reach [`FLOOR`], so it is not measured.
const SMALL: usize = FLOOR / 512;

/// The size of a B-tree node of a map. A node holds up to eleven members, and is at least half full.
const NODE: usize = 640;
const MEMBERS_PER_NODE: usize = 6;
/// A list starts with room for four items, and doubles.
const LIST: usize = 128;
const ITEM: usize = 48;
/// The allocator's overhead for one string.
const TEXT: usize = 16;

/// Rejects a large JSON body that is malformed or would use too much memory.
pub fn check_json(body: &[u8]) -> Result<(), Exception> {
    if body.len() <= SMALL {
        return Ok(());
    }
    let Size(size) = serde_json::from_slice(body).map_err(|error| {
        Exception::new(
            Kind::Serialization,
            format!("The request body is not valid JSON: {error}"),
        )
    })?;
    check(size, body.len())
}

/// Rejects CBOR that would use too much memory. Returns `None` if the CBOR is malformed.
pub(super) fn check_cbor(body: &[u8]) -> Option<Result<(), Exception>> {
    if body.len() <= SMALL {
        return Some(Ok(()));
    }
    let Size(size) = ciborium::de::from_reader_with_recursion_limit(body, DEPTH).ok()?;
    Some(check(size, body.len()))
}

/// Rejects a form that would use too much memory. `names` must be sorted. Each name costs a map entry, and each new path prefix
/// costs a structure or a list.
pub(super) fn check_form<'a>(
    names: impl Iterator<Item = &'a str>,
    length: usize,
) -> Result<(), Exception> {
    let (mut size, mut before) = (2 * length, "");
    for name in names {
        let common = name
            .bytes()
            .zip(before.bytes())
            .take_while(|(one, other)| one == other)
            .count();
        let new_paths = name
            .bytes()
            .skip(common)
            .filter(|byte| *byte == b'.')
            .count();
        size += NODE / MEMBERS_PER_NODE + new_paths.min(1) * NODE;
        before = name;
    }
    check(size, length)
}

fn check(size: usize, length: usize) -> Result<(), Exception> {
    if size <= FLOOR.max(FACTOR * length) {
        return Ok(());
    }
    Err(Exception::new(
        Kind::RequestEntityTooLarge,
        format!(
            "The request has so many small items that it would take more than {FACTOR} times its size. Send fewer at a time."
        ),
    ))
}

/// The bytes that a value takes on the heap.
struct Size(usize);

impl<'de> Deserialize<'de> for Size {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self(0))
    }
}

impl<'de> Visitor<'de> for Size {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_bool<E>(self, _: bool) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_i64<E>(self, _: i64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_u64<E>(self, _: u64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_f64<E>(self, _: f64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_unit<E>(self) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_none<E>(self) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_str<E>(self, text: &str) -> Result<Self, E> {
        Ok(Self(TEXT + text.len()))
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Self, E> {
        Ok(Self(TEXT + 2 * bytes.len()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self, A::Error> {
        let (mut size, mut count) = (0, 0);
        while let Some(Self(item)) = items.next_element()? {
            (size, count) = (size + item, count + 1);
        }
        Ok(Self(size + (count * ITEM).max(count.min(1) * LIST)))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Self, A::Error> {
        let (mut size, mut count) = (0, 0_usize);
        while let Some((Self(name), Self(value))) = members.next_entry()? {
            (size, count) = (size + name + value, count + 1);
        }
        Ok(Self(size + count.div_ceil(MEMBERS_PER_NODE) * NODE))
    }

    /// A value under a CBOR tag.
    fn visit_enum<A: EnumAccess<'de>>(self, tagged: A) -> Result<Self, A::Error> {
        let (Self(_), content) = tagged.variant()?;
        content.tuple_variant(2, self)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use ciborium::cbor;
    use serde_json::json;

    use super::*;
    use crate::codec::cbor;
    use crate::codec::query::Form;

    fn is_too_large<T>(result: Result<T, Exception>) -> bool {
        result
            .err()
            .is_some_and(|error| error.kind() == Kind::RequestEntityTooLarge)
    }

    #[test]
    fn many_tiny_structures_are_refused_in_every_format() {
        let json = format!(r#"{{"a":[{}0]}}"#, r#"{"":0},"#.repeat(100_000));
        assert!(is_too_large(check_json(json.as_bytes())));
        assert!(check_json(&json.as_bytes()[..json.len() - 1]).is_err());
        let cbor = [
            &b"\xa1\x61a\x9f"[..],
            &b"\xa1\x60\x00".repeat(100_000),
            b"\xff",
        ]
        .concat();
        assert!(is_too_large(cbor::decode(&cbor)));
        let form: Vec<_> = (0..50_000).map(|n| format!("Tag.{n}.Key=")).collect();
        assert!(is_too_large(Form::parse(form.join("&").as_bytes())));
    }

    #[test]
    fn full_batches_of_metrics_and_log_events_pass() {
        let event = json!({"timestamp": 1_800_000_000_000_u64, "message": "a"});
        check_json(
            json!({"logEvents": vec![event; 10_000]})
                .to_string()
                .as_bytes(),
        )
        .unwrap();
        let time = ciborium::Value::Tag(1, Box::new(1.5.into()));
        let dimensions = vec![json!({"Name": "Service", "Value": "checkout"}); 10];
        let datum =
            cbor!({"MetricName" => "Latency", "Timestamp" => time, "Dimensions" => dimensions})
                .unwrap();
        let body = cbor::to_bytes(&cbor!({"MetricData" => vec![datum; 1000]}).unwrap());
        assert_eq!(
            cbor::decode(&body).unwrap()["MetricData"][999]["Timestamp"],
            1.5
        );
    }
}
