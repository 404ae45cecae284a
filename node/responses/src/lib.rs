//! The API's responses as Rust types, for the CLI and the console.
//!
//! The types for AWS's operations are generated from the services' models, with the members that `members.toml` lists. The types
//! for Quorate's own operations are in [`admin`], and the handlers return them too. A missing member gets its default value, so
//! the responses of older nodes can be read.
//!
//! Start with [`read`].

#![expect(missing_docs, reason = "the API's reference documents the members")]

pub mod admin;
mod aws;
pub mod project;

use std::ops::Deref;

use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

pub use self::aws::*;

/// Deserializes a response. A `null` response or member is treated as absent.
///
/// # Errors
/// Fails if a member has an unexpected type.
pub fn read<T: DeserializeOwned + Default>(mut json: Value) -> serde_json::Result<T> {
    if json.is_null() {
        return Ok(T::default());
    }
    quorate_resources::drop_nulls(&mut json);
    serde_json::from_value(json)
}

impl ecs::Attribute {
    /// The name of the attribute that a task has while its instance does not report.
    pub const LOST: &str = "quorate.lost";

    /// Whether this attribute marks a lost task.
    pub fn is_lost(&self) -> bool {
        self.name == Self::LOST
    }
}

impl ecs::Task {
    /// Its address in the task network.
    pub fn address(&self) -> Option<&str> {
        Some(
            &self
                .containers
                .first()?
                .network_interfaces
                .first()?
                .private_ipv4_address,
        )
    }
}

/// A value with the JSON that it was read from, which may have more members. It is serialized as that JSON.
#[derive(Clone, Default)]
pub struct WithJson<T> {
    pub json: Value,
    pub value: T,
}

impl<T: DeserializeOwned + Default> WithJson<T> {
    /// # Errors
    /// Deserializes `json` like [`read`], and keeps the original.
    pub fn new(json: Value) -> serde_json::Result<Self> {
        Ok(Self {
            value: read(json.clone())?,
            json,
        })
    }
}

impl<T> Deref for WithJson<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> Serialize for WithJson<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.json.serialize(serializer)
    }
}

impl<'de, T: DeserializeOwned + Default> Deserialize<'de> for WithJson<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::new(Value::deserialize(deserializer)?).map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn absent_and_unknown_members_are_tolerated_and_another_type_is_not() {
        let json = json!({"taskArn": "a", "group": null, "newer": 1});
        let task = WithJson::<ecs::Task>::new(json.clone()).unwrap();
        assert_eq!(
            (&*task.task_arn, &*task.group, task.stopped_at),
            ("a", "", None)
        );
        assert_eq!(json!(task), json);
        assert!(read::<ecs::Task>(json!({"taskArn": 1})).is_err());
    }
}
