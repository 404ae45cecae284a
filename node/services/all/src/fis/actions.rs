//! The actions that experiments can run, and the parsing of their parameters.

use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

use quorate_core::ids::ServiceName;
use quorate_resources::fault::{Fault, Traffic};
use quorate_resources::span::Span;

use super::rows::{Action, Texts};

pub(super) const TASK: &str = "aws:ecs:task";
pub(super) const CLUSTER: &str = "aws:ecs:cluster";
/// FIS's limit.
const DURATION_MAX_MS: u64 = 12 * 3_600_000;
const WORKERS_MAX: u32 = 64;
const DELAY_MAX_MS: u32 = 60_000;
const SOURCES_MAX: usize = 32;
/// Parameters that choose how AWS's sidecar works. They make no difference without a sidecar.
const SIDECAR_PARAMETERS: [&str; 2] = ["installDependencies", "useEcsFaultInjectionEndpoints"];

/// What an action does.
#[derive(Debug, PartialEq)]
pub(super) enum Effect {
    Wait,
    StopTask,
    Drain { percent: u32 },
    Inject(Fault),
}

impl Effect {
    /// The IAM action that the experiment's role needs on each resource. As on AWS, a fault inside a task needs `ssm:SendCommand`.
    pub(super) const fn permission(&self) -> &'static str {
        match self {
            Self::Wait => "",
            Self::StopTask => "ecs:StopTask",
            Self::Drain { .. } => "ecs:UpdateContainerInstancesState",
            Self::Inject(_) => "ssm:SendCommand",
        }
    }
}

pub(super) struct Definition {
    pub(super) id: &'static str,
    pub(super) description: &'static str,
    /// The key of its target, and that target's resource type.
    pub(super) target: Option<(&'static str, &'static str)>,
    /// Each parameter's name and default. A required parameter has no default.
    pub(super) parameters: &'static [(&'static str, Option<&'static str>)],
    parse: fn(&Parameters) -> Result<Effect, String>,
}

const TASKS: Option<(&str, &str)> = Some(("Tasks", TASK));
const DURATION: (&str, Option<&str>) = ("duration", None);
const SOURCES: (&str, Option<&str>) = ("sources", Some("ALL"));
const FLOWS: (&str, Option<&str>) = ("flowsPercent", Some("100"));

