//! Helpers for paginated List operations and batched Describe operations.

use serde_json::{Value, json};

use crate::client::Client;
use crate::error::ClientError;

/// The maximum number of ids in one Describe call.
pub const DESCRIBED_AT_ONCE: usize = 100;

/// The maximum number of services in one DescribeServices call.
const SERVICES_AT_ONCE: usize = 10;

/// The page limit, which protects the caller from a cluster that never stops paginating. It allows a million entries.
const PAGES_MAX: usize = 10_000;

impl Client {
    /// Every entry of `member` over all pages of a List operation.
    ///
    /// # Errors
    /// See [`ClientError`].
    ///
    /// # Panics
    /// If `body` is not an object, or `operation` is not alphanumeric.
    pub async fn paginate(
        &self,
        operation: &str,
        mut body: Value,
        member: &str,
    ) -> Result<Vec<Value>, ClientError> {
        let mut entries = Vec::new();
        for _ in 0..PAGES_MAX {
            let mut page = self.call(operation, body.clone()).await?;
            if let Some(Value::Array(more)) = page.get_mut(member).map(Value::take) {
                entries.extend(more);
            }
            match page.get("nextToken") {
                Some(Value::String(token)) if !token.is_empty() => body["nextToken"] = json!(token),
                _ => break,
            }
        }
        Ok(entries)
    }

    /// Describes any number of resources, in batches of the size that ECS allows.
    ///
    /// Example: `describe("DescribeTasks", json!({"cluster": c}), "tasks", ids)`.
    ///
    /// `member` is the field that holds the ids in the request and the descriptions in the response. The result combines `member`
    /// and `failures` from all batches.
    ///
    /// # Errors
    /// See [`ClientError`].
    ///
    /// # Panics
    /// If `body` is not an object, or `operation` is not alphanumeric.
    pub async fn describe(
        &self,
        operation: &str,
        mut body: Value,
        member: &str,
        ids: &[String],
    ) -> Result<Value, ClientError> {
        let mut whole = json!({ member: [], "failures": [] });
        let at_once = match operation {
            "DescribeServices" => SERVICES_AT_ONCE,
            _ => DESCRIBED_AT_ONCE,
        };
        for some in ids.chunks(at_once) {
            body[member] = json!(some);
            let mut part = self.call(operation, body.clone()).await?;
            for key in [member, "failures"] {
                if let (Some(Value::Array(more)), Some(all)) = (
                    part.get_mut(key).map(Value::take),
                    whole[key].as_array_mut(),
                ) {
                    all.extend(more);
                }
            }
        }
        Ok(whole)
    }
}
