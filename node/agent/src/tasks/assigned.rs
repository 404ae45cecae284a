//! The desired state: the tasks that the control plane has told this instance to run or stop.
//!
//! Assignments are parsed and validated once, here. They arrive as a full set (all assignments at one Raft index) or as a delta.
//! A repeated message, or a message from a lagging node, never undoes newer state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use prost::Message as _;
use quorate_bugs::{Bug, is_seeded};
use quorate_proto::agent as wire;
use quorate_resources::extensions::OFFLINE_RESTART_LABEL;

use crate::runtime::options::{ContainerOptions, TaskSetup};
use crate::runtime::{
    ContainerKey, ContainerSpec, ContainerTag, HealthCheck, NetworkMode, Port, Protocol, Resolved,
    TaskId,
};
use crate::tasks::options;

/// ECS's stop timeout where the task definition has none.
const STOP_TIMEOUT_S: u64 = 30;

/// One task of this instance.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct AssignedTask {
    pub(crate) fencing: u64,
    pub(crate) incarnation: u64,
    /// The desired status is STOPPED. Once set, this flag is never cleared.
    pub(crate) stop: bool,
    /// The control plane has seen the task run or end. If its containers are missing here, the task is lost and is not started again.
    pub(crate) began: bool,
    /// The specs are boxed because a `BTreeMap` allocates room for eleven values at once, and most tasks have one container.
    pub(crate) containers: BTreeMap<String, Box<ContainerSpec>>,
    /// Empty for a task that no service started.
    pub(crate) service_name: String,
    pub(crate) launch_type: String,
    /// Why the assignment cannot be run. The task is reported as having failed to start.
    pub(crate) error: Option<String>,
    /// Set while the control plane awaits confirmation that the task has run for this long.
    pub(crate) confirm_after: Option<Duration>,
    /// The assignment as it is stored. Set if the agent restarts the task while it reaches no leader.
    pub(crate) encoded: Option<bytes::Bytes>,
}

/// All tasks of this instance.
#[derive(Clone, Debug, Default)]
pub(crate) struct Assigned {
    tasks: BTreeMap<TaskId, AssignedTask>,
    /// Tasks that a message has affected since the last call of [`Self::take_touched`].
    touched: BTreeSet<TaskId>,
    /// The Raft index through which all assignments are known; 0 before the first full set.
    complete_at: u64,
    /// The highest Raft index received in the current registration.
    newest_index: u64,
    /// Set while the node lags. An unknown task assigned at or below this index was already forgotten, and must not be added again.
    floor: u64,
}

impl Assigned {
    /// The task, if it is assigned here.
    pub(crate) fn task(&self, id: &TaskId) -> Option<&AssignedTask> {
        self.tasks.get(id)
    }

    /// All tasks by id.
    pub(crate) fn tasks(&self) -> impl Iterator<Item = (&TaskId, &AssignedTask)> {
        self.tasks.iter()
    }

    /// Returns the tasks that a message has affected since the last call.
    pub(crate) fn take_touched(&mut self) -> BTreeSet<TaskId> {
        std::mem::take(&mut self.touched)
    }

    /// Whether the control plane has dropped the task: all assignments up to index `fencing` are known, and `id` is not among them.
    pub(crate) fn is_given_up(&self, id: &TaskId, fencing: u64) -> bool {
        !is_seeded(Bug::GivenUpRunsOn)
            && self.is_complete()
            && !self.tasks.contains_key(id)
            && fencing <= self.complete_at
    }

    /// The index through which all assignments are known; 0 before the first full set.
    pub(crate) fn complete_at(&self) -> u64 {
        self.complete_at
    }

    /// True once a full set was taken.
    pub(crate) fn is_complete(&self) -> bool {
        self.complete_at > 0
    }

    /// Resets the state for a new registration, whose indexes may come from another control plane. The caller must review all tasks.
    pub(crate) fn reset(&mut self) {
        *self = Self::default();
    }

    /// Applies a full set. A set from a lagging node is only merged, so it can stop tasks but cannot drop or revive them.
    pub(crate) fn replace(&mut self, applied: u64, tasks: Vec<(TaskId, AssignedTask)>) {
        if self.newest_index == 0 {
            self.touched
                .extend(std::mem::take(&mut self.tasks).into_keys());
        }
        if applied < self.newest_index {
            self.floor = self.newest_index;
            self.merge(tasks);
            return;
        }
        self.floor = 0;
        self.newest_index = applied;
        self.complete_at = applied.max(1);
        self.touched.extend(self.tasks.keys().cloned());
        let named: BTreeMap<_, _> = tasks.into_iter().collect();
        self.tasks
            .retain(|id, task| named.contains_key(id) || task.fencing > applied);
        self.merge(named);
    }

