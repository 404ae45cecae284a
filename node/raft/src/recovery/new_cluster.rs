//! Creates a single-node cluster from an existing state, taken from a backup or from a surviving node's disk.
//!
//! It has its own id, so no node of the old cluster can return and vote. Its log starts after any index that the old log can have reached. Agents
//! ignore assignments with a lower index than they have seen, so they follow the new cluster at once, even if its state is older, and the rest of the
//! old cluster can no longer start anything on them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use openraft::entry::RaftEntry as _;
use prost::Message as _;
use quorate_core::command::NodeChange;
use quorate_core::ids::{RequestId, StoreId};
use quorate_core::snapshot::Digest;
use quorate_core::{Command, Item, Millis, State};
use quorate_proto::peer;

use crate::convert::{encode_entry, from_log_id};
use crate::entropy;
use crate::files::Files;
use crate::membership::Member;
use crate::storage::engine::{Batch, EngineError, EngineKind, Record};
use crate::storage::guard::{Guard, GuardRecord};
use crate::storage::log_store::{LOG_DIR, StoreError};
use crate::storage::snapshot::{AppliedState, CATALOGUE_KEY, Header, SNAPSHOTS, write_first};
use crate::storage::state_version;
use crate::types::{self, Entry, LogId, Membership, Payload, StoredMembership};

/// How many terms the new cluster skips, so that no term is used twice. Other nodes of the old cluster may have reached terms
/// that the survivor never saw.
const TERMS_APART: u64 = 1_000;

