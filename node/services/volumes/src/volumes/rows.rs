//! The rows of volumes, jobs and steps.

use std::collections::{BTreeMap, BTreeSet};

use quorate_aws::exception::Exception;
use quorate_core::ids::{ClusterName, InstanceId, TaskId};
use quorate_core::table::RowKey;
use quorate_core::{Millis, State};
use quorate_services_base::records::{Changes, Record, Resource};
use serde::{Deserialize, Serialize};

use super::ownership::RepositoryId;
use super::policy::{BackupPolicy, Consistency};

/// A [`Job`] is kept under this kind for a day after its end.
pub const ENDED_JOB: &str = "quorate:ended-volume-job";
const ENDED_KEPT_MS: u64 = 86_400_000;
/// Limits `Volume::forgotten`, which grows while pruning fails. Snapshots beyond the limit stay in the repository.
const FORGOTTEN_MAX: usize = 1000;

/// How many recent jobs are remembered, so that their leftover locks can be recognized.
const RECENT_JOBS_MAX: usize = 20;

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The backup state of a sticky volume. The row's id is `CLUSTER/NAME`. The row outlives all copies of the volume.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Volume {
    /// The id of the volume's first job, which names its repository at each destination.
    pub(super) repository: String,
    /// The fingerprint of the key that the repositories' password is derived from.
    pub(super) key: String,
    /// The settings from `quorate volume configure`, which override the labels.
    pub(super) settings: BTreeMap<String, String>,
    /// The backup labels of the last writer that had such labels.
    pub(super) labels: BTreeMap<String, String>,
    /// The generation of the copy whose data continues from the newest backup.
    pub generation: u64,
    /// The backups, oldest first.
    pub backups: Vec<Backup>,
    /// Pairs of a destination and a job id. The job's snapshots still have to be deleted at that destination.
    pub forgotten: Vec<(String, String)>,
    /// When the last backup attempt began, whether or not it succeeded.
    pub attempted_at: Option<Millis>,
    pub failure: Option<String>,
    pub job: Option<String>,
    /// The ids of its last jobs, the newest first.
    #[serde(default)]
    pub recent_jobs: Vec<String>,
    /// Its repositories other than the first. Backups refer to them by position, so none is removed.
    #[serde(default)]
    pub(super) repositories: Vec<RepositoryId>,
    /// The start of the newest backup that was forgotten. A destination that cannot delete keeps such backups, and they are not listed again.
    #[serde(default)]
    pub forgotten_through: Millis,
    /// The policy at the last check, for detecting changes.
    pub(super) seen_policy: Option<BackupPolicy>,
    /// The schedules in the labels of the task's other volumes, at the last check.
    #[serde(default)]
    pub(super) companion_schedules: BTreeSet<String>,
    /// Why the backups may not be what the operator expects. It stays until the operator acknowledges it.
    pub(super) warning: Option<String>,
    /// The agent's claim for which a rollback of the disk has been reported or ruled out.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) rolled_back_claim: String,
    /// When the next scheduled verification is counted from.
    pub verify_from: Option<Millis>,
    /// When all backups in its repository were last read back.
    pub verified_at: Option<Millis>,
    /// Why the last scheduled verification did not complete.
    pub verify_failure: Option<String>,
}

impl Resource for Volume {
    const KIND: &'static str = "quorate:volume";
}

impl Volume {
    /// The volume's record, or a new record if none is stored.
    pub fn record(
        state: &State,
        cluster: &ClusterName,
        name: &str,
    ) -> Result<Record<Self>, Exception> {
        let id = format!("{cluster}/{name}");
        Ok(Record::try_at(state, &RowKey::new(Self::KIND, &id))?
            .unwrap_or_else(|| Record::new(&id, Self::default())))
    }

    pub(super) fn begin_job(&mut self, id: &str) {
        self.job = Some(id.to_owned());
        self.recent_jobs.insert(0, id.to_owned());
        self.recent_jobs.truncate(RECENT_JOBS_MAX);
    }

    /// Takes a backup off the list, and leaves its files.
    pub(super) fn unlist(&mut self, id: &str) {
        for backup in self.backups.extract_if(.., |it| it.id == id) {
            self.forgotten_through = self.forgotten_through.max(backup.started_at);
        }
    }

    /// The backups that this cluster or its ancestors made, the oldest first.
    pub fn history(&self) -> impl DoubleEndedIterator<Item = &Backup> {
        self.backups.iter().filter(|it| !it.is_of_other_cluster)
    }

