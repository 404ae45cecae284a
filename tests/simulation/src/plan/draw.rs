//! How a plan follows from a seed. Not every fault is on in every run: a run in which everything goes wrong all the time gets nowhere,
//! and hides what only a few faults together bring out.

use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{Rng, SeedableRng};

use super::{Damage, Fault, Order, Plan, Target, What};
use crate::workload::{Mix, ServiceMix};
use crate::world::Place;
use crate::world::network::Weather;

/// How long a run is, unless it is shortened.
const SAFETY_MS: u64 = 45_000;
/// Elections, agents that come back, tasks that are stopped: all of it fits well into this. A run ends as soon as it rests.
const LIVENESS_MS: u64 = 40_000;
/// The same with services: tasks that are healthy after 40 seconds, one after the other, and gaps between starts that fail.
const LIVENESS_WITH_SERVICES_MS: u64 = 400_000;
/// Services are drawn from a stream of their own, so that a world without them is what it was before there were any.
const STREAM_OF_SERVICES: u64 = 0x0073_6572_7669_6365;
/// So are nodes that are replaced.
const STREAM_OF_REPLACEMENTS: u64 = 0x7265_706c_6163_6500;
/// And whatever else operators have nodes do.
const STREAM_OF_CHANGES: u64 = 0x006f_7065_7261_7465;
/// And nodes that are promoted by hand.
const STREAM_OF_PROMOTIONS: u64 = 0x7072_6f6d_6f74_6500;
/// And programs that are exchanged.
const STREAM_OF_UPGRADES: u64 = 0x0075_7067_7261_6465;
/// And clusters that lose their majority.
const STREAM_OF_DISASTERS: u64 = 0x0064_6973_6173_7465;
/// And disks that are not what they were.
const STREAM_OF_DAMAGES: u64 = 0x0064_616d_6167_6573;
/// And agents that come back in the last moment.
const STREAM_OF_RETURNS: u64 = 0x0072_6574_7572_6e73;
/// How far from that moment they may come back: their end has to be noticed first, and the leader does not look all the time.
const MOMENT_MS: u64 = 500;
/// And capacity providers.
const STREAM_OF_PROVIDERS: u64 = 0x7072_6f76_6964_6572;
/// No fault begins earlier: a cluster that never began shows little.
const FIRST_FAULT_MS: u64 = 1_500;

/// How big a world is.
#[derive(Clone, Copy, Debug)]
pub(super) struct Size {
    /// Nodes.
    pub(super) nodes: u64,
    /// Machines with agents.
    pub(super) hosts: u32,
    /// Clients.
    pub(super) clients: u32,
}

impl Plan {
    /// The plan that follows from a seed.
    #[must_use]
    pub fn draw(seed: u64) -> Self {
        Self::draw_transient(seed).draw_availability()
    }

    /// The same with faults that all end, on fast disks and links.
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

