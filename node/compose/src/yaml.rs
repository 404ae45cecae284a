//! Reads YAML as Compose does: with its forms of numbers, merge keys, and the tags `!reset` and `!override`.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};
use serde_saphyr::granit_parser::{Event, Parser, ScalarStyle};

use super::budget::{Budget, MAPPING_BYTES, VALUE_BYTES, size};
use super::item::Result;

const DEPTH_MAX: usize = 64;
/// An internal key that wraps a value tagged `!reset` or `!override`. No file can contain this key.
const TAGGED: &str = "\0tagged";

#[derive(Clone)]
pub(super) struct Document {
    pub(super) value: Value,
    /// The key paths of tagged values. These values replace the values of earlier files instead of merging with them.
    pub(super) replaced: Vec<Vec<String>>,
}

struct Loader<I> {
    events: I,
    line: usize,
    /// The value and expanded size of each anchor, by anchor id.
    anchors: BTreeMap<usize, (Value, usize)>,
    bytes: usize,
    budget: Budget,
}

pub(super) fn parse(text: &str, budget: &Budget) -> Result<Vec<Document>> {
    let events = Parser::new_from_str(text).map(|it| {
        it.map(|(event, span)| (event, span.start.line()))
            .map_err(|error| error.to_string())
    });
    let (mut loader, mut all) = (
        Loader {
            events,
            line: 1,
            anchors: BTreeMap::new(),
            bytes: 0,
            budget: budget.fork(),
        },
        Vec::new(),
    );
    while let Some(mut value) = loader.next(0)? {
        budget.keep(size(&value, 0))?;
        let mut replaced = Vec::new();
        untag(&mut value, &mut Vec::new(), &mut replaced);
        all.extend((!value.is_null()).then_some(Document { value, replaced }));
    }
    Ok(all)
}

fn depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => items.iter().map(depth).max(),
        Value::Object(members) => members.values().map(depth).max(),
        _ => None,
    }
    .map_or(0, |below| below + 1)
}

impl<'a, I: Iterator<Item = Result<(Event<'a>, usize)>>> Loader<I> {
    fn error(&self, what: impl std::fmt::Display) -> String {
        format!("line {}: {what}", self.line)
    }

    fn count(&mut self, bytes: usize, level: usize) -> Result<()> {
        self.bytes += bytes;
        if level > DEPTH_MAX {
            return Err(self.error(format!("it has more than {DEPTH_MAX} levels")));
        }
        self.budget.keep(bytes).map_err(|why| self.error(why))
    }

    /// Parses the next value. Returns `None` at the end of a list, a mapping or the file.
    fn next(&mut self, level: usize) -> Result<Option<Value>> {
        let before = self.bytes;
        self.count(VALUE_BYTES, level)?;
        let (mut value, anchor, tag) = loop {
            let Some((event, line)) = self.events.next().transpose()? else {
                return Ok(None);
            };
            self.line = line;
            match event {
                Event::Scalar {
                    value,
                    style,
                    anchor_id,
                    tag,
                    ..
                } => {
                    self.count(value.len(), level)?;
                    let is_plain = matches!(style, ScalarStyle::Plain { .. })
                        && tag.as_ref().is_none_or(|it| it.suffix() != "str");
                    break (
                        is_plain
                            .then(|| scalar(&value))
                            .flatten()
                            .unwrap_or_else(|| value.into()),
                        anchor_id,
                        tag,
                    );
                }
                Event::SequenceStart { anchor_id, tag, .. } => {
                    break (
                        std::iter::from_fn(|| self.next(level + 1).transpose())
                            .collect::<Result<_>>()?,
                        anchor_id,
                        tag,
                    );
                }
                Event::MappingStart { anchor_id, tag, .. } => {
                    break (self.mapping(level + 1)?, anchor_id, tag);
                }
                Event::Alias { anchor_id, .. } => {
                    let (value, bytes) = self
                        .anchors
                        .get(&anchor_id)
                        .cloned()
                        .ok_or_else(|| self.error("an anchor contains itself"))?;
                    return self
                        .count(bytes, level + depth(&value))
                        .map(|()| Some(value));
                }
                Event::SequenceEnd { .. } | Event::MappingEnd { .. } | Event::StreamEnd { .. } => {
                    return Ok(None);
                }
                _ => {}
            }
        };
        match tag.as_ref().map(|it| it.suffix()) {
            Some("reset") => value = json!({TAGGED: []}),
            Some("override") => value = json!({TAGGED: [value]}),
            _ => {}
        }
        if anchor != 0 {
            let bytes = self.bytes - before;
            self.count(bytes, level)?;
            self.anchors.insert(anchor, (value.clone(), bytes));
        }
        Ok(Some(value))
    }

