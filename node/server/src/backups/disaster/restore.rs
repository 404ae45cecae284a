//! Creates the first node of a new cluster from a backup.

use std::io::{self, BufReader};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_core::State;
use quorate_core::ids::{NodeId, StoreId};
use quorate_core::restoration::Mode;
use quorate_core::snapshot::Digest;
use quorate_proto::peer;
use quorate_raft::{
    About, BackupError, BootstrapOptions, EngineKind, Member, NewClusterError, force_new_cluster,
    read_backup,
};
use quorate_services::keychain::{Keychain, decrypted};
use quorate_services::lifecycle::restoration::first_commands;
use quorate_services::records::Changes;
use quorate_services::security::SecuritySettings;

use super::directory;
use crate::files::{Files, Fs, Open, Sequential};
use crate::security::store::{self, Stored};
use crate::{clock, entropy};

/// The size of the read buffer. It is large, because a backup is read sequentially.
const READ_BYTES: usize = 1 << 20;

/// The settings of the node that a restore creates.
#[derive(Clone, Debug)]
pub struct RestoredNode {
    /// The data directory. It must be empty, except for a key file and blobs.
    pub data_dir: PathBuf,
    /// The path of the key file, which may be put there later.
    pub key_file: PathBuf,
    /// The node's id. The default is the lowest member id in the backup.
    pub node: Option<u64>,
    /// The address for nodes and agents. The default is the node's peer address in the backup.
    pub peer_address: Option<String>,
    /// The address for API clients. The default is the node's API address in the backup.
    pub api_address: Option<String>,
    /// The log engine.
    pub log_engine: EngineKind,
}

/// The result of a successful restore.
#[derive(Clone, Debug)]
pub struct Restored {
    /// The backup's header.
    pub about: About,
    /// The digest of its state, computed from what is on the new disk.
    pub digest: Digest,
    /// The new cluster.
    pub cluster_id: String,
    /// The new cluster's only node.
    pub node: Member,
    /// The restored state.
    pub state: State,
    /// Whether the key file matches the backup.
    pub key_file: KeyFile,
}

/// Whether a key file can decrypt the access keys in a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyFile {
    /// There are no access keys in the backup.
    Unneeded,
    /// The key file decrypts the access keys.
    Fits,
    /// The key file is missing or unusable. The string is the error.
    Missing(String),
    /// The key file lacks a key that the backup needs. The string is the key file's fingerprint.
    Other(String),
}

