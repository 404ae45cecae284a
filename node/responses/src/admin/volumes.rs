//! The backups of sticky volumes, and the jobs that make, restore and move them.

use std::collections::BTreeMap;

responses! {
    pub struct VolumeBackupList {
        pub volumes: Vec<BackedUpVolume>,
    }

    pub struct BackedUpVolume {
        pub name: String,
        /// Of the current copy, if there is one.
        pub hostname: Option<String>,
        /// The volumes that tasks mount with it.
        pub companions: Vec<String>,
        pub status: String,
        pub detail: String,
        pub settings: BTreeMap<String, String>,
        pub next_backup_at: Option<f64>,
        /// The newest first. Only that one, unless the request names the volume.
        pub backups: Vec<VolumeBackup>,
        pub job: Option<VolumeJob>,
    }

    pub struct VolumeBackup {
        pub id: String,
        pub started_at: f64,
        pub age: String,
        pub destination: String,
        /// restic's id of it.
        pub snapshot: String,
        pub bytes: u64,
        pub added_bytes: u64,
        pub consistency: String,
        /// It never expires.
        pub pinned: bool,
        /// The cluster's blob store has lost it.
        pub missing: bool,
    }

    pub struct VolumeJob {
        /// Also that of the backup that it makes.
        pub id: String,
        pub kind: String,
        pub volumes: Vec<String>,
        /// `IN_PROGRESS`, `COMPLETED` or `FAILED`.
        pub status: String,
        pub phase: Option<String>,
        /// Read in this phase.
        pub done_bytes: u64,
        pub reason: Option<String>,
        /// The one that it reads or deletes.
        pub backup: Option<String>,
        pub target_instance: Option<String>,
        pub started_at: f64,
        pub pause_ms: Option<u64>,
        /// From the end of the old task until the next could be placed.
        pub stopped_ms: Option<u64>,
    }

    pub struct VolumeRepository {
        pub password: String,
        /// By destination, as restic's `--repo` takes it. That of the cluster has none.
        pub locations: BTreeMap<String, String>,
    }

    pub struct VolumeRepositoryFiles {
        /// By path, in restic's layout.
        pub sizes: BTreeMap<String, u64>,
        /// With `sizes`: the ids of the backups that the blob store has lost.
        pub missing_backups: Vec<String>,
        /// Base64.
        pub data: String,
    }

    pub struct BackupDestinationList {
        /// URLs by name.
        pub destinations: BTreeMap<String, String>,
    }
}
