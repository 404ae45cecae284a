//! Turns snapshots of the world and the history of calls into an ordered sequence of observations for the invariants.
//!
//! The order of events between two checks is unknown, so it is resolved in the product's favour. Requests are processed first,
//! then node states, then responses. A call therefore never appears to start later or finish earlier than it did.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::State;
use quorate_core::ids::NodeId;
use quorate_judge::history::{Call, ContainerNow, Event, History, What};

use super::convergence::not_converged;
use super::table::{Settings, TABLE};
use super::truth::GroundTruth;
use super::view::view as view_of;
use super::{
    Answered, Context, Invariant, NodeView, Published, Seen, Step, Timeline, Touched, Violation,
};
use crate::moment::{ContainerView, HostView, WorldView};
use crate::trace;

/// Checks one run against all invariants.
pub struct Checker {
    history: History,
    /// How many events of the history have been processed.
    processed: usize,
    open: BTreeMap<u64, PendingCall>,
    timeline: Timeline,
    truth: GroundTruth,
    views: BTreeMap<NodeId, NodeView>,
    hosts: Vec<Arc<Vec<ContainerView>>>,
    invariants: Vec<(&'static str, Box<dyn Invariant>)>,
    broken: Vec<Violation>,
}

/// A call without a response yet. `floor` is the highest index, and `shown` its node's number of published states, when it was sent.
struct PendingCall {
    call: Call,
    floor: u64,
    shown: usize,
}

impl Checker {
    /// Creates a checker for the run that `history` records.
    #[must_use]
    pub fn new(history: History, settings: &Settings) -> Self {
        let invariants = TABLE.iter().map(|row| (row.name, (row.make)(settings)));
        Self {
            history,
            processed: 0,
            open: BTreeMap::new(),
            timeline: Timeline::default(),
            truth: GroundTruth::default(),
            views: BTreeMap::new(),
            hosts: Vec::new(),
            invariants: invariants.collect(),
            broken: Vec::new(),
        }
    }

    /// Adds a trace event to the history, if the invariants need it.
    pub fn record_event(&mut self, at: Duration, event: &trace::Event) {
        use trace::Event::{
            AgentEnded, AgentStarted, FaultsOver, NodeCrashed, NodeStarted, NodeStopped,
        };
        let what = match event {
            NodeStarted { node, .. } => What::NodeUp { node: *node },
            NodeCrashed { node, .. } | NodeStopped { node, .. } => What::NodeDown { node: *node },
            AgentStarted { host, .. } => What::AgentUp { host: *host },
            AgentEnded { host, .. } => What::AgentDown { host: *host },
            FaultsOver => What::Healed,
            _ => return,
        };
        self.history.add(at, what);
    }

    /// Checks everything that happened since the last check. Called periodically, and whenever a node publishes a state.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn check(&mut self, moment: &WorldView) -> Result<(), Violation> {
        let at_us =
            u64::try_from(moment.at.as_micros()).expect("a run is shorter than 584,000 years");
        self.record_host_changes(moment.at, &moment.hosts);
        self.truth.update_routes(&moment.hosts);
        let events = self.history.after(self.processed);
        self.processed += events.len();
        let (answers, others): (Vec<_>, Vec<_>) = events
            .into_iter()
            .partition(|event| matches!(event.what, What::Return { .. }));
        for event in others {
            self.on_event(&event);
        }
        for (node, view) in &moment.nodes {
            self.on_state(at_us, *node, view.incarnation, &view.state);
        }
        for view in moment.nodes.values() {
            self.on_status(at_us, view_of(view.incarnation, &view.status));
        }
        for event in answers {
            self.on_response(event);
        }
        self.broken
            .first()
            .map_or(Ok(()), |first| Err(first.clone()))
    }

