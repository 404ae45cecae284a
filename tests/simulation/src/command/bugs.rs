//! Tests the simulation itself: it must find each deliberate bug in `quorate-bugs`.

use anyhow::{Result, bail};
use quorate_bugs::Bug;

use super::report::map_parallel;
use super::{Arguments, child};
use crate::plan::Plan;
use crate::run::Verdict;

/// Each bug must be found within this many seeds.
const SEEDS_MAX: u64 = 200;
/// The number of bugs that `--turn` selects.
const TURN: usize = 3;

/// Runs seeds against each bug until it is found, and prints how many seeds that took. Returns whether all bugs were found.
pub(super) fn find_all(arguments: &Arguments) -> Result<bool> {
    let mut are_found = true;
    println!(
        "{:<28} {:>6}  {:<20} violation",
        "bug", "seeds", "invariant"
    );
    for bug in chosen(arguments)? {
        match find(arguments, bug)? {
            Some(verdict) => {
                let seeds = verdict.seed - arguments.first_seed + 1;
                let failure = verdict.broken.unwrap_or_default();
                println!(
                    "{:<28} {seeds:>6}  {:<20} {}",
                    bug.name(),
                    failure.invariant,
                    first_line(&failure.what)
                );
            }
            None => {
                are_found = false;
                println!(
                    "{:<28} {:>6}  not found: {}",
                    bug.name(),
                    "-",
                    bug.what().trim()
                );
            }
        }
    }
    Ok(are_found)
}

fn chosen(arguments: &Arguments) -> Result<Vec<Bug>> {
    if let Some(turn) = arguments.turn {
        let first = turn.wrapping_mul(TURN);
        return Ok((first..first + TURN)
            .map(|at| Bug::ALL[at % Bug::ALL.len()])
            .collect());
    }
    match &arguments.bug {
        Some(name) => Ok(vec![named(name)?]),
        None => Ok(Bug::ALL.to_vec()),
    }
}

/// Returns the verdict of the first seed that finds `bug`. Seeds run in small batches, which keep all cores busy and waste few runs.
fn find(arguments: &Arguments, bug: Bug) -> Result<Option<Verdict>> {
    let group = u64::try_from(arguments.jobs()).unwrap_or(1) * 2;
    let last = arguments.first_seed + SEEDS_MAX;
    let mut next = arguments.first_seed;
    while next < last {
        let seeds = next..(next + group).min(last);
        next = seeds.end;
        let plans: Vec<Plan> = seeds
            .map(|seed| Plan::to_find(bug, arguments.draw_without_application(seed)))
            .collect();
        let verdicts = map_parallel(arguments.jobs(), &plans, |plan| {
            child::run(plan, Some(bug.name()), None)
        })?;
        let mut runs = plans.iter().zip(verdicts);
        if let Some((plan, verdict)) = runs.find(|(_, verdict)| verdict.broken.is_some()) {
            if let Some(failure) = child::run(plan, None, None)?.broken {
                bail!(
                    "seed {} of {} fails without the bug too: {}\nIts plan, for --plan: {}",
                    plan.seed,
                    bug.name(),
                    failure.what,
                    serde_json::to_string(plan)?
                );
            }
            return Ok(Some(verdict));
        }
    }
    Ok(None)
}

fn first_line(text: &str) -> &str {
    text.lines().next().unwrap_or_default()
}

fn named(name: &str) -> Result<Bug> {
    match Bug::ALL.iter().find(|bug| bug.name() == name) {
        Some(bug) => Ok(*bug),
        None => {
            let names: Vec<_> = Bug::ALL.iter().map(|bug| bug.name()).collect();
            bail!("unknown bug {name:?}; choose one of: {}", names.join(", "))
        }
    }
}

/// Enables the named bug for the rest of this process.
#[cfg(feature = "seeded-bugs")]
pub(super) fn seed(name: &str) -> Result<()> {
    quorate_bugs::seed(Some(named(name)?));
    Ok(())
}

/// Always fails, because this build has no seeded bugs.
#[cfg(not(feature = "seeded-bugs"))]
pub(super) fn seed(name: &str) -> Result<()> {
    let bug = named(name)?;
    bail!(
        "cannot enable the bug {:?}; rebuild with --features seeded-bugs",
        bug.name()
    )
}
