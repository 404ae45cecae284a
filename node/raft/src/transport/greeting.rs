//! The versions of the peer protocol that a program supports. Every call carries its sender's range and is refused if none is shared, because a
//! connection can be re-established at any time and then reach another program.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use http::HeaderValue;
use parking_lot::Mutex;
use tonic::service::Interceptor;
use tonic::{Request, Status};
use tower::ServiceExt as _;

use super::Wire;
use crate::types::NodeId;

/// The header that carries the sender's id and protocol versions.
const HEADER: &str = "quorate-wire";

/// The oldest and the newest version of the peer protocol that a program supports.
///
/// A new field, or a new call that a node can do without, needs no version. A change that peers have to understand gets one, and is sent only to
/// peers that support it. The previous version stays until no program in use needs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WireVersions {
    /// The oldest supported version.
    pub oldest: u32,
    /// The newest supported version.
    pub newest: u32,
}

impl WireVersions {
    /// This program's versions.
    pub const SPOKEN: Self = Self {
        oldest: 1,
        newest: 1,
    };
}

impl fmt::Display for WireVersions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} to {}", self.oldest, self.newest)
    }
}

/// A node and its protocol versions. As text `node oldest newest`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Greeting {
    pub(crate) node: NodeId,
    pub(crate) speaks: WireVersions,
}

impl fmt::Display for Greeting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let WireVersions { oldest, newest } = self.speaks;
        write!(f, "{} {oldest} {newest}", self.node)
    }
}

impl FromStr for Greeting {
    type Err = Status;

    fn from_str(text: &str) -> Result<Self, Status> {
        let unreadable = || Status::invalid_argument(format!("{HEADER}: {text:?} is invalid"));
        let numbers: Result<Vec<u64>, _> = text.split(' ').map(str::parse).collect();
        let Ok([node, oldest, newest]) = numbers.as_deref() else {
            return Err(unreadable());
        };
        let version = |number: u64| u32::try_from(number).map_err(|_| unreadable());
        Ok(Self {
            node: *node,
            speaks: WireVersions {
                oldest: version(*oldest)?,
                newest: version(*newest)?,
            },
        })
    }
}

impl Greeting {
    /// Why this node and `other` are incompatible, and which of them to upgrade.
    fn refusal(&self, other: &Self) -> Option<String> {
        let older = if other.speaks.newest < self.speaks.oldest {
            other
        } else if self.speaks.newest < other.speaks.oldest {
            self
        } else {
            return None;
        };
        Some(format!(
            "node {} supports versions {} of the peer protocol, and node {} versions {}: start node {} with a newer program",
            other.node, other.speaks, self.node, self.speaks, older.node
        ))
    }

    /// Adds this greeting to every call on `wire`.
    pub(super) fn on(self, wire: Wire) -> Wire {
        let value = HeaderValue::from_str(&self.to_string()).expect("digits and spaces");
        Wire::new(wire.map_request(move |mut request: http::Request<_>| {
            request.headers_mut().insert(HEADER, value.clone());
            request
        }))
    }
}

/// An interceptor that rejects calls from incompatible peers. Each rejected peer is logged once, across all clones.
#[derive(Clone)]
pub struct Handshake {
    me: Greeting,
    refused: Arc<Mutex<BTreeSet<Greeting>>>,
}

impl Handshake {
    /// Creates the interceptor for the node `me`.
    pub(crate) fn of(me: Greeting) -> Self {
        Self {
            me,
            refused: Arc::default(),
        }
    }
}

impl Interceptor for Handshake {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        // A node that sends no greeting predates this check, and supports the first version.
        let header = request.metadata().get(HEADER);
        let text = header.map_or(Ok("0 1 1"), |value| value.to_str());
        let other: Greeting = text.unwrap_or_default().parse()?;
        let Some(why) = self.me.refusal(&other) else {
            return Ok(request);
        };
        if self.refused.lock().insert(other) {
            tracing::error!(%why, "rejected a node with an incompatible peer protocol");
        }
        Err(Status::failed_precondition(why))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn greeting(node: NodeId, oldest: u32, newest: u32) -> Greeting {
        Greeting {
            node,
            speaks: WireVersions { oldest, newest },
        }
    }

    #[test]
    fn nodes_without_a_common_version_name_the_older_one() {
        let (old, middle, new) = (greeting(1, 1, 2), greeting(2, 2, 3), greeting(3, 3, 4));
        for (one, other) in [(old, middle), (middle, new), (new, new)] {
            assert_eq!(one.refusal(&other), None);
            assert_eq!(other.refusal(&one), None);
        }
        for (one, other) in [(old, new), (new, old)] {
            let why = one.refusal(&other).expect("nothing in common");
            assert!(why.ends_with("start node 1 with a newer program"), "{why}");
        }
    }

    #[test]
    fn a_greeting_is_read_as_it_was_written() {
        let greeting = greeting(7, 2, 5);
        assert_eq!(
            greeting.to_string().parse::<Greeting>().ok(),
            Some(greeting)
        );
        for text in ["", "1", "1 2", "1 2 x", "1 2 3 4", "1 2 99999999999"] {
            assert!(text.parse::<Greeting>().is_err(), "{text}");
        }
    }
}
