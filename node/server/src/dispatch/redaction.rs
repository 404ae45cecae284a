//! Keeps the values of a task's secrets out of what its containers printed, before that text enters the log.

use std::collections::BTreeMap;

use quorate_core::command::TaskObserved;
use quorate_services::resolve_secret;

use super::Dispatcher;

const REDACTED: &str = "****";
const WITHHELD: &str = "(not kept: a secret of this task was changed or deleted, so its old value cannot be removed from the output)";

pub(super) fn redact(dispatcher: &Dispatcher, seen: &mut TaskObserved) {
    let has_text = seen
        .containers
        .iter()
        .any(|one| !one.last_output.is_empty() || !one.reason.is_empty());
    if !has_text && seen.reason.is_empty() {
        return;
    }
    let state = dispatcher.consensus.state();
    let task = state.task(&seen.task);
    let Some((task, definition)) =
        task.and_then(|task| Some((task, state.definition(&task.definition)?)))
    else {
        return;
    };
    for reference in definition
        .features()
        .containers
        .iter()
        .flat_map(|one| &one.secrets)
    {
        let resolved = resolve_secret(
            &state,
            &dispatcher.arn_scope,
            &dispatcher.keychain,
            reference,
        )
        .ok();
        let is_unchanged = resolved
            .as_ref()
            .is_some_and(|(_, changed_at)| *changed_at <= task.created_at);
        let value = with_members(resolved.map(|(value, _)| value).unwrap_or_default());
        seen.reason = without(&seen.reason, &value);
        for container in &mut seen.containers {
            container.reason = without(&container.reason, &value);
            container.last_output = match is_unchanged || container.last_output.is_empty() {
                true => without(without_cut_start(&container.last_output, &value), &value),
                false => WITHHELD.to_owned(),
            };
        }
    }
}

/// Adds each member of a JSON object as a further line, because a container may get or print the members singly.
fn with_members(value: String) -> String {
    let members: BTreeMap<String, String> = serde_json::from_str(&value).unwrap_or_default();
    Vec::from_iter(std::iter::once(value).chain(members.into_values())).join("\n")
}

/// Output is cut to its last lines, so each line of a value is matched by itself.
fn lines(value: &str) -> impl Iterator<Item = &str> {
    value.lines().map(str::trim).filter(|line| !line.is_empty())
}

fn without(text: &str, value: &str) -> String {
    // Longest first: a short line may be part of a longer one.
    let mut lines: Vec<&str> = lines(value).collect();
    lines.sort_by_key(|line| std::cmp::Reverse(line.len()));
    lines.into_iter().fold(text.to_owned(), |text, line| {
        match line.len() >= REDACTED.len() {
            true => text.replace(line, REDACTED),
            false => without_word(&text, line),
        }
    })
}

/// A very short value occurs inside ordinary words, so it is removed only where it stands alone.
fn without_word(text: &str, word: &str) -> String {
    let is_part = |letter: char| letter.is_alphanumeric() || letter == '*';
    let (mut kept, mut end) = (String::new(), 0);
    for (at, _) in text.match_indices(word) {
        if !text[..at].ends_with(is_part) && !text[at + word.len()..].starts_with(is_part) {
            kept.extend([&text[end..at], REDACTED]);
            end = at + word.len();
        }
    }
    kept + &text[end..]
}

/// Drops the end of a value from the start of output that was cut in the middle of it.
fn without_cut_start<'a>(output: &'a str, value: &str) -> &'a str {
    let ends = lines(value).flat_map(|line| line.char_indices().skip(1).map(|(at, _)| &line[at..]));
    let mut ends = ends.filter(|end| end.len() >= REDACTED.len());
    ends.find_map(|end| output.strip_prefix(end))
        .unwrap_or(output)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_removed_line_by_line_and_where_it_was_cut() {
        assert_eq!(
            without("bad key: second line, P=a", "first line\nsecond line\na"),
            "bad key: ****, P=****"
        );
        assert_eq!(
            without_cut_start("ng-token failed", "a-long-token"),
            " failed"
        );
        assert_eq!(without_cut_start("en route", "a-long-token"), "en route");
    }
}
