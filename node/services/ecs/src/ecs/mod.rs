//! Amazon ECS. Its handlers parse their own input types and render straight from the state, which is faster than generated types.

pub mod agent_calls;
pub mod attributes;
pub mod capacity;
mod cluster_settings;
pub mod cluster_update;
pub mod clusters;
pub mod definitions;
pub mod deletion;
pub mod execute;
pub mod express;
pub mod instances;
mod labels;
pub mod launch;
mod launch_volumes;
pub mod model;
mod network;
mod overrides;
mod placement;
pub mod protection;
pub mod refusals;
pub mod render;
pub mod rollouts;
pub mod services;
pub mod settings;
mod strategy;
pub mod tags;
pub mod tasks;
pub mod unsupported;

pub use self::launch::failures_again;
pub use self::protection::protect_task;
pub use self::refusals::{missed, rejection};
pub use self::render::event_line;
