//! The actions that experiment files can use, with their descriptions, parameters and defaults.

use std::collections::BTreeMap;
use std::time::Duration;

use super::selector::Pool;
use super::span::{Span, duration};
use crate::inject::{Amount, Direction, Fault};

/// An action's unparsed parameter values, by name.
pub(super) type Parameters<'a> = BTreeMap<&'a str, &'a str>;

/// The definition of an action.
#[derive(Debug)]
pub struct ActionKind {
    /// The `actionId`. The prefix is `cp:` for control plane nodes, `agent:` for agents, and `aws:` for AWS FIS actions.
    pub id: &'static str,
    /// A short description for `quorate-chaos actions`.
    pub does: &'static str,
    /// The names of the accepted parameters.
    pub parameters: &'static [&'static str],
    /// The default duration in seconds.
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

/// The parameter that gives the percentage of instances to drain.
pub(super) const DRAINED: &str = "drainagePercentage";

/// Unsupported AWS FIS parameters that would narrow an action. Each entry has the name, the only accepted value, and what this
/// tool does instead.
const UNSUPPORTED: [(&str, &str, &str); 4] = [
    (
        "processName",
        "",
        "processes are chosen regardless of their names",
    ),
    (
        "signal",
        "SIGKILL",
        "processes are always killed with SIGKILL",
    ),
    ("sources", "0.0.0.0/0", "the fault affects all traffic"),
    ("flowsPercent", "100", "the fault affects all traffic"),
];

/// The highest write limit, in KiB per second. A higher limit would have no measurable effect.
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
        "kill the node with SIGKILL, then restart it",
        &["restartAfter"],
        3,
        |_| Ok(Fault::Kill),
    ),
    kind(
        "cp:node-stop",
        "stop the node gracefully, then restart it",
        &["restartAfter"],
        3,
        |_| Ok(Fault::Stop),
    ),
    kind(
        "cp:node-pause",
        "pause the node with SIGSTOP",
        &["duration"],
        5,
        |_| Ok(Fault::Pause),
    ),
    kind(
        "cp:node-upgrade",
        "restart the node with the binary from --next-binary",
        &["duration"],
        2,
        |_| Ok(Fault::Upgrade),
    ),
    kind(
        "cp:leader-transfer",
        "transfer leadership to the node",
        &[],
        1,
        |_| Ok(Fault::TransferLeader),
    ),
    kind(
        "cp:partition",
        "drop all packets between the node and other members",
        &["direction", "duration"],
        8,
        partition,
    ),
    kind(
        "cp:link",
        "delay, drop or rate-limit the node's outgoing packets",
        &["latency", "jitter", "lossPercent", "rateKbit", "duration"],
        10,
        link,
    ),
    kind(
        "cp:cpu",
        "limit the node to a percentage of one CPU",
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
        "limit the node's memory growth to a percentage of its current usage",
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
        "shift the node's wall clock forward or back",
        &["offset", "duration"],
        10,
        clock,
    ),
    kind(
        "cp:disk-full",
        "fill the node's disk",
        &["duration"],
        5,
        |_| Ok(Fault::DiskFull),
    ),
    kind(
        "cp:disk-slow",
        "limit the write speed of the node's disk",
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
        "make every fsync fail",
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
        "cut the node's power, losing writes that were not fsynced",
        &["duration"],
        3,
        |_| Ok(Fault::PowerCut),
    ),
    kind(
        "agent:kill",
        "kill the agent with SIGKILL, then restart it; its tasks keep running",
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
        "pause the agent with SIGSTOP; its tasks keep running",
        &["duration"],
        5,
        |_| Ok(Fault::Pause),
    ),
    kind(
        "agent:partition",
        "drop all packets between the agent and other members",
        &["direction", "duration"],
        8,
        partition,
    ),
    kind(
        "agent:link",
        "delay, drop or rate-limit the agent's outgoing packets",
        &["latency", "jitter", "lossPercent", "rateKbit", "duration"],
        10,
        link,
    ),
    kind(
        "agent:task-kill",
        "kill task processes",
        &["amount"],
        1,
        kill_tasks,
    ),
    kind(
        "aws:ecs:stop-task",
        "stop tasks with StopTask",
        &[],
        1,
        |_| {
            Ok(Fault::StopTasks {
                amount: Amount::All,
            })
        },
    ),
    kind(
        "aws:ecs:drain-container-instances",
        "drain instances, then reactivate them",
        &[DRAINED, "duration"],
        20,
        |_| Ok(Fault::Drain),
    ),
    kind(
        "aws:ecs:task-kill-process",
        "kill task processes",
        &["processName", "signal"],
        1,
        kill_tasks,
    ),
    kind(
        "aws:ecs:task-network-latency",
        "delay outgoing packets on the tasks' machines",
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
        "drop outgoing packets on the tasks' machines",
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
    /// Looks up an action by its id.
    #[must_use]
    pub fn named(id: &str) -> Option<&'static Self> {
        ACTIONS.iter().find(|kind| kind.id == id)
    }

    /// Whether the action needs a separate machine for each member, which requires root.
    pub(crate) fn needs_machines(&self) -> bool {
        // Only the link actions fail without parameters, and they need machines.
        let default = self.fault(&Parameters::new());
        default.map_or(true, |fault| fault.needs().machines)
    }

    /// The pool to choose from when a target gives only an amount, such as `COUNT(2)`.
    pub(super) fn default_pool(&self) -> Pool {
        if self.id.starts_with("cp:") {
            Pool::Nodes
        } else {
            Pool::Agents
        }
    }

    pub(super) fn default_duration(&self) -> Span {
        Span::exactly(Duration::from_secs(self.seconds))
    }

    /// Parses the parameters into a fault.
    pub(super) fn fault(&self, parameters: &Parameters<'_>) -> Result<Fault, String> {
        (self.make)(parameters)
    }
}

/// Returns an error message if the parameter has a value that this tool cannot honour.
pub(super) fn unsupported(name: &str, text: &str) -> Option<String> {
    let (_, _, instead) = UNSUPPORTED
        .iter()
        .find(|(known, default, _)| *known == name && *default != text)?;
    Some(format!(
        "{name}: {text} is not supported, because {instead}; remove the parameter"
    ))
}

/// The share of the targets that `drainagePercentage` selects, if that parameter is given.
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
                "{other} is not a valid direction; write both, in (drop incoming packets) or out (drop outgoing packets)"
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
            "the action would have no effect; set latency, jitter, lossPercent or rateKbit"
                .to_owned(),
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
            "an offset of {text} is too small to verify; use at least 5s"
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

/// Parses an integer parameter and checks that it is within `bounds`. Returns the default if the parameter is missing.
fn number<T>(
    with: &Parameters<'_>,
    name: &str,
    default: T,
    bounds: std::ops::RangeInclusive<T>,
) -> Result<T, String>
where
    T: std::str::FromStr + PartialOrd + std::fmt::Display,
{
    let Some(text) = with.get(name) else {
        return Ok(default);
    };
    let number = text.parse().ok().filter(|number| bounds.contains(number));
    number.ok_or_else(|| {
        format!(
            "{name}: {text} is not an integer from {} to {}",
            bounds.start(),
            bounds.end()
        )
    })
}
