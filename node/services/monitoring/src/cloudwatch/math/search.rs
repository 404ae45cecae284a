//! The search expressions of `SEARCH`, which select metrics by their names and dimensions.

use std::cell::OnceCell;
use std::collections::BTreeSet;

use quorate_proto::monitoring::SeriesRange;

use super::tokens::{Tokens, unexpected, unquoted};
use crate::cloudwatch::metric::MetricId;

/// CloudWatch's limit on the metrics that a search returns.
pub const MATCHES_MAX: usize = 500;

/// The keys that each range's search finds among `keys`, which are sorted. A range without a search finds none.
#[must_use]
pub fn find<'k>(keys: &'k [String], ranges: &[SeriesRange]) -> Vec<Vec<&'k str>> {
    let candidates = Vec::from_iter(keys.iter().map(|_| OnceCell::new()));
    let of_range = |range: &SeriesRange| {
        let Some(search) = Search::parse(&range.search)
            .ok()
            .filter(|_| !range.search.is_empty())
        else {
            return Vec::new();
        };
        let prefix = search.key_prefix();
        let is_match = |(key, candidate): &(&String, &OnceCell<Option<Candidate>>)| {
            key.starts_with(&prefix)
                && candidate
                    .get_or_init(|| Candidate::of(key))
                    .as_ref()
                    .is_some_and(|it| search.matches(it))
        };
        let found = keys.iter().zip(&candidates).filter(is_match);
        found
            .take(MATCHES_MAX)
            .map(|(key, _)| key.as_str())
            .collect()
    };
    ranges.iter().map(of_range).collect()
}

/// A metric whose names have been split into words once, for all terms of all searches.
struct Candidate {
    id: MetricId,
    /// The namespace, the name, and the dimensions' names and values.
    texts: Vec<Text>,
}

struct Text {
    /// The property under which a search can name this text. A dimension's name has none.
    property: Option<String>,
    exact: String,
    /// See [`spaced`].
    spaced: String,
}

impl Candidate {
    fn of(key: &str) -> Option<Self> {
        let id: MetricId = serde_json::from_str(key).ok()?;
        let text = |property: Option<&str>, exact: &str| Text {
            property: property.map(str::to_owned),
            exact: exact.to_owned(),
            spaced: spaced(exact),
        };
        let dimensions =
            id.2.iter()
                .flat_map(|(name, value)| [text(None, name), text(Some(name), value)]);
        let names = [
            text(Some("Namespace"), &id.0),
            text(Some("MetricName"), &id.1),
        ];
        let texts = names.into_iter().chain(dimensions).collect();
        Some(Self { id, texts })
    }
}

/// The [`parts`] of a text, with a space before and after each part.
fn spaced(text: &str) -> String {
    format!(" {} ", parts(text).join(" "))
}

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
    /// A word, whose parts match wherever they follow each other.
    Partial {
        joined: String,
        spaced: String,
    },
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
    fn key_prefix(&self) -> String {
        MetricId::key_prefix(self.schema.as_ref().map_or("", |it| &it.0))
    }

    fn matches(&self, metric: &Candidate) -> bool {
        let id = &metric.id;
        let has_schema = |(namespace, dimensions): &(String, BTreeSet<String>)| {
            *namespace == id.0 && dimensions.iter().eq(id.2.keys())
        };
        self.schema.as_ref().is_none_or(has_schema) && self.term.matches(metric, None)
    }
}

impl Term {
    fn matches(&self, metric: &Candidate, property: Option<&str>) -> bool {
        let mut texts = metric
            .texts
            .iter()
            .filter(|text| property.is_none() || text.property.as_deref() == property);
        match self {
            Self::All(terms) => terms.iter().all(|it| it.matches(metric, property)),
            Self::Any(terms) => terms.iter().any(|it| it.matches(metric, property)),
            Self::Not(term) => !term.matches(metric, property),
            Self::In(property, term) => term.matches(metric, Some(property)),
            Self::Exact(wanted) => texts.any(|text| text.exact == *wanted),
            Self::Partial { joined, spaced } => texts.any(|text| {
                text.exact.eq_ignore_ascii_case(joined) || text.spaced.contains(spaced)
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
        token => Term::Partial {
            joined: parts(token).concat(),
            spaced: spaced(token),
        },
    })
}
