//! Log streams: those that were created through the API, and those that the log stores hold for tasks.

use std::collections::BTreeMap;

use quorate_aws::exception::{Exception, Kind};
use quorate_aws::paging::{Order, Paging};
use quorate_logstore::merge_streams;
use quorate_proto::monitoring::node_request::Kind as Ask;
use quorate_proto::monitoring::{StreamQuery, StreamSummary};
use quorate_resources::Empty;
use quorate_services_base::context::Context;
use quorate_services_base::monitoring::Monitoring;
use quorate_services_base::records::{Changes, Record};
use quorate_services_base::request::{Given as _, error};

use super::groups::PAGE_DEFAULT;
use super::rows::{self, DAY_MS, Group, Stream};
use super::types::*;

/// The maximum number of stream rows in a group, including the rows of deleted streams.
const STREAMS_MAX: usize = 10_000;
/// How long a deleted stream's row is kept. Running nodes delete its events within a minute, but a node may be down.
const TOMBSTONE_MS: u64 = 30 * DAY_MS as u64;

/// The row of the request's stream, or a new one. The request fails if the group changes meanwhile.
fn row(
    cx: &Context<'_>,
    request: &CreateLogStreamRequest,
    changes: &mut Changes,
) -> Result<Record<Stream>, Exception> {
    let group = rows::find(cx, &request.log_group_name)?;
    changes.expect(&group);
    let key = group
        .key
        .part(request.log_stream_name.required("logStreamName")?);
    // Log routers create a stream for each task, so evict the oldest row. That stream keeps its events, but must be created again
    // before it accepts more.
    let mut forget_oldest = || {
        let created = cx
            .state
            .table()
            .parts(&group.key, "")
            .filter_map(Record::<Stream>::of)
            .filter(|it| it.data.generation == 0);
        created
            .min_by_key(|it| it.data.created_at)
            .inspect(|oldest| changes.delete(oldest))
            .is_some()
    };
    match Record::at(cx.state, &key) {
        Some(stream) => Ok(stream),
        None if cx.state.table().parts(&group.key, "").count() < STREAMS_MAX || forget_oldest() => {
            Ok(Record::with_key(key, Stream::default()))
        }
        None => Err(Exception::new(
            Kind::LimitExceeded,
            format!(
                "A log group can have at most {STREAMS_MAX} streams that were deleted in the last 30 days, or created again."
            ),
        )),
    }
}

pub(super) fn create(
    cx: &Context<'_>,
    request: CreateLogStreamRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let mut stream = row(cx, &request, changes)?;
    if stream.data.created_at.is_some() {
        return Err(error(
            "ResourceAlreadyExistsException",
            "The specified log stream already exists",
        ));
    }
    (stream.data.created_at, stream.expires_at) = (Some(cx.now), None);
    changes.put(&stream);
    Ok(Empty {})
}

/// The leader cannot tell from the state whether a task has written a stream, so deleting one that does not exist succeeds.
pub(super) fn delete(
    cx: &Context<'_>,
    request: CreateLogStreamRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let mut stream = row(cx, &request, changes)?;
    stream.data = Stream {
        created_at: None,
        generation: cx.now.0.max(stream.data.generation + 1),
    };
    stream.expires_at = Some(cx.now.plus_ms(TOMBSTONE_MS));
    changes.put(&stream);
    Ok(Empty {})
}

/// Lists streams by name, each with its creation time and its summary from the log stores.
pub(super) async fn list(
    cx: &Context<'_>,
    nodes: &dyn Monitoring,
    group: &Record<Group>,
    prefix: &str,
) -> Result<BTreeMap<String, (i64, StreamSummary)>, Exception> {
    let replies = nodes
        .ask_all(Ask::Streams(StreamQuery {
            group_id: group.data.id,
            prefix: prefix.to_owned(),
        }))
        .await
        .complete()?;
    let stored = merge_streams(replies.into_iter().flat_map(|reply| reply.streams));
    let mut streams: BTreeMap<_, _> = stored
        .into_iter()
        .map(|(name, summary)| (name, (summary.first_ms, summary)))
        .collect();
    for row in cx
        .state
        .table()
        .parts(&group.key, prefix)
        .filter_map(Record::<Stream>::of)
    {
        if let Some(created_at) = row.data.created_at {
            streams.entry(row.key.part).or_default().0 = created_at.0 as i64;
        }
    }
    Ok(streams)
}

pub(super) async fn describe(
    cx: &Context<'_>,
    nodes: &dyn Monitoring,
    request: DescribeLogStreamsRequest,
    paging: &Paging,
) -> Result<DescribeLogStreamsResponse, Exception> {
    let (group, prefix) = (
        rows::find_either(cx, &request.log_group_name, &request.log_group_identifier)?,
        request.log_stream_name_prefix.given(),
    );
    let is_by_time = request.order_by.given() == Some("LastEventTime");
    if is_by_time && prefix.is_some() {
        return Err(Exception::invalid_parameter(
            "Cannot order by LastEventTime with a logStreamNamePrefix.",
        ));
    }
    let arn = rows::group_arn(cx.arn_scope, group.id());
    let keyed = list(cx, nodes, &group, prefix.unwrap_or_default())
        .await?
        .into_iter()
        .map(|(name, (created_ms, summary))| {
            let of_events = |time_ms: i64| summary.has_events.then_some(time_ms);
            let shown = LogStream {
                log_stream_name: name.clone(),
                creation_time: created_ms,
                arn: format!("{arn}:log-stream:{name}"),
                stored_bytes: 0,
                first_event_timestamp: of_events(summary.first_ms),
                last_event_timestamp: of_events(summary.last_ms),
                last_ingestion_time: of_events(summary.ingested_ms),
            };
            (
                if is_by_time {
                    format!("{:020} {name}", summary.last_ms.max(0))
                } else {
                    name
                },
                shown,
            )
        });
    let (mut keyed, mut order): (Vec<_>, _) = (
        keyed.collect::<BTreeMap<_, _>>().into_iter().collect(),
        Order::Ascending,
    );
    if request.descending == Some(true) {
        keyed.reverse();
        order = Order::Descending;
    }
    let page = paging.page_of(PAGE_DEFAULT, order, keyed.into_iter(), |(key, _)| {
        key.clone()
    })?;
    Ok(DescribeLogStreamsResponse {
        log_streams: page.items.into_iter().map(|(_, shown)| shown).collect(),
        next_token: page.next_token,
    })
}

/// On AWS, `PREFIX/CONTAINER/TASK` exists from the container's start, before its first line.
pub(super) fn is_of_started_task(cx: &Context<'_>, group: &Record<Group>, name: &str) -> bool {
    let found = name
        .rsplit('/')
        .next()
        .and_then(|id| cx.state.task(&id.parse().ok()?))
        .and_then(|task| Some((task, cx.state.definition(&task.definition)?)));
    let Some((task, definition)) = found.filter(|_| group.part::<Stream>(cx.state, name).is_none())
    else {
        return false;
    };
    task.containers
        .iter()
        .zip(&definition.features().containers)
        .any(|(container, features)| {
            !container.runtime_id.is_empty()
                && features.awslogs.as_ref().is_some_and(|it| {
                    it.group == group.id()
                        && name == format!("{}/{}/{}", it.stream_prefix, container.name, task.id)
                })
        })
}
