//! What schedules and event rules have in common: timers, targets and runs. The controllers `schedules` and `rules` act on them.

pub(crate) mod expression;
pub mod runs;
pub mod target;
pub mod timer;

#[cfg(all(feature = "released-controllers", not(test)))]
#[doc(hidden)]
pub use crate::released::automation::*;
