//! Filter patterns for JSON events, such as `{ $.level = error && $.ms > 100 }`.

use std::cmp::Ordering;

use regex::bytes::Regex;
use serde_json::Value;

use super::{Cursor, compile};

const DEPTH_MAX: usize = 32;

#[derive(Debug)]
pub(super) enum Condition {
    Any(Vec<Self>),
    All(Vec<Self>),
    Test(Vec<SelectorStep>, Test),
}

#[derive(Debug)]
pub(super) enum SelectorStep {
    Member(String),
    Index(usize),
    Every,
}

#[derive(Debug)]
pub(super) enum Test {
    Absent,
    Is(Value),
    Equal {
        to: Operand,
        is_negated: bool,
    },
    /// Passes if comparing the value with the number gives one of these orderings.
    Compare(f64, &'static [Ordering]),
}

#[derive(Debug)]
pub(super) enum Operand {
    Number(f64),
    Text(String),
    Regex(Regex),
}

pub(super) fn parse(cursor: &mut Cursor<'_>) -> Result<Condition, String> {
    let condition = enclosed(cursor, ("{", "}"), 0)?;
    if cursor.is_at_end() {
        Ok(condition)
    } else {
        Err("there is text after the closing }".to_owned())
    }
}

pub(super) fn expected(what: &str, cursor: &Cursor<'_>) -> String {
    format!("expected {what} at '{:.20}'", cursor.0.trim_start())
}

/// Parses a condition between `open` and `close`. `&&` binds tighter than `||`.
fn enclosed(
    cursor: &mut Cursor<'_>,
    (open, close): (&str, &str),
    depth: usize,
) -> Result<Condition, String> {
    if depth > DEPTH_MAX {
        return Err(format!(
            "it has more than {DEPTH_MAX} levels of parentheses"
        ));
    }
    cursor.take(open);
    let (mut any, mut all) = (Vec::new(), Vec::new());
    loop {
        all.push(if cursor.0.trim_start().starts_with('(') {
            enclosed(cursor, ("(", ")"), depth + 1)?
        } else {
            Condition::Test(selector(cursor)?, test(cursor, "")?)
        });
        if cursor.take("&&") {
            continue;
        }
        any.push(Condition::All(std::mem::take(&mut all)));
        if cursor.take(close) {
            return Ok(Condition::Any(any));
        }
        if !cursor.take("||") {
            return Err(expected(&format!("&&, || or {close}"), cursor));
        }
    }
}

fn selector(cursor: &mut Cursor<'_>) -> Result<Vec<SelectorStep>, String> {
    let mut steps = Vec::new();
    if !cursor.take("$") {
        return Err(expected("a selector such as $.name", cursor));
    }
    loop {
        let has_dot = cursor.take(".");
        steps.push(if cursor.take("['") {
            let name = cursor.until('\'')?;
            cursor
                .take("]")
                .then_some(SelectorStep::Member(name))
                .ok_or_else(|| expected("]", cursor))?
        } else if cursor.take("[") {
            let step = if cursor.take("*") {
                Some(SelectorStep::Every)
            } else {
                cursor
                    .take_while(|one| one.is_ascii_digit())
                    .parse()
                    .ok()
                    .map(SelectorStep::Index)
            };
            step.filter(|_| cursor.take("]"))
                .ok_or_else(|| expected("an index and ]", cursor))?
        } else if !has_dot {
            return Ok(steps);
        } else if cursor.take("*") {
            SelectorStep::Every
        } else {
            match cursor.take_while(|one| one.is_alphanumeric() || "_-@".contains(one)) {
                "" => return Err(expected("a name", cursor)),
                name => SelectorStep::Member(name.to_owned()),
            }
        });
    }
}

/// Parses an operator and its operand. An unquoted value also ends at any character in `ends`.
pub(super) fn test(cursor: &mut Cursor<'_>, ends: &str) -> Result<Test, String> {
    use Ordering::{Equal, Greater, Less};
    if cursor.take("NOT") {
        return cursor
            .take("EXISTS")
            .then_some(Test::Absent)
            .ok_or_else(|| expected("EXISTS", cursor));
    }
    if cursor.take("IS") {
        let found = [
            ("NULL", Value::Null),
            ("TRUE", true.into()),
            ("FALSE", false.into()),
        ]
        .into_iter()
        .find(|(word, _)| cursor.take(word));
        return found
            .map(|(_, value)| Test::Is(value))
            .ok_or_else(|| expected("NULL, TRUE or FALSE", cursor));
    }
    let comparisons: [(&str, &'static [Ordering]); 4] = [
        ("<=", &[Less, Equal]),
        (">=", &[Greater, Equal]),
        ("<", &[Less]),
        (">", &[Greater]),
    ];
    if let Some((sign, passing)) = comparisons.into_iter().find(|(sign, _)| cursor.take(sign)) {
        return match operand(cursor, ends)? {
            Operand::Number(number) => Ok(Test::Compare(number, passing)),
            Operand::Text(_) | Operand::Regex(_) => Err(format!("{sign} needs a number")),
        };
    }
    let is_negated = cursor.take("!=");
    if is_negated || cursor.take("=") {
        Ok(Test::Equal {
            to: operand(cursor, ends)?,
            is_negated,
        })
    } else {
        Err(expected("an operator", cursor))
    }
}

fn operand(cursor: &mut Cursor<'_>, ends: &str) -> Result<Operand, String> {
    if cursor.take("%") {
        return cursor.regex().map(Operand::Regex);
    }
    let text = if cursor.take("\"") {
        cursor.until('"')?
    } else {
        cursor.0 = cursor.0.trim_start();
        let word = cursor.take_while(|one| {
            !one.is_whitespace() && !ends.contains(one) && !"(){}&|\"=".contains(one)
        });
        match word.parse::<f64>() {
            _ if word.is_empty() => return Err(expected("a value", cursor)),
            Ok(number) if number.is_finite() => return Ok(Operand::Number(number)),
            _ => word.to_owned(),
        }
    };
    if !text.contains('*') {
        return Ok(Operand::Text(text));
    }
    compile(&format!(
        "(?s)^{}$",
        text.split('*')
            .map(regex::escape)
            .collect::<Vec<_>>()
            .join(".*")
    ))
    .map(Operand::Regex)
}

impl Condition {
    pub(super) fn matches(&self, message: &[u8]) -> bool {
        serde_json::from_slice::<Value>(message)
            .is_ok_and(|event| (event.is_object() || event.is_array()) && self.holds(&event))
    }

    fn holds(&self, event: &Value) -> bool {
        match self {
            Self::Any(conditions) => conditions.iter().any(|one| one.holds(event)),
            Self::All(conditions) => conditions.iter().all(|one| one.holds(event)),
            Self::Test(steps, Test::Absent) => !any_selected(event, steps, &|_| true),
            Self::Test(steps, test) => any_selected(event, steps, &|value| test.passes(value)),
        }
    }
}

/// Parses a selector of a single value, so wildcards are rejected.
pub(super) fn path(text: &str) -> Option<Vec<SelectorStep>> {
    let mut cursor = Cursor(text, 0);
    selector(&mut cursor).ok().filter(|steps| {
        cursor.is_at_end() && !steps.iter().any(|step| matches!(step, SelectorStep::Every))
    })
}

pub(super) fn select(message: &[u8], steps: &[SelectorStep]) -> Option<String> {
    let (event, found) = (
        serde_json::from_slice(message).ok()?,
        std::cell::OnceCell::new(),
    );
    any_selected(&event, steps, &|value| {
        found
            .set(
                value
                    .as_str()
                    .map_or_else(|| value.to_string(), str::to_owned),
            )
            .is_ok()
    });
    found.into_inner()
}

fn any_selected(value: &Value, steps: &[SelectorStep], passes: &dyn Fn(&Value) -> bool) -> bool {
    let Some((step, rest)) = steps.split_first() else {
        return passes(value);
    };
    let next = |inner: &Value| any_selected(inner, rest, passes);
    match (step, value) {
        (SelectorStep::Member(name), _) => value.get(name).is_some_and(next),
        (SelectorStep::Index(index), _) => value.get(index).is_some_and(next),
        (SelectorStep::Every, Value::Array(items)) => items.iter().any(next),
        (SelectorStep::Every, Value::Object(members)) => members.values().any(next),
        (SelectorStep::Every, _) => false,
    }
}

impl Test {
    pub(super) fn passes(&self, value: &Value) -> bool {
        let number = || value.as_f64().or_else(|| value.as_str()?.parse().ok());
        let text = || {
            value
                .as_str()
                .map_or_else(|| value.to_string(), str::to_owned)
        };
        match self {
            Self::Absent => false,
            Self::Is(wanted) => value == wanted,
            Self::Compare(to, passing) => number()
                .and_then(|number| number.partial_cmp(to))
                .is_some_and(|order| passing.contains(&order)),
            Self::Equal { .. } if value.is_object() || value.is_array() => false,
            Self::Equal { to, is_negated } => {
                let is_equal = match to {
                    Operand::Number(wanted) => number() == Some(*wanted),
                    Operand::Text(wanted) => text() == *wanted,
                    Operand::Regex(regex) => regex.is_match(text().as_bytes()),
                };
                is_equal != *is_negated
            }
        }
    }
}
