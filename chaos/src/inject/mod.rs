//! Injects faults into a cluster, measures their effect, and undoes them. Start reading at [`Injector`].
//!
//! The undo steps are saved in a [`Journal`] before a fault is injected. A fault without a measurable effect is an error, because
//! an experiment whose faults did nothing proves nothing.

mod clock;
mod delay;
mod disk;
mod doctor;
mod fault;
mod journal;
mod limits;
mod network;
mod process;
mod proof;
mod tasks;
mod undo;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

pub use delay::{Delay, delay_packets};
pub use doctor::{Backend, examine};
pub use fault::{Amount, Direction, Fault, Needs};
pub use journal::{Journal, Open, uptime};
pub use limits::Group;
pub use tasks::leader;
pub use undo::Undo;

use crate::cluster::{Cluster, ClusterError, failed_to};

/// How long a fault may outlast its planned duration before the guard process undoes it.
const GRACE: Duration = Duration::from_secs(10);

/// Undoing is retried, because it often fails only until other faults are undone or a leader is elected.
const UNDO_TRIES: u32 = 5;
const UNDO_PAUSE: Duration = Duration::from_secs(2);

/// The key used instead of a member name for faults that are injected through the API.
const API: &str = "api";

/// A measurement of a fault's effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Evidence {
    /// The affected member.
    pub target: String,
    /// What was measured, with its unit.
    pub measure: String,
    /// The measured value. 0 means that the fault had no effect.
    pub value: u64,
}

/// The resolved targets of a fault.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FaultTargets {
    /// The members to inject the fault into.
    pub members: Vec<String>,
    /// For a network fault, the members on the other side. An empty list means all other members.
    pub peers: Vec<String>,
}

/// A fault that has been injected and not yet undone.
#[derive(Debug)]
pub struct ActiveFault {
    /// The fault's journal entry.
    pub open: Open,
    /// The fault and its parameters.
    pub fault: Fault,
    /// The fault's targets.
    pub aim: FaultTargets,
    since: Instant,
    /// A reading taken from each target at injection. The fault's effect is measured against it.
    before: BTreeMap<String, u64>,
}

/// Injects and undoes faults on one cluster.
#[derive(Debug)]
pub struct Injector {
    journal: Journal,
    directory: PathBuf,
    /// The binary that an upgrade switches to. With `None`, a member restarts with its current binary.
    pub next_program: Option<PathBuf>,
}

impl Injector {
    /// Creates an injector for the cluster in `directory`.
    #[must_use]
    pub fn new(directory: &Path) -> Self {
        Self {
            journal: Journal::of(directory),
            directory: directory.to_owned(),
            next_program: None,
        }
    }

    /// Injects a fault, which lasts until [`end`](Self::end) is called. If that never happens, the guard process undoes the fault
    /// shortly after `duration`.
    ///
    /// # Errors
    /// See [`ClusterError`]. A partly injected fault is undone.
    pub fn begin(
        &self,
        cluster: &mut Cluster,
        name: &str,
        fault: &Fault,
        aim: FaultTargets,
        duration: Duration,
    ) -> Result<ActiveFault, ClusterError> {
        let _lock = self
            .journal
            .lock()
            .map_err(failed_to("lock the fault journal"))?;
        let id = self
            .journal
            .next_id()
            .map_err(failed_to("read the journal of faults"))?;
        let until = uptime() + duration + GRACE;
        let open = Open {
            id,
            name: name.to_owned(),
            until_ms: u64::try_from(until.as_millis()).unwrap_or(u64::MAX),
            undo: self.undo_of(cluster, id, fault, &aim)?,
        };
        self.journal
            .open(&open)
            .map_err(failed_to("record the fault in the journal"))?;
        let mut underway = ActiveFault {
            open,
            fault: fault.clone(),
            aim,
            since: Instant::now(),
            before: BTreeMap::new(),
        };
        match self.inject(cluster, &mut underway) {
            Ok(()) => Ok(underway),
            Err(error) => {
                // Report the original error. If undoing fails too, the fault stays in the journal for a later attempt.
                let _ = undo(&self.journal, cluster, &underway.open);
                Err(error)
            }
        }
    }

    /// Measures a fault's effect, undoes the fault, and returns the measurements.
    ///
    /// # Errors
    /// [`ClusterError::NoEffect`] if any measurement is 0. See [`ClusterError`] for other errors.
    pub fn end(
        &self,
        cluster: &mut Cluster,
        underway: &ActiveFault,
    ) -> Result<Vec<Evidence>, ClusterError> {
        let _lock = self
            .journal
            .lock()
            .map_err(failed_to("lock the fault journal"))?;
        let evidence = self.evidence(cluster, underway);
        undo(&self.journal, cluster, &underway.open)?;
        let evidence = evidence?;
        if let Some(none) = evidence.iter().find(|proof| proof.value == 0) {
            return Err(ClusterError::NoEffect {
                fault: format!("{} ({})", underway.open.name, underway.fault),
                proof: format!("{}: 0 {}", none.target, none.measure),
            });
        }
        Ok(evidence)
    }

