//! Keeps users' text from acting on a terminal: control characters are written as `\\uXXXX`, which is also valid inside JSON strings.

use std::fmt::Write as _;

/// For whole output: line breaks and tabs stay.
pub(crate) fn lines(text: &str) -> String {
    escape(text, &['\n', '\t'])
}

/// For a value inside a line or a table cell, which must not add lines of its own.
pub(crate) fn value(text: &str) -> String {
    escape(text, &[])
}

fn escape(text: &str, kept: &[char]) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        // Bidirectional overrides reorder what follows them; the two separators break the line.
        let changes_layout = matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        if (character.is_control() || changes_layout) && !kept.contains(&character) {
            write!(escaped, "\\u{:04x}", u32::from(character))
                .expect("writing to a String cannot fail");
        } else {
            escaped.push(character);
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn control_characters_become_visible_and_other_text_stays() {
        assert_eq!(
            lines("a\x1b[2J\r\u{9b}\u{202e}é\n"),
            "a\\u001b[2J\\u000d\\u009b\\u202eé\n"
        );
        assert_eq!(value("a\nb"), "a\\u000ab");
    }

    #[test]
    fn escaped_json_has_the_same_value() {
        let original = json!({"reason": "\x1b\x7f\u{9b}\u{202e}\\\u{85}"});
        let printed = lines(&format!("{original:#}"));
        assert!(printed.is_ascii());
        assert_eq!(serde_json::from_str::<Value>(&printed).ok(), Some(original));
    }
}
