//! The changed lines of two texts, with their context.

use std::time::Duration;

use maud::{Markup, html};
use similar::{ChangeTag, TextDiff};

use super::format::visible;

const CONTEXT_LINES: usize = 4;
/// After this the diff is still correct, but may be longer than needed.
const TIME_MAX: Duration = Duration::from_millis(50);

pub(crate) fn diff(old: &str, new: &str) -> Markup {
    let diff = TextDiff::configure().timeout(TIME_MAX).diff_lines(old, new);
    let hunks = diff.grouped_ops(CONTEXT_LINES);
    html! {
        @if hunks.is_empty() { p.empty { "The two revisions are the same." } }
        @for hunk in &hunks { div.diff { @for change in hunk.iter().flat_map(|op| diff.iter_changes(op)) {
            @let line = visible(change.value().trim_end_matches('\n'), usize::MAX);
            @match change.tag() {
                ChangeTag::Delete => del { "- " (line) },
                ChangeTag::Insert => ins { "+ " (line) },
                ChangeTag::Equal => span { "  " (line) },
            }
        } } }
    }
}
