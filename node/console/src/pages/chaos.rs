//! Experiments of the Fault Injection Service, and the reports of `quorate chaos test`.

use maud::{Markup, html};
use quorate_operations::admin;
use quorate_operations::admin::{
    ChaosFault, ChaosReport, ChaosReportList, ChaosRequests, ExperimentList,
};

use crate::api::Result;
use crate::context::Context;
use crate::ui::format::{joined, visible};
use crate::ui::layout::Page;
use crate::ui::list::{CHARACTERS_MAX, Columns, Kind, List};
use crate::ui::widgets::{
    Tone, badge, card, empty_state, facts, message, moment, notice, section, shell,
};

/// The height of a plot's bars, in pixels. The names of the faults are above the bars.
const BARS_HEIGHT: f64 = 90.0;
const PLOT_HEIGHT: f64 = 114.0;

async fn experiments(cx: &Context) -> Result<ExperimentList> {
    let call = admin::DescribeExperiments {
        cluster: Some(cx.cluster.clone()),
        ..Default::default()
    };
    cx.or_empty(cx.read_if_allowed(call).await)
}

/// A notice for each experiment that runs on a service. It is empty for a user who may not read experiments.
pub(super) async fn running_on(cx: &Context, service: &str) -> Markup {
    let all = experiments(cx).await.unwrap_or_default().experiments;
    let running = all
        .iter()
        .filter(|it| it.ended_at.is_none() && it.services.iter().any(|name| name == service));
    html! { @for experiment in running { (notice(Tone::Warn, html! {
        "The experiment " a href=(cx.url(&["chaos"]).with("q", &experiment.id)) { (experiment.id) }
        " is running on this service (" (visible(&experiment.description, CHARACTERS_MAX)) "). "
        code { "quorate chaos stop" } " ends all experiments."
    })) } }
}

pub(crate) async fn page(cx: &Context) -> Result<Page> {
    let call = admin::DescribeChaosReports {
        cluster: Some(cx.cluster.clone()),
        ..Default::default()
    };
    let reports: Result<ChaosReportList> = cx.or_empty(cx.read_if_allowed(call).await);
    let reports = section("Tests", reports, |list| {
        let columns = Columns::of(&list.reports)
            .with("Report", Kind::Code, |it| &it.id)
            .link(|it| cx.link(&["chaos", &it.id]))
            .with("Service", Kind::Text, |it| &it.service)
            .with("Verdict", Kind::Status, |it| it.verdict.as_str())
            .with("Started", Kind::Time, |it| it.started_at)
            .with("Causes", Kind::Text, |it| {
                joined(it.causes.iter().map(|cause| &cause.code))
            });
        let command = shell(&cx.cluster, &["quorate", "chaos", "test", "SERVICE"], &[]);
        List::new(cx, "Tests", columns)
            .prefix("tests-")
            .show(empty_state(
                "To find out whether a service survives faults:",
                &command,
            ))
    });
    let experiments = section("Experiments", experiments(cx).await, |list| {
        let columns = Columns::of(&list.experiments)
            .with("Experiment", Kind::Code, |it| &it.id)
            .with("Status", Kind::Status, |it| &it.status)
            .with("Started", Kind::Time, |it| it.started_at)
            .with("Services", Kind::Text, |it| it.services.join(", "))
            .with("Description", Kind::Prose, |it| {
                let actions = it
                    .actions
                    .iter()
                    .map(|it| format!("{} {}. {}", it.action_id, it.status, it.reason));
                format!(
                    "{}. {}",
                    it.description.trim_end_matches('.'),
                    Vec::from_iter(actions).join(" ")
                )
            });
        List::new(cx, "Experiments", columns).show("No experiment has run in this cluster.")
    });
    Ok(Page::new(
        "chaos",
        "Chaos",
        html! { (reports) (experiments) },
    ))
}

