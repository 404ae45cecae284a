//! CloudWatch's filter patterns: terms, `%regular expressions%`, JSON conditions and space-delimited fields.

mod fields;
mod json;

use memchr::memmem::Finder;
use regex::bytes::{Regex, RegexBuilder};

use self::json::Condition;

/// The limits on a pattern's length and on its number of regular expressions match CloudWatch's.
const PATTERN_BYTES_MAX: usize = 1024;
const REGEXES_MAX: usize = 2;
const REGEX_MEMORY_BYTES: usize = 1 << 20;

/// A parsed filter pattern. An empty pattern matches every event.
#[derive(Debug, Default)]
pub struct Pattern {
    required: Vec<Term>,
    excluded: Vec<Term>,
    /// One of these must occur, if there are any.
    optional: Vec<Term>,
    json: Option<Condition>,
    fields: Option<fields::Fields>,
}

#[derive(Debug)]
enum Term {
    Text(Box<Finder<'static>>),
    Regex(Regex),
}

impl Term {
    fn text(text: &str) -> Self {
        Self::Text(Box::new(Finder::new(text).into_owned()))
    }

    fn occurs_in(&self, message: &[u8]) -> bool {
        match self {
            Self::Text(finder) => finder.find(message).is_some(),
            Self::Regex(regex) => regex.is_match(message),
        }
    }
}

impl Pattern {
    /// Parses a pattern.
    ///
    /// # Errors
    /// If the pattern is invalid. The error is a message for the user.
    pub fn parse(text: &str) -> Result<Self, String> {
        if text.len() > PATTERN_BYTES_MAX {
            return Err(format!("it is longer than {PATTERN_BYTES_MAX} bytes"));
        }
        let (mut pattern, mut cursor) = (Self::default(), Cursor(text.trim(), 0));
        if cursor.0.starts_with('{') {
            pattern.json = Some(json::parse(&mut cursor)?);
        } else if cursor.0.starts_with('[') {
            pattern.fields = Some(fields::Fields::parse(&mut cursor)?);
        }
        while !cursor.is_at_end() {
            let list = match () {
                () if cursor.take("?") => &mut pattern.optional,
                () if cursor.take("-") => &mut pattern.excluded,
                () => &mut pattern.required,
            };
            list.push(cursor.term()?);
        }
        // CloudWatch ignores optional terms if the pattern also has required or excluded terms.
        if !pattern.required.is_empty() || !pattern.excluded.is_empty() {
            pattern.optional.clear();
        }
        Ok(pattern)
    }

    /// Additionally requires a match of the regular expression `source`, unless it is empty.
    ///
    /// # Errors
    /// If the regular expression is invalid.
    pub fn and_regex(mut self, source: &str) -> Result<Self, String> {
        if regex::escape(source) != source {
            self.required.push(Term::Regex(compile(source)?));
        } else if !source.is_empty() {
            self.required.push(Term::text(source));
        }
        Ok(self)
    }

    /// Whether an event matches.
    #[must_use]
    pub fn matches(&self, message: &[u8]) -> bool {
        self.required.iter().all(|term| term.occurs_in(message))
            && !self.excluded.iter().any(|term| term.occurs_in(message))
            && (self.optional.is_empty()
                || self.optional.iter().any(|term| term.occurs_in(message)))
            && self
                .json
                .as_ref()
                .is_none_or(|condition| condition.matches(message))
            && self
                .fields
                .as_ref()
                .is_none_or(|fields| fields.matching(message).is_some())
    }

    /// Whether `selector` is valid for this pattern: `$.member` for a JSON pattern, or `$field` for a space-delimited pattern.
    #[must_use]
    pub fn can_select(&self, selector: &str) -> bool {
        self.json.is_some() && json::path(selector).is_some()
            || self
                .fields
                .as_ref()
                .is_some_and(|fields| fields.has(selector))
    }

