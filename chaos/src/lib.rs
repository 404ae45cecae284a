//! Starts local clusters of real Quorate processes, injects faults, and checks that the clusters behave correctly.
//!
//! This is a black-box test tool that drives Quorate through its command line and public API. The `quorate-chaos` binary and the
//! integration tests both use it.
//!
//! A run has these stages:
//!
//! 1. [`experiment`] parses a file that describes faults and health probes.
//! 2. [`plan`] uses a seed to turn the experiment into an exact schedule.
//! 3. [`run`] executes the plan on a [`cluster`], using [`inject`] for the faults. Meanwhile [`workload`] sends API requests and
//!    [`observer`] watches nodes and containers. All events are recorded in the run's *history*.
//! 4. [`report`] checks the history against the invariants of `quorate_judge` and writes the results.
//!
//! A *member* is a node (`n1`, `n2`, ...) or an agent (`a1`, `a2`, ...). A *machine* is a set of Linux namespaces that isolates
//! one member. Start reading at [`run::carry_out`].

pub mod application;
pub mod cluster;
pub mod experiment;
pub mod inject;
pub mod library;
pub mod observer;
pub mod plan;
pub mod report;
pub mod run;
pub mod workload;
