//! Filter patterns for space-delimited events, such as `[ip, ..., status = 5*, bytes > 1000]`.

use std::collections::BTreeMap;

use serde_json::Value;

use super::Cursor;
use super::json::{Test, expected, test};

/// The maximum number of fields, which bounds the cost of matching. The rest of a line becomes its last field.
const FIELDS_MAX: usize = 512;

/// A parsed pattern. A `None` entry is `...`, which matches any number of fields.
#[derive(Debug)]
pub(super) struct Fields(Vec<Option<Field>>);

#[derive(Debug)]
struct Field {
    selector: String,
    condition: Condition,
}

#[derive(Debug)]
enum Condition {
    Any(Vec<Self>),
    All(Vec<Self>),
    Test(Test),
}

impl Condition {
    /// Parses one field's condition. `&&` binds tighter than `||`. Every test must name the same field.
    fn parse(cursor: &mut Cursor<'_>, name: &mut String, depth: usize) -> Result<Self, String> {
        let (mut any, mut all) = (Vec::new(), Vec::new());
        loop {
            if depth > 0 && cursor.take("(") {
                all.push(Self::parse(cursor, name, depth - 1)?);
                if !cursor.take(")") {
                    return Err(expected(")", cursor));
                }
            } else {
                cursor.take("");
                let own = cursor.take_while(|one| one.is_alphanumeric() || "_-".contains(one));
                if !name.is_empty() && own != name {
                    return Err(format!(
                        "the conditions of the field {name} must all name it"
                    ));
                }
                own.clone_into(name);
                if !cursor.0.trim_start().starts_with([',', ']']) {
                    all.push(Self::Test(test(cursor, ",]")?));
                }
            }
            if cursor.take("&&") {
                continue;
            }
            any.push(Self::All(std::mem::take(&mut all)));
            if !cursor.take("||") {
                return Ok(Self::Any(any));
            }
        }
    }

    fn holds(&self, value: &Value) -> bool {
        match self {
            Self::Any(each) => each.iter().any(|one| one.holds(value)),
            Self::All(each) => each.iter().all(|one| one.holds(value)),
            Self::Test(test) => test.passes(value),
        }
    }
}

/// Splits a line into at most `max` fields. Text in brackets or double quotes is one field. The last field gets the rest of the line.
fn split(line: &str, max: usize) -> Vec<Value> {
    let (mut fields, mut rest) = (Vec::new(), line.trim());
    while !rest.is_empty() {
        let enclosed = [('[', ']'), ('"', '"')]
            .into_iter()
            .find_map(|(open, close)| rest.strip_prefix(open)?.split_once(close));
        let next = enclosed.or_else(|| rest.split_once(char::is_whitespace));
        let (field, after) = next
            .filter(|(_, after)| fields.len() + 1 < max || after.is_empty())
            .unwrap_or((rest, ""));
        fields.push(field.into());
        rest = after.trim_start();
    }
    fields
}

impl Fields {
    pub(super) fn parse(cursor: &mut Cursor<'_>) -> Result<Self, String> {
        let mut fields = Vec::new();
        cursor.take("[");
        loop {
            fields.push(
                if cursor.take("...") || fields.is_empty() && cursor.0.trim() == "]" {
                    None
                } else {
                    let mut name = String::new();
                    let condition = Condition::parse(cursor, &mut name, 8)?;
                    Some(Field {
                        selector: format!("${name}"),
                        condition,
                    })
                },
            );
            if !cursor.take(",") {
                break;
            }
        }
        if cursor.take("]") && cursor.is_at_end() {
            Ok(Self(fields))
        } else {
            Err(expected("a comma, or ] as the end", cursor))
        }
    }

    pub(super) fn has(&self, selector: &str) -> bool {
        self.0
            .iter()
            .flatten()
            .any(|field| field.selector == selector)
    }

    /// Returns the message's fields if it matches. An unnamed field is keyed by its position, such as `$2`.
    pub(super) fn matching(&self, message: &[u8]) -> Option<BTreeMap<String, String>> {
        let values = split(
            &String::from_utf8_lossy(message),
            if self.0.iter().all(Option::is_some) {
                self.0.len()
            } else {
                FIELDS_MAX
            },
        );
        let (runs, mut names) = (Vec::from_iter(self.0.split(Option::is_none)), Vec::new());
        // `...` splits the pattern into runs. The first run must match at the start, the last at the end, and the rest as early as possible.
        for (place, run) in runs.iter().enumerate() {
            let latest = values
                .len()
                .checked_sub(run.len())
                .filter(|latest| *latest >= names.len())?;
            let (from, to) = (
                if place + 1 == runs.len() {
                    latest
                } else {
                    names.len()
                },
                if place == 0 { 0 } else { latest },
            );
            let start = (from..=to).find(|start| {
                run.iter()
                    .flatten()
                    .zip(&values[*start..])
                    .all(|(field, value)| field.condition.holds(value))
            })?;
            names.resize(start, "$");
            names.extend(run.iter().flatten().map(|field| field.selector.as_str()));
        }
        let named = (1..).zip(names).map(|(number, name)| {
            if name == "$" {
                format!("${number}")
            } else {
                name.to_owned()
            }
        });
        Some(
            named
                .zip(values.iter().filter_map(Value::as_str).map(str::to_owned))
                .collect(),
        )
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use crate::Pattern;

    #[test]
    fn fields_are_matched_and_selected() {
        let line =
            br#"10.0.0.7 - ann [01/Feb/2030:10:00:00 +0000] "GET /a.html HTTP/1.1" 404 2048"#;
        for (pattern, matches) in [
            ("[]", true),
            (
                "[ip, , user, time, request = *.html*, status = 4*, bytes]",
                true,
            ),
            ("[..., status=404 || status=410, bytes>1000]", true),
            (
                "[..., (status=500 || status=404) && status!=404, bytes]",
                false,
            ),
            ("[ip=%^10\\.%, rest]", true),
            ("[..., user=ann, ...]", true),
            ("[user=ann, ...]", false),
            ("[a, b, c, d, e, f, g, h]", false),
            ("[a, b, c, d, ..., e, f, g, h]", false),
        ] {
            assert_eq!(
                Pattern::parse(pattern).unwrap().matches(line),
                matches,
                "{pattern}"
            );
        }
        let fields = Pattern::parse("[..., bytes]").unwrap().fields(line);
        assert_eq!(
            [&fields["$5"], &fields["$bytes"]],
            ["GET /a.html HTTP/1.1", "2048"]
        );
        for pattern in ["[", "[a", "[a] b", "[a = ]", "[a=1 && b=2]", "[a > x]"] {
            assert!(Pattern::parse(pattern).is_err(), "{pattern}");
        }
    }
}
