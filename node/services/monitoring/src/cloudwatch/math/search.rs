//! The search expressions of `SEARCH`, which select metrics by their names and dimensions.

use std::collections::BTreeSet;

use super::tokens::{Tokens, unexpected, unquoted};
use crate::cloudwatch::metric::MetricId;

/// A parsed search expression.
pub(crate) struct Search {
    /// The namespace, and the names of all dimensions.
    schema: Option<(String, BTreeSet<String>)>,
    term: Term,
}

enum Term {
    All(Vec<Self>),
    Any(Vec<Self>),
    Not(Box<Self>),
    /// `MetricName`, `Namespace` or a dimension's name, to which the words of the inner term are limited.
    In(String, Box<Self>),
    Exact(String),
    /// The lower-case parts of a word. They match wherever they follow each other.
    Partial(Vec<String>),
}

impl Search {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let mut tokens = Tokens::of_search(text)?;
        let mut schema = None;
        if tokens.skip("{") {
            let (_, dimensions) = schema.insert((word(tokens.take()?), BTreeSet::new()));
            while tokens.skip(",") {
                dimensions.insert(word(tokens.take()?));
            }
            tokens.expect("}")?;
        }
        let term = any(&mut tokens)?;
        tokens.expect_end().map(|()| Self { schema, term })
    }

    /// The start of the key of every metric that can match.
    pub(crate) fn key_prefix(&self) -> String {
        MetricId::key_prefix(self.schema.as_ref().map_or("", |it| &it.0))
    }

    pub(crate) fn matches(&self, id: &MetricId) -> bool {
        let has_schema = |(namespace, dimensions): &(String, BTreeSet<String>)| {
            *namespace == id.0 && dimensions.iter().eq(id.2.keys())
        };
        self.schema.as_ref().is_none_or(has_schema) && self.term.matches(id, None)
    }
}

impl Term {
    fn matches(&self, id: &MetricId, property: Option<&str>) -> bool {
        let texts = || match property {
            Some("Namespace") => vec![&id.0],
            Some("MetricName") => vec![&id.1],
            Some(dimension) => Vec::from_iter(id.2.get(dimension)),
            None => [&id.0, &id.1]
                .into_iter()
                .chain(id.2.keys())
                .chain(id.2.values())
                .collect(),
        };
        match self {
            Self::All(terms) => terms.iter().all(|it| it.matches(id, property)),
            Self::Any(terms) => terms.iter().any(|it| it.matches(id, property)),
            Self::Not(term) => !term.matches(id, property),
            Self::In(property, term) => term.matches(id, Some(property)),
            Self::Exact(text) => texts().contains(&text),
            Self::Partial(wanted) => texts().into_iter().any(|text| {
                let is_whole = text.eq_ignore_ascii_case(&wanted.concat());
                is_whole || parts(text).windows(wanted.len()).any(|it| it == wanted)
            }),
        }
    }
}

fn word(token: &str) -> String {
    unquoted(token).map_or_else(|| token.to_owned(), |it| it.replace("\\\\", "\\"))
}

/// Splits a name at punctuation, at digits and at changes of case. `CPUUtilization` has the parts `cpu` and `utilization`.
fn parts(text: &str) -> Vec<String> {
    let letters: Vec<char> = text.chars().collect();
    let mut parts = vec![String::new()];
    for (place, &letter) in letters.iter().enumerate() {
        let before = letters[place.saturating_sub(1)];
        let starts_word = letter.is_uppercase()
            && (before.is_lowercase()
                || letters.get(place + 1).is_some_and(|it| it.is_lowercase()));
        if !letter.is_alphanumeric() || starts_word || letter.is_numeric() != before.is_numeric() {
            parts.push(String::new());
        }
        if let Some(part) = parts.last_mut().filter(|_| letter.is_alphanumeric()) {
            part.extend(letter.to_lowercase());
        }
    }
    parts.retain(|it| !it.is_empty());
    parts
}

fn any(tokens: &mut Tokens<'_>) -> Result<Term, String> {
    let mut alternatives = Vec::new();
    while alternatives.is_empty() || tokens.skip("OR") {
        let mut terms = Vec::new();
        while !matches!(tokens.peek(), None | Some(")" | "OR")) {
            tokens.skip("AND");
            terms.push(term(tokens)?);
        }
        alternatives.push(Term::All(terms));
    }
    Ok(Term::Any(alternatives))
}

fn term(tokens: &mut Tokens<'_>) -> Result<Term, String> {
    Ok(match tokens.take()? {
        "NOT" => Term::Not(Box::new(term(tokens)?)),
        "(" => {
            let inner = any(tokens)?;
            tokens.expect(")").map(|()| inner)?
        }
        token if token.starts_with(":aws.") => {
            return Err(format!(
                "{token} is not supported, because there is only one account"
            ));
        }
        token if tokens.skip("=") => Term::In(word(token), Box::new(term(tokens)?)),
        token if unquoted(token).is_some() => Term::Exact(word(token)),
        token if parts(token).is_empty() => return Err(unexpected(token)),
        token => Term::Partial(parts(token)),
    })
}