    /// The same without anything that is drawn from a stream of its own: no services, and the nodes that founded the cluster stay.
    #[must_use]
    pub fn draw_lasting(seed: u64) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let size = Size {
            nodes: *[1, 3, 3, 3, 3, 3, 5]
                .choose(&mut rng)
                .expect("it is not empty"),
            hosts: rng.random_range(1..=4),
            clients: rng.random_range(2..=6),
        };
        Self::draw_sized(seed, size, &mut rng)
    }

    /// The same for the size by which speed is measured: 3 nodes, 3 agents, 4 clients.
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

    /// Half of all worlds have services.
    #[must_use]
    pub fn draw_services(self) -> Self {
        if services_of(self.seed).0 {
            self.with_services()
        } else {
            self
        }
    }

    /// In a quarter of all worlds nodes are replaced, one after the other or at the same time.
    #[must_use]
    pub fn draw_replacements(self) -> Self {
        self.draw_orders(STREAM_OF_REPLACEMENTS, |d| Order::Replace(d.node()))
    }

    /// In a quarter, too, nodes come beside the others, leave, or lead because somebody says so.
    fn draw_changes(self) -> Self {
        self.draw_orders(STREAM_OF_CHANGES, |d| match d.rng.random_range(0..4) {
            0 | 1 => Order::Join,
            2 => Order::Remove(d.node()),
            _ => Order::Transfer(d.node()),
        })
    }

    /// Where nodes come, some are told to vote, as often as not one that is not there or far behind.
    fn draw_promotions(self) -> Self {
        let comes = |fault: &Fault| matches!(fault.what, What::Operate(Order::Join));
        if !self.faults.iter().any(comes) {
            return self;
        }
        let newcomers = self.nodes + 1..=self.nodes + self.newcomers();
        let mut rng = SmallRng::seed_from_u64(self.seed ^ STREAM_OF_PROMOTIONS);
        let orders = newcomers.filter_map(|node| {
            let is_drawn = rng.random_ratio(1, 2);
            let order = Order::Promote(Target::Node(node));
            let at_ms = begin_ms(&mut rng, self.safety_ms);
            is_drawn.then_some((at_ms, order))
        });
        let orders = orders.collect();
        self.with_orders(orders)
    }

    /// In an eighth of all worlds every node gets the next program, one at a time or not, and some go back to the one before.
    fn draw_upgrades(self) -> Self {
        let Some(mut rng) = self.chosen(STREAM_OF_UPGRADES, 8) else {
            return self;
        };
        let back = rng.random_range(0..=2);
        let back: Vec<u64> = (0..back)
            .map(|_| rng.random_range(1..=self.nodes))
            .collect();
        let there = (1..=self.nodes).map(|node| Order::Upgrade(Target::Node(node)));
        let back = back
            .into_iter()
            .map(|node| Order::Downgrade(Target::Node(node)));
        let orders = there.chain(back);
        let orders = orders.map(|order| (begin_ms(&mut rng, self.safety_ms), order));
        let orders = orders.collect();
        self.with_orders(orders)
    }

    /// In a twelfth of all worlds one node is all that is left, once.
    fn draw_disaster(self) -> Self {
        let Some(mut rng) = self.chosen(STREAM_OF_DISASTERS, 12) else {
            return self;
        };
        let at_ms = begin_ms(&mut rng, self.safety_ms);
        self.with_orders(vec![(at_ms, Order::Recover)])
    }

    /// In an eighth of all worlds a disk or two go bad, one after the other.
    fn draw_damages(self) -> Self {
        let Some(mut rng) = self.chosen(STREAM_OF_DAMAGES, 8) else {
            return self;
        };
        let count = rng.random_range(1..=2);
        let orders = (0..count).map(|_| {
            let node = Target::Node(rng.random_range(1..=self.nodes));
            let damage = match rng.random_range(0..4) {
                0 | 1 => Damage::Older(rng.random_range(100..=10_000)),
                2 => Damage::Empty,
                _ => Damage::Flipped(rng.random()),
            };
            let at_ms = begin_ms(&mut rng, self.safety_ms);
            (at_ms, Order::Spoil(node, damage))
        });
        let orders = orders.collect();
        self.with_orders(orders)
    }

    /// In a sixth of all worlds agents die, and come back at about the moment at which their tasks are given up.
    fn draw_returns(self) -> Self {
        let Some(mut rng) = self.chosen(STREAM_OF_RETURNS, 6) else {
            return self;
        };
        let count = rng.random_range(1..=6);
        let returns = (0..count).map(|_| Fault {
            at_ms: begin_ms(&mut rng, self.safety_ms),
            for_ms: self.lost_after_ms + rng.random_range(0..=MOMENT_MS),
            what: What::KillAgent(rng.random_range(0..self.hosts)),
        });
        let returns = returns.collect();
        self.with_faults(returns)
    }

    /// What is drawn from a stream of its own, in one of so many worlds.
    pub(super) fn chosen(&self, stream: u64, one_in: u32) -> Option<SmallRng> {
        let mut rng = SmallRng::seed_from_u64(self.seed ^ stream);
        rng.random_ratio(1, one_in).then_some(rng)
    }

    fn with_orders(self, orders: Vec<(u64, Order)>) -> Self {
        let orders = orders.into_iter().map(|(at_ms, order)| Fault {
            at_ms,
            for_ms: 0,
            what: What::Operate(order),
        });
        self.with_faults(orders.collect())
    }

    pub(super) fn with_faults(mut self, faults: Vec<Fault>) -> Self {
        self.faults.extend(faults);
        self.faults.sort_by_key(|fault| fault.at_ms);
        self
    }

    /// In a third of all worlds tasks are run by capacity provider strategies, and wait for room.
    fn draw_providers(mut self) -> Self {
        if let Some(mut rng) = self.chosen(STREAM_OF_PROVIDERS, 3) {
            self.mix.provided_one_in = rng.random_range(1..=3);
        }
        self
    }

    fn draw_orders(self, stream: u64, draw: fn(&mut Drawing<'_>) -> Order) -> Self {
        let Some(mut rng) = self.chosen(stream, 4) else {
            return self;
        };
        let count = rng.random_range(1..=3);
        let size = Size {
            nodes: self.nodes,
            hosts: self.hosts,
            clients: self.clients,
        };
        let mut drawing = Drawing {
            size,
            rng: &mut rng,
        };
        let orders = (0..count).map(|_| {
            let at_ms = begin_ms(drawing.rng, self.safety_ms);
            (at_ms, draw(&mut drawing))
        });
        let orders = orders.collect();
        self.with_orders(orders)
    }

    /// The same world with services, whatever its seed says.
    #[must_use]
    pub fn with_services(mut self) -> Self {
        self.mix.services = Some(services_of(self.seed).1);
        self.liveness_ms = LIVENESS_WITH_SERVICES_MS;
        self
    }

    /// The same world with services that are behind a load balancer.
    #[must_use]
    pub fn with_balancers(self) -> Self {
        let mut plan = self.with_services();
        plan.mix
            .services
            .iter_mut()
            .for_each(|mix| mix.is_balanced = true);
        plan
    }

    /// The same world without services, whatever its seed says.
    #[must_use]
    pub fn without_services(mut self) -> Self {
        self.mix.services = None;
        self.liveness_ms = LIVENESS_MS;
        self
    }

    fn draw_sized(seed: u64, size: Size, rng: &mut SmallRng) -> Self {
        let heartbeat_ms = *[50, 100, 100].choose(rng).expect("it is not empty");
        let mut plan = Self {
            seed,
            nodes: size.nodes,
            hosts: size.hosts,
            clients: size.clients,
            safety_ms: SAFETY_MS,
            liveness_ms: LIVENESS_MS,
            snapshot_every: rng.random_range(20..=250),
            entries_kept: *[0, 5, 40, 150].choose(rng).expect("it is not empty"),
            heartbeat_ms,
            election_ms: (heartbeat_ms * 6, heartbeat_ms * 12),
            lost_after_ms: rng.random_range(6_000..=15_000),
            stopped_kept_ms: *[20_000, 3_600_000].choose(rng).expect("it is not empty"),
            cleanup_wait_ms: *[0, 2_000, 10_000].choose(rng).expect("it is not empty"),
            sync_us: *[(50, 500), (500, 3_000), (2_000, 12_000)]
                .choose(rng)
                .expect("it is not empty"),
            weather: draw_weather(rng),
            mix: Mix::draw(rng),
            schedules: super::Schedules::default(),
            application: None,
            upkeep: None,
            faults: Vec::new(),
        };
        plan.faults = Drawing { size, rng }.faults(plan.safety_ms);
        plan
    }
}

