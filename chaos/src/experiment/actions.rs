//! The actions that experiments may name: what each does, to whom it is usually done, how long it lasts, which parameters it takes.

use std::collections::BTreeMap;
use std::time::Duration;

use super::selector::Pool;
use super::span::{Span, duration};
use crate::inject::{Amount, Direction, Fault};

/// Parameters by their names, as written.
pub(super) type Parameters<'a> = BTreeMap<&'a str, &'a str>;

/// What an action's name stands for.
#[derive(Debug)]
pub struct ActionKind {
    /// As it is written: `cp:` for nodes of the control plane, `agent:` for agents, `aws:` as AWS calls it.
    pub id: &'static str,
    /// In a few words.
    pub does: &'static str,
    /// The parameters that it takes.
    pub parameters: &'static [&'static str],
    /// How long it lasts if nothing is said, in seconds.
    seconds: u64,
    make: fn(&Parameters<'_>) -> Result<Fault, String>,
}

/// The parameters that say how long an action lasts.
pub(super) const DURATIONS: [&str; 4] = [
    "duration",
    "restartAfter",
    "startInstancesAfterDuration",
    "healAfter",
];

/// How many instances of a hundred are drained.
pub(super) const DRAINED: &str = "drainagePercentage";

/// Parameters of AWS that narrow down an action in a way that is not known here: the value that narrows nothing, and what is done instead.
const UNHEEDED: [(&str, &str, &str); 4] = [
    (
        "processName",
        "",
        "processes are chosen by lot, whatever their names",
    ),
    ("signal", "SIGKILL", "processes are killed by SIGKILL"),
    ("sources", "0.0.0.0/0", "all traffic is meant"),
    ("flowsPercent", "100", "all traffic is meant"),
];

/// A disk that writes more KiB than this a second is not slow, and could not be proved to be.
const DISK_KIB_MAX: u64 = 16 << 10;

const fn kind(
    id: &'static str,
    does: &'static str,
    parameters: &'static [&'static str],
    seconds: u64,
    make: fn(&Parameters<'_>) -> Result<Fault, String>,
) -> ActionKind {
    ActionKind {
        id,
        does,
        parameters,
        seconds,
        make,
    }
}

