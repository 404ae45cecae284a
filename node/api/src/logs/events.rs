//! PutLogEvents, GetLogEvents and FilterLogEvents.

use quorate_aws::exception::Exception;
use quorate_logstore::{BlockBuilder, Line, Pattern};
use quorate_proto::monitoring::{Event, EventKey, LogQuery, Source};
use serde_json::{Value, json};

use super::rows::{self, DAY_MS, Group, Stream};
use super::scan::{scan, source_of};
use super::streams;
use crate::context::Context;
use crate::monitoring::Monitoring;
use crate::records::Record;
use crate::untyped::{Request, Response, text};

/// CloudWatch's limits of a batch.
const BATCH_BYTES_MAX: usize = 1 << 20;
const EVENT_OVERHEAD_BYTES: usize = 26;
const AGE_MS_MAX: i64 = 14 * DAY_MS;
const FUTURE_MS_MAX: i64 = 2 * 3_600_000;
/// `aws logs tail` never asks for events older than the newest that it has seen. FilterLogEvents therefore hides the output of tasks for this
/// long, by when that of all instances has arrived.
const HOLDBACK_MS: i64 = 2_000;

pub(super) fn put(cx: &Context<'_>, nodes: &dyn Monitoring, request: &Request) -> Response {
    let (group, name) = (rows::find(cx, request)?, request.required("logStreamName")?);
    let stream = group
        .part::<Stream>(cx.state, name)
        .filter(|stream| stream.created_at.is_some())
        .ok_or_else(|| rows::not_found("stream"))?;
    let events: Vec<(i64, &str)> = request
        .list("logEvents")
        .iter()
        .map(|event| {
            (
                event["timestamp"].as_i64().unwrap_or(0),
                text(&event["message"]),
            )
        })
        .collect();
    // CloudWatch ignores the token too.
    request.get("sequenceToken");
    request.refuse_unread()?;
    check_batch(&events)?;
    let now_ms = cx.now.0 as i64;
    let before = |time_ms: i64| events.partition_point(|(time, _)| *time < time_ms);
    let (too_old, expired, too_new) = (
        before(now_ms - AGE_MS_MAX),
        before(group.data.oldest_ms(cx.now)),
        before(now_ms + FUTURE_MS_MAX),
    );
    let accepted = &events[too_old.max(expired)..too_new];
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
        nodes.append(block.finish(source, now_ms))?;
    }
    let rejected = json!({
        "tooOldLogEventEndIndex": (too_old > 0).then_some(too_old), "expiredLogEventEndIndex": (expired > 0).then_some(expired),
        "tooNewLogEventStartIndex": (too_new < events.len()).then_some(too_new),
    });
    Ok(
        json!({"nextSequenceToken": first_seq.to_string(), "rejectedLogEventsInfo": (accepted.len() < events.len()).then_some(rejected)}),
    )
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
    } else if events
        .first()
        .zip(events.last())
        .is_some_and(|(first, last)| last.0 - first.0 > DAY_MS)
    {
        "The batch of log events in a single PutLogEvents request cannot span more than 24 hours."
            .to_owned()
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

/// What both reads have in common.
fn query(
    group: &Record<Group>,
    request: &Request,
    is_backward_by_default: bool,
) -> Result<LogQuery, Exception> {
    let token = request.text("nextToken").map(parse_token).transpose()?;
    let is_backward = request
        .get("startFromHead")
        .as_bool()
        .map_or(is_backward_by_default, |from_head| !from_head);
    // Nothing is masked.
    request.get("unmask");
    Ok(LogQuery {
        group_id: group.data.id,
        start_ms: request.get("startTime").as_i64().unwrap_or(0),
        end_ms: request.get("endTime").as_i64(),
        limit: request.get("limit").as_u64().unwrap_or(0) as u32,
        backward: token.map_or(is_backward, |(is_backward, _)| is_backward),
        after: token.map(|(_, key)| key),
        ..LogQuery::default()
    })
}

/// CloudWatch has no empty messages.
fn render(event: &Event) -> Option<Value> {
    let time_ms = event.key.filter(|_| !event.message.is_empty())?.time_ms;
    Some(
        json!({"timestamp": time_ms, "message": event.message, "ingestionTime": event.ingested_ms}),
    )
}

pub(super) fn get(cx: &Context<'_>, nodes: &dyn Monitoring, request: &Request) -> Response {
    let (group, name) = (rows::find(cx, request)?, request.required("logStreamName")?);
    let mut query = query(&group, request, true)?;
    (query.streams, query.end_ms) = (vec![name.to_owned()], query.end_ms.map(|end| end - 1));
    let mut page = scan(nodes, &query, None)?;
    if page.events.is_empty() && !streams::list(cx, nodes, &group, name)?.contains_key(name) {
        return Err(rows::not_found("stream"));
    }
    let key_of = |event: Option<&Event>| event.and_then(|event| event.key);
    // At the end of the stream, the token in the direction of the query is the one that was sent.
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
    Ok(
        json!({"events": page.events.iter().filter_map(render).collect::<Vec<_>>(), "nextForwardToken": token(false, forward), "nextBackwardToken": token(true, backward)}),
    )
}

pub(super) fn filter(cx: &Context<'_>, nodes: &dyn Monitoring, request: &Request) -> Response {
    let query = LogQuery {
        streams: request
            .texts("logStreamNames")
            .into_iter()
            .map(str::to_owned)
            .collect(),
        stream_prefix: text(request.get("logStreamNamePrefix")).to_owned(),
        pattern: text(request.get("filterPattern")).to_owned(),
        task_end_ms: Some(cx.now.0 as i64 - HOLDBACK_MS),
        ..query(&rows::find(cx, request)?, request, false)?
    };
    // Events are always interleaved.
    request.get("interleaved");
    if !query.streams.is_empty() && !query.stream_prefix.is_empty() {
        return Err(Exception::invalid_parameter(
            "Cannot specify both logStreamNames and logStreamNamePrefix.",
        ));
    }
    Pattern::parse(&query.pattern)
        .map_err(|why| Exception::invalid_parameter(format!("Invalid filter pattern: {why}")))?;
    let page = scan(nodes, &query, None)?;
    let events = page.events.iter().filter_map(|event| {
        let (mut shown, key) = (render(event)?, event.key?);
        (shown["eventId"], shown["logStreamName"]) = (
            key_text(key).into(),
            source_of(&page, key)?.stream.as_str().into(),
        );
        Some(shown)
    });
    Ok(
        json!({"events": events.collect::<Vec<_>>(), "searchedLogStreams": [], "nextToken": page.resume_after.map(|key| token(query.backward, key))}),
    )
}
