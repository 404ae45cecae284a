//! File systems and their settings.

use quorate_aws::exception::Exception;
use quorate_aws::paging::Paging;
use quorate_resources::Empty;
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record};
use quorate_services_base::request::{Given as _, check_json, derived_id, error};
use quorate_services_base::tags::pairs;
use serde::Deserialize;
use serde_json::Value;

use super::rows::*;
use super::types::*;

/// Handles CreateFileSystem. The id derives from the creation token, so a stack that sets a token can be recreated without
/// reconfiguring the agents.
pub(super) fn create(
    cx: &Context<'_>,
    request: CreateFileSystemRequest,
    changes: &mut Changes,
) -> Result<Described<FileSystem>, Exception> {
    let id = derived_id("fs", &request.creation_token);
    if find::<FileSystem>(cx, &id).is_ok() {
        return Err(error(
            "FileSystemAlreadyExists",
            format!(
                "File system '{id}' already exists with creation token '{}'",
                request.creation_token
            ),
        ));
    }
    let mut record = Record::new(
        &id,
        FileSystem {
            file_system_id: id.clone(),
            file_system_arn: arn_of(cx, &id),
            creation_token: request.creation_token,
            creation_time: cx.now.as_epoch_seconds(),
            availability_zone_name: request.availability_zone_name,
            encrypted: request.encrypted == Some(true),
            kms_key_id: request.kms_key_id,
            performance_mode: request
                .performance_mode
                .given()
                .unwrap_or("generalPurpose")
                .to_owned(),
            throughput_mode: request
                .throughput_mode
                .given()
                .unwrap_or("bursting")
                .to_owned(),
            provisioned_throughput_in_mibps: request.provisioned_throughput_in_mibps,
            size_in_bytes: Size { value: 0 },
            file_system_protection: Protection {
                replication_overwrite_protection: Some("ENABLED".to_owned()),
            },
            lifecycle_policies: Vec::new(),
            backup_policy: BackupPolicy {
                status: if request.backup == Some(true) {
                    "ENABLED"
                } else {
                    "DISABLED"
                }
                .to_owned(),
            },
            policy: None,
        },
    );
    record.tag(pairs(&request.tags))?;
    changes.put(&record);
    Ok(render(cx, record))
}

pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeFileSystemsRequest,
    paging: &Paging,
) -> Result<DescribeFileSystemsResponse, Exception> {
    let passes = |one: &FileSystem| {
        request
            .creation_token
            .given()
            .is_none_or(|token| token == one.creation_token)
    };
    let (file_systems, next_marker) = page(cx, request.file_system_id.given(), paging, passes)?;
    Ok(DescribeFileSystemsResponse {
        file_systems,
        next_marker,
    })
}

fn change(
    cx: &Context<'_>,
    id: &str,
    changes: &mut Changes,
    edit: impl FnOnce(&mut FileSystem),
) -> Result<Described<FileSystem>, Exception> {
    let mut record = find(cx, id)?;
    edit(&mut record.data);
    changes.put(&record);
    Ok(render(cx, record))
}

pub(super) fn update(
    cx: &Context<'_>,
    request: UpdateFileSystemRequest,
    changes: &mut Changes,
) -> Result<Described<FileSystem>, Exception> {
    change(cx, &request.file_system_id, changes, |it| {
        if let Some(mode) = request.throughput_mode {
            it.throughput_mode = mode;
        }
        let kept = it
            .provisioned_throughput_in_mibps
            .filter(|_| it.throughput_mode == "provisioned");
        it.provisioned_throughput_in_mibps = request.provisioned_throughput_in_mibps.or(kept);
    })
}

pub(super) fn set_protection(
    cx: &Context<'_>,
    request: UpdateFileSystemProtectionRequest,
    changes: &mut Changes,
) -> Result<Protection, Exception> {
    let protection = Protection {
        replication_overwrite_protection: request.replication_overwrite_protection,
    };
    change(cx, &request.file_system_id, changes, |it| {
        it.file_system_protection = protection.clone();
    })?;
    Ok(protection)
}

/// Deletes a file system and its access points.
pub(super) fn delete(
    cx: &Context<'_>,
    request: DeleteFileSystemRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let record = find::<FileSystem>(cx, &request.file_system_id)?;
    if Record::<MountTarget>::referring(cx.state, &record.key)
        .next()
        .is_some()
    {
        return Err(error(
            "FileSystemInUse",
            format!("File system '{}' has mount targets.", record.id()),
        ));
    }
    Record::<AccessPoint>::referring(cx.state, &record.key)
        .for_each(|point| changes.delete(&point));
    changes.delete(&record);
    Ok(Empty {})
}

