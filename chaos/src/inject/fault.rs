//! What can be done to members, with every value settled. How it is done is the injectors' matter.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::cluster::Role;

/// With such a loss connections break down, and a node behind them is as good as gone.
const LOST_LINE_PERCENT: u32 = 50;

/// A line that makes answers as late as this takes its node out of elections: by default heartbeats follow each other, and are given up, after 100 ms, and
/// votes little later.
const LOST_LINE_MS: u64 = 100;
/// The slowest fsync with which a node must still serve.
const FSYNC_SERVED_MS: u64 = 150;

/// Ten heartbeats a second to four others, and what answers them, take as much, without a single entry.
const LOST_LINE_KBIT: u64 = 100;

/// The kernel lets a process have its part of each 100 ms at once, and then stops it: with less than this for over 90 ms, so that any work makes it answer
/// as late as [`LOST_LINE_MS`].
const LEAST_CPU_PERCENT: u32 = 10;

/// Which packets of a partition get lost, as seen from the members that are cut off.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Direction {
    /// What they send and what is sent to them.
    #[default]
    Both,
    /// What is sent to them.
    In,
    /// What they send.
    Out,
}

/// How many of some things.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Amount {
    /// All there are.
    All,
    /// So many.
    Count(u32),
    /// So many of a hundred, rounded up.
    Percent(u32),
}

impl Amount {
    /// How many that is of `total`; possibly more than there are.
    #[must_use]
    pub fn of(self, total: usize) -> usize {
        match self {
            Self::All => total,
            Self::Count(count) => count as usize,
            Self::Percent(percent) => (total * percent as usize).div_ceil(100),
        }
    }
}

impl fmt::Display for Amount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::All => f.write_str("all"),
            Self::Count(count) => write!(f, "{count}"),
            Self::Percent(percent) => write!(f, "{percent} %"),
        }
    }
}

/// A fault with its values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    tag = "kind",
    rename_all = "camelCase",
    rename_all_fields = "camelCase"
)]
pub enum Fault {
    /// The process ends at once, and starts again when the fault is over.
    Kill,
    /// An agent ends at once together with all its tasks, as if its machine had lost power.
    KillMachine,
    /// The process is asked to end, and starts again when the fault is over.
    Stop,
    /// The process does nothing, while its connections stay open.
    Pause,
    /// The process stops in good order and starts again from another program.
    Upgrade,
    /// The process has this part of one processor.
    Cpu {
        /// From 1.
        percent: u32,
    },
    /// The process has hardly room for more memory than it uses now.
    Memory {
        /// So much more, in parts of a hundred of what it has for itself when the fault begins. Caches of files that it writes count.
        growth_percent: u32,
    },
    /// Packets between these members and others are lost.
    Partition {
        /// Which of them.
        direction: Direction,
    },
    /// Packets that these members send are late, lost, or squeezed.
    Link {
        /// Each is later by this.
        latency_ms: u64,
        /// And by up to this, more or less.
        jitter_ms: u64,
        /// So many of a hundred never arrive.
        loss_percent: u32,
        /// As much as the line carries; 0 is no limit.
        rate_kbit: u64,
    },
    /// The wall clock is off.
    Clock {
        /// Ahead, or behind if negative.
        offset_s: i64,
    },
    /// There is no room on the disk.
    DiskFull,
    /// The disk writes slowly.
    DiskSlow {
        /// This much a second.
        kib_per_second: u64,
    },
    /// Syncing files fails.
    DiskErrors,
    /// Every fsync takes longer.
    FsyncDelay {
        /// By this much.
        delay_ms: u64,
    },
    /// The machine loses power: what was not synced is gone.
    PowerCut,
    /// The leader hands over to another node.
    TransferLeader,
    /// Tasks are stopped by the API.
    StopTasks {
        /// Of those that run.
        amount: Amount,
    },
    /// Processes of tasks are killed.
    KillTasks {
        /// Of those that run on each agent.
        amount: Amount,
    },
    /// Instances are drained, and take tasks again when the fault is over.
    Drain,
    /// Nothing; others start after it.
    Wait,
}

impl Fault {
    /// Whether a node that it is done to cannot be counted on while it lasts.
    #[must_use]
    pub fn takes_node_away(&self) -> bool {
        match self {
            Self::Kill
            | Self::KillMachine
            | Self::Stop
            | Self::Pause
            | Self::Upgrade
            | Self::Partition { .. }
            | Self::DiskFull
            | Self::DiskSlow { .. }
            | Self::DiskErrors
            | Self::PowerCut => true,
            // The kernel may kill who wants more than it gets.
            Self::Memory { .. } => true,
            Self::Link {
                latency_ms,
                jitter_ms,
                loss_percent,
                rate_kbit,
            } => {
                *loss_percent >= LOST_LINE_PERCENT
                    || latency_ms.saturating_add(*jitter_ms) >= LOST_LINE_MS
                    || (1..LOST_LINE_KBIT).contains(rate_kbit)
            }
            Self::FsyncDelay { delay_ms } => *delay_ms > FSYNC_SERVED_MS,
            Self::Cpu { percent } => *percent < LEAST_CPU_PERCENT,
            Self::Clock { .. }
            | Self::TransferLeader
            | Self::StopTasks { .. }
            | Self::KillTasks { .. }
            | Self::Drain
            | Self::Wait => false,
        }
    }

