//! The generic replicated table: versioned JSON rows with tags and references, changed by one transaction command.
//!
//! It holds records that people create and read, such as secrets and parameters. State that the scheduler acts on has typed tables instead.

mod content;
mod usage;

use std::fmt;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use quorate_resources::Resource;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub use self::content::{BlobPlace, BlobRevision, SECRET};
pub(crate) use self::usage::Direction;
pub use self::usage::stored_bytes;
use crate::documents::{Document, Tags};
use crate::ids::ClusterName;
use crate::time::Millis;

/// The kind of the empty rows that hold the owners of task definition families. A row's id is its family.
pub const FAMILY: &str = "ecs:family";

/// Identifies a row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RowKey {
    /// The type of the row, such as `secretsmanager:secret`.
    pub kind: String,
    /// Unique within the kind.
    pub id: String,
    /// Empty for a resource. Otherwise the row is a part of the resource with the same kind and id, and is deleted with it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub part: String,
}

impl RowKey {
    /// The key of a resource.
    #[must_use]
    pub fn new(kind: &str, id: &str) -> Self {
        Self {
            kind: kind.to_owned(),
            id: id.to_owned(),
            part: String::new(),
        }
    }

    /// The key of a part of this resource.
    #[must_use]
    pub fn part(&self, part: &str) -> Self {
        Self {
            part: part.to_owned(),
            ..self.clone()
        }
    }
}

impl fmt::Display for RowKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, self.id)
    }
}

/// The content of a row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowValue {
    /// The record. Its type belongs to the service that owns the kind.
    pub body: Document,
    /// Its tags.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tags: Tags,
    /// Rows that must exist as long as this one does.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub references: Vec<RowKey>,
    /// The first entry at or after this time deletes the row, unless another row refers to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Millis>,
    /// When the leader has to act on the row. The service that owns the kind decides what that means.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub due_at: Option<Millis>,
    /// The cluster that the resource belongs to. A write without an owner keeps the stored owner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<ClusterName>,
}

impl RowValue {
    /// A row that has an owner and no content.
    #[must_use]
    pub fn owned_by(owner: &ClusterName) -> Self {
        Self {
            body: Document::of(&quorate_resources::Empty {}),
            tags: Tags::new(),
            references: Vec::new(),
            expires_at: None,
            due_at: None,
            owner: Some(owner.clone()),
        }
    }
}

/// A stored row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    /// Its key.
    pub key: RowKey,
    /// The number of the transaction that wrote it last. A row that is deleted and created again never repeats a version.
    pub version: u64,
    /// Its content.
    pub value: RowValue,
}

impl RowValue {
    /// A value with only a body.
    pub(crate) fn of(body: Document) -> Self {
        Self {
            body,
            tags: Vec::new(),
            references: Vec::new(),
            expires_at: None,
            due_at: None,
            owner: None,
        }
    }
}

impl Row {
    /// Its body; `None` if that is not of this type.
    #[must_use]
    pub fn read<T: DeserializeOwned>(&self) -> Option<T> {
        self.value.body.read().ok()
    }
}

/// Changes that are applied together or not at all: first the deletions, then the writes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    /// The versions that the changes were decided on; `None` means that the row does not exist.
    pub expected: Vec<(RowKey, Option<u64>)>,
    /// Rows to delete, with their parts.
    pub deletes: Vec<RowKey>,
    /// Rows to create or replace.
    pub puts: Vec<(RowKey, RowValue)>,
    /// The API response, so that a retried request gets the same one. It must hold no secret.
    pub response: Document,
}

/// Why a transaction was rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum TransactionError {
    /// A row changed after the transaction was decided.
    #[error("{0} was changed concurrently")]
    Conflict(RowKey),
    /// A row would refer to one that does not exist.
    #[error("{from} depends on {to}")]
    BrokenReference {
        /// The row that holds the reference.
        from: Box<RowKey>,
        /// The row that is missing or would be deleted.
        to: Box<RowKey>,
    },
}

/// All rows. A clone is cheap.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Table {
    pub(crate) rows: OrdMap<RowKey, Arc<Row>>,
    /// The number of transactions that were applied.
    pub(crate) transactions: u64,
    /// Pairs of a referenced row and a row that refers to it.
    referrers: OrdSet<(RowKey, RowKey)>,
    expiries: OrdSet<(Millis, RowKey)>,
    deadlines: OrdSet<(Millis, RowKey)>,
    by_content: content::Indexes,
    /// The number of resources of each kind that has any.
    counts: OrdMap<String, usize>,
    usage: usage::Usage,
}

impl Table {
    /// The row with this key.
    #[must_use]
    pub fn get(&self, key: &RowKey) -> Option<&Row> {
        self.rows.get(key).map(Arc::as_ref)
    }

    /// The cluster that owns the row with this key.
    #[must_use]
    pub fn owner(&self, key: &RowKey) -> Option<&ClusterName> {
        self.get(key)?.value.owner.as_ref()
    }

