//! `quorate chaos`: tests a service with faults, and lists and stops experiments.
//!
//! A test reads the service (`subject`), chooses the faults (`plan`), injects each as an experiment (`runner`, `fis`) while it sends
//! requests (`probe`), judges the requests (`verdict`, `causes`) and prints the report (`view`).

mod causes;
mod fis;
mod plan;
mod probe;
mod runner;
mod subject;
#[cfg(test)]
mod tests;
mod url;
mod verdict;
mod view;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use quorate_client::Client;
use quorate_operations::admin;
use quorate_operations::admin::{ChaosReport, ChaosVerdict};
use quorate_resources::span::Span;
use serde_json::json;

use self::plan::FaultKind;
use self::probe::{Probe, ProbeArgs};
use self::runner::Runner;
use self::subject::Subject;
use self::verdict::Thresholds;
use super::logs::warn;
use crate::commands::ClientArgs;
use crate::commands::compose::Scope;
use crate::commands::workloads::volume::jobs::{confirm, note};
use crate::failure::{Exit, Failure};
use crate::render::{Format, show, show_text};
use crate::response::Requests;
use crate::signals::until_signal;

/// The longest span that a flag takes. It bounds the number of samples in memory.
const SPAN_MAX: Duration = Duration::from_secs(3600);

#[derive(Debug, Subcommand)]
pub(crate) enum ChaosCommand {
    /// Inject faults into a service's tasks while sending it requests. Exits with 1 if the service misses a threshold
    #[command(mut_arg("container", |arg| arg.hide(true)))]
    Test(Box<TestArgs>),
    /// List the experiments in a cluster
    Ls {
        /// Name or ARN of the cluster
        #[arg(long, default_value = "default")]
        cluster: String,
    },
    /// Stop the experiments and chaos tests in all clusters, and wait until their faults have ended
    Stop,
}

#[derive(Args, Debug)]
pub(crate) struct TestArgs {
    /// The service's name in the Compose file or in the cluster
    service: String,
    #[command(flatten)]
    scope: Scope,
    /// The faults to inject, separated by commas [default: all]
    #[arg(long, value_enum, value_delimiter = ',')]
    faults: Vec<FaultKind>,
    #[command(flatten)]
    probe: ProbeArgs,
    #[command(flatten)]
    thresholds: Thresholds,
    /// End the test once this many requests have failed during one fault [default: as many requests as are sent in --max-recovery plus 5s]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    failure_limit: Option<u64>,
    /// How long to wait after each fault until the service is healthy again
    #[arg(long, value_name = "SPAN", default_value = "5m", value_parser = span)]
    healthy_within: Duration,
    /// Name or ARN of the experiments' role [default: quorate-chaos-CLUSTER, which is created if it does not exist]
    #[arg(long)]
    role: Option<String>,
    /// Also write the report to this file as JUnit XML
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
}

impl TestArgs {
    /// The default is above the number of requests that can fail within `--max-recovery`.
    fn failure_limit(&self, probe: &Probe) -> u64 {
        let seconds = self.thresholds.max_recovery.as_secs() + 5;
        self.failure_limit
            .unwrap_or(seconds * u64::from(probe.rate))
    }
}

fn span(text: &str) -> Result<Duration, String> {
    text.parse()
        .ok()
        .map(Span::duration)
        .filter(|span| *span <= SPAN_MAX)
        .ok_or_else(|| "expected a span of at most 1h, such as 500ms, 30s or 2m".to_owned())
}

pub(crate) async fn run(command: ChaosCommand, client_args: &ClientArgs) -> Result<(), Failure> {
    let client = client_args.access.client()?;
    match command {
        ChaosCommand::Test(args) => Box::pin(test(&args, &client, client_args.output)).await,
        ChaosCommand::Ls { cluster } => {
            let list = client
                .request_json(&admin::DescribeExperiments {
                    cluster: Some(cluster.clone()),
                    ..Default::default()
                })
                .await?;
            show(client_args.output, &list, view::experiments)
        }
        ChaosCommand::Stop => Box::pin(stop(&client, client_args.output)).await,
    }
}

