//! Who this agent is: the instance id the control plane gave it, kept in a store that outlives it, with where the control plane was last. On a real
//! machine that is a file in the data directory, together with the lock that keeps a second agent out of it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_proto::agent::{Claim, Superseded};
use serde::{Deserialize, Serialize};

use crate::clock;
use crate::config::{AgentError, RuntimeChoice};
use crate::stored::{AssignmentFile, AssignmentStore};

/// A claim names this many earlier claims, because it cannot know which of them the cluster has accepted.
const EARLIER_CLAIMS_KEPT: usize = 8;
const FILE: &str = "identity.json";

/// Identities given up are remembered so that what they still run is stopped and, its cleanup wait over, removed; an instance that
/// is deregistered more often than this within one cleanup wait is not a case.
const FORMER_KEPT: usize = 16;

/// The data directory of one agent, held alone while this lives.
#[derive(Debug)]
pub(crate) struct DataDir {
    path: PathBuf,
    // The lock ends with the file's last handle, so also with a killed process.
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

    /// Where the identity is kept. Use it only while this lives.
    pub(crate) fn identity(&self) -> IdentityFile {
        IdentityFile(self.path.join(FILE))
    }
}

/// What keeps an identity. One agent has it at a time.
pub trait IdentityStore: fmt::Debug + Send + 'static {
    /// What errors call it.
    fn path(&self) -> &Path;

    /// What was stored last; nothing before the first time.
    ///
    /// # Errors
    /// If it cannot be read.
    fn load(&self) -> io::Result<Option<Vec<u8>>>;

    /// Keeps `bytes` instead of what it had, the whole of them or none; once this returns they outlive any crash.
    ///
    /// # Errors
    /// If they may not be kept.
    fn store(&self, bytes: &[u8]) -> io::Result<()>;

    /// What tells this agent from a clone. Without it, the agent's newest session always gets the instance.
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
            id: crate::host::boot_id(),
            directory: format!("{}:{}", directory.dev(), directory.ino()),
        })
    }

    fn assignments(&self) -> Option<Arc<dyn AssignmentStore>> {
        Some(Arc::new(AssignmentFile::in_directory(self.0.parent()?)))
    }
}

/// What is kept, as JSON. What another version adds is passed over.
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
    /// What the settings said; others may mean another control plane.
    configured: BTreeSet<String>,
    /// Which there were last.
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
    /// Takes the identity out of its store, or makes a nameless one with a registration token of its own.
    ///
    /// # Errors
    /// If the store fails, or holds something else.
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

    /// The token that makes the first registration happen once.
    pub(crate) fn registration_token(&self) -> &str {
        &self.record.registration_token
    }

    /// Every instance id whose containers are this agent's: the present one and those given up.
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

    /// Takes the name the control plane gave. True if it is another than before.
    pub(crate) fn take(&mut self, instance_id: &str) -> Result<bool, AgentError> {
        if self.record.instance_id == instance_id {
            return Ok(false);
        }
        self.retire();
        self.record.instance_id = instance_id.to_owned();
        self.save()?;
        Ok(true)
    }

    /// The nodes that there were last, if the settings named the same as now.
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

    /// The Raft cluster of [`Self::nodes`], if they are several. One of them may have lost its disk, and must not take this agent from the others.
    pub(crate) fn cluster_of_several(&self, configured: &[String]) -> Option<&str> {
        (self.nodes(configured).len() > 1).then_some(&self.record.nodes.cluster)
    }

    /// Keeps which nodes there are for the next agent here.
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

    /// Adds to them.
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

    /// Reads the identity in a data directory, whose agent may be running. Only for looking at.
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

    /// A full disk must not keep an agent from its cluster.
    fn save_or_warn(&self) {
        if let Err(error) = self.save() {
            tracing::warn!(
                error = crate::runtime::with_causes(&error),
                "the agent's identity file is out of date"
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
