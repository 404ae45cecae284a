//! Deterministic simulation testing of the control plane. Run it with `tests/sim`.
//!
//! Real node and agent code runs on one thread in virtual time, against a simulated network, disks, clocks and container
//! runtimes. A seed determines every random choice, so the same seed reproduces the same run, byte for byte.
//!
//! # Terms
//!
//! - A *world* is the simulated environment of one run. Its *plan* gives its size, workload and faults.
//! - A *node* is a member of the Raft cluster. A *host* is a machine that runs an agent and containers.
//! - An *incarnation* is one execution of a node's or an agent's process, from its start to its exit or crash.
//! - An *invariant* is a property that must hold. Each has a number, such as I1, that appears in reports.
//! - The *history* records calls and events for the invariants, in the format of `quorate-judge`, which also checks real clusters.
//! - The *trace* is the human-readable log of a run.
//!
//! # Where to start
//!
//! Start with [`mod@run`], which executes a [`plan`]. [`world`] simulates the environment, [`workload`] generates client
//! requests, [`invariants`] checks the results, and [`command`] is the command line.

pub mod api;
pub mod command;
pub mod entropy;
pub mod invariants;
pub mod moment;
pub mod plan;
pub mod run;
pub mod trace;
pub mod workload;
pub mod world;
