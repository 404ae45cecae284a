//! Renders a test's plan and report, and the list of experiments.

use quorate_operations::admin::{ChaosFault, ChaosReport, ChaosVerdict, ExperimentList};

use super::TestArgs;
use super::fis::{Ended, Role};
use super::plan::PlannedFault;
use super::probe::Probe;
use super::subject::Subject;
use crate::escape;
use crate::render::{row, short, table, time};

pub(super) fn experiments(list: &ExperimentList) -> String {
    let rows = list.experiments.iter().map(|it| {
        row![
            it.id,
            it.status,
            time(it.started_at),
            it.services.join(","),
            it.description
        ]
    });
    table(
        &["EXPERIMENT", "STATUS", "STARTED", "SERVICES", "DESCRIPTION"],
        rows,
    )
}

/// The final status of each experiment that `chaos stop` waited for.
pub(super) fn stopped(experiments: &[Ended]) -> String {
    if experiments.is_empty() {
        return "no experiment is running\n".to_owned();
    }
    let mut lines = Vec::from_iter(experiments.iter().map(|it| match &*it.status {
        "stopped" => format!("stopped {}", it.id),
        status => format!("{status} {}: {}", it.id, it.reason),
    }));
    if experiments.iter().any(|it| it.status == "failed") {
        lines.push(
            "A fault on a disconnected machine ends by itself when its lease expires.".to_owned(),
        );
    }
    lines.iter().map(|it| escape::value(it) + "\n").collect()
}

/// The lines of the plan.
pub(super) fn plan(
    args: &TestArgs,
    subject: &Subject,
    steps: &[PlannedFault],
    probe: &Probe,
    role: &Role,
) -> Vec<String> {
    let mut lines = vec![format!(
        "Chaos test of {} in the cluster {}:",
        subject.name, subject.cluster
    )];
    lines.extend(steps.iter().map(|step| match &step.skipped {
        Some(reason) => format!("  {:9} Skipped, because {reason}", step.kind.name()),
        None => format!("  {:9} {}", step.kind.name(), step.description),
    }));
    lines.extend([
        format!("Requests:   {}, {} per second, timeout {:?}", probe.label, probe.rate, probe.timeout),
        format!("Thresholds: {}", args.thresholds.describe(subject)),
        format!("Ends early: after {} failed requests in one fault, or on Ctrl-C", args.failure_limit(probe)),
        match role {
            Role::Existing { arn } => format!("Role:       {}", short(arn)),
            Role::Missing { name } => format!("Role:       {name} will be created, and may inject faults into this cluster's tasks"),
        },
    ]);
    lines
}

pub(super) fn report(report: &ChaosReport) -> String {
    let titles = ChaosFault::FIGURES.map(str::to_uppercase);
    let mut heads = vec!["FAULT", "VERDICT"];
    heads.extend(titles.iter().map(String::as_str));
    let rows = report
        .faults
        .iter()
        .map(|it| [row![it.name, it.verdict.as_str()], it.figures().to_vec()].concat());
    let mut lines = Vec::new();
    for fault in &report.faults {
        lines.extend(
            fault
                .reasons
                .iter()
                .map(|reason| format!("{} {}: {reason}", fault.name, fault.verdict.as_str())),
        );
    }
    lines.extend(
        report
            .causes
            .iter()
            .map(|it| format!("Cause: {}", it.message)),
    );
    let skipped = match count(report, ChaosVerdict::Skipped) {
        0 => String::new(),
        skipped => format!(", with {skipped} of {} faults skipped", report.faults.len()),
    };
    lines.push(format!(
        "Verdict for {}: {}{skipped}",
        report.service,
        report.verdict.as_str()
    ));
    let lines: String = lines.iter().map(|it| escape::value(it) + "\n").collect();
    format!("\n{}\n{lines}", table(&heads, rows))
}

fn count(report: &ChaosReport, verdict: ChaosVerdict) -> usize {
    report
        .faults
        .iter()
        .filter(|it| it.verdict == verdict)
        .count()
}

/// The report as a JUnit test suite, with a test case for each fault.
pub(super) fn junit(report: &ChaosReport) -> String {
    let service = xml(&report.service);
    let causes = Vec::from_iter(report.causes.iter().map(|it| xml(&it.message))).join("\n");
    let mut text = format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuite name=\"chaos test {service}\" tests=\"{}\" failures=\"{}\" errors=\"{}\" skipped=\"{}\">\n",
        report.faults.len(),
        count(report, ChaosVerdict::Failed),
        count(report, ChaosVerdict::Incomplete),
        count(report, ChaosVerdict::Skipped),
    );
    for fault in &report.faults {
        let message = xml(&fault.reasons.join("; "));
        let outcome = match fault.verdict {
            ChaosVerdict::Passed => String::new(),
            ChaosVerdict::Failed => format!("<failure message=\"{message}\">{causes}</failure>"),
            ChaosVerdict::Incomplete => format!("<error message=\"{message}\"/>"),
            ChaosVerdict::Skipped => format!("<skipped message=\"{message}\"/>"),
        };
        let figures = ChaosFault::FIGURES
            .iter()
            .zip(fault.figures())
            .filter(|(_, value)| !value.is_empty());
        let figures = Vec::from_iter(figures.map(|(title, value)| format!("{title}: {value}")));
        let length_ms = fault
            .healthy_ms
            .unwrap_or(fault.end_ms)
            .saturating_sub(fault.start_ms);
        text += &format!(
            "  <testcase classname=\"{service}\" name=\"{}\" time=\"{}\">{outcome}<system-out>{}</system-out></testcase>\n",
            xml(&fault.name),
            length_ms as f64 / 1000.0,
            figures.join(", "),
        );
    }
    text + "</testsuite>\n"
}

/// Escapes text for an element or an attribute. XML cannot hold control characters, U+FFFE or U+FFFF even as references.
fn xml(text: &str) -> String {
    escape::value(text)
        .replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
        .replace(['\u{fffe}', '\u{ffff}'], "\u{fffd}")
}
