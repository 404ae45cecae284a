//! Turns API responses into words, so that the CLI and the console say the same.

pub mod balancer;
pub mod cause;
pub mod definition;
mod json;
pub mod placement;
pub mod schedule;

pub use self::json::{list, short, text, time};
