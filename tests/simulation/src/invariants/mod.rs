//! The invariants that must hold during a run and at its end. [`TABLE`] lists them, and [`Checker`] feeds them.
//!
//! An invariant receives observations: calls and responses, the states that nodes publish, changes of the replicated state, Raft
//! statuses, and container events. It has no access to the network, the disks or the faults. Invariants that need no replicated
//! state are in `quorate-judge`, which also applies them to real clusters.

mod assignment;
mod bounds;
mod checker;
mod claims;
mod controllers;
mod convergence;
mod decided;
mod drain;
mod durability;
mod endpoints;
mod idempotency;
mod judge_adapter;
mod lease;
mod members;
mod occurrences;
mod outages;
mod placement;
mod projects;
mod reads;
mod reconnection;
mod registrations;
mod replicas;
mod reports;
mod resources;
mod restore;
mod rules;
mod service_lifecycle;
mod stateful;
mod status;
mod steady_state;
mod table;
#[cfg(test)]
mod tests;
mod timeline;
mod truth;
mod view;
mod writers;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::State;
use quorate_core::ids::NodeId;

use quorate_judge::history::{Call, Event};

pub use checker::Checker;
pub use idempotency::ATTEMPT;
pub use quorate_judge::invariants::{NodeView, Violation};
pub use table::{Row, Settings, TABLE};
pub use timeline::{Timeline, Touched};

use truth::GroundTruth;

/// A property that is checked incrementally during a run.
trait Invariant: Send {
    /// Processes one observation, and reports any violation to the context.
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>);
}

/// The information that accompanies an observation, and the sink for violations.
struct Context<'a> {
    /// The time of the observation, in simulated microseconds.
    at_us: u64,
    /// All states published so far. A state is added after it has been observed as `Published`.
    timeline: &'a Timeline,
    /// The actual state of agents and containers.
    truth: &'a GroundTruth,
    /// The latest Raft status of each running node.
    views: &'a BTreeMap<NodeId, NodeView>,
    invariant: &'static str,
    broken: &'a mut Vec<Violation>,
}

impl Context<'_> {
    fn broken(&mut self, node: impl Into<Option<NodeId>>, what: impl Into<String>) {
        self.broken.push(Violation {
            invariant: self.invariant,
            at: Duration::from_micros(self.at_us),
            node: node.into(),
            what: what.into(),
        });
    }
}

/// One input to an invariant.
enum Seen<'a> {
    /// An event from the history, other than a response.
    Event(&'a Event),
    /// A call was answered.
    Answer(&'a Answered),
    /// A node published a state.
    Published(&'a Published),
    /// The replicated state advanced: a node published a higher index than any node had before.
    Step(&'a Step),
    /// A node's Raft status changed.
    Status(&'a NodeView),
    /// The run is over, and the cluster should have converged.
    Ended,
}

/// A completed call, and the range of states that it may have read.
struct Answered {
    call: Call,
    /// The highest index on any node when the call was sent. That index was committed, so a linearizable response cannot be older.
    floor: u64,
    /// The highest index on any node when the response arrived.
    ceiling: u64,
    /// The indexes of the called node's states during the call, oldest first, including its state when the call was sent.
    shown: Vec<u64>,
}

/// A state that a node has applied and made visible to readers.
struct Published {
    node: NodeId,
    state: Arc<State>,
    /// The previous state of the same incarnation of the node, or `None` after a start.
    before: Option<Arc<State>>,
}

/// A change of the replicated state. One step may span several log entries.
struct Step {
    before: Arc<State>,
    after: Arc<State>,
    touched: Touched,
}
