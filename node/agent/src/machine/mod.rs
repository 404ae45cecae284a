//! The machine that the agent runs on: what it offers, whether it is healthy, and how it joins, is maintained and leaves.

pub(crate) mod gpus;
pub(crate) mod hooks;
pub(crate) mod host;
pub(crate) mod inspection;
pub(crate) mod leftovers;
pub(crate) mod own_address;
pub(crate) mod probes;
pub(crate) mod retire;