/// Why the new cluster could not be created. Nothing outside its directory was changed.
#[derive(Debug, thiserror::Error)]
pub enum NewClusterError {
    /// The directory cannot be made.
    #[error("cannot create the directory {}", path.display())]
    Directory {
        /// The directory.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The state cannot be written, or read back.
    #[error("cannot write the state to {}", path.display())]
    State {
        /// The snapshot directory.
        path: PathBuf,
        /// What went wrong.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The log cannot be created.
    #[error("cannot create the Raft log")]
    Log(#[from] EngineError),
    /// The guard file cannot be written.
    #[error(transparent)]
    Guard(#[from] StoreError),
    /// The state that was read back differs from the state that was written.
    #[error("{} was written with the digest {written} and reads as {found}: the disk is faulty", path.display())]
    Changed {
        /// The snapshot directory.
        path: PathBuf,
        /// The digest of what was written.
        written: Digest,
        /// The digest of what was read.
        found: Digest,
    },
}

/// The inputs of [`force_new_cluster`].
#[derive(Debug)]
pub struct BootstrapOptions<'a> {
    /// The initial state.
    pub state: &'a State,
    /// The id of the old cluster, whose nodes are stopped if they return. Empty if the old cluster is to keep running.
    pub replaces: &'a str,
    /// The first entry of the new log applies these commands, before the cluster does anything else.
    pub commands: Vec<Command>,
    /// The last known term of the old cluster.
    pub term: u64,
    /// The new cluster's only node.
    pub node: Member,
    /// The node's store id. It is new, unless the state already records a store id for the node.
    pub store: StoreId,
    /// The storage engine for the log.
    pub engine: EngineKind,
    /// The file system.
    pub files: Arc<dyn Files>,
    /// The current time by the node's wall clock.
    pub at: Millis,
}

/// Creates `directory`, which must not exist, as the data directory of a new single-node cluster. Returns the cluster's id.
/// Blocks until the contents are durable. The caller must sync the parent directory.
///
/// # Errors
/// See [`NewClusterError`]. After an error, the directory's contents are unusable.
pub fn force_new_cluster(
    directory: &Path,
    options: &BootstrapOptions<'_>,
) -> Result<String, NewClusterError> {
    let files = &options.files;
    files
        .create_dir_all(directory)
        .map_err(|source| NewClusterError::Directory {
            path: directory.to_owned(),
            source,
        })?;
    let cluster_id = format!("{:032x}", entropy::number());
    let term = options.term + TERMS_APART;
    let last = LogId::new_term_index(term, first_index(options));
    write_state(&**files, directory, &cluster_id, last, options)?;
    let vote = Some(peer::Vote {
        term,
        node: options.node.node.0,
        committed: false,
    });
    let first_entry = first_entry(options, last);
    let end = from_log_id(first_entry.log_id);
    let mut batch = Batch {
        vote,
        committed: Some(end),
        purged: Some(from_log_id(last)),
        ..Batch::default()
    };
    let entry = from_log_id(last).encode_to_vec();
    batch.catalogue(CATALOGUE_KEY.to_owned(), Some(entry.into()));
    batch.catalogue(
        state_version::CATALOGUE_KEY.to_owned(),
        Some(state_version::entry(
            options
                .commands
                .iter()
                .map(Command::since)
                .fold(options.state.version(), Ord::max),
        )),
    );
    batch.append([Record {
        term: end.term,
        leader: end.node,
        index: end.index,
        data: encode_entry(&first_entry),
    }]);
    let (log, _) = options.engine.open(files, &directory.join(LOG_DIR))?;
    log.commit(&batch)?;
    let record = GuardRecord {
        cluster_id: cluster_id.clone(),
        node: options.node.node.0,
        store_id: options.store.to_string(),
        engine: options.engine.name().to_owned(),
        initialized: true,
        vote,
        confirmed_vote: vote,
        high_water: Some(end),
        ..GuardRecord::default()
    };
    Guard::create(&**files, directory, record)?;
    Ok(cluster_id)
}

/// Builds the first entry of the new log, which removes all other nodes from the state. Otherwise the leader would wait for those
/// nodes, and agents would be sent to them.
fn first_entry(options: &BootstrapOptions<'_>, last: LogId) -> Entry {
    let (state, me) = (options.state, options.node.node);
    let others = state.present_nodes().filter(|other| other.node != me);
    let removals =
        others.map(|other| Command::ChangeNode(Box::new(NodeChange::Remove { node: other.node })));
    let replaced =
        (!options.replaces.is_empty()).then(|| quorate_core::superseded::record(options.replaces));
    let commands = quorate_core::migrate::raise_to_base(state)
        .into_iter()
        .chain(removals)
        .chain(replaced)
        .chain(options.commands.iter().cloned());
    let items = commands.map(|command| Item {
        request: RequestId::from_u128(entropy::number()),
        command,
        by: None,
    });
    let entry = quorate_core::Entry {
        at: state.now(),
        items: items.collect(),
    };
    let place = LogId::new_term_index(from_log_id(last).term, last.index() + 1);
    Entry::new(place, Payload::Normal(types::Command(entry.encode())))
}

/// The first index of the new log: the time in microseconds since 1970. No log averages a million entries per second, so no
/// earlier cluster has reached this index, even if it was itself restored. The number is still small enough for JSON parsers.
fn first_index(options: &BootstrapOptions<'_>) -> u64 {
    let now = options.at.0.saturating_mul(1000);
    now.max(options.state.applied_index() + 1)
}

/// Writes the state as a snapshot that ends at `last`, then reads it back and compares the digests.
fn write_state(
    files: &dyn Files,
    directory: &Path,
    cluster_id: &str,
    last: LogId,
    options: &BootstrapOptions<'_>,
) -> Result<(), NewClusterError> {
    let path = directory.join(SNAPSHOTS);
    let (id, member) = options.node.as_raft();
    let membership = Membership::new(vec![BTreeSet::from([id])], BTreeMap::from([(id, member)]));
    let membership = membership.expect("the one voter is described");
    let header = Header {
        cluster: cluster_id.to_owned(),
        applied_state: AppliedState {
            last: Some(last),
            membership: StoredMembership::new(Some(last), membership),
        },
    };
    let found = write_first(files, &path, &header, options.state);
    let found = found.map_err(|source| NewClusterError::State {
        path: path.clone(),
        source: source.into(),
    })?;
    let (written, found) = (options.state.digest(), found.digest());
    if written == found {
        return Ok(());
    }
    Err(NewClusterError::Changed {
        path,
        written,
        found,
    })
}
