//! Invariants that can be checked from outside the cluster, using API calls, node statuses and the containers on each host.
//!
//! Each invariant has its own module, and [`TABLE`] lists those that apply to real runs. The simulation uses invariants from here
//! alongside its own, which inspect the replicated state.

mod answers;
mod assignment;
mod bounds;
mod convergence;
mod duplicate_start;
mod durability;
mod election;
#[cfg(test)]
mod harness;
mod idempotency;
mod linear;
mod order;
mod registers;
mod replicas;
mod resources;
mod revisions;
mod status;
mod table;
mod tokens;
mod view;

use std::fmt;
use std::time::Duration;

use quorate_core::ids::NodeId;
use serde::Serialize;

use crate::history::{Call, Event};

pub use answers::Answers;
pub use assignment::Assignment;
pub use bounds::Bounds;
pub use convergence::{Convergence, is_served};
pub use duplicate_start::DuplicateStart;
pub use durability::Durability;
pub use election::Election;
pub use idempotency::Idempotency;
pub use linear::Linear;
pub use order::Order;
pub use registers::{REGISTER, Registers};
pub use replicas::Replicas;
pub use resources::Resources;
pub use revisions::Revisions;
pub use status::Status;
pub use table::{Row, TABLE};
pub use tokens::Tokens;
pub use view::NodeView;

/// A violation of an invariant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Violation {
    /// The invariant's name, as in [`TABLE`].
    #[serde(rename = "promise")]
    pub invariant: &'static str,
    /// When the violation was observed, measured from the start of the run.
    pub at: Duration,
    /// The node involved, if the violation concerns a single node.
    pub node: Option<NodeId>,
    /// A description of the violation.
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} broken at {:.3} s",
            self.invariant,
            self.at.as_secs_f64()
        )?;
        if let Some(node) = self.node {
            write!(f, " on n{node}")?;
        }
        write!(f, ": {}", self.what)
    }
}

/// A property that must hold throughout a run, checked one observation at a time.
pub trait Invariant: Send {
    /// Processes the next observation and reports any violation to `context`.
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>);

    /// Whether the invariant checks the containers on the agents' hosts. Not every run can observe them.
    fn looks_at_hosts(&self) -> bool {
        false
    }

    /// The number of checks that were skipped because they would have been too expensive.
    fn passed_over(&self) -> u64 {
        0
    }
}

/// An observation. Invariants receive observations in time order.
#[derive(Clone, Copy, Debug)]
pub enum Seen<'a> {
    /// Any event other than a response. Responses arrive as [`Seen::Answer`].
    Event(&'a Event),
    /// A call received its response.
    Answer(&'a Call),
    /// A node reported its Raft status.
    Status(&'a NodeView),
    /// The run is over, and the cluster should have converged.
    Ended,
}

/// Accompanies each observation: gives an invariant the current time and collects its results.
pub struct Context<'a> {
    /// The time of the observation, in microseconds since the run began.
    pub at_us: u64,
    /// The highest log index that any node is known to have applied.
    pub reached: u64,
    /// The name of the invariant being checked.
    pub invariant: &'static str,
    /// The violations found so far.
    pub broken: &'a mut Vec<Violation>,
    /// The number of checks made. An invariant that made no checks has proved nothing.
    pub looked: &'a mut u64,
}

impl Context<'_> {
    /// Counts one check, whether it passes or fails.
    pub fn count_check(&mut self) {
        *self.looked += 1;
    }

    /// Reports a violation, optionally attributed to a node.
    pub fn broken(&mut self, node: impl Into<Option<NodeId>>, what: impl Into<String>) {
        self.broken.push(Violation {
            invariant: self.invariant,
            at: Duration::from_micros(self.at_us),
            node: node.into(),
            what: what.into(),
        });
    }
}
