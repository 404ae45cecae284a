//! The agent's persistent identity: its instance id, its registration token and the last known node addresses. On a real machine
//! this is a file in the data directory, and a lock keeps a second agent out of that directory.
//!
//! Each registration carries a *claim*: an id that changes with the machine's boot or address. The control plane uses claims to
//! tell an agent from a clone of its disk.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_proto::agent::{Claim, Removals, Superseded};
use serde::{Deserialize, Serialize};

use crate::clock;
use crate::config::{AgentError, RuntimeChoice};
use crate::tasks::stored::{AssignmentFile, AssignmentStore};

/// A claim names this many earlier claims, because it cannot know which of them the cluster has accepted.
const EARLIER_CLAIMS_KEPT: usize = 8;
const FILE: &str = "identity.json";

/// How many former instance ids are remembered, so that their containers are still stopped and later removed. An instance is not
/// expected to be deregistered more often than this within one cleanup wait.
const FORMER_KEPT: usize = 16;

/// An agent's data directory, locked exclusively until this value is dropped.
#[derive(Debug)]
pub(crate) struct DataDir {
    path: PathBuf,
    // The kernel releases the lock when the file is closed, even if the process is killed.
    _lock: File,
}

impl DataDir {
    /// Makes the directory if it is not there, and locks it.
    pub(crate) fn open(path: &Path) -> Result<Self, AgentError> {
        let failed = |doing| {
            move |source| AgentError::DataDir {
                doing,
                path: path.to_owned(),
                source,
            }
        };
        fs::create_dir_all(path).map_err(failed("create data directory"))?;
        let path_absolute = fs::canonicalize(path).map_err(failed("resolve data directory"))?;
        let lock =
            File::create(path.join("lock")).map_err(failed("create a lock in data directory"))?;
        match lock.try_lock() {
            Ok(()) => Ok(Self {
                path: path_absolute,
                _lock: lock,
            }),
            Err(TryLockError::WouldBlock) => Err(AgentError::DataDirInUse {
                path: path.to_owned(),
            }),
            Err(TryLockError::Error(source)) => Err(failed("lock data directory")(source)),
        }
    }

    /// The directory, absolute.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// The identity file. Use it only while this `DataDir` holds the lock.
    pub(crate) fn identity(&self) -> IdentityFile {
        IdentityFile(self.path.join(FILE))
    }
}

/// Durable storage for an identity. Only one agent uses a store at a time.
pub trait IdentityStore: fmt::Debug + Send + 'static {
    /// The path to show in error messages.
    fn path(&self) -> &Path;

    /// Returns the stored bytes, or `None` if nothing was stored yet.
    ///
    /// # Errors
    /// If it cannot be read.
    fn load(&self) -> io::Result<Option<Vec<u8>>>;

    /// Atomically replaces the stored bytes. They are durable once this returns.
    ///
    /// # Errors
    /// If the write failed or may not be durable.
    fn store(&self, bytes: &[u8]) -> io::Result<()>;

    /// Distinguishes this agent from a clone. With `None`, the newest session always gets the instance.
    fn boot(&self) -> Option<Boot> {
        None
    }

    /// Where the agent keeps its assignments. Without it, nothing restarts after a reboot until a leader is reached.
    fn assignments(&self) -> Option<Arc<dyn AssignmentStore>> {
        None
    }
}

/// One data directory during one boot of its machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Boot {
    /// Differs between machines, and between the boots of one machine.
    pub id: String,
    /// Differs between a directory and a copy of it on the same machine.
    pub directory: String,
}

/// An agent whose instance belongs to another agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Duplicate {
    /// The containers and volumes that it sees are copies.
    OnOwnMachine,
    /// The containers and volumes that it sees are those of the other agent, so it must leave them alone.
    OnSameEngine,
}

/// The agent's newest claim on its instance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct StoredClaim {
    /// The id of this claim, and then those of the earlier claims.
    ids: Vec<String>,
    boot: Boot,
    address: String,
}

/// `identity.json` in a data directory.
#[derive(Debug)]
pub(crate) struct IdentityFile(PathBuf);

