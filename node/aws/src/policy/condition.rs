//! Parses and evaluates the `Condition` block of an IAM policy statement.

use std::cmp::Ordering;
use std::net::IpAddr;

use ipnet::IpNet;
use jiff::Timestamp;
use jiff::tz::Offset;

use super::Keys;
use super::pattern::Pattern;

/// One condition: an operator that is applied to one condition key.
#[derive(Debug)]
pub(super) struct Condition {
    key: String,
    test: Test,
    is_negated: bool,
    if_exists: bool,
    quantifier: Option<Quantifier>,
}

#[derive(Clone, Copy, Debug)]
enum Quantifier {
    All,
    Any,
}

/// A comparison, with the policy's values. One of them has to match.
#[derive(Debug)]
enum Test {
    Equals(Vec<Pattern>),
    EqualsIgnoreCase(Vec<Pattern>),
    Like(Vec<Pattern>),
    Arn(Vec<Pattern>),
    /// Numbers or times, with the function that reads the request's value and the accepted results.
    Compare(Vec<f64>, fn(&str) -> Option<f64>, fn(Ordering) -> bool),
    Bool(Vec<bool>),
    Address(Vec<IpNet>),
    Null(Vec<bool>),
}

impl Condition {
    pub(super) fn parse(
        operator: &str,
        key: &str,
        values: &[String],
        has_variables: bool,
    ) -> Result<Self, String> {
        let unknown = || format!("{operator} is not a condition operator");
        let (quantifier, name) = match operator.split_once(':') {
            Some(("ForAllValues", name)) => (Some(Quantifier::All), name),
            Some(("ForAnyValue", name)) => (Some(Quantifier::Any), name),
            _ => (None, operator),
        };
        let base = name.strip_suffix("IfExists").unwrap_or(name);
        let patterns = || each(values, |text| Pattern::parse(text, has_variables));
        let test = match base {
            "StringEquals" | "StringNotEquals" | "BinaryEquals" => patterns().map(Test::Equals),
            "StringEqualsIgnoreCase" | "StringNotEqualsIgnoreCase" => {
                patterns().map(Test::EqualsIgnoreCase)
            }
            "StringLike" | "StringNotLike" => patterns().map(Test::Like),
            "ArnEquals" | "ArnLike" | "ArnNotEquals" | "ArnNotLike" => patterns().map(Test::Arn),
            "Bool" => each(values, boolean).map(Test::Bool),
            "IpAddress" | "NotIpAddress" => each(values, network).map(Test::Address),
            "Null" if operator == base => each(values, boolean).map(Test::Null),
            _ => {
                let (read, comparison): (fn(&str) -> Option<f64>, _) =
                    match base.strip_prefix("Numeric") {
                        Some(comparison) => (number, comparison),
                        None => (time, base.strip_prefix("Date").ok_or_else(unknown)?),
                    };
                let accepts = accepted(comparison).ok_or_else(unknown)?;
                each(values, read).map(|values| Test::Compare(values, read, accepts))
            }
        };
        Ok(Self {
            key: key.to_owned(),
            test: test.map_err(|value| format!("{value:?} is not a value for {operator}"))?,
            is_negated: base.contains("Not"),
            if_exists: base != name,
            quantifier,
        })
    }

    pub(super) fn key(&self) -> &str {
        &self.key
    }

    /// The result for a key whose values, which may be empty strings, match no exact value and no pattern that `is_specific`.
    /// Returns `None` if the result depends on the values.
    pub(super) fn holds_for_unrelated(&self, is_specific: fn(&str) -> bool) -> Option<bool> {
        let never_matches = match &self.test {
            Test::Null(expected) => return Some(expected.contains(&false)),
            Test::Equals(patterns) | Test::EqualsIgnoreCase(patterns) | Test::Like(patterns) => {
                patterns
                    .iter()
                    .map(Pattern::outline)
                    .all(|text| !text.is_empty() && (!text.contains('*') || is_specific(&text)))
            }
            Test::Compare(_, _, accepts) => !accepts(Ordering::Less) && !accepts(Ordering::Greater),
            Test::Arn(_) | Test::Bool(_) | Test::Address(_) => false,
        };
        never_matches.then_some(self.is_negated)
    }

    pub(super) fn holds(&self, keys: &Keys) -> bool {
        let mut values = keys.get(&self.key).peekable();
        let is_missing = values.peek().is_none();
        if let Test::Null(expected) = &self.test {
            return expected.contains(&is_missing);
        }
        if is_missing && self.if_exists {
            return true;
        }
        let passes = |value| self.test.matches(value, keys) != self.is_negated;
        match (self.quantifier, self.is_negated) {
            (Some(Quantifier::All), _) | (None, true) => values.all(passes),
            (Some(Quantifier::Any), _) | (None, false) => values.any(passes),
        }
    }
}

impl Test {
    fn matches(&self, value: &str, keys: &Keys) -> bool {
        let any_literal = |patterns: &[Pattern], is_equal: &dyn Fn(String) -> bool| {
            patterns
                .iter()
                .filter_map(|one| one.literal(keys))
                .any(is_equal)
        };
        match self {
            Self::Equals(patterns) => any_literal(patterns, &|text| text == value),
            Self::EqualsIgnoreCase(patterns) => any_literal(patterns, &|text| {
                text.to_lowercase() == value.to_lowercase()
            }),
            Self::Like(patterns) => patterns.iter().any(|one| one.matches(value, keys)),
            Self::Arn(patterns) => patterns.iter().any(|one| one.matches_arn(value, keys)),
            Self::Compare(limits, read, accepts) => read(value).is_some_and(|value| {
                limits
                    .iter()
                    .any(|limit| value.partial_cmp(limit).is_some_and(accepts))
            }),
            Self::Bool(expected) => boolean(value).is_some_and(|value| expected.contains(&value)),
            Self::Address(networks) => value
                .parse::<IpAddr>()
                .is_ok_and(|address| networks.iter().any(|one| one.contains(&address))),
            Self::Null(_) => false,
        }
    }
}

/// Parses all values, or returns the first that is malformed.
fn each<T>(values: &[String], parse: impl Fn(&str) -> Option<T>) -> Result<Vec<T>, &String> {
    values
        .iter()
        .map(|value| parse(value).ok_or(value))
        .collect()
}

fn accepted(comparison: &str) -> Option<fn(Ordering) -> bool> {
    Some(match comparison {
        "Equals" | "NotEquals" => Ordering::is_eq,
        "LessThan" => Ordering::is_lt,
        "LessThanEquals" => Ordering::is_le,
        "GreaterThan" => Ordering::is_gt,
        "GreaterThanEquals" => Ordering::is_ge,
        _ => return None,
    })
}

fn boolean(text: &str) -> Option<bool> {
    text.to_ascii_lowercase().parse().ok()
}

fn number(text: &str) -> Option<f64> {
    text.parse().ok().filter(|number: &f64| number.is_finite())
}

/// Seconds since 1970, from that number, a time with an offset, or a date in UTC.
fn time(text: &str) -> Option<f64> {
    let in_utc = || Offset::UTC.to_timestamp(text.parse().ok()?).ok();
    number(text).or_else(|| {
        Some(
            text.parse::<Timestamp>()
                .ok()
                .or_else(in_utc)?
                .as_duration()
                .as_secs_f64(),
        )
    })
}

fn network(text: &str) -> Option<IpNet> {
    text.parse()
        .ok()
        .or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from))
}
