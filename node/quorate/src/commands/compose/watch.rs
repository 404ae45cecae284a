//! Shows the plan for a change of a project, submits the change, and reports how the cluster applies it.

use std::collections::BTreeMap;

use clap::Args;
use quorate_client::Client;
use quorate_compose::Notes;
use quorate_operations::project::{
    Action, Plan, Project, ServiceState, Stage, Status, Submission, Version,
};
use quorate_operations::{ecs, project};
use quorate_presentation::short_task;
use serde_json::json;
use tokio::time::{Duration, Instant, sleep};

use super::{Result, invalid, lookup, refusal};
use crate::commands::ClientArgs;
use crate::commands::inspect::logs::{last_lines, warn};
use crate::escape;
use crate::failure::{Exit, Failure};
use crate::render::{Format, print, row, show_text, table};
use crate::response::Requests;
use crate::signals::unless_interrupted;

const POLL_MIN: Duration = Duration::from_millis(50);
const POLL_MAX: Duration = Duration::from_millis(500);
/// How long a node may take to answer before the next node is asked.
const POLL_LIMIT: Duration = Duration::from_secs(10);
const REPORT_EVERY: Duration = Duration::from_secs(30);
/// How long a submission is repeated, which is enough for an election.
const SUBMIT_LIMIT: Duration = Duration::from_secs(60);

#[derive(Args, Debug)]
pub(super) struct ChangeArgs {
    /// Show the plan without applying it
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Seconds to wait for each service. After that time, the command stops waiting, but the cluster keeps applying the change
    #[arg(long, alias = "wait-timeout", value_name = "SECONDS", default_value_t = 600, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    timeout: u64,
}

/// What the user sees before a change is submitted.
pub(super) struct Preview {
    pub(super) notes: Notes,
    pub(super) plan: Plan,
}

fn indented<'a>(lines: impl IntoIterator<Item = &'a String>) -> String {
    lines
        .into_iter()
        .map(|it| format!("\n  {}", escape::value(it)))
        .collect()
}

pub(super) fn check_risks(notes: &Notes, are_accepted: bool) -> Result<()> {
    if notes.risks.is_empty() || are_accepted {
        return Ok(());
    }
    let what = "nothing was deployed, because this could lose data or leave a service unreachable";
    Err(invalid(format!("{what}:{}", indented(&notes.risks)))
        .next("resolve each risk, or add --accept-risks"))
}

pub(super) async fn plan(client: &Client, submission: &Submission) -> Result<Plan> {
    let plan = client
        .request(&project::PlanProject(submission.clone()))
        .await;
    plan.map_err(refusal)
}

async fn submit(client: &Client, submission: &Submission) -> Result<Plan> {
    let began = Instant::now();
    // A second rollback to the previous version would undo the first.
    let is_idempotent = submission.action != Action::Rollback || submission.to_version.is_some();
    loop {
        match client
            .request(&project::ApplyProject(submission.clone()))
            .await
        {
            Err(error) if error.is_passing() && is_idempotent && began.elapsed() < SUBMIT_LIMIT => {
                sleep(POLL_MAX).await;
            }
            other => return other.map_err(refusal),
        }
    }
}

impl Preview {
    pub(super) fn print(&self, output: Format) -> Result<()> {
        if output != Format::Table {
            return Ok(());
        }
        let Self { notes, plan } = self;
        if !notes.risks.is_empty() {
            print(&format!("Accepted risks:{}\n\n", indented(&notes.risks)))?;
        }
        if !notes.harmless.is_empty() {
            print(&format!(
                "Notes on the file: {}\n\n",
                escape::value(&notes.in_one_line())
            ))?;
        }
        if !plan.drift.is_empty() {
            print(&format!(
                "The cluster differs from the file:{}\n\n",
                indented(&plan.drift)
            ))?;
        }
        if plan.changes.is_empty() {
            return print("Nothing to change.\n");
        }
        let rows = plan
            .changes
            .iter()
            .map(|it| row![it.action, it.kind, it.name]);
        let details = std::iter::once(String::new())
            .chain(plan.changes.iter().map(|it| indented(&it.details)));
        for (line, details) in table(&["ACTION", "KIND", "NAME"], rows)
            .lines()
            .zip(details)
        {
            print(&format!("{line}{details}\n"))?;
        }
        print("\n")
    }
}

