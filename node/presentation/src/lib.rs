//! Formats API responses as text, so that the CLI and the web console use the same wording. It does no I/O.
//!
//! Each public module covers one kind of resource. Start with [`Cell`] for table values, or [`cause`] for failed deployments.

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

/// A size in its largest binary unit.
#[must_use]
pub fn bytes(count: u64) -> String {
    let unit = [(30, "GiB"), (20, "MiB"), (10, "KiB")]
        .into_iter()
        .find(|(shift, _)| count >> shift > 0);
    unit.map_or_else(
        || format!("{count} B"),
        |(shift, unit)| format!("{:.1} {unit}", count as f64 / f64::from(1 << shift)),
    )
}

/// Returns the first 12 characters of a task's id, given the id or the ARN.
#[must_use]
pub fn short_task(id: &str) -> &str {
    short(id).get(..12).unwrap_or(id)
}
