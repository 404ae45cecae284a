//! Builds the messages to agents, and defines the timeouts of both sides.

use std::time::Duration;

use quorate_core::State;
use quorate_proto::agent::refused::Code;
use quorate_proto::agent::to_agent::Body;
use quorate_proto::agent::{
    Ack, Challenge, Delta, FullSet, Heartbeat, Nodes, Refused, Response, TableUpdate, ToAgent,
    Welcome,
};

/// How long either side waits for the other: a working connection does not lose five heartbeats in a row.
pub(super) const SILENCE: Duration = Duration::from_secs(5);

/// The time that an agent gets beyond [`SILENCE`] on a slow line. TCP needs about four round trips to resend a packet that was lost twice.
pub(super) fn line_allowance(round_trip_ms: u64) -> Duration {
    const ALLOWANCE_MAX: Duration = Duration::from_secs(25);
    Duration::from_millis(round_trip_ms.saturating_mul(4)).min(ALLOWANCE_MAX)
}

impl From<Body> for Message {
    fn from(body: Body) -> Self {
        Self(ToAgent { body: Some(body) })
    }
}

/// One message to an agent.
pub(super) struct Message(pub(super) ToAgent);

macro_rules! messages {
    ($($message:ident),*) => {
        $(impl From<$message> for Message {
            fn from(message: $message) -> Self {
                Body::$message(message).into()
            }
        })*
    };
}

messages!(
    Welcome, Refused, FullSet, Delta, Ack, Nodes, Heartbeat, Response, Challenge
);

impl From<TableUpdate> for Message {
    fn from(update: TableUpdate) -> Self {
        Body::Network(update).into()
    }
}

/// Builds a refusal, which is always the last message of a stream.
pub(super) fn refused(code: Code, message: impl Into<String>) -> Refused {
    Refused {
        code: code.into(),
        message: message.into(),
        shares_machine: false,
    }
}

/// Where agents reach the nodes.
pub(super) fn nodes(state: &State) -> Nodes {
    Nodes {
        addresses: state.addresses_for_agents(),
    }
}

/// Converts a duration to the protocol's milliseconds.
pub(super) fn as_ms(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}
