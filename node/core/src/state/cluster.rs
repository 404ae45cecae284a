//! The stored record of an ECS cluster.

use serde::{Deserialize, Serialize};

use crate::documents::{Capacity, Document, Tags};
use crate::ids::ClusterName;
use crate::time::Millis;

/// The lifecycle status of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClusterStatus {
    /// Takes instances and tasks.
    Active,
    /// Deleted, but Describe calls still return it.
    Inactive,
}

impl ClusterStatus {
    /// Its name in ECS.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Active => "ACTIVE",
            Self::Inactive => "INACTIVE",
        }
    }
}

/// A cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    /// Its name, unique.
    pub name: ClusterName,
    /// ACTIVE or INACTIVE.
    pub status: ClusterStatus,
    /// When it was created or last reactivated.
    pub created_at: Millis,
    /// Its tags.
    pub tags: Tags,
    /// The request's other members, such as `settings` and `configuration`, verbatim.
    pub document: Document,
    /// The capacity providers and the default strategy.
    #[serde(default)]
    pub capacity: Capacity,
}
