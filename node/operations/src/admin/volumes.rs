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
        /// The machine that has the current copy, if there is one.
        pub hostname: Option<String>,
        /// The other volumes that tasks mount together with this volume.
        pub companions: Vec<String>,
        pub status: String,
        pub detail: String,
        pub settings: BTreeMap<String, String>,
        pub next_backup_at: Option<f64>,
        /// The backups, newest first. Unless the request names the volume, only the newest backup is listed.
        pub backups: Vec<VolumeBackup>,
        pub job: Option<VolumeJob>,
        /// The newest restore or recovery that ended within a day. It is given only if the request names the volume.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub last_restore: Option<VolumeJob>,
        /// The backup that a restore uses unless another is named.
        pub default_backup: Option<VolumeBackup>,
        /// Whether no reachable machine has the volume's current copy.
        pub needs_recovery: bool,
        /// When all its backups were last read back.
        pub verified_at: Option<f64>,
    }

    pub struct VolumeBackup {
        pub id: String,
        pub started_at: f64,
        pub age: String,
        pub destination: String,
        /// The id of the restic snapshot.
        pub snapshot: String,
        pub bytes: u64,
        pub added_bytes: u64,
        pub consistency: String,
        /// Whether the backup never expires.
        pub pinned: bool,
        /// Whether the destination has lost the backup.
        pub missing: bool,
        /// Some of its data could not be read back.
        pub damaged: bool,
        /// Whether the backup has an off-site copy.
        pub off_site: bool,
        /// `THIS_CLUSTER`, `ORIGINAL_CLUSTER` (from which this cluster was restored) or `OTHER_CLUSTER`.
        pub owner: String,
        /// It does not expire before this time.
        pub kept_until: Option<f64>,
    }

    pub struct VolumeJob {
        /// The job's id, which is also the id of the backup that it makes.
        pub id: String,
        pub kind: String,
        pub volumes: Vec<String>,
        /// `IN_PROGRESS`, `COMPLETED` or `FAILED`.
        pub status: String,
        pub phase: Option<String>,
        /// The bytes read so far in the current phase.
        pub done_bytes: u64,
        pub reason: Option<String>,
        /// The backup that the job reads or deletes.
        pub backup: Option<String>,
        pub target_instance: Option<String>,
        pub started_at: f64,
        pub pause_ms: Option<u64>,
        /// The time from the stop of the old task until the next task could be placed.
        pub stopped_ms: Option<u64>,
        /// The first of the files and directories that a restore could not read in full, as `VOLUME:PATH`.
        pub skipped_paths: Vec<String>,
        pub skipped_count: u64,
    }

    pub struct VolumeRepository {
        pub password: String,
        /// The repository's location at each destination, as restic's `--repo` takes it. The cluster's own store has no entry.
        pub locations: BTreeMap<String, String>,
    }

    pub struct VolumeRepositoryFiles {
        /// The size of each file, by its path in restic's layout.
        pub sizes: BTreeMap<String, u64>,
        /// The ids of the backups that the blob store has lost. Returned together with `sizes`.
        pub missing_backups: Vec<String>,
        /// The file's content, in base64.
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

    pub struct CheckedDestination {
        /// Absent in a drill, which writes nothing.
        pub may_delete: Option<bool>,
    }

    pub struct RefreshedBackups {
        /// The destinations that did not answer in time.
        pub late_destinations: Vec<String>,
    }

    pub struct BackupDestinationList {
        /// URLs by name.
        pub destinations: BTreeMap<String, String>,
    }
}
