//! Faults, done to a real cluster and taken back, each with proof that it had an effect.
//!
//! What must be undone is written down before anything is done ([`Journal`]). A fault that leaves no trace where it must leave one is an
//! error: an experiment whose faults did nothing proves nothing.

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

use crate::cluster::{Cluster, ClusterError, while_};

/// A fault that its injector does not end is ended by others this long after its time.
const GRACE: Duration = Duration::from_secs(10);

/// What is in the way of undoing a fault is often another one, or that there is no leader yet: that is over soon after the others are undone.
const UNDO_TRIES: u32 = 5;
const UNDO_PAUSE: Duration = Duration::from_secs(2);

/// Stands for the target where a fault is done by calls.
const API: &str = "api";

/// Proof that a fault had an effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Evidence {
    /// Whom it was done to.
    pub target: String,
    /// What was measured, with its unit.
    pub measure: String,
    /// How much. Nothing is no effect.
    pub value: u64,
}

/// To whom a fault is done.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Aim {
    /// The members.
    pub members: Vec<String>,
    /// The others that a partition or a bad line is between them and; none means everybody.
    pub peers: Vec<String>,
}

/// A fault that is being done.
#[derive(Debug)]
pub struct Underway {
    /// What was written down about it.
    pub open: Open,
    /// What it is.
    pub fault: Fault,
    /// To whom.
    pub aim: Aim,
    since: Instant,
    /// What was measured of each target when it began, for the difference.
    before: BTreeMap<String, u64>,
}

/// What does and undoes faults on one cluster.
#[derive(Debug)]
pub struct Injector {
    journal: Journal,
    directory: PathBuf,
    /// What members run after an upgrade; none is the program that they run already.
    pub next_program: Option<PathBuf>,
}

impl Injector {
    /// One for the cluster in this directory.
    #[must_use]
    pub fn new(directory: &Path) -> Self {
        Self {
            journal: Journal::of(directory),
            directory: directory.to_owned(),
            next_program: None,
        }
    }

    /// Does it. It lasts until [`end`](Self::end), and some seconds longer than `duration` at most if that never comes.
    ///
    /// # Errors
    /// See [`ClusterError`]. What had been done is undone.
    pub fn begin(
        &self,
        cluster: &mut Cluster,
        name: &str,
        fault: &Fault,
        aim: Aim,
        duration: Duration,
    ) -> Result<Underway, ClusterError> {
        let _lock = self
            .journal
            .lock()
            .map_err(while_("wait for other injectors"))?;
        let id = self
            .journal
            .next_id()
            .map_err(while_("read the journal of faults"))?;
        let until = uptime() + duration + GRACE;
        let open = Open {
            id,
            name: name.to_owned(),
            until_ms: u64::try_from(until.as_millis()).unwrap_or(u64::MAX),
            undo: self.undo_of(cluster, id, fault, &aim)?,
        };
        self.journal
            .open(&open)
            .map_err(while_("write down what has to be undone"))?;
        let mut underway = Underway {
            open,
            fault: fault.clone(),
            aim,
            since: Instant::now(),
            before: BTreeMap::new(),
        };
        match self.inject(cluster, &mut underway) {
            Ok(()) => Ok(underway),
            Err(error) => {
                // The first error says more than one about the cleaning up, which stays in the journal.
                let _ = undo(&self.journal, cluster, &underway.open);
                Err(error)
            }
        }
    }

