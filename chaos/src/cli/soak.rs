//! `quorate-chaos soak`: runs rounds of random faults for hours, each round on a fresh cluster.
//!
//! To limit disk usage, each round's cluster is removed afterwards. The round's history is also removed if the round passed.

use std::collections::BTreeMap;
use std::fmt;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use clap::Args;
use quorate_chaos::experiment::{Experiment, Problems, Random};
use quorate_chaos::plan::{Plan, draw};
use quorate_chaos::report::{Outcome, RunFailure};
use serde::Serialize;

use super::Failure;
use super::experiment::{RunPaths, exit_result, find, listen, on_cluster};

/// The average time between faults at intensity 1. Intensity N injects N times as many faults.
const SECONDS_A_FAULT: u32 = 20;

/// The file in the output directory that holds the totals of all rounds.
const TALLY_FILE: &str = "soak.json";

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// How long to run. The round in progress at the deadline is completed
    #[arg(long, default_value_t = 1.0, value_name = "HOURS")]
    hours: f64,
    /// Number of faults per 20 seconds. Faults that would break the quorum or conflict with another fault are skipped
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=10))]
    intensity: u32,
    /// Period in which each round's faults begin. Longer rounds can find different bugs, and shorter rounds are easier to analyze
    #[arg(long, default_value_t = 240, value_name = "SECONDS", value_parser = clap::value_parser!(u32).range(1..=3_600))]
    round: u32,
    /// Seed of the first round. Each further round adds 1
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Experiment to choose actions from. It must have a `random` section
    #[arg(long, default_value = "mixed", value_name = "EXPERIMENT")]
    experiment: String,
    #[command(flatten)]
    paths: RunPaths,
}

pub(super) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let (file, experiment) = load_random_experiment(arguments)?;
    let end = end_after(arguments.hours)?;
    let paths = &arguments.paths;
    let top = paths.folder(&format!("chaos-soak-{}", arguments.seed));
    print_line!("Writing each round's results to {}", top.display());
    let stop = listen()?;
    let mut tally = Tally::default();
    for seed in arguments.seed.. {
        if Instant::now() >= end {
            break;
        }
        if stop.is_requested() {
            return Err(Failure::Interrupted("interrupted".to_owned()));
        }
        let (out, repeat) = (top.join(seed.to_string()), arguments.repeat(seed));
        let outcome = plan(&experiment, &file, seed, paths)
            .and_then(|plan| on_cluster(&plan, paths, &out, repeat.clone(), &stop))
            .inspect_err(|_| {
                print_line!(
                    "The round with seed {seed} ended without a verdict.\nTo repeat it: {repeat}"
                );
            })?;
        tally.take(&outcome);
        tally.write(&top)?;
        print_line!("seed {seed}: {}; so far {tally}", status_label(&outcome));
        if !should_continue(&outcome) {
            let verdict = &outcome.verdict;
            print_line!(
                "\n{verdict}\n\nThe results are in {}\nTo repeat the round: {repeat}",
                out.display()
            );
            return exit_result(&outcome);
        }
        if outcome.troubles.is_empty() {
            prune_output(&out);
        }
    }
    match tally.rounds_without_effect {
        0 => Ok(()),
        count => Err(Failure::NoEffect(format!(
            "a fault had no effect in {count} of {} rounds; see their verdicts in {}",
            tally.rounds,
            top.display()
        ))),
    }
}

impl Arguments {
    /// The command that repeats the round with this seed.
    fn repeat(&self, seed: u64) -> String {
        self.paths.repeat(format!(
            "quorate-chaos soak --hours 0.001 --round {} --intensity {} --seed {seed} --experiment {}",
            self.round, self.intensity, self.experiment
        ))
    }
}

/// Loads the experiment, and sets its number of faults and their period from `--intensity` and `--round`.
fn load_random_experiment(arguments: &Arguments) -> Result<(String, Experiment), Failure> {
    let (file, mut experiment) = find(&arguments.experiment)?;
    if experiment.random.is_none() {
        return Err(Failure::Usage(format!(
            "{file} has no `random` section, which soak needs; add one, or use `quorate-chaos run`"
        )));
    }
    experiment.random = Some(Random {
        count: arguments.intensity * (arguments.round / SECONDS_A_FAULT).max(1),
        within: Duration::from_secs(arguments.round.into()),
    });
    Ok((file, experiment))
}

