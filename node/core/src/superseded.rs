//! Records the Raft clusters that this cluster replaced through `recover` or `backup restore`, as rows of the generic table.

use crate::documents::Document;
use crate::table::{RowKey, RowValue, Transaction};
use crate::{Command, State, StateVersion};

const KIND: &str = "quorate:superseded";

/// The ids of the superseded clusters.
pub fn clusters(state: &State) -> impl Iterator<Item = &str> {
    state
        .table()
        .resources(KIND, "")
        .map(|row| row.key.id.as_str())
}

/// The command that records a cluster as superseded. `None` for a state of the first release, which has no generic table.
#[must_use]
pub fn record(state: &State, cluster_id: &str) -> Option<Command> {
    let value = RowValue {
        body: Document::default(),
        tags: Vec::new(),
        references: Vec::new(),
        expires_at: None,
        due_at: None,
        owner: None,
    };
    let transaction = Transaction {
        puts: vec![(RowKey::new(KIND, cluster_id), value)],
        ..Transaction::default()
    };
    (state.version() >= StateVersion::WORKLOADS).then(|| Command::Transact(Box::new(transaction)))
}