impl IdentityStore for IdentityFile {
    fn path(&self) -> &Path {
        &self.0
    }

    fn load(&self) -> io::Result<Option<Vec<u8>>> {
        match fs::read(&self.0) {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn store(&self, bytes: &[u8]) -> io::Result<()> {
        quorate_files::write_private(&self.0, bytes)
    }

    fn boot(&self) -> Option<Boot> {
        let directory = self.0.parent()?.metadata().ok()?;
        Some(Boot {
            id: crate::machine::host::boot_id(),
            directory: format!("{}:{}", directory.dev(), directory.ino()),
        })
    }

    fn assignments(&self) -> Option<Arc<dyn AssignmentStore>> {
        Some(Arc::new(AssignmentFile::in_directory(self.0.parent()?)))
    }
}

/// The stored JSON record. Unknown fields from other versions are ignored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Record {
    instance_id: String,
    registration_token: String,
    #[serde(default)]
    former: Vec<String>,
    #[serde(default)]
    nodes: Nodes,
    /// The runtime that holds this agent's containers. The first release did not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    runtime: Option<RuntimeChoice>,
    /// The Raft clusters that a recovery has replaced, each with its proof.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    superseded: BTreeMap<String, String>,
    /// The ids of the instances that were removed from the cluster, and the proof of that list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    removals: Option<(Vec<String>, String)>,
    #[serde(default)]
    claim: StoredClaim,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    duplicate: Option<Duplicate>,
    /// The peer port of a node that has had this machine's address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    local_node_port: Option<u16>,
}

/// Peer addresses of nodes. Those in the settings may all have been replaced since they were written.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Nodes {
    /// The addresses that were in the settings. If the settings change, they may point to another control plane.
    configured: BTreeSet<String>,
    /// The last known addresses of the members.
    found: BTreeSet<String>,
    /// The id of their Raft cluster.
    #[serde(default)]
    cluster: String,
}

/// The identity of an agent; every change is stored before it is used.
#[derive(Debug)]
pub struct Identity {
    store: Box<dyn IdentityStore>,
    record: Record,
}

impl Identity {
    /// Loads the identity, or creates an identity with a new registration token and no instance id.
    ///
    /// # Errors
    /// If the store fails or its content cannot be parsed.
    pub fn load(store: impl IdentityStore) -> Result<Self, AgentError> {
        let path = || store.path().to_owned();
        let found = store.load().map_err(|source| AgentError::DataDir {
            doing: "read",
            path: path(),
            source,
        })?;
        let known = found
            .map(|bytes| serde_json::from_slice(&bytes))
            .transpose();
        let known = known.map_err(|source| AgentError::Identity {
            path: path(),
            source,
        })?;
        let is_new = known.is_none();
        let record = known.unwrap_or_else(|| Record {
            instance_id: String::new(),
            registration_token: clock::unique(),
            former: Vec::new(),
            nodes: Nodes::default(),
            runtime: None,
            superseded: BTreeMap::new(),
            removals: None,
            claim: StoredClaim::default(),
            duplicate: None,
            local_node_port: None,
        });
        let store = Box::new(store);
        let identity = Self { store, record };
        if is_new {
            identity.save()?;
        }
        Ok(identity)
    }

    /// The instance id; empty before the first registration.
    pub(crate) fn instance_id(&self) -> &str {
        &self.record.instance_id
    }

    /// The token that makes the first registration idempotent.
    pub(crate) fn registration_token(&self) -> &str {
        &self.record.registration_token
    }

    /// The instance ids whose containers this agent manages: its current id and its former ids.
    pub(crate) fn all(&self) -> Vec<String> {
        if self.record.duplicate == Some(Duplicate::OnSameEngine) {
            return Vec::new();
        }
        let present = Some(self.record.instance_id.clone()).filter(|id| !id.is_empty());
        present
            .into_iter()
            .chain(self.record.former.iter().cloned())
            .collect()
    }

    /// Stores the instance id that the control plane assigned. Returns whether the id changed.
    pub(crate) fn take(&mut self, instance_id: &str) -> Result<bool, AgentError> {
        if self.record.instance_id == instance_id {
            return Ok(false);
        }
        self.retire();
        self.record.instance_id = instance_id.to_owned();
        self.save()?;
        Ok(true)
    }