impl ChangeArgs {
    /// Submits and watches the change, unless this is a dry run. Then prints the result.
    pub(super) async fn apply(
        &self,
        client_args: &ClientArgs,
        submission: &Submission,
        preview: Preview,
        waits: bool,
    ) -> Result<()> {
        let Preview { notes, mut plan } = preview;
        let mut version = None;
        if !self.dry_run {
            let number = submit(&client_args.access.client()?, submission)
                .await?
                .version;
            version = Some(number).filter(|it| *it > 0);
            let mut watcher = Watcher {
                client: client_args.access.client_within(POLL_LIMIT)?,
                submission,
                number,
                waits,
                output: client_args.output,
                timeout: Duration::from_secs(self.timeout),
                stages: BTreeMap::new(),
                progressed_at: Instant::now(),
                report_at: Instant::now() + REPORT_EVERY / 4,
            };
            let project = unless_interrupted(watcher.run()).await.map_err(|failure| {
                if [Exit::Interrupted, Exit::WaitTimedOut, Exit::Unreachable]
                    .iter()
                    .all(|it| *it as u8 != failure.code)
                {
                    return failure;
                }
                failure.next(format!(
                    "the cluster goes on with the change; `quorate ps -p {}` shows its progress",
                    submission.name
                ))
            })?;
            if submission.action != Action::Down {
                project.warnings.iter().for_each(|it| warn(it));
                match &project.port_problem {
                    Some(why) if waits && project.is_port_unreachable => {
                        return Err(Failure::new(
                            Exit::PortTaken,
                            format!("the services run, but {why}"),
                        )
                        .next("stop the program that uses the port, or publish another port"));
                    }
                    Some(why) => warn(why),
                    None => {}
                }
                plan.endpoints = project.endpoints;
            }
        }
        let answer = json!({
            "project": submission.name, "version": version, "notApplied": notes.all(), "risks": notes.risks,
            "changes": plan.changes, "drift": plan.drift, "endpoints": plan.endpoints,
        });
        let lines = plan.endpoints.iter().map(|it| {
            let outside = it.address.split_once(".elb.internal:").map(|(_, port)| {
                format!(" (from outside the cluster, use port {port} of an ingress machine)")
            });
            format!(
                "{} is at {}{}\n",
                it.service,
                it.address,
                outside.unwrap_or_default()
            )
        });
        show_text(client_args.output, &answer, &lines.collect::<String>())
    }
}

struct Watcher<'a> {
    client: Client,
    submission: &'a Submission,
    /// The number of the watched version, or 0 if there is nothing to do.
    number: u64,
    waits: bool,
    output: Format,
    timeout: Duration,
    /// The last stage of each service whose deployment has begun.
    stages: BTreeMap<String, Stage>,
    /// When the latest deployment began. The timeout counts from then.
    progressed_at: Instant,
    report_at: Instant,
}

/// The line that reports the end of a service's deployment.
fn outcome(service: &ServiceState, has_completed: bool) -> Option<String> {
    let name = &service.family;
    Some(match (service.stage, &service.task) {
        (Stage::Stable, Some(id)) if service.is_job => format!(
            "{name} has completed; `quorate logs {}` shows its output",
            short_task(id)
        ),
        (Stage::Stable, _) if service.is_job || has_completed => format!("{name} has completed"),
        (Stage::Stable, _) => format!("{name} is stable, with {} running", service.running_count),
        (Stage::Failed, _) => format!("{name} has failed: {}", service.detail),
        _ => return None,
    })
}

