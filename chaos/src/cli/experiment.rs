//! `quorate-chaos run` and `replay`: execute an experiment or a saved plan, and write the history, verdict and report to a directory.

use std::fs;
use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};

use clap::Args;
use quorate_chaos::application;
use quorate_chaos::experiment::{Experiment, Problems, Size, read};
use quorate_chaos::library::BuiltIn;
use quorate_chaos::plan::{Plan, Roster, draw};
use quorate_chaos::report::{Outcome, RunFailure, must_be_known};
use quorate_chaos::run::{Stop, Testbed, carry_out, plan_file};

use super::Failure;

#[derive(Debug, Args)]
pub(super) struct Run {
    /// Name of a built-in experiment, or path to an experiment file (YAML, JSON or an AWS FIS template)
    experiment: String,
    /// Seed for random choices [default: the seed in the file, or a random seed]
    #[arg(long)]
    seed: Option<u64>,
    /// Print the plan without running it
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    paths: RunPaths,
}

#[derive(Debug, Args)]
pub(super) struct Replay {
    /// Path to the plan.json of an earlier run
    plan: PathBuf,
    #[command(flatten)]
    paths: RunPaths,
}

/// Options that select the cluster, the binaries and the output directory.
#[derive(Debug, Args)]
pub(super) struct RunPaths {
    /// Directory for the plan, history, verdict and report. It must not contain an earlier run [default: chaos-NAME-SEED, with a
    /// numeric suffix if that exists]
    #[arg(long, value_name = "DIR")]
    pub(super) out: Option<PathBuf>,
    /// Directory of the cluster. An existing cluster is used and left running. Otherwise a cluster is started for the run and
    /// removed afterwards [default: quorate-chaos in the system's temporary directory]
    #[arg(long, value_name = "DIR")]
    pub(super) dir: Option<PathBuf>,
    /// Path to the quorate binary for a new cluster [default: quorate in the same directory as this tool]
    #[arg(long, env = "QUORATE_BIN", value_name = "FILE")]
    pub(super) binary: Option<PathBuf>,
    /// Path to the binary that upgrade actions switch nodes to [default: their current binary]
    #[arg(long, env = "QUORATE_NEXT_BIN", value_name = "FILE")]
    pub(super) next_binary: Option<PathBuf>,
}

impl RunPaths {
    pub(super) fn directory(&self) -> PathBuf {
        self.dir.clone().unwrap_or_else(super::default_directory)
    }

    /// Appends the options that are needed to repeat this run to `command`. `--out` is omitted, because each run needs a new directory.
    pub(super) fn repeat(&self, command: String) -> String {
        let options = [
            ("--dir", &self.dir),
            ("--binary", &self.binary),
            ("--next-binary", &self.next_binary),
        ];
        let given = options
            .into_iter()
            .filter_map(|(name, path)| Some((name, path.as_ref()?)));
        given.fold(command, |command, (name, path)| {
            format!("{command} {name} {}", path.display())
        })
    }

    /// The members of the existing cluster, or of a new cluster of the given size if none exists.
    pub(super) fn roster(&self, size: Size) -> Result<Roster, Failure> {
        let there = Testbed::roster(&self.directory())?;
        Ok(there.unwrap_or_else(|| Roster::of_size(size)))
    }

    /// The output directory. Without `--out` an unused name is chosen, so that repeating a run does not fail.
    pub(super) fn folder(&self, default: &str) -> PathBuf {
        let free = || first_free(default, |folder| !folder.exists());
        self.out.clone().unwrap_or_else(free)
    }
}

fn first_free(name: &str, is_free: impl Fn(&Path) -> bool) -> PathBuf {
    let (mut folder, mut next) = (PathBuf::from(name), 2);
    while !is_free(&folder) {
        folder = PathBuf::from(format!("{name}-{next}"));
        next += 1;
    }
    folder
}

/// Installs the signal handlers for the rest of the command. Call this before starting a cluster.
pub(super) fn listen() -> Result<Stop, Failure> {
    Stop::listen()
        .map_err(|error| Failure::Usage(format!("cannot install signal handlers: {error}")))
}

pub(super) fn run(arguments: Run) -> Result<(), Failure> {
    if arguments.experiment == application::NAME && !Path::new(application::NAME).is_file() {
        let Run {
            seed,
            dry_run,
            paths,
            ..
        } = &arguments;
        if seed.is_some() || *dry_run || paths.dir.is_some() {
            let why = "the application experiment has fixed faults and its own machines; remove --seed, --dry-run and --dir";
            return Err(Failure::Usage(why.to_owned()));
        }
        return super::application::run(paths);
    }
    let (file, experiment) = find(&arguments.experiment)?;
    let seed = arguments
        .seed
        .or(experiment.seed)
        .unwrap_or_else(|| fastrand::u64(1..1_000_000));
    let roster = arguments.paths.roster(experiment.frame.cluster)?;
    let plan = draw(&experiment, seed, &roster)
        .map_err(|all| Failure::Usage(Problems { file, all }.to_string()))?;
    print_line!("{}", plan.to_string().trim_end());
    if arguments.dry_run {
        return Ok(());
    }
    let again = format!("quorate-chaos run {} --seed {seed}", arguments.experiment);
    perform(&plan, &arguments.paths, again)
}

