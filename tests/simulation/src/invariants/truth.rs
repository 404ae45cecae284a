//! Tracks which agents and containers actually run, independently of what the nodes believe.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::ids::TaskId;
use quorate_judge::history::{ContainerNow, Event, What};

use super::checker::container;
use crate::moment::ContainerView;

/// The state of agents and containers according to the simulator.
#[derive(Default)]
pub(super) struct GroundTruth {
    /// How many agents run on each host that has one.
    agents: BTreeMap<u32, u32>,
    containers: BTreeMap<String, Container>,
    by_task: BTreeSet<(TaskId, String)>,
    healed_us: Option<u64>,
    /// The proxy routes of each host. Empty once a machine was cloned, because a clone confirms drains in the name of its original.
    pub(super) routes: BTreeMap<u32, crate::world::machine::Routes>,
    has_seen_a_copy: bool,
}

/// A current or past container.
pub(super) struct Container {
    pub(super) host: u32,
    pub(super) instance: String,
    pub(super) task: TaskId,
    pub(super) name: String,
    pub(super) fencing: u64,
    /// `None` while the container runs. Afterwards it holds the exit code, which may itself be absent.
    pub(super) ended: Option<Option<i32>>,
    /// The exit codes of all runs of the container, which may have been restarted.
    pub(super) exit_codes: Vec<Option<i32>>,
    pub(super) is_removed: bool,
}

impl GroundTruth {
    pub(super) fn update_routes(&mut self, hosts: &[crate::moment::HostView]) {
        self.has_seen_a_copy |= hosts.iter().any(|host| host.clone_of.is_some());
        self.routes = hosts
            .iter()
            .filter(|_| !self.has_seen_a_copy)
            .filter_map(|host| Some((host.number, host.routes.clone()?)))
            .collect();
    }

    /// Hosts on which an agent runs.
    pub(super) fn hosts(&self) -> impl Iterator<Item = u32> {
        self.agents.keys().copied()
    }

    /// How many agents run on a host.
    pub(super) fn agents_on(&self, host: u32) -> u32 {
        self.agents.get(&host).copied().unwrap_or_default()
    }

    /// Every container seen, including removed containers.
    pub(super) fn containers(&self) -> impl Iterator<Item = (&str, &Container)> {
        self.containers.iter().map(|(id, one)| (id.as_str(), one))
    }

    /// The containers of a task, including exited and removed containers.
    pub(super) fn containers_of(&self, task: TaskId) -> impl Iterator<Item = (&str, &Container)> {
        let ids = self
            .by_task
            .range((task, String::new())..)
            .map_while(move |(of, id)| (*of == task).then_some(id));
        ids.filter_map(|id| self.containers.get(id).map(|one| (id.as_str(), one)))
    }

    /// The time at which the faults ended, if they have.
    pub(super) fn healed_us(&self) -> Option<u64> {
        self.healed_us
    }

    /// Updates the record from an event.
    pub(super) fn take(&mut self, event: &Event) {
        match &event.what {
            What::AgentUp { host } => *self.agents.entry(*host).or_default() += 1,
            What::AgentDown { host } => {
                let left = self.agents_on(*host).saturating_sub(1);
                self.agents.insert(*host, left);
                self.agents.retain(|_, count| *count > 0);
            }
            What::Healed => self.healed_us = Some(event.at_us),
            What::Container { .. } => self.on_container(event),
            What::Invoke { .. }
            | What::Return { .. }
            | What::Unknown { .. }
            | What::NodeUp { .. }
            | What::NodeDown { .. }
            | What::Cloned { .. }
            // The remaining events say nothing about agents or containers. Most occur only on real clusters.
            | What::Run { .. }
            | What::Phase { .. }
            | What::FaultBegan { .. }
            | What::FaultEnded { .. }
            | What::Note { .. }
            | What::Leads { .. }
            | What::NotSent { .. }
            | What::NodeSaid(_) => {}
        }
    }

    fn on_container(&mut self, event: &Event) {
        let What::Container {
            host,
            id,
            instance,
            task,
            name,
            fencing,
            now,
        } = &event.what
        else {
            return;
        };
        let Ok(task) = task.parse::<TaskId>() else {
            return;
        };
        let known = self
            .containers
            .entry(id.clone())
            .or_insert_with(|| Container {
                host: *host,
                instance: instance.clone(),
                task,
                name: name.clone(),
                fencing: *fencing,
                ended: None,
                exit_codes: Vec::new(),
                is_removed: false,
            });
        self.by_task.insert((task, id.clone()));
        match now {
            ContainerNow::Started => known.ended = None,
            ContainerNow::Ended { code } => {
                known.ended = Some(*code);
                known.exit_codes.push(*code);
            }
            ContainerNow::Removed => known.is_removed = true,
        }
    }

    /// Compares a host's containers with the record, and returns the differences as events.
    pub(super) fn changes(&self, host: u32, views: &[ContainerView]) -> Vec<What> {
        let mut changes = Vec::new();
        for view in views {
            let known = self.containers.get(&view.id);
            let is_restarted = known.is_some_and(|one| {
                one.ended.is_some() && one.ended != view.ended.map(|(_, code)| Some(code))
            });
            if known.is_none() || is_restarted {
                changes.push(container(host, view, ContainerNow::Started));
            }
            let has_ended = !is_restarted && known.is_some_and(|one| one.ended.is_some());
            if let Some((_, code)) = view.ended.filter(|_| !has_ended) {
                changes.push(container(
                    host,
                    view,
                    ContainerNow::Ended { code: Some(code) },
                ));
            }
        }
        let left: BTreeSet<&str> = views.iter().map(|view| view.id.as_str()).collect();
        let gone = self
            .containers
            .iter()
            .filter(|(id, one)| one.host == host && !one.is_removed && !left.contains(id.as_str()));
        changes.extend(gone.map(|(id, one)| What::Container {
            host,
            id: id.clone(),
            instance: one.instance.clone(),
            task: one.task.to_string(),
            name: one.name.clone(),
            fencing: one.fencing,
            now: ContainerNow::Removed,
        }));
        changes
    }
}