    /// The last known node addresses; empty if the configured addresses have changed since they were stored.
    pub(crate) fn nodes(&self, configured: &[String]) -> Vec<String> {
        let Nodes {
            configured: then,
            found,
            ..
        } = &self.record.nodes;
        if *then == configured.iter().cloned().collect() {
            found.iter().cloned().collect()
        } else {
            Vec::new()
        }
    }

    /// The Raft cluster id, if [`Self::nodes`] lists several nodes. A node that has lost its disk must not take this agent from the others.
    pub(crate) fn cluster_of_several(&self, configured: &[String]) -> Option<&str> {
        (self.nodes(configured).len() > 1).then_some(&self.record.nodes.cluster)
    }

    /// Stores the node addresses for the agent's next start.
    pub(crate) fn remember(
        &mut self,
        configured: &[String],
        found: &[String],
        cluster: &str,
    ) -> Result<(), AgentError> {
        let nodes = Nodes {
            configured: configured.iter().cloned().collect(),
            found: found.iter().cloned().collect(),
            cluster: cluster.to_owned(),
        };
        if self.record.nodes == nodes {
            return Ok(());
        }
        self.record.nodes = nodes;
        self.save()
    }

    /// The clusters that this agent refuses.
    pub(crate) fn superseded(&self) -> Vec<Superseded> {
        self.record
            .superseded
            .iter()
            .map(|(id, proof)| Superseded {
                cluster_id: id.clone(),
                proof: proof.clone(),
            })
            .collect()
    }

    /// Adds `clusters` to the superseded clusters that this agent refuses.
    pub(crate) fn note_superseded(&mut self, clusters: &[Superseded]) -> Result<(), AgentError> {
        let known = self.record.superseded.len();
        self.record.superseded.extend(
            clusters
                .iter()
                .map(|one| (one.cluster_id.clone(), one.proof.clone())),
        );
        if self.record.superseded.len() == known {
            Ok(())
        } else {
            self.save()
        }
    }

    /// The removed instances, which the agent shows to a cluster that may have been restored.
    pub(crate) fn removals(&self) -> Option<Removals> {
        let (instance_ids, proof) = self.record.removals.clone()?;
        Some(Removals {
            instance_ids,
            proof,
        })
    }

    pub(crate) fn note_removals(&mut self, removals: Removals) {
        self.record.removals = Some((removals.instance_ids, removals.proof));
        self.save_or_warn();
    }

    /// The runtime that was recorded.
    pub(crate) fn runtime(&self) -> Option<RuntimeChoice> {
        self.record.runtime
    }

    /// Records the runtime that the agent uses from now on.
    pub(crate) fn record_runtime(&mut self, runtime: RuntimeChoice) -> Result<(), AgentError> {
        if self.record.runtime.replace(runtime) == Some(runtime) {
            return Ok(());
        }
        self.save()
    }

    /// Lets the agent choose its runtime again. Only for an agent that has no containers.
    pub(crate) fn forget_runtime(&mut self) -> Result<(), AgentError> {
        match self.record.runtime.take() {
            Some(_) => self.save(),
            None => Ok(()),
        }
    }

    /// Reads the identity without locking the data directory, whose agent may be running. The caller must not modify the result.
    pub(crate) fn peek(data_dir: &Path) -> Option<Self> {
        let path = Some(data_dir.join(FILE)).filter(|it| it.exists())?;
        Self::load(IdentityFile(path)).ok()
    }

    pub(crate) fn store(&self) -> &dyn IdentityStore {
        &*self.store
    }

