//! Minimizes a failing plan. Removes faults, time, machines and clients for as long as the plan still violates the same invariant.

use anyhow::Result;

use super::{Arguments, child};
use crate::plan::Plan;
use crate::world::network::NetworkConditions;

/// The maximum number of candidate plans to run. Each takes about a second.
const TRIES: usize = 400;

/// Prints the smallest plan found that fails in the same way, and writes its trace. Returns `true` if the original plan passes.
pub(super) fn shrink(arguments: &Arguments, plan: Plan) -> Result<bool> {
    let Some(failure) = child::run(&plan, arguments.bug.as_deref(), None)?.broken else {
        println!("seed {} passed, so there is nothing to shrink", plan.seed);
        return Ok(true);
    };
    let before = plan.faults.len();
    let mut shrinker = Shrinker {
        invariant: failure.invariant,
        smallest: plan,
        tries: 0,
        bug: arguments.bug.clone(),
    };
    while shrinker.round()? {}
    let Shrinker {
        smallest, tries, ..
    } = shrinker;
    let path = arguments.trace_path(&smallest)?;
    let verdict = child::run(&smallest, arguments.bug.as_deref(), Some(&path))?;
    println!("{}", serde_json::to_string(&smallest)?);
    let what = verdict
        .broken
        .map(|failure| format!("{}: {}", failure.invariant, failure.what));
    eprintln!(
        "seed {}: reduced {before} faults to {} in {tries} runs",
        smallest.seed,
        smallest.faults.len()
    );
    for fault in &smallest.faults {
        eprintln!("  at {:>6} ms {fault}", fault.at_ms);
    }
    eprintln!("  BROKEN {}", what.unwrap_or_default());
    eprintln!(
        "  trace {}; to reproduce, save the printed JSON to a file and pass it to --plan",
        path.display()
    );
    Ok(false)
}

struct Shrinker {
    invariant: String,
    smallest: Plan,
    tries: usize,
    bug: Option<String>,
}

impl Shrinker {
    /// Tries each reduction once. Returns whether another round is worthwhile.
    fn round(&mut self) -> Result<bool> {
        let mut has_helped = self.drop_faults()?;
        for reduce in REDUCTIONS {
            let mut plan = self.smallest.clone();
            reduce(&mut plan);
            has_helped |= self.accept(plan)?;
        }
        Ok(has_helped && self.tries < TRIES)
    }

    /// Tries to remove faults in chunks: first halves, then quarters, and so on down to single faults.
    fn drop_faults(&mut self) -> Result<bool> {
        let mut has_helped = false;
        let mut size = self.smallest.faults.len().div_ceil(2);
        while size > 0 {
            let mut at = 0;
            while at < self.smallest.faults.len() {
                let mut plan = self.smallest.clone();
                let end = (at + size).min(plan.faults.len());
                plan.faults.drain(at..end);
                if self.accept(plan)? {
                    has_helped = true;
                } else {
                    at += size;
                }
            }
            size /= 2;
        }
        Ok(has_helped)
    }

    /// Keeps the candidate if it differs from the smallest plan so far and still violates the same invariant.
    fn accept(&mut self, plan: Plan) -> Result<bool> {
        let is_other = serde_json::to_string(&plan)? != serde_json::to_string(&self.smallest)?;
        if !is_other || self.tries >= TRIES {
            return Ok(false);
        }
        self.tries += 1;
        let verdict = child::run(&plan, self.bug.as_deref(), None)?;
        let fails = verdict
            .broken
            .is_some_and(|failure| failure.invariant == self.invariant);
        if fails {
            self.smallest = plan;
        }
        Ok(fails)
    }
}

/// Ways to make a plan smaller besides leaving faults out.
const REDUCTIONS: [fn(&mut Plan); 8] = [
    |plan| *plan = plan.clone().without_services(),
    |plan| {
        let last = plan
            .faults
            .iter()
            .map(|fault| fault.at_ms + fault.for_ms)
            .max();
        plan.safety_ms = plan.safety_ms.min(last.unwrap_or(5_000) + 1_000);
    },
    |plan| plan.safety_ms = plan.safety_ms * 2 / 3,
    |plan| plan.clients = (plan.clients - 1).max(1),
    |plan| plan.hosts = (plan.hosts - 1).max(1),
    |plan| plan.conditions = NetworkConditions::fair(),
    |plan| {
        for fault in &mut plan.faults {
            fault.for_ms = fault.for_ms.div_ceil(2);
        }
    },
    |plan| {
        if plan.nodes == 5 {
            plan.nodes = 3;
        }
    },
];
