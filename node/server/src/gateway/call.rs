//! The interface between a listener and the gateway: a [`Call`] is the request, and an [`Answer`] is the response.
//! These types are independent of HTTP, signatures and Raft.

use bytes::Bytes;

pub use quorate_aws::sigv4::{CallContext, KnownKey, Principal};
use tokio::time::Instant;

use crate::executor::Response;
use quorate_aws::exception::Exception;
use quorate_core::history::At;
pub use quorate_services::Service;

/// One authenticated call of one operation, as the listener understood it.
#[derive(Debug, Clone)]
pub struct Call {
    /// The AWS service whose operation is called.
    pub service: Service,
    /// The operation's name, such as `RunTask`. The service's model contains it.
    pub operation: String,
    /// The input as a JSON object. The listener has checked it: at most 1 MiB, at most 64 levels deep, no key twice in
    /// one object, and of the shape that the service model gives for the operation's input.
    pub body: Bytes,
    /// The id in the answer's `x-amzn-RequestId` and in every log line about this call.
    pub request_id: String,
    /// The principal that signed the call.
    pub principal: Principal,
    /// For reads, the point in time to read at. `None` reads the current state.
    pub at: Option<At>,
    /// When the caller gets a timeout. Everything that is awaited for this call ends by then.
    pub deadline: Instant,
}

/// The reply to a [`Call`], already rendered as JSON in the service's own shape. A listener translates it for a caller that uses another format.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    /// The HTTP status: 200, or the exception's.
    pub status: u16,
    /// A JSON object: the operation's output, or the exception.
    pub body: Bytes,
    /// The log index of the state that a successful response shows.
    pub index: Option<u64>,
}

impl Answer {
    /// A success with `body` as the operation's output.
    pub fn ok(body: impl Into<Bytes>) -> Self {
        Self {
            status: 200,
            body: body.into(),
            index: None,
        }
    }
}

impl From<Response> for Answer {
    fn from(shown: Response) -> Self {
        Self {
            index: shown.index,
            ..Self::ok(shown.body)
        }
    }
}

impl From<Exception> for Answer {
    fn from(exception: Exception) -> Self {
        Self {
            status: exception.status(),
            body: exception.render(),
            index: None,
        }
    }
}