    /// Runs the checks that apply only at the end of a run.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn finish(&mut self, moment: &WorldView) -> Result<(), Violation> {
        self.check(moment)?;
        let at_us =
            u64::try_from(moment.at.as_micros()).expect("a run is shorter than 584,000 years");
        self.notify(at_us, &Seen::Ended);
        self.broken
            .first()
            .map_or(Ok(()), |first| Err(first.clone()))
    }

    /// Checks whether the cluster has converged.
    ///
    /// # Errors
    /// Describes what has not converged yet.
    pub fn check_converged(&self, moment: &WorldView) -> Result<(), String> {
        let behind = moment
            .nodes
            .iter()
            .find(|(_, view)| view.state.applied_index() < self.timeline.reached());
        if let Some((node, _)) = behind {
            return Err(format!("n{node} has not applied all committed entries"));
        }
        let stale = || {
            moment
                .hosts
                .iter()
                .find_map(|host| super::endpoints::stale(self.timeline.newest()?, host))
        };
        not_converged(&self.timeline, &self.truth, &self.views)
            .or_else(stale)
            .map_or(Ok(()), Err)
    }

    /// All violations, in the order in which they were found.
    #[must_use]
    pub fn broken(&self) -> &[Violation] {
        &self.broken
    }

    /// Disables all invariants except `name`.
    #[cfg(test)]
    pub(super) fn keep_only(&mut self, name: &str) {
        self.invariants.retain(|(one, _)| *one == name);
    }

    pub(super) fn notify(&mut self, at_us: u64, seen: &Seen<'_>) {
        for (name, invariant) in &mut self.invariants {
            let mut context = Context {
                at_us,
                timeline: &self.timeline,
                truth: &self.truth,
                views: &self.views,
                invariant: name,
                broken: &mut self.broken,
            };
            invariant.see(seen, &mut context);
        }
    }

    pub(super) fn on_event(&mut self, event: &Event) {
        if let Some(call) = Call::begun(event) {
            let open = PendingCall {
                floor: self.timeline.reached(),
                shown: self.timeline.count_of(call.node),
                call,
            };
            self.open.insert(open.call.id, open);
        }
        if let What::NodeDown { node } = &event.what {
            self.views.remove(node);
        }
        self.truth.take(event);
        self.notify(event.at_us, &Seen::Event(event));
    }

    pub(super) fn on_response(&mut self, event: Event) {
        let at_us = event.at_us;
        let What::Return {
            call,
            status,
            body,
            index,
        } = event.what
        else {
            unreachable!("the caller passes only responses")
        };
        let Some(mut open) = self.open.remove(&call) else {
            return;
        };
        open.call.end(at_us, status, body, index);
        let answered = Answered {
            shown: self
                .timeline
                .published_since(open.call.node, open.shown)
                .to_vec(),
            floor: open.floor,
            ceiling: self.timeline.reached(),
            call: open.call,
        };
        self.notify(at_us, &Seen::Answer(&answered));
    }

    pub(super) fn on_state(
        &mut self,
        at_us: u64,
        node: NodeId,
        incarnation: u32,
        state: &Arc<State>,
    ) {
        let before = self.timeline.last_of(node, incarnation).cloned();
        if before
            .as_ref()
            .is_some_and(|before| before.applied_index() == state.applied_index())
        {
            return;
        }
        let published = Published {
            node,
            state: Arc::clone(state),
            before,
        };
        self.notify(at_us, &Seen::Published(&published));
        let newest = self.timeline.newest().cloned().unwrap_or_default();
        self.timeline.add(node, incarnation, state);
        if newest.applied_index() >= state.applied_index() {
            return;
        }
        // Prefer the node's own previous state: it shares more structure with the new state, so the comparison is cheaper.
        let own = published
            .before
            .filter(|before| before.applied_index() == newest.applied_index());
        let before = own.unwrap_or(newest);
        let touched = Touched::between(&before, state);
        self.timeline
            .add_touched(state.applied_index(), touched.clone());
        let step = Step {
            before,
            after: Arc::clone(state),
            touched,
        };
        self.notify(at_us, &Seen::Step(&step));
    }

    pub(super) fn on_status(&mut self, at_us: u64, view: NodeView) {
        if self.views.get(&view.node) != Some(&view) {
            self.notify(at_us, &Seen::Status(&view));
            self.views.insert(view.node, view);
        }
    }

    /// Adds new clones and container changes since the last check to the history.
    fn record_host_changes(&mut self, at: Duration, hosts: &[HostView]) {
        for new in &hosts[self.hosts.len().min(hosts.len())..] {
            if let Some(of) = new.clone_of {
                let host = new.number;
                self.history.add(at, What::Cloned { host, of });
            }
        }
        self.hosts.resize_with(hosts.len(), Arc::default);
        for (host, known) in hosts.iter().zip(&mut self.hosts) {
            if Arc::ptr_eq(&host.containers, known) {
                continue;
            }
            *known = Arc::clone(&host.containers);
            for what in self.truth.changes(host.number, known) {
                self.history.add(at, what);
            }
        }
    }
}

/// Builds the history event for a change of a container.
pub(super) fn container(host: u32, view: &ContainerView, now: ContainerNow) -> What {
    What::Container {
        host,
        id: view.id.clone(),
        instance: view.instance.clone(),
        task: view.task.clone(),
        name: view.name.clone(),
        fencing: view.fencing,
        now,
    }
}
