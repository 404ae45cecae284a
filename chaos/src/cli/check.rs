//! `quorate-chaos check`: checks the recorded history of a run again and regenerates its report.

use std::path::PathBuf;

use clap::Args;
use quorate_chaos::report;

use super::Failure;
use super::experiment::exit_result;

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// Output directory of the run, which contains history.jsonl
    #[arg(value_name = "DIR")]
    run: PathBuf,
}

pub(super) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let unreadable = |error: report::ReportError| {
        let causes = std::iter::successors(Some(&error as &dyn std::error::Error), |error| {
            error.source()
        });
        let causes: Vec<String> = causes.map(ToString::to_string).collect();
        Failure::Usage(causes.join(": "))
    };
    let outcome = report::judge(&arguments.run).map_err(unreadable)?;
    let page = report::write(&arguments.run, &outcome.verdict).map_err(unreadable)?;
    print_line!("{}\n\nreport: {}", outcome.verdict, page.display());
    exit_result(&outcome)
}
