//! Keeps a copy of the security settings in the data directory. A node needs them to connect to the other nodes, before it can
//! receive the Raft log.

use std::io;
use std::path::Path;

use quorate_pki::Authorities;
use quorate_services::keychain::{remove_secret, write_secret};
use quorate_services::security::SecuritySettings;
use serde::{Deserialize, Serialize};

use crate::files::{Files as _, Fs};

pub(super) const FILE: &str = "security.json";
/// The CA's certificates, for clients.
pub(crate) const BUNDLE: &str = "ca.pem";

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Stored {
    pub(crate) settings: SecuritySettings,
    /// Every member has completed a TLS handshake with this node.
    pub(crate) has_verified_nodes: bool,
}

impl Stored {
    pub(crate) fn requires_node_tls(&self) -> bool {
        self.has_verified_nodes || self.settings.is_closed
    }

    pub(crate) fn encode(&self) -> String {
        serde_json::to_string(self).expect("settings are plain data")
    }
}

/// Reads the settings. If the file is missing, returns the defaults, which allow connections without TLS.
pub(super) fn load(data_dir: &Path) -> io::Result<Stored> {
    match Fs.read(&data_dir.join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Stored::default()),
        bytes => Ok(serde_json::from_slice(&bytes?)?),
    }
}

pub(crate) fn save(data_dir: &Path, stored: &Stored) -> io::Result<()> {
    write_secret(&data_dir.join(FILE), &stored.encode())
}

/// Deletes the settings, before the directory is used for another cluster.
pub(crate) fn remove(data_dir: &Path) -> io::Result<()> {
    remove_secret(&data_dir.join(FILE))
}

/// Writes the CA's certificates for clients. The node does not read this file, so a failure is only logged.
pub(super) fn save_bundle(data_dir: &Path, authorities: &Authorities) {
    if let Err(error) = write_secret(&data_dir.join(BUNDLE), &authorities.bundle()) {
        tracing::warn!(%error, "{BUNDLE} cannot be written; `quorate ca show` prints it");
    }
}