pub(super) fn set_lifecycle(
    cx: &Context<'_>,
    request: PutLifecycleConfigurationRequest,
    changes: &mut Changes,
) -> Result<Described<FileSystem>, Exception> {
    change(cx, &request.file_system_id, changes, |it| {
        it.lifecycle_policies = request.lifecycle_policies;
    })
}

pub(super) fn lifecycle(
    cx: &Context<'_>,
    request: DescribeLifecycleConfigurationRequest,
) -> Result<FileSystem, Exception> {
    Ok(find(cx, &request.file_system_id)?.data)
}

pub(super) fn set_backup(
    cx: &Context<'_>,
    request: PutBackupPolicyRequest,
    changes: &mut Changes,
) -> Result<Described<FileSystem>, Exception> {
    change(cx, &request.file_system_id, changes, |it| {
        it.backup_policy = request.backup_policy;
    })
}

pub(super) fn backup(
    cx: &Context<'_>,
    request: DescribeBackupPolicyRequest,
) -> Result<FileSystem, Exception> {
    Ok(find(cx, &request.file_system_id)?.data)
}

pub(super) fn set_policy(
    cx: &Context<'_>,
    request: PutFileSystemPolicyRequest,
    changes: &mut Changes,
) -> Result<Described<FileSystem>, Exception> {
    let _no_policy_locks_anyone_out = request.bypass_policy_lockout_safety_check;
    check_json("InvalidPolicyException", "Policy", &request.policy)?;
    if restricts(&request.policy) {
        return Err(error(
            "InvalidPolicyException",
            "Quorate cannot enforce a file system policy, because the machines mount the share, and its server sees no IAM identity. \
             Restrict the share on its server, and map it only on the machines that may use it. \
             Only a policy that allows ClientMount, ClientWrite and ClientRootAccess to \"*\", with no Deny and no condition, is accepted. \
             With the Terraform module terraform-aws-modules/efs, set attach_policy = false.",
        ));
    }
    change(cx, &request.file_system_id, changes, |it| {
        it.policy = Some(request.policy);
    })
}

pub(super) fn policy(
    cx: &Context<'_>,
    request: DescribeFileSystemPolicyRequest,
) -> Result<FileSystem, Exception> {
    Some(find::<FileSystem>(cx, &request.file_system_id)?.data)
        .filter(|it| it.policy.is_some())
        .ok_or_else(|| error("PolicyNotFound", "The file system has no policy."))
}

pub(super) fn delete_policy(
    cx: &Context<'_>,
    request: DeleteFileSystemPolicyRequest,
    changes: &mut Changes,
) -> Result<Described<FileSystem>, Exception> {
    change(cx, &request.file_system_id, changes, |it| it.policy = None)
}

/// What is read of a file system's policy.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct SharePolicy {
    statement: OneOrMany<Statement>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Statement {
    effect: String,
    principal: Value,
    action: Value,
    condition: Value,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum OneOrMany<T> {
    Many(Vec<T>),
    One(T),
}

/// Whether a policy withholds any access from any client.
fn restricts(text: &str) -> bool {
    let statements = match serde_json::from_str::<SharePolicy>(text).map(|policy| policy.statement)
    {
        Ok(OneOrMany::Many(all)) => all,
        Ok(OneOrMany::One(one)) => vec![one],
        Err(_) => return true,
    };
    let listed = |value: &Value| {
        value
            .as_array()
            .cloned()
            .unwrap_or_else(|| vec![value.clone()])
    };

    let allows = |action: &str| {
        let names = [
            "*".to_owned(),
            "elasticfilesystem:*".to_owned(),
            "elasticfilesystem:Client*".to_owned(),
            format!("elasticfilesystem:{action}"),
        ];
        statements.iter().any(|statement| {
            let principal = statement
                .principal
                .get("AWS")
                .unwrap_or(&statement.principal);
            statement.condition.is_null()
                && listed(principal).iter().any(|it| it == "*")
                && listed(&statement.action)
                    .iter()
                    .any(|it| names.iter().any(|name| it == name))
        })
    };
    statements
        .iter()
        .any(|statement| statement.effect != "Allow")
        || !["ClientMount", "ClientWrite", "ClientRootAccess"]
            .into_iter()
            .all(allows)
}

/// The ids of the file systems with a restricting policy, which release 0.3 stored.
pub fn with_unenforced_policy(state: &quorate_core::State) -> Vec<String> {
    let all = Record::<FileSystem>::list(state, "");
    all.filter(|it| it.data.policy.as_deref().is_some_and(restricts))
        .map(|it| it.key.id)
        .collect()
}
