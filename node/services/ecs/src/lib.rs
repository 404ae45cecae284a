//! The handlers of ECS, and those for patching and scaling its machines.
//!
//! Start with `ecs/clusters.rs`. The table of ECS's operations is `ecs_operations` in `quorate-services`.
#![expect(
    missing_docs,
    reason = "items are public for the other crates of the services"
)]

pub mod ecs;
pub mod fleet;
