//! Which of several tasks is stopped first. ECS: those that are not healthy yet; then by the service's strategies, as they placed them: a spread gives up
//! a task of its most crowded place, binpack one of the instance that has most left, so that it becomes empty; where it names none, of the most crowded
//! zone. Then of the instance with most tasks of the service. Ties: the youngest, then the highest id.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::view::{Member, ServiceView};
use super::{TASKS_PER_STEP, launch};
use crate::ids::InstanceId;
use crate::placement::{Measure, Over, STRATEGIES_MAX, Strategy};
use crate::state::Instance;

/// Where the service's tasks are: by what each strategy spreads over, and by instance.
struct Crowds<'a> {
    strategies: Vec<Strategy>,
    by_value: Vec<BTreeMap<&'a str, u64>>,
    by_instance: BTreeMap<InstanceId, u64>,
}

impl<'a> Crowds<'a> {
    fn of(service_view: &ServiceView<'a>) -> Self {
        // Rules that cannot be read place nothing, and an event says so: then tasks are given up as if there were none.
        let strategies = launch::strategies(&service_view.service.spec)
            .unwrap_or_else(|_| Strategy::of_services())
            .into_iter()
            .take(STRATEGIES_MAX)
            .collect::<Vec<_>>();
        let mut crowds = Self {
            by_value: vec![BTreeMap::new(); strategies.len()],
            by_instance: BTreeMap::new(),
            strategies,
        };
        for member in &service_view.members {
            crowds.change(service_view, member, |count| *count += 1);
        }
        crowds
    }

    fn change(
        &mut self,
        service_view: &ServiceView<'a>,
        member: &Member<'a>,
        change: impl Fn(&mut u64),
    ) {
        let id = member.task.instance;
        change(self.by_instance.entry(id).or_default());
        for (strategy, counts) in self.strategies.iter().zip(&mut self.by_value) {
            if let Strategy::Spread(Over::Attribute(name)) = strategy {
                let instance = service_view.state.instance(&id);
                change(counts.entry(value(instance, name)).or_default());
            }
        }
    }

    /// What each strategy has against the instance; the greatest is left first.
    fn against(&self, service_view: &ServiceView<'a>, id: InstanceId) -> [u64; STRATEGIES_MAX] {
        let instance = service_view.state.instance(&id);
        let free = |measure: fn(&Instance) -> u64| instance.map_or(0, measure);
        let mut against = [0; STRATEGIES_MAX];
        for (place, strategy) in self.strategies.iter().enumerate() {
            against[place] = match strategy {
                Strategy::Spread(Over::Instance) => self.by_instance[&id],
                Strategy::Spread(Over::Attribute(name)) => {
                    self.by_value[place][value(instance, name)]
                }
                Strategy::Binpack(Measure::Cpu) => free(Instance::cpu_units_free),
                Strategy::Binpack(Measure::Memory) => free(Instance::memory_mib_free),
                Strategy::Random => 0,
            };
        }
        against
    }
}

fn value<'a>(instance: Option<&'a Instance>, name: &str) -> &'a str {
    instance
        .and_then(|one| one.attribute(name))
        .unwrap_or_default()
}

/// One more than a step takes, so that a caller can see that there are more.
const CHOSEN_MAX: u64 = TASKS_PER_STEP as u64 + 1;

/// The first `count` of `candidates`, in the order in which they are to be stopped; never many more than a step takes.
pub(super) fn first<'m, 'a>(
    service_view: &ServiceView<'a>,
    candidates: impl Iterator<Item = &'m Member<'a>>,
    count: u64,
) -> Vec<&'m Member<'a>>
where
    'a: 'm,
{
    let count = count.min(CHOSEN_MAX);
    if count == 0 {
        return Vec::new();
    }
    let mut left: Vec<&Member<'a>> = candidates.filter(|one| !one.is_protected).collect();
    if left.is_empty() {
        return left;
    }
    let mut crowds = Crowds::of(service_view);
    let mut chosen = Vec::new();
    while (chosen.len() as u64) < count && !left.is_empty() {
        let next = (0..left.len())
            .max_by_key(|place| rank(service_view, &crowds, left[*place]))
            .expect("something is left");
        let member = left.swap_remove(next);
        crowds.change(service_view, member, |count| *count -= 1);
        chosen.push(member);
    }
    chosen
}

/// Compared member by member; the greatest is stopped first.
fn rank<'a>(
    service_view: &ServiceView<'a>,
    crowds: &Crowds<'a>,
    member: &Member<'a>,
) -> impl Ord + use<> {
    (
        Reverse(member.is_healthy),
        Reverse(member.is_running()),
        Reverse(member.is_lost()),
        crowds.against(service_view, member.task.instance),
        crowds.by_instance[&member.task.instance],
        member.task.created_at,
        member.task.id,
    )
}
