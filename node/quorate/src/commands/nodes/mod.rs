//! The commands that operate the control plane: its members, backups, upgrades, quotas and diagnosis.

pub(crate) mod backup;
pub(crate) mod backup_blobs;
pub(crate) mod backup_source;
pub(crate) mod debug;
pub(crate) mod doctor;
pub(crate) mod node;
pub(crate) mod off_site;
pub(crate) mod quota;
pub(crate) mod recover;
pub(crate) mod restore;
pub(crate) mod upgrade;
