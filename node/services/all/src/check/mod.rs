//! `quorate check`: reports how well Quorate supports each resource of a Terraform stack, or a task definition. The module does no I/O.

mod definition;
mod dependencies;
mod stack;
mod table;
mod terraform;

use quorate_services_base::identity::rows::ManagedPolicy;
use quorate_services_base::json::text;
use quorate_services_base::operation::Operation;
use quorate_services_base::records::Record;
use quorate_services_identity::ssm;
use quorate_services_monitoring::cloudwatch;
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use self::definition::definition;
use self::table::{Entry, TABLE};
use self::terraform::Resource;

/// The level of support for a resource or an argument, ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum SupportLevel {
    /// The resource belongs to another Terraform provider.
    Skipped,
    /// The resource behaves as it does on AWS.
    Works,
    /// The result depends on a value that is unknown until the apply.
    NotChecked,
    /// The value is stored and returned, but has no effect.
    NoEffect,
    /// The resource is supported, but depends on a resource that fails.
    Blocked,
    /// An argument fails the apply.
    Refused,
    /// Quorate lacks the type.
    NotAvailable,
}

/// The result for one resource.
#[derive(Serialize)]
pub struct Report {
    /// The resource's Terraform address.
    pub address: String,
    /// The verdict for the resource as a whole.
    pub verdict: SupportLevel,
    /// What happens instead, or what the user should do. May be empty.
    pub note: String,
    /// The arguments that are not fully supported.
    pub arguments: Vec<Finding>,
}

/// The result for one argument.
#[derive(Serialize)]
pub struct Finding {
    /// The argument's path within the resource.
    pub argument: String,
    /// The level of support for the argument.
    pub verdict: SupportLevel,
    /// What happens instead, or what the user should do.
    pub note: String,
}

impl Report {
    fn new(address: &str, verdict: SupportLevel, note: &str) -> Self {
        Self {
            address: address.to_owned(),
            verdict,
            note: note.to_owned(),
            arguments: Vec::new(),
        }
    }

    fn add(&mut self, argument: &str, verdict: SupportLevel, note: impl Into<String>) {
        if verdict == SupportLevel::Refused {
            self.verdict = verdict;
        }
        if self
            .arguments
            .iter()
            .all(|it| (it.argument.as_str(), it.verdict) != (argument, verdict))
        {
            self.arguments.push(Finding {
                argument: argument.to_owned(),
                verdict,
                note: note.into(),
            });
        }
    }
}

/// `kept` are the providers that stay with AWS, such as `aws.amazon`. The error says what is wrong with the document.
pub fn stack(document: &Value, kept: &[String]) -> Result<Vec<Report>, String> {
    let document = terraform::Document::parse(document)?;
    let resources = terraform::resources(&document)?;
    if let Some(unused) = kept
        .iter()
        .find(|name| resources.iter().all(|it| it.provider != **name))
    {
        return Err(format!(
            "no resource has the provider {unused}. Providers are named like aws.ALIAS, and only in a plan or a .tfstate file"
        ));
    }
    let report = |it: &Resource<'_>| match &it.kind {
        Some(kind) if !kept.contains(&it.provider) => resource(kind, it),
        _ => Report::new(&it.address, SupportLevel::Skipped, ""),
    };
    let mut reports = Vec::from_iter(resources.iter().map(report));
    stack::add_findings(&resources, &mut reports);
    Ok(reports)
}

fn resource(kind: &str, resource: &Resource<'_>) -> Report {
    let found = TABLE.entries.iter().find(|it| it.types.contains(&kind));
    let found = found.and_then(|it| {
        Some((
            it,
            it.operation
                .map(|(service, name)| crate::find(service, name))
                .transpose()
                .ok()?,
        ))
    });
    let Some((entry, operation)) = found else {
        return Report::new(
            &resource.address,
            SupportLevel::NotAvailable,
            TABLE.advice(kind),
        );
    };
    let note = operation.and_then(|it| it.without_effect);
    let mut report = Report::new(
        &resource.address,
        note.map_or(SupportLevel::Works, |_| SupportLevel::NoEffect),
        note.unwrap_or_default(),
    );
    for rule in &entry.rules {
        let holds = match &rule.pattern {
            None => resource.sets(rule.path, entry.computed.contains(&rule.path)),
            Some((pattern, is_negated)) => resource
                .texts(rule.path)
                .iter()
                .any(|value| pattern.is_match(value) != *is_negated),
        };
        // A state shows the result already.
        if holds && (resource.is_new || rule.verdict != SupportLevel::NotChecked) {
            report.add(rule.path, rule.verdict, rule.note);
        } else if rule.verdict == SupportLevel::Refused
            && rule.path.ends_with("arn")
            && resource.is_set_later(rule.path)
            && resource.texts(rule.path).is_empty()
        {
            report.add(
                rule.path,
                SupportLevel::NotChecked,
                format!("The value is known only after the apply. {}", rule.note),
            );
        }
    }
    operation.inspect(|operation| add_unread(&mut report, resource, entry, operation));
    add_by_content(&mut report, kind, resource);
    report
}