pub(crate) async fn report(cx: &Context, id: &str) -> Result<Page> {
    let call = admin::DescribeChaosReports {
        cluster: Some(cx.cluster.clone()),
        id: Some(id.to_owned()),
    };
    let report = cx
        .read_one(
            call,
            |it: ChaosReportList| it.reports,
            &format!("report {id}"),
        )
        .await?;
    let mut columns = Columns::of(&report.faults)
        .with("Fault", Kind::Text, |it| &it.name)
        .with("Verdict", Kind::Status, |it| it.verdict.as_str());
    for (index, title) in ChaosFault::FIGURES.into_iter().enumerate() {
        columns = columns.with(title, Kind::Text, |it| {
            std::mem::take(&mut it.figures()[index])
        });
    }
    let service = visible(&report.service, CHARACTERS_MAX);
    let details = facts(&[
        (
            "Service",
            &html! { a href=(cx.url(&["services", &report.service])) { (service) } },
        ),
        ("Started", &moment(cx, report.started_at)),
        ("Requests", &message(cx, &report.probe)),
        ("Thresholds", &message(cx, &report.thresholds)),
    ]);
    let findings = html! { dl.facts { @for fault in &report.faults { div {
        dt { (message(cx, &fault.name)) }
        dd {
            (message(cx, &fault.description)) ". " (message(cx, &fault.effect))
            @for reason in &fault.reasons { br; strong { (message(cx, reason)) } }
        }
    } } } };
    let body = html! {
        @for cause in &report.causes { (notice(Tone::Bad, message(cx, &cause.message))) }
        (card("Timeline", "", timeline(&report)))
        (List::new(cx, "Faults", columns).sortable(0).show("The test has no faults."))
        div.columns { (card("Findings", "", findings)) (card("Details", "", details)) }
    };
    Ok(Page::new("chaos", format!("Chaos test of {service}"), body)
        .badge(badge(report.verdict.as_str()))
        .without_updates())
}

fn timeline(report: &ChaosReport) -> Markup {
    let slowest_ms = report
        .timeline
        .iter()
        .filter_map(|it| it.p99_ms)
        .max()
        .unwrap_or(0)
        .max(1);
    let requests = plot(
        report,
        "Share of the requests that succeeded (green) and failed (red)",
        |it| {
            vec![
                (Tone::Good, f64::from(it.sent.min(1))),
                (Tone::Bad, f64::from(it.failed) / f64::from(it.sent.max(1))),
            ]
        },
    );
    let latency = plot(
        report,
        &format!("Latency of the successful requests (p99), up to {slowest_ms} ms"),
        |it| {
            vec![(
                Tone::Busy,
                it.p99_ms.unwrap_or(0) as f64 / slowest_ms as f64,
            )]
        },
    );
    html! { div.chaos { (requests) (latency) } }
}

/// Draws each period's bars over a band for each fault. `bars` returns heights from 0 to 1, from back to front.
fn plot(
    report: &ChaosReport,
    title: &str,
    bars: impl Fn(&ChaosRequests) -> Vec<(Tone, f64)>,
) -> Markup {
    let period_ms = report.period_ms as f64;
    let length_ms = (period_ms * report.timeline.len() as f64).max(1.0);
    let x = |ms: f64| format!("{:.2}%", 100.0 * ms / length_ms);
    html! { figure.chart {
        figcaption { span { (title) } }
        svg width="100%" height=(PLOT_HEIGHT) role="img" aria-label=(title) {
            @for fault in report.faults.iter().filter(|it| it.experiment.is_some()) {
                @let start = x(fault.start_ms as f64);
                rect.warn.band x=(start) width=(x(fault.end_ms.saturating_sub(fault.start_ms) as f64)) height="100%" {}
                text x=(start) dx="3" y="15" { (visible(&fault.name, CHARACTERS_MAX)) }
            }
            @for (index, period) in report.timeline.iter().enumerate() {
                @for (tone, share) in bars(period).into_iter().filter(|(_, share)| *share > 0.0) {
                    @let height = (BARS_HEIGHT * share).ceil();
                    rect.(tone.class()) x=(x(period_ms * index as f64)) y=(PLOT_HEIGHT - height) width=(x(period_ms * 0.8)) height=(height) {}
                }
            }
        }
        div.axis { @for quarter in 0..=4_u8 { span { (format!("{:.0} s", length_ms * f64::from(quarter) / 4000.0)) } } }
    } }
}
