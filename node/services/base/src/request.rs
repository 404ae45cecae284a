//! Helpers for reading generated request types. As in AWS, an empty string counts as absent. Unsupported members are rejected,
//! never ignored.

use quorate_aws::exception::{Exception, Kind};
use quorate_core::{State, StateVersion, version};
use serde::de::{DeserializeOwned, Visitor};
use serde::{Deserialize, Deserializer, Serialize, forward_to_deserialize_any};
use serde_json::{Map, Value, json};
use sha2::{Digest as _, Sha256};

/// Moves the members that several requests have in common into one struct: `members!(request => Type { a, b })`.
#[macro_export]
macro_rules! members {
    ($request:expr => $type:ident { $($member:ident),* $(,)? }) => {
        $type { $($member: $request.$member),* }
    };
}
pub use members;

/// A string member, required by the model or not.
pub trait Given {
    /// `None` if it is absent or empty.
    fn given(&self) -> Option<&str>;

    /// Returns the value, or an error that names the missing member `name`.
    fn required(&self, name: &str) -> Result<&str, Exception> {
        let missing = || {
            error(
                "MissingParameter",
                format!("The request must contain the parameter {name}"),
            )
        };
        self.given().ok_or_else(missing)
    }

    fn or_empty(&self) -> &str {
        self.given().unwrap_or_default()
    }
}

impl Given for String {
    fn given(&self) -> Option<&str> {
        Some(self.as_str()).filter(|text| !text.is_empty())
    }
}

impl Given for Option<String> {
    fn given(&self) -> Option<&str> {
        self.as_ref()?.given()
    }
}

/// The members of a nested object that its type leaves out.
#[derive(Default, Deserialize, Serialize)]
pub struct Others(Map<String, Value>);

impl Others {
    pub fn refuse(&self) -> Result<(), Exception> {
        refuse_others(&self.0)
    }

    /// The name of the first such member.
    pub fn first(&self) -> Option<&String> {
        self.0.keys().next()
    }
}

/// Rejects a member of the input that `Q` has no field for. `false`, an empty string and an empty list count as unset.
pub fn refuse_unread<Q: DeserializeOwned>(
    input: &Map<String, Value>,
    is_handled: impl Fn(&str) -> bool,
) -> Result<(), Exception> {
    refuse_all_but(input, field_names::<Q>(), &is_handled)
}

/// The field names of `Q`, or `None` if `Q` is not a struct with fixed fields.
pub(crate) fn field_names<Q: DeserializeOwned>() -> Option<&'static [&'static str]> {
    let mut fields = None;
    let _ = Q::deserialize(FieldNames(&mut fields));
    fields
}

/// Not generic, because there are hundreds of request types.
pub(crate) fn refuse_all_but(
    input: &Map<String, Value>,
    fields: Option<&[&str]>,
    is_handled: &dyn Fn(&str) -> bool,
) -> Result<(), Exception> {
    let is_set = |value: &Value| {
        *value != false && *value != "" && value.as_array().is_none_or(|items| !items.is_empty())
    };
    let is_read =
        |name: &str| is_handled(name) || fields.is_none_or(|fields| fields.contains(&name));
    match input
        .iter()
        .find(|(name, value)| !is_read(name) && is_set(value))
    {
        Some((name, _)) => Err(Exception::unsupported(name)),
        None => Ok(()),
    }
}

/// Rejects the first member that is not an empty string, list or object.
pub fn refuse_others(others: &Map<String, Value>) -> Result<(), Exception> {
    let is_set = |value: &Value| *value != "" && *value != json!([]) && *value != json!({});
    others
        .iter()
        .find(|(_, value)| is_set(value))
        .map_or(Ok(()), |(name, _)| Err(Exception::unsupported(name)))
}

/// Learns the names of a struct's fields, and deserializes nothing.
struct FieldNames<'a>(&'a mut Option<&'static [&'static str]>);

impl<'de> Deserializer<'de> for FieldNames<'_> {
    type Error = serde::de::value::Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Self::Error> {
        Err(serde::de::Error::custom(""))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Self::Error> {
        *self.0 = Some(fields);
        self.deserialize_any(visitor)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct newtype_struct seq tuple tuple_struct map enum
        identifier ignored_any
    }
}

pub fn error(code: &'static str, message: impl Into<String>) -> Exception {
    Exception::new(Kind::Modeled(code), message.into())
}

pub fn validation(message: impl Into<String>) -> Exception {
    Exception::new(Kind::VALIDATION, message.into())
}

/// Rejects a member that is larger than `max` bytes as JSON.
pub fn check_size(name: &str, value: &impl Serialize, max: usize) -> Result<(), Exception> {
    if quorate_resources::without_nulls(value).to_string().len() > max {
        return Err(validation(format!("{name} can have at most {max} bytes.")));
    }
    Ok(())
}

/// An id of `PREFIX-` and 17 hex digits, derived from `seed`.
pub fn derived_id(prefix: &str, seed: impl std::fmt::Display) -> String {
    format!(
        "{prefix}-{}",
        &hex::encode(Sha256::digest(format!("{prefix} {seed}")))[..17]
    )
}

pub fn check_version(state: &State, needed: StateVersion) -> Result<(), Exception> {
    version::admit(state, needed).map_err(|early| Exception::invalid_parameter(early.to_string()))
}

/// A UUID derived from `seed`.
pub fn derived_uuid(seed: impl std::fmt::Display) -> String {
    let bytes = Sha256::digest(seed.to_string())[..16]
        .try_into()
        .expect("SHA-256 has 32 bytes");
    uuid::Builder::from_random_bytes(bytes)
        .into_uuid()
        .to_string()
}

/// Rejects a document that is stored without being applied, unless it is a JSON object.
pub fn check_json(code: &'static str, name: &str, text: &str) -> Result<(), Exception> {
    serde_json::from_str::<Map<String, Value>>(text)
        .map(drop)
        .map_err(|why| error(code, format!("{name} must be a JSON object: {why}")))
}
