//! The requests and responses of the operations that Quorate itself calls: from the CLI, the console and other handlers.
//!
//! The types for AWS's operations are generated from the services' models, with the members that `members.toml` lists. The types
//! for Quorate's own operations are in [`admin`] and [`project`], and their handlers use them too. A request's type has the name of
//! its operation. A member that a response lacks gets its default value.
//!
//! Start with [`Request`].

#![expect(missing_docs, reason = "the API's reference documents the members")]

/// Makes a type the request of the operation that has its name.
macro_rules! request {
    ($name:ident, $service:literal, $response:ty) => {
        impl crate::Request for $name {
            const SERVICE: &'static str = $service;
            const OPERATION: &'static str = stringify!($name);
            type Response = $response;
        }
    };
}

/// Makes a request paged, by the names of its token, of the response's token, and of the response's list.
macro_rules! paged {
    ($name:ident, $token:ident, $next:ident, $items:ident, $item:ty) => {
        impl crate::Paged for $name {
            type Item = $item;

            fn advance(&mut self, page: Self::Response, items: &mut Vec<$item>) -> bool {
                items.extend(page.$items);
                let next = page.$next.filter(|token| !token.is_empty());
                next.map(|token| self.$token = token.into()).is_some()
            }
        }
    };
}

/// Declares operations of Quorate's own that take no input, or whose input other operations take too.
macro_rules! operations {
    ($($(#[$attribute:meta])* $name:ident $(($input:ty))? => $response:ty;)*) => {$(
        $(#[$attribute])*
        #[derive(Clone, Default, serde::Serialize)]
        pub struct $name $((pub $input))?;
        request!($name, "quorate", $response);
        $(impl AsRef<$input> for $name {
            fn as_ref(&self) -> &$input {
                &self.0
            }
        })?
    )*};
}

pub mod admin;
mod aws;
pub mod project;

use std::ops::Deref;

pub use quorate_resources::Empty;
use quorate_resources::task_definition::TaskDefinition;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

pub use self::aws::*;

/// The input of one operation.
pub trait Request: Serialize {
    /// The service, as the prefix of its IAM actions, such as `ecs`.
    const SERVICE: &'static str;
    const OPERATION: &'static str;
    type Response: DeserializeOwned + Default;

    /// The request without its type, for a transport or for a check of permissions.
    fn to_call(&self) -> Call {
        Call::new(Self::SERVICE, Self::OPERATION, serde_json::to_value(self))
    }
}

/// The request of a list that comes in pages.
pub trait Paged: Request {
    type Item;

    /// Adds a page's items to `items`. If a page follows, makes this its request and returns true.
    fn advance(&mut self, page: Self::Response, items: &mut Vec<Self::Item>) -> bool;
}

/// A call of any operation. [`Request::to_call`] makes it.
#[derive(Clone)]
pub struct Call {
    pub service: &'static str,
    pub operation: &'static str,
    /// An object without `null` members.
    pub input: Value,
}

impl Call {
    /// A call of `R`'s operation with a document that a user wrote. The node checks its members.
    pub fn of_document<R: Request>(document: serde_json::Map<String, Value>) -> Self {
        Self {
            service: R::SERVICE,
            operation: R::OPERATION,
            input: Value::Object(document),
        }
    }

    fn new(
        service: &'static str,
        operation: &'static str,
        input: serde_json::Result<Value>,
    ) -> Self {
        let mut input = input.expect("requests have only string keys");
        quorate_resources::drop_nulls(&mut input);
        if input.is_null() {
            input = Value::Object(serde_json::Map::new());
        }
        Self {
            service,
            operation,
            input,
        }
    }
}

impl<R: Request> From<&R> for Call {
    fn from(request: &R) -> Self {
        request.to_call()
    }
}

/// A task definition in a response.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DescribedDefinition {
    pub task_definition_arn: String,
    pub revision: u64,
    pub status: String,
    pub registered_at: Option<f64>,
    pub registered_by: String,
    // These are listed so that they do not count as unknown members of `definition`.
    pub deregistered_at: Option<f64>,
    pub delete_requested_at: Option<f64>,
    pub requires_attributes: Vec<ecs::Attribute>,
    #[serde(flatten)]
    pub definition: TaskDefinition,
}

impl Deref for DescribedDefinition {
    type Target = TaskDefinition;

    fn deref(&self) -> &TaskDefinition {
        &self.definition
    }
}

impl Request for TaskDefinition {
    const SERVICE: &'static str = "ecs";
    const OPERATION: &'static str = "RegisterTaskDefinition";
    type Response = ecs::RegisterTaskDefinitionResponse;
}

impl ecs::DescribeTaskDefinitionResponse {
    /// The request that registers the same definition again, with the tags if they were asked for.
    pub fn into_registrable(self) -> TaskDefinition {
        TaskDefinition {
            compatibilities: Vec::new(),
            tags: self.tags,
            ..self.task_definition.definition
        }
    }
}

impl admin::DescribeAccess {
    /// Asks whether the caller may make a call, without making it.
    pub fn of(call: Call) -> Self {
        let Value::Object(input) = call.input else {
            unreachable!("a call's input is an object")
        };
        Self {
            service: call.service.to_owned(),
            operation: call.operation.to_owned(),
            input,
        }
    }
}

impl ecs::DescribeServices {
    pub fn one(cluster: &str, service: &str) -> Self {
        Self {
            cluster: cluster.to_owned(),
            services: vec![service.to_owned()],
            ..Self::default()
        }
    }
}

impl ecs::NetworkConfiguration {
    pub fn new(subnets: Vec<String>, security_groups: Vec<String>) -> Self {
        Self {
            awsvpc_configuration: Some(ecs::AwsVpcConfiguration {
                subnets,
                security_groups,
                assign_public_ip: String::new(),
            }),
        }
    }

    pub fn security_groups(&self) -> &[String] {
        self.awsvpc_configuration
            .as_ref()
            .map_or(&[], |awsvpc| &awsvpc.security_groups)
    }
}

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

impl scheduler::GetScheduleOutput {
    /// The request that changes only the schedule's state. UpdateSchedule resets every member that it does not get.
    pub fn with_state(self, is_enabled: bool) -> scheduler::UpdateSchedule {
        scheduler::UpdateSchedule {
            state: if is_enabled { "ENABLED" } else { "DISABLED" }.to_owned(),
            action_after_completion: self.action_after_completion,
            description: self.description,
            end_date: self.end_date,
            flexible_time_window: self.flexible_time_window,
            group_name: self.group_name,
            kms_key_arn: self.kms_key_arn,
            name: self.name,
            schedule_expression: self.schedule_expression,
            schedule_expression_timezone: self.schedule_expression_timezone,
            start_date: self.start_date,
            target: self.target,
        }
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
