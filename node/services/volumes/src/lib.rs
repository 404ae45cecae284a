//! The handlers for backing up, restoring and moving sticky volumes, and the handlers of EFS.
//!
//! A *sticky volume* is a Docker volume that ties its tasks to the instance which has its data. That instance is the *holder*.
//! Backups are snapshots in a restic *repository*, which is stored at a *destination*: a bucket, a directory, or the cluster's
//! blob store.
//!
//! Start with `volumes/rows.rs` for the data model, or with `efs/mod.rs` for the list of EFS operations.
#![expect(
    missing_docs,
    reason = "items are public for the other crates of the services"
)]

pub mod efs;
pub mod volumes;
