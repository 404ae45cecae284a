//! Disaster recovery: backups, reading the disk of a stopped node, and forcing a new cluster from either.

pub(crate) mod backup;
pub(crate) mod new_cluster;
pub(crate) mod offline;
