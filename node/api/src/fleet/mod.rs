//! Upkeep of machines: the rows and operations of hooks, rolls and managed scaling. The controllers `rolls` and `machines` act on them.

pub mod hooks;
pub mod roll;
pub(crate) mod roll_operations;
pub mod scaling;

#[cfg(all(feature = "released-controllers", not(test)))]
#[doc(hidden)]
pub use crate::released::fleet::*;