/// All actions.
pub const ACTIONS: &[ActionKind] = &[
    kind(
        "cp:node-kill",
        "kill -9, and start again",
        &["restartAfter"],
        3,
        |_| Ok(Fault::Kill),
    ),
    kind(
        "cp:node-stop",
        "stop in good order, and start again",
        &["restartAfter"],
        3,
        |_| Ok(Fault::Stop),
    ),
    kind(
        "cp:node-pause",
        "freeze the process",
        &["duration"],
        5,
        |_| Ok(Fault::Pause),
    ),
    kind(
        "cp:node-upgrade",
        "stop, and start the next version (--next-binary)",
        &["duration"],
        2,
        |_| Ok(Fault::Upgrade),
    ),
    kind("cp:leader-transfer", "another node leads", &[], 1, |_| {
        Ok(Fault::TransferLeader)
    }),
    kind(
        "cp:partition",
        "lose packets between members",
        &["direction", "duration"],
        8,
        partition,
    ),
    kind(
        "cp:link",
        "make what members send late, lost or slow",
        &["latency", "jitter", "lossPercent", "rateKbit", "duration"],
        10,
        link,
    ),
    kind(
        "cp:cpu",
        "leave the process a part of one processor",
        &["percent", "duration"],
        10,
        |with| {
            Ok(Fault::Cpu {
                percent: number(with, "percent", 20, 1..=100)?,
            })
        },
    ),
    kind(
        "cp:memory",
        "leave the process room for so many percent more memory than it has",
        &["growthPercent", "duration"],
        10,
        |with| {
            Ok(Fault::Memory {
                growth_percent: number(with, "growthPercent", 5, 1..=1_000)?,
            })
        },
    ),
    kind(
        "cp:clock",
        "set the wall clock ahead or back",
        &["offset", "duration"],
        10,
        clock,
    ),
    kind(
        "cp:disk-full",
        "leave no room on the disk",
        &["duration"],
        5,
        |_| Ok(Fault::DiskFull),
    ),
    kind(
        "cp:disk-slow",
        "let the disk write slowly",
        &["kibPerSecond", "duration"],
        10,
        |with| {
            Ok(Fault::DiskSlow {
                kib_per_second: number(with, "kibPerSecond", 256, 16..=DISK_KIB_MAX)?,
            })
        },
    ),
    kind(
        "cp:disk-errors",
        "have every sync fail",
        &["duration"],
        3,
        |_| Ok(Fault::DiskErrors),
    ),
    kind(
        "cp:fsync-delay",
        "make every fsync take longer",
        &["delayMilliseconds", "duration"],
        10,
        |with| {
            Ok(Fault::FsyncDelay {
                delay_ms: number(with, "delayMilliseconds", 150, 1..=60_000)?,
            })
        },
    ),
    kind(
        "cp:power-cut",
        "cut the power: what was not synced is lost",
        &["duration"],
        3,
        |_| Ok(Fault::PowerCut),
    ),
    kind(
        "agent:kill",
        "kill -9 the agent, not its tasks, and start it again",
        &["restartAfter"],
        3,
        |_| Ok(Fault::Kill),
    ),
    kind(
        "agent:machine-kill",
        "kill the agent with all its tasks, and start it again",
        &["restartAfter"],
        5,
        |_| Ok(Fault::KillMachine),
    ),
    kind(
        "agent:pause",
        "freeze the agent, not its tasks",
        &["duration"],
        5,
        |_| Ok(Fault::Pause),
    ),
    kind(
        "agent:partition",
        "lose packets between agents and others",
        &["direction", "duration"],
        8,
        partition,
    ),
    kind(
        "agent:link",
        "make what agents send late, lost or slow",
        &["latency", "jitter", "lossPercent", "rateKbit", "duration"],
        10,
        link,
    ),
    kind(
        "agent:task-kill",
        "kill processes of tasks",
        &["amount"],
        1,
        kill_tasks,
    ),
    kind("aws:ecs:stop-task", "stop tasks by the API", &[], 1, |_| {
        Ok(Fault::StopTasks {
            amount: Amount::All,
        })
    }),
    kind(
        "aws:ecs:drain-container-instances",
        "drain instances, then let them take tasks again",
        &[DRAINED, "duration"],
        20,
        |_| Ok(Fault::Drain),
    ),
    kind(
        "aws:ecs:task-kill-process",
        "kill processes of tasks",
        &["processName", "signal"],
        1,
        kill_tasks,
    ),
    kind(
        "aws:ecs:task-network-latency",
        "make what tasks' machines send late",
        &[
            "delayMilliseconds",
            "jitterMilliseconds",
            "duration",
            "sources",
            "flowsPercent",
        ],
        10,
        |with| {
            let latency_ms = number(with, "delayMilliseconds", 200, 0..=60_000)?;
            Ok(Fault::Link {
                latency_ms,
                jitter_ms: number(with, "jitterMilliseconds", 10, 0..=latency_ms.max(10))?,
                loss_percent: 0,
                rate_kbit: 0,
            })
        },
    ),
    kind(
        "aws:ecs:task-network-packet-loss",
        "lose packets that tasks' machines send",
        &["lossPercent", "duration", "sources", "flowsPercent"],
        10,
        |with| {
            Ok(Fault::Link {
                latency_ms: 0,
                jitter_ms: 0,
                loss_percent: number(with, "lossPercent", 7, 1..=100)?,
                rate_kbit: 0,
            })
        },
    ),
    kind(
        "aws:ec2:stop-instances",
        "kill agents with all their tasks, and start them again",
        &["startInstancesAfterDuration"],
        10,
        |_| Ok(Fault::KillMachine),
    ),
    kind(
        "aws:ec2:reboot-instances",
        "kill agents with all their tasks, and start them again",
        &[],
        5,
        |_| Ok(Fault::KillMachine),
    ),
    kind("aws:fis:wait", "wait", &["duration"], 10, |_| {
        Ok(Fault::Wait)
    }),
];

