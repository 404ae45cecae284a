//! Reads one page from the log stores of all nodes.

use quorate_aws::exception::Exception;
use quorate_logstore::merge_pages;
use quorate_proto::monitoring::node_request::Kind as Ask;
use quorate_proto::monitoring::{EventKey, LogPage, LogQuery, Positions, Source};

use crate::monitoring::Monitoring;

/// Reads up to `query.until`, or else up to where each source ends now; the page's `ends` say which.
///
/// Nodes scan at different moments, so a single pass could see a block and miss the one before it. Every block before an end that any node has
/// reported is on two nodes by the time of the second pass.
///
/// With `warnings`, nodes that are missing are noted there instead of failing the read.
pub(super) fn scan(
    nodes: &dyn Monitoring,
    query: &LogQuery,
    mut warnings: Option<&mut Vec<String>>,
) -> Result<LogPage, Exception> {
    let mut pass = |query: LogQuery| {
        let replies = nodes.ask_all(Ask::Scan(query.clone()));
        let replies = match warnings.as_mut().filter(|_| !replies.replies.is_empty()) {
            Some(warnings) => {
                warnings.extend(replies.incompleteness());
                replies.replies
            }
            None => replies.complete()?,
        };
        Ok::<_, Exception>(merge_pages(
            &query,
            replies.into_iter().filter_map(|reply| reply.page).collect(),
        ))
    };
    if query.until.is_some() {
        return Ok(LogPage {
            ends: query.until.clone(),
            ended: Vec::new(),
            ..pass(query.clone())?
        });
    }
    let from = query.from.clone().unwrap_or_default();
    let first = pass(LogQuery {
        from: Some(from.clone()),
        until: Some(Positions::default()),
        ..query.clone()
    })?;
    if first
        .ends
        .iter()
        .flat_map(|ends| &ends.ends)
        .all(|(source, end)| from.ends.get(source) >= Some(end))
    {
        return Ok(first);
    }
    let second = pass(LogQuery {
        until: first.ends.clone(),
        ..query.clone()
    })?;
    Ok(LogPage {
        ends: first.ends,
        ended: first.ended,
        ..second
    })
}

pub(super) fn source_of(page: &LogPage, key: EventKey) -> Option<&Source> {
    page.sources
        .binary_search_by_key(&key.source, |source| source.id)
        .ok()
        .map(|place| &page.sources[place])
}
