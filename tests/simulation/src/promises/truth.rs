//! What really is, beside what nodes say: agents that run, containers that live and have lived.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::ids::TaskId;
use quorate_judge::history::{ContainerNow, Event, What};

use super::watch::container;
use crate::moment::ContainerView;

/// Agents and containers, as told by those who cannot be mistaken.
#[derive(Default)]
pub(super) struct Truth {
    /// How many agents run on each host that has one.
    agents: BTreeMap<u32, u32>,
    containers: BTreeMap<String, Container>,
    by_task: BTreeSet<(TaskId, String)>,
    healed_us: Option<u64>,
    /// By host. Empty once a machine was copied, because a copy confirms for its original.
    pub(super) routes: BTreeMap<u32, crate::world::machine::Routes>,
    has_seen_a_copy: bool,
}

/// A container that is, or was.
pub(super) struct Container {
    pub(super) host: u32,
    pub(super) instance: String,
    pub(super) task: TaskId,
    pub(super) name: String,
    pub(super) fencing: u64,
    /// The exit code with which it ended, if it did; inside, nothing if it has none.
    pub(super) ended: Option<Option<i32>>,
    /// Those of all its runs.
    pub(super) exit_codes: Vec<Option<i32>>,
    pub(super) is_removed: bool,
}

impl Truth {
    pub(super) fn take_routes(&mut self, hosts: &[crate::moment::HostView]) {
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

    /// Every container that ever was.
    pub(super) fn containers(&self) -> impl Iterator<Item = (&str, &Container)> {
        self.containers.iter().map(|(id, one)| (id.as_str(), one))
    }

    /// The containers of a task, whatever became of them.
    pub(super) fn containers_of(&self, task: TaskId) -> impl Iterator<Item = (&str, &Container)> {
        let ids = self
            .by_task
            .range((task, String::new())..)
            .map_while(move |(of, id)| (*of == task).then_some(id));
        ids.filter_map(|id| self.containers.get(id).map(|one| (id.as_str(), one)))
    }

    /// Since when nothing has been broken any more.
    pub(super) fn healed_us(&self) -> Option<u64> {
        self.healed_us
    }

    /// Takes in what happened.
    pub(super) fn take(&mut self, event: &Event) {
        match &event.what {
            What::AgentUp { host } => *self.agents.entry(*host).or_default() += 1,
            What::AgentDown { host } => {
                let left = self.agents_on(*host).saturating_sub(1);
                self.agents.insert(*host, left);
                self.agents.retain(|_, count| *count > 0);
            }
            What::Healed => self.healed_us = Some(event.at_us),
            What::Container { .. } => self.take_container(event),
            What::Invoke { .. }
            | What::Return { .. }
            | What::Unknown { .. }
            | What::NodeUp { .. }
            | What::NodeDown { .. }
            | What::Cloned { .. }
            // Only real runs tell these.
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

    fn take_container(&mut self, event: &Event) {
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

    /// What is new in a host's runtime, as events.
    pub(super) fn news(&self, host: u32, views: &[ContainerView]) -> Vec<What> {
        let mut news = Vec::new();
        for view in views {
            let known = self.containers.get(&view.id);
            let is_restarted = known.is_some_and(|one| {
                one.ended.is_some() && one.ended != view.ended.map(|(_, code)| Some(code))
            });
            if known.is_none() || is_restarted {
                news.push(container(host, view, ContainerNow::Started));
            }
            let has_ended = !is_restarted && known.is_some_and(|one| one.ended.is_some());
            if let Some((_, code)) = view.ended.filter(|_| !has_ended) {
                news.push(container(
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
        news.extend(gone.map(|(id, one)| What::Container {
            host,
            id: id.clone(),
            instance: one.instance.clone(),
            task: one.task.to_string(),
            name: one.name.clone(),
            fencing: one.fencing,
            now: ContainerNow::Removed,
        }));
        news
    }
}
