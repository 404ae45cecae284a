//! The errors of a call, classified by whether the call may have taken effect.

use std::error::Error as StdError;
use std::time::Duration;

use serde_json::{Map, Value};

/// Why a call gave no result.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The cluster answered with an exception of the API: the call had no effect, unless `status` is 5xx.
    #[error("{code}: {message}")]
    Exception {
        /// The exception's name, without a namespace: `ClusterNotFoundException`.
        code: String,
        /// What the cluster says went wrong.
        message: String,
        /// The HTTP status.
        status: u16,
        /// The request id, which also appears in the cluster's logs.
        request_id: String,
        /// Every member of the exception other than its type and message, such as `resourceIds`.
        fields: Map<String, Value>,
    },
    /// No endpoint accepted a connection or, for a read, responded. Nothing was changed.
    #[error("no endpoint could be reached (tried {tried})")]
    Unreachable {
        /// The endpoints that were tried, in order.
        tried: String,
        /// The last failure. Other errors take precedence over an endpoint that is simply down.
        source: Box<dyn StdError + Send + Sync>,
    },
    /// The call timed out. It may or may not have taken effect.
    #[error(
        "no answer from {endpoint} within {limit:?}; whether the call was carried out is unknown"
    )]
    Timeout {
        /// The endpoint that was asked last.
        endpoint: String,
        /// The call's timeout.
        limit: Duration,
    },
    /// The connection broke after the request had gone out; whether it was carried out is unknown.
    #[error(
        "the connection to {endpoint} broke before the answer; whether the call was carried out is unknown"
    )]
    Interrupted {
        /// The endpoint that was asked.
        endpoint: String,
        /// The connection error.
        source: Box<dyn StdError + Send + Sync>,
    },
    /// The response does not follow the API's protocol.
    #[error("{endpoint} did not return a valid API response (HTTP {status}): {detail}")]
    Malformed {
        /// The endpoint that answered.
        endpoint: String,
        /// The HTTP status.
        status: u16,
        /// An excerpt of the response, or the parse error.
        detail: String,
    },
}

impl ClientError {
    /// The exception's name, if this error is an API exception.
    #[must_use]
    pub fn code(&self) -> Option<&str> {
        match self {
            Self::Exception { code, .. } => Some(code),
            _ => None,
        }
    }

    /// Whether the call may have been carried out although it gave no result.
    #[must_use]
    pub fn outcome_is_unknown(&self) -> bool {
        match self {
            Self::Exception { status, .. } | Self::Malformed { status, .. } => *status >= 500,
            Self::Unreachable { .. } => false,
            Self::Timeout { .. } | Self::Interrupted { .. } => true,
        }
    }

    /// Whether the error is transient, so that the same call may succeed later.
    #[must_use]
    pub fn is_passing(&self) -> bool {
        matches!(self, Self::Unreachable { .. }) || self.outcome_is_unknown()
    }
}