/// Why a backup is not restored. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The file cannot be opened.
    #[error("could not open {}", path.display())]
    Open {
        /// The backup's path.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The file is not a backup that can be restored.
    #[error("{} cannot be restored", path.display())]
    Backup {
        /// The backup's path.
        path: PathBuf,
        /// The problem.
        source: BackupError,
    },
    /// The data directory is not empty.
    #[error("{} is not empty ({found} is there); a backup can be restored only into an empty directory", path.display())]
    NotEmpty {
        /// The directory.
        path: PathBuf,
        /// An entry of the directory.
        found: String,
    },
    /// The directory cannot be used.
    #[error("could not use {} as a data directory", path.display())]
    Directory {
        /// The data directory.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The node's addresses are unknown.
    #[error("the backup has no address of node {node}; pass --peer-address and --api-address")]
    NoAddress {
        /// The node's id.
        node: u64,
    },
    /// The new node cannot be written.
    #[error("could not write the new node's files")]
    Write(#[from] NewClusterError),
}

/// Restores the backup in the file. Takes as long as reading it and writing it twice.
///
/// # Errors
/// [`RestoreError`].
pub fn restore(backup: &Path, target: &RestoredNode) -> Result<Restored, RestoreError> {
    target.check()?;
    restore_state(
        load(backup, &target.key_file)?,
        target,
        None,
        Changes::default(),
    )
}

impl RestoredNode {
    fn unusable(&self, source: io::Error) -> RestoreError {
        RestoreError::Directory {
            path: self.data_dir.clone(),
            source,
        }
    }

    /// Refuses a data directory that is in use.
    ///
    /// # Errors
    /// [`RestoreError::NotEmpty`] or [`RestoreError::Directory`].
    pub fn check(&self) -> Result<(), RestoreError> {
        let found = directory::conflicting_entries(&self.data_dir, &self.key_file)
            .map_err(|source| self.unusable(source))?;
        if found.is_empty() {
            return Ok(());
        }
        Err(RestoreError::NotEmpty {
            path: self.data_dir.clone(),
            found: found.join(", "),
        })
    }
}

/// Restores a backup that has been read. The new cluster applies `changes` before it does anything else. With
/// `drill_destinations`, it is a drill whose tasks may reach those ranges.
///
/// # Errors
/// [`RestoreError`].
pub fn restore_state(
    (about, state, digest): Loaded,
    target: &RestoredNode,
    drill_destinations: Option<&[ipnet::Ipv4Net]>,
    mut changes: Changes,
) -> Result<Restored, RestoreError> {
    let is_drill = drill_destinations.is_some();
    let data_dir = &target.data_dir;
    let unusable = |source| target.unusable(source);
    target.check()?;
    let mut commands = first_commands(
        &state,
        if is_drill { Mode::Drill } else { Mode::Standby },
        clock::wall(),
    );
    if let Some(destinations) = drill_destinations {
        quorate_services::lifecycle::restoration::configure_drill(
            &state,
            destinations,
            &mut changes,
        );
    }
    commands.extend((!changes.is_empty()).then(|| changes.into_command()));
    let node = node(&about, target)?;
    // The state records each node's store id, and refuses another store under the same node id. The old disk is not part of the
    // new cluster, so its store id can be reused.
    let known = state.node(node.node).and_then(|record| record.store);
    let store = known.unwrap_or_else(|| StoreId::from_u128(entropy::number()));
    Fs.create_dir_all(data_dir).map_err(unusable)?;
    let made = directory::unfinished(data_dir).map_err(unusable)?;
    let beginning = BootstrapOptions {
        state: &state,
        replaces: if is_drill { "" } else { &about.cluster_id },
        commands,
        term: about.term,
        node: node.clone(),
        store,
        engine: target.log_engine,
        files: Arc::new(Fs),
        at: clock::wall(),
    };
    let cluster_id = force_new_cluster(&made, &beginning)?;
    directory::put_in_place(data_dir).map_err(unusable)?;
    // Saving the security settings makes the node require TLS from its first start. It also keeps the node from starting with a
    // key file that lacks the key in use.
    let settings = SecuritySettings::of(&state);
    if settings.is_closed {
        let stored = Stored {
            settings,
            has_verified_nodes: true,
        };
        store::save(data_dir, &stored).map_err(unusable)?;
    }
    Ok(Restored {
        key_file: key_file(&about, &state, &target.key_file),
        about,
        digest,
        state,
        cluster_id,
        node,
    })
}

/// A backup's header, its state, and the digest of that state.
pub type Loaded = (About, State, Digest);

/// Reads a backup from a file. The key file is needed only if the backup is encrypted.
///
/// # Errors
/// [`RestoreError::Open`] or [`RestoreError::Backup`].
pub fn load(path: &Path, key_file: &Path) -> Result<Loaded, RestoreError> {
    let file = Fs.open(path, Open::Read);
    let file = file.map_err(|source| RestoreError::Open {
        path: path.to_owned(),
        source,
    })?;
    let file = BufReader::with_capacity(READ_BYTES, Sequential::new(file));
    let keychain = || Keychain::load(key_file).map_err(|error| error.to_string());
    let file = decrypted(file, keychain).map_err(|source| RestoreError::Open {
        path: path.to_owned(),
        source,
    })?;
    read_backup(file).map_err(|source| RestoreError::Backup {
        path: path.to_owned(),
        source,
    })
}

/// The new node's id and addresses. Values that `target` omits come from the backup.
fn node(about: &About, target: &RestoredNode) -> Result<Member, RestoreError> {
    let first = about.members.iter().map(|member| member.node).min();
    let node = target.node.or(first).unwrap_or(1);
    let known = about.members.iter().find(|member| member.node == node);
    let address = |given: &Option<String>, of: fn(&peer::Member) -> &String| {
        let address = given
            .clone()
            .or_else(|| known.map(|known| of(known).clone()));
        address.ok_or(RestoreError::NoAddress { node })
    };
    Ok(Member {
        node: NodeId(node),
        peer_address: address(&target.peer_address, |known| &known.peer_address)?,
        api_address: address(&target.api_address, |known| &known.api_address)?,
    })
}

/// Whether the access keys in a backup can be opened with the key file at `path`.
fn key_file(about: &About, state: &State, path: &Path) -> KeyFile {
    if about.key_file.is_empty() {
        // The backup needs no key file, so the new deployment starts with its own.
        let made = Keychain::load_or_make(path);
        return made.map_or_else(
            |error| KeyFile::Missing(error.to_string()),
            |_| KeyFile::Unneeded,
        );
    }
    let mut needed = state
        .access_keys()
        .map(|key| &key.secret.with)
        .chain([&about.key_file]);
    match Keychain::load(path) {
        Ok(keychain) if needed.all(|key| keychain.has(key)) => KeyFile::Fits,
        Ok(keychain) => KeyFile::Other(keychain.fingerprint().to_owned()),
        Err(error) => KeyFile::Missing(error.to_string()),
    }
}