    /// Loads a stored assignment, which is valid until the first full set arrives.
    pub(crate) fn recall(&mut self, stored: &wire::StoredTask, instance_id: &str) {
        let decoded = wire::Assignment::decode(&stored.assignment[..]).ok();
        let task = decoded.and_then(|it| parse(it, instance_id).ok());
        self.merge(task.map(|(id, task)| {
            (
                id,
                AssignedTask {
                    began: task.began || stored.has_run,
                    ..task
                },
            )
        }));
    }

    /// Applies a delta.
    pub(crate) fn change(
        &mut self,
        applied: u64,
        tasks: Vec<(TaskId, AssignedTask)>,
        forgotten: Vec<TaskId>,
    ) {
        self.newest_index = self.newest_index.max(applied);
        self.complete_at = if self.complete_at > 0 {
            self.complete_at.max(applied)
        } else {
            0
        };
        self.merge(tasks);
        for id in forgotten {
            self.tasks.remove(&id);
            self.touched.insert(id);
        }
    }

    fn merge(&mut self, tasks: impl IntoIterator<Item = (TaskId, AssignedTask)>) {
        for (id, task) in tasks {
            self.touched.insert(id);
            match self.tasks.get_mut(&id) {
                Some(known)
                    if (task.fencing, task.incarnation) < (known.fencing, known.incarnation) => {}
                Some(known) => {
                    let (stop, began) = (known.stop || task.stop, known.began || task.began);
                    *known = AssignedTask {
                        stop,
                        began,
                        ..task
                    };
                }
                // Ignore a forgotten task from a lagging node, unless it is to stop: a stop is always safe.
                None if task.fencing <= self.floor && !task.stop => {}
                None => {
                    self.tasks.insert(id, task);
                }
            }
        }
    }
}

/// An invalid assignment. The control plane that sent it has a bug or is newer than this agent.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("assignment {task:?}: {what}")]
pub(crate) struct Malformed {
    task: String,
    what: String,
}

/// Parses an assignment. One that is malformed becomes a task that fails; without a task id it is dropped.
pub(crate) fn parse_or_fail(
    assignment: wire::Assignment,
    instance_id: &str,
) -> Option<(TaskId, AssignedTask)> {
    let id = TaskId::parse(&assignment.task_id);
    let failing = AssignedTask {
        fencing: assignment.fencing_index,
        incarnation: assignment.incarnation,
        stop: assignment.stop,
        ..AssignedTask::default()
    };
    parse(assignment, instance_id)
        .map(Some)
        .unwrap_or_else(|malformed| {
            tracing::error!(%malformed, "cannot run a task");
            let error = Some(format!(
                "CannotCreateContainerError: the agent cannot run this task: {}",
                malformed.what
            ));
            Some((id?, AssignedTask { error, ..failing }))
        })
}

/// Parses one assignment for the instance with the given id.
pub(crate) fn parse(
    assignment: wire::Assignment,
    instance_id: &str,
) -> Result<(TaskId, AssignedTask), Malformed> {
    let malformed = |what: String| Malformed {
        task: assignment.task_id.clone(),
        what,
    };
    let id = TaskId::parse(&assignment.task_id)
        .ok_or_else(|| malformed("its id is not 32 hex digits".to_owned()))?;
    let network = network(&assignment).map_err(malformed)?;
    if assignment.containers.is_empty() && !assignment.stop {
        return Err(malformed("it has no containers".to_owned()));
    }
    let mut containers = BTreeMap::new();
    let (setup, options) = options::parse(&assignment).map_err(malformed)?;
    let setup = Arc::new(setup);
    for (container, options) in assignment.containers.iter().zip(options) {
        let spec = spec(
            &assignment,
            (container, options),
            &id,
            (&network, &setup),
            instance_id,
        )
        .map_err(malformed)?;
        containers.insert(container.name.clone(), Box::new(spec));
    }
    let opts_out = |it: &wire::Container| {
        it.docker_labels
            .get(OFFLINE_RESTART_LABEL)
            .is_some_and(|value| value == "false")
    };
    let restarts_offline = !assignment.service_name.is_empty()
        && !assignment.stop
        && !assignment.containers.iter().any(opts_out);
    let task = AssignedTask {
        fencing: assignment.fencing_index,
        encoded: restarts_offline.then(|| assignment.encode_to_vec().into()),
        incarnation: assignment.incarnation,
        stop: assignment.stop,
        began: !matches!(
            assignment.known_status.as_str(),
            "" | "PROVISIONING" | "PENDING" | "ACTIVATING"
        ),
        containers,
        service_name: assignment.service_name,
        launch_type: assignment.launch_type,
        error: None,
        confirm_after: assignment.confirm_after_ms.map(Duration::from_millis),
    };
    Ok((id, task))
}