impl ActionKind {
    /// The action of this name.
    #[must_use]
    pub fn named(id: &str) -> Option<&'static Self> {
        ACTIONS.iter().find(|kind| kind.id == id)
    }

    /// Whether members must have machines of their own for it, which only root can make.
    pub(crate) fn needs_machines(&self) -> bool {
        // What does nothing without parameters is done to lines, which machines have.
        let usual = self.fault(&Parameters::new());
        usual.map_or(true, |fault| fault.needs().machines)
    }

    /// Out of whom targets are that are given as a number only.
    pub(super) fn usual_pool(&self) -> Pool {
        if self.id.starts_with("cp:") {
            Pool::Nodes
        } else {
            Pool::Agents
        }
    }

    pub(super) fn usual_duration(&self) -> Span {
        Span::exactly(Duration::from_secs(self.seconds))
    }

    /// The fault with the values of these parameters.
    pub(super) fn fault(&self, parameters: &Parameters<'_>) -> Result<Fault, String> {
        (self.make)(parameters)
    }
}

/// What to say about a parameter that would be passed over, if it would.
pub(super) fn unheeded(name: &str, text: &str) -> Option<String> {
    let (_, _, instead) = UNHEEDED
        .iter()
        .find(|(known, usual, _)| *known == name && *usual != text)?;
    Some(format!(
        "{name}: {text} cannot be had here, where {instead}; leave it out"
    ))
}

/// Which part of its targets an action is done to, where a parameter says so and not the selector.
pub(super) fn part(with: &Parameters<'_>) -> Result<Option<Amount>, String> {
    if !with.contains_key(DRAINED) {
        return Ok(None);
    }
    number(with, DRAINED, 100, 1..=100).map(|percent| Some(Amount::Percent(percent)))
}

fn partition(with: &Parameters<'_>) -> Result<Fault, String> {
    let direction = match with.get("direction").copied() {
        None | Some("both") => Direction::Both,
        Some("in") => Direction::In,
        Some("out") => Direction::Out,
        Some(other) => {
            return Err(format!(
                "{other} is no direction; write both, in (they hear nothing) or out (they are not heard)"
            ));
        }
    };
    Ok(Fault::Partition { direction })
}

fn link(with: &Parameters<'_>) -> Result<Fault, String> {
    let ms = |name: &str| -> Result<u64, String> {
        let time = with
            .get(name)
            .map_or(Ok(Duration::ZERO), |text| duration(text))?;
        Ok(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
    };
    let (latency_ms, jitter_ms) = (ms("latency")?, ms("jitter")?);
    let (loss_percent, rate_kbit) = (
        number(with, "lossPercent", 0, 0..=100)?,
        number(with, "rateKbit", 0, 0..=10_000_000)?,
    );
    if latency_ms + jitter_ms + rate_kbit + u64::from(loss_percent) == 0 {
        return Err(
            "this changes nothing; give latency, jitter, lossPercent or rateKbit".to_owned(),
        );
    }
    Ok(Fault::Link {
        latency_ms,
        jitter_ms,
        loss_percent,
        rate_kbit,
    })
}

fn clock(with: &Parameters<'_>) -> Result<Fault, String> {
    let text = with.get("offset").copied().unwrap_or("1h");
    let (sign, text) = text
        .strip_prefix('-')
        .map_or((1, text.trim_start_matches('+')), |text| (-1, text));
    let seconds = i64::try_from(duration(text)?.as_secs()).unwrap_or(i64::MAX);
    if seconds < 5 {
        return Err(format!(
            "an offset of {text} cannot be proved from outside; 5s is the least"
        ));
    }
    Ok(Fault::Clock {
        offset_s: sign * seconds,
    })
}

fn kill_tasks(with: &Parameters<'_>) -> Result<Fault, String> {
    Ok(Fault::KillTasks {
        amount: Amount::Percent(number(with, "amount", 50, 1..=100)?),
    })
}

/// A whole number within bounds.
fn number<T>(
    with: &Parameters<'_>,
    name: &str,
    usual: T,
    bounds: std::ops::RangeInclusive<T>,
) -> Result<T, String>
where
    T: std::str::FromStr + PartialOrd + std::fmt::Display,
{
    let Some(text) = with.get(name) else {
        return Ok(usual);
    };
    let number = text.parse().ok().filter(|number| bounds.contains(number));
    number.ok_or_else(|| {
        format!(
            "{name}: {text} is no whole number from {} to {}",
            bounds.start(),
            bounds.end()
        )
    })
}
