//! The gate between the rules of release 0.3 and the current rules.
//!
//! The current rules restrict traffic and placement that 0.3 allowed. When the state version rises in a cluster that is in use, a
//! row marks the migration as pending. The leader then writes the resources that keep existing connections, and deletes the row.

use quorate_resources::Empty;

use crate::documents::Document;
use crate::table::{RowKey, RowValue, Transaction};
use crate::{State, StateVersion};

const PENDING: &str = "quorate:pending-migration";

/// The key of the row that exists until the migration has been written.
#[must_use]
pub fn pending_key() -> RowKey {
    RowKey::new(PENDING, "safe-defaults")
}

/// The transaction that marks the migration as pending, if raising the version to `to` needs a migration.
pub(crate) fn begin(state: &State, to: StateVersion) -> Option<Transaction> {
    let is_crossed =
        state.version() < StateVersion::SAFE_DEFAULTS && to >= StateVersion::SAFE_DEFAULTS;
    let is_in_use = state.definitions().next().is_some() || state.instances().next().is_some();
    (is_crossed && is_in_use).then(|| Transaction {
        puts: vec![(pending_key(), RowValue::of(Document::of(&Empty {})))],
        ..Transaction::default()
    })
}

impl State {
    /// Whether the state version has risen, and the leader has yet to write the migration.
    #[must_use]
    pub fn awaits_migration(&self) -> bool {
        self.table().count(PENDING) > 0
    }

    /// Whether the current rules apply. Until then, the cluster behaves as release 0.3 does.
    #[must_use]
    pub fn is_migrated(&self) -> bool {
        self.version() >= StateVersion::SAFE_DEFAULTS && !self.awaits_migration()
    }
}
