//! Owns the parts of one run: the nodes, the hosts, the network between them, and the invariant monitor.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_core::StateVersion;
use quorate_core::ids::NodeId;
use quorate_judge::history::History;
use quorate_raft::Member;
use quorate_server::config::Token;
use tokio_util::sync::CancellationToken;

use super::hosts::Host;
use super::monitor::Monitor;
use super::nemesis;
use super::nodes::Node;
use super::outside::ExternalState;
use crate::invariants::Settings;
use crate::moment::{HostView, Phase, WorldView};
use crate::plan::{Plan, Target};
use crate::trace::{Event, Trace};
use crate::world::Place;
use crate::world::network::{Network, NetworkConditions};

/// A shared handle to the simulated cluster.
#[derive(Clone)]
pub(super) struct Cluster {
    shared: Arc<Shared>,
}

struct Shared {
    plan: Plan,
    trace: Trace,
    network: Network,
    history: History,
    /// The plan's initial nodes, and the nodes that joined later.
    nodes: Mutex<BTreeMap<NodeId, Node>>,
    /// The plan's initial hosts, followed by clones and other hosts that were added later.
    hosts: Mutex<Vec<Host>>,
    external: ExternalState,
    monitor: Monitor,
    /// Faults end when this is cancelled.
    faults_over: CancellationToken,
    calls: AtomicU64,
    /// The number of entries applied before a disaster recovery, after which the log starts at a different index.
    applied_before: AtomicU64,
}

impl Cluster {
    pub(super) fn new(plan: Plan, trace: Trace) -> Self {
        let network = Network::new(
            plan.seed ^ 0x6e65_7477_6f72_6b00,
            plan.conditions.clone(),
            trace.clone(),
        );
        let history = History::default();
        let members: Vec<Member> = (1..=plan.nodes).map(|id| member(NodeId(id))).collect();
        let nodes = members.iter().map(|member| {
            (
                member.node,
                Node::new(&plan, member.node, members.clone(), None, &network, &trace),
            )
        });
        let settings = Settings {
            seed: plan.seed,
            lost_after: Duration::from_millis(plan.lost_after_ms),
            has_snapshots: plan.snapshot_every != crate::plan::NO_SNAPSHOTS,
            occurrences: plan.schedules.count * plan.schedules.minutes,
            scenario: plan.scenario,
            has_only_outages: plan.application == Some(crate::plan::Application::Outages),
        };
        let shared = Shared {
            nodes: Mutex::new(nodes.collect()),
            hosts: Mutex::default(),
            external: ExternalState::default(),
            monitor: Monitor::new(history.clone(), &settings, trace.clone()),
            faults_over: CancellationToken::new(),
            calls: AtomicU64::new(0),
            applied_before: AtomicU64::new(0),
            network,
            history,
            trace,
            plan,
        };
        Self {
            shared: Arc::new(shared),
        }
    }

    pub(super) fn start_nodes(&self) {
        for node in self.nodes().into_values() {
            tokio::spawn(node.supervise(self.clone()));
        }
        tokio::spawn(self.clone().check_periodically());
    }

    /// Adds a node that joins with `token`, and starts its supervisor.
    pub(super) fn add_node(&self, token: Token) {
        let Shared {
            plan,
            network,
            trace,
            ..
        } = &*self.shared;
        let id = NodeId(token.node);
        let node = Node::new(plan, id, vec![member(id)], Some(token), network, trace);
        node.install(self.newest_version());
        self.shared.nodes.lock().insert(id, node.clone());
        tokio::spawn(node.supervise(self.clone()));
    }

    pub(super) fn start_hosts(&self) {
        for number in 0..self.shared.plan.hosts {
            let host = Host::new(
                &self.shared.plan,
                number,
                None,
                &self.shared.network,
                &self.shared.trace,
            );
            self.add_host(host);
        }
    }

    /// Adds a host and starts its agent's supervisor.
    pub(super) fn add_host(&self, host: Host) {
        self.shared.hosts.lock().push(host.clone());
        tokio::spawn(host.supervise());
    }

    pub(super) fn start_faults(&self) {
        for fault in &self.shared.plan.faults {
            tokio::spawn(nemesis::inject(self.clone(), fault.clone()));
        }
    }

    /// Ends all faults, restarts everything that is down, and makes the network reliable.
    pub(super) async fn end_faults(&self) {
        self.shared.faults_over.cancel();
        // Let each fault's task see the cancellation and undo its fault.
        tokio::task::yield_now().await;
        self.shared
            .network
            .set_conditions(NetworkConditions::fair());
        for node in self.nodes().values() {
            node.recover();
        }
        for host in self.hosts() {
            host.recover();
        }
        self.shared.monitor.set_phase(Phase::Liveness);
        self.shared.trace.record(Event::FaultsOver);
    }

    pub(super) fn trace(&self) -> &Trace {
        &self.shared.trace
    }

    pub(super) fn plan(&self) -> &Plan {
        &self.shared.plan
    }

    pub(super) fn network(&self) -> &Network {
        &self.shared.network
    }

    pub(super) fn history(&self) -> &History {
        &self.shared.history
    }

