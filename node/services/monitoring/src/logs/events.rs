//! PutLogEvents, GetLogEvents and FilterLogEvents.

use quorate_aws::exception::Exception;
use quorate_logstore::{BlockBuilder, Line, Pattern};
use quorate_proto::monitoring::{Event, EventKey, LogQuery, Source};
use quorate_services_base::context::Context;
use quorate_services_base::monitoring::Monitoring;
use quorate_services_base::records::Record;
use quorate_services_base::request::{Given as _, members};

use super::rows::{self, DAY_MS, Group, Stream};
use super::scan::{scan, source_of};
use super::streams;
use super::types::*;

/// CloudWatch's limits of a batch.
const BATCH_BYTES_MAX: usize = 1 << 20;
const EVENT_OVERHEAD_BYTES: usize = 26;
const AGE_MS_MAX: i64 = 14 * DAY_MS;
const FUTURE_MS_MAX: i64 = 2 * 3_600_000;
/// FilterLogEvents hides new output of tasks for this long, so that the output of all instances can arrive. Otherwise `aws logs
/// tail` would miss late events, because it never asks for events older than the newest that it has seen.
const HOLDBACK_MS: i64 = 2_000;

pub(super) async fn put(
    cx: &Context<'_>,
    nodes: &dyn Monitoring,
    request: PutLogEventsRequest,
) -> Result<PutLogEventsResponse, Exception> {
    let (group, name) = (
        rows::find(cx, &request.log_group_name)?,
        request.log_stream_name.required("logStreamName")?,
    );
    let stream = group
        .part::<Stream>(cx.state, name)
        .filter(|stream| stream.created_at.is_some())
        .ok_or_else(|| rows::not_found("stream"))?;
    let events = Vec::from_iter(
        request
            .log_events
            .iter()
            .map(|event| (event.timestamp, event.message.as_str())),
    );
    // CloudWatch ignores the token too.
    let _ = request.sequence_token;
    check_batch(&events)?;
    let now_ms = cx.now.0 as i64;
    let before = |time_ms: i64| events.partition_point(|(time, _)| *time < time_ms);
    let (too_old, expired, too_new) = (
        before(now_ms - AGE_MS_MAX),
        before(group.data.oldest_ms(cx.now)),
        before(now_ms + FUTURE_MS_MAX),
    );
    let accepted = &events[too_old.max(expired)..too_new];
    if let [first, .., last] = accepted
        && last.0 - first.0 > DAY_MS
    {
        return Err(Exception::invalid_parameter(
            "The batch of log events in a single PutLogEvents request cannot span more than 24 hours.",
        ));
    }
    let (first_seq, mut block) = (
        nodes.reserve_sequence(accepted.len() as u64),
        BlockBuilder::default(),
    );
    for (seq, (time_ms, message)) in (first_seq..).zip(accepted) {
        block.push(Line {
            seq,
            time_ms: *time_ms,
            is_stderr: false,
            message: message.as_bytes(),
        });
    }
    if !block.is_empty() {
        let source = Source {
            id: rows::derived_id(&[group.id(), name, &cx.node.to_string()]),
            group: group.id().to_owned(),
            group_id: group.data.id,
            stream: name.to_owned(),
            generation: stream.generation,
            ..Source::default()
        };
        nodes.append(block.finish(source, now_ms)).await?;
    }
    let rejected = RejectedLogEventsInfo {
        too_old_log_event_end_index: (too_old > 0).then_some(too_old as i64),
        expired_log_event_end_index: (expired > 0).then_some(expired as i64),
        too_new_log_event_start_index: (too_new < events.len()).then_some(too_new as i64),
    };
    Ok(PutLogEventsResponse {
        next_sequence_token: first_seq.to_string(),
        rejected_log_events_info: (accepted.len() < events.len()).then_some(rejected),
    })
}

fn check_batch(events: &[(i64, &str)]) -> Result<(), Exception> {
    let bytes: usize = events
        .iter()
        .map(|(_, message)| message.len() + EVENT_OVERHEAD_BYTES)
        .sum();
    Err(Exception::invalid_parameter(if bytes > BATCH_BYTES_MAX {
        format!("Upload too large: {bytes} bytes exceeds limit of {BATCH_BYTES_MAX}")
    } else if !events.is_sorted_by_key(|(time, _)| *time) {
        "Log events in a single PutLogEvents request must be in chronological order.".to_owned()
    } else {
        return Ok(());
    }))
}

/// An `eventId`, and the body of a token.
fn key_text(key: EventKey) -> String {
    format!(
        "{:019}{:020}{:020}",
        key.time_ms.max(0),
        key.seq,
        key.source
    )
}

/// Whether a token goes backward, and the event that it continues after.
fn parse_token(token: &str) -> Result<(bool, EventKey), Exception> {
    let parse = || {
        let (direction, key) = token
            .split_once('/')
            .filter(|(direction, _)| ["f", "b"].contains(direction))?;
        Some((
            direction == "b",
            EventKey {
                time_ms: key.get(..19)?.parse().ok()?,
                seq: key.get(19..39)?.parse().ok()?,
                source: key.get(39..)?.parse().ok()?,
            },
        ))
    };
    parse().ok_or_else(|| Exception::invalid_parameter("The specified nextToken is invalid."))
}

