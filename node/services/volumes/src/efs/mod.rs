//! Amazon EFS: file systems, access points and mount targets as records. The agents' setting `efs` maps their ids to directories.

mod access_points;
mod file_systems;
mod mount_targets;
pub mod rows;
mod types;

use quorate_aws::codec::Protocol;
use quorate_aws::exception::Kind;
use quorate_services_base::operation::{ServiceDefinition, embedded_model};
use quorate_services_base::typed::operation;

pub use self::file_systems::with_unenforced_policy;

const NAME: &str = "elasticfilesystem";
const MAPPED: &str = "No storage is created. Mount a network share on the machines. Then use the agents' setting `efs` to map the file system's id to the mount point.";

#[rustfmt::skip]
pub static SERVICE: ServiceDefinition = ServiceDefinition {
    name: NAME,
    signing_name: NAME,
    protocol: Protocol::RestJson,
    model: embedded_model!(Kind::Modeled("BadRequest")),
    needs: rows::needs,
    operations: &[
        operation!(NAME, write, "CreateFileSystem", "*", file_systems::create).stored_only(MAPPED),
        operation!(NAME, list, "DescribeFileSystems", "file-system/{FileSystemId}", file_systems::describe),
        operation!(NAME, write, "UpdateFileSystem", "file-system/{FileSystemId}", file_systems::update),
        operation!(NAME, write, "UpdateFileSystemProtection", "file-system/{FileSystemId}", file_systems::set_protection),
        operation!(NAME, write, "DeleteFileSystem", "file-system/{FileSystemId}", file_systems::delete),
        operation!(NAME, write, "PutLifecycleConfiguration", "file-system/{FileSystemId}", file_systems::set_lifecycle).stored_only("Files are not moved between storage classes."),
        operation!(NAME, read, "DescribeLifecycleConfiguration", "file-system/{FileSystemId}", file_systems::lifecycle),
        operation!(NAME, write, "PutBackupPolicy", "file-system/{FileSystemId}", file_systems::set_backup).stored_only("No backup is made. Back the share up on its server."),
        operation!(NAME, read, "DescribeBackupPolicy", "file-system/{FileSystemId}", file_systems::backup),
        operation!(NAME, write, "PutFileSystemPolicy", "file-system/{FileSystemId}", file_systems::set_policy).stored_only("Only a policy that lets everyone mount, write and act as root is accepted."),
        operation!(NAME, read, "DescribeFileSystemPolicy", "file-system/{FileSystemId}", file_systems::policy),
        operation!(NAME, write, "DeleteFileSystemPolicy", "file-system/{FileSystemId}", file_systems::delete_policy),
        operation!(NAME, write, "CreateAccessPoint", "file-system/{FileSystemId}", access_points::create).stored_only("The access point's directory and user are not applied. Map the access point's id to a directory in the agents' setting `efs`."),
        operation!(NAME, list, "DescribeAccessPoints", "file-system/{FileSystemId}", access_points::describe).also(&["access-point/{AccessPointId}"]),
        operation!(NAME, write, "DeleteAccessPoint", "access-point/{AccessPointId}", access_points::delete),
        operation!(NAME, write, "CreateMountTarget", "file-system/{FileSystemId}", mount_targets::create).stored_only("Nothing listens at the mount target's address."),
        operation!(NAME, list, "DescribeMountTargets", "file-system/{FileSystemId}", mount_targets::describe).also(&["file-system/{MountTargetId}", "access-point/{AccessPointId}"]),
        operation!(NAME, write, "DeleteMountTarget", "file-system/{MountTargetId}", mount_targets::delete),
        operation!(NAME, read, "DescribeMountTargetSecurityGroups", "file-system/{MountTargetId}", mount_targets::groups),
        operation!(NAME, write, "ModifyMountTargetSecurityGroups", "file-system/{MountTargetId}", mount_targets::set_groups),
        operation!(NAME, tag, "TagResource", "{ResourceId}", rows::find_tagged),
        operation!(NAME, untag, "UntagResource", "{ResourceId}", rows::find_tagged),
        operation!(NAME, list_tags, "ListTagsForResource", "{ResourceId}", rows::find_tagged),
    ],
};