pub(super) const ALL: &[Definition] = &[
    Definition {
        id: "aws:ecs:drain-container-instances",
        description: "Drains a share of a cluster's instances, and then activates them again.",
        target: Some(("Clusters", CLUSTER)),
        parameters: &[DURATION, ("drainagePercentage", None)],
        parse: |it| {
            Ok(Effect::Drain {
                percent: it.percent("drainagePercentage")?,
            })
        },
    },
    Definition {
        id: "aws:ecs:stop-task",
        description: "Stops the tasks.",
        target: TASKS,
        parameters: &[],
        parse: |_| Ok(Effect::StopTask),
    },
    Definition {
        id: "aws:ecs:task-cpu-stress",
        description: "Uses CPU time in the tasks.",
        target: TASKS,
        parameters: &[DURATION, ("percent", Some("100")), ("workers", Some("0"))],
        parse: |it| {
            Ok(Effect::Inject(Fault::CpuStress {
                percent: it.percent("percent")?,
                workers: it.number("workers", 0..=WORKERS_MAX)?,
            }))
        },
    },
    Definition {
        id: "aws:ecs:task-io-stress",
        description: "Writes to the disk in the tasks.",
        target: TASKS,
        parameters: &[DURATION, ("percent", Some("80")), ("workers", Some("1"))],
        parse: |it| {
            Ok(Effect::Inject(Fault::IoStress {
                percent: it.percent("percent")?,
                workers: it.number("workers", 1..=WORKERS_MAX)?,
            }))
        },
    },
    Definition {
        id: "aws:ecs:task-kill-process",
        description: "Sends a signal to processes of the tasks.",
        target: TASKS,
        parameters: &[("processName", None), ("signal", Some("SIGTERM"))],
        parse: |it| {
            Ok(Effect::Inject(Fault::KillProcess {
                name: it.0["processName"].clone(),
                is_forced: it.is_second("signal", ["SIGTERM", "SIGKILL"])?,
            }))
        },
    },
    Definition {
        id: "aws:ecs:task-network-blackhole-port",
        description: "Drops the packets to one port.",
        target: TASKS,
        parameters: &[
            DURATION,
            ("port", None),
            ("trafficType", None),
            ("protocol", Some("tcp")),
        ],
        parse: |it| {
            Ok(Effect::Inject(Fault::BlackholePort {
                port: it.number("port", 1..=65_535)? as u16,
                is_udp: it.is_second("protocol", ["tcp", "udp"])?,
                is_egress: it.is_second("trafficType", ["ingress", "egress"])?,
            }))
        },
    },
    Definition {
        id: "aws:ecs:task-network-latency",
        description: "Delays the packets that the tasks send.",
        target: TASKS,
        parameters: &[
            DURATION,
            ("delayMilliseconds", Some("200")),
            ("jitterMilliseconds", Some("10")),
            SOURCES,
            FLOWS,
        ],
        parse: |it| {
            Ok(Effect::Inject(Fault::Latency {
                delay_ms: it.number("delayMilliseconds", 1..=DELAY_MAX_MS)?,
                jitter_ms: it.number("jitterMilliseconds", 0..=DELAY_MAX_MS)?,
                traffic: it.traffic()?,
            }))
        },
    },
    Definition {
        id: "aws:ecs:task-network-packet-loss",
        description: "Drops a share of the packets that the tasks send.",
        target: TASKS,
        parameters: &[DURATION, ("lossPercent", Some("7")), SOURCES, FLOWS],
        parse: |it| {
            Ok(Effect::Inject(Fault::PacketLoss {
                percent: it.percent("lossPercent")?,
                traffic: it.traffic()?,
            }))
        },
    },
    Definition {
        id: "aws:fis:wait",
        description: "Waits.",
        target: None,
        parameters: &[DURATION],
        parse: |_| Ok(Effect::Wait),
    },
    // Terraform's provider accepts only ids that start with `aws:`.
    Definition {
        id: "aws:quorate:task-network-isolate",
        description: "Drops all packets to and from the tasks.",
        target: TASKS,
        parameters: &[DURATION],
        parse: |_| Ok(Effect::Inject(Fault::Isolation)),
    },
    Definition {
        id: "aws:quorate:task-network-partition",
        description: "Drops all packets between the tasks and another service.",
        target: TASKS,
        parameters: &[DURATION, ("service", None)],
        parse: |it| {
            let name: ServiceName = it.0["service"]
                .parse()
                .map_err(|_| it.invalid("service", "the name of a service"))?;
            Ok(Effect::Inject(Fault::Partition {
                service: name.to_string(),
            }))
        },
    },
    Definition {
        id: "aws:quorate:task-pause",
        description: "Freezes the containers of the tasks.",
        target: TASKS,
        parameters: &[DURATION],
        parse: |_| Ok(Effect::Inject(Fault::Pause)),
    },
];

pub(super) fn find(id: &str) -> Result<&'static Definition, String> {
    ALL.iter().find(|it| it.id == id).ok_or_else(|| {
        format!("Quorate has no action {id}. For the list of actions, run: aws fis list-actions")
    })
}

/// An action's effect, and its duration in milliseconds. The duration is 0 if the action has none.
pub(super) fn parse(action: &Action) -> Result<(Effect, u64), String> {
    let definition = find(&action.action_id)?;
    let names = Vec::from_iter(definition.parameters.iter().map(|it| it.0));
    let is_known = |name: &str| {
        names.contains(&name)
            || definition.id.starts_with("aws:ecs:task-") && SIDECAR_PARAMETERS.contains(&name)
    };
    if let Some(name) = action.parameters.keys().find(|it| !is_known(it)) {
        return Err(format!(
            "{} has no parameter {name}. Its parameters are {names:?}.",
            definition.id
        ));
    }
    let mut all = Parameters(Texts::new());
    for (name, default) in definition.parameters {
        let value = action
            .parameters
            .get(*name)
            .map(String::as_str)
            .filter(|it| !it.is_empty())
            .or(*default);
        all.0.insert(
            (*name).to_owned(),
            value
                .ok_or_else(|| format!("The parameter {name} is required."))?
                .to_owned(),
        );
    }
    Ok(((definition.parse)(&all)?, all.duration_ms()?))
}

