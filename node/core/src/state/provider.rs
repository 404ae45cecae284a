//! The stored record of a capacity provider. FARGATE and FARGATE_SPOT always exist, and have no record.

use serde::{Deserialize, Serialize};

use crate::documents::{Document, ProviderSpec, Tags};
use crate::ids::ProviderName;
use crate::time::Millis;

/// The lifecycle status of a capacity provider.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProviderStatus {
    /// May be attached to clusters.
    Active,
    /// Deleted, but Describe calls still return it.
    Inactive,
}

impl ProviderStatus {
    /// Its name in ECS.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Active => "ACTIVE",
            Self::Inactive => "INACTIVE",
        }
    }
}

/// A capacity provider.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CapacityProvider {
    /// Its name, unique.
    pub name: ProviderName,
    /// ACTIVE or INACTIVE.
    pub status: ProviderStatus,
    /// The creation request with later updates applied, without the name and the tags.
    pub document: Document,
    /// The parsed form of `document`.
    pub spec: ProviderSpec,
    /// Its tags.
    pub tags: Tags,
    /// When it was created or last reactivated.
    pub created_at: Millis,
    /// When it was updated last.
    pub updated_at: Option<Millis>,
}