    /// Lists the steps that will undo a fault, without executing them.
    fn undo_of(
        &self,
        cluster: &Cluster,
        id: u64,
        fault: &Fault,
        aim: &FaultTargets,
    ) -> Result<Vec<Undo>, ClusterError> {
        let mut undo = Vec::new();
        for member in &aim.members {
            undo.extend(self.undo_for_member(cluster, id, fault, member)?);
        }
        if *fault == Fault::Drain {
            undo.push(Undo::Activate {
                agents: aim.members.clone(),
            });
        }
        Ok(undo)
    }

    /// The steps that undo a fault on one member, in order.
    fn undo_for_member(
        &self,
        cluster: &Cluster,
        id: u64,
        fault: &Fault,
        name: &str,
    ) -> Result<Vec<Undo>, ClusterError> {
        let member = name.to_owned();
        let start = Undo::Start {
            member: member.clone(),
        };
        let restart = Undo::Restart {
            member: member.clone(),
        };
        let unfilter = || Undo::Unfilter {
            member: name.to_owned(),
            chain: network::chain(id),
        };
        let end = || Undo::End {
            helper_file: self.helper_file(id, name),
        };
        Ok(match fault {
            Fault::Kill | Fault::KillMachine | Fault::Stop | Fault::Upgrade => vec![start],
            Fault::Pause => vec![Undo::Resume { member }, start],
            Fault::Cpu { .. } | Fault::Memory { .. } => {
                let group = Group::of(cluster, id, name)?;
                vec![Undo::Free { group }, start]
            }
            Fault::Partition { .. } => vec![unfilter()],
            Fault::Link { .. } => vec![unfilter(), end(), Undo::Unshape { member }],
            Fault::Clock { .. } => vec![Undo::SetClock { member }],
            Fault::DiskFull => {
                let path = disk::ballast(cluster, name)?;
                vec![Undo::Remove { member, path }, restart]
            }
            Fault::DiskSlow { .. } => {
                let path = disk::probe(cluster, name)?;
                let group = Group::of(cluster, id, name)?;
                vec![Undo::Free { group }, Undo::Remove { member, path }, start]
            }
            Fault::DiskErrors => vec![end(), restart],
            Fault::FsyncDelay { .. } => vec![end()],
            Fault::PowerCut => vec![Undo::RestorePower { member }],
            Fault::TransferLeader
            | Fault::StopTasks { .. }
            | Fault::KillTasks { .. }
            | Fault::Drain
            | Fault::Wait => Vec::new(),
        })
    }

    /// The output file of a fault's helper process. Cleanup finds the helper by this path in its arguments.
    fn helper_file(&self, id: u64, member: &str) -> PathBuf {
        self.directory.join(format!("fault-{id}-{member}"))
    }

    fn inject(
        &self,
        cluster: &mut Cluster,
        underway: &mut ActiveFault,
    ) -> Result<(), ClusterError> {
        let id = underway.open.id;
        let through_api = match &underway.fault {
            Fault::TransferLeader => Some(tasks::transfer(cluster, &underway.aim.members)?),
            Fault::Drain => Some(tasks::set_state(
                cluster,
                &underway.aim.members,
                "DRAINING",
            )?),
            Fault::StopTasks { amount } => {
                Some(tasks::stop(cluster, &underway.aim.members, *amount)?)
            }
            _ => None,
        };
        if let Some(count) = through_api {
            underway.before.insert(API.to_owned(), count);
            return Ok(());
        }
        for member in &underway.aim.members {
            let reading = match &underway.fault {
                Fault::Kill => cluster.kill(member).map(|()| 0),
                Fault::KillMachine => cluster.kill_machine(member).map(|()| 0),
                Fault::Stop => cluster.stop(member).map(|()| 0),
                Fault::Pause => process::pause(cluster, member),
                Fault::Upgrade => process::upgrade(cluster, member, self.next_program.as_deref()),
                Fault::KillTasks { amount } => process::kill_tasks(cluster, member, *amount),
                Fault::Cpu { percent } => limits::cpu(cluster, id, member, *percent),
                Fault::Memory { growth_percent } => {
                    limits::memory(cluster, id, member, *growth_percent)
                }
                Fault::Partition { direction } => {
                    network::partition(cluster, id, member, &underway.aim.peers, *direction)
                }
                Fault::Link { .. } => network::degrade_link(
                    cluster,
                    id,
                    member,
                    &underway.aim.peers,
                    &underway.fault,
                    &self.helper_file(id, member),
                ),
                Fault::Clock { offset_s } => clock::shift(cluster, member, *offset_s),
                Fault::DiskFull => disk::fill(cluster, member),
                Fault::DiskSlow { kib_per_second } => {
                    disk::slow(cluster, id, member, *kib_per_second)
                }
                Fault::DiskErrors => disk::inject_into_syncs(
                    cluster,
                    member,
                    "error=EIO",
                    &self.helper_file(id, member),
                ),
                Fault::FsyncDelay { delay_ms } => {
                    let injection = format!("delay_exit={}", delay_ms * 1000);
                    disk::inject_into_syncs(
                        cluster,
                        member,
                        &injection,
                        &self.helper_file(id, member),
                    )
                }
                Fault::PowerCut => cluster.cut_power(member).map(|()| 0),
                Fault::TransferLeader | Fault::StopTasks { .. } | Fault::Drain | Fault::Wait => {
                    Ok(0)
                }
            }?;
            underway.before.insert(member.clone(), reading);
        }
        Ok(())
    }
}

