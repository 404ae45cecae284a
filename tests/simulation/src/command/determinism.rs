//! Checks determinism: the same plan must produce the same trace in two separate processes.

use anyhow::Result;

use super::report::map_parallel;
use super::{Arguments, child};
use crate::plan::Plan;

/// Runs every plan twice. Returns whether each plan's two traces are identical.
pub(super) fn check(arguments: &Arguments, plans: &[Plan]) -> Result<bool> {
    let pairs = map_parallel(arguments.jobs(), plans, |plan| {
        let hash =
            || Ok::<_, anyhow::Error>(child::run(plan, arguments.bug.as_deref(), None)?.hash);
        Ok((plan.seed, hash()?, hash()?))
    })?;
    let mut differing = 0;
    for (seed, first, second) in pairs.iter().filter(|(_, first, second)| first != second) {
        differing += 1;
        eprintln!("seed {seed} is not deterministic: its trace hashes are {first} and {second}");
    }
    println!(
        "{} seeds run twice, {differing} with different traces",
        pairs.len()
    );
    Ok(differing == 0)
}
