//! Reads the blob store's records: how much space is used, and how many copies each blob has.

use quorate_aws::exception::Exception;
use quorate_core::State;
use quorate_core::ids::{ClusterName, NodeId};
use quorate_core::members::Members;
use quorate_core::table::{BlobPlace, RowKey};
use quorate_resources::blobs::{Blob, Digest};

use crate::quotas;
use crate::records::{Changes, Record, Resource as _};

pub fn all(state: &State) -> impl Iterator<Item = Blob> {
    state
        .table()
        .resources(Blob::KIND, "")
        .filter_map(|row| row.read())
}

pub fn copies(state: &State, blob: &Blob) -> usize {
    state
        .present_nodes()
        .filter(|it| blob.holders.contains(&it.node))
        .count()
}

/// Whether a node or the bucket has the blob.
pub fn is_available(state: &State, blob: &Blob) -> bool {
    blob.is_in_bucket() || copies(state, blob) > 0
}

/// The number of present nodes that have the blobs of a place.
pub fn copies_at(state: &State, place: &BlobPlace) -> usize {
    state
        .present_nodes()
        .filter(|it| place.holders.contains(&it.node))
        .count()
}

/// Whether some nodes have the blobs of a place, but fewer than half. Nodes that use a bucket keep no copies, so a blob's object
/// in a bucket may no longer be reachable.
pub fn is_short_of_copies(state: &State, place: &BlobPlace) -> bool {
    (1..state.present_nodes().count().div_ceil(2)).contains(&copies_at(state, place))
}

/// The total size of all blobs. Missing blobs are not counted, so that there is room to push them again.
pub fn used_bytes(state: &State) -> u64 {
    state
        .table()
        .blob_bytes()
        .filter(|(place, _)| place.is_in_bucket || copies_at(state, place) > 0)
        .map(|(_, bytes)| bytes)
        .sum()
}

pub fn quota_bytes(state: &State) -> u64 {
    (quotas::limit(state, quotas::BLOB_MIB) as u64) << 20
}

/// The size of the largest blob that the quota still allows.
#[must_use]
pub fn room_bytes(state: &State) -> u64 {
    quota_bytes(state).saturating_sub(used_bytes(state))
}

/// The error for a blob that would exceed the quota.
#[must_use]
pub fn quota_exceeded(state: &State) -> Exception {
    let text = format!(
        "This would exceed the blob store's quota of {} MiB. Delete images and run `quorate registry gc`, or raise the quota: quorate quota set {} NUMBER",
        quota_bytes(state) >> 20,
        quotas::BLOB_MIB
    );
    Exception::new(quorate_aws::exception::Kind::LimitExceeded, text)
}

/// Rejects a new blob of `bytes` that would give a cluster more than then remains free, if other clusters exist.
pub fn check_share(
    state: &State,
    owner: Option<&ClusterName>,
    bytes: u64,
) -> Result<(), Exception> {
    let Some(owner) = owner.filter(|_| state.clusters().nth(1).is_some()) else {
        return Ok(());
    };
    quotas::check_count_share(state, owner, Blob::KIND, || {
        state.table().count_of(owner, Blob::KIND)
    })?;
    let held = state.table().blob_bytes_of(owner);
    let free = room_bytes(state);
    if held + bytes <= free.saturating_sub(bytes) {
        return Ok(());
    }
    let text = format!(
        "The cluster {owner} has {} MiB of images and backups, and the remaining {} MiB of the blob store's quota are kept for other clusters. Delete images or backups. An administrator can raise the quota: quorate quota set {} NUMBER",
        held >> 20,
        free >> 20,
        quotas::BLOB_MIB
    );
    Err(Exception::new(
        quorate_aws::exception::Kind::LimitExceeded,
        text,
    ))
}

/// Adds the row of a blob that was just stored to `changes`, and returns the row's key. The caller must also add a row that refers to
/// that key, or the blob is garbage-collected.
///
/// If the blob is new, its size is charged to the cluster `owner`, whose share [`check_share`] limits.
pub fn record(
    state: &State,
    owner: Option<&ClusterName>,
    digest: &Digest,
    stored: &Blob,
    changes: &mut Changes,
) -> Result<RowKey, Exception> {
    let known = Record::try_at(state, &RowKey::new(Blob::KIND, digest.as_str()))?;
    let mut row = known.unwrap_or_else(|| {
        Record::new(
            digest.as_str(),
            Blob {
                size: stored.size,
                ..Blob::default()
            },
        )
    });
    if !is_available(state, &row.data) && stored.size > room_bytes(state) {
        return Err(quota_exceeded(state));
    }
    row.data.holders.extend(&stored.holders);
    if stored.object.is_some() {
        (row.data.object, row.data.is_object_missing) = (stored.object.clone(), false);
    }
    let is_new = state.table().get(&row.key).is_none();
    match owner.filter(|_| is_new && state.is_migrated()) {
        Some(owner) => changes.put_owned(&row, owner),
        None => changes.put(&row),
    }
    Ok(row.key)
}

/// Rejects the removal of a node while a majority of the other reachable nodes lacks one of its blobs.
pub fn check_departure(state: &State, members: &Members, node: NodeId) -> Result<(), Exception> {
    let others: Vec<_> = members
        .reachable
        .iter()
        .filter(|other| **other != node)
        .collect();
    let is_needed = |blob: &Blob| {
        let copies = others
            .iter()
            .filter(|other| blob.holders.contains(other))
            .count();
        blob.holders.contains(&node) && 2 * copies <= others.len()
    };
    match all(state).filter(is_needed).count() {
        0 => Ok(()),
        count => Err(Exception::invalid_parameter(format!(
            "Without node {node}, {count} blobs would have too few copies. Let other nodes copy them first (quorate registry status), or accept the risk: quorate node remove {node} --force"
        ))),
    }
}
