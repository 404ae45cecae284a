//! The world of one run with what lives in it: nodes with their disks and clocks, machines with their agents, and the network between.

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
use super::looking::Looking;
use super::nemesis;
use super::nodes::Node;
use super::outside::Provided;
use crate::moment::{HostView, Moment, Phase};
use crate::plan::{Plan, Target};
use crate::promises::Settings;
use crate::trace::{Event, Trace};
use crate::world::Place;
use crate::world::network::{Network, Weather};

/// All of it. Clones are the same.
#[derive(Clone)]
pub(super) struct Cluster {
    shared: Arc<Shared>,
}

struct Shared {
    plan: Plan,
    trace: Trace,
    network: Network,
    history: History,
    /// The nodes of the plan, then those that took the place of others.
    nodes: Mutex<BTreeMap<NodeId, Node>>,
    /// The machines of the plan, then those of clones, which come and go.
    hosts: Mutex<Vec<Host>>,
    provided: Provided,
    looking: Looking,
    /// Faults end when this is cancelled.
    faults_over: CancellationToken,
    calls: AtomicU64,
    /// Entries that were applied before all nodes but one were lost: the log begins elsewhere after that.
    applied_before: AtomicU64,
}

impl Cluster {
    pub(super) fn new(plan: Plan, trace: Trace) -> Self {
        let network = Network::new(
            plan.seed ^ 0x6e65_7477_6f72_6b00,
            plan.weather.clone(),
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
            upkeep: plan.upkeep,
            has_only_outages: plan.application == Some(crate::plan::Application::Outages),
        };
        let shared = Shared {
            nodes: Mutex::new(nodes.collect()),
            hosts: Mutex::default(),
            provided: Provided::default(),
            looking: Looking::new(history.clone(), &settings, trace.clone()),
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
            tokio::spawn(node.keep(self.clone()));
        }
        tokio::spawn(self.clone().look_often());
    }

    /// A new node comes with a token, and is kept alive from now on.
    pub(super) fn add_node(&self, token: Token) {
        let Shared {
            plan,
            network,
            trace,
            ..
        } = &*self.shared;
        let id = NodeId(token.node);
        let node = Node::new(plan, id, vec![member(id)], Some(token), network, trace);
        node.install(self.newest_program());
        self.shared.nodes.lock().insert(id, node.clone());
        tokio::spawn(node.keep(self.clone()));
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

    /// A machine is added, and its agent is kept alive from now on.
    pub(super) fn add_host(&self, host: Host) {
        self.shared.hosts.lock().push(host.clone());
        tokio::spawn(host.keep());
    }

    pub(super) fn start_faults(&self) {
        for fault in &self.shared.plan.faults {
            tokio::spawn(nemesis::inflict(self.clone(), fault.clone()));
        }
    }

    /// All faults end, everything that is down comes up, and the network is a good one from now on.
    pub(super) async fn end_faults(&self) {
        self.shared.faults_over.cancel();
        // Every fault has a task of its own that takes it back when it sees this.
        tokio::task::yield_now().await;
        self.shared.network.set_weather(Weather::fair());
        for node in self.nodes().values() {
            node.recover();
        }
        for host in self.hosts() {
            host.recover();
        }
        self.shared.looking.set_phase(Phase::Liveness);
        self.shared.trace.tell(Event::FaultsOver);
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

    pub(super) fn provided(&self) -> &Provided {
        &self.shared.provided
    }

    pub(super) fn looking(&self) -> &Looking {
        &self.shared.looking
    }

    pub(super) fn faults_over(&self) -> &CancellationToken {
        &self.shared.faults_over
    }

    /// The nodes that have not left for good.
    pub(super) fn nodes(&self) -> BTreeMap<NodeId, Node> {
        let nodes = self.shared.nodes.lock();
        let there = nodes.iter().filter(|(_, node)| !node.is_gone());
        there.map(|(id, node)| (*id, node.clone())).collect()
    }

    /// What the newest program on any node knows.
    pub(super) fn newest_program(&self) -> StateVersion {
        let programs = self.nodes().into_values().map(|node| node.program());
        programs.max().unwrap_or_default()
    }

    pub(super) fn hosts(&self) -> Vec<Host> {
        self.shared.hosts.lock().clone()
    }

    pub(super) fn host(&self, number: u32) -> Option<Host> {
        let hosts = self.shared.hosts.lock();
        hosts.iter().find(|host| host.number() == number).cloned()
    }

    /// Where a fault hits.
    pub(super) fn place(&self, target: Target) -> Place {
        match target {
            Target::Leader => Place::Node(self.leader().0),
            Target::Node(id) => Place::Node(id),
            Target::Host(number) => Place::Host(number),
            Target::Client(number) => Place::Client(number),
        }
    }

    /// Every place in the world.
    pub(super) fn places(&self) -> Vec<Place> {
        let nodes = self.nodes();
        let nodes = nodes.keys().map(|node| Place::Node(node.0));
        let hosts = self.hosts();
        let hosts = hosts.iter().map(|host| Place::Host(host.number()));
        let clients = (0..self.shared.plan.clients).map(Place::Client);
        nodes.chain(hosts).chain(clients).collect()
    }

    /// Whoever leads in the newest term, or the first node.
    fn leader(&self) -> NodeId {
        let nodes = self.nodes();
        let leading = nodes.iter().filter_map(|(id, node)| {
            let leadership = node.consensus()?.leadership().borrow().clone();
            leadership.is_me.then_some((leadership.term, *id))
        });
        leading.max().map_or(NodeId(1), |(_, id)| id)
    }

    /// The world now.
    pub(super) fn moment(&self) -> Moment {
        let nodes = self.shared.nodes.lock();
        Moment {
            at: self.shared.trace.now(),
            phase: self.shared.looking.phase(),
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

    /// Shows the promises the world as it is now.
    pub(super) fn look(&self) {
        self.shared.looking.look(&self.moment());
    }

    /// Whether everything has come to rest, and what is missing if not.
    pub(super) fn is_at_rest(&self) -> Result<(), String> {
        let nodes = self.nodes();
        if let Some((node, _)) = nodes.iter().find(|(_, node)| node.view().is_none()) {
            return Err(format!("n{node} does not run"));
        }
        let programs = nodes.values().map(Node::program);
        let knows = programs.min().unwrap_or_default();
        let behind = |node: &Node| node.view().is_some_and(|view| view.state.version() < knows);
        if let Some((node, _)) = nodes.iter().find(|(_, node)| behind(node)) {
            return Err(format!(
                "n{node}: the state's version is below {knows}, which all know"
            ));
        }
        self.shared.looking.is_settled(&self.moment())
    }

    async fn look_often(self) {
        let mut ticks = tokio::time::interval(super::looking::EVERY);
        loop {
            ticks.tick().await;
            self.look();
        }
    }

    pub(super) fn count_call(&self) {
        self.shared.calls.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn calls(&self) -> u64 {
        self.shared.calls.load(Ordering::Relaxed)
    }

    /// All nodes but one are lost: the entries up to `last` count, and what is applied from now on does not.
    pub(super) fn count_lost(&self, last: u64) {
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

/// Where a node is.
fn member(node: NodeId) -> Member {
    Member {
        node,
        peer_address: format!("n{node}:6571"),
        api_address: format!("n{node}:6570"),
    }
}
