//! The backups of sticky volumes, and the jobs that make, restore and move them.

use std::collections::BTreeMap;

responses! {
    pub struct VolumeBackupList {
        pub volumes: Vec<BackedUpVolume>,
        /// A restored cluster is still finding out which machines are gone, or still searching a destination for newer backups.
        #[serde(rename = "awaited")]
        pub is_awaited: bool,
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
        /// The backup that a restore uses unless another is named.
        pub default_backup: Option<VolumeBackup>,
        /// No machine that reports has the volume's current copy.
        pub needs_recovery: bool,
        /// When all its backups were last read back.
        pub verified_at: Option<f64>,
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
        /// Its destination does not have it.
        pub missing: bool,
        /// Some of its data could not be read back.
        pub damaged: bool,
        /// The off-site destination has it.
        pub off_site: bool,
        /// `THIS_CLUSTER`, `ORIGINAL_CLUSTER` (from which this cluster was restored) or `OTHER_CLUSTER`.
        pub owner: String,
        /// It does not expire before this time.
        pub kept_until: Option<f64>,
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
        /// The first of the files and directories that a restore could not read in full, as `VOLUME:PATH`.
        pub skipped_paths: Vec<String>,
        pub skipped_count: u64,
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

    pub struct OffSiteBackup {
        /// Absent if no off-site backup is set up.
        pub url: Option<String>,
        pub schedule: Option<String>,
        pub keep_daily: Option<usize>,
        /// The time of the state in the newest complete backup.
        pub complete_at: Option<f64>,
        /// Why the last attempt failed or was incomplete.
        pub failure: Option<String>,
        /// A backup was asked for, and has not ended.
        pub in_progress: bool,
        /// The line that `quorate status` shows.
        pub summary: String,
    }

    pub struct BackupDestinationList {
        /// URLs by name.
        pub destinations: BTreeMap<String, String>,
    }
}
