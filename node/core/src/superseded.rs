//! Records the Raft clusters that this cluster replaced through `recover` or `backup restore`, as rows of the generic table.

use crate::documents::Document;
use crate::table::{RowKey, RowValue, Transaction};
use crate::{Command, State};

const KIND: &str = "quorate:superseded";

/// The ids of the superseded clusters.
pub fn clusters(state: &State) -> impl Iterator<Item = &str> {
    state
        .table()
        .resources(KIND, "")
        .map(|row| row.key.id.as_str())
}

/// The command that records a cluster as superseded.
#[must_use]
pub fn record(cluster_id: &str) -> Command {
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
    Command::Transact(Box::new(transaction))
}
