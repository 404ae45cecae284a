//! Re-exports the wall clock, and the conversion of its times to calendar timestamps.

pub use quorate_aws::time::timestamp;
pub use quorate_raft::clock::{Clock, wall};
