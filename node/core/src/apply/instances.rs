//! Applies the lifecycle of container instances: registration, disconnection, deregistration and loss.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_bugs::{Bug, is_seeded};

use super::Applier;
use crate::command::{Change, NewInstance, Rejection, Reply};
use crate::ids::{InstanceId, SessionId, TaskId};
use crate::migrate::ReplayRule;
use crate::state::{
    Claim, ClaimRefusal, DesiredStatus, Instance, InstanceStatus, Ownership, Resources,
    RuntimeOutage, StopCode, Task,
};
use crate::time::Millis;

/// stoppedReason of tasks whose instance was lost.
const LOST_REASON: &str = "Container instance lost: its agent was not heard from for too long.";
/// stoppedReason of tasks whose container runtime was down for too long.
const EVICTED_REASON: &str =
    "Container instance impaired: its container runtime did not answer for too long.";
/// stoppedReason of tasks whose instance was deregistered by force.
pub(super) const DEREGISTERED_REASON: &str = "Container instance deregistered.";

impl Applier<'_> {
    /// Creates an instance on its first registration. A retry finds the existing instance by token, and a returning agent finds it by id.
    pub(super) fn register_instance(
        &mut self,
        new: &NewInstance,
        claim: Option<&Claim>,
    ) -> Result<Reply, Rejection> {
        self.active_cluster(&new.cluster)?;
        let by_token = self
            .state
            .index
            .instances_by_token
            .get(new.token.as_str())
            .copied();
        let known = if new.returning {
            Some(new.id)
        } else {
            by_token
        };
        let before = known.and_then(|id| self.state.instance(&id).cloned());
        let mut instance = match known {
            // The generated id belongs to another instance. The agent retries and gets a new id.
            None if self.state.instance(&new.id).is_some() => {
                return Err(Rejection::StaleSession(new.id));
            }
            None => self.new_instance(new),
            Some(id) => self.returning_instance(id, new)?,
        };
        instance.ownership = match claim
            .map(|it| self.admit_claim(before.as_ref(), it))
            .transpose()
        {
            Ok(ownership) => ownership,
            Err(refusal) => return Ok(Reply::ClaimRefused(refusal)),
        };
        self.join_network(&mut instance, new.network);
        let reply = Reply::Instance {
            id: instance.id,
            incarnation: instance.incarnation,
        };
        let id = instance.id;
        self.touch(Change::Instance(id));
        self.put_instance(instance);
        self.mark_followers_due(&new.cluster);
        self.schedule_rebalancing(before.as_ref(), id);
        Ok(reply)
    }

    /// The ownership with which the instance is registered. A refused claim is recorded as a rival.
    fn admit_claim(
        &mut self,
        known: Option<&Instance>,
        claim: &Claim,
    ) -> Result<Arc<Ownership>, ClaimRefusal> {
        let established = known
            .and_then(|it| Some((it, it.ownership.clone()?)))
            .filter(|_| !is_seeded(Bug::NewestAgentWins));
        let Some((instance, mut ownership)) = established else {
            return match claim.is_duplicate {
                true => Err(ClaimRefusal::Duplicate {
                    shares_machine: false,
                }),
                false => Ok(Arc::new(Ownership::new(claim, self.now))),
            };
        };
        if let Err(refusal) =
            Arc::make_mut(&mut ownership).admit(claim, instance.connected, self.now)
        {
            self.state.put_instance(Instance {
                ownership: Some(ownership),
                ..instance.clone()
            });
            self.touch(Change::Instance(instance.id));
            return Err(refusal);
        }
        Ok(ownership)
    }

    pub(super) fn defend_instance(
        &mut self,
        id: InstanceId,
        session: SessionId,
        rivals: &[String],
    ) -> Result<Reply, Rejection> {
        let mut instance = self.instance_in_session(id, session)?.clone();
        if let Some(ownership) = &mut instance.ownership {
            Arc::make_mut(ownership).defeat(rivals);
            self.state.put_instance(instance);
            self.touch(Change::Instance(id));
        }
        Ok(Reply::Done)
    }

    fn new_instance(&self, new: &NewInstance) -> Instance {
        Instance {
            id: new.id,
            cluster: new.cluster.clone(),
            status: InstanceStatus::Active,
            connected: new.connected,
            session: new.session,
            node: new.node,
            incarnation: 1,
            token: new.token.as_str().into(),
            registered: new.resources.clone(),
            reserved: Resources::default(),
            dynamic_ports: new.dynamic_ports,
            dynamic_cursor: new.dynamic_ports.last,
            is_overcommitted: false,
            attributes: Arc::new(new.attributes.clone()),
            custom_attributes: Arc::default(),
            tags: new.tags.clone(),
            version: Arc::new(new.version.clone()),
            hostname: new.hostname.as_str().into(),
            registered_at: self.now,
            connection_changed_at: self.now,
            change_count: 1,
            runtime_outage: None,
            sticky_volumes: BTreeMap::new(),
            volume_copies: Arc::default(),
            awaits_volume_report: false,
            health: None,
            network: None,
            proxy: None,
            ownership: None,
            silent_neighbours: Vec::new(),
        }
    }

    fn returning_instance(&self, id: InstanceId, new: &NewInstance) -> Result<Instance, Rejection> {
        let mut instance = self
            .state
            .instance(&id)
            .cloned()
            .ok_or(Rejection::InstanceNotFound(id))?;
        if instance.status == InstanceStatus::Inactive {
            return Err(Rejection::InstanceInactive(id));
        }
        if instance.cluster != new.cluster {
            return Err(Rejection::InstanceElsewhere {
                instance: id,
                cluster: instance.cluster,
            });
        }
        // Reports through the API are refused for an instance whose agent is connected.
        if instance.connected && !new.connected {
            return Err(Rejection::InstanceHasAgent(id));
        }
        if instance.connected != new.connected {
            instance.connected = new.connected;
            instance.connection_changed_at = self.now;
        }
        if let Some(proxy) = instance.proxy.as_mut().filter(|_| new.connected) {
            let proxy = Arc::make_mut(proxy);
            proxy.is_lost = false;
            // An agent of an older release never reports that its proxy has stopped.
            proxy.is_serving &= new
                .attributes
                .contains_key(crate::balancing::PROXY_CAPABILITY);
        }
        instance.session = new.session;
        instance.node = new.node;
        instance.silent_neighbours.clear();
        instance.registered = new.resources.clone();
        instance.registered.ports.retain(|port| {
            !instance.reserved.ports.contains(port)
                && instance
                    .proxy
                    .as_ref()
                    .is_none_or(|proxy| !proxy.ports.contains(port))
        });
        instance.dynamic_ports = new.dynamic_ports;
        instance.attributes = Arc::new(new.attributes.clone());
        instance.version = Arc::new(new.version.clone());
        instance.hostname = new.hostname.as_str().into();
        instance.is_overcommitted = instance.exceeds();
        instance.change_count += 1;
        Ok(instance)
    }

    pub(super) fn disconnect(
        &mut self,
        id: InstanceId,
        session: SessionId,
    ) -> Result<Reply, Rejection> {
        let mut instance = self.instance_in_session(id, session)?.clone();
        if instance.connected {
            self.mark_disconnected(&mut instance);
            self.put_instance(instance);
            self.touch(Change::Instance(id));
        }
        Ok(Reply::Done)
    }

    /// Marks the instance's agent as disconnected, if it was connected, and counts a change.
    fn mark_disconnected(&self, instance: &mut Instance) {
        if instance.connected {
            instance.connected = false;
            instance.connection_changed_at = self.now;
        }
        instance.change_count += 1;
    }

    pub(super) fn deregister_instance(
        &mut self,
        id: InstanceId,
        force: bool,
    ) -> Result<Reply, Rejection> {
        let instance = self
            .state
            .instance(&id)
            .ok_or(Rejection::InstanceNotFound(id))?;
        if instance.status == InstanceStatus::Inactive {
            return Err(Rejection::InstanceInactive(id));
        }
        if !force && self.state.live_tasks_on(&id).next().is_some() {
            return Err(Rejection::InstanceHasTasks(id));
        }
        self.give_up_tasks(id, StopCode::TerminationNotice, DEREGISTERED_REASON);
        let mut instance = self
            .state
            .instance(&id)
            .cloned()
            .expect("looked up above, and never removed");
        instance.status = InstanceStatus::Inactive;
        instance.awaits_volume_report = false;
        instance.network = None;
        self.mark_disconnected(&mut instance);
        // Agents store only the newest removals, and this time orders them.
        if self.state.follows(ReplayRule::RemovalTimes) {
            instance.connection_changed_at = self.now;
        }
        let (incarnation, cluster) = (instance.incarnation, instance.cluster.clone());
        self.put_instance(instance);
        self.mark_followers_due(&cluster);
        self.touch(Change::Instance(id));
        Ok(Reply::Instance { id, incarnation })
    }

    /// Once lost, an instance cannot be lost again before its agent comes back.
    pub(super) fn lose_instance(
        &mut self,
        id: InstanceId,
        session: SessionId,
    ) -> Result<Reply, Rejection> {
        if self.instance_in_session(id, session)?.awaits_volume_report {
            self.edit_instance(id, |one| one.awaits_volume_report = false);
        }
        let mut instance = self.instance_in_session(id, session)?.clone();
        let has_tasks = self.state.live_tasks_on(&id).next().is_some();
        if !instance.connected && !has_tasks {
            return Ok(Reply::Done);
        }
        instance.incarnation += u64::from(has_tasks);
        self.mark_disconnected(&mut instance);
        self.put_instance(instance);
        if self.state.follows(ReplayRule::Resilience) {
            self.lose_tasks(id, |this, task| {
                this.state.sticky_volumes_of(task).is_empty()
            });
        } else {
            self.give_up_tasks(id, StopCode::InfrastructureHealth, LOST_REASON);
        }
        self.touch(Change::Instance(id));
        Ok(Reply::Done)
    }

    pub(super) fn mark_tasks_lost(
        &mut self,
        id: InstanceId,
        session: SessionId,
        outage_since: Option<Millis>,
    ) -> Result<Reply, Rejection> {
        let outage = &self.instance_in_session(id, session)?.runtime_outage;
        match outage_since {
            Some(since) if outage.as_ref().is_none_or(|now| now.since != since) => {
                return Ok(Reply::Done);
            }
            Some(_) => {}
            None => drop(self.disconnect(id, session)?),
        }
        // Hook tasks are ended, because their deployment waits for them and nothing would replace them.
        self.lose_tasks(id, |_, task| task.hook_of.is_some());
        Ok(Reply::Done)
    }

    /// Ends the tasks that are already stopping or that match `is_given_up`, and marks the remaining tasks as lost.
    fn lose_tasks(&mut self, id: InstanceId, is_given_up: impl Fn(&Self, &Task) -> bool) {
        let tasks: Vec<Task> = self.state.live_tasks_on(&id).cloned().collect();
        for mut task in tasks {
            if task.desired == DesiredStatus::Stopped || is_given_up(self, &task) {
                self.end_lost_task(task.id, id);
            } else if !task.is_past_lost_after() {
                self.note_loss(&task);
                task.suspected_at = None;
                self.set_lost(task, Some(self.now));
            }
        }
    }

    pub(super) fn set_lost(&mut self, mut task: Task, lost_at: Option<Millis>) {
        task.lost_at = lost_at;
        task.version += 1;
        self.touch(Change::Task {
            task: task.id,
            instance: task.instance,
        });
        self.put_task(task);
    }

    /// Ends a task of an instance that does not report, with the cause as its reason.
    pub(super) fn end_lost_task(&mut self, task: TaskId, instance: InstanceId) {
        let is_connected = self
            .state
            .instance(&instance)
            .is_some_and(|one| one.connected);
        let reason = if is_connected {
            EVICTED_REASON
        } else {
            LOST_REASON
        };
        self.end_task(task, StopCode::InfrastructureHealth, reason);
    }

    /// Whether the task is lost, and its instance still cannot confirm a stop.
    pub(super) fn is_unreachable(&self, task: &Task) -> bool {
        let instance = self.state.instance(&task.instance);
        task.lost_at.is_some() && instance.is_some_and(|one| !one.is_reporting())
    }

    pub(super) fn set_runtime_health(
        &mut self,
        id: InstanceId,
        session: SessionId,
        error: Option<&str>,
    ) -> Result<Reply, Rejection> {
        let before = self.instance_in_session(id, session)?.clone();
        if before.runtime_outage.is_some() == error.is_some() {
            return Ok(Reply::Done);
        }
        let mut instance = before.clone();
        instance.runtime_outage = error.map(|error| RuntimeOutage {
            since: self.now,
            error: error.into(),
        });
        instance.change_count += 1;
        self.put_instance(instance);
        self.touch(Change::Instance(id));
        if error.is_none() {
            // The agent reports only the tasks that ended during the outage, so the lost marks are cleared here.
            let tasks = self.state.live_tasks_on(&id);
            let lost: Vec<Task> = tasks.filter(|it| it.lost_at.is_some()).cloned().collect();
            lost.into_iter().for_each(|task| self.set_lost(task, None));
        }
        self.mark_followers_due(&before.cluster);
        self.schedule_rebalancing(Some(&before), id);
        Ok(Reply::Done)
    }

    pub(super) fn evict_tasks(&mut self, id: InstanceId, since: Millis) -> Reply {
        let outage = self
            .state
            .instance(&id)
            .and_then(|one| one.runtime_outage.as_ref());
        if outage.is_some_and(|outage| outage.since == since) {
            self.give_up_tasks(id, StopCode::InfrastructureHealth, EVICTED_REASON);
        }
        Reply::Done
    }

    /// Returns the instance, if it is registered and `session` is its current session.
    pub(super) fn instance_in_session(
        &self,
        id: InstanceId,
        session: SessionId,
    ) -> Result<&Instance, Rejection> {
        let instance = self.state.instance(&id);
        let instance = instance.ok_or(Rejection::InstanceNotFound(id))?;
        if instance.status == InstanceStatus::Inactive {
            return Err(Rejection::InstanceInactive(id));
        }
        if instance.session != session && !is_seeded(Bug::OlderSessionObeyed) {
            return Err(Rejection::StaleSession(id));
        }
        Ok(instance)
    }

    /// Marks all tasks of an instance as STOPPED immediately, without waiting for its agent.
    fn give_up_tasks(&mut self, id: InstanceId, code: StopCode, reason: &str) {
        let given_up: Vec<_> = self.state.live_tasks_on(&id).map(|task| task.id).collect();
        for task in given_up {
            self.end_task(task, code, reason);
        }
    }
}
