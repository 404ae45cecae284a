//! The handlers of ECS, and those for patching and scaling its machines.
//!
//! A *document* is the JSON of a request, stored so that responses can return it unchanged. A *revision* of a service is the
//! configuration that one deployment runs.
//!
//! Start with `ecs/clusters.rs`. The table of ECS's operations is `ecs_operations` in `quorate-services`.
#![expect(
    missing_docs,
    reason = "items are public for the other crates of the services"
)]

pub mod auto_scaling;
pub mod ecs;
pub mod fleet;
