//! Shared code for the integration tests (in `tests/it`), the benchmarks and the soak test.
//!
//! Start with `harness`, which runs a cluster for one test and polls conditions with a timeout. `ecs` wraps the common ECS calls.
//! A *member* of a test cluster is a node or an agent. A *story* is an end-to-end test scenario.

#[cfg(feature = "measurements")]
pub mod bench;
pub mod ecs;
pub mod engine;
#[cfg(feature = "measurements")]
mod fleet;
pub mod harness;
pub mod hosts;
pub mod raw;
#[cfg(feature = "measurements")]
pub mod soak;
pub mod tls;
pub mod tools;
pub mod volumes;
