//! A new cluster of one node that begins with a state that is there: that of a backup, or of the disk that is left of another cluster.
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
use crate::storage::snapshot::{AppliedState, CATALOGUED, Header, SNAPSHOTS, write_first};
use crate::storage::state_version;
use crate::types::{self, Entry, LogId, Membership, Payload, StoredMembership};

/// Nodes of the old cluster may have come to terms that the one that is left never heard of. No term is to have been there twice.
const TERMS_APART: u64 = 1_000;

/// Why there is no new cluster. Nothing else was changed.
#[derive(Debug, thiserror::Error)]
pub enum NewClusterError {
    /// The directory cannot be made.
    #[error("make {}", path.display())]
    Directory {
        /// Which.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The state cannot be written, or read back.
    #[error("write the state to {}", path.display())]
    State {
        /// Where to.
        path: PathBuf,
        /// What went wrong.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The log cannot be created.
    #[error("begin the log")]
    Log(#[from] EngineError),
    /// The guard file cannot be written.
    #[error(transparent)]
    Guard(#[from] StoreError),
    /// The disk does not give back what was written to it.
    #[error("{} was written with the digest {written} and reads as {found}: the disk is faulty", path.display())]
    Changed {
        /// Where.
        path: PathBuf,
        /// The digest of what was written.
        written: Digest,
        /// The digest of what was read.
        found: Digest,
    },
}

/// How a new cluster begins.
#[derive(Debug)]
pub struct BootstrapOptions<'a> {
    /// What it knows.
    pub state: &'a State,
    /// The id of the old cluster, whose nodes are stopped if they return. Empty if the old cluster is to keep running.
    pub replaces: &'a str,
    /// The first entry of the new log applies these commands, before the cluster does anything else.
    pub commands: Vec<Command>,
    /// The last term that is known of the old one.
    pub term: u64,
    /// Its only node.
    pub node: Member,
    /// The id of the node's disk: a new one, unless the state knows the node with another.
    pub store: StoreId,
    /// What keeps its log.
    pub engine: EngineKind,
    /// The disk.
    pub files: Arc<dyn Files>,
    /// The time, by that machine's clock.
    pub at: Millis,
}

/// Makes `directory`, which must not be there, that of the only node of a new cluster; gives the cluster's id. All is on disk then but the
/// directory's own name. Takes as long as the disk needs.
///
/// # Errors
/// [`NewClusterError`]; what is in the directory then is of no use.
pub fn force_new_cluster(
    directory: &Path,
    beginning: &BootstrapOptions<'_>,
) -> Result<String, NewClusterError> {
    let files = &beginning.files;
    files
        .create_dir_all(directory)
        .map_err(|source| NewClusterError::Directory {
            path: directory.to_owned(),
            source,
        })?;
    let cluster_id = format!("{:032x}", entropy::number());
    let term = beginning.term + TERMS_APART;
    let last = LogId::new_term_index(term, first_index(beginning));
    keep_state(&**files, directory, &cluster_id, last, beginning)?;
    let vote = Some(peer::Vote {
        term,
        node: beginning.node.node.0,
        committed: false,
    });
    let parting = parting(beginning, last);
    let end = from_log_id(parting.log_id);
    let mut batch = Batch {
        vote,
        committed: Some(end),
        purged: Some(from_log_id(last)),
        ..Batch::default()
    };
    let entry = from_log_id(last).encode_to_vec();
    batch.catalogue(CATALOGUED.to_owned(), Some(entry.into()));
    batch.catalogue(
        state_version::CATALOGUED.to_owned(),
        Some(state_version::entry(
            beginning
                .commands
                .iter()
                .map(Command::since)
                .fold(beginning.state.version(), Ord::max),
        )),
    );
    batch.append([Record {
        term: end.term,
        leader: end.node,
        index: end.index,
        data: encode_entry(&parting),
    }]);
    let (log, _) = beginning.engine.open(files, &directory.join(LOG_DIR))?;
    log.commit(&batch)?;
    let promises = GuardRecord {
        cluster_id: cluster_id.clone(),
        node: beginning.node.node.0,
        store_id: beginning.store.to_string(),
        engine: beginning.engine.name().to_owned(),
        initialized: true,
        vote,
        confirmed_vote: vote,
        high_water: Some(end),
        ..GuardRecord::default()
    };
    Guard::create(&**files, directory, promises)?;
    Ok(cluster_id)
}

/// What stands first in the new log: the other nodes that the state knows are gone for good. Else a leader would wait for them to come, and agents would be
/// sent to them.
fn parting(beginning: &BootstrapOptions<'_>, last: LogId) -> Entry {
    let (state, me) = (beginning.state, beginning.node.node);
    let others = state.present_nodes().filter(|other| other.node != me);
    let removals =
        others.map(|other| Command::ChangeNode(Box::new(NodeChange::Remove { node: other.node })));
    let replaced = quorate_core::superseded::record(state, beginning.replaces)
        .filter(|_| !beginning.replaces.is_empty());
    let commands = removals
        .chain(replaced)
        .chain(beginning.commands.iter().cloned());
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

/// Where the new log begins: microseconds since 1970. No log gets a million entries in each second of its life, so none of an earlier
/// cluster, whichever backups it went through, has come so far; and whatever reads JSON can still hold the number.
fn first_index(beginning: &BootstrapOptions<'_>) -> u64 {
    let now = beginning.at.0.saturating_mul(1000);
    now.max(beginning.state.applied_index() + 1)
}

/// Writes the state as the snapshot that ends with `last`, and makes sure that the disk gives it back.
fn keep_state(
    files: &dyn Files,
    directory: &Path,
    cluster_id: &str,
    last: LogId,
    beginning: &BootstrapOptions<'_>,
) -> Result<(), NewClusterError> {
    let path = directory.join(SNAPSHOTS);
    let (id, member) = beginning.node.as_raft();
    let membership = Membership::new(vec![BTreeSet::from([id])], BTreeMap::from([(id, member)]));
    let membership = membership.expect("the one voter is described");
    let header = Header {
        cluster: cluster_id.to_owned(),
        moment: AppliedState {
            last: Some(last),
            membership: StoredMembership::new(Some(last), membership),
        },
    };
    let found = write_first(files, &path, &header, beginning.state);
    let found = found.map_err(|source| NewClusterError::State {
        path: path.clone(),
        source: source.into(),
    })?;
    let (written, found) = (beginning.state.digest(), found.digest());
    if written == found {
        return Ok(());
    }
    Err(NewClusterError::Changed {
        path,
        written,
        found,
    })
}
