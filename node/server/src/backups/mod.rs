//! Backups of the state: where they are written, and how a cluster is restored from them.

pub mod destination;
pub mod disaster;
pub(crate) mod scheduled;