    /// The claim for a registration from `address`. It is a new claim if the boot or the address has changed.
    pub(crate) fn claim(&mut self, address: &str) -> Option<Claim> {
        let boot = self.store.boot()?;
        let claim = &mut self.record.claim;
        if claim.boot != boot || claim.address != address || claim.ids.is_empty() {
            claim.ids.truncate(EARLIER_CLAIMS_KEPT);
            claim.ids.insert(0, clock::unique());
            claim.boot = boot.clone();
            address.clone_into(&mut claim.address);
            self.save_or_warn();
        }
        let (id, earlier) = self.record.claim.ids.split_first()?;
        Some(Claim {
            id: id.clone(),
            boot: boot.id,
            directory: boot.directory,
            earlier_ids: earlier.to_vec(),
            disk_time_ms: 0,
            is_duplicate: self.record.duplicate.is_some(),
        })
    }

    pub(crate) fn duplicate(&self) -> Option<Duplicate> {
        self.record.duplicate
    }

    /// The agent stays a duplicate until it joins as a new machine.
    pub(crate) fn note_duplicate(&mut self, duplicate: Duplicate) {
        self.record.duplicate = Some(duplicate);
        self.save_or_warn();
    }

    pub(crate) fn local_node_port(&self) -> Option<u16> {
        self.record.local_node_port
    }

    pub(crate) fn note_local_node(&mut self, port: u16) {
        if self.record.local_node_port.replace(port) != Some(port) {
            self.save_or_warn();
        }
    }

    /// Saves the identity and only logs a failure, because a full disk must not keep an agent from its cluster.
    fn save_or_warn(&self) {
        if let Err(error) = self.save() {
            tracing::warn!(
                error = crate::runtime::with_causes(&error),
                "cannot update the agent's identity file"
            );
        }
    }

    /// Gives up the instance, which was deregistered or belongs to another agent, and draws a new token.
    pub(crate) fn renew(&mut self) -> Result<(), AgentError> {
        self.retire();
        if self.record.duplicate.take() == Some(Duplicate::OnSameEngine) {
            self.record.former.clear();
        }
        self.record.registration_token = clock::unique();
        self.save()
    }

    fn retire(&mut self) {
        let retired = std::mem::take(&mut self.record.instance_id);
        if !retired.is_empty() {
            self.record.former.insert(0, retired);
            self.record.former.truncate(FORMER_KEPT);
        }
    }

    fn save(&self) -> Result<(), AgentError> {
        let bytes = serde_json::to_vec_pretty(&self.record).expect("an identity is strings only");
        self.store
            .store(&bytes)
            .map_err(|source| AgentError::DataDir {
                doing: "write",
                path: self.store.path().to_owned(),
                source,
            })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn an_identity_survives_and_remembers_what_it_was() {
        let home = tempfile::tempdir().unwrap();
        let token = {
            let directory = DataDir::open(home.path()).unwrap();
            let mut identity = Identity::load(directory.identity()).unwrap();
            assert!(identity.take("mi-1").unwrap());
            assert!(!identity.take("mi-1").unwrap());
            identity.registration_token().to_owned()
        };
        let directory = DataDir::open(home.path()).unwrap();
        let mut identity = Identity::load(directory.identity()).unwrap();
        assert_eq!(
            (identity.instance_id(), identity.registration_token()),
            ("mi-1", token.as_str())
        );
        identity.renew().unwrap();
        assert_eq!(identity.instance_id(), "");
        assert_ne!(identity.registration_token(), token);
        identity.take("mi-2").unwrap();
        assert_eq!(
            Identity::load(directory.identity()).unwrap().all(),
            ["mi-2", "mi-1"]
        );
    }

    #[test]
    fn a_second_agent_is_kept_out_with_its_own_error() {
        let home = tempfile::tempdir().unwrap();
        let first = DataDir::open(home.path()).unwrap();
        let error = DataDir::open(home.path()).unwrap_err();
        assert!(matches!(error, AgentError::DataDirInUse { .. }), "{error}");
        assert_eq!(error.exit_code(), 73);
        drop(first);
        DataDir::open(home.path()).unwrap();
    }

    #[test]
    fn a_damaged_identity_is_an_error_not_a_new_instance() {
        let home = tempfile::tempdir().unwrap();
        let directory = DataDir::open(home.path()).unwrap();
        fs::write(home.path().join("identity.json"), b"{\"instance-id\":").unwrap();
        assert!(matches!(
            Identity::load(directory.identity()),
            Err(AgentError::Identity { .. })
        ));
    }
}
