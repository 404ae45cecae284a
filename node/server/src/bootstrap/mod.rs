//! Starts and stops a node: prepares its data directory, founds or joins a cluster, binds its sockets and runs its services.

pub(crate) mod first_key;
pub(crate) mod founding;
pub(crate) mod joining;
pub(crate) mod listeners;
pub(crate) mod members_file;
pub(crate) mod node;
pub(crate) mod own_address;
pub(crate) mod prepare;
pub(crate) mod services;
