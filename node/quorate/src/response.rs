//! Reads the client's JSON as the types of `quorate_responses`.

use quorate_client::{Client, ClientError};
use quorate_responses::WithJson;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Deserializes a JSON response into its Rust type.
pub(crate) trait Typed {
    fn typed<T: DeserializeOwned + Default>(self) -> Result<T, ClientError>;

    /// Keeps the JSON too, for `--output json`.
    fn with_json<T: DeserializeOwned + Default>(self) -> Result<WithJson<T>, ClientError>;
}

impl Typed for Value {
    fn typed<T: DeserializeOwned + Default>(self) -> Result<T, ClientError> {
        quorate_responses::read(self).map_err(malformed)
    }

    fn with_json<T: DeserializeOwned + Default>(self) -> Result<WithJson<T>, ClientError> {
        WithJson::new(self).map_err(malformed)
    }
}

fn malformed(error: serde_json::Error) -> ClientError {
    ClientError::Malformed {
        endpoint: "a node".to_owned(),
        status: 200,
        detail: error.to_string(),
    }
}

/// The ARNs or names in `member` of every page of an ECS list.
pub(crate) async fn list_all(
    client: &Client,
    operation: &str,
    body: Value,
    member: &str,
) -> Result<Vec<String>, ClientError> {
    Value::from(client.paginate(operation, body, member).await?).typed()
}

/// A response for a test, written as JSON.
#[cfg(test)]
pub(crate) fn example<T: DeserializeOwned + Default>(json: Value) -> T {
    json.typed().expect("an example has the types of the API")
}