    /// The only kind of member that it can be done to, if there is one: agents have no disk and no clock of their own and never lead, and
    /// nodes run no tasks.
    #[must_use]
    pub fn only(&self) -> Option<Role> {
        match self {
            Self::Clock { .. }
            | Self::DiskFull
            | Self::DiskSlow { .. }
            | Self::PowerCut
            | Self::TransferLeader => Some(Role::Node),
            Self::StopTasks { .. } | Self::KillTasks { .. } | Self::Drain => Some(Role::Agent),
            Self::Kill
            | Self::KillMachine
            | Self::Stop
            | Self::Pause
            | Self::Upgrade
            | Self::Cpu { .. }
            | Self::Memory { .. }
            | Self::Partition { .. }
            | Self::Link { .. }
            | Self::DiskErrors
            | Self::FsyncDelay { .. }
            | Self::Wait => None,
        }
    }

    /// What a cluster must have been started with for it.
    #[must_use]
    pub fn needs(&self) -> Needs {
        let none = Needs::default();
        match self {
            // Limits need no machine, but root, who gives each member one.
            Self::Partition { .. }
            | Self::Link { .. }
            | Self::Drain
            | Self::Cpu { .. }
            | Self::Memory { .. } => Needs {
                machines: true,
                ..none
            },
            Self::Clock { .. } => Needs {
                machines: true,
                clocks: true,
                ..none
            },
            Self::DiskFull | Self::DiskSlow { .. } | Self::PowerCut => Needs {
                machines: true,
                disks: true,
                ..none
            },
            Self::Kill
            | Self::KillMachine
            | Self::Stop
            | Self::Pause
            | Self::Upgrade
            | Self::DiskErrors
            | Self::FsyncDelay { .. }
            | Self::TransferLeader
            | Self::StopTasks { .. }
            | Self::KillTasks { .. }
            | Self::Wait => none,
        }
    }
}

/// What faults need of a cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Needs {
    /// A machine for each member.
    pub machines: bool,
    /// A disk for each node.
    pub disks: bool,
    /// A wall clock for each node.
    pub clocks: bool,
}

impl Needs {
    /// What is needed for both.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            machines: self.machines || other.machines,
            disks: self.disks || other.disks,
            clocks: self.clocks || other.clocks,
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kill => f.write_str("kill -9"),
            Self::KillMachine => f.write_str("kill with all tasks"),
            Self::Stop => f.write_str("stop"),
            Self::Pause => f.write_str("pause"),
            Self::Upgrade => f.write_str("upgrade"),
            Self::Cpu { percent } => write!(f, "{percent} % of a processor"),
            Self::Memory { growth_percent } => {
                write!(f, "room for {growth_percent} % more memory")
            }
            Self::Partition {
                direction: Direction::Both,
            } => f.write_str("cut off"),
            Self::Partition {
                direction: Direction::In,
            } => f.write_str("hears nothing"),
            Self::Partition {
                direction: Direction::Out,
            } => f.write_str("is not heard"),
            Self::Link {
                latency_ms,
                jitter_ms,
                loss_percent,
                rate_kbit,
            } => {
                write!(
                    f,
                    "packets {latency_ms} ± {jitter_ms} ms late, {loss_percent} % lost"
                )?;
                if *rate_kbit > 0 {
                    write!(f, ", {rate_kbit} kbit/s")?;
                }
                Ok(())
            }
            Self::Clock { offset_s } => write!(f, "clock {offset_s:+} s"),
            Self::DiskFull => f.write_str("disk full"),
            Self::DiskSlow { kib_per_second } => write!(f, "disk writes {kib_per_second} KiB/s"),
            Self::DiskErrors => f.write_str("syncing fails"),
            Self::FsyncDelay { delay_ms } => write!(f, "fsync {delay_ms} ms slower"),
            Self::PowerCut => f.write_str("power cut"),
            Self::TransferLeader => f.write_str("leader hands over"),
            Self::StopTasks { amount } => write!(f, "{amount} of the tasks stopped"),
            Self::KillTasks { amount } => write!(f, "{amount} of the task processes killed"),
            Self::Drain => f.write_str("drained"),
            Self::Wait => f.write_str("wait"),
        }
    }
}