impl Watcher<'_> {
    async fn run(&mut self) -> Result<Project> {
        let mut pause = POLL_MIN;
        loop {
            match lookup::describe(&self.client, &self.submission.name).await {
                Err(failure)
                    if failure.code == Exit::Unreachable as u8
                        && self.progressed_at.elapsed() < self.timeout =>
                {
                    self.client.skip_endpoint();
                }
                Ok(None) if self.submission.action == Action::Down => return Ok(Project::default()),
                other => {
                    let project = other?.unwrap_or_default();
                    if self.number == 0 || self.is_done(&project).await? {
                        return Ok(project);
                    }
                    self.report_waiting(&project)?;
                }
            }
            sleep(pause).await;
            pause = POLL_MAX.min(pause * 2);
        }
    }

    fn say(&self, line: &str) -> Result<()> {
        match self.output {
            Format::Table => print(&format!("{}\n", escape::value(line))),
            Format::Json => Ok(()),
        }
    }

    async fn is_done(&mut self, project: &Project) -> Result<bool> {
        let own = project.versions.iter().find(|it| it.number == self.number);
        let Some(version) = own.filter(|it| it.status != Status::Superseded) else {
            let what = match project.versions.iter().rfind(|it| it.number > self.number) {
                Some(it) if it.action == Action::Down => format!(
                    "version {} was superseded, because {} took the project down",
                    self.number, it.submitted_by
                ),
                Some(it) => format!(
                    "version {} was superseded by version {}, which {} submitted from {}",
                    self.number, it.number, it.submitted_by, it.origin
                ),
                None => "the project was removed, or the control plane was restored, before the change was complete".to_owned(),
            };
            return Err(Failure::new(Exit::Failed, what).next(format!(
                "quorate project history -p {}",
                self.submission.name
            )));
        };
        if version.status == Status::Failed {
            return Err(self.failure(project, version).await);
        }
        if version.action != Action::Down {
            self.report_stages(project)?;
        }
        let has_begun = project.waiting_for.is_none()
            && project.services.iter().all(|it| it.stage > Stage::Waiting);
        Ok(version.status == Status::Applied || !self.waits && has_begun)
    }

    fn report_stages(&mut self, project: &Project) -> Result<()> {
        for service in project
            .services
            .iter()
            .filter(|it| it.stage != Stage::Waiting)
        {
            let before = self.stages.insert(service.name.clone(), service.stage);
            if before.is_none() {
                self.progressed_at = Instant::now();
            }
            // A service that may complete lowers its desired count when it does.
            let mut wanted = self
                .submission
                .specification
                .iter()
                .flat_map(|it| &it.services);
            let has_completed = service.desired_count == 0
                && wanted.any(|it| {
                    it.name == service.name
                        && it.replicas > Some(0)
                        && quorate_compose::may_complete(it)
                });
            if before != Some(service.stage)
                && let Some(line) = outcome(service, has_completed)
            {
                self.say(&line)?;
            }
        }
        Ok(())
    }

    /// Says from time to time what the change is waiting for, and fails after the timeout.
    fn report_waiting(&mut self, project: &Project) -> Result<()> {
        let busy = Vec::from_iter(
            project
                .services
                .iter()
                .filter(|it| (Stage::Pending..Stage::Stable).contains(&it.stage)),
        );
        let other = project.waiting_for.as_ref().map_or_else(
            || "the cluster is applying the change".to_owned(),
            |it| format!("the cluster waits for {it}"),
        );
        let mut lines = Vec::from_iter(busy.iter().map(|it| (&it.family, it.detail.as_str())));
        if lines.is_empty() || project.waiting_for.is_some() {
            lines.push((&project.name, &other));
        }
        if self.progressed_at.elapsed() > self.timeout {
            let (name, detail) = lines[0];
            let goal = if self.submission.action == Action::Down {
                "removed"
            } else {
                "stable"
            };
            return Err(Failure::new(
                Exit::WaitTimedOut,
                format!(
                    "{name} is not {goal} after {} s: {detail}",
                    self.timeout.as_secs()
                ),
            ));
        }
        if Instant::now() > self.report_at {
            self.report_at = Instant::now() + REPORT_EVERY;
            for (name, detail) in lines {
                self.say(&format!("waiting for {name}: {detail}"))?;
            }
        }
        Ok(())
    }

    async fn failure(&self, project: &Project, version: &Version) -> Failure {
        let Some(id) = &version.failed_task else {
            return Failure::new(Exit::Failed, &version.reason)
                .next(format!("quorate ps -p {}", project.name));
        };
        let task = ecs::Task {
            cluster_arn: project.cluster.clone(),
            task_arn: id.clone(),
            ..ecs::Task::default()
        };
        let output = last_lines(&self.client, &task).await.unwrap_or_default();
        let command = if output.is_empty() {
            "task describe"
        } else {
            "logs"
        };
        Failure::new(
            Exit::Failed,
            format!("{}{output}", version.reason.trim_end()),
        )
        .next(format!(
            "quorate {command} {id} --cluster {}",
            project.cluster
        ))
    }
}
