//! What clients do: operations of ECS with inputs that a seed decides, at nodes that a seed decides, tried again with the same token
//! when the outcome is unknown.
//!
//! Every wish is marked, so that what came of it can be counted: `startedBy` names the wish behind a task, the tag `attempt` the call behind a
//! revision. Clients tell each other nothing; they find what others made by listing it.

mod application;
mod balancer;
mod client;
mod known;
mod look;
mod mix;
mod schedules;
mod service_mix;
mod service_wish;
pub(crate) mod setup;
pub mod upkeep;
mod wish;

pub use application::{DATABASE, FORCED, VOLUME, create_application, move_volumes};
pub use client::client;
pub use look::last_look;
pub use mix::Mix;
pub use schedules::create_schedules;
pub use service_mix::{ServiceKind, ServiceMix};
pub use wish::Kind;
