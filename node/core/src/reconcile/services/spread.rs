//! How a service's tasks are spread, level by level, and which of them would be better off elsewhere.
//!
//! The levels are the attributes that its strategies spread over before any other strategy. Without another strategy, instances are the last level,
//! as in placement's tie-break.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use super::launch;
use super::view::{Member, ServiceView};
use crate::documents::ServiceSpec;
use crate::ids::InstanceId;
use crate::placement::{Over, Strategy, ZONE};
use crate::state::{Instance, RebalanceNeed};

/// Where a task is, on one level.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Place<'a> {
    Instance(InstanceId),
    /// A value of the level's attribute.
    Value(&'a str),
}

/// One dimension of the spread, such as the zone, with the task count of each place in it.
struct Level<'a> {
    over: Over,
    counts: BTreeMap<Place<'a>, u64>,
}

impl Level<'_> {
    fn place<'i>(&self, instance: &'i Instance) -> Place<'i> {
        match &self.over {
            Over::Instance => Place::Instance(instance.id),
            Over::Attribute(name) => Place::Value(instance.attribute(name).unwrap_or_default()),
        }
    }

    fn at(&self, instance: &Instance) -> u64 {
        let place = self.place(instance);
        self.counts.get(&place).copied().unwrap_or(0)
    }
}

/// The spread of a service.
pub(super) struct Spread<'a>(Vec<Level<'a>>);

impl<'a> Spread<'a> {
    pub(super) fn of(service_view: &ServiceView<'a>) -> Self {
        let level = |over: Over| {
            let mut level = Level {
                over,
                counts: BTreeMap::new(),
            };
            for member in &service_view.members {
                if let Some(instance) = service_view.state.instance(&member.task.instance) {
                    let place = level.place(instance);
                    *level.counts.entry(place).or_default() += 1;
                }
            }
            level
        };
        Self(
            levels(&service_view.service.spec)
                .into_iter()
                .map(level)
                .collect(),
        )
    }

    /// The candidates for a move, most crowded first. Among tasks that differ only in their instance, the only candidate is the
    /// youngest task on the fullest instance. If that task has no better place, the other tasks have none either.
    pub(super) fn candidates<'m>(&self, service_view: &'m ServiceView<'a>) -> Vec<&'m Member<'a>> {
        let free = service_view.members.iter().filter(|one| !one.is_protected);
        let ranked = free.filter_map(|one| {
            let instance = service_view.state.instance(&one.task.instance)?;
            let counts: Vec<u64> = self.0.iter().map(|level| level.at(instance)).collect();
            let shares = counts.iter().any(|count| *count > 1);
            let rank = (counts, one.task.created_at, one.task.id);
            // An agent that is refused for its age would never get the stop.
            (shares && !instance.version.is_too_old()).then_some((rank, instance, one))
        });
        let mut all: Vec<_> = ranked.collect();
        all.sort_by(|(a, ..), (b, ..)| b.cmp(a));
        let mut met = BTreeSet::new();
        all.retain(|(_, instance, _)| {
            let shared = self.0.iter().filter(|level| level.over != Over::Instance);
            let places: Vec<Place<'_>> = shared.map(|level| level.place(instance)).collect();
            met.insert(places)
        });
        all.into_iter().map(|(_, _, one)| one).collect()
    }

    /// Whether the service would be better spread with `member` on `to`: the first level that differs decides.
    pub(super) fn is_better(
        &self,
        service_view: &ServiceView<'_>,
        member: &Member<'_>,
        to: &Instance,
    ) -> bool {
        let Some(from) = service_view.state.instance(&member.task.instance) else {
            return false;
        };
        let differing = self
            .0
            .iter()
            .filter(|level| level.place(from) != level.place(to));
        let without = |level: &Level<'_>| level.at(from).saturating_sub(1);
        let mut orders = differing.map(|level| level.at(to).cmp(&without(level)));
        orders.find(|order| *order != Ordering::Equal) == Some(Ordering::Less)
    }

    /// The kind of new instance that would improve the spread, when no existing instance does.
    pub(super) fn crowd(&self, service_view: &ServiceView<'_>) -> RebalanceNeed {
        let crowds = self.0.iter().map(|level| {
            let most = level.counts.values().copied().max().unwrap_or(0);
            let is_zone = level.over == Over::Attribute(ZONE.to_owned());
            if most < 2 {
                RebalanceNeed::None
            } else if is_zone && most < least_in_a_zone(service_view, level) + 2 {
                RebalanceNeed::Zone
            } else {
                RebalanceNeed::Instance
            }
        });
        crowds.max().unwrap_or_default()
    }
}

/// The lowest task count among the zones that have an instance that accepts tasks.
fn least_in_a_zone(service_view: &ServiceView<'_>, level: &Level<'_>) -> u64 {
    let placement_index = service_view.state.placement_index(
        &service_view
            .state
            .fargate_host(&service_view.service.key.cluster),
    );
    let zones = placement_index
        .into_iter()
        .flat_map(|placement_index| placement_index.zones.keys());
    let counts = zones.map(|zone| level.counts.get(&Place::Value(zone)));
    let counts = counts.map(|count| count.copied().unwrap_or(0));
    counts.min().unwrap_or(0)
}

fn levels(spec: &ServiceSpec) -> Vec<Over> {
    let strategies = launch::strategies(spec).unwrap_or_default();
    let spreads = strategies.iter().map_while(|strategy| match strategy {
        Strategy::Spread(over) => Some(over.clone()),
        Strategy::Binpack(_) | Strategy::Random => None,
    });
    let mut levels: Vec<Over> = spreads.collect();
    if levels.len() == strategies.len() && !levels.contains(&Over::Instance) {
        levels.push(Over::Instance);
    }
    levels
}
