//! How the agent reaches the control plane: its identity, its key, the nodes' addresses, and the session.

pub(crate) mod addresses;
pub(crate) mod channel;
pub(crate) mod enrollment;
pub(crate) mod identity;
pub(crate) mod session;
pub(crate) mod task_requests;
pub(crate) mod tcp;
pub(crate) mod transfers;
