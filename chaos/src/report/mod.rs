//! Checks the history of a run and writes the results as HTML, JSON and JUnit XML.

mod around;
mod chart_data;
mod failure;
mod junit;
mod page;
mod svg;
mod timeline;

use std::fs::{self, File};
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};

use quorate_judge::history::{Events, HISTORY_FILE, HistoryError};
use quorate_judge::invariants::{TABLE, Violation};
use quorate_judge::{Checker, Verdict};
use serde_json::Value;

pub use failure::RunFailure;

use chart_data::ChartData;
use failure::{RunFailures, is_of_run};

/// The name of the HTML report in a run's output directory.
pub const PAGE_FILE: &str = "report.html";
/// The name of the saved plan.
pub const PLAN_FILE: &str = "plan.json";
/// The name of the JSON verdict.
pub const VERDICT_FILE: &str = "verdict.json";
/// The name of the JUnit XML verdict.
pub const JUNIT_FILE: &str = "junit.xml";

/// An error while checking a run or writing its report.
#[derive(Debug, thiserror::Error)]
pub enum ReportError {
    /// There is no history, or it is damaged.
    #[error("cannot read {}", path.display())]
    History {
        /// The path of the history file.
        path: PathBuf,
        /// The underlying error.
        source: HistoryError,
    },
    /// A file could not be written.
    #[error("cannot write {}", path.display())]
    Write {
        /// The path of the file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
}

/// The result of a run.
pub struct Outcome {
    /// The results of the invariants, and of the checks on the run itself.
    pub verdict: Verdict,
    /// Failures other than invariant violations.
    pub troubles: Vec<RunFailure>,
}

impl Outcome {
    /// The earliest invariant violation. Failures of the run itself are excluded.
    #[must_use]
    pub fn first_broken(&self) -> Option<&Violation> {
        let rulings = self.verdict.rulings.iter();
        let invariants = rulings.filter(|ruling| !is_of_run(ruling));
        invariants
            .flat_map(|ruling| &ruling.findings)
            .min_by_key(|broken| broken.at)
    }
}

/// Checks the history in `directory` against the invariants that the run's plan selects.
///
/// # Errors
/// [`ReportError::History`].
pub fn judge(directory: &Path) -> Result<Outcome, ReportError> {
    let (mut checker, mut troubles) = (Checker::default(), RunFailures::default());
    each(directory, |event| {
        troubles.take(&event);
        checker.take(event);
    })?;
    let mut verdict = checker.close();
    keep_named(&mut verdict, &named(directory));
    let (rulings, troubles) = troubles.close();
    verdict.rulings.extend(rulings);
    Ok(Outcome { verdict, troubles })
}

/// Validates a list of invariant names.
///
/// # Errors
/// If a name is unknown. The message lists the valid names.
pub fn must_be_known(invariants: &[String]) -> Result<(), String> {
    let is_known = |name: &&String| TABLE.iter().any(|row| row.name == name.as_str());
    let Some(unknown) = invariants.iter().find(|name| !is_known(name)) else {
        return Ok(());
    };
    let names: Vec<&str> = TABLE.iter().map(|row| row.name).collect();
    let names = names.join(", ");
    Err(format!(
        "check: there is no invariant {unknown:?}; choose from: {names}"
    ))
}

/// The invariant names in the run's plan. The list is empty, which selects all invariants, if the plan is missing or has another
/// version's format.
fn named(directory: &Path) -> Vec<String> {
    let text = fs::read(directory.join(PLAN_FILE)).unwrap_or_default();
    let plan: Value = serde_json::from_slice(&text).unwrap_or_default();
    serde_json::from_value(plan["frame"]["check"].clone()).unwrap_or_default()
}

/// Keeps only the results of the named invariants. An empty list keeps all results.
fn keep_named(verdict: &mut Verdict, names: &[String]) {
    let is_named = |name: &str| names.is_empty() || names.iter().any(|one| one == name);
    verdict.rulings.retain(|ruling| is_named(ruling.name));
}

/// Writes the HTML, JSON and XML reports into a run's directory. Returns the path of the HTML report.
///
/// # Errors
/// See [`ReportError`].
pub fn write(directory: &Path, verdict: &Verdict) -> Result<PathBuf, ReportError> {
    let mut chart_data = ChartData::new(verdict);
    each(directory, |event| chart_data.take(event))?;
    let page = page::render(verdict, &chart_data.finish());
    let json = serde_json::to_string_pretty(verdict).expect("a verdict is plain data");
    let files = [
        (PAGE_FILE, page),
        (VERDICT_FILE, json),
        (JUNIT_FILE, junit::render(verdict)),
    ];
    for (name, text) in files {
        let path = directory.join(name);
        fs::write(&path, text).map_err(|source| ReportError::Write { path, source })?;
    }
    Ok(directory.join(PAGE_FILE))
}

fn each(
    directory: &Path,
    mut take: impl FnMut(quorate_judge::history::Event),
) -> Result<(), ReportError> {
    let path = directory.join(HISTORY_FILE);
    let wrong = |source| ReportError::History {
        path: path.clone(),
        source,
    };
    let file = File::open(&path).map_err(|error| wrong(error.into()))?;
    for event in Events::of(BufReader::with_capacity(1 << 20, file)) {
        take(event.map_err(wrong)?);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use quorate_core::ids::NodeId;
    use quorate_judge::history::{Event, Phase, What};
    use serde_json::json;

    use super::*;

    #[test]
    fn only_selected_invariants_are_reported() {
        let count = |names: &[&str]| {
            let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
            must_be_known(&names).unwrap();
            let mut verdict = Checker::default().close();
            keep_named(&mut verdict, &names);
            verdict.rulings.len()
        };
        assert_eq!(count(&[]), TABLE.len());
        assert_eq!(count(&["I6 twins", "I7 rest"]), 2);
        let unknown = must_be_known(&["I6 twin".to_owned()]).unwrap_err();
        assert!(unknown.contains("\"I6 twin\"") && unknown.contains("I6 twins"));
    }

    #[test]
    fn a_fault_without_effect_fails_the_run() {
        let folder = tempfile::tempdir().unwrap();
        let recorder = quorate_judge::history::Recorder::create(folder.path()).unwrap();
        recorder.note(RunFailure::NoEffect("kill: 0 ms down".to_owned()).event());
        recorder.finish().unwrap();
        let outcome = judge(folder.path()).unwrap();
        assert_eq!(outcome.first_broken(), None);
        assert!(!outcome.verdict.is_kept());
        write(folder.path(), &outcome.verdict).unwrap();
        let read = |name| fs::read_to_string(folder.path().join(name)).unwrap();
        assert!(read(JUNIT_FILE).contains("failures=\"1\""));
        assert!(read(PAGE_FILE).contains("the run failed"));
    }
    /// The verdict of a run that ends with one running task.
    fn at_rest(hides_containers: bool) -> Verdict {
        let task = json!({ "taskArn": "t1", "containerInstanceArn": "mi-1", "lastStatus": "RUNNING", "desiredStatus": "RUNNING" });
        let events = [
            What::Run {
                name: "small".into(),
                seed: 7,
                repeat: String::new(),
                nodes: 1,
                agents: 1,
                began_at: 0,
                hides_containers,
            },
            What::Phase {
                phase: Phase::AtRest,
            },
            What::Invoke {
                call: 1,
                client: 1,
                node: NodeId(1),
                operation: "DescribeTasks".into(),
                intent: "look".into(),
                body: json!({}),
            },
            What::Return {
                call: 1,
                status: 200,
                body: json!({ "tasks": [task] }),
                index: Some(5),
            },
        ];
        let mut checker = Checker::default();
        for (at_us, what) in (1..).zip(events) {
            checker.take(Event { at_us, what });
        }
        checker.close()
    }

    #[test]
    fn unobserved_containers_are_reported_as_unchecked() {
        for (hides_containers, expected, end) in [
            (false, ["kept", "not seen", "kept"], "All invariants held."),
            (
                true,
                ["in part", "not seen", "in part"],
                "were not checked.",
            ),
        ] {
            let verdict = at_rest(hides_containers);
            let words = ["I5 assignment", "I6 twins", "I7 rest"].map(|name| {
                let mut rulings = verdict.rulings.iter();
                rulings.find(|one| one.name == name).unwrap().word()
            });
            assert_eq!(words, expected);
            assert!(verdict.to_string().ends_with(end), "{verdict}");
            let page = page::render(&verdict, &ChartData::new(&verdict).finish());
            assert_eq!(page.contains("all invariants held"), !hides_containers);
            let xml = junit::render(&verdict);
            assert_eq!(xml.contains("hosts were not checked"), hides_containers);
        }
    }
}