/// Whether a source is one of FIS's keywords, a zone's name such as `us-east-1a`, or a zone's id such as `use1-az1`.
fn is_aws_source(source: &str) -> bool {
    let parts = Vec::from_iter(source.split('-').map(str::as_bytes));
    matches!(
        parts[..],
        [b"S3" | b"DYNAMODB"]
            | [[_, _], _, .., [b'1'..=b'9', b'a'..=b'z']]
            | [_, [b'a', b'z', b'1'..=b'9']]
    )
}

/// The values of all parameters that an action's definition lists.
struct Parameters(Texts);

impl Parameters {
    fn invalid(&self, name: &str, form: &str) -> String {
        format!(
            "The parameter {name} must be {form}, not '{:.100}'.",
            self.0[name]
        )
    }

    fn number(&self, name: &str, range: RangeInclusive<u32>) -> Result<u32, String> {
        let number = self.0[name].parse().ok().filter(|it| range.contains(it));
        number.ok_or_else(|| {
            self.invalid(
                name,
                &format!("a whole number from {} to {}", range.start(), range.end()),
            )
        })
    }

    fn percent(&self, name: &str) -> Result<u32, String> {
        self.number(name, 1..=100)
    }

    fn is_second(&self, name: &str, choices: [&str; 2]) -> Result<bool, String> {
        let place = choices
            .iter()
            .position(|it| it.eq_ignore_ascii_case(&self.0[name]));
        place
            .map(|it| it == 1)
            .ok_or_else(|| self.invalid(name, &choices.join(" or ")))
    }

    fn duration_ms(&self) -> Result<u64, String> {
        let Some(text) = self.0.get(DURATION.0) else {
            return Ok(0);
        };
        let parsed = text.parse().ok().map(Span::as_millis);
        parsed
            .filter(|ms| (1000..=DURATION_MAX_MS).contains(ms))
            .ok_or_else(|| {
                self.invalid(
                    DURATION.0,
                    "from 1 second to 12 hours, with a unit (30s, 10m) or in ISO 8601 (PT30S)",
                )
            })
    }

    fn traffic(&self) -> Result<Traffic, String> {
        let mut traffic = Traffic {
            ranges: Vec::new(),
            names: Vec::new(),
            flows_percent: self.percent(FLOWS.0)?,
        };
        let invalid = || {
            self.invalid(SOURCES.0, &format!("ALL, or at most {SOURCES_MAX} IPv4 addresses, CIDR blocks and DNS names, separated by commas"))
        };
        for (place, source) in self.0[SOURCES.0].split(',').map(str::trim).enumerate() {
            let range = source
                .parse()
                .ok()
                .or(source.parse::<Ipv4Addr>().ok().map(Into::into));
            let is_name = source.bytes().any(|it| it.is_ascii_alphabetic())
                && source
                    .bytes()
                    .all(|it| it.is_ascii_alphanumeric() || b"-_.".contains(&it));
            match (source, range) {
                _ if place == SOURCES_MAX => return Err(invalid()),
                ("ALL", _) => traffic.ranges.push(Default::default()),
                (_, Some(range)) => traffic.ranges.push(range),
                _ if is_aws_source(source) => {
                    return Err(format!(
                        "The source {source} names an AWS service or a zone. Use addresses, CIDR blocks or DNS names."
                    ));
                }
                _ if is_name => {
                    traffic.names.push(source.to_owned());
                }
                _ => return Err(invalid()),
            }
        }
        traffic.ranges.iter_mut().for_each(|it| *it = it.trunc());
        Ok(traffic)
    }
}
