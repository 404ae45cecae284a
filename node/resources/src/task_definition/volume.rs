//! One volume of a task definition.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::extensions::SEED_LABEL;

/// The label that makes a shared Docker volume sticky.
pub const STICKY_LABEL: &str = "quorate.sticky";

ecs_structs! {
    struct Volume {
        ..others,
        configured_at_launch: bool,
        docker_volume_configuration: Option<DockerVolume>,
        efs_volume_configuration: Option<EfsVolume>,
        fsx_windows_file_server_volume_configuration: Value,
        host: HostVolume,
        name: String,
        s3files_volume_configuration: Option<S3FilesVolume>,
    }
    struct HostVolume { source_path: String, }
    struct DockerVolume {
        ..others,
        autoprovision: bool,
        driver: String,
        driver_opts: BTreeMap<String, String>,
        labels: BTreeMap<String, String>,
        scope: String,
    }
    struct EfsVolume {
        authorization_config: EfsAuthorization,
        file_system_id: String,
        root_directory: String,
        transit_encryption: String,
        transit_encryption_port: Option<i64>,
    }
    struct EfsAuthorization { access_point_id: String, iam: String, }
    struct S3FilesVolume { access_point_arn: String, file_system_arn: String, root_directory: String, transit_encryption_port: Option<i64>, }
}

impl Volume {
    /// A volume that is created and deleted with its task.
    pub fn of_task(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            ..Self::default()
        }
    }

    /// A path on the machine.
    pub fn of_host(name: impl Into<String>, path: impl Into<String>) -> Self {
        Self {
            host: HostVolume {
                source_path: path.into(),
            },
            ..Self::of_task(name)
        }
    }

    /// A Docker volume that is created when it is first needed, and outlasts its tasks.
    pub fn shared(name: impl Into<String>) -> Self {
        let docker = DockerVolume {
            scope: "shared".to_owned(),
            autoprovision: true,
            ..DockerVolume::default()
        };
        Self {
            docker_volume_configuration: Some(docker),
            ..Self::of_task(name)
        }
    }

    /// A shared volume that ties its service to one instance.
    pub fn sticky(name: impl Into<String>) -> Self {
        let mut volume = Self::shared(name);
        volume.set_label(STICKY_LABEL, "true");
        volume
    }

    pub fn docker(&self) -> Option<&DockerVolume> {
        self.docker_volume_configuration.as_ref()
    }

    pub fn host_path(&self) -> Option<&str> {
        Some(self.host.source_path.as_str()).filter(|path| !path.is_empty())
    }

    /// The labels of its Docker volume.
    pub fn labels(&self) -> &BTreeMap<String, String> {
        static NONE: BTreeMap<String, String> = BTreeMap::new();
        self.docker().map_or(&NONE, |docker| &docker.labels)
    }

    pub fn label(&self, name: &str) -> Option<&str> {
        self.labels().get(name).map(String::as_str)
    }

    pub fn set_label(&mut self, name: &str, value: impl Into<String>) {
        let docker = self.docker_volume_configuration.get_or_insert_default();
        docker.labels.insert(name.to_owned(), value.into());
    }

    pub fn remove_label(&mut self, name: &str) -> Option<String> {
        self.docker_volume_configuration
            .as_mut()?
            .labels
            .remove(name)
    }

    pub fn is_shared(&self) -> bool {
        self.docker().is_some_and(|docker| docker.scope == "shared")
    }

    pub fn has_sticky_label(&self) -> bool {
        self.label(STICKY_LABEL) == Some("true")
    }

    pub fn is_sticky(&self) -> bool {
        self.is_shared() && self.has_sticky_label()
    }

    /// The image that provides the initial content of a new volume.
    pub fn seed(&self) -> Option<&String> {
        self.labels().get(SEED_LABEL)
    }
}

impl S3FilesVolume {
    /// Converts an S3 Files volume to an EFS volume, because Quorate treats both as a share that the operator has mounted on each
    /// machine. EFS names a file system and an access point by id, and S3 Files by an ARN that ends in that id.
    pub fn to_efs(&self) -> EfsVolume {
        let id = |arn: &str| arn.rsplit('/').next().unwrap_or_default().to_owned();
        EfsVolume {
            file_system_id: id(&self.file_system_arn),
            root_directory: self.root_directory.clone(),
            authorization_config: EfsAuthorization {
                access_point_id: id(&self.access_point_arn),
                iam: String::new(),
            },
            ..EfsVolume::default()
        }
    }
}
