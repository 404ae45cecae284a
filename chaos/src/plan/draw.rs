//! Generates a plan from an experiment. The same seed always gives the same plan.

use std::collections::BTreeMap;

use super::{Chosen, Plan, Roster, Step, quorum};
use crate::cluster::Role;
use crate::experiment::{Action, Experiment, Pool, Problem, Random, Selector};
use crate::inject::Amount;

/// The number of attempts to find a random step that neither breaks the quorum nor conflicts with another step.
const TRIES: usize = 200;

/// Generates a plan by making all of the experiment's random choices.
///
/// # Errors
/// If a target matches no member, or the plan would make a majority of the nodes unavailable without `allowQuorumLoss`.
pub fn draw(experiment: &Experiment, seed: u64, roster: &Roster) -> Result<Plan, Vec<Problem>> {
    let mut planner = Planner {
        roster,
        rng: fastrand::Rng::with_seed(seed),
        problems: Vec::new(),
        turns: BTreeMap::new(),
    };
    let allow_quorum_loss = experiment.frame.allow_quorum_loss;
    let mut steps = match experiment.random {
        None => planner.as_written(&experiment.actions),
        Some(random) => planner.at_random(&experiment.actions, random, allow_quorum_loss),
    };
    steps.sort_by_key(|step| step.at_ms);
    if steps.is_empty() && planner.problems.is_empty() {
        // Validation has already rejected a count or total weight of 0, so the quorum rule must be the cause.
        let what = "random: no action can be chosen, because each would make a majority of the nodes unavailable; target fewer nodes, or set `allowQuorumLoss: true`";
        planner.problems.push(Problem {
            line: 0,
            what: what.to_owned(),
        });
    }
    if !allow_quorum_loss && let Some((step, what)) = quorum::refusal(&steps, roster) {
        let action = experiment.actions.get(&step.action);
        planner.problems.push(Problem {
            line: action.map_or(0, |action| action.line),
            what,
        });
    }
    if !planner.problems.is_empty() {
        planner.problems.dedup();
        return Err(planner.problems);
    }
    Ok(Plan {
        name: experiment.name.clone(),
        description: experiment.description.clone(),
        seed,
        frame: experiment.frame.clone(),
        steps,
    })
}

struct Planner<'a> {
    roster: &'a Roster,
    rng: fastrand::Rng,
    problems: Vec<Problem>,
    /// For each action that targets `each`, the order in which it visits the members.
    turns: BTreeMap<String, Vec<String>>,
}

