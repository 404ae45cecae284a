//! Generates ("draws") a random plan from a seed.
//!
//! Each plan enables only a few kinds of fault. If everything failed all the time, the cluster would make no progress, which
//! would hide bugs that need a specific combination of faults.

use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use super::{Damage, Fault, FaultKind, OperatorAction, Plan, Target};
use crate::workload::{Mix, ServiceMix};
use crate::world::Place;
use crate::world::network::NetworkConditions;

/// The default duration of the fault phase.
const SAFETY_MS: u64 = 45_000;
/// The time allowed for convergence: ample for elections, agent reconnections and task stops. A run ends early once it converges.
const LIVENESS_MS: u64 = 40_000;
/// The time allowed for convergence with services. Tasks may take 40 seconds each to become healthy, and failed starts back off.
const LIVENESS_WITH_SERVICES_MS: u64 = 400_000;
/// The random stream for services. Each feature mixes its own constant into the seed, so that it does not change the rest of a plan.
const STREAM_OF_SERVICES: u64 = 0x0073_6572_7669_6365;
/// The random stream for node replacements.
const STREAM_OF_REPLACEMENTS: u64 = 0x7265_706c_6163_6500;
/// The random stream for joins, removals and leadership transfers.
const STREAM_OF_CHANGES: u64 = 0x006f_7065_7261_7465;
/// The random stream for manual promotions.
const STREAM_OF_PROMOTIONS: u64 = 0x7072_6f6d_6f74_6500;
/// The random stream for upgrades and downgrades.
const STREAM_OF_UPGRADES: u64 = 0x0075_7067_7261_6465;
/// The random stream for the permanent loss of a quorum.
const STREAM_OF_DISASTERS: u64 = 0x0064_6973_6173_7465;
/// The random stream for disk damage.
const STREAM_OF_DAMAGES: u64 = 0x0064_616d_6167_6573;
/// The random stream for agents that reconnect just as their instance is declared lost.
const STREAM_OF_RETURNS: u64 = 0x0072_6574_7572_6e73;
/// How long after `lost_after_ms` an agent may reconnect. The leader must first notice the disconnect, and checks only periodically.
const RECONNECT_JITTER_MS: u64 = 500;
/// The random stream for capacity providers.
const STREAM_OF_PROVIDERS: u64 = 0x7072_6f76_6964_6572;
/// The earliest start of a fault. A run tests little if its cluster never gets going.
const FIRST_FAULT_MS: u64 = 1_500;

/// How big a world is.
#[derive(Clone, Copy, Debug)]
pub(super) struct Size {
    /// The number of Raft nodes.
    pub(super) nodes: u64,
    /// The number of machines with agents.
    pub(super) hosts: u32,
    /// The number of clients.
    pub(super) clients: u32,
}

impl Plan {
    /// Generates the plan for a seed.
    #[must_use]
    pub fn draw(seed: u64) -> Self {
        Self::draw_transient(seed).draw_availability()
    }

    /// Generates a plan without permanent faults or slow hardware.
    #[must_use]
    pub fn draw_transient(seed: u64) -> Self {
        Self::draw_lasting(seed)
            .draw_services()
            .draw_replacements()
            .draw_changes()
            .draw_promotions()
            .draw_upgrades()
            .draw_disaster()
            .draw_damages()
            .draw_returns()
            .draw_providers()
    }

