//! ReadTaskLogs, a Quorate extension: reads the output of a service or of one task, across all log groups.
//!
//! To follow the output, a caller sends each response's token with its next request. A *round* returns, in time order, the events
//! between two snapshots of the sources' positions. The next round starts at the second snapshot, so an event that arrives late
//! is neither missed nor repeated.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use prost::Message as _;
use quorate_aws::exception::Exception;
use quorate_aws::input::Input;
use quorate_logstore::Pattern;
use quorate_operations::admin;
use quorate_operations::admin::ReadTaskLogs;
use quorate_proto::monitoring::{LogPage, LogQuery};
use quorate_services_base::context::{Context, json_body};
use quorate_services_base::ecs_state::clusters;
use quorate_services_base::monitoring::Monitoring;

use super::scan::{scan_until_full, source_of};

/// The maximum number of scans for `tail`, each of about a second. They run in one call, because a token cannot resume a search
/// for the newest events.
const TAIL_ROUNDS_MAX: usize = 10;
/// The token has two positions for each container, and has to fit into a request.
const CONTAINERS_MAX: usize = 15_000;

pub async fn read(
    cx: &Context<'_>,
    nodes: &dyn Monitoring,
    input: Input,
) -> Result<Bytes, Exception> {
    let request: ReadTaskLogs = input.read()?;
    validate(&request)?;
    let cursor = request.next_token.as_deref().map(decode).transpose()?;
    let tail = request.tail.filter(|_| cursor.is_none());
    let LogQuery {
        from, until, after, ..
    } = cursor.unwrap_or_default();
    let query = LogQuery {
        cluster: clusters::existing(cx, request.cluster.as_deref())?
            .name
            .to_string(),
        service: request.service,
        task_prefix: request.task,
        container: request.container,
        start_ms: request.start_time,
        end_ms: request.end_time,
        regex: request.grep,
        backward: tail.is_some(),
        limit: tail.unwrap_or(0),
        from: Some(from.unwrap_or_default()),
        until,
        after,
        ..LogQuery::default()
    };
    let mut warnings = Vec::new();
    let mut page = scan_until_full(
        nodes,
        &query,
        if query.backward { TAIL_ROUNDS_MAX } else { 0 },
        request.accepts_partial.then_some(&mut warnings),
    )
    .await?;
    if page
        .ends
        .as_ref()
        .is_some_and(|ends| ends.ends.len() > CONTAINERS_MAX)
    {
        return Err(Exception::invalid_parameter(format!(
            "More than {CONTAINERS_MAX} containers have output in this period. Give a later start time (--since)."
        )));
    }
    if query.backward {
        page.events.reverse();
        if page.resume_after.take().is_some() && page.events.len() < query.limit as usize {
            warnings.push(format!(
                "The search ended at its limit of size or time, after the newest {} lines. Leave out --tail to search everything.",
                page.events.len()
            ));
        }
    }
    if page.damaged_blocks > 0 {
        warnings.push("A node has a damaged log block. Its lines are missing unless the second copy is intact.".to_owned());
    }
    Ok(json_body(&render(&query, &page, warnings)))
}

fn validate(request: &ReadTaskLogs) -> Result<(), Exception> {
    if request.service.is_empty() && request.task.is_empty() {
        return Err(Exception::invalid_parameter(
            "A service or a task is required.",
        ));
    }
    if request
        .tail
        .is_some_and(|tail| !(1..=quorate_logstore::PAGE_EVENTS_MAX).contains(&tail))
    {
        return Err(Exception::invalid_parameter(
            "tail must be between 1 and 10000.",
        ));
    }
    Pattern::default()
        .and_regex(&request.grep)
        .map_err(|why| Exception::invalid_parameter(format!("grep: {why}")))?;
    Ok(())
}

fn render(query: &LogQuery, page: &LogPage, warnings: Vec<String>) -> admin::LogPage {
    let events = page.events.iter().filter_map(|event| {
        let (key, source) = (event.key?, source_of(page, event.key?)?);
        Some(admin::LogEvent {
            timestamp: key.time_ms,
            task_id: source.task.clone(),
            container: source.container.clone(),
            is_stderr: event.is_stderr,
            message: event.message.clone(),
        })
    });
    let has_ended = |id: &u64| page.resume_after.is_none() && page.ended.binary_search(id).is_ok();
    let ended = page
        .sources
        .iter()
        .filter(|source| has_ended(&source.id))
        .map(|source| admin::EndedLog {
            task_id: source.task.clone(),
            container: source.container.clone(),
        });
    admin::LogPage {
        events: events.collect(),
        ended: ended.collect(),
        warnings,
        has_more: page.resume_after.is_some(),
        next_token: URL_SAFE_NO_PAD.encode(next_cursor(query, page).encode_to_vec()),
    }
}

fn decode(token: &str) -> Result<LogQuery, Exception> {
    let cursor = URL_SAFE_NO_PAD
        .decode(token)
        .ok()
        .and_then(|bytes| LogQuery::decode(&bytes[..]).ok());
    cursor.ok_or_else(|| Exception::invalid_parameter("Invalid token."))
}

fn next_cursor(query: &LogQuery, page: &LogPage) -> LogQuery {
    let until = page.ends.clone();
    if page.resume_after.is_some() {
        return LogQuery {
            from: query.from.clone(),
            until,
            after: page.resume_after,
            ..LogQuery::default()
        };
    }
    let mut from = query.from.clone().unwrap_or_default();
    for (source, end) in until.unwrap_or_default().ends {
        let known = from.ends.entry(source).or_default();
        *known = end.max(*known);
    }
    LogQuery {
        from: Some(from),
        ..LogQuery::default()
    }
}
