//! Turns API responses into words, so that the CLI and the console say the same.

pub mod balancer;
pub mod cause;
mod cell;
pub mod definition;
mod json;
pub mod placement;
pub mod scaling;
pub mod schedule;

pub use self::cell::{Cell, ToCell, short, time};
pub use self::json::{list, text};