impl Planner<'_> {
    /// Schedules every action as the file specifies, after the actions in its `startAfter`.
    fn as_written(&mut self, actions: &BTreeMap<String, Action>) -> Vec<Step> {
        let (mut steps, mut ends) = (Vec::new(), BTreeMap::new());
        // Each pass schedules the actions whose dependencies are scheduled. Validation has rejected cycles, so the loop ends.
        while ends.len() < actions.len() {
            for (name, action) in actions {
                let after: Option<Vec<u64>> = action
                    .start_after
                    .iter()
                    .map(|name| ends.get(name).copied())
                    .collect();
                let Some(after) = after.filter(|_| !ends.contains_key(name)) else {
                    continue;
                };
                let mut at = after.into_iter().max().unwrap_or_default() + self.ms(action.at);
                let mut end = at;
                for turn in 0..action.repeat as usize {
                    let step = self.step(name, action, at, turn);
                    end = end.max(step.end_ms());
                    steps.push(step);
                    at += self.ms(action.every);
                }
                ends.insert(name.clone(), end);
            }
        }
        steps
    }

    /// Schedules up to `random.count` actions, chosen by weight, at random times. Skips steps that conflict or would break the quorum.
    fn at_random(
        &mut self,
        actions: &BTreeMap<String, Action>,
        random: Random,
        allow_quorum_loss: bool,
    ) -> Vec<Step> {
        let menu: Vec<(&String, &Action)> = actions
            .iter()
            .flat_map(|pair| std::iter::repeat_n(pair, pair.1.weight as usize))
            .collect();
        let within = u64::try_from(random.within.as_millis()).unwrap_or(u64::MAX);
        let mut steps: Vec<Step> = Vec::new();
        for turn in 0..random.count as usize {
            for _ in 0..TRIES {
                let Some((name, action)) = self.rng.choice(&menu).copied() else {
                    break;
                };
                let at = self.rng.u64(0..=within);
                let step = self.step(name, action, at, turn);
                if !self.problems.is_empty() {
                    return steps;
                }
                if steps.iter().any(|other| clash(other, &step)) {
                    continue;
                }
                let mut with_it = steps.clone();
                with_it.push(step);
                with_it.sort_by_key(|step| step.at_ms);
                if allow_quorum_loss || quorum::lost_by(&with_it, self.roster).is_none() {
                    steps = with_it;
                    break;
                }
            }
        }
        steps
    }

    fn step(&mut self, name: &str, action: &Action, at_ms: u64, turn: usize) -> Step {
        let to = self.choose(name, action, &action.to, turn);
        let from = self.choose(name, action, &action.from, turn);
        Step {
            action: name.to_owned(),
            at_ms,
            duration_ms: self.ms(action.duration),
            fault: action.fault.clone(),
            to,
            from,
        }
    }

    fn choose(&mut self, name: &str, action: &Action, selector: &Selector, turn: usize) -> Chosen {
        if selector.pool == Pool::Others {
            return Chosen::Others;
        }
        let named = self.named(name, action.line, &selector.pool);
        let Some(mut pool) = self.eligible(name, action, &selector.pool, named) else {
            return Chosen::Members(Vec::new());
        };
        if selector.pool == Pool::Leader {
            return Chosen::Leader;
        }
        let (line, amount) = (action.line, selector.amount);
        if selector.pool == Pool::Followers {
            self.rng.shuffle(&mut pool);
            let available = pool.len().saturating_sub(1);
            let count = self.checked_count(name, line, amount, available, "followers");
            return Chosen::Followers { order: pool, count };
        }
        if selector.in_turn {
            let rng = &mut self.rng;
            let order = self.turns.entry(name.to_owned()).or_insert_with(|| {
                rng.shuffle(&mut pool);
                pool
            });
            let next = order.get(turn % order.len().max(1)).cloned();
            return Chosen::Members(next.into_iter().collect());
        }
        if amount == Amount::All && matches!(&selector.pool, Pool::Members(_)) {
            return Chosen::Members(pool);
        }
        let count = self.checked_count(name, line, amount, pool.len(), "members");
        self.rng.shuffle(&mut pool);
        pool.truncate(count);
        pool.sort_unstable();
        Chosen::Members(pool)
    }

    /// The names of the members in a pool.
    fn named(&mut self, name: &str, line: u64, pool: &Pool) -> Vec<String> {
        let roster = self.roster;
        match pool {
            Pool::Leader | Pool::Followers | Pool::Nodes => roster.nodes.clone(),
            Pool::Agents => roster.agents.clone(),
            Pool::All | Pool::Others => roster.all(),
            Pool::Zone(zone) => {
                let zones = roster.zones();
                let drawn = zone
                    .clone()
                    .or_else(|| self.rng.choice(&zones).cloned())
                    .unwrap_or_default();
                roster.in_zone(&drawn)
            }
            Pool::Members(names) => {
                if let Some(what) = roster.lacks(names) {
                    let what = format!("{name}: {what}");
                    self.problems.push(Problem { line, what });
                }
                names.clone()
            }
        }
    }

    /// Keeps the members whose role suits the fault. A zone contains both roles, so its other members are dropped silently. In
    /// any other pool, a member with the wrong role is an error.
    fn eligible(
        &mut self,
        name: &str,
        action: &Action,
        pool: &Pool,
        mut members: Vec<String>,
    ) -> Option<Vec<String>> {
        let (wrong, kind, example) = match action.fault.only() {
            None => return Some(members),
            Some(Role::Node) => (&self.roster.agents, "nodes", "{nodes: COUNT(1)}"),
            Some(Role::Agent) => (&self.roster.nodes, "agents", "{agents: COUNT(1)}"),
        };
        if !matches!(pool, Pool::Zone(_))
            && let Some(first) = members.iter().find(|member| wrong.contains(member))
        {
            let what = format!(
                "{name}: only {kind} support this fault ({}), so it cannot target {first}; write `targets: {example}`",
                action.fault
            );
            let line = action.line;
            self.problems.push(Problem { line, what });
            return None;
        }
        members.retain(|member| !wrong.contains(member));
        Some(members)
    }

    /// Converts `amount` to a count. Reports an error if the count is 0 or exceeds the available members.
    fn checked_count(
        &mut self,
        name: &str,
        line: u64,
        amount: Amount,
        available: usize,
        what: &str,
    ) -> usize {
        let count = amount.of(available);
        if count == 0 || count > available {
            let what = format!(
                "{name}: its targets match nothing: {amount} of {available} {what}; there are {} nodes and {} agents",
                self.roster.nodes.len(),
                self.roster.agents.len()
            );
            self.problems.push(Problem { line, what });
        }
        count
    }

    fn ms(&mut self, span: crate::experiment::Span) -> u64 {
        u64::try_from(span.draw(&mut self.rng).as_millis()).unwrap_or(u64::MAX)
    }
}

/// Whether two steps may affect the same member at the same time, such as killing a process that is already down. Only explicit
/// schedules may contain such overlaps.
fn clash(a: &Step, b: &Step) -> bool {
    let overlap = a.at_ms < b.end_ms() + 1_000 && b.at_ms < a.end_ms() + 1_000;
    let may_meet = match (&a.to, &b.to) {
        (Chosen::Members(a), Chosen::Members(b)) => a.iter().any(|name| b.contains(name)),
        (Chosen::Members(some), _) | (_, Chosen::Members(some)) => {
            some.iter().any(|name| name.starts_with('n'))
        }
        _ => true,
    };
    overlap && may_meet
}
