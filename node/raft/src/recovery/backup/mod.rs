//! Backups: the whole state at one index, in a form that is independent of its cluster. Restoring one creates a new cluster (`new_cluster`), without
//! the old one's votes, log or members.

mod file;

use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;

use quorate_core::State;
use quorate_core::snapshot::{self, Digest};
use quorate_proto::peer;

use crate::files::{Files, Open, Sequential};
use crate::node::Consensus;
use crate::storage::throttle::Throttle;

pub use file::{BackupError, check, read};

/// A backup's header.
#[derive(Clone, PartialEq, prost::Message)]
pub struct About {
    /// The id of the cluster that was backed up.
    #[prost(string, tag = "1")]
    pub cluster_id: String,
    /// The index of the last entry that the backup includes.
    #[prost(uint64, tag = "2")]
    pub index: u64,
    /// The term in which it was made.
    #[prost(uint64, tag = "3")]
    pub term: u64,
    /// When it was made, in Unix milliseconds, by the clock of the node that made it.
    #[prost(uint64, tag = "4")]
    pub at_ms: u64,
    /// The version of the program that made it.
    #[prost(string, tag = "5")]
    pub version: String,
    /// The version of the state's serialization format.
    #[prost(uint32, tag = "6")]
    pub state_format: u32,
    /// The node that made it.
    #[prost(uint64, tag = "7")]
    pub node: u64,
    /// The members at that time.
    #[prost(message, repeated, tag = "8")]
    pub members: Vec<peer::Member>,
    /// Fingerprint of the key file that its access keys are sealed with; empty if there are none.
    #[prost(string, tag = "9")]
    pub key_file: String,
    /// The settings that all nodes of the cluster share; empty in a backup of an older release.
    #[prost(string, tag = "10")]
    pub settings: String,
}

/// A point-in-time state that is ready to be written. It shares its rows with the running node.
#[derive(Clone, Debug)]
pub struct Backup {
    about: About,
    state: Arc<State>,
    throttle: Throttle,
}

impl Consensus {
    /// Captures this node's applied state. Capturing is cheap, but writing the backup must be done on a blocking thread.
    #[must_use]
    pub fn backup(&self) -> Backup {
        let (status, state) = (self.status(), self.state());
        let members = status.members.into_iter().map(|member| peer::Member {
            node: member.node.0,
            peer_address: member.peer_address,
            api_address: member.api_address,
        });
        let about = About {
            cluster_id: status.cluster_id,
            index: state.applied_index(),
            term: status.leadership.term,
            at_ms: self.clock().wall().0,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            state_format: snapshot::format_of(&state),
            node: status.node.0,
            members: members.collect(),
            key_file: state.key_file().unwrap_or_default().to_owned(),
            settings: self.shared.config.backup_settings.clone(),
        };
        let throttle = self.shared.config.threads.throttle();
        Backup {
            about,
            state,
            throttle,
        }
    }
}

impl Backup {
    /// The state that it holds.
    #[must_use]
    pub fn state(&self) -> &Arc<State> {
        &self.state
    }

    /// The backup's header.
    #[must_use]
    pub fn about(&self) -> &About {
        &self.about
    }

    /// Streams the backup to `to`, and returns the digest of its state.
    ///
    /// # Errors
    /// If writing to `to` fails. The output is then incomplete, which [`check`] detects.
    pub fn write(&self, to: impl Write) -> io::Result<Digest> {
        file::write(&self.about, &self.state, self.throttle, to)
    }

    /// Writes the backup to a new file and fsyncs it. The caller must sync the directory.
    ///
    /// # Errors
    /// If the file cannot be created, written or synced.
    pub fn write_file(&self, files: &dyn Files, path: &Path) -> io::Result<Digest> {
        let mut file = Sequential::new(files.open(path, Open::Create)?);
        let digest = self.write(&mut file)?;
        file.file().sync_data()?;
        Ok(digest)
    }
}
