//! Real clusters of real processes, and what can be done to them: started, killed, paused, cut off, deprived of disk and power, from outside.
//!
//! Everything here is a black box test tool: it knows the product's command line and its public API, nothing within.
//! [`workload`] calls it while things go wrong, [`witness`] writes down what else is to be seen, and [`report`] judges the history of that and shows it.
//! Callers are the `quorate-chaos` command line and the integration tests, which drive one and the same [`cluster`].
//!
//! An [`experiment`] is read, a [`plan`] is drawn from it, a [`run`] carries it out by means of injectors ([`inject`]).

pub mod application;
pub mod cluster;
pub mod experiment;
pub mod inject;
pub mod library;
pub mod plan;
pub mod report;
pub mod run;
pub mod witness;
pub mod workload;
