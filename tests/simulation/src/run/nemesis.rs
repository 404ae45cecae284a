//! Injects a plan's faults ("nemesis" is Jepsen's term for this). Each fault has its own task, which undoes the fault when its
//! duration has passed or the fault phase ends.

use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use quorate_core::StateVersion;
use quorate_core::ids::NodeId;
use tokio::time::{Instant, sleep_until};

use super::cluster::Cluster;
use super::hosts::Host;
use super::nodes::{End, Node};
use super::operator;
use crate::plan::{Fault, FaultKind, OperatorAction, Target};
use crate::trace::Event;
use crate::world::Place;
use crate::world::network::Filter;

/// The longest time that a flapping agent stays up.
const FLAP: Duration = Duration::from_millis(1_500);

/// Waits for the fault's start time, injects the fault, and later undoes it.
pub(super) async fn inject(cluster: Cluster, fault: Fault) {
    let begins = Instant::now() + Duration::from_millis(fault.at_ms);
    let over = cluster.faults_over().clone();
    if over
        .run_until_cancelled(sleep_until(begins))
        .await
        .is_none()
    {
        return;
    }
    cluster.trace().record(Event::Fault(fault.to_string()));
    let span = Duration::from_millis(fault.for_ms);
    let nemesis = Nemesis { cluster, span };
    let undo = nemesis.begin(&fault.what);
    match (&fault.what, undo) {
        (FaultKind::FlapAgent(number), _) => {
            let _ = over.run_until_cancelled(nemesis.flap(*number)).await;
        }
        (FaultKind::FirewallNextLeader, _) => {
            let _ = over
                .run_until_cancelled(nemesis.firewall_next_leader())
                .await;
        }
        (FaultKind::Operate(action), _) => {
            let _ = over
                .run_until_cancelled(Box::pin(nemesis.operate(*action)))
                .await;
        }
        (_, Some(undo)) => {
            let _ = over.run_until_cancelled(tokio::time::sleep(span)).await;
            undo();
            nemesis
                .cluster
                .trace()
                .record(Event::Fault(format!("{} over", fault.what.kind())));
        }
        (_, None) => {}
    }
}

/// Undoes a fault.
type Undo = Box<dyn FnOnce() + Send>;

struct Nemesis {
    cluster: Cluster,
    span: Duration,
}

