//! The wall clock, and its times as the calendar has them.

pub use quorate_aws::time::timestamp;
pub use quorate_raft::clock::{Clock, wall};
