//! Reads one page from the log stores of all nodes.

use quorate_aws::exception::Exception;
use quorate_logstore::merge_pages;
use quorate_proto::monitoring::node_request::Kind as Ask;
use quorate_proto::monitoring::{EventKey, LogPage, LogQuery, Positions, Source};
use quorate_services_base::monitoring::Monitoring;

/// Reads up to `query.until` if it is set, and otherwise up to each source's current end. The page's `ends` has the positions
/// that were used.
///
/// Without `query.until`, the scan makes two passes. Nodes scan at different moments, so a single pass could see a block and miss the previous block.
/// The first pass finds the ends. By the second pass, every block before an end, except the last block, is stored on two nodes.
///
/// With `warnings`, nodes that are missing are noted there instead of failing the read.
pub(super) async fn scan(
    nodes: &dyn Monitoring,
    query: &LogQuery,
    mut warnings: Option<&mut Vec<String>>,
) -> Result<LogPage, Exception> {
    if query.until.is_some() {
        let page = ask_all_nodes(nodes, &mut warnings, query.clone()).await?;
        return Ok(with_covered_ends(page, query.until.clone(), Vec::new()));
    }
    let from = query.from.clone().unwrap_or_default();
    let only_ends = LogQuery {
        from: Some(from.clone()),
        until: Some(Positions::default()),
        ..query.clone()
    };
    let found = ask_all_nodes(nodes, &mut warnings, only_ends).await?;
    let mut ends = found.ends.iter().flat_map(|positions| &positions.ends);
    let has_new_blocks = ends.any(|(source, end)| from.ends.get(source) < Some(end));
    if !has_new_blocks {
        return Ok(found);
    }
    let up_to_ends = LogQuery {
        until: found.ends.clone(),
        ..query.clone()
    };
    let page = ask_all_nodes(nodes, &mut warnings, up_to_ends).await?;
    Ok(with_covered_ends(page, found.ends, found.ended))
}

/// Sends the query to every node once, and merges their pages.
async fn ask_all_nodes(
    nodes: &dyn Monitoring,
    warnings: &mut Option<&mut Vec<String>>,
    query: LogQuery,
) -> Result<LogPage, Exception> {
    let replies = nodes.ask_all(Ask::Scan(query.clone())).await;
    let replies = match warnings {
        Some(warnings) if !replies.replies.is_empty() => {
            warnings.extend(replies.incompleteness());
            replies.replies
        }
        _ => replies.complete()?,
    };
    let pages = replies.into_iter().filter_map(|reply| reply.page).collect();
    Ok(merge_pages(&query, pages))
}

/// Records in `page` how far it covers each source: up to the `requested` position, or less if the nodes store less. That happens
/// when the only node that received a block has since died. The block is then left to a later read, and its source does not count
/// as one of the `finished_sources`.
fn with_covered_ends(
    page: LogPage,
    mut requested: Option<Positions>,
    mut finished_sources: Vec<u64>,
) -> LogPage {
    let stored_ends = page.ends.clone().unwrap_or_default().ends;
    for (source, end) in requested
        .iter_mut()
        .flat_map(|positions| &mut positions.ends)
    {
        let stored_end = stored_ends.get(source).copied().unwrap_or(0);
        if stored_end < *end {
            *end = stored_end;
            finished_sources.retain(|finished| finished != source);
        }
    }
    LogPage {
        ends: requested,
        ended: finished_sources,
        ..page
    }
}

/// Like [`scan`], but continues up to `rounds` times if a node ran out of time before its page was full.
pub(super) async fn scan_until_full(
    nodes: &dyn Monitoring,
    query: &LogQuery,
    rounds: usize,
    mut warnings: Option<&mut Vec<String>>,
) -> Result<LogPage, Exception> {
    let mut page = scan(nodes, query, warnings.as_deref_mut()).await?;
    for _ in 0..rounds {
        // A full page resumes after its last event. A page that ran out of time resumes where the search has got to.
        let last_event = page.events.last().and_then(|event| event.key);
        let has_timed_out = page.resume_after.is_some() && page.resume_after != last_event;
        if !has_timed_out {
            break;
        }
        let rest = LogQuery {
            after: page.resume_after,
            until: page.ends.clone(),
            ..query.clone()
        };
        let rest = scan(nodes, &rest, warnings.as_deref_mut()).await?;
        page.resume_after = None;
        page = merge_pages(query, vec![page, rest]);
    }
    Ok(page)
}

pub(super) fn source_of(page: &LogPage, key: EventKey) -> Option<&Source> {
    page.sources
        .binary_search_by_key(&key.source, |source| source.id)
        .ok()
        .map(|place| &page.sources[place])
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::sync::Mutex;

    use quorate_proto::monitoring::{Block, Event, NodeReply, Series};

    use super::*;
    use quorate_services_base::monitoring::Replies;

    /// Answers each pass with the next page.
    struct Script(Mutex<Vec<LogPage>>);

    #[async_trait::async_trait]
    impl Monitoring for Script {
        async fn ask_all(&self, _: Ask) -> Replies {
            let reply = NodeReply {
                page: Some(self.0.lock().unwrap().remove(0)),
                ..NodeReply::default()
            };
            Replies {
                replies: vec![reply],
                missing: Vec::new(),
            }
        }
        fn reserve_sequence(&self, _: u64) -> u64 {
            unreachable!()
        }
        async fn append(&self, _: Block) -> Result<(), Exception> {
            unreachable!()
        }
        async fn compute(&self, _: Box<dyn FnOnce() + Send>) {
            unreachable!()
        }
        fn add_points(&self, _: Vec<Series>) -> Result<(), Exception> {
            unreachable!()
        }
    }

    fn ending_at(end: u64) -> LogPage {
        LogPage {
            ends: Some(Positions {
                ends: [(1, end)].into(),
            }),
            ..LogPage::default()
        }
    }

    #[tokio::test]
    async fn a_block_that_only_a_dead_node_had_is_not_passed_over() {
        let first = LogPage {
            ended: vec![1],
            ..ending_at(20)
        };
        let page = scan(
            &Script(vec![first, ending_at(10)].into()),
            &LogQuery::default(),
            None,
        )
        .await
        .unwrap();
        assert_eq!(page, ending_at(10));
    }

    #[tokio::test]
    async fn a_backward_search_goes_on_after_a_page_that_ran_out_of_time() {
        let key = |time_ms| {
            Some(EventKey {
                time_ms,
                seq: 1,
                source: 1,
            })
        };
        let late = LogPage {
            resume_after: key(50),
            ..ending_at(10)
        };
        let found = LogPage {
            events: vec![Event {
                key: key(7),
                ..Event::default()
            }],
            ..ending_at(10)
        };
        let query = LogQuery {
            backward: true,
            limit: 1,
            ..LogQuery::default()
        };
        let nodes = Script(vec![ending_at(10), late, found.clone()].into());
        assert_eq!(
            scan_until_full(&nodes, &query, 5, None).await.unwrap(),
            found
        );
    }
}