/// Reports the arguments that the operation's handler would reject. Terraform's provider names most arguments after the request's members.
fn add_unread(report: &mut Report, resource: &Resource<'_>, entry: &Entry, operation: &Operation) {
    let members = operation
        .model()
        .map(|model| model.input_members(operation.name))
        .unwrap_or_default();
    for member in members
        .into_iter()
        .filter(|member| !(operation.reads)(member))
        .map(str::to_ascii_lowercase)
    {
        let is_named_after = |name: &&str| {
            member
                .strip_prefix(&name.replace('_', ""))
                .is_some_and(|rest| ["", "s", "es"].contains(&rest))
        };
        for name in resource.arguments().filter(is_named_after).filter(|name| {
            !entry.outputs.contains(name) && resource.sets(name, entry.computed.contains(name))
        }) {
            report.add(
                name,
                SupportLevel::Refused,
                "Quorate does not support this argument.",
            );
        }
    }
}

/// Runs the handlers' own validation on the resource's values.
fn add_by_content(report: &mut Report, kind: &str, resource: &Resource<'_>) {
    let values = resource.values;
    for name in ["policy_arn", "policy_arns", "managed_policy_arns", "arn"]
        .into_iter()
        .filter(|name| *name != "managed_policy_arns" || resource.is_new)
    {
        for arn in resource.texts(name) {
            let Some(place) = arn.strip_prefix("arn:aws:iam::aws:policy") else {
                continue;
            };
            if quorate_services_base::identity::rows::is_without_effect(place) {
                report.add(
                    name,
                    SupportLevel::NoEffect,
                    format!("{arn} allows nothing here."),
                );
            } else if Record::<ManagedPolicy>::of_aws(place).is_none() {
                report.add(
                    name,
                    SupportLevel::Refused,
                    format!(
                        "{arn} does not exist here. Check its name, or write a policy of your own."
                    ),
                );
            }
        }
    }
    match kind {
        "ecs_task_definition" => definition::add_of_terraform(report, values),
        "data.ssm_parameter" => add_of_parameter(report, text(&values["name"])),
        "cloudwatch_metric_alarm" => add_of_alarm(report, resource),
        _ => {}
    }
}

fn add_of_parameter(report: &mut Report, name: &str) {
    if name.starts_with("/aws/service/") && ssm::public::value(name).is_none() {
        let note =
            "The only public parameters are those of Fluent Bit and of the ECS-optimized image.";
        report.add("name", SupportLevel::Refused, note);
    }
}

/// The arguments of `aws_cloudwatch_metric_alarm` that are checked.
#[derive(Default, Deserialize)]
struct Alarm {
    namespace: Option<String>,
    metric_name: Option<String>,
    period: Option<i64>,
    evaluation_periods: Option<i64>,
}

fn add_of_alarm(report: &mut Report, resource: &Resource<'_>) {
    let alarm = Alarm::deserialize(resource.values).unwrap_or_default();
    let namespace = alarm.namespace.unwrap_or_default();
    let name = alarm.metric_name.as_deref();
    let id = cloudwatch::metric::MetricId::new(&namespace, name.unwrap_or_default(), &[]);
    if resource.sets("extended_statistic", false) && !id.has_percentiles() {
        let note = format!("{} has no percentiles. Use Maximum or Average.", id.name());
        report.add("extended_statistic", SupportLevel::Refused, note);
    }
    for expression in resource.texts("metric_query.expression") {
        if let Err(why) = cloudwatch::math::Plan::check_expression(&expression) {
            let note = why.message().replace(" 'expression'", "");
            report.add("metric_query.expression", SupportLevel::Refused, note);
        }
    }
    if let Some(name) = name.filter(|name| !cloudwatch::is_published(&namespace, name)) {
        report.verdict = report.verdict.max(SupportLevel::NoEffect);
        report.note =
            format!("Nothing here publishes {name} in {namespace}, so the alarm gets no data.");
    }
    if let (Some(period @ 1..), Some(periods)) = (alarm.period, alarm.evaluation_periods)
        && let Err(why) = cloudwatch::alarms::check_window(period, periods)
    {
        report.add("period", SupportLevel::Refused, why.message());
    }
}
