//! `run` and `replay`: from a file or a plan to a folder with the history, the verdict and the report.

use std::fs;
use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};

use clap::Args;
use quorate_chaos::application;
use quorate_chaos::experiment::{Experiment, Problems, Size, read};
use quorate_chaos::library::Ready;
use quorate_chaos::plan::{Census, Plan, draw};
use quorate_chaos::report::{Outcome, Trouble, must_be_known};
use quorate_chaos::run::{Arena, Stop, carry_out, plan_file};

use super::Failure;

#[derive(Debug, Args)]
pub(super) struct Run {
    /// A file (YAML or JSON, also a template of AWS FIS), or the name of a ready experiment
    experiment: String,
    /// Where random choices begin [default: the file's, or another one each time]
    #[arg(long)]
    seed: Option<u64>,
    /// Print the plan and do nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    place: Place,
}

#[derive(Debug, Args)]
pub(super) struct Replay {
    /// The plan.json of a run
    plan: PathBuf,
    #[command(flatten)]
    place: Place,
}

/// On what, and where to.
#[derive(Debug, Args)]
pub(super) struct Place {
    /// The folder for plan, history, verdict and report; it must not have any yet [default: chaos-NAME-SEED, and if that is taken
    /// chaos-NAME-SEED-2, and so on]
    #[arg(long, value_name = "DIR")]
    pub(super) out: Option<PathBuf>,
    /// The cluster's directory: one that is there is used and stays; else one is started, and ended [default: quorate-chaos in the system's
    /// folder for temporary files]
    #[arg(long, value_name = "DIR")]
    pub(super) dir: Option<PathBuf>,
    /// The quorate binary of a cluster that is started [default: the one beside this tool]
    #[arg(long, env = "QUORATE_BIN", value_name = "FILE")]
    pub(super) binary: Option<PathBuf>,
    /// What nodes run after an upgrade [default: what they ran before]
    #[arg(long, env = "QUORATE_NEXT_BIN", value_name = "FILE")]
    pub(super) next_binary: Option<PathBuf>,
}

impl Place {
    pub(super) fn directory(&self) -> PathBuf {
        self.dir.clone().unwrap_or_else(super::usual_directory)
    }

    /// A command with the options that decide what is run, for whoever does it again. Each time has a folder of its own.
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

    /// Who is there, or will be in a cluster of this size that is started.
    pub(super) fn census(&self, size: Size) -> Result<Census, Failure> {
        let there = Arena::census(&self.directory())?;
        Ok(there.unwrap_or_else(|| Census::of_size(size)))
    }