fn end_after(hours: f64) -> Result<Instant, Failure> {
    let length = Duration::try_from_secs_f64(hours * 3_600.0).ok();
    length
        .and_then(|length| Instant::now().checked_add(length))
        .ok_or_else(|| Failure::Usage(format!("--hours: {hours:?} is not a valid duration")))
}

/// Generates a round's plan. If a cluster already exists, its size overrides the size in the file.
fn plan(experiment: &Experiment, file: &str, seed: u64, paths: &RunPaths) -> Result<Plan, Failure> {
    let roster = paths.roster(experiment.frame.cluster)?;
    draw(experiment, seed, &roster).map_err(|all| {
        let file = file.to_owned();
        Failure::Usage(Problems { file, all }.to_string())
    })
}

/// Whether to continue with the next round. A fault without effect does not stop a long soak, but makes it fail at the end.
fn should_continue(outcome: &Outcome) -> bool {
    let had_no_effect = |trouble: &RunFailure| matches!(trouble, RunFailure::NoEffect(_));
    outcome.first_broken().is_none() && outcome.troubles.iter().all(had_no_effect)
}

fn status_label(outcome: &Outcome) -> &'static str {
    match exit_result(outcome) {
        Ok(()) => "passed",
        Err(_) if should_continue(outcome) => "a fault had no effect",
        Err(Failure::Interrupted(_)) => "aborted",
        Err(_) => "FAILED",
    }
}

/// The totals of all rounds so far. They are saved after each round, so that they survive an interrupted soak.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Tally {
    rounds: u64,
    rounds_without_effect: u64,
    minutes: f64,
    calls: u64,
    /// The number of faults of each kind.
    faults: BTreeMap<String, u64>,
}

impl Tally {
    fn take(&mut self, outcome: &Outcome) {
        let verdict = &outcome.verdict;
        self.rounds += 1;
        self.rounds_without_effect +=
            u64::from(!outcome.troubles.is_empty() && should_continue(outcome));
        self.minutes += verdict.lasted_s / 60.0;
        self.calls += verdict.counts.calls;
        for (kind, count) in &verdict.counts.faults {
            *self.faults.entry(kind.clone()).or_default() += count;
        }
    }

    fn write(&self, top: &Path) -> Result<(), Failure> {
        let path = top.join(TALLY_FILE);
        let text = serde_json::to_vec_pretty(self).expect("it is plain data");
        fs::write(&path, text)
            .map_err(|error| Failure::Usage(format!("{}: {error}", path.display())))
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            rounds,
            minutes,
            calls,
            ..
        } = self;
        write!(f, "{rounds} rounds, {minutes:.0} minutes, {calls} calls")?;
        self.faults
            .iter()
            .try_for_each(|(kind, count)| write!(f, ", {count} {kind}"))
    }
}

/// Deletes the output of a round that passed, except for its verdict and plan.
fn prune_output(out: &Path) {
    for entry in fs::read_dir(out).into_iter().flatten().flatten() {
        if entry.file_name() != "verdict.json" && entry.file_name() != "plan.json" {
            // A file that cannot be removed only wastes disk space.
            let _ = fs::remove_file(entry.path()).or_else(|_| fs::remove_dir_all(entry.path()));
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_judge::Checker;

    use super::*;

    #[test]
    fn a_fault_without_effect_does_not_stop_a_soak() {
        let outcome = |troubles: &[RunFailure]| Outcome {
            verdict: Checker::default().close(),
            troubles: troubles.to_vec(),
        };
        let (weak, unwell) = (
            RunFailure::NoEffect("cut".to_owned()),
            RunFailure::Unwell("api".to_owned()),
        );
        let mut tally = Tally::default();
        for (troubles, expected) in [
            (vec![], true),
            (vec![weak.clone()], true),
            (vec![weak, unwell], false),
        ] {
            let outcome = outcome(&troubles);
            tally.take(&outcome);
            assert_eq!(should_continue(&outcome), expected, "{troubles:?}");
        }
        assert_eq!((tally.rounds, tally.rounds_without_effect), (3, 1));
    }

    #[test]
    fn invalid_hours_are_rejected() {
        end_after(8.0).unwrap();
        for hours in [-1.0, f64::NAN, 1e300] {
            assert_eq!(end_after(hours).unwrap_err().code(), 2);
        }
    }
}
