//! `quorate check`: reports which parts of a Terraform stack or a task definition work on Quorate. It needs no cluster.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use quorate_compose::text_file::{parse_yaml, text_up_to};
use quorate_presentation::definition::registrable;
use quorate_services::check::{self, Report, SupportLevel};
use serde_json::{Value, json};

use crate::failure::{Exit, Failure};
use crate::render::{Format, show_text};

const FILE_MAX_BYTES: u64 = 256 << 20;
const HOW: &str = "terraform plan -out plan && terraform show -json plan | quorate check -";

#[derive(Args, Debug)]
#[command(after_help = format!("Example:\n  {HOW}"))]
pub(crate) struct CheckArgs {
    /// File to check: the output of `terraform show -json`, a Terraform state file, or a task definition. Use `-` for standard input
    file: PathBuf,
    /// Skip the resources of this Terraform provider, such as `aws.amazon`, because they stay in AWS (repeatable)
    #[arg(long, value_name = "PROVIDER")]
    keep_in_aws: Vec<String>,
    /// Output format
    #[arg(long, short, value_enum, default_value_t)]
    output: Format,
}

fn reports(args: &CheckArgs) -> Result<Vec<Report>, String> {
    let text = text_up_to(&args.file, FILE_MAX_BYTES).map_err(|error| error.to_string())?;
    let document: Value = match serde_json::from_str(&text) {
        Err(_)
            if !text.trim_start().starts_with(['{', '['])
                && text.contains("containerDefinitions") =>
        {
            parse_yaml(&text)?
        }
        parsed => parsed.map_err(|error| format!("it is not one JSON document: {error}"))?,
    };
    match document {
        Value::Object(members)
            if ["family", "containerDefinitions", "taskDefinition"]
                .iter()
                .any(|name| members.contains_key(*name)) =>
        {
            Ok(vec![check::definition(registrable(members))])
        }
        other => Some(check::stack(&other, &args.keep_in_aws)?)
            .filter(|all| !all.is_empty())
            .ok_or_else(|| "it has no resources".to_owned()),
    }
}

pub(crate) fn run(args: &CheckArgs) -> Result<(), Failure> {
    let mut reports = reports(args).map_err(|why| {
        Failure::new(Exit::Usage, format!("cannot check {}", args.file.display()))
            .because(why)
            .next(format!("for a stack: {HOW}"))
    })?;
    reports.sort_by(|one, other| (one.verdict, &one.note).cmp(&(other.verdict, &other.note)));
    show_text(
        args.output,
        &json!({"resources": reports}),
        &render(&reports),
    )?;
    match reports
        .iter()
        .filter(|it| it.verdict >= SupportLevel::Refused)
        .count()
    {
        0 => Ok(()),
        count => Err(Failure::new(
            Exit::Failed,
            format!("{count} of {} would fail", reports.len()),
        )
        .next(
            "docs/how-to/terraform.md shows how to keep resources in AWS with a second provider",
        )),
    }
}

fn verdict_label(verdict: SupportLevel) -> &'static str {
    match verdict {
        SupportLevel::Skipped => "skipped",
        SupportLevel::Works => "works",
        SupportLevel::NotChecked => "not checked",
        SupportLevel::NoEffect => "no effect",
        SupportLevel::Blocked => "blocked",
        SupportLevel::Refused => "refused",
        SupportLevel::NotAvailable => "not available",
    }
}

/// Renders the reports with the worst verdicts last, where they stay visible in a terminal. A note that several resources share
/// is printed once.
fn render(reports: &[Report]) -> String {
    let (mut lines, mut counts) = (Vec::new(), BTreeMap::<_, usize>::new());
    for alike in
        reports.chunk_by(|one, other| (one.verdict, &one.note) == (other.verdict, &other.note))
    {
        *counts.entry(alike[0].verdict).or_default() += alike.len();
        for report in alike {
            lines.push(format!(
                "{:15}{}",
                verdict_label(report.verdict),
                report.address
            ));
            lines.extend(report.arguments.iter().map(|it| {
                format!(
                    "{:17}{}: {}. {}",
                    "",
                    it.argument,
                    verdict_label(it.verdict),
                    it.note
                )
            }));
        }
        lines.extend((!alike[0].note.is_empty()).then(|| format!("{:15}{}", "", alike[0].note)));
        lines.push(String::new());
    }
    lines.push(
        Vec::from_iter(
            counts
                .into_iter()
                .map(|(verdict, count)| format!("{}: {count}", verdict_label(verdict))),
        )
        .join(", "),
    );
    lines
        .iter()
        .map(|line| line.replace('\n', " ") + "\n")
        .collect()
}
