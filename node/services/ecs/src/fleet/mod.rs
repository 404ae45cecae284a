//! Machine maintenance: the rows and operations of hooks, rolls and managed scaling. The controllers `rolls` and `machines` act
//! on these rows.

pub mod hooks;
pub mod roll;
pub mod roll_operations;
pub mod scaling;
