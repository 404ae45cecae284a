//! Volumes, their backups, and the off-site backup.

use std::collections::BTreeMap;

use crate::Empty;
use crate::admin::{
    BackupDestinationList, CheckedDestination, OffSiteBackup, RefreshedBackups, VolumeBackupList,
    VolumeHolder, VolumeJob, VolumeList, VolumeRepository, VolumeRepositoryFiles,
};

requests! {
    struct VolumeRequest {} optional {
        cluster: Option<String>,
        name: String,
        force: bool,
        container_instance: String,
        /// Optional if the instance has only one copy.
        generation: Option<u64>,
    }

    #[serde(deny_unknown_fields)]
    struct VolumeJobRequest {} optional {
        cluster: Option<String>,
        name: String,
        other_names: Vec<String>,
        backup: Option<String>,
        new_name: Option<String>,
        container_instance: Option<String>,
        excluded_instances: Vec<String>,
        only: bool,
        skip_damaged: bool,
        leave_host_data: bool,
        all_backups: bool,
    }

    #[serde(deny_unknown_fields)]
    struct VolumeJobId {
        id: String,
    } optional {
        cluster: Option<String>,
    }

    #[serde(deny_unknown_fields)]
    struct ConfigureVolumeBackups => Empty {
        name: String,
        /// An empty value resets a setting to its label or its default.
        settings: BTreeMap<String, String>,
    } optional {
        cluster: Option<String>,
        /// Ends the warning about shortened retention or an emptied volume.
        acknowledge: bool,
    }

    #[serde(deny_unknown_fields)]
    struct DescribeVolumeBackups => VolumeBackupList {} optional {
        cluster: Option<String>,
        name: Option<String>,
    }

    #[serde(deny_unknown_fields)]
    struct GetVolumePassword => VolumeRepository {
        name: String,
    } optional {
        cluster: Option<String>,
        /// Chooses among the volume's repositories. The default is the newest backup.
        backup: Option<String>,
    }

    /// The input of ReadVolumeRepository, which lists the files, or reads one file from the offset `start`.
    #[serde(deny_unknown_fields)]
    struct ReadVolumeRepository => VolumeRepositoryFiles {
        name: String,
    } optional {
        cluster: Option<String>,
        path: Option<String>,
        start: u32,
    }

    #[serde(deny_unknown_fields)]
    struct DestinationRequest {
        name: String,
        url: String,
    } optional {
        region: Option<String>,
        access_key_id: Option<String>,
        secret_access_key: Option<String>,
    }

    #[serde(deny_unknown_fields)]
    struct DeleteBackupDestination => Empty {
        name: String,
    }

    #[serde(deny_unknown_fields)]
    struct PutOffSiteBackup => Empty {} optional {
        /// Optional once the off-site backup is set up.
        url: Option<String>,
        region: Option<String>,
        access_key_id: Option<String>,
        secret_access_key: Option<String>,
        schedule: Option<String>,
        keep_daily: Option<usize>,
    }

    #[serde(deny_unknown_fields)]
    struct StartOffSiteBackup => Empty {} optional {
        verify: bool,
    }

    struct RefreshVolumeBackups => RefreshedBackups {} optional {
        cluster: Option<String>,
    }
}

operations! {
    ListVolumes(VolumeRequest) => VolumeList;
    ReleaseVolume(VolumeRequest) => VolumeHolder;
    UseVolumeCopy(VolumeRequest) => VolumeHolder;
    DeleteVolumeCopy(VolumeRequest) => VolumeHolder;
    BackUpVolume(VolumeJobRequest) => VolumeJob;
    RestoreVolume(VolumeJobRequest) => VolumeJob;
    RecoverVolume(VolumeJobRequest) => VolumeJob;
    MoveVolume(VolumeJobRequest) => VolumeJob;
    VerifyVolumeBackup(VolumeJobRequest) => VolumeJob;
    DeleteVolumeBackup(VolumeJobRequest) => VolumeJob;
    DescribeVolumeJob(VolumeJobId) => VolumeJob;
    CancelVolumeJob(VolumeJobId) => VolumeJob;
    PutBackupDestination(DestinationRequest) => Empty;
    CheckBackupDestination(DestinationRequest) => CheckedDestination;
    DescribeBackupDestinations => BackupDestinationList;
    DeleteOffSiteBackup => Empty;
    DescribeOffSiteBackup => OffSiteBackup;
}
