//! `quorate down`, `rollback` and `project`: the commands that need only a project's name.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use quorate_client::Client;
use quorate_compose::Notes;
use quorate_operations::project;
use quorate_operations::project::{Action, ProjectList, Query, Submission, Version};
use serde_json::json;

use super::lookup::{self, ProjectArgs};
use super::watch::{self, ChangeArgs, Preview};
use super::{Result, invalid, refusal};
use crate::commands::ClientArgs;
use crate::commands::inspect::logs::warn;
use crate::commands::workloads::volume::jobs::confirm;
use crate::render::{Format, row, show, show_text, table, time};
use crate::response::Requests;

#[derive(Args, Debug)]
pub(crate) struct DownArgs {
    /// The Compose file
    file: Option<PathBuf>,
    #[command(flatten)]
    project: ProjectArgs,
    #[command(flatten)]
    change: ChangeArgs,
    /// Also delete the project's named and anonymous volumes, after asking. External volumes, mounted directories and volumes that the file no longer has are kept
    #[arg(long, short)]
    volumes: bool,
    /// Delete the volumes without asking
    #[arg(long, short, requires = "volumes")]
    yes: bool,
    /// Accepted as in Docker Compose. Every service of the project is always removed
    #[arg(long = "remove-orphans")]
    _remove_orphans: bool,
}

#[derive(Args, Debug)]
pub(crate) struct RollbackArgs {
    /// The version to return to, from `quorate project history` [default: the last version that was applied before the newest]
    #[arg(long, value_name = "NUMBER")]
    to: Option<u64>,
    #[command(flatten)]
    project: ProjectArgs,
    #[command(flatten)]
    change: ChangeArgs,
    /// Wait only for services that others depend on
    #[arg(long, short)]
    detach: bool,
    /// Roll back despite warnings that data could be lost or a service could be unreachable
    #[arg(long)]
    accept_risks: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ProjectCommand {
    /// List the projects
    Ls {
        /// List only the projects of this cluster
        #[arg(long)]
        cluster: Option<String>,
    },
    /// List the last versions of a project, newest first
    History(ProjectArgs),
}

async fn preview(client: &Client, submission: &Submission, output: Format) -> Result<Preview> {
    let plan = watch::plan(client, submission).await?;
    let notes = Notes {
        risks: plan.risks.iter().cloned().collect(),
        ..Notes::default()
    };
    watch::check_risks(&notes, submission.accept_risks)?;
    let preview = Preview { notes, plan };
    preview.print(output)?;
    Ok(preview)
}

pub(super) async fn down(args: &DownArgs, client_args: &ClientArgs) -> Result<()> {
    if let Some(name) = args
        .file
        .as_ref()
        .filter(|it| (it.is_dir() || !it.exists()) && it.extension().is_none())
    {
        return Err(invalid(format!("there is no file {}", name.display())).next(super::STOP_HINT));
    }
    let named = args.project.named(args.file.clone())?;
    let client = client_args.access.client()?;
    args.project
        .check_origin(&client, args.file.clone())
        .await?;
    let mut submission = Submission {
        name: named.name,
        written_name: named.written_name,
        action: Action::Down,
        ..Submission::default()
    };
    if args.volumes {
        let found = lookup::describe(&client, &submission.name).await?;
        let own = found
            .filter(|it| it.written_name.is_empty() || it.written_name == submission.written_name);
        let own = own.unwrap_or_default();
        for volume in own.volumes {
            if volume.is_disposable {
                submission.delete_volumes.insert(volume.name);
            } else {
                warn(&format!(
                    "the volume {0} is kept, because it is external, a mounted directory or no longer in the file. To delete it, run: quorate volume delete {0} --cluster {1}",
                    volume.name, own.cluster
                ));
            }
        }
    }
    let preview = preview(&client, &submission, client_args.output).await?;
    if preview.plan.changes.is_empty()
        && matches!(lookup::describe(&client, &submission.name).await, Ok(None))
    {
        warn(&format!(
            "no project has the name {}. To list the projects, run: quorate project ls",
            submission.name
        ));
    }
    if !submission.delete_volumes.is_empty() && !args.yes && !args.change.dry_run {
        let names = Vec::from_iter(submission.delete_volumes.clone()).join(", ");
        confirm(&format!(
            "Delete the data in {}?",
            crate::escape::value(&names)
        ))?;
    }
    args.change
        .apply(client_args, &submission, preview, true)
        .await
}

pub(super) async fn roll_back(args: &RollbackArgs, client_args: &ClientArgs) -> Result<()> {
    let client = client_args.access.client()?;
    let submission = Submission {
        name: args.project.deployed(&client).await?.name,
        action: Action::Rollback,
        to_version: args.to,
        accept_risks: args.accept_risks,
        ..Submission::default()
    };
    let preview = preview(&client, &submission, client_args.output).await?;
    args.change
        .apply(client_args, &submission, preview, !args.detach)
        .await
}

const HEADS: [&str; 5] = ["VERSION", "CHANGE", "STATUS", "SUBMITTED", "FROM"];

fn cells(version: &Version) -> Vec<String> {
    let change = match (version.action, version.restores) {
        (_, Some(number)) => format!("rollback to {number}"),
        (Action::Down, _) => "down".to_owned(),
        _ => version
            .only
            .iter()
            .fold("up".to_owned(), |all, it| format!("{all} {it}")),
    };
    let status = format!("{:?}", version.status).to_uppercase();
    row![
        version.number,
        change,
        status,
        time(version.submitted_at),
        version.origin.to_string().trim_matches(':')
    ]
}

pub(super) async fn list(command: &ProjectCommand, client_args: &ClientArgs) -> Result<()> {
    let client = client_args.access.client()?;
    match command {
        ProjectCommand::Ls { cluster } => {
            let found = client
                .request_json(&project::DescribeProjects(Query {
                    cluster: cluster.clone(),
                    ..Default::default()
                }))
                .await
                .map_err(refusal)?;
            show(client_args.output, &found, |found: &ProjectList| {
                let rows = found.projects.iter().map(|it| {
                    let name = if it.written_name.is_empty() {
                        &it.name
                    } else {
                        &it.written_name
                    };
                    let mut newest = it
                        .versions
                        .first()
                        .map_or_else(|| vec![String::new(); HEADS.len()], cells);
                    newest[2] = format!("{:?}", it.health).to_uppercase();
                    [row![name, it.cluster, it.services.len()], newest].concat()
                });
                table(
                    &[&["NAME", "CLUSTER", "SERVICES"], &HEADS[..]].concat(),
                    rows,
                )
            })
        }
        ProjectCommand::History(args) => {
            let query = Query {
                name: Some(args.deployed(&client).await?.name),
                with_details: true,
                ..Query::default()
            };
            let found: ProjectList = client
                .request(&project::DescribeProjects(query))
                .await
                .map_err(refusal)?;
            let versions = Vec::from_iter(found.projects.into_iter().flat_map(|it| it.versions));
            let rows = versions
                .iter()
                .map(|it| [cells(it), row![it.submitted_by, it.reason]].concat());
            let text = table(&[&HEADS[..], &["BY", "REASON"]].concat(), rows);
            show_text(client_args.output, &json!({"versions": versions}), &text)
        }
    }
}
