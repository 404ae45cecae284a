//! Runs queries on one store. The index selects blocks by source and time, and the blocks are decompressed in order until the page is full.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;

use quorate_proto::monitoring::{
    Event, EventKey, LogPage, LogQuery, Source, StreamQuery, StreamSummary,
};

use crate::block::{self, Unpacker};
use crate::frame::{self, Extent};
use crate::index::{SegmentFile, SourceIndex};
use crate::page::{self, Order, PageBuilder, Rank};
use crate::pattern::Pattern;
use crate::store::{Retention, Store};

/// The events of one source that a query wants.
#[derive(Clone)]
struct Window {
    source: u64,
    times: RangeInclusive<i64>,
    seqs: std::ops::Range<u64>,
}

/// A block that may hold wanted events.
struct Candidate {
    /// The time of its first event, as a part of a [`Rank`].
    begins: i64,
    file: Arc<SegmentFile>,
    extent: Extent,
    window: Window,
}

fn selects(query: &LogQuery, source: &Source) -> bool {
    let is = |wanted: &str, actual: &str| wanted.is_empty() || wanted == actual;
    is(&query.cluster, &source.cluster)
        && is(&query.service, &source.service)
        && is(&query.container, &source.container)
        && source.task.starts_with(&query.task_prefix)
        && source.stream.starts_with(&query.stream_prefix)
        && (query.streams.is_empty() || query.streams.contains(&source.stream))
}

fn window(query: &LogQuery, source: &Source, oldest_ms: i64) -> Window {
    let (after, before) = match query.after.map(|key| key.time_ms) {
        time if query.backward => (None, time),
        time => (time, None),
    };
    let ends = [
        query.end_ms,
        before,
        query.task_end_ms.filter(|_| !source.task.is_empty()),
    ];
    let position = |positions: &quorate_proto::monitoring::Positions| {
        positions.ends.get(&source.id).copied().unwrap_or(0)
    };
    Window {
        source: source.id,
        times: query.start_ms.max(oldest_ms).max(after.unwrap_or(0))
            ..=ends.into_iter().flatten().min().unwrap_or(i64::MAX),
        seqs: query.from.as_ref().map_or(0, position)
            ..query.until.as_ref().map_or(u64::MAX, position),
    }
}

fn group_range(group_id: u64) -> RangeInclusive<u64> {
    if group_id == 0 {
        0..=u64::MAX
    } else {
        group_id..=group_id
    }
}

impl Store {
    /// Returns one page of events. Once `is_late` returns true, the page ends early and may be empty.
    ///
    /// # Errors
    /// If the query's pattern is invalid, or a file cannot be opened for now. Damaged blocks are counted in the page.
    pub fn scan(
        &self,
        query: &LogQuery,
        retention: Retention<'_>,
        is_late: impl Fn() -> bool,
    ) -> io::Result<LogPage> {
        let pattern =
            Pattern::parse(&query.pattern).and_then(|pattern| pattern.and_regex(&query.regex));
        let pattern = pattern.map_err(|why| io::Error::new(io::ErrorKind::InvalidInput, why))?;
        let (mut candidates, mut page) = self.select(query, retention);
        candidates.sort_by_key(|candidate| candidate.begins);
        let order = Order {
            is_backward: query.backward,
        };
        let mut reader = Reader {
            order,
            after: query.after.map(|key| order.rank(key)),
            pattern,
            page: PageBuilder::new(query),
            unpacker: Unpacker::default(),
            open: None,
        };
        for (place, candidate) in candidates.iter().enumerate() {
            if !reader.page.accepts((candidate.begins, 0, 0)) {
                break;
            }
            let done = (candidate.begins.saturating_sub(1), u64::MAX, u64::MAX);
            if place > 0 && Some(done) > reader.after && is_late() {
                reader.page.end_at(done);
                break;
            }
            match reader.read(candidate) {
                Err(error) if is_transient(&error) => return Err(error),
                Err(_) => {
                    page.damaged_blocks += 1;
                    self.report_damage(&candidate.file, 1);
                }
                Ok(()) => {}
            }
        }
        Ok(reader.page.finish(page))
    }

