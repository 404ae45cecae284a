//! The stored EFS resources, and their lookup. A response contains the members of a row that the operation's model defines.

use quorate_aws::arn;
use quorate_aws::exception::Exception;
use quorate_aws::paging::{Order, Paging};
use quorate_core::table::RowKey;
use quorate_services_base::access::{Need, texts};
use quorate_services_base::context::Context;
use quorate_services_base::operation::Operation;
use quorate_services_base::records::{Record, Resource};
use quorate_services_base::request::error;
use quorate_services_base::tags::TagItem;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct FileSystem {
    pub(super) file_system_id: String,
    pub(super) file_system_arn: String,
    pub(super) creation_token: String,
    pub(super) creation_time: f64,
    pub(super) availability_zone_name: Option<String>,
    pub(super) encrypted: bool,
    pub(super) kms_key_id: Option<String>,
    pub(super) performance_mode: String,
    pub(super) throughput_mode: String,
    pub(super) provisioned_throughput_in_mibps: Option<f64>,
    pub(super) size_in_bytes: Size,
    pub(super) file_system_protection: Protection,
    pub(super) lifecycle_policies: Vec<LifecyclePolicy>,
    pub(super) backup_policy: BackupPolicy,
    pub(super) policy: Option<String>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Size {
    pub(super) value: u64,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Protection {
    pub(super) replication_overwrite_protection: Option<String>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
#[derive(Default)]
pub(super) struct BackupPolicy {
    pub(super) status: String,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct LifecyclePolicy {
    pub(super) transition_to_archive: Option<String>,
    #[serde(rename = "TransitionToIA")]
    pub(super) transition_to_ia: Option<String>,
    pub(super) transition_to_primary_storage_class: Option<String>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct AccessPoint {
    pub(super) access_point_id: String,
    pub(super) access_point_arn: String,
    pub(super) client_token: String,
    pub(super) file_system_id: String,
    pub(super) posix_user: Option<PosixUser>,
    pub(super) root_directory: RootDirectory,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct PosixUser {
    pub(super) uid: i64,
    pub(super) gid: i64,
    pub(super) secondary_gids: Option<Vec<i64>>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
#[derive(Default)]
pub(super) struct RootDirectory {
    pub(super) path: Option<String>,
    pub(super) creation_info: Option<CreationInfo>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct CreationInfo {
    pub(super) owner_uid: i64,
    pub(super) owner_gid: i64,
    pub(super) permissions: String,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct MountTarget {
    pub(super) mount_target_id: String,
    pub(super) file_system_id: String,
    pub(super) subnet_id: String,
    pub(super) vpc_id: String,
    pub(super) availability_zone_id: String,
    pub(super) availability_zone_name: String,
    pub(super) ip_address: std::net::Ipv4Addr,
    pub(super) security_groups: Vec<String>,
}

impl Resource for FileSystem {
    const KIND: &'static str = "elasticfilesystem:file-system";
}

impl Resource for AccessPoint {
    const KIND: &'static str = "elasticfilesystem:access-point";
}

impl Resource for MountTarget {
    const KIND: &'static str = "elasticfilesystem:mount-target";
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Described<T> {
    #[serde(flatten)]
    row: T,
    name: Option<String>,
    owner_id: String,
    life_cycle_state: &'static str,
    number_of_mount_targets: usize,
    tags: Vec<TagItem>,
}

pub(super) fn render<T>(cx: &Context<'_>, record: Record<T>) -> Described<T> {
    Described {
        name: record
            .tags
            .iter()
            .find(|tag| tag.key == "Name")
            .map(|tag| tag.value.clone()),
        owner_id: cx.arn_scope.account.clone(),
        life_cycle_state: "available",
        number_of_mount_targets: cx
            .state
            .table()
            .referrers_of_kind(&record.key, MountTarget::KIND)
            .count(),
        tags: TagItem::all(&record.tags),
        row: record.data,
    }
}

/// One page of the resources that pass the filter, and the next page's token. If `id` is set, only that resource is considered.
pub(super) fn page<T: Resource>(
    cx: &Context<'_>,
    id: Option<&str>,
    paging: &Paging,
    passes: impl Fn(&T) -> bool,
) -> Result<(Vec<Described<T>>, Option<String>), Exception> {
    let named = id.map(|id| find::<T>(cx, id)).transpose()?;
    let found = Record::<T>::list(cx.state, named.as_ref().map_or("", Record::id))
        .filter(|one| passes(&one.data));
    let page = paging
        .clamped()
        .page(Order::Ascending, found, |one| one.key.id.clone())?;
    Ok((
        page.items.into_iter().map(|one| render(cx, one)).collect(),
        page.next_token,
    ))
}

fn bare(given: &str) -> &str {
    given.rsplit('/').next().unwrap_or(given)
}

/// The row key of a file system or an access point.
fn key_of(id: &str) -> RowKey {
    RowKey::new(
        if id.starts_with("fsap-") {
            AccessPoint::KIND
        } else {
            FileSystem::KIND
        },
        id,
    )
}

pub(super) fn arn_of(cx: &Context<'_>, id: &str) -> String {
    arn::regional(
        cx.arn_scope,
        super::NAME,
        &format!("{}/{id}", &key_of(id).kind[super::NAME.len() + 1..]),
    )
}

fn missing(key: &RowKey) -> Exception {
    let code = match key.kind.as_str() {
        FileSystem::KIND => "FileSystemNotFound",
        AccessPoint::KIND => "AccessPointNotFound",
        _ => "MountTargetNotFound",
    };
    error(code, format!("'{}' does not exist.", key.id))
}

/// Finds a resource by id or ARN.
pub(super) fn find<T: Resource>(cx: &Context<'_>, given: &str) -> Result<Record<T>, Exception> {
    let key = RowKey::new(T::KIND, bare(given));
    Record::try_at(cx.state, &key)?.ok_or_else(|| missing(&key))
}

pub(super) fn find_tagged(
    cx: &Context<'_>,
    input: &Map<String, Value>,
) -> Result<RowKey, Exception> {
    let key = key_of(bare(texts(input, "ResourceId").next().unwrap_or_default()));
    cx.state
        .table()
        .get(&key)
        .map(|row| row.key.clone())
        .ok_or_else(|| missing(&key))
}

/// The permissions that a call needs. A call on a mount target is authorized on its file system.
pub(super) fn needs(
    cx: &Context<'_>,
    operation: &Operation,
    input: &Map<String, Value>,
) -> Vec<Need> {
    let need = |given: &str| {
        let id = find::<MountTarget>(cx, given)
            .map_or_else(|_| bare(given).to_owned(), |it| it.data.file_system_id);
        Need::new(operation.action(), arn_of(cx, &id)).tagged(
            cx.state
                .table()
                .get(&key_of(&id))
                .map(|row| &row.value.tags),
        )
    };
    let named = [
        "FileSystemId",
        "AccessPointId",
        "MountTargetId",
        "ResourceId",
    ]
    .into_iter()
    .flat_map(|member| texts(input, member));
    Some(Vec::from_iter(named.map(need)))
        .filter(|all| !all.is_empty())
        .unwrap_or_else(|| vec![need("*")])
}
