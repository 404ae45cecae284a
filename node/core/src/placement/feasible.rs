//! Decides whether an instance can run a task, and assigns its host ports. The filters run in ECS's order.

use std::collections::BTreeSet;
use std::fmt;

use ipnet::Ipv4Net;
use quorate_bugs::{Bug, is_seeded};
use quorate_resources::sites::BOUNDARIES_CAPABILITY;

use super::ImagePlatforms;
use super::expression::{Expression, Facts};
use super::pool::Pool;
use super::problem::{Candidate, Confinement, Need, Problem};
use super::rules::Constraint;
use crate::documents::{PortSpec, Protocol};
use crate::ids::InstanceId;
use crate::network::NetworkObstacle;
use crate::state::{DataHome, HostPort, InstanceStatus, PathNeed, VolumeBlock};

/// Why an instance does not take a task. Printed as ECS's failure reason (RunTask, StartTask).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The instance does not belong to the capacity provider.
    Capacity(Pool),
    /// The named sticky volume is on the given other instance.
    Volume(String, InstanceId),
    /// The task has written to its machine before, and that machine is another instance.
    LocalData(DataHome),
    /// The instance lacks a host path that another instance has.
    Path(PathNeed),
    /// The instance has an old copy of this sticky volume, and its agent cannot keep generations apart.
    OldCopy(String),
    /// The instance has the replica with this index of the same stateful service.
    OtherReplica(u32),
    /// A sticky volume cannot be used on any instance at the moment.
    VolumeBlocked(VolumeBlock),
    /// Its container runtime does not answer.
    RuntimeDown,
    /// The instance is DRAINING or INACTIVE.
    NotActive,
    /// Its agent is not connected.
    AgentDisconnected,
    /// The instance registered again with fewer resources than its tasks reserve.
    Overcommitted,
    /// Too little CPU.
    Cpu,
    /// Too little memory.
    Memory,
    /// This host port is in use.
    PortTaken(HostPort),
    /// No dynamic host port is left.
    Ports(Protocol),
    /// Too few GPUs.
    Gpu,
    /// Every address of its subnet is taken.
    Addresses(Ipv4Net),
    /// The instance cannot enforce the restrictions on the task's traffic.
    Network(NetworkObstacle),
    /// The instance lacks this attribute.
    Attribute(String),
    /// The image has no platform for the instance's CPU architecture.
    Platform(ImagePlatforms),
    /// The instance does not satisfy a `memberOf` constraint.
    MemberOf(Expression),
    /// The instance already has a task of the group.
    DistinctInstance,
}

impl Refusal {
    /// The cause, if ECS's code does not identify it.
    #[must_use]
    pub fn detail(&self) -> Option<String> {
        let detail = match self {
            Self::Attribute(name) => {
                format!("The container instance lacks the attribute {name}.")
            }
            Self::Ports(protocol) => {
                let protocol = protocol.as_str();
                format!("No dynamic {protocol} host port is left.")
            }
            Self::PortTaken(host) => format!(
                "Host port {}/{} is in use.",
                host.port,
                host.protocol.as_str()
            ),
            Self::Overcommitted => {
                "The container instance registered again with fewer resources than its tasks reserve.".to_owned()
            }
            Self::Capacity(pool) => {
                format!("The container instance does not belong to capacity provider {pool}.")
            }
            Self::Volume(name, holder) => {
                format!("The sticky volume {name} is on container instance {holder}.")
            }
            Self::LocalData(home) => {
                format!("The data in {} is on container instance {}.", home.places.join(" and "), home.instance)
            }
            Self::OldCopy(name) => {
                format!(
                    "It has an old copy of the sticky volume {name}. Upgrade its agent, which then keeps that copy apart."
                )
            }
            Self::VolumeBlocked(block) => block.to_string(),
            Self::Path(need) => need.to_string(),
            Self::Platform(image) => image.to_string(),
            Self::Network(obstacle) => obstacle.to_string(),
            Self::OtherReplica(index) => {
                format!("It has replica {index}, and each replica needs its own machine.")
            }
            Self::Addresses(subnet) => {
                format!("Every address of its task subnet {subnet} is taken.")
            }
            Self::RuntimeDown => "Its container runtime does not answer.".to_owned(),
            Self::MemberOf(expression) => format!("It does not satisfy: {expression}"),
            Self::NotActive
            | Self::AgentDisconnected
            | Self::Cpu
            | Self::Memory
            | Self::Gpu
            | Self::DistinctInstance => return None,
        };
        Some(detail)
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Capacity(_) => "CapacityProvider placement constraint unsatisfied.",
            Self::NotActive => "INACTIVE",
            Self::AgentDisconnected => "AGENT",
            Self::RuntimeDown => "CONTAINER_RUNTIME",
            Self::Volume(..)
            | Self::LocalData(_)
            | Self::Path(_)
            | Self::OldCopy(_)
            | Self::VolumeBlocked(_) => "VOLUME",
            Self::Overcommitted | Self::Memory => "RESOURCE:MEMORY",
            Self::Cpu => "RESOURCE:CPU",
            Self::Ports(_) | Self::PortTaken(_) => "RESOURCE:PORTS",
            Self::Gpu => "RESOURCE:GPU",
            Self::Addresses(_) => "RESOURCE:ENI",
            Self::Attribute(_) | Self::Platform(_) | Self::Network(_) => "ATTRIBUTE",
            Self::MemberOf(_) => "MemberOf placement constraint unsatisfied.",
            Self::OtherReplica(_) | Self::DistinctInstance => {
                "DistinctInstance placement constraint unsatisfied."
            }
        })
    }
}