    /// Returns the blocks to read, and a page that holds only the metadata from the index.
    fn select(&self, query: &LogQuery, retention: Retention<'_>) -> (Vec<Candidate>, LogPage) {
        let (mut candidates, mut page, mut sources, mut ends) = (
            Vec::new(),
            LogPage::default(),
            BTreeMap::new(),
            BTreeMap::new(),
        );
        let groups = self.groups.read();
        let segments = groups
            .range(group_range(query.group_id))
            .flat_map(|(_, segments)| segments);
        for segment in segments.filter(|segment| segment.max_time_ms >= query.start_ms) {
            let before = candidates.len();
            for index in segment.sources.iter().filter(|index| {
                index.max_time_ms >= query.start_ms && selects(query, &index.source)
            }) {
                let Some(oldest_ms) = retention(&index.source) else {
                    continue;
                };
                let window = window(query, &index.source, oldest_ms);
                sources.insert(window.source, Arc::clone(&index.source));
                if query.from.is_some() {
                    let known: &mut (u64, bool) = ends.entry(window.source).or_default();
                    *known = (*known).max((
                        index.end_seq,
                        index
                            .blocks
                            .iter()
                            .rfind(|one| one.end_seq == index.end_seq)
                            .is_some_and(|one| one.is_last && !query.task_prefix.is_empty()),
                    ));
                }
                add_candidates(
                    &mut candidates,
                    &segment.file,
                    index,
                    &window,
                    query.backward,
                );
            }
            if candidates.len() > before {
                page.damaged_blocks += segment.damaged;
            }
        }
        drop(groups);
        page.sources = sources.into_values().map(Arc::unwrap_or_clone).collect();
        page::set_ends(&mut page, &ends);
        (candidates, page)
    }

    /// The streams of a group that have blocks here, by name.
    #[must_use]
    pub fn streams(&self, query: &StreamQuery, retention: Retention<'_>) -> Vec<StreamSummary> {
        let groups = self.groups.read();
        let indexes = groups
            .get(&query.group_id)
            .into_iter()
            .flatten()
            .flat_map(|segment| &segment.sources);
        let parts = indexes
            .filter(|index| index.source.stream.starts_with(&query.prefix))
            .filter_map(|index| {
                let oldest_ms =
                    retention(&index.source).filter(|oldest| index.max_time_ms >= *oldest)?;
                Some(StreamSummary {
                    name: index.source.stream.clone(),
                    first_ms: index.min_time_ms.max(oldest_ms),
                    last_ms: index.max_time_ms,
                    ingested_ms: index.ingested_ms,
                    has_events: index.blocks.iter().any(|block| block.count > 0),
                })
            });
        page::merge_streams(parts).into_values().collect()
    }
}

fn add_candidates(
    candidates: &mut Vec<Candidate>,
    file: &Arc<SegmentFile>,
    index: &SourceIndex,
    window: &Window,
    is_backward: bool,
) {
    let overlaps = |min: i64, max: i64| min <= *window.times.end() && max >= *window.times.start();
    if index.end_seq <= window.seqs.start || !overlaps(index.min_time_ms, index.max_time_ms) {
        return;
    }
    let wanted = index.blocks.iter().filter(|block| {
        block.count > 0
            && block.end_seq > window.seqs.start
            && block.first_seq < window.seqs.end
            && overlaps(block.min_time_ms, block.max_time_ms)
    });
    candidates.extend(wanted.map(|block| Candidate {
        begins: if is_backward {
            !block.max_time_ms
        } else {
            block.min_time_ms
        },
        file: Arc::clone(file),
        extent: block.extent,
        window: window.clone(),
    }));
}

/// Whether the error is a lack of file descriptors or memory, and so does not mean that the block is damaged.
pub(crate) fn is_transient(error: &io::Error) -> bool {
    use rustix::io::Errno;
    matches!(
        Errno::from_io_error(error),
        Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM)
    )
}

struct Reader {
    order: Order,
    after: Option<Rank>,
    pattern: Pattern,
    page: PageBuilder,
    unpacker: Unpacker,
    /// The previous block's file. It stays open because the next block is usually in the same file.
    open: Option<(Arc<SegmentFile>, File)>,
}

impl Reader {
    fn read(&mut self, candidate: &Candidate) -> io::Result<()> {
        let file = match &mut self.open {
            Some((segment, file)) if Arc::ptr_eq(segment, &candidate.file) => file,
            other => {
                &mut other
                    .insert((
                        Arc::clone(&candidate.file),
                        File::open(&candidate.file.path)?,
                    ))
                    .1
            }
        };
        let block = frame::read(file, candidate.extent)?;
        let raw = self.unpacker.unpack(&block)?;
        if !self.pattern.may_match_within(&raw) {
            return Ok(());
        }
        let (window, ingested_ms) = (
            &candidate.window,
            block.header.map_or(0, |header| header.ingested_ms),
        );
        block::for_each_line(raw, |line| {
            let key = EventKey {
                time_ms: line.time_ms,
                seq: line.seq,
                source: window.source,
            };
            let rank = self.order.rank(key);
            let is_wanted = window.times.contains(&line.time_ms)
                && window.seqs.contains(&line.seq)
                && Some(rank) > self.after
                && self.page.accepts(rank);
            if is_wanted && self.pattern.matches(line.message) {
                self.page.add(Event {
                    key: Some(key),
                    ingested_ms,
                    is_stderr: line.is_stderr,
                    message: String::from_utf8_lossy(line.message).into_owned(),
                });
            }
        })
    }
}
