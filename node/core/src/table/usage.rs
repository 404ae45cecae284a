//! How much each cluster has stored. Quotas use it, so that no cluster can exhaust the nodes' memory.

use imbl::OrdMap;
use quorate_resources::Resource as _;
use quorate_resources::blobs::Blob;

use super::{FAMILY, RowKey, RowValue, Table};
use crate::documents::{Document, Tag};
use crate::ids::{ClusterName, Family};

/// What a row or a revision counts for, in addition to its text.
const ITEM_BYTES: usize = 1024;

/// What a row or a revision of a task definition counts for.
#[must_use]
pub fn stored_bytes(body: &Document, tags: &[Tag]) -> usize {
    let tags = tags.iter().map(|tag| tag.key.len() + tag.value.len());
    ITEM_BYTES + body.text().len() + tags.sum::<usize>()
}

impl RowKey {
    /// The resource for whose owner the row counts. The tags, images and layers of a repository are parts of other kinds.
    #[must_use]
    pub fn charged_resource(&self) -> Self {
        if self.kind.starts_with("ecr:") && !self.part.is_empty() {
            return Self::new("ecr:repository", &self.id);
        }
        self.part("")
    }
}

/// Sums by key. A key whose sum is zero is absent, so that equal tables have equal sums.
#[derive(Clone, Debug, PartialEq)]
struct Sums<K: Ord>(OrdMap<K, usize>);

impl<K: Ord> Default for Sums<K> {
    fn default() -> Self {
        Self(OrdMap::new())
    }
}

impl<K: Ord + Clone> Sums<K> {
    fn get(&self, key: &K) -> usize {
        self.0.get(key).copied().unwrap_or(0)
    }

    fn change(&mut self, key: K, direction: Direction, amount: usize) {
        let sum = match direction {
            Direction::Add => self.get(&key) + amount,
            Direction::Remove => self.get(&key) - amount,
        };
        match sum {
            0 => self.0.remove(&key),
            sum => self.0.insert(key, sum),
        };
    }
}

#[derive(Clone, Copy)]
pub(crate) enum Direction {
    Add,
    Remove,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Usage {
    /// The bytes of each resource's parts, and of each family's revisions. They count for whoever owns the resource.
    attached: Sums<RowKey>,
    bytes: Sums<ClusterName>,
    counts: Sums<(ClusterName, String)>,
    blob_bytes: Sums<ClusterName>,
}

impl Table {
    /// The size of the resources that a cluster owns, with their parts and with the revisions of its families.
    #[must_use]
    pub fn bytes_of(&self, owner: &ClusterName) -> usize {
        self.usage.bytes.get(owner)
    }

    /// The number of resources of one kind that a cluster owns.
    #[must_use]
    pub fn count_of(&self, owner: &ClusterName, kind: &str) -> usize {
        self.usage.counts.get(&(owner.clone(), kind.to_owned()))
    }

    /// The size of the blobs that a cluster has stored first.
    #[must_use]
    pub fn blob_bytes_of(&self, owner: &ClusterName) -> u64 {
        self.usage.blob_bytes.get(owner) as u64
    }

    pub(super) fn count_row(&mut self, key: &RowKey, value: &RowValue, direction: Direction) {
        let bytes = stored_bytes(&value.body, &value.tags);
        if !key.part.is_empty() {
            self.count_attached(key.charged_resource(), bytes, direction);
        } else if let Some(owner) = &value.owner {
            let usage = &mut self.usage;
            let bytes = bytes + usage.attached.get(key);
            usage.bytes.change(owner.clone(), direction, bytes);
            let kind = (owner.clone(), key.kind.clone());
            usage.counts.change(kind, direction, 1);
            if key.kind == Blob::KIND
                && let Ok(blob) = serde_json::from_str::<Blob>(value.body.text())
            {
                usage
                    .blob_bytes
                    .change(owner.clone(), direction, blob.size as usize);
            }
        }
    }

    pub(crate) fn count_revision(&mut self, family: &Family, bytes: usize, direction: Direction) {
        self.count_attached(RowKey::new(FAMILY, family.as_str()), bytes, direction);
    }

    fn count_attached(&mut self, resource: RowKey, bytes: usize, direction: Direction) {
        if let Some(owner) = self.owner(&resource).cloned() {
            self.usage.bytes.change(owner, direction, bytes);
        }
        self.usage.attached.change(resource, direction, bytes);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::table::Transaction;

    #[test]
    fn parts_follow_their_resource_to_a_new_owner_and_end_with_it() {
        let [one, other] = ["one", "other"].map(|name| name.parse::<ClusterName>().unwrap());
        let (key, mut table) = (RowKey::new("thing", "a"), Table::default());
        let mut change = |puts, deletes| {
            let transaction = Transaction {
                puts,
                deletes,
                ..Transaction::default()
            };
            table.transact(&transaction).unwrap();
            [&one, &other].map(|it| (table.bytes_of(it), table.count_of(it, "thing")))
        };
        let value = RowValue::owned_by(&one);
        let both = (2 * stored_bytes(&value.body, &[]), 1);
        let rows = vec![(key.part("1"), value.clone()), (key.clone(), value)];
        assert_eq!(change(rows, vec![]), [both, (0, 0)]);
        let moved = vec![(key.clone(), RowValue::owned_by(&other))];
        assert_eq!(change(moved, vec![]), [(0, 0), both]);
        assert_eq!(change(vec![], vec![key]), [(0, 0), (0, 0)]);
        assert_eq!(table.usage, Usage::default());
    }
}
