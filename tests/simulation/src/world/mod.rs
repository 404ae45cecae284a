//! The simulated environment of nodes and agents: the network, disks, clocks and container runtimes. The seed determines their behaviour.

pub mod clocks;
pub mod files;
pub mod machine;
pub mod network;

use std::fmt;

use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

/// A location on the simulated network, where a process runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Place {
    /// A node of the control plane, by its id.
    Node(u64),
    /// A machine with an agent, counted from 0.
    Host(u32),
    /// A client, counted from 0.
    Client(u32),
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(id) => write!(f, "n{id}"),
            Self::Host(number) => write!(f, "h{number}"),
            Self::Client(number) => write!(f, "c{number}"),
        }
    }
}

/// A shared handle to one execution of a process, from its start to its exit or crash.
///
/// Tasks of an ended incarnation may still run, but they have no effect: their messages are dropped and their disk operations fail.
#[derive(Clone, Debug)]
pub struct Incarnation {
    /// Where the process runs.
    pub place: Place,
    /// Counts the process's starts at this place, from 1.
    pub number: u32,
    ended: CancellationToken,
}

impl Incarnation {
    /// Starts an incarnation.
    #[must_use]
    pub fn begin(place: Place, number: u32) -> Self {
        Self {
            place,
            number,
            ended: CancellationToken::new(),
        }
    }

    /// Ends the incarnation immediately.
    pub fn end(&self) {
        self.ended.cancel();
    }

    /// Whether the incarnation has ended.
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.ended.is_cancelled()
    }

    /// Waits until the incarnation ends.
    pub async fn over(&self) {
        self.ended.cancelled().await;
    }
}

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.place, self.number)
    }
}