    /// Extracts the value that `selector` names from a matching message.
    #[must_use]
    pub fn select(&self, message: &[u8], selector: &str) -> Option<String> {
        if self.json.is_some() {
            json::select(message, &json::path(selector)?)
        } else {
            self.fields(message).remove(selector)
        }
    }

    /// The space-delimited fields of a message that matches, by their selectors.
    #[must_use]
    pub fn fields(&self, message: &[u8]) -> std::collections::BTreeMap<String, String> {
        self.fields
            .as_ref()
            .and_then(|fields| fields.matching(message))
            .unwrap_or_default()
    }

    /// A quick prefilter that is false only if no message in `text` can match. Regular expressions are skipped, because they may be anchored.
    pub(crate) fn may_match_within(&self, text: &[u8]) -> bool {
        let may_occur = |term: &Term| matches!(term, Term::Regex(_)) || term.occurs_in(text);
        self.required.iter().all(may_occur)
            && (self.optional.is_empty() || self.optional.iter().any(may_occur))
    }
}

fn compile(source: &str) -> Result<Regex, String> {
    if source.len() > PATTERN_BYTES_MAX {
        return Err(format!("it is longer than {PATTERN_BYTES_MAX} bytes"));
    }
    let mut builder = RegexBuilder::new(source);
    builder
        .size_limit(REGEX_MEMORY_BYTES)
        .dfa_size_limit(REGEX_MEMORY_BYTES);
    // A Unicode `\w` takes 45 KB, so `\w{32}` fits only with ASCII classes.
    let built = builder.build().or_else(|error| match error {
        regex::Error::CompiledTooBig(_) => builder.unicode(false).build().or(Err(error)),
        other => Err(other),
    });
    built.map_err(|error| {
        format!(
            "invalid regular expression: {}",
            error
                .to_string()
                .lines()
                .last()
                .unwrap_or_default()
                .trim_start_matches("error: ")
        )
    })
}

/// The text that is not parsed yet, and the number of regular expressions before it.
struct Cursor<'a>(&'a str, usize);

impl<'a> Cursor<'a> {
    fn is_at_end(&mut self) -> bool {
        self.0 = self.0.trim_start();
        self.0.is_empty()
    }

    /// Skips white space, and `token` if it comes next.
    fn take(&mut self, token: &str) -> bool {
        self.0
            .trim_start()
            .strip_prefix(token)
            .map(|rest| self.0 = rest)
            .is_some()
    }

