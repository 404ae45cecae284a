//! `quorate schedule`: tasks that start at set times, and the runs of EventBridge rules.

mod create;
mod view;

use clap::{Args, Subcommand};
use quorate_client::Client;
use quorate_operations::{admin, events, scheduler};
use quorate_resources::without_nulls;

use crate::commands::ClientArgs;
use crate::failure::{Exit, Failure};
use crate::render::{show, show_text};
use crate::response::Requests;

/// The subcommands for schedules.
#[derive(Debug, Subcommand)]
pub(crate) enum ScheduleCommand {
    /// Create a schedule that starts a task at set times
    Create(Box<create::CreateArgs>),
    /// List schedules and rules, with their next and last runs
    Ls,
    /// Show the next occurrences and the recent runs
    Describe(Named),
    /// Start a run now, even if the schedule is paused
    Run(Named),
    /// Pause a schedule, so that it starts no runs
    Pause(Named),
    /// Resume a paused schedule from its next occurrence
    Resume(Named),
    /// Delete a schedule and its history. Running tasks are not stopped
    Rm(Named),
}

#[derive(Args, Debug)]
pub(crate) struct Named {
    /// Name of the schedule, as NAME or GROUP/NAME. Use rule:NAME for an EventBridge rule
    #[arg(value_parser = Source::parse)]
    name: Source,
}

#[derive(Clone, Debug)]
enum Source {
    Schedule { group: String, name: String },
    Rule(String),
}

impl Source {
    fn parse(text: &str) -> Result<Self, String> {
        let (group, name) = text.split_once('/').unwrap_or(("default", text));
        match text.strip_prefix("rule:") {
            Some(name) => Ok(Self::Rule(name.to_owned())),
            None if name.is_empty() || group.is_empty() => Err("the name is empty".to_owned()),
            None => Ok(Self::Schedule {
                group: group.to_owned(),
                name: name.to_owned(),
            }),
        }
    }

    /// How Quorate's own operations name this schedule or rule.
    fn id(&self) -> String {
        match self {
            Self::Schedule { group, name } => format!("schedule/{group}/{name}"),
            Self::Rule(name) => format!("rule/{name}"),
        }
    }
}

pub(crate) async fn run(command: ScheduleCommand, client_args: &ClientArgs) -> Result<(), Failure> {
    let client = client_args.access.client()?;
    let source = match command {
        ScheduleCommand::Ls => {
            let all = admin::ScheduleList {
                schedules: client
                    .all_pages(admin::DescribeSchedules::default())
                    .await?,
                next_token: None,
            };
            return show_text(
                client_args.output,
                &without_nulls(&all),
                &view::schedules_table(&all),
            );
        }
        ScheduleCommand::Run(Named { name }) => {
            describe(&client, &name).await?;
            return show(
                client_args.output,
                &client
                    .request_json(&admin::RunSchedule { source: name.id() })
                    .await?,
                view::queued,
            );
        }
        ScheduleCommand::Rm(Named { name }) => {
            let last = describe(&client, &name).await?;
            let schedule = last.schedules.last().cloned().unwrap_or_default();
            remove(&client, &name, &schedule).await?;
            let name = quorate_presentation::schedule::name(&schedule);
            return show_text(client_args.output, &last, &format!("deleted {name}\n"));
        }
        ScheduleCommand::Create(args) => create::run(&args, &client).await?,
        ScheduleCommand::Describe(Named { name }) => name,
        ScheduleCommand::Pause(Named { name }) => switch(&client, name, false).await?,
        ScheduleCommand::Resume(Named { name }) => switch(&client, name, true).await?,
    };
    show(
        client_args.output,
        &describe(&client, &source).await?,
        view::in_full,
    )
}

async fn describe(
    client: &Client,
    source: &Source,
) -> Result<quorate_operations::WithJson<admin::ScheduleList>, Failure> {
    client
        .request_json(&admin::DescribeSchedules {
            source: Some(source.id()),
            ..Default::default()
        })
        .await
        .map_err(|error| match error.code() {
            Some("ResourceNotFoundException") => {
                Failure::new(Exit::NotFound, error.to_string()).next("quorate schedule ls")
            }
            _ => error.into(),
        })
}

async fn switch(client: &Client, source: Source, is_enabled: bool) -> Result<Source, Failure> {
    describe(client, &source).await?;
    match &source {
        Source::Rule(name) if is_enabled => {
            client
                .request(&events::EnableRule { name: name.clone() })
                .await?
        }
        Source::Rule(name) => {
            client
                .request(&events::DisableRule { name: name.clone() })
                .await?
        }
        Source::Schedule { group, name } => {
            let schedule = client
                .request(&scheduler::GetSchedule {
                    group_name: group.clone(),
                    name: name.clone(),
                })
                .await?;
            client.request(&schedule.with_state(is_enabled)).await?
        }
    };
    Ok(source)
}

async fn remove(
    client: &Client,
    source: &Source,
    schedule: &admin::Schedule,
) -> Result<quorate_operations::Empty, Failure> {
    Ok(match source {
        Source::Schedule { group, name } => {
            client
                .request(&scheduler::DeleteSchedule {
                    group_name: group.clone(),
                    name: name.clone(),
                })
                .await?
        }
        Source::Rule(name) => {
            if !schedule.targets.is_empty() {
                let ids: Vec<_> = schedule
                    .targets
                    .iter()
                    .filter_map(|target| target.id.clone())
                    .collect();
                client
                    .request(&events::RemoveTargets {
                        rule: name.clone(),
                        ids: ids.clone(),
                    })
                    .await?;
            }
            client
                .request(&events::DeleteRule { name: name.clone() })
                .await?
        }
    })
}
