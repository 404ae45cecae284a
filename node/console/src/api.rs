//! The types with which pages call the API: a call, and its error.

use std::sync::Arc;

use futures::future::BoxFuture;
use serde_json::Value;

/// Executes a call as the signed-in user.
pub type Api = Arc<dyn Fn(ApiCall) -> BoxFuture<'static, Result<Value>> + Send + Sync>;

pub(crate) type Result<T> = std::result::Result<T, ApiError>;

/// A call of one API operation.
#[derive(Clone)]
pub struct ApiCall {
    /// The service, as the prefix of its IAM actions, such as `ecs`.
    pub service: &'static str,
    /// The operation's name.
    pub operation: &'static str,
    /// The input, with the member names of the service's model.
    pub input: Value,
    /// The point in time to read at, as in the header `X-Quorate-At`.
    pub at: Option<String>,
}

/// Why a call or a page failed.
#[derive(Clone, Debug)]
pub struct ApiError {
    /// The HTTP status of a page that shows only this error.
    pub(crate) status: u16,
    /// The message to show to the user.
    pub message: String,
}

impl ApiError {
    /// Builds the error from an operation's HTTP status, exception name and message.
    #[must_use]
    pub fn new(status: u16, name: &str, message: &str) -> Self {
        let status = match status {
            500.. => 503,
            _ if name.contains("AccessDenied") => 403,
            _ if name.contains("NotFound") => 404,
            _ if name.contains("Throttling") => 429,
            _ => 400,
        };
        Self {
            status,
            message: message.to_owned(),
        }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self {
            status: 400,
            message: message.into(),
        }
    }

    pub(crate) fn not_found(message: impl Into<String>) -> Self {
        Self {
            status: 404,
            message: message.into(),
        }
    }

    pub(crate) const fn is_unavailable(&self) -> bool {
        self.status == 503
    }
}

impl From<serde_json::Error> for ApiError {
    fn from(error: serde_json::Error) -> Self {
        Self {
            status: 502,
            message: format!("A response cannot be read: {error}"),
        }
    }
}
