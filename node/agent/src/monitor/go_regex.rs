//! Translates a regular expression from Go's syntax, which Docker uses, into the syntax of the regex crate.

/// In Go, classes such as `\d` are ASCII, a brace that begins no count is literal, and a class has no nested classes or set operators.
pub(super) fn from_go_syntax(pattern: &str) -> String {
    let (mut translated, mut rest) = (String::new(), pattern);
    // The number of items that the open class has so far.
    let mut class: Option<usize> = None;
    while let Some(first) = rest.chars().next() {
        let (length, text) = match (first, class) {
            ('\\', _) => escape(rest, class.is_some()),
            ('[', None) => {
                let opening = if rest.starts_with("[^") { "[^" } else { "[" };
                translated.push_str(opening);
                (rest, class) = (&rest[opening.len()..], Some(0));
                continue;
            }
            (']', Some(1..)) => {
                class = None;
                (1, "]".to_owned())
            }
            ('[', Some(_)) if rest.starts_with("[:") && rest[2..].contains(":]") => {
                let length = rest[2..].find(":]").unwrap_or_default() + 4;
                (length, rest[..length].to_owned())
            }
            ('-', Some(items)) if items > 0 && is_range(&translated, &rest[1..]) => {
                (1, "-".to_owned())
            }
            ('[' | ']' | '&' | '~' | '-', Some(_)) => (1, format!("\\{first}")),
            ('{', None) if !is_count(&rest[1..]) => (1, r"\{".to_owned()),
            _ => (first.len_utf8(), first.to_string()),
        };
        translated.push_str(&text);
        rest = &rest[length..];
        class = class.map(|items| items + 1);
    }
    translated
}

/// Whether a hyphen in a class joins two characters. It does not after a range or a named class, and not at the class's end.
fn is_range(before: &str, after: &str) -> bool {
    let mut last = before.chars().rev();
    let follows_hyphen = before.ends_with('-') && !before.ends_with(r"\-");
    let is_after_range = last.nth(1) == Some('-') && last.next() != Some('\\');
    !after.starts_with(']')
        && !before.ends_with(":]")
        && !before.ends_with("]]")
        && !follows_hyphen
        && !is_after_range
}

/// Whether the text after a brace is `N}`, `N,}` or `N,M}`.
fn is_count(text: &str) -> bool {
    let Some((count, _)) = text.split_once('}') else {
        return false;
    };
    let (least, most) = count.split_once(',').unwrap_or((count, ""));
    !least.is_empty()
        && least
            .bytes()
            .chain(most.bytes())
            .all(|it| it.is_ascii_digit())
}

/// The length and the translation of the escape sequence at the start of `text`.
fn escape(text: &str, is_in_class: bool) -> (usize, String) {
    let Some(letter) = text[1..].chars().next() else {
        return (1, text.to_owned());
    };
    let translated = match letter {
        'w' => "[[:word:]]",
        'W' => "[[:^word:]]",
        'd' => "[[:digit:]]",
        'D' => "[[:^digit:]]",
        's' => r"[[\t\n\f\r ]]",
        'S' => r"[[^\t\n\f\r ]]",
        'b' if !is_in_class => r"(?-u:\b)",
        'B' if !is_in_class => r"(?-u:\B)",
        '<' => "<",
        '>' => ">",
        'Q' if !is_in_class => {
            let literal = text[2..].split(r"\E").next().unwrap_or_default();
            return ((literal.len() + 4).min(text.len()), regex::escape(literal));
        }
        'p' | 'P' | 'x' if text[2..].starts_with('{') => {
            let length = text.find('}').map_or(text.len(), |it| it + 1);
            return (length, text[..length].to_owned());
        }
        _ => &text[..=letter.len_utf8()],
    };
    (1 + letter.len_utf8(), translated.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_go() {
        for (pattern, matching, other) in [
            (r#"^{"time""#, r#"{"time": 1}"#, "time"),
            (r"^\w{3} \w{3} [\d]{1,2}", "Mon Jan 2", "Mön Jan 2"),
            (r"^\<", "<a>", "a"),
            (r"^[[(]INFO", "[INFO]", "INFO"),
            (r"^[]a]$", "]", "b"),
            (r"^[^]]$", "a", "]"),
            (r"^[a&&b]$", "&", "c"),
            (r"^[~~x]$", "~", "y"),
            (r"^[+--]$", ",", "a"),
            (r"^[\w-.]+$", "a-b.c", "a/b"),
            (r"^[a-c-e]$", "-", "d"),
            (r"^[[:alpha:]{]$", "{", "1"),
            (r"^\Q[a]\E\s", "[a] ", "[a]\u{a0}"),
        ] {
            let regex = regex::Regex::new(&from_go_syntax(pattern)).unwrap();
            assert!(
                regex.is_match(matching) && !regex.is_match(other),
                "{pattern}: {regex}"
            );
        }
    }
}
