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
        return Ok(within(
            query.until.clone(),
            Vec::new(),
            pass(nodes, &mut warnings, query.clone()).await?,
        ));
    }
    let from = query.from.clone().unwrap_or_default();
    let first = pass(
        nodes,
        &mut warnings,
        LogQuery {
            from: Some(from.clone()),
            until: Some(Positions::default()),
            ..query.clone()
        },
    )
    .await?;
    if first
        .ends
        .iter()
        .flat_map(|ends| &ends.ends)
        .all(|(source, end)| from.ends.get(source) >= Some(end))
    {
        return Ok(first);
    }
    let second = pass(
        nodes,
        &mut warnings,
        LogQuery {
            until: first.ends.clone(),
            ..query.clone()
        },
    )
    .await?;
    Ok(within(first.ends, first.ended, second))
}

/// Asks every node once.
async fn pass(
    nodes: &dyn Monitoring,
    warnings: &mut Option<&mut Vec<String>>,
    query: LogQuery,
) -> Result<LogPage, Exception> {
    let replies = nodes.ask_all(Ask::Scan(query.clone())).await;
    let replies = match warnings.as_mut().filter(|_| !replies.replies.is_empty()) {
        Some(warnings) => {
            warnings.extend(replies.incompleteness());
            replies.replies
        }
        None => replies.complete()?,
    };
    Ok(merge_pages(
        &query,
        replies.into_iter().filter_map(|reply| reply.page).collect(),
    ))
}

/// Completes the page of a pass up to `until`. If the only node that received a block has since died, that block is left to a later read.
fn within(mut until: Option<Positions>, mut ended: Vec<u64>, page: LogPage) -> LogPage {
    let held = page.ends.clone().unwrap_or_default().ends;
    for (source, end) in until.iter_mut().flat_map(|until| &mut until.ends) {
        let held = held.get(source).copied().unwrap_or(0);
        if held < *end {
            *end = held;
            ended.retain(|one| one != source);
        }
    }
    LogPage {
        ends: until,
        ended,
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
        let Some(after) = page
            .resume_after
            .filter(|after| page.events.last().and_then(|event| event.key) != Some(*after))
        else {
            break;
        };
        let rest = LogQuery {
            after: Some(after),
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
