//! Numbers, durations and constants as people read them.

/// Formats a number with thousands separators. Only numbers below 10 get a decimal place.
pub(crate) fn amount(value: f64) -> String {
    if value.fract() != 0.0 && value.abs() < 10.0 {
        return format!("{value:.1}");
    }
    let mut text = format!("{value:.0}");
    let digits = text.trim_start_matches('-').len();
    let end = text.len();
    (3..digits)
        .step_by(3)
        .for_each(|from_end| text.insert(end - from_end, ','));
    text
}

/// `3 tasks`, `1 task`.
pub(crate) fn counted(count: f64, noun: &str) -> String {
    format!(
        "{} {noun}{}",
        amount(count),
        if count == 1.0 { "" } else { "s" }
    )
}

/// Separates texts with commas.
pub(crate) fn joined(texts: impl IntoIterator<Item = impl Into<String>>) -> String {
    Vec::<String>::from_iter(texts.into_iter().map(Into::into)).join(", ")
}

pub(crate) fn mebibytes(mib: f64) -> String {
    match mib {
        ..1024.0 => format!("{} MiB", amount(mib)),
        ..1_048_576.0 => format!("{} GiB", amount(mib / 1024.0)),
        _ => format!("{} TiB", amount(mib / 1_048_576.0)),
    }
}

pub(crate) fn percent(part: f64, whole: f64) -> f64 {
    if whole > 0.0 {
        100.0 * part / whole
    } else {
        0.0
    }
}

/// Formats a duration in its largest unit, rounded down.
pub(crate) fn duration(seconds: f64) -> String {
    match seconds.max(0.0) {
        seconds @ ..1.0 => format!("{:.0} ms", seconds * 1000.0),
        seconds @ ..60.0 => format!("{} s", amount(seconds)),
        seconds @ ..3600.0 => format!("{} min", (seconds / 60.0).floor()),
        seconds @ ..172_800.0 => format!("{} h", (seconds / 3600.0).floor()),
        seconds => format!("{} days", (seconds / 86_400.0).floor()),
    }
}

pub(crate) fn age(seconds: f64) -> String {
    match seconds.trunc() {
        ..-1.0 => format!("in {}", duration(-seconds.trunc())),
        ..5.0 => "just now".to_owned(),
        seconds => format!("{} ago", duration(seconds)),
    }
}

/// `ROLLBACK_IN_PROGRESS` becomes `Rollback in progress`.
pub(crate) fn words(constant: &str) -> String {
    let mut letters = constant.chars().map(|one| {
        if one == '_' {
            ' '
        } else {
            one.to_ascii_lowercase()
        }
    });
    letters
        .next()
        .map(|first| first.to_ascii_uppercase())
        .into_iter()
        .chain(letters)
        .collect()
}

/// At most `max` characters, with control characters other than tab and line feed as their symbols.
pub(crate) fn visible(text: &str, max: usize) -> String {
    let symbol = |one: char| match one {
        '\t' | '\n' => one,
        ..' ' => char::from_u32(0x2400 + u32::from(one)).unwrap_or(one),
        '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => char::REPLACEMENT_CHARACTER,
        _ => one,
    };
    let mut rest = text.chars().map(symbol);
    let mut shown: String = rest.by_ref().take(max).collect();
    shown.extend(rest.next().map(|_| '…'));
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_short() {
        assert_eq!(
            [0.0, 2.54, 999.0, 1000.0, -123_456.0, 1_234_567.8].map(amount),
            ["0", "2.5", "999", "1,000", "-123,456", "1,234,568"]
        );
        assert_eq!(
            [-90.0, 0.3, 7.9, 3599.0, 200_000.0].map(age),
            [
                "in 1 min",
                "just now",
                "7 s ago",
                "59 min ago",
                "2 days ago"
            ]
        );
        assert_eq!([512.0, 1536.0].map(mebibytes), ["512 MiB", "1.5 GiB"]);
    }

    #[test]
    fn control_characters_are_shown_and_long_text_is_cut() {
        assert_eq!(visible("\u{1b}[2J\u{202e}é!", 6), "␛[2J\u{fffd}é…");
    }
}