    /// Where to write: what is done again must not be refused because it was done before.
    pub(super) fn folder(&self, usual: &str) -> PathBuf {
        let free = || first_free(usual, |folder| !folder.exists());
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

/// Listens to signals, from before a cluster is started until the command is over.
pub(super) fn listen() -> Result<Stop, Failure> {
    Stop::listen().map_err(|error| Failure::Usage(format!("listen to signals: {error}")))
}

pub(super) fn run(arguments: Run) -> Result<(), Failure> {
    if arguments.experiment == application::NAME && !Path::new(application::NAME).is_file() {
        let Run {
            seed,
            dry_run,
            place,
            ..
        } = &arguments;
        if seed.is_some() || *dry_run || place.dir.is_some() {
            let why = "application has fixed faults and machines of its own, so it takes no --seed, --dry-run or --dir";
            return Err(Failure::Usage(why.to_owned()));
        }
        return super::application::run(place);
    }
    let (file, experiment) = find(&arguments.experiment)?;
    let seed = arguments
        .seed
        .or(experiment.seed)
        .unwrap_or_else(|| fastrand::u64(1..1_000_000));
    let census = arguments.place.census(experiment.frame.cluster)?;
    let plan = draw(&experiment, seed, &census)
        .map_err(|all| Failure::Usage(Problems { file, all }.to_string()))?;
    tell!("{}", plan.to_string().trim_end());
    if arguments.dry_run {
        return Ok(());
    }
    let again = format!("quorate-chaos run {} --seed {seed}", arguments.experiment);
    perform(&plan, &arguments.place, again)
}

pub(super) fn replay(arguments: Replay) -> Result<(), Failure> {
    let name = arguments.plan.display();
    let text =
        fs::read(&arguments.plan).map_err(|error| Failure::Usage(format!("{name}: {error}")))?;
    let plan: Plan = serde_json::from_slice(&text).map_err(|error| {
        Failure::Usage(format!("{name} is no plan as `run` writes it: {error}"))
    })?;
    let census = arguments.place.census(plan.frame.cluster)?;
    must_be_known(&plan.frame.check)
        .and_then(|()| plan.must_fit(&census))
        .map_err(|what| Failure::Usage(format!("{name}: {what}")))?;
    tell!("{}", plan.to_string().trim_end());
    let again = format!("quorate-chaos replay {name}");
    perform(&plan, &arguments.place, again)
}

/// A file of this name, or a ready experiment.
pub(super) fn find(name: &str) -> Result<(String, Experiment), Failure> {
    let (file, text) = match Ready::named(name) {
        Some(ready) if !Path::new(name).exists() => (format!("{name}.yaml"), ready.text.to_owned()),
        _ => {
            let text = fs::read_to_string(name);
            let text = text.map_err(|error| {
                Failure::Usage(format!(
                    "{name}: {error}; `quorate-chaos experiments` lists those that need no file"
                ))
            })?;
            (name.to_owned(), text)
        }
    };
    let experiment = read(&file, &text).map_err(|problems| Failure::Usage(problems.to_string()))?;
    Ok((file, experiment))
}

/// `again` is the command that does it again, but for the place.
fn perform(plan: &Plan, place: &Place, again: String) -> Result<(), Failure> {
    let out = place.folder(&format!("chaos-{}-{}", plan.name, plan.seed));
    tell!("all that is known of it will be in {}", out.display());
    let outcome = on_cluster(plan, place, &out, place.repeat(again), &listen()?)?;
    tell!("\n{}", outcome.verdict);
    let link = if std::io::stdout().is_terminal() {
        "open "
    } else {
        ""
    };
    tell!("{link}{}", out.join("report.html").display());
    ended(&outcome)
}

/// Runs a plan on the cluster that is there, or on one of its own, of which then nothing is left but logs.
pub(super) fn on_cluster(
    plan: &Plan,
    place: &Place,
    out: &Path,
    repeat: String,
    stop: &Stop,
) -> Result<Outcome, Failure> {
    if plan_file(out).exists() {
        return Err(Failure::Usage(format!(
            "{} has a run already; name another folder by --out, or remove it",
            out.display()
        )));
    }
    let directory = place.directory();
    let binary = if Arena::census(&directory)?.is_some() {
        PathBuf::new()
    } else {
        super::binary(place.binary.clone())?
    };
    let arena = Arena::prepare(plan, &directory, binary)?;
    let is_own = arena.is_own;
    let announced = super::upkeep::announce(&directory);
    let outcome = announced
        .map_err(quorate_chaos::run::RunError::from)
        .and_then(|()| {
            let next_binary = place.next_binary.clone();
            carry_out(plan, arena.cluster, out, next_binary, repeat, stop)
        });
    super::upkeep::withdraw(&directory);
    let left = is_own.then(|| super::upkeep::take_down(&directory));
    let mut outcome = outcome?;
    if let Some(Err(failure)) = left {
        // What the run showed is worth more than the word that its cluster did not go.
        let trouble = Trouble::LeftBehind(failure.to_string());
        outcome.troubles.push(trouble);
    }
    Ok(outcome)
}

/// What the exit code says: of several things that went wrong, the gravest.
pub(super) fn ended(outcome: &Outcome) -> Result<(), Failure> {
    if let Some(broken) = outcome.first_broken() {
        return Err(Failure::Broken(format!("a promise was broken: {broken}")));
    }
    let failures = outcome
        .troubles
        .iter()
        .cloned()
        .map(|trouble| match trouble {
            Trouble::Unwell(why) => Failure::Broken(why),
            Trouble::NotSteady(why) => Failure::NotServing(format!(
                "nothing was done, since the cluster was not well to begin with: {why}"
            )),
            Trouble::Aborted(why) => Failure::Interrupted(format!("given up: {why}")),
            Trouble::NoEffect(why) => Failure::NoEffect(why),
            Trouble::LeftBehind(why) => Failure::LeftBehind(why),
        });
    failures.min_by_key(Failure::code).map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_run_again_gets_a_folder_of_its_own() {
        let taken = ["chaos-a-7", "chaos-a-7-2"].map(PathBuf::from);
        let free = |folder: &Path| !taken.iter().any(|one| one == folder);
        assert_eq!(first_free("chaos-a-7", free), Path::new("chaos-a-7-3"));
        assert_eq!(first_free("chaos-a-8", free), Path::new("chaos-a-8"));
    }
    #[test]
    fn what_a_run_was_given_is_given_again() {
        let mut place = Place {
            out: Some("first".into()),
            dir: None,
            binary: None,
            next_binary: None,
        };
        assert_eq!(place.repeat("run a".to_owned()), "run a");
        (place.dir, place.next_binary) = (Some("there".into()), Some("v2/quorate".into()));
        assert_eq!(
            place.repeat("run a".to_owned()),
            "run a --dir there --next-binary v2/quorate"
        );
    }
}
