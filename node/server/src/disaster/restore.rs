//! A backup becomes the first node of a new cluster.

use std::io::{self, BufReader};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_api::keychain::{Keychain, decrypted};
use quorate_api::records::Changes;
use quorate_api::restoration::first_commands;
use quorate_api::security::Settings;
use quorate_core::ids::{NodeId, StoreId};
use quorate_core::restoration::Mode;
use quorate_core::snapshot::Digest;
use quorate_core::{State, StateVersion};
use quorate_proto::peer;
use quorate_raft::{
    About, BackupError, BootstrapOptions, EngineKind, Member, NewClusterError, force_new_cluster,
    read_backup,
};

use super::directory;
use crate::files::{Files, Fs, Open, Sequential};
use crate::security::store::{self, Stored};
use crate::{clock, entropy};

/// A read from the disk; large, because all is read in order.
const READ_BYTES: usize = 1 << 20;

/// The node that a backup becomes.
#[derive(Clone, Debug)]
pub struct Target {
    /// Its data directory, in which there must be nothing but a key file.
    pub data_dir: PathBuf,
    /// Its key file, which may be put there later.
    pub key_file: PathBuf,
    /// Its id. Unset it is that of the first node that the backup knows.
    pub node: Option<u64>,
    /// Where nodes and agents reach it. Unset it is where the backup knows that node.
    pub peer_address: Option<String>,
    /// Where people reach it. The same.
    pub api_address: Option<String>,
    /// The log engine.
    pub log_engine: EngineKind,
}

/// What came of it.
#[derive(Clone, Debug)]
pub struct Restored {
    /// The backup's header.
    pub about: About,
    /// The digest of its state, computed from what is on the new disk.
    pub digest: Digest,
    /// The new cluster.
    pub cluster_id: String,
    /// Its node.
    pub node: Member,
    /// The state in it.
    pub state: State,
    /// How the key file is.
    pub key_file: KeyFile,
}

/// How a key file and the access keys of a backup are to each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyFile {
    /// There are no access keys in the backup.
    Unneeded,
    /// It opens them.
    Fits,
    /// It is not there, or cannot be used.
    Missing(String),
    /// It is another one.
    Other(String),
}

/// Why a backup is not restored. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The file cannot be opened.
    #[error("open {}", path.display())]
    Open {
        /// Which.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// It is no backup that can be restored.
    #[error("{} cannot be restored", path.display())]
    Backup {
        /// Which.
        path: PathBuf,
        /// The problem.
        source: BackupError,
    },
    /// There is something in the directory.
    #[error("{} is not empty ({found} is there); a backup can be restored only into an empty directory", path.display())]
    NotEmpty {
        /// The directory.
        path: PathBuf,
        /// An entry of the directory.
        found: String,
    },
    /// The directory cannot be used.
    #[error("use {} as a data directory", path.display())]
    Directory {
        /// Which.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The node's addresses are unknown.
    #[error("the backup has no address of node {node}; pass --peer-address and --api-address")]
    NoAddress {
        /// Which.
        node: u64,
    },
    /// The state cannot record that it is a drill.
    #[error("the backup is of the first release, and cannot be restored with --drill")]
    TooOldForDrill,
    /// The new node cannot be written.
    #[error("write the new node")]
    Write(#[from] NewClusterError),
}

/// Restores the backup in the file. Takes as long as reading it and writing it twice.
///
/// # Errors
/// [`RestoreError`].
pub fn restore(backup: &Path, target: &Target) -> Result<Restored, RestoreError> {
    target.check()?;
    restore_state(
        load(backup, &target.key_file)?,
        target,
        false,
        Changes::default(),
    )
}

impl Target {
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
        let found = directory::in_the_way(&self.data_dir, &self.key_file)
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

/// Restores a backup that has been read. The new cluster applies `changes` before it does anything else.
///
/// # Errors
/// [`RestoreError`].
pub fn restore_state(
    (about, state, digest): Loaded,
    target: &Target,
    is_drill: bool,
    changes: Changes,
) -> Result<Restored, RestoreError> {
    let data_dir = &target.data_dir;
    let unusable = |source| target.unusable(source);
    target.check()?;
    if is_drill && state.version() < StateVersion::WORKLOADS {
        return Err(RestoreError::TooOldForDrill);
    }
    let mut commands = first_commands(
        &state,
        if is_drill { Mode::Drill } else { Mode::Standby },
        clock::wall(),
    );
    commands.extend((!changes.is_empty()).then(|| changes.into_command()));
    let node = node(&about, target)?;
    // The state knows its nodes with their disks, and refuses another under the same id. The old disk is no part of this cluster: its id is free.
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
    // So the node is closed from its first moment, and does not start with a key file that lacks the key in use.
    let settings = Settings::of(&state);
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

/// The node as asked for, and in all else as the backup knows it.
fn node(about: &About, target: &Target) -> Result<Member, RestoreError> {
    let first = about.members.iter().map(|member| member.node).min();
    let node = target.node.or(first).unwrap_or(1);
    let known = about.members.iter().find(|member| member.node == node);
    let address = |said: &Option<String>, of: fn(&peer::Member) -> &String| {
        let address = said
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
        // The new deployment begins with one of its own.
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