    fn mapping(&mut self, level: usize) -> Result<Value> {
        self.count(MAPPING_BYTES, level)?;
        let (mut members, mut merged) = (Map::new(), Vec::new());
        while let Some(key) = self.next(level)? {
            if key.is_array() || key.is_object() {
                return Err(self.error("a key cannot be a list or a mapping"));
            }
            let key = key.as_str().map_or_else(|| key.to_string(), str::to_owned);
            if members.contains_key(&key) {
                return Err(self.error(format!("the key {key:.64} appears twice")));
            }
            match (key.as_str(), self.next(level)?.unwrap_or_default()) {
                ("<<", Value::Array(all)) => merged.extend(all),
                ("<<", one) => merged.push(one),
                (_, value) => drop(members.insert(key, value)),
            }
        }
        for other in merged {
            let Value::Object(other) = other else {
                return Err(self.error("the merge key << needs a mapping or a list of mappings"));
            };
            for (key, value) in other {
                members.entry(key).or_insert(value);
            }
        }
        Ok(members.into())
    }
}

/// Unwraps tagged values and records their paths in `replaced`. Returns false if `value` is tagged `!reset` and must be removed.
fn untag(value: &mut Value, path: &mut Vec<String>, replaced: &mut Vec<Vec<String>>) -> bool {
    if let Some(inner) = value.get_mut(TAGGED) {
        replaced.push(path.clone());
        let Some(kept) = inner.get_mut(0).map(Value::take) else {
            return false;
        };
        *value = kept;
    }
    match value {
        Value::Array(items) => items.retain_mut(|item| untag(item, path, &mut Vec::new())),
        Value::Object(members) => members.retain(|key, member| {
            path.push(key.clone());
            let stays = untag(member, path, replaced);
            path.pop();
            stays
        }),
        _ => {}
    }
    true
}

/// Interprets an unquoted scalar, or returns `None` if it is a plain string. Floats and dates become the strings that Compose produces.
fn scalar(text: &str) -> Option<Value> {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => Some(Value::Null),
        "-0" => None,
        "true" | "True" | "TRUE" => Some(true.into()),
        "false" | "False" | "FALSE" => Some(false.into()),
        _ if text.starts_with(|first: char| first.is_ascii_digit() || "+-.".contains(first)) => {
            let digits = without_separators(text);
            if let Some(number) = integer(&digits.to_lowercase()) {
                return Some(number);
            }
            fraction(&digits).or_else(|| date(text)).map(Value::from)
        }
        _ => None,
    }
}

/// Removes the underscores of a number. If the text starts with a point, each underscore must follow a digit and the text must
/// end with a digit. Otherwise the underscores stay, so that the text does not parse as a number.
fn without_separators(text: &str) -> String {
    let parts_end_with_digits = text
        .split('_')
        .all(|part| part.ends_with(|last: char| last.is_ascii_digit()));
    if text.starts_with('.') && !parts_end_with_digits {
        return text.to_owned();
    }
    text.replace('_', "")
}

/// Parses an integer in lower case, with an optional sign. A leading zero without a letter means octal.
fn integer(text: &str) -> Option<Value> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (digits, radix) = match unsigned.split_at_checked(2) {
        Some(("0x", digits)) => (digits, 16),
        Some(("0o", digits)) => (digits, 8),
        Some(("0b", digits)) => (digits, 2),
        _ if unsigned.starts_with('0') => (unsigned, 8),
        _ => (unsigned, 10),
    };
    // `from_str_radix` would accept a plus sign after the sign or the prefix.
    if digits.starts_with('+') {
        return None;
    }
    let magnitude = i128::from(u64::from_str_radix(digits, radix).ok()?);
    let is_negative = text.starts_with('-');
    let number = if is_negative { -magnitude } else { magnitude };
    serde_json::Number::from_i128(number).map(Value::Number)
}

fn fraction(text: &str) -> Option<String> {
    let number = text.parse::<f64>().ok().filter(|it| it.is_finite())?;
    let scientific = format!("{number:e}");
    let (digits, exponent) = scientific.split_once('e')?;
    Some(match exponent.parse::<i32>().ok()? {
        -4..6 => number.to_string(),
        exponent => format!("{digits}e{exponent:+03}"),
    })
}

fn date(text: &str) -> Option<String> {
    let time = ["%Y-%m-%d", "%Y-%m-%dT%H:%M:%SZ", "%Y-%m-%d %H:%M:%S"]
        .into_iter()
        .find_map(|form| jiff::civil::DateTime::strptime(form, text).ok());
    time.filter(|_| text.find(|one: char| !one.is_ascii_digit()) == Some(4))
        .map(|it| it.strftime("%Y-%m-%d %H:%M:%S +0000 UTC").to_string())
}