/// Returns the host ports that the task would get on this instance, or the first filter that fails.
///
/// Within a plan a refusal is final, so callers do not check a refused instance again.
pub(super) fn fit(
    problem: &Problem<'_>,
    candidate: &Candidate<'_>,
) -> Result<Vec<HostPort>, Refusal> {
    let need = problem.need;
    check_pool(problem, candidate)?;
    check_agent(candidate)?;
    check_resources(candidate, need)?;
    let ports = host_ports(candidate, &need.ports)?;
    check_constraints(problem, candidate)?;
    Ok(ports)
}

/// Checks only the provider, agent, attributes and resource amounts. This is cheap enough to run on every instance.
pub(super) fn has_room(problem: &Problem<'_>, candidate: &Candidate<'_>) -> bool {
    check_pool(problem, candidate).is_ok()
        && check_agent(candidate).is_ok()
        && check_resources(candidate, problem.need).is_ok()
}

/// Checks sticky volumes and the capacity provider. This runs first, because the resources of an ineligible instance are irrelevant.
fn check_pool(problem: &Problem<'_>, candidate: &Candidate<'_>) -> Result<(), Refusal> {
    let mut volumes = problem.need.volumes.iter();
    if let Some((name, holder)) = volumes.find(|(_, holder)| *holder != candidate.instance.id) {
        return Err(Refusal::Volume(name.clone(), *holder));
    }
    if let Some(home) = problem
        .need
        .data_home
        .as_ref()
        .filter(|it| it.instance != candidate.instance.id && is_allowed(problem, it))
    {
        return Err(Refusal::LocalData(home.clone()));
    }
    let mut unclaimed = problem.need.unclaimed_copies.iter();
    if let Some((name, holders)) =
        unclaimed.find(|(_, holders)| !holders.contains(&candidate.instance.id))
    {
        return Err(Refusal::Volume(name.clone(), holders[0]));
    }
    let mut old_copies = problem.need.old_copies.iter();
    if let Some((name, _)) = old_copies.find(|(_, id)| *id == candidate.instance.id) {
        return Err(Refusal::OldCopy(name.clone()));
    }
    if let Some(path) = problem
        .need
        .paths
        .iter()
        .find(|it| !it.is_met_by(candidate.instance))
    {
        return Err(Refusal::Path(path.clone()));
    }
    let mut replicas = problem.need.other_replicas.iter();
    if let Some((_, index)) = replicas.find(|(id, _)| *id == candidate.instance.id) {
        return Err(Refusal::OtherReplica(*index));
    }
    if let Some(block) = &problem.need.volume_block {
        return Err(Refusal::VolumeBlocked(block.clone()));
    }
    for constraint in &problem.rules.constraints {
        match constraint {
            Constraint::Capacity(pool) if !pool.has(candidate.instance) => {
                return Err(Refusal::Capacity(pool.clone()));
            }
            Constraint::Capacity(_) | Constraint::DistinctInstance | Constraint::MemberOf(_) => {}
        }
    }
    Ok(())
}

/// Whether the task's constraints allow the machine with its data. A constraint that excludes it asks for the move.
fn is_allowed(problem: &Problem<'_>, home: &DataHome) -> bool {
    problem
        .state
        .instance(&home.instance)
        .is_some_and(|instance| {
            let facts = Facts {
                state: problem.state,
                instance,
                planned: None,
            };
            problem
                .rules
                .constraints
                .iter()
                .all(|constraint| match constraint {
                    Constraint::MemberOf(expression) => expression.holds(&facts),
                    Constraint::DistinctInstance | Constraint::Capacity(_) => true,
                })
        })
}