async fn stop(client: &Client, format: Format) -> Result<(), Failure> {
    let tests = fis::end_tests(client).await.unwrap_or_else(|error| {
        warn(&format!(
            "cannot look for chaos tests to end. If a test is running, it may still inject its next fault: {error}"
        ));
        0
    });
    let ended = fis::stop_all(client).await?;
    let ids = Vec::from_iter(ended.iter().map(|it| &it.id));
    let states = Vec::from_iter(
        ended
            .iter()
            .map(|it| json!({"id": it.id, "status": it.status, "reason": it.reason})),
    );
    let mut text = view::stopped(&ended);
    if tests > 0 {
        text += &format!("chaos tests ended: {tests}\n");
    }
    show_text(
        format,
        &json!({"stopped": ids, "experiments": states, "endedTests": tests}),
        &text,
    )
}

async fn test(args: &TestArgs, client: &Client, format: Format) -> Result<(), Failure> {
    let target = args.scope.target(client, &args.service).await?;
    let subject = Subject::read(client, &target.cluster, &target.target).await?;
    if let Some(problem) = &subject.problem {
        let what = format!(
            "nothing was injected, because {} is not healthy: {problem}",
            subject.name
        );
        return Err(Failure::new(Exit::Failed, what).next(format!(
            "quorate service describe {} --cluster {}",
            subject.name, subject.cluster
        )));
    }
    let probe = Probe::new(&args.probe, client, &subject).await?;
    probe.send().await.map_err(|why| probe.refusal(&why))?;
    let role = fis::Role::find(client, args.role.as_deref(), &subject.cluster).await?;
    let mut steps = plan::steps(&args.faults, &subject, &args.thresholds);
    for line in view::plan(args, &subject, &steps, &probe, &role) {
        note(&line);
    }
    if steps.iter().all(|it| it.skipped.is_some()) {
        return Err(Failure::new(
            Exit::Failed,
            "none of the faults can be injected into this service",
        ));
    }
    // `dev` without Docker is a demonstration, which cannot inject most faults.
    if crate::dev::defaults::is_dev(client) {
        steps.retain(|it| it.skipped.is_none());
    }
    if !args.yes {
        confirm("Requests of the service's real users may fail too. Inject these faults?")?;
    }
    // An unusable path fails before the test, and an earlier test's result does not stay in the file.
    write_junit(args.junit.as_deref(), "")?;
    let role_arn = role.create_if_missing(client, &subject.cluster_arn).await?;
    let report = until_signal(async |interrupt| {
        let marker = fis::Marker::create(client, &role_arn).await?;
        let runner = Runner::new(client, args, &role_arn, &probe, &marker, interrupt.clone());
        let report = Box::pin(runner.run(&subject, &steps)).await;
        marker.delete(client).await;
        report.map(|it| (it, interrupt.is_cancelled()))
    });
    let (report, is_interrupted) = report.await??;
    show_text(format, &report, &view::report(&report))?;
    store(client, &subject.cluster, &report).await;
    write_junit(args.junit.as_deref(), &view::junit(&report))?;
    if is_interrupted {
        return Err(Failure::new(Exit::Interrupted, "interrupted"));
    }
    Failure::pass_on((report.verdict != ChaosVerdict::Passed).into())
}

fn write_junit(path: Option<&Path>, xml: &str) -> Result<(), Failure> {
    let Some(path) = path else {
        return Ok(());
    };
    std::fs::write(path, xml).map_err(|error| {
        Failure::new(Exit::Failed, format!("cannot write {}", path.display())).because(error)
    })
}

/// Stores the report for the console. A failure to store it does not change the verdict.
async fn store(client: &Client, cluster: &str, report: &ChaosReport) {
    let request = admin::PutChaosReport {
        cluster: Some(cluster.to_owned()),
        report: report.clone(),
    };
    match client.request_json(&request).await {
        Ok(_) => note(&format!(
            "Timeline: {}/console/chaos/{}?cluster={cluster}",
            client.endpoint(),
            report.id
        )),
        Err(error) => warn(&format!("cannot store the report for the console: {error}")),
    }
}