fn network(assignment: &wire::Assignment) -> Result<NetworkMode, String> {
    match assignment.network_mode.as_str() {
        "" | "bridge" => Ok(NetworkMode::Bridge),
        "host" => Ok(NetworkMode::Host),
        "none" => Ok(NetworkMode::None),
        "awsvpc" => {
            let all = assignment.containers.iter().flat_map(|one| &one.ports);
            let ports = all.map(port).collect::<Result<_, _>>()?;
            Ok(NetworkMode::Awsvpc(ports))
        }
        other => Err(format!(
            "this agent does not support the network mode {other:?}"
        )),
    }
}

fn spec(
    assignment: &wire::Assignment,
    (container, options): (&wire::Container, ContainerOptions),
    id: &TaskId,
    (network, setup): (&NetworkMode, &Arc<TaskSetup>),
    instance_id: &str,
) -> Result<ContainerSpec, String> {
    let name = &container.name;
    // The name becomes part of a file name and of a Docker name.
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    if name.is_empty() || name.len() > 255 || !name.bytes().all(fits) {
        return Err(format!("invalid container name {name:?}"));
    }
    let tag = ContainerTag {
        key: ContainerKey {
            task: *id,
            container: name.clone(),
        },
        task_arn: assignment.task_arn.clone(),
        cluster_arn: assignment.cluster_arn.clone(),
        family: assignment.family.clone(),
        revision: assignment.revision.clone(),
        instance_id: instance_id.to_owned(),
        fencing: assignment.fencing_index,
        essential: container.essential,
        stop_timeout_s: positive(container.stop_timeout_s).unwrap_or(STOP_TIMEOUT_S),
        ports: container.ports.iter().map(port).collect::<Result<_, _>>()?,
        // The GPUs are chosen when the container starts.
        gpus: Vec::new(),
        depends_on: options
            .depends_on
            .iter()
            .map(|one| one.container_name.clone())
            .collect(),
        restart_policy: options.restart_policy.clone(),
        is_ordered: setup.is_ordered,
        service: assignment.service_name.clone(),
        multiline_pattern: options.multiline_pattern.clone(),
        sticky_volumes: setup
            .options
            .volumes
            .iter()
            .filter(|one| one.is_sticky())
            .map(|one| one.name.clone())
            .collect(),
    };
    Ok(ContainerSpec {
        tag,
        image: container.image.clone(),
        entry_point: container.entry_point.clone(),
        command: container.command.clone(),
        environment: container.environment.clone(),
        network: network.clone(),
        cpu_shares: positive(container.cpu_units).unwrap_or(0),
        cpu_limit_units: positive(assignment.cpu_units).unwrap_or(0),
        memory_mib: positive(container.memory_mib)
            .or(positive(assignment.memory_mib))
            .unwrap_or(0),
        memory_reservation_mib: positive(container.memory_reservation_mib).unwrap_or(0),
        gpus: positive(container.gpus).unwrap_or(0),
        working_directory: container.working_directory.clone(),
        user: container.user.clone(),
        labels: container.docker_labels.clone(),
        privileged: container.privileged,
        readonly_root: container.readonly_root,
        hostname: container.hostname.clone(),
        health_check: container
            .health_check
            .as_ref()
            .map(health_check)
            .transpose()?,
        arn: container.container_arn.clone(),
        options: Arc::new(options),
        task: Arc::clone(setup),
        pins_digest: container.pins_digest,
        is_in_registry: container.is_in_registry,
        pinned_digest: container.pinned_digest.clone(),
        resolved: Resolved::default(),
    })
}

fn health_check(check: &wire::HealthCheck) -> Result<HealthCheck, String> {
    let is_known = matches!(
        check.command.first().map(String::as_str),
        Some("CMD" | "CMD-SHELL")
    );
    if !is_known || check.command.len() < 2 {
        return Err(format!("invalid health check {:?}", check.command));
    }
    let number = |what: &str, number: i64| {
        positive(number)
            .ok_or_else(|| format!("the health check's {what} must be positive, but is {number}"))
    };
    Ok(HealthCheck {
        command: check.command.clone(),
        interval_s: number("interval", check.interval_s)?,
        timeout_s: number("timeout", check.timeout_s)?,
        retries: number("retries", check.retries)?,
        start_period_s: positive(check.start_period_s).unwrap_or(0),
    })
}

fn positive(number: i64) -> Option<u64> {
    u64::try_from(number).ok().filter(|number| *number > 0)
}

