//! Pages of events: their order, their limits, and merging those of several nodes. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use quorate_proto::monitoring::{Event, EventKey, LogPage, LogQuery, StreamSummary};

/// CloudWatch's limits of one response.
pub const PAGE_EVENTS_MAX: u32 = 10_000;
const PAGE_BYTES_MAX: usize = 1 << 20;
const EVENT_OVERHEAD_BYTES: usize = 26;

/// An event's sort key within a query. Lower ranks come first, for both forward and backward queries.
pub(crate) type Rank = (i64, u64, u64);

/// The direction of a query.
#[derive(Clone, Copy)]
pub(crate) struct Order {
    pub(crate) is_backward: bool,
}

impl Order {
    /// Complementing every field reverses the order, and is its own inverse.
    fn flip(self, (time, seq, source): Rank) -> Rank {
        if self.is_backward {
            (!time, !seq, !source)
        } else {
            (time, seq, source)
        }
    }

    pub(crate) fn rank(self, key: EventKey) -> Rank {
        self.flip((key.time_ms, key.seq, key.source))
    }

    pub(crate) fn key(self, rank: Rank) -> EventKey {
        let (time_ms, seq, source) = self.flip(rank);
        EventKey {
            time_ms,
            seq,
            source,
        }
    }
}

/// Collects events in any order, and keeps the first events that fit into a page.
pub(crate) struct PageBuilder {
    order: Order,
    limit: usize,
    events: BTreeMap<Rank, Event>,
    bytes: usize,
    /// Events that rank after this bound belong to the next page.
    pub(crate) bound: Option<Rank>,
}

impl PageBuilder {
    pub(crate) fn new(query: &LogQuery) -> Self {
        let limit = if query.limit == 0 {
            PAGE_EVENTS_MAX
        } else {
            query.limit.min(PAGE_EVENTS_MAX)
        };
        Self {
            order: Order {
                is_backward: query.backward,
            },
            limit: limit as usize,
            events: BTreeMap::new(),
            bytes: 0,
            bound: None,
        }
    }

    pub(crate) fn accepts(&self, rank: Rank) -> bool {
        self.bound.is_none_or(|bound| rank <= bound)
    }

    pub(crate) fn add(&mut self, event: Event) {
        let rank = self.order.rank(event.key.unwrap_or_default());
        if !self.accepts(rank) || self.events.contains_key(&rank) {
            return;
        }
        self.bytes += event.message.len() + EVENT_OVERHEAD_BYTES;
        self.events.insert(rank, event);
        while self.events.len() > self.limit || self.bytes > PAGE_BYTES_MAX && self.events.len() > 1
        {
            self.drop_last();
            self.bound = self.events.keys().next_back().copied();
        }
    }

    /// Ends the page at `bound` or earlier.
    pub(crate) fn end_at(&mut self, bound: Rank) {
        self.bound = Some(self.bound.map_or(bound, |own| own.min(bound)));
        while self
            .events
            .keys()
            .next_back()
            .is_some_and(|last| *last > bound)
        {
            self.drop_last();
        }
    }

    fn drop_last(&mut self) {
        self.bytes -= self
            .events
            .pop_last()
            .map_or(0, |(_, event)| event.message.len() + EVENT_OVERHEAD_BYTES);
    }

    /// Adds the events to `page`, and keeps only the sources that the page refers to, sorted by id.
    pub(crate) fn finish(self, mut page: LogPage) -> LogPage {
        let keys = self.events.values().filter_map(|event| event.key);
        let mut wanted: BTreeSet<u64> = keys
            .map(|key| key.source)
            .chain(page.ended.iter().copied())
            .collect();
        page.sources.retain(|source| wanted.remove(&source.id));
        page.sources.sort_by_key(|source| source.id);
        LogPage {
            events: self.events.into_values().collect(),
            resume_after: self.bound.map(|bound| self.order.key(bound)),
            ..page
        }
    }
}

/// Merges the pages that several stores returned for `query` into one page.
#[must_use]
pub fn merge_pages(query: &LogQuery, pages: Vec<LogPage>) -> LogPage {
    let (mut builder, mut merged) = (PageBuilder::new(query), LogPage::default());
    // For each source: the highest end sequence number, and whether the source's output ended there.
    let mut ends: BTreeMap<u64, (u64, bool)> = BTreeMap::new();
    for bound in pages.iter().filter_map(|page| page.resume_after) {
        builder.end_at(builder.order.rank(bound));
    }
    for page in pages {
        page.events.into_iter().for_each(|event| builder.add(event));
        merged.sources.extend(page.sources);
        merged.damaged_blocks += page.damaged_blocks;
        for (source, end) in page.ends.unwrap_or_default().ends {
            let known = ends.entry(source).or_default();
            *known = (*known).max((end, page.ended.binary_search(&source).is_ok()));
        }
    }
    set_ends(&mut merged, &ends);
    builder.finish(merged)
}

pub(crate) fn set_ends(page: &mut LogPage, ends: &BTreeMap<u64, (u64, bool)>) {
    page.ended = ends
        .iter()
        .filter(|(_, (_, has_ended))| *has_ended)
        .map(|(source, _)| *source)
        .collect();
    page.ends.get_or_insert_default().ends = ends
        .iter()
        .map(|(source, (end, _))| (*source, *end))
        .collect();
}

/// One summary for each stream, by name.
pub fn merge_streams(
    parts: impl IntoIterator<Item = StreamSummary>,
) -> BTreeMap<String, StreamSummary> {
    let mut streams: BTreeMap<String, StreamSummary> = BTreeMap::new();
    for part in parts {
        match streams.get_mut(&part.name) {
            Some(known) => {
                known.first_ms = known.first_ms.min(part.first_ms);
                known.last_ms = known.last_ms.max(part.last_ms);
                known.ingested_ms = known.ingested_ms.max(part.ingested_ms);
                known.has_events |= part.has_events;
            }
            None => drop(streams.insert(part.name.clone(), part)),
        }
    }
    streams
}