impl Nemesis {
    /// Injects a fault. Returns a function that undoes it, unless the fault ends by itself.
    #[expect(clippy::too_many_lines, reason = "one flat match over the faults")]
    fn begin(&self, what: &FaultKind) -> Option<Undo> {
        match what {
            FaultKind::Cut(from, to) => self.cut(vec![(self.at(*from), self.at(*to))]),
            FaultKind::Isolate(target) => self.cut(self.links(&[self.at(*target)], true, true)),
            FaultKind::Mute(target) => self.cut(self.links(&[self.at(*target)], true, false)),
            FaultKind::Deafen(target) => self.cut(self.links(&[self.at(*target)], false, true)),
            FaultKind::Split(side) => self.cut(self.links(side, true, true)),
            FaultKind::Slow(from, to, ms) => self.slow(vec![(self.at(*from), self.at(*to))], *ms),
            FaultKind::SlowLinks(node, ms) => {
                self.slow(self.links_to_nodes(self.at(*node), None), *ms)
            }
            FaultKind::ReachesOnly(node, other) => {
                self.cut(self.links_to_nodes(self.at(*node), Some(self.at(*other))))
            }
            FaultKind::Firewall(node) => self.filter(*node, Filter::OutgoingConnections),
            FaultKind::DropsLarge(node) => self.filter(*node, Filter::LargeMessages),
            FaultKind::Storm(conditions) => {
                let (network, usual) = (
                    self.cluster.network().clone(),
                    self.cluster.plan().conditions.clone(),
                );
                network.set_conditions(conditions.clone());
                Some(Box::new(move || network.set_conditions(usual)))
            }
            FaultKind::Kill(target) => self.crash(*target, false),
            FaultKind::Power(target) => self.crash(*target, true),
            FaultKind::Blackout => {
                self.cluster
                    .nodes()
                    .values()
                    .for_each(|node| node.crash(self.end(true)));
                None
            }
            FaultKind::PowerAfter(target, operations) => self.on_node(*target, |node| {
                node.prepare(self.end(true));
                node.disk().cut_power_after(*operations);
                None
            }),
            FaultKind::Restart(target) => self.on_node(*target, |node| {
                node.restart(self.span);
                None
            }),
            FaultKind::DiskFails(target, operations) => self.on_node(*target, |node| {
                node.disk().fail_after(*operations);
                None
            }),
            FaultKind::DiskFull(target) => self.on_node(*target, |node| {
                node.disk().set_full(true);
                Some(Box::new(move || node.disk().set_full(false)))
            }),
            FaultKind::DiskSlow(target, ms) => self.on_node(*target, |node| {
                node.disk().set_slower(Duration::from_millis(*ms));
                Some(Box::new(move || node.disk().set_slower(Duration::ZERO)))
            }),
            FaultKind::DiskHangs(target) => self.on_node(*target, |node| {
                node.disk().set_hanging(true);
                Some(Box::new(move || {
                    node.disk().set_hanging(false);
                    node.crash(End {
                        loses_power: false,
                        down: Duration::ZERO,
                    });
                }))
            }),
            FaultKind::ClockJump(target, ms) => self.clock(*target, *ms),
            FaultKind::KillAgent(number) => self.on_host(*number, |host| {
                host.kill(self.span);
                None
            }),
            FaultKind::FlapAgent(_) | FaultKind::Operate(_) | FaultKind::FirewallNextLeader => None,
            FaultKind::CloneAgent(number) => self.clone_agent(*number),
            FaultKind::HostPower(number) => self.on_host(*number, |host| {
                host.kill(self.span);
                host.machine().lose_power();
                None
            }),
            FaultKind::RuntimeSlow(number, ms) => self.on_host(*number, |host| {
                host.machine().set_slower(Duration::from_millis(*ms));
                Some(Box::new(move || host.machine().set_slower(Duration::ZERO)))
            }),
            FaultKind::RuntimeRefuses(number) => self.on_host(*number, |host| {
                host.machine().set_refusing(true);
                Some(Box::new(move || host.machine().set_refusing(false)))
            }),
        }
    }

    async fn operate(&self, action: OperatorAction) {
        let cluster = &self.cluster;
        let node = |target| match self.at(target) {
            Place::Node(id) => Some(NodeId(id)),
            Place::Host(_) | Place::Client(_) => None,
        };
        match action {
            OperatorAction::Join => operator::invite(cluster, None).await,
            OperatorAction::Replace(old) => operator::invite(cluster, node(old)).await,
            OperatorAction::Remove(old) => {
                operator::call_for_node(cluster, "RemoveNode", node(old)).await;
            }
            OperatorAction::Transfer(next) => {
                operator::call_for_node(cluster, "TransferLeader", node(next)).await;
            }
            OperatorAction::Promote(learner) => operator::promote(cluster, node(learner)).await,
            OperatorAction::Recover => operator::recover(cluster).await,
            OperatorAction::Upgrade(target) => {
                self.restart_with_release(target, StateVersion::NEWEST);
                operator::rehearse(cluster).await;
            }
            OperatorAction::Downgrade(target) => {
                self.restart_with_release(target, StateVersion::CURRENT);
            }
            OperatorAction::Spoil(target, damage) => {
                if let Some(id) = node(target) {
                    operator::damage_disk(cluster, id, damage).await;
                }
            }
        }
    }

    /// Restarts a node with a release that supports state versions up to `knows`.
    fn restart_with_release(&self, target: Target, knows: StateVersion) {
        self.on_node(target, |node| {
            node.install(knows);
            node.restart(operator::RESTART);
            None
        });
    }

    fn at(&self, target: Target) -> Place {
        self.cluster.place(target)
    }

    fn end(&self, loses_power: bool) -> End {
        End {
            loses_power,
            down: self.span,
        }
    }

    fn on_node(&self, target: Target, then: impl FnOnce(Node) -> Option<Undo>) -> Option<Undo> {
        match self.at(target) {
            Place::Node(id) => self
                .cluster
                .nodes()
                .get(&NodeId(id))
                .cloned()
                .and_then(then),
            Place::Host(_) | Place::Client(_) => None,
        }
    }

    fn on_host(&self, number: u32, then: impl FnOnce(Host) -> Option<Undo>) -> Option<Undo> {
        self.cluster.host(number).and_then(then)
    }