fn port(mapping: &wire::PortMapping) -> Result<Port, String> {
    let narrow = |port: u32| u16::try_from(port).ok().filter(|port| *port > 0);
    let protocol = match mapping.protocol.as_str() {
        "" | "tcp" => Protocol::Tcp,
        "udp" => Protocol::Udp,
        other => return Err(format!("unknown protocol {other:?}")),
    };
    match (narrow(mapping.container_port), narrow(mapping.host_port)) {
        (Some(container), Some(host)) => Ok(Port {
            container,
            host,
            protocol,
        }),
        _ => Err(format!(
            "invalid port mapping {}:{}",
            mapping.container_port, mapping.host_port
        )),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn task(digit: &str, fencing_index: u64, stop: bool) -> (TaskId, AssignedTask) {
        let containers = vec![wire::Container {
            name: "main".to_owned(),
            ..Default::default()
        }];
        let task_id = digit.repeat(32);
        parse(
            wire::Assignment {
                task_id,
                fencing_index,
                stop,
                containers,
                ..Default::default()
            },
            "mi-1",
        )
        .unwrap()
    }

    fn known(assigned: &Assigned) -> Vec<(u64, bool)> {
        assigned
            .tasks()
            .map(|(_, task)| (task.fencing, task.stop))
            .collect()
    }

    #[test]
    fn a_node_that_is_behind_neither_revives_nor_gives_up_a_task() {
        let mut assigned = Assigned::default();
        assigned.replace(20, vec![task("a", 10, false), task("b", 15, false)]);
        assigned.change(30, vec![task("c", 30, false)], vec![task("a", 10, false).0]);
        assert_eq!(known(&assigned), [(15, false), (30, false)]);
        // The lagging node knows neither task c nor the end of task a, but it knows that task b must stop.
        assigned.replace(25, vec![task("a", 10, false), task("b", 15, true)]);
        assert_eq!(known(&assigned), [(15, true), (30, false)]);
        assigned.change(31, vec![task("d", 31, false)], Vec::new());
        assert_eq!(known(&assigned), [(15, true), (30, false), (31, false)]);
    }

    #[test]
    fn a_stop_is_never_taken_back_and_an_older_assignment_is_an_echo() {
        let mut assigned = Assigned::default();
        assigned.replace(20, vec![task("a", 10, true)]);
        assigned.change(
            21,
            vec![task("a", 10, false), task("a", 9, false)],
            Vec::new(),
        );
        assert_eq!(known(&assigned), [(10, true)]);
    }

    #[test]
    fn only_what_a_newer_full_set_leaves_out_is_given_up() {
        let mut assigned = Assigned::default();
        let (id, _) = task("a", 10, false);
        assert!(!assigned.is_given_up(&id, 10), "nothing was said yet");
        assigned.replace(9, Vec::new());
        assert!(
            !assigned.is_given_up(&id, 10),
            "the node had not heard of it"
        );
        assigned.replace(10, Vec::new());
        assert!(assigned.is_given_up(&id, 10));
    }

    #[test]
    fn what_could_leave_a_directory_or_a_port_range_is_refused() {
        let assignment = |name: &str, host_port| wire::Assignment {
            task_id: "a".repeat(32),
            containers: vec![wire::Container {
                name: name.to_owned(),
                ports: vec![wire::PortMapping {
                    container_port: 80,
                    host_port,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        assert!(parse(assignment("main", 8080), "mi-1").is_ok());
        assert!(parse(assignment("../main", 8080), "mi-1").is_err());
        assert!(parse(assignment("main", 70_000), "mi-1").is_err());
        assert!(
            parse(
                wire::Assignment {
                    task_id: "../a".to_owned(),
                    ..Default::default()
                },
                "mi-1"
            )
            .is_err()
        );
    }

    #[test]
    fn a_check_that_is_none_is_refused() {
        let with = |argv: &[&str], interval_s| {
            let check = wire::HealthCheck {
                command: argv.iter().map(|word| (*word).to_owned()).collect(),
                interval_s,
                timeout_s: 5,
                retries: 3,
                start_period_s: 0,
            };
            let assignment = wire::Assignment {
                task_id: "a".repeat(32),
                containers: vec![wire::Container {
                    name: "main".to_owned(),
                    health_check: Some(check),
                    ..Default::default()
                }],
                ..Default::default()
            };
            parse(assignment, "mi-1")
        };
        let (_, task) = with(&["CMD-SHELL", "exit 0"], 30).unwrap();
        let check = task.containers["main"].health_check.as_ref().unwrap();
        assert_eq!((check.interval_s, check.start_period_s), (30, 0));
        assert!(with(&["CMD"], 30).is_err() && with(&["NONE", "x"], 30).is_err());
        assert!(with(&["CMD", "x"], 0).is_err());
    }
}