/// When something begins.
fn begin_ms(rng: &mut SmallRng, safety_ms: u64) -> u64 {
    rng.random_range(FIRST_FAULT_MS..safety_ms)
}

/// Whether the world of a seed has services, and what clients do with them if it has.
fn services_of(seed: u64) -> (bool, ServiceMix) {
    let mut rng = SmallRng::seed_from_u64(seed ^ STREAM_OF_SERVICES);
    (rng.random_bool(0.5), ServiceMix::draw(&mut rng))
}

fn draw_weather(rng: &mut SmallRng) -> Weather {
    let mut weather = Weather::fair();
    match rng.random_range(0..4) {
        0 => {}
        1 => weather.apart_us = rng.random_range(1_000..=30_000),
        2 => weather.delay_us = (1_000, 8_000),
        _ => {
            weather.late_permille = rng.random_range(1..=20);
            weather.late_ms = rng.random_range(20..=400);
            weather.lost_permille = rng.random_range(0..=10);
            weather.twice_permille = rng.random_range(0..=20);
        }
    }
    weather
}

/// What faults are drawn with.
struct Drawing<'a> {
    size: Size,
    rng: &'a mut SmallRng,
}

/// Draws a fault of one kind.
type Draw = fn(&mut Drawing<'_>) -> What;

/// The kinds, and how each is drawn. A new fault is a line here, a variant of [`What`] and an arm in `run::nemesis`.
const KINDS: [Draw; 22] = [
    |d| What::Cut(d.node(), d.anybody()),
    |d| What::Isolate(d.node()),
    |d| What::Mute(d.node()),
    |d| What::Deafen(d.node()),
    |d| d.split(),
    |d| What::Slow(d.node(), d.anybody(), d.rng.random_range(20..=1_500)),
    |d| d.storm(),
    |d| What::Kill(d.node()),
    |d| What::Power(d.node()),
    |d| What::PowerAfter(d.node(), d.rng.random_range(0..=200)),
    |_| What::Blackout,
    |d| What::Restart(d.node()),
    |d| What::DiskFails(d.node(), d.rng.random_range(0..=200)),
    |d| What::DiskFull(d.node()),
    |d| What::DiskSlow(d.node(), d.rng.random_range(10..=1_500)),
    |d| What::ClockJump(d.machine(), d.rng.random_range(-3_600_000..=3_600_000)),
    |d| What::KillAgent(d.host()),
    |d| What::FlapAgent(d.host()),
    |d| What::CloneAgent(d.host()),
    |d| What::HostPower(d.host()),
    |d| What::RuntimeSlow(d.host(), d.rng.random_range(100..=5_000)),
    |d| What::RuntimeRefuses(d.host()),
];

impl Drawing<'_> {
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
                let draw = kinds.choose(self.rng).expect("it is not empty");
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

    /// Most faults are short, some outlast every patience.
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

    fn split(&mut self) -> What {
        let nodes = (1..=self.size.nodes).map(Place::Node);
        let hosts = (0..self.size.hosts).map(Place::Host);
        let clients = (0..self.size.clients).map(Place::Client);
        let all = nodes.chain(hosts).chain(clients);
        What::Split(all.filter(|_| self.rng.random_bool(0.5)).collect())
    }

    fn storm(&mut self) -> What {
        What::Storm(Weather {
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
                .any(|one| matches!(one.what, What::Operate(_)))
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
