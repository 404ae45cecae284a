//! `quorate logs`: the merged output of a Compose project, of services, or of tasks.

use std::collections::VecDeque;
use std::io::{self, Write as _};
use std::time::Duration;

use clap::Args;
use jiff::Timestamp;
use quorate_client::Client;
use quorate_operations::{admin, ecs};
use quorate_resources::span::Span;

use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::commands::ClientArgs;
use crate::commands::compose::Scope;
use crate::escape;
use crate::failure::{Exit, Failure};
use crate::render::Format;
use crate::response::Requests;
use crate::target::{Target, TargetArgs};

pub(crate) const POLL: Duration = Duration::from_millis(200);
/// How long reading is retried while no node answers.
const OUTAGE_LIMIT: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

#[derive(Args, Debug)]
pub(crate) struct LogsArgs {
    /// A service's name in the Compose file or in the cluster, or a task's id, unique id prefix or ARN [default: every service of the project]
    #[arg(value_name = "SERVICE|TASK")]
    targets: Vec<String>,
    #[command(flatten)]
    scope: Scope,
    /// Keep printing new lines, also those of tasks that start later
    #[arg(long, short)]
    follow: bool,
    /// Show only lines since this time. Give an age such as 10m or 2d, or an RFC 3339 time
    #[arg(long, value_name = "WHEN", value_parser = since)]
    since: Option<i64>,
    /// Begin with only the newest N lines
    #[arg(long, short = 'n', value_name = "N", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    tail: Option<u32>,
    /// Show only lines that match this regular expression. Start it with (?i) to ignore case
    #[arg(long, value_name = "REGEX", allow_hyphen_values = true)]
    grep: Option<String>,
    /// Put the time before each line
    #[arg(long, short)]
    timestamps: bool,
}

/// Parses an age or an RFC 3339 time into Unix milliseconds.
pub(crate) fn since(text: &str) -> Result<i64, String> {
    let ago = || {
        Timestamp::now()
            .checked_sub(Span::parse_age(text)?.duration())
            .ok()
    };
    text.parse()
        .ok()
        .or_else(ago)
        .map(Timestamp::as_millisecond)
        .ok_or_else(|| {
            "expected a span such as 30s, 10m or 2d, or a time such as 2026-01-31T12:00:00Z"
                .to_owned()
        })
}

/// Reads the responses of ReadTaskLogs one after the other.
pub(crate) struct LogReader<'a> {
    client: &'a Client,
    request: admin::ReadTaskLogs,
    warned: Vec<String>,
    has_answered: bool,
}

impl<'a> LogReader<'a> {
    pub(crate) fn new(client: &'a Client, request: admin::ReadTaskLogs) -> Self {
        Self {
            client,
            request,
            warned: Vec::new(),
            has_answered: false,
        }
    }

    /// Reads the next page, and prints each warning once. After the first response, it retries through an election or a node failure.
    pub(crate) async fn next(&mut self) -> Result<admin::LogPage, Failure> {
        let deadline = Instant::now() + OUTAGE_LIMIT;
        let page: admin::LogPage = loop {
            match self.client.request(&self.request).await {
                Err(error)
                    if self.has_answered && error.is_passing() && Instant::now() < deadline =>
                {
                    sleep(RETRY_PAUSE).await;
                }
                other => break other?,
            }
        };
        self.request.next_token = Some(page.next_token.clone());
        self.has_answered = true;
        for warning in &page.warnings {
            if !self.warned.iter().any(|known| known == warning) {
                warn(warning);
                self.warned.push(warning.to_owned());
            }
        }
        Ok(page)
    }
}

pub(crate) fn warn(text: &str) {
    let _ = writeln!(io::stderr(), "quorate: {}", escape::value(text));
}

/// Selects the fields that are printed before each log line.
#[derive(Clone, Copy, Default)]
pub(crate) struct Prefix {
    pub(crate) time: bool,
    pub(crate) task: bool,
    pub(crate) container: bool,
}

impl Prefix {
    /// Renders an event as text, or as one line of JSON.
    pub(crate) fn render_as(self, format: Format, event: &admin::LogEvent) -> String {
        if format == Format::Json {
            escape::lines(&format!("{}\n", json!(event)))
        } else {
            self.render(event)
        }
    }

    /// Every line of the event, with control characters escaped.
    fn render(self, event: &admin::LogEvent) -> String {
        let time = self
            .time
            .then_some(event.timestamp)
            .and_then(|ms| Timestamp::from_millisecond(ms).ok());
        let parts = [
            time.map(|time| format!("{time:.3} ")),
            self.task
                .then(|| format!("{} ", quorate_presentation::short_task(&event.task_id))),
            self.container.then(|| event.container.clone() + " | "),
        ];
        let prefix = escape::value(&parts.into_iter().flatten().collect::<String>());
        event
            .message
            .split('\n')
            .map(|line| format!("{prefix}{}\n", escape::lines(line)))
            .collect()
    }
}

/// The output of one service or task.
struct Stream<'a> {
    reader: LogReader<'a>,
    prefix: Prefix,
    unprinted: VecDeque<admin::LogEvent>,
    has_more: bool,
}

