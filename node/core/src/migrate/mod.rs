//! What the code knows of earlier releases: the rules that replay their logs, and the gate between release 0.3 and the current rules.
//!
//! The current rules restrict traffic and placement that 0.3 allowed. When the state version rises in a cluster that is in use, a
//! row marks the migration as pending. The leader then writes the resources that keep existing connections, and deletes the row.

mod replay;

use quorate_resources::Empty;

pub(crate) use self::replay::ReplayRule;

use crate::documents::Document;
use crate::state::InstanceVersion;
use crate::table::{RowKey, RowValue, Transaction};
use crate::version::Raise;
use crate::{Command, State, StateVersion};

/// The oldest release whose agents a node accepts, as its major and minor number.
const OLDEST_AGENT: (u64, u64) = (0, 3);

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

impl InstanceVersion {
    /// Whether nodes refuse the agent for its age. Its tasks keep running, so its silence does not mean that they are lost.
    #[must_use]
    pub fn is_too_old(&self) -> bool {
        let mut numbers = self.agent_version.split('.').map(str::parse::<u64>);
        match (numbers.next(), numbers.next()) {
            (Some(Ok(major)), Some(Ok(minor))) => (major, minor) < OLDEST_AGENT,
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_agent_from_before_the_previous_release_is_too_old() {
        let is_too_old = |text: &str| {
            InstanceVersion {
                agent_version: text.to_owned(),
                ..InstanceVersion::default()
            }
            .is_too_old()
        };
        assert!(["0.1.0", "0.2.0", "0.2.11"].into_iter().all(is_too_old));
        assert!(
            !["0.3.0", "0.10.0", "1.105.1", "", env!("CARGO_PKG_VERSION")]
                .into_iter()
                .any(is_too_old)
        );
    }
}
