//! What the code knows of earlier releases: the rules that replay their logs, and the gate between release 0.3 and the current rules.
//!
//! The current rules restrict traffic and placement that 0.3 allowed. When the state version rises in a cluster that is in use, a
//! row marks the migration as pending. The leader then writes the resources that keep existing connections, and deletes the row.

mod replay;

use quorate_resources::Empty;

pub(crate) use self::replay::Rule;

use crate::documents::Document;
use crate::table::{RowKey, RowValue, Transaction};
use crate::version::Raise;
use crate::{Command, State, StateVersion};

const PENDING: &str = "quorate:pending-migration";

/// The key of the row that exists until the migration has been written.
#[must_use]
pub fn pending_key() -> RowKey {
    RowKey::new(PENDING, "safe-defaults")
}

/// The command that brings a restored state to the base version, so that the commands of the restore have today's effects.
#[must_use]
pub fn raise_to_base(state: &State) -> Option<Command> {
    let raise = Raise {
        to: StateVersion::BASE,
        members: Vec::new(),
    };
    (!state.has_base_version()).then_some(Command::RaiseVersion(raise))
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
    /// Whether the cluster takes writes; see [`StateVersion::BASE`].
    #[must_use]
    pub fn has_base_version(&self) -> bool {
        self.version() >= StateVersion::BASE
    }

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
