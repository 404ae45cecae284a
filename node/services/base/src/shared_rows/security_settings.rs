//! The cluster's security settings and its CA, as a row of the generic table.

use quorate_aws::exception::Exception;
use quorate_core::documents::Document;
use quorate_core::table::RowKey;
use quorate_core::{Command, Millis, State};
use quorate_pki::{Authorities, Seed};
use serde::{Deserialize, Serialize};

use crate::keychain::Keychain;
use crate::records::{Changes, Encrypted, Record, Resource};

const ID: &str = "cluster";

/// A cluster without this row is open and has its first CA.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct SecuritySettings {
    /// Rises with every change.
    pub revision: u64,
    /// Plain HTTP and agents without a token are refused.
    pub is_closed: bool,
    /// A role that does not exist is an error.
    pub requires_roles: bool,
    /// The oldest generation of the CA that is trusted.
    pub first_trusted: usize,
    /// The seed of each CA generation after the first. The first generation derives from the key file.
    pub rotated: Vec<Encrypted>,
    /// Each key of the key file that was put into use by a rotation, and when; the oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<(String, Millis)>,
    /// The row cannot be read, so the cluster counts as closed and its CA is unknown.
    #[serde(skip)]
    pub(crate) is_unreadable: bool,
}

impl Resource for SecuritySettings {
    const KIND: &'static str = "quorate:security";
}

impl SecuritySettings {
    /// The current settings.
    #[must_use]
    pub fn of(state: &State) -> Self {
        Self::record(state).data
    }

    /// The settings of a cluster that `quorate init` creates.
    #[must_use]
    pub fn founded() -> Self {
        Self {
            revision: 1,
            is_closed: true,
            requires_roles: true,
            ..Self::default()
        }
    }

    /// The command that stores these settings in a cluster that has none yet.
    #[must_use]
    pub fn into_command(self) -> Command {
        let mut changes = Changes::default();
        changes.put(&Record::new(ID, self));
        Command::Transact(Box::new(changes.into_transaction(Document::default())))
    }

    /// The CA. Fails if the key file is another cluster's.
    pub fn authorities(&self, keychain: &Keychain) -> Result<Authorities, Exception> {
        if self.is_unreadable {
            return Err(Exception::server(
                "The record of the cluster's security settings cannot be read.",
            ));
        }
        let seed = |encrypted: &Encrypted| {
            let seed = hex::FromHex::from_hex(encrypted.decrypt(keychain, &Self::key())?);
            seed.map_err(|_| Exception::server("The key of the CA is damaged."))
        };
        let rotated: Vec<Seed> = self.rotated.iter().map(seed).collect::<Result<_, _>>()?;
        Ok(Authorities::new(
            &keychain.derive("certificate authority"),
            &rotated,
            self.first_trusted,
        ))
    }

    /// How often the CA was rotated.
    pub fn generation(&self) -> usize {
        self.rotated.len()
    }

    pub fn key() -> RowKey {
        RowKey::new(Self::KIND, ID)
    }

    pub fn record(state: &State) -> Record<Self> {
        let absent = || match state.table().get(&Self::key()) {
            Some(_) => Self {
                is_unreadable: true,
                ..Self::founded()
            },
            None => Self::default(),
        };
        Record::get(state, ID).unwrap_or_else(|| Record::new(ID, absent()))
    }

    pub fn is_rotating(&self) -> bool {
        self.first_trusted < self.rotated.len()
    }
}

impl SecuritySettings {
    /// When a key that was in use was replaced.
    pub fn replaced_at(&self, keychain: &Keychain, fingerprint: &str) -> Option<Millis> {
        let later = self.keys.iter().map(|(key, _)| key.as_str());
        let mut used = [keychain.fingerprint()].into_iter().chain(later);
        Some(self.keys.get(used.position(|key| key == fingerprint)?)?.1)
    }

    /// Makes the keychain seal with the key in use.
    ///
    /// # Errors
    /// If the key file lacks that key.
    pub fn select_key(&self, keychain: &Keychain) -> Result<(), Exception> {
        let current = self
            .keys
            .last()
            .map_or(keychain.fingerprint(), |(key, _)| key);
        if keychain.select(current) {
            return Ok(());
        }
        Err(Exception::server(format!(
            "The key file lacks the key {current}, which a rotation added. Copy the key file from another node."
        )))
    }
}