fn token(is_backward: bool, key: EventKey) -> String {
    format!("{}/{}", if is_backward { 'b' } else { 'f' }, key_text(key))
}

/// The members that GetLogEvents and FilterLogEvents share.
struct Range {
    next_token: Option<String>,
    start_from_head: Option<bool>,
    start_time: Option<i64>,
    end_time: Option<i64>,
    limit: Option<i64>,
    unmask: Option<bool>,
}

fn query(
    group: &Record<Group>,
    request: Range,
    is_backward_by_default: bool,
) -> Result<LogQuery, Exception> {
    let token = request.next_token.given().map(parse_token).transpose()?;
    let is_backward = request
        .start_from_head
        .map_or(is_backward_by_default, |from_head| !from_head);
    // Nothing is masked.
    let _ = request.unmask;
    Ok(LogQuery {
        group_id: group.data.id,
        start_ms: request.start_time.unwrap_or(0),
        end_ms: request.end_time,
        limit: request.limit.unwrap_or(0) as u32,
        backward: token.map_or(is_backward, |(is_backward, _)| is_backward),
        after: token.map(|(_, key)| key),
        ..LogQuery::default()
    })
}

/// Renders an event. Returns `None` for an empty message, which CloudWatch never returns.
fn render(event: &Event) -> Option<OutputLogEvent> {
    let time_ms = event.key.filter(|_| !event.message.is_empty())?.time_ms;
    Some(OutputLogEvent {
        timestamp: time_ms,
        message: event.message.clone(),
        ingestion_time: event.ingested_ms,
    })
}

pub(super) async fn get(
    cx: &Context<'_>,
    nodes: &dyn Monitoring,
    request: GetLogEventsRequest,
) -> Result<GetLogEventsResponse, Exception> {
    let (group, name) = (
        rows::find_either(cx, &request.log_group_name, &request.log_group_identifier)?,
        request.log_stream_name.required("logStreamName")?,
    );
    let mut query = query(
        &group,
        members!(request => Range { next_token, start_from_head, start_time, end_time, limit, unmask }),
        true,
    )?;
    (query.streams, query.end_ms) = (vec![name.to_owned()], query.end_ms.map(|end| end - 1));
    let mut page = scan(nodes, &query, None).await?;
    if page.events.is_empty()
        && !streams::is_of_started_task(cx, &group, name)
        && !streams::list(cx, nodes, &group, name)
            .await?
            .contains_key(name)
    {
        return Err(rows::not_found("stream"));
    }
    let key_of = |event: Option<&Event>| event.and_then(|event| event.key);
    // At the end of the stream, the token for the query's direction equals the token that the caller sent.
    let onward = page
        .resume_after
        .or(key_of(page.events.last()))
        .or(query.after)
        .unwrap_or_default();
    let back = key_of(page.events.first()).unwrap_or(if query.backward {
        EventKey::default()
    } else {
        EventKey {
            seq: onward.seq.saturating_add(1),
            ..onward
        }
    });
    let (forward, backward) = if query.backward {
        (back, onward)
    } else {
        (onward, back)
    };
    if query.backward {
        page.events.reverse();
    }
    Ok(GetLogEventsResponse {
        events: page.events.iter().filter_map(render).collect(),
        next_forward_token: token(false, forward),
        next_backward_token: token(true, backward),
    })
}

pub(super) async fn filter(
    cx: &Context<'_>,
    nodes: &dyn Monitoring,
    request: FilterLogEventsRequest,
) -> Result<FilterLogEventsResponse, Exception> {
    let group = rows::find_either(cx, &request.log_group_name, &request.log_group_identifier)?;
    let range = members!(request => Range { next_token, start_from_head, start_time, end_time, limit, unmask });
    let query = LogQuery {
        streams: request.log_stream_names,
        stream_prefix: request.log_stream_name_prefix.unwrap_or_default(),
        pattern: request.filter_pattern.unwrap_or_default(),
        task_end_ms: Some(cx.now.0 as i64 - HOLDBACK_MS),
        ..query(&group, range, false)?
    };
    // Events are always interleaved.
    let _ = request.interleaved;
    if !query.streams.is_empty() && !query.stream_prefix.is_empty() {
        return Err(Exception::invalid_parameter(
            "Cannot specify both logStreamNames and logStreamNamePrefix.",
        ));
    }
    Pattern::parse(&query.pattern)
        .map_err(|why| Exception::invalid_parameter(format!("Invalid filter pattern: {why}")))?;
    let page = scan(nodes, &query, None).await?;
    let events = page.events.iter().filter_map(|event| {
        let (
            OutputLogEvent {
                timestamp,
                message,
                ingestion_time,
            },
            key,
        ) = (render(event)?, event.key?);
        Some(FilteredLogEvent {
            timestamp,
            message,
            ingestion_time,
            event_id: key_text(key),
            log_stream_name: source_of(&page, key)?.stream.clone(),
        })
    });
    Ok(FilterLogEventsResponse {
        events: events.collect(),
        searched_log_streams: Vec::new(),
        next_token: page.resume_after.map(|key| token(query.backward, key)),
    })
}