    /// Takes it back and gives the proof that it had an effect.
    ///
    /// # Errors
    /// See [`ClusterError`]; [`ClusterError::NoEffect`] where it had none.
    pub fn end(
        &self,
        cluster: &mut Cluster,
        underway: &Underway,
    ) -> Result<Vec<Evidence>, ClusterError> {
        let _lock = self
            .journal
            .lock()
            .map_err(while_("wait for other injectors"))?;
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

    /// What takes it back. Nothing is done yet.
    fn undo_of(
        &self,
        cluster: &Cluster,
        id: u64,
        fault: &Fault,
        aim: &Aim,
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
            told_of: self.told_of(id, name),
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

    /// The file that a helper writes what it did to, and is known by.
    fn told_of(&self, id: u64, member: &str) -> PathBuf {
        self.directory.join(format!("fault-{id}-{member}"))
    }

    fn inject(&self, cluster: &mut Cluster, underway: &mut Underway) -> Result<(), ClusterError> {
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
                Fault::Link { .. } => network::worsen(
                    cluster,
                    id,
                    member,
                    &underway.aim.peers,
                    &underway.fault,
                    &self.told_of(id, member),
                ),
                Fault::Clock { offset_s } => clock::shift(cluster, member, *offset_s),
                Fault::DiskFull => disk::fill(cluster, member),
                Fault::DiskSlow { kib_per_second } => {
                    disk::slow(cluster, id, member, *kib_per_second)
                }
                Fault::DiskErrors => {
                    disk::inject_into_syncs(cluster, member, "error=EIO", &self.told_of(id, member))
                }
                Fault::FsyncDelay { delay_ms } => {
                    let injection = format!("delay_exit={}", delay_ms * 1000);
                    disk::inject_into_syncs(cluster, member, &injection, &self.told_of(id, member))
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

/// Puts back all that is still open: for whoever finds that an injector died. Gives what was undone.
///
/// # Errors
/// [`ClusterError::LeftBehind`] with all that could not be undone in several tries; it stays in the journal.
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

/// Puts back what its injector should have ended long ago.
///
/// # Errors
/// As with [`undo_all`], after one try.
pub fn undo_overdue(directory: &Path) -> Result<(), ClusterError> {
    let now = u64::try_from(uptime().as_millis()).unwrap_or(u64::MAX);
    undo_each(directory, |fault| fault.until_ms < now, &mut Vec::new())
}

/// Tries each fault, whatever became of the others: a drain cannot be undone before the partition is that it meets.
fn undo_each(
    directory: &Path,
    is_due: impl Fn(&Open) -> bool,
    undone: &mut Vec<String>,
) -> Result<(), ClusterError> {
    let journal = Journal::of(directory);
    let _lock = journal.lock().map_err(while_("wait for other injectors"))?;
    let open = journal
        .still_open()
        .map_err(while_("read the journal of faults"))?;
    let mut left = Vec::new();
    // The newest first: it was done to what the older ones had left.
    for fault in open.iter().rev().filter(|fault| is_due(fault)) {
        let cluster = Cluster::open(directory);
        match cluster.and_then(|mut cluster| undo(&journal, &mut cluster, fault)) {
            Ok(()) => undone.push(fault.name.clone()),
            Err(error) => left.push(format!("{}: {}", fault.name, whole(&error))),
        }
    }
    if left.is_empty() {
        return Ok(());
    }
    let what = left.join("; ");
    Err(ClusterError::LeftBehind { what })
}

/// An error with all its causes.
pub(crate) fn whole(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(Some(error), |error| error.source());
    causes
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(": ")
}

/// Puts back what would stay in the system after the cluster is gone.
///
/// # Errors
/// See [`ClusterError`].
pub fn undo_what_outlives(cluster: &mut Cluster) -> Result<(), ClusterError> {
    let journal = Journal::of(cluster.directory());
    let open = journal
        .still_open()
        .map_err(while_("read the journal of faults"))?;
    let undo = open.iter().flat_map(|fault| &fault.undo);
    undo.filter(|undo| undo.outlives_the_cluster())
        .try_for_each(|undo| undo.carry_out(cluster))
}

/// Tries each step, whatever became of the one before.
fn undo(journal: &Journal, cluster: &mut Cluster, open: &Open) -> Result<(), ClusterError> {
    let outcomes: Vec<_> = open
        .undo
        .iter()
        .map(|undo| undo.carry_out(cluster))
        .collect();
    outcomes.into_iter().collect::<Result<(), _>>()?;
    journal
        .close(open.id)
        .map_err(while_("write down that a fault is undone"))
}