    /// Generates the base plan, without the features that have their own random stream. It has no services or membership changes.
    #[must_use]
    pub fn draw_lasting(seed: u64) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let size = Size {
            nodes: *[1, 3, 3, 3, 3, 3, 5]
                .choose(&mut rng)
                .expect("the list has items"),
            hosts: rng.random_range(1..=4),
            clients: rng.random_range(2..=6),
        };
        Self::draw_sized(seed, size, &mut rng)
    }

    /// Generates a plan of the size used to measure speed: 3 nodes, 3 agents and 4 clients.
    #[must_use]
    pub fn draw_usual(seed: u64) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let size = Size {
            nodes: 3,
            hosts: 3,
            clients: 4,
        };
        Self::draw_sized(seed, size, &mut rng).draw_services()
    }

    /// Adds services to half of all plans.
    #[must_use]
    pub fn draw_services(self) -> Self {
        if services_of(self.seed).0 {
            self.with_services()
        } else {
            self
        }
    }

    /// Adds node replacements, which may overlap, to a quarter of all plans.
    #[must_use]
    pub fn draw_replacements(self) -> Self {
        self.draw_actions(STREAM_OF_REPLACEMENTS, |d| {
            OperatorAction::Replace(d.node())
        })
    }

    /// Adds joins, removals and leadership transfers to a quarter of all plans.
    fn draw_changes(self) -> Self {
        self.draw_actions(STREAM_OF_CHANGES, |d| match d.rng.random_range(0..4) {
            0 | 1 => OperatorAction::Join,
            2 => OperatorAction::Remove(d.node()),
            _ => OperatorAction::Transfer(d.node()),
        })
    }

    /// Adds manual promotions to plans in which nodes join. Often the promoted node has not joined yet or is far behind.
    fn draw_promotions(self) -> Self {
        let comes = |fault: &Fault| matches!(fault.what, FaultKind::Operate(OperatorAction::Join));
        if !self.faults.iter().any(comes) {
            return self;
        }
        let newcomers = self.nodes + 1..=self.nodes + self.newcomers();
        let mut rng = SmallRng::seed_from_u64(self.seed ^ STREAM_OF_PROMOTIONS);
        let actions = newcomers.filter_map(|node| {
            let is_drawn = rng.random_ratio(1, 2);
            let action = OperatorAction::Promote(Target::Node(node));
            let at_ms = begin_ms(&mut rng, self.safety_ms);
            is_drawn.then_some((at_ms, action))
        });
        let actions = actions.collect();
        self.with_actions(actions)
    }

    /// In an eighth of all plans, upgrades every node at a random time and downgrades up to two nodes.
    fn draw_upgrades(self) -> Self {
        let Some(mut rng) = self.chosen(STREAM_OF_UPGRADES, 8) else {
            return self;
        };
        let back = rng.random_range(0..=2);
        let back: Vec<u64> = (0..back)
            .map(|_| rng.random_range(1..=self.nodes))
            .collect();
        let there = (1..=self.nodes).map(|node| OperatorAction::Upgrade(Target::Node(node)));
        let back = back
            .into_iter()
            .map(|node| OperatorAction::Downgrade(Target::Node(node)));
        let actions = there.chain(back);
        let actions = actions.map(|action| (begin_ms(&mut rng, self.safety_ms), action));
        let actions = actions.collect();
        self.with_actions(actions)
    }

    /// In a twelfth of all plans, permanently loses all nodes but one.
    fn draw_disaster(self) -> Self {
        let Some(mut rng) = self.chosen(STREAM_OF_DISASTERS, 12) else {
            return self;
        };
        let at_ms = begin_ms(&mut rng, self.safety_ms);
        self.with_actions(vec![(at_ms, OperatorAction::Recover)])
    }

    /// In an eighth of all plans, damages one or two disks.
    fn draw_damages(self) -> Self {
        let Some(mut rng) = self.chosen(STREAM_OF_DAMAGES, 8) else {
            return self;
        };
        let count = rng.random_range(1..=2);
        let actions = (0..count).map(|_| {
            let node = Target::Node(rng.random_range(1..=self.nodes));
            let damage = match rng.random_range(0..4) {
                0 | 1 => Damage::Older(rng.random_range(100..=10_000)),
                2 => Damage::Empty,
                _ => Damage::Flipped(rng.random()),
            };
            let at_ms = begin_ms(&mut rng, self.safety_ms);
            (at_ms, OperatorAction::Spoil(node, damage))
        });
        let actions = actions.collect();
        self.with_actions(actions)
    }

    /// In a sixth of all plans, kills agents and restarts them at about the time when their tasks are declared lost.
    fn draw_returns(self) -> Self {
        let Some(mut rng) = self.chosen(STREAM_OF_RETURNS, 6) else {
            return self;
        };
        let count = rng.random_range(1..=6);
        let returns = (0..count).map(|_| Fault {
            at_ms: begin_ms(&mut rng, self.safety_ms),
            for_ms: self.lost_after_ms + rng.random_range(0..=RECONNECT_JITTER_MS),
            what: FaultKind::KillAgent(rng.random_range(0..self.hosts)),
        });
        let returns = returns.collect();
        self.with_faults(returns)
    }

    /// Returns the generator of `stream` for one in `one_in` seeds, and `None` for the other seeds.
    pub(super) fn chosen(&self, stream: u64, one_in: u32) -> Option<SmallRng> {
        let mut rng = SmallRng::seed_from_u64(self.seed ^ stream);
        rng.random_ratio(1, one_in).then_some(rng)
    }

    fn with_actions(self, actions: Vec<(u64, OperatorAction)>) -> Self {
        let actions = actions.into_iter().map(|(at_ms, action)| Fault {
            at_ms,
            for_ms: 0,
            what: FaultKind::Operate(action),
        });
        self.with_faults(actions.collect())
    }

    pub(super) fn with_faults(mut self, faults: Vec<Fault>) -> Self {
        self.faults.extend(faults);
        self.faults.sort_by_key(|fault| fault.at_ms);
        self
    }

    /// In a third of all plans, clients use capacity provider strategies, so tasks may wait for capacity.
    fn draw_providers(mut self) -> Self {
        if let Some(mut rng) = self.chosen(STREAM_OF_PROVIDERS, 3) {
            self.mix.provided_one_in = rng.random_range(1..=3);
        }
        self
    }

    fn draw_actions(
        self,
        stream: u64,
        draw: fn(&mut FaultGenerator<'_>) -> OperatorAction,
    ) -> Self {
        let Some(mut rng) = self.chosen(stream, 4) else {
            return self;
        };
        let count = rng.random_range(1..=3);
        let size = Size {
            nodes: self.nodes,
            hosts: self.hosts,
            clients: self.clients,
        };
        let mut generator = FaultGenerator {
            size,
            rng: &mut rng,
        };
        let actions = (0..count).map(|_| {
            let at_ms = begin_ms(generator.rng, self.safety_ms);
            (at_ms, draw(&mut generator))
        });
        let actions = actions.collect();
        self.with_actions(actions)
    }

    /// Enables services, regardless of the seed.
    #[must_use]
    pub fn with_services(mut self) -> Self {
        self.mix.services = Some(services_of(self.seed).1);
        self.liveness_ms = LIVENESS_WITH_SERVICES_MS;
        self
    }

    /// Enables services and puts them behind a load balancer.
    #[must_use]
    pub fn with_balancers(self) -> Self {
        let mut plan = self.with_services();
        plan.mix
            .services
            .iter_mut()
            .for_each(|mix| mix.is_balanced = true);
        plan
    }

    /// Disables services, regardless of the seed.
    #[must_use]
    pub fn without_services(mut self) -> Self {
        self.mix.services = None;
        self.liveness_ms = LIVENESS_MS;
        self
    }

    fn draw_sized(seed: u64, size: Size, rng: &mut SmallRng) -> Self {
        let heartbeat_ms = *[50, 100, 100].choose(rng).expect("the list has items");
        let mut plan = Self {
            seed,
            nodes: size.nodes,
            hosts: size.hosts,
            clients: size.clients,
            safety_ms: SAFETY_MS,
            liveness_ms: LIVENESS_MS,
            snapshot_every: rng.random_range(20..=250),
            entries_kept: *[0, 5, 40, 150].choose(rng).expect("the list has items"),
            heartbeat_ms,
            election_ms: (heartbeat_ms * 6, heartbeat_ms * 12),
            lost_after_ms: rng.random_range(6_000..=15_000),
            stopped_kept_ms: *[20_000, 3_600_000].choose(rng).expect("the list has items"),
            cleanup_wait_ms: *[0, 2_000, 10_000].choose(rng).expect("the list has items"),
            sync_us: *[(50, 500), (500, 3_000), (2_000, 12_000)]
                .choose(rng)
                .expect("the list has items"),
            conditions: draw_conditions(rng),
            mix: Mix::draw(rng),
            schedules: super::Schedules::default(),
            application: None,
            scenario: None,
            faults: Vec::new(),
        };
        plan.faults = FaultGenerator { size, rng }.faults(plan.safety_ms);
        plan
    }
}