    /// Drops the settings when the volume's cluster is deleted. Returns whether there were any.
    pub fn reset(&mut self) -> bool {
        let before = std::mem::take(self);
        self.forgotten_through = before.forgotten_through;
        !before.repository.is_empty() || !before.settings.is_empty()
    }

    /// Takes a backup off the list, and has the next pruning delete its snapshot.
    pub fn forget(&mut self, destination: &str, job: &str) {
        self.unlist(job);
        self.forgotten
            .insert(0, (destination.to_owned(), job.to_owned()));
        self.forgotten.truncate(FORGOTTEN_MAX);
    }
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Backup {
    /// The id of the job that made the backup.
    pub id: String,
    pub started_at: Millis,
    pub destination: String,
    pub consistency: Consistency,
    pub saved: Saved,
    /// Why it could not be read back.
    pub damage: Option<String>,
    /// Whether the backup was made on behalf of another volume of the task. Releases before state version 16 read this.
    pub is_of_companion: bool,
    /// A pinned backup never expires. A backup is pinned if it was the last before the volume was released or got another copy,
    /// if the state had no record of it, or if it was made by hand before the off-site backup was set up.
    pub is_pinned: bool,
    /// A position in [`Volume::repositories`]; `None` for the volume's first repository.
    #[serde(default, skip_serializing_if = "is_default")]
    pub repository: Option<usize>,
    /// The position of the repository at the off-site destination that has a copy of this backup.
    #[serde(default, skip_serializing_if = "is_default")]
    pub off_site_copy: Option<usize>,
    /// The last listing of its bucket or directory lacked its snapshot.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_absent: bool,
    /// Whether the backup comes from a cluster that has the same key file but is not an ancestor. Such a backup is restored only
    /// if its id is named.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_of_other_cluster: bool,
    /// The backup does not expire before this time.
    #[serde(default, skip_serializing_if = "is_default")]
    pub kept_until: Option<Millis>,
    /// Whether a new image had run on the data, and its deployment had not completed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_of_newer_image: bool,
    /// Whether the backup has expired in an ancestor's repository, and waits for the job that deletes it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_expired: bool,
    /// Whether the default schedule made the backup.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_by_default: bool,
}

/// The result of copying a volume into its repository.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Saved {
    pub snapshot: String,
    pub tree: String,
    pub bytes: u64,
    pub added_bytes: u64,
}

