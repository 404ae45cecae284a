//! Names a volume's repositories, and says which cluster may change each.
//!
//! The owner's id is part of a repository's path. A restored cluster has a new id, so it writes to new repositories. It only
//! reads the repositories of the original cluster, which may still be running. A cluster's *ancestors* are the clusters that it
//! was restored from.

use quorate_core::State;
use quorate_core::restoration::Restoration;
use quorate_services_base::keychain::Keychain;
use quorate_services_base::records::Record;
use serde::{Deserialize, Serialize};

use super::policy::BLOB_STORE;
use super::rows::{Backup, Volume};

/// Tells the repositories of one volume apart.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepositoryId {
    /// The id of the volume's first job. The path and the password derive from it.
    pub seed: String,
    /// The fingerprint of the key from which the password derives.
    pub key: String,
    /// The [`Restoration::id`] of the cluster that writes there.
    pub owner: String,
    /// Set if the off-site backup keeps this repository as a copy of the repository at that destination.
    pub copy_of: Option<String>,
}

/// The content of a repository's `quorate.json`. With the key file, it is enough to open the repository.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Descriptor {
    /// `CLUSTER/NAME`.
    pub volume: String,
    /// The [`State::origin`] of the owner.
    pub origin: String,
    #[serde(flatten)]
    pub id: RepositoryId,
}

impl Descriptor {
    pub const FILE: &str = "quorate.json";

    pub fn new(state: &State, volume: &Record<Volume>, id: RepositoryId) -> Self {
        Self {
            volume: volume.id().to_owned(),
            origin: state.origin(),
            id,
        }
    }

    /// The repository's path below its destination.
    pub fn path(&self) -> String {
        self.id.path(&self.volume)
    }

    /// The repository's password. `None` if the key file belongs to another deployment.
    pub fn password(&self, keychain: &Keychain) -> Option<String> {
        self.id.password(keychain, &self.volume)
    }
}

impl RepositoryId {
    /// The repository's path. It contains a hash, so that two deployments can share a destination.
    pub(super) fn path(&self, volume: &str) -> String {
        let (cluster, name) = volume.split_once('/').unwrap_or_default();
        let source = self.copy_of.as_deref().unwrap_or_default();
        let unique = quorate_services_base::request::derived_id(
            "",
            format_args!("{volume} {}{source}", self.seed),
        );
        let dot = if self.owner.is_empty() { "" } else { "." };
        let suffix = if source.is_empty() { "" } else { ".copy" };
        format!(
            "{cluster}/{name:.200}{unique:.13}{dot}{}{suffix}",
            self.owner
        )
    }

    pub(super) fn password(&self, keychain: &Keychain, volume: &str) -> Option<String> {
        let derived =
            keychain.derive_from_each(&format!("volume repository {volume} {}", self.seed));
        derived
            .into_iter()
            .find(|(key, _)| *key == self.key)
            .map(|(_, bytes)| hex::encode(bytes))
    }
}

/// The cluster's identity at destinations. A cluster that was never restored has the default identity.
pub fn identity(state: &State) -> Restoration {
    Restoration::of(state).unwrap_or_default()
}

impl Volume {
    /// The repository that a backup or a job refers to.
    pub fn repository_at(&self, position: Option<usize>) -> RepositoryId {
        let other = position.and_then(|at| self.repositories.get(at)).cloned();
        other.unwrap_or_else(|| RepositoryId {
            seed: self.repository.clone(),
            key: self.key.clone(),
            ..RepositoryId::default()
        })
    }

    /// The inverse of [`Self::repository_at`]. It adds a repository that is new.
    pub(super) fn position_of(&mut self, id: &RepositoryId) -> Option<usize> {
        if *id != self.repository_at(None) && !self.repositories.contains(id) {
            self.repositories.push(id.clone());
        }
        self.repositories.iter().position(|it| it == id)
    }

    /// The repository to which this cluster writes. The files of the blob store are rows of the state, so they need no owner.
    pub fn own_repository(&self, me: &Restoration, destination: &str) -> RepositoryId {
        let owner = if destination == BLOB_STORE {
            String::new()
        } else {
            me.id.clone()
        };
        RepositoryId {
            owner,
            ..self.repository_at(None)
        }
    }

    /// Whether this cluster wrote the backup's repository.
    pub fn is_own(&self, me: &Restoration, backup: &Backup) -> bool {
        backup.destination == BLOB_STORE
            || !backup.is_of_other_cluster && self.repository_at(backup.repository).owner == me.id
    }

    /// Whether an ancestor has made a backup after it should have been gone.
    pub fn shows_original_running(&self, me: &Restoration) -> bool {
        self.history()
            .any(|it| !self.is_own(me, it) && it.started_at > me.taken_over_at.unwrap_or(me.at))
    }

    /// Checks that this cluster may delete the backup. The error gives the reason why not.
    pub fn check_deletion(&self, me: &Restoration, backup: &Backup) -> Result<(), &'static str> {
        Err(if self.is_own(me, backup) {
            return Ok(());
        } else if backup.is_of_other_cluster {
            "another cluster made that backup, and only that cluster deletes it"
        } else if me.taken_over_at.is_none() {
            "that backup belongs to the cluster from which this cluster was restored. If the original cluster is gone for good, run `quorate backup take-over`"
        } else if self.shows_original_running(me) {
            "that backup belongs to the original cluster, which has made backups since the take-over. Shut the original cluster down, then run `quorate backup take-over --force`"
        } else {
            return Ok(());
        })
    }
}
