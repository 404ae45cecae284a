//! What the rows of EventBridge and its Scheduler hold: schedules, rules, their targets, API destinations and connections.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

named_enum!(Enablement { Enabled = "ENABLED", Disabled = "DISABLED" });

pascal_case! {
    pub struct Schedule {
        pub name: String,
        pub group_name: String,
        pub arn: String,
        pub description: Option<String>,
        pub state: Enablement,
        pub schedule_expression: String,
        pub schedule_expression_timezone: String,
        pub start_date: Option<f64>,
        pub end_date: Option<f64>,
        pub flexible_time_window: FlexibleTimeWindow,
        /// Only stored and returned.
        pub kms_key_arn: Option<String>,
        pub action_after_completion: String,
        pub target: Target,
        pub creation_date: f64,
        pub last_modification_date: f64,
    }

    #[derive(Default)]
    pub struct FlexibleTimeWindow {
        pub mode: String,
        pub maximum_window_in_minutes: Option<u64>,
    }

    pub struct Rule {
        pub name: String,
        pub arn: String,
        pub event_bus_name: String,
        pub description: Option<String>,
        pub state: Enablement,
        pub schedule_expression: Option<String>,
        pub event_pattern: Option<String>,
        pub role_arn: Option<String>,
    }

    /// The target of a schedule or a rule. Clients compare it with what they sent, so an empty member stays distinct from an absent one.
    #[derive(Default)]
    pub struct Target {
        /// Set only for a rule's target.
        pub id: Option<String>,
        pub arn: String,
        pub role_arn: Option<String>,
        pub input: Option<String>,
        pub input_path: Option<String>,
        pub input_transformer: Option<InputTransformer>,
        pub retry_policy: Option<RetryPolicy>,
        pub ecs_parameters: Option<EcsParameters>,
        pub http_parameters: Option<HttpParameters>,
        /// Members that are not supported. They are stored only if they are empty.
        #[serde(flatten)]
        pub others: Map<String, Value>,
    }

    pub struct InputTransformer {
        pub input_template: String,
        pub input_paths_map: Option<BTreeMap<String, String>>,
    }

    pub struct RetryPolicy {
        pub maximum_event_age_in_seconds: Option<u64>,
        pub maximum_retry_attempts: Option<u64>,
    }

    pub struct EcsParameters {
        pub task_definition_arn: String,
        pub task_count: Option<i64>,
        pub launch_type: Option<String>,
        /// In a rule, each tag has `Key` and `Value`. In a schedule, a tag is any map: Terraform sends `key` and `value`, and
        /// other clients send the tag as the map's entry.
        pub tags: Option<Vec<BTreeMap<String, String>>>,
        /// Passed on to RunTask, which validates them.
        #[serde(flatten)]
        pub others: Map<String, Value>,
    }

    #[derive(Default)]
    pub struct HttpParameters {
        pub path_parameter_values: Option<Vec<String>>,
        pub header_parameters: Option<BTreeMap<String, String>>,
        pub query_string_parameters: Option<BTreeMap<String, String>>,
    }

    pub struct ApiDestination {
        pub name: String,
        pub api_destination_arn: String,
        pub description: Option<String>,
        pub connection_arn: String,
        pub invocation_endpoint: String,
        pub http_method: String,
        pub invocation_rate_limit_per_second: u64,
        pub creation_time: f64,
        pub last_modified_time: f64,
    }

    pub struct Connection {
        pub name: String,
        pub connection_arn: String,
        pub description: Option<String>,
        /// Only stored and returned.
        pub kms_key_identifier: Option<String>,
        pub connection_state: String,
        pub authorization_type: String,
        /// The authorization parameters, with the secrets removed.
        pub auth_parameters: AuthParameters,
        pub creation_time: f64,
        pub last_modified_time: f64,
    }
}

/// As `pascal_case!`, for types that hold secrets: `Debug` shows none of their members.
macro_rules! with_secrets {
    ($(pub struct $name:ident $fields:tt)*) => {
        $(
            #[derive(Clone, Default, PartialEq, serde::Serialize, serde::Deserialize)]
            #[serde(rename_all = "PascalCase")]
            pub struct $name $fields

            impl std::fmt::Debug for $name {
                fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                    f.write_str(stringify!($name))
                }
            }
        )*
    };
}

with_secrets! {
    pub struct AuthParameters {
        pub basic_auth_parameters: Option<BasicAuth>,
        pub api_key_auth_parameters: Option<ApiKeyAuth>,
        pub invocation_http_parameters: Option<InvocationParameters>,
        /// Members that are not supported.
        #[serde(flatten)]
        pub others: Map<String, Value>,
    }

    pub struct BasicAuth {
        pub username: Option<String>,
        pub password: Option<String>,
    }

    pub struct ApiKeyAuth {
        pub api_key_name: Option<String>,
        pub api_key_value: Option<String>,
    }

    pub struct InvocationParameters {
        pub header_parameters: Option<Vec<HeaderParameter>>,
        /// Members that are not supported. They are stored only if they are empty.
        #[serde(flatten)]
        pub others: Map<String, Value>,
    }

    pub struct HeaderParameter {
        pub key: Option<String>,
        pub value: Option<String>,
        pub is_value_secret: Option<bool>,
    }
}

impl EcsParameters {
    /// The keys and values of its tags.
    pub fn tag_pairs(&self) -> Vec<(&str, &str)> {
        let mut pairs = Vec::new();
        for map in self.tags.iter().flatten() {
            match map.get("Key").or(map.get("key")) {
                Some(key) => pairs.push((
                    key.as_str(),
                    map.get("Value")
                        .or(map.get("value"))
                        .map_or("", String::as_str),
                )),
                None => pairs.extend(
                    map.iter()
                        .map(|(key, value)| (key.as_str(), value.as_str())),
                ),
            }
        }
        pairs
    }
}
