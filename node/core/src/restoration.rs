//! What a cluster knows about the `backup restore` or `recover` that created it. A cluster that was founded has no such row.
//!
//! The original cluster may still run. So a restored cluster has its own id at destinations, and does not act outside itself until it is known
//! to replace the original.

use quorate_resources::Resource;
use serde::{Deserialize, Serialize};

use crate::state::Instance;
use crate::table::{Row, RowKey};
use crate::{Millis, State};

/// How a restored cluster relates to the original cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    /// The cluster is a rehearsal, and never replaces the original.
    #[default]
    Drill,
    /// Nothing shows yet that the original is gone.
    Standby,
    /// An agent of the original has connected, or an operator has confirmed that the original is gone.
    Active,
}

/// The newest restore or recovery in the cluster's history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restoration {
    /// Names this cluster as the owner of files at destinations. Later restores have greater ids, and a founded cluster has the empty id.
    pub id: String,
    /// The ids of the clusters whose state this cluster continues.
    pub ancestors: Vec<String>,
    /// The time of the restore.
    pub at: Millis,
    /// The time of the last entry in the restored state.
    pub state_at: Millis,
    /// How far the cluster may act.
    pub mode: Mode,
    /// When an operator allowed the cluster to delete the data of its ancestors.
    pub taken_over_at: Option<Millis>,
}

impl Resource for Restoration {
    const KIND: &'static str = "quorate:restoration";
}

impl Restoration {
    /// The id of the only row.
    pub const ROW_ID: &str = "newest";

    /// The row that the restore wrote.
    #[must_use]
    pub fn row(state: &State) -> Option<&Row> {
        (state.table().count(Self::KIND) > 0)
            .then(|| state.table().get(&RowKey::new(Self::KIND, Self::ROW_ID)))?
    }

    /// `None` in a cluster that was founded. An unreadable row counts as a drill, which allows the least.
    #[must_use]
    pub fn of(state: &State) -> Option<Self> {
        Self::row(state).map(|row| row.read().unwrap_or_default())
    }

    /// Whether the instance joined the original cluster, before the backup.
    #[must_use]
    pub fn inherited(&self, instance: &Instance) -> bool {
        instance.registered_at <= self.state_at
    }
}

impl State {
    /// How far the cluster may act. A founded cluster is active.
    #[must_use]
    pub fn mode(&self) -> Mode {
        Restoration::of(self).map_or(Mode::Active, |it| it.mode)
    }

    /// Identifies the founding of the cluster by the store of its first node. A restore keeps it, and a new founding with the same settings does not.
    #[must_use]
    pub fn origin(&self) -> String {
        let stores = self
            .nodes()
            .filter_map(|node| Some((node.recorded_at, node.store?.to_string())));
        format!("{:.8}", stores.min().unwrap_or_default().1)
    }
}