impl From<&quorate_proto::agent::SavedVolume> for Saved {
    fn from(reported: &quorate_proto::agent::SavedVolume) -> Self {
        Self {
            snapshot: format!("{:.64}", reported.snapshot),
            tree: format!("{:.64}", reported.tree),
            bytes: reported.bytes,
            added_bytes: reported.added_bytes,
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum JobKind {
    #[default]
    Backup,
    Restore,
    /// A restore that takes the volume from a machine that does not report.
    Recover,
    Move,
    Verify,
    Delete,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum JobPhase {
    /// The first phase of every job.
    Pending,
    /// Copying data into the repository while tasks keep running.
    Copying,
    /// Making a consistent snapshot in the repository.
    BackingUp,
    /// Loading data from the repository into the new copies.
    Loading,
    /// Stopping the tasks. From this phase on, no task starts with the volumes.
    Stopping,
    /// The new copies have become current, and tasks start with them.
    Starting,
    /// Rolling back to the old copies, because no task could start with the new copies.
    Returning,
    Verifying,
    Pruning,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Job {
    pub cluster: ClusterName,
    pub kind: JobKind,
    /// The job's volumes. The requested volume comes first.
    pub volumes: Vec<JobVolume>,
    /// The task in which the `before` and `after` commands run.
    pub task: Option<TaskId>,
    /// The instance that runs every step except loading.
    pub worker: InstanceId,
    /// The instance that receives the new copies.
    pub target: Option<InstanceId>,
    /// The backup that the job reads or deletes.
    pub backup: Option<String>,
    pub started_at: Millis,
    pub phases: Vec<JobPhase>,
    /// The current phase, as an index into `phases`. It is also the step's number.
    pub at: usize,
    /// When the current phase began.
    pub since: Millis,
    pub is_holding: bool,
    /// When the job began to stop the tasks.
    pub stopped_at: Option<Millis>,
    /// The log index before the new copies became current.
    pub switched_after: Option<u64>,
    pub is_cancelled: bool,
    pub failure: Option<String>,
    pub pause_ms: Option<u64>,
    pub stopped_ms: Option<u64>,
    #[serde(default)]
    pub options: JobOptions,
    /// The first few paths that a restore could not read in full, and the total number of such paths.
    #[serde(default)]
    pub skipped: (Vec<String>, u64),
}

/// The options of a job.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct JobOptions {
    /// A restore goes on past data that it cannot read.
    pub skips_damage: bool,
    /// The service may leave a machine on which it has other data than its sticky volumes.
    pub leaves_host_data: bool,
    /// A verification reads every backup in the repository.
    pub verifies_all: bool,
    /// An operator has asked for a backup of a replica while another replica was unavailable.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ignores_replicas: bool,
    /// The default schedule has started the backup.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_by_default: bool,
}

impl Resource for Job {
    const KIND: &'static str = "quorate:volume-job";
}

#[derive(Clone, Serialize, Deserialize)]
pub struct JobVolume {
    /// The volume whose repository the job uses.
    pub name: String,
    /// The volume whose copies the job uses. It differs from `name` in a restore under a new name.
    pub copy_name: String,
    /// The volume's policy, with the destination of the backup that the job makes or reads.
    pub policy: BackupPolicy,
    /// The instance and the generation of the current copy at the start.
    pub from: Option<(InstanceId, u64)>,
    /// The instance and the generation of the new copy, once it is reserved.
    pub to: Option<(InstanceId, u64)>,
    pub saved: Saved,
    /// The restic tree that was loaded into the new copy.
    pub loaded_tree: String,
    /// Files of its repository that were lost when pruning began.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost_files: Vec<String>,
    /// The repository at the policy's destination, as in [`Backup::repository`].
    pub repository: Option<usize>,
}

impl JobVolume {
    /// Whether a backup is in the repository that the job uses.
    pub fn has(&self, backup: &Backup) -> bool {
        backup.destination == self.policy.destination && backup.repository == self.repository
    }
}

impl Job {
    /// The consistency of the backup that the present phase makes.
    pub fn consistency(&self) -> Consistency {
        if self.is_holding {
            Consistency::Stop
        } else {
            self.volumes[0].policy.consistency
        }
    }

    /// The current phase, or `None` after the last phase.
    pub fn phase(&self) -> Option<JobPhase> {
        self.phases.get(self.at).copied()
    }

    /// The instance whose agent runs the current phase.
    pub fn agent(&self) -> Option<InstanceId> {
        match self.phase()? {
            JobPhase::Copying | JobPhase::BackingUp | JobPhase::Verifying | JobPhase::Pruning => {
                Some(self.worker)
            }
            JobPhase::Loading => self.target,
            JobPhase::Pending | JobPhase::Stopping | JobPhase::Starting | JobPhase::Returning => {
                None
            }
        }
    }

    /// Finds a running or finished job.
    pub fn find(state: &State, id: &str) -> Option<Record<Self>> {
        Record::get(state, id).or_else(|| Record::at(state, &RowKey::new(ENDED_JOB, id)))
    }

    pub fn end(record: &Record<Self>, now: Millis, changes: &mut Changes) {
        for instance in [record.data.worker].into_iter().chain(record.data.target) {
            changes.delete_key(RowKey::new(
                AgentStep::KIND,
                &AgentStep::id(instance, record.id()),
            ));
        }
        let mut ended = Record::with_key(RowKey::new(ENDED_JOB, record.id()), record.data.clone());
        ended.expires_at = Some(now.plus_ms(ENDED_KEPT_MS));
        changes.put(&ended);
        changes.delete(record);
    }
}

/// An agent's latest step in a job.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct AgentStep {
    pub number: usize,
    pub done_bytes: u64,
    pub reported_at: Millis,
    pub result: Option<Result<Vec<Saved>, String>>,
    pub pause_ms: Option<u64>,
    /// One for each volume of the job. An older agent reports none.
    #[serde(default)]
    pub findings: Vec<Findings>,
}

/// What a step has learned about one repository.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Findings {
    /// The ids of the backups whose data was read in full.
    pub intact: Vec<String>,
    /// The ids of the backups that lack data.
    pub damaged: Vec<String>,
    pub skipped_paths: Vec<String>,
    pub skipped_count: u64,
    /// Pruning was left for later, because of a lock or of damage.
    pub is_pruning_postponed: bool,
    /// The destination's key may not delete.
    pub is_pruning_denied: bool,
}

impl Resource for AgentStep {
    const KIND: &'static str = "quorate:volume-step";
}

impl AgentStep {
    pub fn id(instance: InstanceId, job: &str) -> String {
        format!("{instance}/{job}")
    }

    /// The step of the job's current phase.
    pub fn of(state: &State, job: &Record<Job>) -> Option<Record<Self>> {
        Record::get(state, &Self::id(job.data.agent()?, job.id()))
    }
}