async fn open<'a>(
    client: &'a Client,
    args: &LogsArgs,
    target: &TargetArgs,
) -> Result<Stream<'a>, Failure> {
    let mut request = admin::ReadTaskLogs {
        cluster: Some(target.cluster.clone()),
        container: target.container.as_deref().unwrap_or_default().to_owned(),
        start_time: args.since.unwrap_or(0),
        accepts_partial: !args.follow,
        tail: args.tail,
        grep: args.grep.as_deref().unwrap_or_default().to_owned(),
        ..Default::default()
    };
    let (containers, is_service) = match target.resolve(client).await? {
        Target::Service(service) => {
            request.service = service;
            (None, true)
        }
        Target::Task(id) => {
            request.task.clone_from(&id);
            (containers_of(client, target, &id).await?, false)
        }
    };
    let is_named = target.container.is_some();
    let is_merged = is_service || args.targets.len() != 1;
    let prefix = Prefix {
        time: args.timestamps,
        task: is_merged,
        container: is_merged || !is_named && containers.is_none_or(|count| count > 1),
    };
    Ok(Stream {
        reader: LogReader::new(client, request),
        prefix,
        unprinted: VecDeque::new(),
        has_more: true,
    })
}

impl Stream<'_> {
    fn needs_page(&self) -> bool {
        self.has_more && self.unprinted.is_empty()
    }
}

/// Renders events in the order of their times, until a stream's next event is not read yet.
fn merge(streams: &mut [Stream<'_>], format: Format) -> String {
    let mut lines = String::new();
    while !streams.iter().any(Stream::needs_page)
        && let Some(oldest) = streams
            .iter_mut()
            .filter(|it| !it.unprinted.is_empty())
            .min_by_key(|it| it.unprinted[0].timestamp)
        && let Some(event) = oldest.unprinted.pop_front()
    {
        lines += &oldest.prefix.render_as(format, &event);
    }
    lines
}

pub(crate) async fn run(args: &LogsArgs, client_args: &ClientArgs) -> Result<(), Failure> {
    let client = client_args.access.client()?;
    let mut streams = Vec::new();
    for name in &args.targets {
        streams.push(open(&client, args, &args.scope.target(&client, name).await?).await?);
    }
    if args.targets.is_empty() {
        for target in args.scope.all_targets(&client).await? {
            match open(&client, args, &target).await {
                // The service is not deployed yet, or the job's output has expired.
                Err(failure) if failure.code == Exit::NotFound as u8 => {}
                other => streams.push(other?),
            }
        }
    }
    let mut is_empty = true;
    while !streams.is_empty() {
        for stream in streams.iter_mut().filter(|it| it.needs_page()) {
            let page = stream.reader.next().await?;
            stream.has_more = page.has_more;
            stream.unprinted = page.events.into();
        }
        let lines = merge(&mut streams, client_args.output);
        match io::stdout().write_all(lines.as_bytes()) {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(()),
            other => other?,
        }
        is_empty &= lines.is_empty();
        match (streams.iter().any(|it| it.has_more), args.follow) {
            (true, _) => {}
            (false, true) => {
                sleep(POLL).await;
                streams.iter_mut().for_each(|it| it.has_more = true);
            }
            (false, false) => break,
        }
    }
    if is_empty && client_args.output == Format::Table {
        warn("no lines were found");
    }
    Ok(())
}

/// How many containers a task has; `None` if the cluster has forgotten it and only its logs are left.
async fn containers_of(
    client: &Client,
    target: &TargetArgs,
    id: &str,
) -> Result<Option<usize>, Failure> {
    let mut described = if id.len() == 32 {
        client
            .request(&ecs::DescribeTasks {
                cluster: target.cluster.clone(),
                tasks: vec![id.to_owned()],
                ..Default::default()
            })
            .await?
    } else {
        ecs::DescribeTasksResponse::default()
    };
    let task = described.tasks.pop().unwrap_or_default();
    let names: Vec<String> = task
        .value
        .containers
        .into_iter()
        .map(|one| one.name)
        .collect();
    if names.is_empty() {
        let any = client
            .request(&admin::ReadTaskLogs {
                cluster: Some(target.cluster.clone()),
                task: id.to_owned(),
                tail: Some(1),
                accepts_partial: true,
                ..Default::default()
            })
            .await?;
        return if any.events.is_empty() {
            Err(target.not_found())
        } else {
            Ok(None)
        };
    }
    match target
        .container
        .as_ref()
        .filter(|name| !names.contains(name))
    {
        Some(name) => {
            Err(
                Failure::new(Exit::NotFound, format!("the task has no container {name}")).next(
                    format!("choose one of its containers: {}", names.join(", ")),
                ),
            )
        }
        None => Ok(Some(names.len())),
    }
}

/// The end of a task's output, indented, for an error message.
pub(crate) async fn last_lines(client: &Client, task: &ecs::Task) -> Result<String, Failure> {
    let request = admin::ReadTaskLogs {
        cluster: Some(task.cluster_arn.clone()),
        task: task
            .task_arn
            .rsplit('/')
            .next()
            .unwrap_or_default()
            .to_owned(),
        tail: Some(5),
        accepts_partial: true,
        ..Default::default()
    };
    let page = client.request(&request).await?;
    Ok(page
        .events
        .iter()
        .map(|it| format!("\n  | {:.300}", it.message))
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::response::example;

    #[test]
    fn each_line_of_an_event_has_the_prefix_and_no_escape_sequence() {
        let event = json!({"timestamp": 1500, "taskId": "0123456789", "container": "web", "message": "a\u{1b}[2J\n\tb"});
        let prefix = "1970-01-01T00:00:01.500Z 0123456789 web | ";
        assert_eq!(
            Prefix {
                time: true,
                task: true,
                container: true
            }
            .render(&example(event)),
            format!("{prefix}a\\u001b[2J\n{prefix}\tb\n")
        );
    }

    #[test]
    fn since_takes_spans_and_times() {
        assert_eq!(since("1970-01-01T00:00:02Z"), Ok(2000));
        assert!(
            since("2d").is_ok_and(|ms| (Timestamp::now().as_millisecond() - ms) / 3_600_000 == 48)
        );
        assert!(since("soon").is_err() && since("10").is_err());
    }
}