pub(super) fn replay(arguments: Replay) -> Result<(), Failure> {
    let name = arguments.plan.display();
    let text =
        fs::read(&arguments.plan).map_err(|error| Failure::Usage(format!("{name}: {error}")))?;
    let plan: Plan = serde_json::from_slice(&text).map_err(|error| {
        Failure::Usage(format!(
            "{name} is not a valid plan.json from an earlier run: {error}"
        ))
    })?;
    let roster = arguments.paths.roster(plan.frame.cluster)?;
    must_be_known(&plan.frame.check)
        .and_then(|()| plan.must_fit(&roster))
        .map_err(|what| Failure::Usage(format!("{name}: {what}")))?;
    print_line!("{}", plan.to_string().trim_end());
    let again = format!("quorate-chaos replay {name}");
    perform(&plan, &arguments.paths, again)
}

/// Loads an experiment file, or the built-in experiment of that name if no such file exists.
pub(super) fn find(name: &str) -> Result<(String, Experiment), Failure> {
    let (file, text) = match BuiltIn::named(name) {
        Some(ready) if !Path::new(name).exists() => (format!("{name}.yaml"), ready.text.to_owned()),
        _ => {
            let text = fs::read_to_string(name);
            let text = text.map_err(|error| {
                Failure::Usage(format!(
                    "cannot read {name}: {error}; `quorate-chaos experiments` lists the built-in experiments"
                ))
            })?;
            (name.to_owned(), text)
        }
    };
    let experiment = read(&file, &text).map_err(|problems| Failure::Usage(problems.to_string()))?;
    Ok((file, experiment))
}

/// Runs a plan and prints its verdict. `again` is the command that repeats the run, without the path options.
fn perform(plan: &Plan, paths: &RunPaths, again: String) -> Result<(), Failure> {
    let out = paths.folder(&format!("chaos-{}-{}", plan.name, plan.seed));
    print_line!("Writing the results to {}", out.display());
    let outcome = on_cluster(plan, paths, &out, paths.repeat(again), &listen()?)?;
    print_line!("\n{}", outcome.verdict);
    let link = if std::io::stdout().is_terminal() {
        "open "
    } else {
        ""
    };
    print_line!("{link}{}", out.join("report.html").display());
    exit_result(&outcome)
}

/// Runs a plan on the existing cluster. If there is none, starts a cluster and removes it afterwards, keeping only its logs.
pub(super) fn on_cluster(
    plan: &Plan,
    paths: &RunPaths,
    out: &Path,
    repeat: String,
    stop: &Stop,
) -> Result<Outcome, Failure> {
    if plan_file(out).exists() {
        return Err(Failure::Usage(format!(
            "{} already contains a run; remove it, or choose another directory with --out",
            out.display()
        )));
    }
    let directory = paths.directory();
    let binary = if Testbed::roster(&directory)?.is_some() {
        PathBuf::new()
    } else {
        super::binary(paths.binary.clone())?
    };
    let testbed = Testbed::prepare(plan, &directory, binary)?;
    let is_own = testbed.is_own;
    let announced = super::maintenance::register_run(&directory);
    let outcome = announced
        .map_err(quorate_chaos::run::RunError::from)
        .and_then(|()| {
            let next_binary = paths.next_binary.clone();
            carry_out(plan, testbed.cluster, out, next_binary, repeat, stop)
        });
    super::maintenance::unregister_run(&directory);
    let left = is_own.then(|| super::maintenance::take_down(&directory));
    let mut outcome = outcome?;
    if let Some(Err(failure)) = left {
        // A cleanup failure must not hide the run's result, so it is added to the result.
        let trouble = RunFailure::LeftBehind(failure.to_string());
        outcome.troubles.push(trouble);
    }
    Ok(outcome)
}

/// Maps a run's outcome to the command's result. If there are several failures, the most serious one determines the exit code.
pub(super) fn exit_result(outcome: &Outcome) -> Result<(), Failure> {
    if let Some(broken) = outcome.first_broken() {
        return Err(Failure::Broken(format!("invariant {broken}")));
    }
    let failures = outcome
        .troubles
        .iter()
        .cloned()
        .map(|trouble| match trouble {
            RunFailure::Unwell(why) => Failure::Broken(why),
            RunFailure::NotSteady(why) => Failure::NotServing(format!(
                "no faults were injected, because the cluster was unhealthy at the start: {why}"
            )),
            RunFailure::Aborted(why) => Failure::Interrupted(format!("the run was aborted: {why}")),
            RunFailure::NoEffect(why) => Failure::NoEffect(why),
            RunFailure::LeftBehind(why) => Failure::LeftBehind(why),
        });
    failures.min_by_key(Failure::code).map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_run_gets_a_new_directory() {
        let taken = ["chaos-a-7", "chaos-a-7-2"].map(PathBuf::from);
        let free = |folder: &Path| !taken.iter().any(|one| one == folder);
        assert_eq!(first_free("chaos-a-7", free), Path::new("chaos-a-7-3"));
        assert_eq!(first_free("chaos-a-8", free), Path::new("chaos-a-8"));
    }
    #[test]
    fn the_repeat_command_keeps_the_path_options() {
        let mut paths = RunPaths {
            out: Some("first".into()),
            dir: None,
            binary: None,
            next_binary: None,
        };
        assert_eq!(paths.repeat("run a".to_owned()), "run a");
        (paths.dir, paths.next_binary) = (Some("there".into()), Some("v2/quorate".into()));
        assert_eq!(
            paths.repeat("run a".to_owned()),
            "run a --dir there --next-binary v2/quorate"
        );
    }
}
