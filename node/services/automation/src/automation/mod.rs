//! What schedules and event rules have in common: timers, targets and runs. The controllers `schedules` and `rules` act on them.

pub mod runs;
pub mod target;
pub mod timer;
pub mod universal;

pub(crate) use quorate_services_base::schedule_expression as expression;

/// The key of a row that is touched whenever a schedule or a rule gets a target. Image expiry checks this row, because the target
/// may use an image that is about to expire.
pub fn targets_key() -> quorate_core::table::RowKey {
    quorate_core::table::RowKey::new("quorate:targets", "all")
}
