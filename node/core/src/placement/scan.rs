//! The placement algorithm for any rules: visits every instance once, then the best of each class for each task.
//!
//! A class is the set of instances with equal values of all attributes that are spread over. Placing a task changes the scores of whole classes;
//! within a class, only the chosen instance moves.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use super::feasible;
use super::groups::GroupTasks;
use super::problem::{Candidate, Placement, Problem};
use super::rules::{Over, Strategy};
use super::score::{self, Score, strategies};
use crate::state::HostPort;

/// Places as many tasks as fit, up to the problem's count.
pub(super) fn place(problem: &Problem<'_>) -> Vec<Placement> {
    let mut scan = Scan::new(problem);
    let mut placed = Vec::new();
    while placed.len() < problem.count {
        let Some(best) = scan.best() else { break };
        placed.push(scan.take(best));
    }
    placed
}

/// The working state of one scan.
struct Scan<'a> {
    problem: &'a Problem<'a>,
    candidates: Vec<Candidate<'a>>,
    classes: Vec<Class>,
    /// Classes, ordered by their best instance's score at its last evaluation. A stale score can only be too good: other
    /// placements make a class worse, and the class that takes a task is ranked again.
    ranks: BinaryHeap<Reverse<(Score, usize)>>,
    spreads: Spreads<'a>,
}

/// Instances that share the values of attributes, the best first.
struct Class {
    /// The index of the class's value for each attribute.
    values: Vec<usize>,
    /// Each candidate's score and index. The score omits the part that the whole class shares.
    waiting: BinaryHeap<Reverse<(Score, usize)>>,
    /// The ports that a task would get on the best instance, once computed.
    ports_of_first: Option<Vec<HostPort>>,
}

impl<'a> Scan<'a> {
    fn new(problem: &'a Problem<'a>) -> Self {
        let group_tasks = GroupTasks::of(problem);
        let mut spreads = Spreads::new(problem);
        let mut by_values: BTreeMap<Vec<usize>, Vec<Reverse<(Score, usize)>>> = BTreeMap::new();
        let mut candidates = Vec::new();
        for instance in problem.live() {
            let candidate = Candidate::new(instance, group_tasks.on(instance.id));
            let values = spreads.count(&candidate);
            if feasible::has_room(problem, &candidate) {
                let score = score::of(problem, &candidate, |_| 0);
                let class = by_values.entry(values).or_default();
                class.push(Reverse((score, candidates.len())));
                candidates.push(candidate);
            }
        }
        let classes = by_values.into_iter().map(|(values, scores)| Class {
            values,
            waiting: scores.into(),
            ports_of_first: None,
        });
        let mut scan = Self {
            classes: classes.collect(),
            ranks: BinaryHeap::new(),
            problem,
            candidates,
            spreads,
        };
        (0..scan.classes.len()).for_each(|class| scan.rank(class));
        scan
    }

    /// Removes the class with the best instance from `ranks`, and returns it.
    fn best(&mut self) -> Option<usize> {
        loop {
            let Reverse((ranked_score, class)) = self.ranks.pop()?;
            self.classes[class].skip_unfit(self.problem, &self.candidates);
            if self.best_score(class) == Some(ranked_score) {
                return Some(class);
            }
            self.rank(class);
        }
    }

    fn best_score(&self, class: usize) -> Option<Score> {
        let class = &self.classes[class];
        let Reverse((mut score, _)) = *class.waiting.peek()?;
        self.spreads.complete(&mut score, &class.values);
        Some(score)
    }

    fn rank(&mut self, class: usize) {
        let best_score = self.best_score(class);
        self.ranks
            .extend(best_score.map(|best_score| Reverse((best_score, class))));
    }

    fn take(&mut self, place: usize) -> Placement {
        let class = &mut self.classes[place];
        let Reverse((_, first)) = class.waiting.pop().expect("best() saw one");
        let ports = class.ports_of_first.take().expect("settled by best()");
        let candidate = &mut self.candidates[first];
        let placed = candidate.take(self.problem.need, ports);
        if feasible::has_room(self.problem, candidate) {
            let score = score::of(self.problem, candidate, |_| 0);
            class.waiting.push(Reverse((score, first)));
        }
        self.spreads.add(&class.values);
        self.rank(place);
        placed
    }
}

impl Class {
    /// Pops candidates until the task fits on the best one. A popped instance cannot fit later in the plan either.
    fn skip_unfit(&mut self, problem: &Problem<'_>, candidates: &[Candidate<'_>]) {
        while self.ports_of_first.is_none()
            && let Some(Reverse((_, first))) = self.waiting.peek()
        {
            match feasible::fit(problem, &candidates[*first]) {
                Ok(ports) => self.ports_of_first = Some(ports),
                Err(_) => drop(self.waiting.pop()),
            }
        }
    }
}

/// The number of the group's tasks for each value of each spread attribute.
struct Spreads<'a> {
    /// The strategies that spread over an attribute, and their places in the list.
    over: Vec<(usize, &'a str)>,
    numbers: Vec<BTreeMap<&'a str, usize>>,
    tasks: Vec<Vec<u64>>,
}

impl<'a> Spreads<'a> {
    fn new(problem: &Problem<'a>) -> Self {
        let attribute = |(place, strategy): (usize, &'a Strategy)| match strategy {
            Strategy::Spread(Over::Attribute(name)) => Some((place, name.as_str())),
            Strategy::Spread(Over::Instance) | Strategy::Binpack(_) | Strategy::Random => None,
        };
        let over: Vec<_> = strategies(problem)
            .enumerate()
            .filter_map(attribute)
            .collect();
        Self {
            numbers: vec![BTreeMap::new(); over.len()],
            tasks: vec![Vec::new(); over.len()],
            over,
        }
    }

    /// Adds an instance's tasks to the counts, and returns the indexes of its attribute values.
    fn count(&mut self, candidate: &Candidate<'a>) -> Vec<usize> {
        let mut values = Vec::with_capacity(self.over.len());
        for (which, (_, name)) in self.over.iter().enumerate() {
            let tasks = &mut self.tasks[which];
            let value = candidate.instance.attribute(name).unwrap_or_default();
            let number = *self.numbers[which].entry(value).or_insert_with(|| {
                tasks.push(0);
                tasks.len() - 1
            });
            tasks[number] += u64::from(candidate.same_group);
            values.push(number);
        }
        values
    }

    fn add(&mut self, values: &[usize]) {
        for (tasks, value) in self.tasks.iter_mut().zip(values) {
            tasks[*value] += 1;
        }
    }

    fn complete(&self, score: &mut Score, values: &[usize]) {
        for (which, (place, _)) in self.over.iter().enumerate() {
            score.by_strategy[*place] = self.tasks[which][values[which]];
        }
    }
}