/// Undoes every active fault in the journal, for example after the injecting process died. Returns the names of the faults.
///
/// # Errors
/// [`ClusterError::LeftBehind`] lists the faults that could not be undone in several attempts. They stay in the journal.
pub fn undo_all(directory: &Path) -> Result<Vec<String>, ClusterError> {
    let (mut undone, mut tries) = (Vec::new(), 1);
    loop {
        match undo_each(directory, |_| true, &mut undone) {
            Ok(()) => return Ok(undone),
            Err(error) if tries == UNDO_TRIES || !directory.exists() => return Err(error),
            Err(_) => sleep(UNDO_PAUSE),
        }
        tries += 1;
    }
}

/// Undoes the faults that are past their deadline.
///
/// # Errors
/// [`ClusterError::LeftBehind`] lists the faults that could not be undone. There are no retries.
pub fn undo_overdue(directory: &Path) -> Result<(), ClusterError> {
    let now = u64::try_from(uptime().as_millis()).unwrap_or(u64::MAX);
    undo_each(directory, |fault| fault.until_ms < now, &mut Vec::new())
}

/// Tries to undo every due fault, continuing after failures. For example, a drain may be impossible to undo until a partition has
/// been undone.
fn undo_each(
    directory: &Path,
    is_due: impl Fn(&Open) -> bool,
    undone: &mut Vec<String>,
) -> Result<(), ClusterError> {
    let journal = Journal::of(directory);
    let _lock = journal
        .lock()
        .map_err(failed_to("lock the fault journal"))?;
    let open = journal
        .still_open()
        .map_err(failed_to("read the journal of faults"))?;
    let mut left = Vec::new();
    // Undo the newest fault first, because it was injected on top of the older faults.
    for fault in open.iter().rev().filter(|fault| is_due(fault)) {
        let cluster = Cluster::open(directory);
        match cluster.and_then(|mut cluster| undo(&journal, &mut cluster, fault)) {
            Ok(()) => undone.push(fault.name.clone()),
            Err(error) => left.push(format!("{}: {}", fault.name, error_chain(&error))),
        }
    }
    if left.is_empty() {
        return Ok(());
    }
    let what = left.join("; ");
    Err(ClusterError::LeftBehind { what })
}

/// Formats an error followed by all its causes.
pub(crate) fn error_chain(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(Some(error), |error| error.source());
    causes
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(": ")
}

/// Removes the helper processes and cgroups of active faults, which would otherwise outlive the cluster.
///
/// # Errors
/// See [`ClusterError`].
pub fn undo_what_outlives(cluster: &mut Cluster) -> Result<(), ClusterError> {
    let journal = Journal::of(cluster.directory());
    let open = journal
        .still_open()
        .map_err(failed_to("read the journal of faults"))?;
    let undo = open.iter().flat_map(|fault| &fault.undo);
    undo.filter(|undo| undo.outlives_the_cluster())
        .try_for_each(|undo| undo.carry_out(cluster))
}

/// Executes all undo steps of a fault, continuing after failures. Closes the journal entry only if all steps succeeded.
fn undo(journal: &Journal, cluster: &mut Cluster, open: &Open) -> Result<(), ClusterError> {
    let outcomes: Vec<_> = open
        .undo
        .iter()
        .map(|undo| undo.carry_out(cluster))
        .collect();
    outcomes.into_iter().collect::<Result<(), _>>()?;
    journal
        .close(open.id)
        .map_err(failed_to("record the end of the fault in the journal"))
}
