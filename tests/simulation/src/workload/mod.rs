//! The clients' workload: random ECS requests to random nodes. A request with an unknown outcome is retried with the same client token.
//!
//! Each request has a unique *mark*, so that its effects can be counted. Tasks carry the mark in `startedBy`, and task definition
//! revisions carry it in the tag `attempt`. Clients share no state, and discover each other's resources by listing them.

mod application;
mod balancer;
mod client;
pub mod controllers;
mod known;
mod mix;
pub(crate) mod project;
mod read_back;
mod request;
mod schedules;
mod service_mix;
mod service_request;
pub(crate) mod setup;

pub use application::{DATABASE, FORCED, VOLUME, create_application, move_volumes};
pub use client::client;
pub use mix::Mix;
pub use read_back::read_back_all;
pub use request::Kind;
pub use schedules::create_schedules;
pub use service_mix::{ServiceKind, ServiceMix};