    fn crash(&self, target: Target, loses_power: bool) -> Option<Undo> {
        self.on_node(target, |node| {
            node.crash(self.end(loses_power));
            None
        })
    }

    /// The directed links between `places` and all other places. `out` selects outgoing links, and `into` selects incoming links.
    fn links(&self, places: &[Place], out: bool, into: bool) -> Vec<(Place, Place)> {
        let all = self.cluster.places();
        let others: Vec<Place> = all
            .into_iter()
            .filter(|place| !places.contains(place))
            .collect();
        let pairs = places
            .iter()
            .flat_map(|place| others.iter().map(move |other| (*place, *other)));
        let mut links = Vec::new();
        for (place, other) in pairs {
            if out {
                links.push((place, other));
            }
            if into {
                links.push((other, place));
            }
        }
        links
    }

    fn cut(&self, links: Vec<(Place, Place)>) -> Option<Undo> {
        let network = self.cluster.network().clone();
        links.iter().for_each(|(from, to)| network.cut(*from, *to));
        Some(Box::new(move || {
            links.iter().for_each(|(from, to)| network.heal(*from, *to));
        }))
    }

    /// The links between a node and the other nodes, in both directions.
    fn links_to_nodes(&self, node: Place, except: Option<Place>) -> Vec<(Place, Place)> {
        let mut links = self.links(&[node], true, true);
        let counts = |place: &Place| matches!(place, Place::Node(_)) && Some(*place) != except;
        links.retain(|(from, to)| counts(if *from == node { to } else { from }));
        links
    }

    fn slow(&self, links: Vec<(Place, Place)>, ms: u64) -> Option<Undo> {
        let network = self.cluster.network().clone();
        let set = move |by| {
            links
                .iter()
                .for_each(|(from, to)| network.slow(*from, *to, by));
        };
        set(Duration::from_millis(ms));
        Some(Box::new(move || set(Duration::ZERO)))
    }

    fn filter(&self, node: Target, filter: Filter) -> Option<Undo> {
        let firewall = self.cluster.network().firewall(self.at(node), filter);
        Some(Box::new(move || drop(firewall)))
    }

    /// Blocks the outgoing connections of the next election's winner, before its first message arrives.
    async fn firewall_next_leader(&self) {
        let nodes = self.cluster.nodes().into_iter();
        let elections = nodes.filter_map(|(id, node)| {
            let mut leadership = node.consensus()?.leadership();
            let term = leadership.borrow().term;
            Some(Box::pin(async move {
                let won = leadership.wait_for(|now| now.is_me && now.term > term);
                won.await.ok().map(|_| Place::Node(id.0))
            }))
        });
        let mut elections: FuturesUnordered<_> = elections.collect();
        while let Some(winner) = elections.next().await {
            if let Some(winner) = winner {
                let _firewall = self
                    .cluster
                    .network()
                    .firewall(winner, Filter::OutgoingConnections);
                return tokio::time::sleep(self.span).await;
            }
        }
    }

    fn clock(&self, target: Target, ms: i64) -> Option<Undo> {
        let clock = match self.at(target) {
            Place::Node(id) => self.cluster.nodes().get(&NodeId(id))?.clock().clone(),
            Place::Host(number) => self.cluster.host(number)?.machine().clock().clone(),
            Place::Client(_) => return None,
        };
        clock.jump(ms);
        Some(Box::new(move || clock.jump(-ms)))
    }

    fn clone_agent(&self, number: u32) -> Option<Undo> {
        let original = self.cluster.host(number)?;
        let next = u32::try_from(self.cluster.hosts().len()).ok()?;
        let cluster = &self.cluster;
        let clone = Host::new(
            cluster.plan(),
            next,
            Some(&original),
            cluster.network(),
            cluster.trace(),
        );
        cluster.add_host(clone.clone());
        Some(Box::new(move || clone.remove()))
    }

    async fn flap(&self, number: u32) {
        let Some(host) = self.cluster.host(number) else {
            return;
        };
        let until = Instant::now() + self.span;
        let mut uptime = FLAP;
        while Instant::now() < until {
            host.kill(Duration::from_millis(100));
            // Cycle through long and short uptimes.
            uptime = if uptime > FLAP / 8 { uptime / 2 } else { FLAP };
            tokio::time::sleep(uptime).await;
        }
    }
}
