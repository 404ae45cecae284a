//! Indexes of what rows contain, for calls that would otherwise parse every row of a kind.

use std::collections::BTreeSet;

use imbl::{OrdMap, OrdSet};
use quorate_resources::Resource as _;
use quorate_resources::blobs::Blob;
use serde::Deserialize;

use super::{Row, RowKey, Table};
use crate::ids::NodeId;
use crate::time::Millis;

/// The kind of Secrets Manager's rows.
pub const SECRET: &str = "secretsmanager:secret";

/// Where a blob is kept.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BlobPlace {
    /// The nodes that store the blob. Some may have left the cluster.
    pub holders: BTreeSet<NodeId>,
    /// Whether the bucket has it.
    pub is_in_bucket: bool,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Indexes {
    secrets: OrdSet<(Millis, String)>,
    /// The total size of the blobs in each place. Zero totals are removed.
    blob_bytes: OrdMap<BlobPlace, u64>,
}

fn secret(row: &Row) -> Option<(Millis, String)> {
    #[derive(Deserialize)]
    struct Dated {
        created_at: Millis,
    }
    let dated: Dated =
        (row.key.kind == SECRET && row.key.part.is_empty()).then(|| row.read())??;
    Some((dated.created_at, row.key.id.clone()))
}

fn blob(row: &Row) -> Option<(BlobPlace, u64)> {
    let blob: Blob =
        (row.key.kind == Blob::KIND && row.key.part.is_empty()).then(|| row.read())??;
    let place = BlobPlace {
        is_in_bucket: blob.is_in_bucket(),
        holders: blob.holders,
    };
    (blob.size > 0).then_some((place, blob.size))
}

impl Indexes {
    pub(super) fn add(&mut self, row: &Row) {
        self.secrets.extend(secret(row));
        if let Some((place, size)) = blob(row) {
            *self.blob_bytes.entry(place).or_insert(0) += size;
        }
    }

    pub(super) fn remove(&mut self, row: &Row) {
        if let Some(entry) = secret(row) {
            self.secrets.remove(&entry);
        }
        if let Some((place, size)) = blob(row)
            && let Some(total) = self.blob_bytes.remove(&place)
            && total > size
        {
            self.blob_bytes.insert(place, total - size);
        }
    }
}

impl Table {
    /// The secrets that were created from `from` until before `until`, the oldest first.
    pub fn secrets_created(
        &self,
        from: Millis,
        until: Millis,
    ) -> impl DoubleEndedIterator<Item = &Row> {
        self.by_content
            .secrets
            .range((from, String::new())..(until, String::new()))
            .filter_map(|(_, id)| self.get(&RowKey::new(SECRET, id)))
    }

    /// The total size of the blobs in each place.
    pub fn blob_bytes(&self) -> impl Iterator<Item = (&BlobPlace, &u64)> {
        self.by_content.blob_bytes.iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::documents::Document;
    use crate::table::RowValue;

    #[test]
    fn blob_sizes_are_summed_by_place_and_leave_no_entry_behind() {
        let rows = [(0, 1), (5, 1), (7, 1), (3, 2)].map(|(size, node)| Row {
            key: RowKey::new(Blob::KIND, "digest"),
            version: 1,
            value: RowValue {
                body: Document::of(&Blob {
                    size,
                    holders: [NodeId(node)].into(),
                    ..Blob::default()
                }),
                tags: Vec::new(),
                references: Vec::new(),
                expires_at: None,
                due_at: None,
                owner: None,
            },
        });
        let mut indexes = Indexes::default();
        for row in &rows {
            indexes.add(row);
        }
        for (row, totals) in rows.iter().zip([&[12, 3][..], &[7, 3], &[3], &[]]) {
            indexes.remove(row);
            assert_eq!(Vec::from_iter(indexes.blob_bytes.values().copied()), totals);
        }
    }
}