    pub(super) fn external(&self) -> &ExternalState {
        &self.shared.external
    }

    pub(super) fn monitor(&self) -> &Monitor {
        &self.shared.monitor
    }

    pub(super) fn faults_over(&self) -> &CancellationToken {
        &self.shared.faults_over
    }

    /// The nodes that have not left permanently.
    pub(super) fn nodes(&self) -> BTreeMap<NodeId, Node> {
        let nodes = self.shared.nodes.lock();
        let there = nodes.iter().filter(|(_, node)| !node.is_gone());
        there.map(|(id, node)| (*id, node.clone())).collect()
    }

    /// The highest state version that any node's installed release supports.
    pub(super) fn newest_version(&self) -> StateVersion {
        let versions = self.nodes().into_values().map(|node| node.version());
        versions.max().unwrap_or_default()
    }

    pub(super) fn hosts(&self) -> Vec<Host> {
        self.shared.hosts.lock().clone()
    }

    pub(super) fn host(&self, number: u32) -> Option<Host> {
        let hosts = self.shared.hosts.lock();
        hosts.iter().find(|host| host.number() == number).cloned()
    }

    /// Resolves the target of a fault.
    pub(super) fn place(&self, target: Target) -> Place {
        match target {
            Target::Leader => Place::Node(self.leader().0),
            Target::Node(id) => Place::Node(id),
            Target::Host(number) => Place::Host(number),
            Target::Client(number) => Place::Client(number),
        }
    }

    /// All nodes, hosts and clients.
    pub(super) fn places(&self) -> Vec<Place> {
        let nodes = self.nodes();
        let nodes = nodes.keys().map(|node| Place::Node(node.0));
        let hosts = self.hosts();
        let hosts = hosts.iter().map(|host| Place::Host(host.number()));
        let clients = (0..self.shared.plan.clients).map(Place::Client);
        nodes.chain(hosts).chain(clients).collect()
    }

    /// The leader with the highest term, or node 1 if there is no leader.
    fn leader(&self) -> NodeId {
        let nodes = self.nodes();
        let leading = nodes.iter().filter_map(|(id, node)| {
            let leadership = node.consensus()?.leadership().borrow().clone();
            leadership.is_me.then_some((leadership.term, *id))
        });
        leading.max().map_or(NodeId(1), |(_, id)| id)
    }

    /// Takes a snapshot of all nodes and hosts.
    pub(super) fn moment(&self) -> WorldView {
        let nodes = self.shared.nodes.lock();
        WorldView {
            at: self.shared.trace.now(),
            phase: self.shared.monitor.phase(),
            nodes: nodes
                .iter()
                .filter_map(|(id, node)| Some((*id, node.view()?)))
                .collect(),
            hosts: self
                .shared
                .hosts
                .lock()
                .iter()
                .map(Host::view)
                .collect::<Vec<HostView>>(),
        }
    }

    /// Checks the invariants against the current state of the world.
    pub(super) fn check(&self) {
        self.shared.monitor.check(&self.moment());
    }

    /// Whether some node has applied the registration of every host.
    pub(super) fn has_all_instances(&self) -> bool {
        let hosts = self.plan().hosts as usize;
        let nodes = self.nodes();
        let mut views = nodes.values().filter_map(Node::view);
        views.any(|view| view.state.instances().count() >= hosts)
    }

    /// Checks whether the cluster has converged. The error describes what has not.
    pub(super) fn check_converged(&self) -> Result<(), String> {
        let nodes = self.nodes();
        if let Some((node, _)) = nodes.iter().find(|(_, node)| node.view().is_none()) {
            return Err(format!("n{node} does not run"));
        }
        let versions = nodes.values().map(Node::version);
        let knows = versions.min().unwrap_or_default();
        let behind = |node: &Node| node.view().is_some_and(|view| view.state.version() < knows);
        if let Some((node, _)) = nodes.iter().find(|(_, node)| behind(node)) {
            return Err(format!(
                "n{node}: the state's version is below {knows}, which all nodes support"
            ));
        }
        self.shared.monitor.check_converged(&self.moment())
    }

    async fn check_periodically(self) {
        let mut ticks = tokio::time::interval(super::monitor::EVERY);
        loop {
            ticks.tick().await;
            self.check();
        }
    }

    pub(super) fn count_call(&self) {
        self.shared.calls.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn calls(&self) -> u64 {
        self.shared.calls.load(Ordering::Relaxed)
    }

    /// Fixes the reported number of applied entries at `last`, after a disaster recovery.
    pub(super) fn freeze_applied_count(&self, last: u64) {
        self.shared.applied_before.store(last, Ordering::Relaxed);
    }

    pub(super) fn applied(&self) -> u64 {
        let before = self.shared.applied_before.load(Ordering::Relaxed);
        if before > 0 {
            return before;
        }
        let nodes = self.moment().nodes;
        nodes
            .values()
            .map(|node| node.state.applied_index())
            .max()
            .unwrap_or_default()
    }
}

/// The simulated addresses of a node.
fn member(node: NodeId) -> Member {
    Member {
        node,
        peer_address: format!("n{node}:6571"),
        api_address: format!("n{node}:6570"),
    }
}
