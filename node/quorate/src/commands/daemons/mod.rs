//! The commands that run a node or an agent.

pub(crate) mod agent;
pub(crate) mod server;