fn check_agent(candidate: &Candidate<'_>) -> Result<(), Refusal> {
    let instance = candidate.instance;
    if instance.status != InstanceStatus::Active && !is_seeded(Bug::DrainedTakesTasks) {
        return Err(Refusal::NotActive);
    }
    if !instance.connected {
        return Err(Refusal::AgentDisconnected);
    }
    if instance.runtime_outage.is_some() {
        return Err(Refusal::RuntimeDown);
    }
    if instance.is_overcommitted {
        return Err(Refusal::Overcommitted);
    }
    Ok(())
}

fn check_resources(candidate: &Candidate<'_>, need: &Need) -> Result<(), Refusal> {
    let mut names = need.attributes.iter();
    if let Some(missing) = names.find(|name| candidate.instance.attribute(name).is_none()) {
        return Err(Refusal::Attribute(missing.clone()));
    }
    if let Some(image) = need
        .platforms
        .iter()
        .find(|it| !it.runs_on(candidate.instance))
    {
        return Err(Refusal::Platform(image.clone()));
    }
    if candidate.cpu_units_free < need.cpu_units {
        return Err(Refusal::Cpu);
    }
    if candidate.memory_mib_free < need.memory_mib {
        return Err(Refusal::Memory);
    }
    if candidate.gpus_free < need.gpus {
        return Err(Refusal::Gpu);
    }
    check_network(candidate, need)
}

fn check_network(candidate: &Candidate<'_>, need: &Need) -> Result<(), Refusal> {
    let instance = candidate.instance;
    let confines = instance.enabled_network().is_some()
        && instance.attributes.contains_key(BOUNDARIES_CAPABILITY);
    match need.confinement {
        Confinement::Impossible => return Err(Refusal::Network(NetworkObstacle::Unconfined)),
        Confinement::Required if !confines => {
            return Err(Refusal::Network(NetworkObstacle::Unconfined));
        }
        Confinement::Required | Confinement::Unneeded => {}
    }
    let Some(network) = &need.network else {
        return Ok(());
    };
    if let Some(obstacle) = network.obstacle(instance) {
        return Err(Refusal::Network(obstacle));
    }
    match instance.enabled_network() {
        Some(own) if own.free_count() <= candidate.addresses_taken => {
            Err(Refusal::Addresses(own.subnet))
        }
        _ => Ok(()),
    }
}

fn check_constraints(problem: &Problem<'_>, candidate: &Candidate<'_>) -> Result<(), Refusal> {
    let facts = Facts {
        state: problem.state,
        instance: candidate.instance,
        planned: (candidate.planned > 0).then_some(problem.group),
    };
    for constraint in &problem.rules.constraints {
        match constraint {
            Constraint::DistinctInstance if candidate.same_group > 0 => {
                return Err(Refusal::DistinctInstance);
            }
            Constraint::MemberOf(expression) if !expression.holds(&facts) => {
                return Err(Refusal::MemberOf(expression.clone()));
            }
            Constraint::DistinctInstance | Constraint::MemberOf(_) | Constraint::Capacity(_) => {}
        }
    }
    Ok(())
}

/// Assigns the requested static ports, then dynamic ports. Each dynamic port is the next free port after the last one assigned.
fn host_ports(candidate: &Candidate<'_>, wanted: &[PortSpec]) -> Result<Vec<HostPort>, Refusal> {
    let mut mine: BTreeSet<HostPort> = BTreeSet::new();
    for spec in wanted.iter().filter(|spec| spec.host_port != 0) {
        let port = HostPort {
            protocol: spec.protocol,
            port: spec.host_port,
        };
        if is_taken(candidate, port) || !mine.insert(port) {
            return Err(Refusal::PortTaken(port));
        }
    }
    let mut cursor = candidate.cursor;
    let mut ports = Vec::with_capacity(wanted.len());
    for spec in wanted {
        if spec.host_port != 0 {
            ports.push(HostPort {
                protocol: spec.protocol,
                port: spec.host_port,
            });
            continue;
        }
        let port = next_free(candidate, &mine, spec.protocol, cursor)
            .ok_or(Refusal::Ports(spec.protocol))?;
        cursor = port.port;
        mine.insert(port);
        ports.push(port);
    }
    Ok(ports)
}

fn next_free(
    candidate: &Candidate<'_>,
    mine: &BTreeSet<HostPort>,
    protocol: Protocol,
    cursor: u16,
) -> Option<HostPort> {
    let range = candidate.instance.dynamic_ports;
    let mut port = cursor;
    for _ in 0..range.count() {
        port = range.after(port);
        let host = HostPort { protocol, port };
        if !mine.contains(&host) && !is_taken(candidate, host) {
            return Some(host);
        }
    }
    None
}

fn is_taken(candidate: &Candidate<'_>, port: HostPort) -> bool {
    let instance = candidate.instance;
    instance.registered.ports.contains(&port)
        || instance.reserved.ports.contains(&port)
        || instance.is_listener_port(&port)
        || candidate.ports_taken.contains(&port)
}
