//! Checks the recorded history of a test run against Quorate's invariants. Both `quorate-chaos` and the simulation use this crate.
//!
//! - A *history* is the list of a run's events: API calls, faults, and changes of nodes and containers. See [`history`].
//! - An *invariant* is a property that every history must have. Each has a number, such as I3. See [`invariants`].
//! - An *incarnation* is one process of a node or agent, from its start to its exit.
//!
//! The invariants here use only what can be observed from outside the cluster. Invariants that need the replicated state are in
//! the simulation. This crate starts no processes and makes no network calls.
//!
//! Start reading at [`Checker`], which feeds a history to the invariants and returns a [`Verdict`].

mod checker;
pub mod history;
pub mod invariants;
mod verdict;

pub use checker::Checker;
pub use verdict::{About, Counts, InvariantResult, Verdict};
