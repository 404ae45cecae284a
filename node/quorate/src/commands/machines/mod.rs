//! The commands that set up and manage the machines, their ECS clusters and their network.

pub(crate) mod capacity;
pub(crate) mod cluster;
pub(crate) mod instance;
pub(crate) mod leave;
pub(crate) mod network;
pub(crate) mod registry;
pub(crate) mod roll;
pub(crate) mod setup;
pub(crate) mod token;
