//! Finds the clusters, instances and tasks of the scheduler's state, for the services that name or describe them.

pub mod clusters;
pub mod instances;
pub mod machines;
pub mod task_interface;