    fn take_while(&mut self, belongs: impl Fn(char) -> bool) -> &'a str {
        let (taken, rest) = self
            .0
            .split_at(self.0.find(|one| !belongs(one)).unwrap_or(self.0.len()));
        self.0 = rest;
        taken
    }

    /// Consumes the text up to the closing delimiter `end`. A backslash escapes `end` and, inside quotes, another backslash.
    fn until(&mut self, end: char) -> Result<String, String> {
        let (mut text, mut characters) = (String::new(), self.0.chars());
        while let Some(character) = characters.next() {
            if character == end {
                self.0 = characters.as_str();
                return Ok(text);
            }
            match (character == '\\').then(|| characters.next()).flatten() {
                Some(next) if next == end || next == '\\' && end != '%' => text.push(next),
                next => text.extend([character].into_iter().chain(next)),
            }
        }
        Err(format!("the closing {end} is missing"))
    }

    /// Parses a regular expression whose opening `%` has been consumed.
    fn regex(&mut self) -> Result<Regex, String> {
        self.1 += 1;
        if self.1 > REGEXES_MAX {
            return Err(format!(
                "it has more than {REGEXES_MAX} regular expressions"
            ));
        }
        compile(&self.until('%')?)
    }

    fn term(&mut self) -> Result<Term, String> {
        if self.take("\"") {
            // CloudWatch documents " " as matching everything.
            return self
                .until('"')
                .map(|text| Term::text(if text == " " { "" } else { &text }));
        }
        if self.take("%") {
            return Ok(Term::Regex(self.regex()?));
        }
        self.0 = self.0.trim_start();
        match self.take_while(|one| !one.is_whitespace()) {
            "" => Err("a term is missing after ? or -".to_owned()),
            word if word.contains(['"', '{', '}', '[', ']', '(', ')', '*', '|', '&']) => Err(
                format!("Invalid character(s) in term '{word}'; put it in double quotes"),
            ),
            word => Ok(Term::text(word)),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    const JSON: &str = r#"{"level":"error","n":5,"ok":false,"none":null,"user":{"mail":"a@b.example"},"tags":["x","y"],"a.b":1,"id":"7"}"#;

    #[test]
    fn patterns_match_as_in_cloudwatch() {
        let line = "ERROR 400 bad \"request\"";
        for (pattern, message, expected) in [
            ("", line, true),
            ("\" \"", "x", true),
            ("ERROR bad", line, true),
            ("ERROR good", line, false),
            ("error", line, false),
            ("\"400 bad\"", line, true),
            (r#""\"request\"""#, line, true),
            ("?WARN ?ERROR", line, true),
            ("?WARN ?INFO", line, false),
            ("?WARN bad", line, true),
            ("ERROR -bad", line, false),
            ("ERROR - good", line, true),
            (r"%^ERROR 4\d\d%", line, true),
            ("%^400%", line, false),
            (r"%\w{32}%", "0d7ab4a0ee3f1bf10128bee975fa67e3", true),
            ("{ $.level = error }", JSON, true),
            ("{ $.level = error }", line, false),
            ("{$.level=\"err*\"}", JSON, true),
            ("{ $.level != \"*or\" }", JSON, false),
            ("{ $.missing != x }", JSON, false),
            ("{ $.n >= 5 && $.n < 5.5e0 }", JSON, true),
            ("{ $.n > 5 || ($.n = 5 && $.ok IS FALSE) }", JSON, true),
            ("{ $.n = 4 && $.n = 3 || $.id = 7 }", JSON, true),
            ("{ $.user.mail = %b\\.example$% }", JSON, true),
            (
                "{ $.tags[1] = y && $.tags[*] = x && $.user.* = a@* }",
                JSON,
                true,
            ),
            ("{ $.['a.b'] = 1 }", JSON, true),
            ("{ $.none IS NULL && $.other NOT EXISTS }", JSON, true),
            ("{ $.none NOT EXISTS }", JSON, false),
        ] {
            let parsed = Pattern::parse(pattern).unwrap();
            assert_eq!(parsed.matches(message.as_bytes()), expected, "{pattern}");
            assert!(
                !expected || parsed.may_match_within(format!("a\n{message}\n").as_bytes()),
                "{pattern}"
            );
        }
    }

    #[test]
    fn invalid_patterns_are_refused() {
        let deep = format!("{{{}$.a=1{}}}", "(".repeat(400), ")".repeat(400));
        for pattern in [
            "\"open",
            "%(%",
            "%open",
            "%a% %b% %c%",
            "?",
            "a{b",
            "[ip, user",
            "{",
            "{}",
            "{ $.a }",
            "{ $.a = }",
            "{ $.a > x }",
            "{ a = 1 }",
            "{ $.a = 1 } b",
            "{ ($.a = 1 }",
            &deep,
            &"a".repeat(1025),
        ] {
            assert!(Pattern::parse(pattern).is_err(), "{pattern}");
        }
    }

    proptest::proptest! {
        #[test]
        fn no_pattern_panics(pattern in r#"\{?[ $.a1é*"%\\()\[\]'=!<&|?}-]{0,24}"#) {
            if let Ok(parsed) = Pattern::parse(&pattern) {
                proptest::prop_assert!(!parsed.matches(JSON.as_bytes()) || parsed.may_match_within(JSON.as_bytes()));
            }
        }
    }
}