/// Picks a random start time within the fault phase.
fn begin_ms(rng: &mut SmallRng, safety_ms: u64) -> u64 {
    rng.random_range(FIRST_FAULT_MS..safety_ms)
}

/// Returns whether the seed enables services, and the service workload to use if they are enabled.
fn services_of(seed: u64) -> (bool, ServiceMix) {
    let mut rng = SmallRng::seed_from_u64(seed ^ STREAM_OF_SERVICES);
    (rng.random_bool(0.5), ServiceMix::draw(&mut rng))
}

fn draw_conditions(rng: &mut SmallRng) -> NetworkConditions {
    let mut conditions = NetworkConditions::fair();
    match rng.random_range(0..4) {
        0 => {}
        1 => conditions.apart_us = rng.random_range(1_000..=30_000),
        2 => conditions.delay_us = (1_000, 8_000),
        _ => {
            conditions.late_permille = rng.random_range(1..=20);
            conditions.late_ms = rng.random_range(20..=400);
            conditions.lost_permille = rng.random_range(0..=10);
            conditions.twice_permille = rng.random_range(0..=20);
        }
    }
    conditions
}

/// Generates random faults for a world of a given size.
struct FaultGenerator<'a> {
    size: Size,
    rng: &'a mut SmallRng,
}

/// Draws a fault of one kind.
type Draw = fn(&mut FaultGenerator<'_>) -> FaultKind;

/// One generator for each kind of fault. A new fault needs a line here, a variant of [`FaultKind`] and a match arm in `run::nemesis`.
const KINDS: [Draw; 22] = [
    |d| FaultKind::Cut(d.node(), d.anybody()),
    |d| FaultKind::Isolate(d.node()),
    |d| FaultKind::Mute(d.node()),
    |d| FaultKind::Deafen(d.node()),
    |d| d.split(),
    |d| FaultKind::Slow(d.node(), d.anybody(), d.rng.random_range(20..=1_500)),
    |d| d.storm(),
    |d| FaultKind::Kill(d.node()),
    |d| FaultKind::Power(d.node()),
    |d| FaultKind::PowerAfter(d.node(), d.rng.random_range(0..=200)),
    |_| FaultKind::Blackout,
    |d| FaultKind::Restart(d.node()),
    |d| FaultKind::DiskFails(d.node(), d.rng.random_range(0..=200)),
    |d| FaultKind::DiskFull(d.node()),
    |d| FaultKind::DiskSlow(d.node(), d.rng.random_range(10..=1_500)),
    |d| FaultKind::ClockJump(d.machine(), d.rng.random_range(-3_600_000..=3_600_000)),
    |d| FaultKind::KillAgent(d.host()),
    |d| FaultKind::FlapAgent(d.host()),
    |d| FaultKind::CloneAgent(d.host()),
    |d| FaultKind::HostPower(d.host()),
    |d| FaultKind::RuntimeSlow(d.host(), d.rng.random_range(100..=5_000)),
    |d| FaultKind::RuntimeRefuses(d.host()),
];

impl FaultGenerator<'_> {
    fn faults(&mut self, safety_ms: u64) -> Vec<Fault> {
        let mut kinds = KINDS.to_vec();
        kinds.shuffle(self.rng);
        kinds.truncate(self.rng.random_range(0..=8));
        if safety_ms <= FIRST_FAULT_MS {
            return Vec::new();
        }
        let count = if kinds.is_empty() {
            0
        } else {
            self.rng.random_range(1..=25)
        };
        let mut faults: Vec<Fault> = (0..count)
            .map(|_| {
                let draw = kinds.choose(self.rng).expect("the list has items");
                Fault {
                    at_ms: begin_ms(self.rng, safety_ms),
                    for_ms: self.span_ms(),
                    what: draw(self),
                }
            })
            .collect();
        faults.sort_by_key(|fault| fault.at_ms);
        faults
    }

    /// Picks a fault's duration. Most faults are short, and some outlast every timeout.
    fn span_ms(&mut self) -> u64 {
        match self.rng.random_range(0..10) {
            0..=4 => self.rng.random_range(50..=1_500),
            5..=7 => self.rng.random_range(1_500..=6_000),
            _ => self.rng.random_range(6_000..=20_000),
        }
    }

    fn node(&mut self) -> Target {
        if self.rng.random_bool(0.4) {
            Target::Leader
        } else {
            Target::Node(self.rng.random_range(1..=self.size.nodes))
        }
    }

    fn host(&mut self) -> u32 {
        self.rng.random_range(0..self.size.hosts)
    }

    fn machine(&mut self) -> Target {
        if self.rng.random_bool(0.6) {
            self.node()
        } else {
            Target::Host(self.host())
        }
    }

    fn anybody(&mut self) -> Target {
        match self.rng.random_range(0..6) {
            0..=3 => self.node(),
            4 => Target::Host(self.host()),
            _ => Target::Client(self.rng.random_range(0..self.size.clients)),
        }
    }

    fn split(&mut self) -> FaultKind {
        let nodes = (1..=self.size.nodes).map(Place::Node);
        let hosts = (0..self.size.hosts).map(Place::Host);
        let clients = (0..self.size.clients).map(Place::Client);
        let all = nodes.chain(hosts).chain(clients);
        FaultKind::Split(all.filter(|_| self.rng.random_bool(0.5)).collect())
    }

    fn storm(&mut self) -> FaultKind {
        FaultKind::Storm(NetworkConditions {
            delay_us: (1_000, self.rng.random_range(5_000..=120_000)),
            apart_us: 0,
            late_permille: self.rng.random_range(0..=200),
            late_ms: self.rng.random_range(50..=2_000),
            lost_permille: self.rng.random_range(0..=400),
            twice_permille: self.rng.random_range(0..=300),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_of_their_own_take_nothing_from_what_else_is_drawn() {
        for seed in 1..=50 {
            let text = |plan: Plan| serde_json::to_string(&plan).expect("a plan is JSON");
            let lasting = Plan::draw_lasting(seed);
            let mut drawn = Plan::draw_transient(seed)
                .with_services()
                .without_services();
            drawn.faults.retain(|fault| lasting.faults.contains(fault));
            let world = text(lasting);
            drawn.mix.provided_one_in = 0;
            assert_eq!(world, text(drawn));
        }
    }

    #[test]
    fn operators_act_in_more_than_half_of_all_worlds() {
        let acts = |seed: &u64| {
            let faults = Plan::draw_transient(*seed).faults;
            faults
                .iter()
                .any(|one| matches!(one.what, FaultKind::Operate(_)))
        };
        let count = (1..=400).filter(acts).count();
        assert!((200..280).contains(&count), "{count}");
    }

    #[test]
    fn about_half_of_all_worlds_have_services() {
        let with = |seed: &u64| Plan::draw(*seed).mix.services.is_some();
        let count = (1..=400).filter(with).count();
        assert!((150..250).contains(&count), "{count}");
    }
}
