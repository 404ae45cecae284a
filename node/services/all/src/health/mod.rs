//! What needs an operator's attention, and the alerts that report it.

pub mod alerts;
pub mod attention;
