//! What the leader writes when a cluster is founded, upgraded or restored.

pub mod defaults;
pub mod migration;
pub mod restoration;