    /// The body of the resource with this id.
    #[must_use]
    pub fn read<T: Resource>(&self, id: &str) -> Option<T> {
        self.get(&RowKey::new(T::KIND, id))?.read()
    }

    /// Rises with every transaction.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.transactions
    }

    /// All rows, in key order.
    pub fn rows(&self) -> impl ExactSizeIterator<Item = &Row> {
        self.rows.values().map(Arc::as_ref)
    }

    /// The resources of one kind whose id starts with `prefix`, in id order and without their parts.
    pub fn resources<'a>(&'a self, kind: &str, prefix: &str) -> impl Iterator<Item = &'a Row> {
        self.resources_from(kind, prefix, "")
    }

    /// Like [`Self::resources`], but skips resources whose id sorts before `first`.
    pub fn resources_from<'a>(
        &'a self,
        kind: &str,
        prefix: &str,
        first: &str,
    ) -> impl Iterator<Item = &'a Row> {
        let rows = self.rows.range(RowKey::new(kind, prefix.max(first))..);
        rows.take_while(move |(key, _)| key.kind == kind && key.id.starts_with(prefix))
            .filter(|(key, _)| key.part.is_empty())
            .map(|(_, row)| row.as_ref())
    }

    /// The number of resources of one kind, without reading them.
    #[must_use]
    pub fn count(&self, kind: &str) -> usize {
        self.counts.get(kind).copied().unwrap_or(0)
    }

    /// The parts of a resource whose names start with `prefix`, in name order.
    pub fn parts<'a>(
        &'a self,
        of: &RowKey,
        prefix: &str,
    ) -> impl Iterator<Item = &'a Row> + use<'a> {
        self.parts_from(of, prefix, "")
    }

    /// Like [`Self::parts`], but skips parts whose name sorts before `least`.
    pub fn parts_from<'a>(
        &'a self,
        of: &RowKey,
        prefix: &str,
        least: &str,
    ) -> impl Iterator<Item = &'a Row> + use<'a> {
        let first = of.part(prefix);
        let rows = self
            .rows
            .range(of.part(prefix.max(least))..)
            .map(|(_, row)| row.as_ref());
        rows.take_while(move |row| {
            (&row.key.kind, &row.key.id) == (&first.kind, &first.id)
                && row.key.part.starts_with(&first.part)
        })
        .filter(|row| !row.key.part.is_empty())
    }

    /// The rows of one kind that refer to `to`, in id order.
    pub fn referrers_of_kind<'a>(
        &'a self,
        to: &RowKey,
        kind: &str,
    ) -> impl Iterator<Item = &'a Row> + use<'a> {
        let first = (to.clone(), RowKey::new(kind, ""));
        let pairs = self.referrers.range(first.clone()..);
        pairs
            .take_while(move |(to, from)| *to == first.0 && from.kind == first.1.kind)
            .filter_map(|(_, from)| self.get(from))
    }

    /// The rows that are due from `from` to `until`, the earliest first.
    pub fn due(&self, from: Millis, until: Millis) -> impl Iterator<Item = &Row> {
        self.deadlines
            .range((from, RowKey::new("", ""))..)
            .take_while(move |(at, _)| *at <= until)
            .filter_map(|(_, key)| self.get(key))
    }

    /// Applies a transaction, or changes nothing.
    pub(crate) fn transact(&mut self, transaction: &Transaction) -> Result<(), TransactionError> {
        for (key, expected) in &transaction.expected {
            if self.get(key).map(|row| row.version) != *expected {
                return Err(TransactionError::Conflict(key.clone()));
            }
        }
        let mut next = self.clone();
        next.transactions += 1;
        let deleted: Vec<RowKey> = transaction
            .deletes
            .iter()
            .flat_map(|key| next.delete(key))
            .collect();
        for (key, value) in &transaction.puts {
            let mut value = value.clone();
            value.owner = value.owner.or_else(|| next.owner(key).cloned());
            next.insert(Row {
                key: key.clone(),
                version: next.transactions,
                value,
            });
        }
        let added = transaction
            .puts
            .iter()
            .flat_map(|(from, value)| value.references.iter().map(move |to| (from, to)));
        let remaining = deleted
            .iter()
            .filter_map(|to| Some((next.referrer(to)?, to)));
        if let Some((from, to)) = added
            .chain(remaining)
            .find(|(_, to)| next.get(to).is_none())
        {
            let (from, to) = (Box::new(from.clone()), Box::new(to.clone()));
            return Err(TransactionError::BrokenReference { from, to });
        }
        *self = next;
        Ok(())
    }

    /// Deletes up to `limit` expired rows that no other row refers to.
    pub(crate) fn expire(&mut self, now: Millis, limit: usize) {
        let due = self.expiries.iter().take_while(|(at, _)| *at <= now);
        let due = due
            .map(|(_, key)| key)
            .filter(|key| self.referrer(key).is_none());
        for key in due.take(limit).cloned().collect::<Vec<_>>() {
            self.delete(&key);
        }
    }

    pub(crate) fn insert(&mut self, row: Row) {
        self.remove(&row.key);
        for to in &row.value.references {
            self.referrers.insert((to.clone(), row.key.clone()));
        }
        if let Some(at) = row.value.expires_at {
            self.expiries.insert((at, row.key.clone()));
        }
        if let Some(at) = row.value.due_at {
            self.deadlines.insert((at, row.key.clone()));
        }
        if row.key.part.is_empty() {
            *self.counts.entry(row.key.kind.clone()).or_insert(0) += 1;
        }
        self.by_content.add(&row);
        self.count_row(&row.key, &row.value, Direction::Add);
        self.rows.insert(row.key.clone(), Arc::new(row));
    }

    /// One of the rows that refer to `to`.
    #[must_use]
    pub fn referrer(&self, to: &RowKey) -> Option<&RowKey> {
        let mut pairs = self.referrers.range((to.clone(), RowKey::new("", ""))..);
        pairs
            .next()
            .filter(|(found, _)| found == to)
            .map(|(_, from)| from)
    }

    /// Removes a row and its parts, and returns their keys.
    fn delete(&mut self, key: &RowKey) -> Vec<RowKey> {
        let is_covered = |other: &&RowKey| {
            *other == key || key.part.is_empty() && other.kind == key.kind && other.id == key.id
        };
        let keys = self.rows.range(key.clone()..).map(|(key, _)| key);
        let keys: Vec<RowKey> = keys.take_while(is_covered).cloned().collect();
        keys.iter().for_each(|key| self.remove(key));
        keys
    }

    fn remove(&mut self, key: &RowKey) {
        let Some(row) = self.rows.remove(key) else {
            return;
        };
        for to in &row.value.references {
            self.referrers.remove(&(to.clone(), key.clone()));
        }
        if let Some(at) = row.value.expires_at {
            self.expiries.remove(&(at, key.clone()));
        }
        if let Some(at) = row.value.due_at {
            self.deadlines.remove(&(at, key.clone()));
        }
        self.by_content.remove(&row);
        self.count_row(key, &row.value, Direction::Remove);
        if key.part.is_empty() {
            match self.count(&key.kind) {
                1 => self.counts.remove(&key.kind),
                count => self.counts.insert(key.kind.clone(), count - 1),
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(id: &str) -> RowKey {
        RowKey::new("thing", id)
    }

    fn put(key: RowKey, references: &[RowKey], expires_at: Option<Millis>) -> Transaction {
        let value = RowValue {
            body: Document::default(),
            tags: Vec::new(),
            references: references.to_vec(),
            expires_at,
            due_at: None,
            owner: None,
        };
        Transaction {
            puts: vec![(key, value)],
            ..Transaction::default()
        }
    }

    fn delete(keys: &[RowKey]) -> Transaction {
        Transaction {
            deletes: keys.to_vec(),
            ..Transaction::default()
        }
    }

    #[test]
    fn a_row_that_was_recreated_has_a_new_version() {
        let mut table = Table::default();
        table.transact(&put(key("a"), &[], None)).unwrap();
        let stale = Transaction {
            expected: vec![(key("a"), Some(1))],
            ..delete(&[key("a")])
        };
        table.transact(&stale).unwrap();
        table.transact(&put(key("a"), &[], None)).unwrap();
        assert_eq!(
            table.transact(&stale),
            Err(TransactionError::Conflict(key("a")))
        );
    }

    #[test]
    fn a_transaction_that_breaks_a_reference_changes_nothing() {
        let mut table = Table::default();
        let child = put(key("subnet"), &[key("vpc")], None);
        assert!(table.transact(&child).is_err());
        assert_eq!(table, Table::default());
        table.transact(&put(key("vpc"), &[], None)).unwrap();
        table.transact(&child).unwrap();
        let before = table.clone();
        assert!(table.transact(&delete(&[key("vpc")])).is_err());
        assert_eq!(table, before);
        table
            .transact(&delete(&[key("vpc"), key("subnet")]))
            .unwrap();
        assert_eq!(table.rows().len(), 0);
    }

    #[test]
    fn parts_are_not_listed_and_expire_with_their_resource() {
        let mut table = Table::default();
        table
            .transact(&put(key("a"), &[], Some(Millis(10))))
            .unwrap();
        table.transact(&put(key("a").part("1"), &[], None)).unwrap();
        table.transact(&put(key("ab"), &[], None)).unwrap();
        table.expire(Millis(9), 10);
        assert_eq!(
            (table.resources("thing", "a").count(), table.rows().len()),
            (2, 3)
        );
        table.transact(&put(key("ab"), &[], None)).unwrap();
        assert_eq!((table.count("thing"), table.count("other")), (2, 0));
        table.expire(Millis(10), 10);
        assert_eq!(table.count("thing"), 1);
        assert!(table.rows().map(|row| &row.key).eq([&key("ab")]));
    }
}
