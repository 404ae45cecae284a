//! `.env` files, and the substitution of variables in a Compose file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use quorate_operations::project::Variable;

use super::budget::{Budget, VALUE_BYTES};
use super::yaml::Document;

/// The size limit for one value after substitution. It also bounds the growth of variables that refer to each other.
const VALUE_MAX_BYTES: usize = 65_536;
const NESTING_MAX: usize = 16;
/// What an assignment in an env file counts for, in addition to its text. It becomes a secret and a reference to that secret.
const ASSIGNMENT_BYTES: usize = 256;

#[derive(Clone, Default)]
pub(super) struct Variables {
    pub(super) values: BTreeMap<String, String>,
    /// The variables that were used without a value or a default.
    pub(super) unset: BTreeSet<String>,
    /// Every variable that was used, with its worst outcome.
    pub(super) used: BTreeMap<String, Variable>,
    /// The values of the variables that were used, apart from those that Compose and the shell set themselves.
    pub(super) substituted: BTreeSet<String>,
    /// The Compose files and env files that were read.
    pub(super) files: BTreeSet<PathBuf>,
    /// The files that `extends` has read with these values.
    pub(super) extended: BTreeMap<PathBuf, Arc<Document>>,
    pub(super) budget: Budget,
}

fn size<'a>(texts: impl Iterator<Item = &'a String>) -> usize {
    texts.map(|text| VALUE_BYTES + text.len()).sum()
}

fn name_length(text: &str) -> usize {
    match text.starts_with(|first: char| first.is_ascii_digit()) {
        true => 0,
        false => text
            .find(|one: char| !one.is_ascii_alphanumeric() && one != '_')
            .unwrap_or(text.len()),
    }
}

impl Variables {
    /// A copy for one file, which may add values of its own.
    pub(super) fn scope(&self) -> Result<Self, String> {
        let names = self
            .values
            .keys()
            .chain(self.used.keys())
            .chain(&self.unset);
        let texts = names.chain(self.values.values()).chain(&self.substituted);
        let paths = self
            .files
            .iter()
            .map(|it| VALUE_BYTES + it.as_os_str().len());
        self.budget.scan(size(texts) + paths.sum::<usize>())?;
        Ok(Self {
            extended: BTreeMap::new(),
            ..self.clone()
        })
    }

    /// Takes over what a scope of these variables has recorded.
    pub(super) fn keep_records_of(&mut self, scope: Self) {
        self.unset = scope.unset;
        self.used = scope.used;
        self.substituted = scope.substituted;
        self.files = scope.files;
    }

    fn record(&mut self, name: &str, result: &str) -> Result<(), String> {
        self.budget.keep(size(self.values.get(name).into_iter()))?;
        let state = match self.values.get(name) {
            Some(value) if !value.is_empty() => Variable::Set,
            _ if result.is_empty() => Variable::Blank,
            _ => Variable::Defaulted,
        };
        if state == Variable::Set && !matches!(name, "COMPOSE_PROJECT_NAME" | "PWD" | "HOME") {
            self.substituted.insert(self.values[name].clone());
        }
        let known = self.used.entry(name.to_owned()).or_insert(state);
        *known = state.max(*known);
        Ok(())
    }

    /// The value for an assignment that has only a name.
    pub(super) fn pass_through(&mut self, name: &str) -> Result<Option<String>, String> {
        self.record(name, "")?;
        Ok(self.values.get(name).cloned())
    }

    /// Replaces `$NAME`, `${NAME}`, and forms with a modifier such as `${NAME:-default}`. `$$` is a dollar sign.
    pub(super) fn substitute(&mut self, text: &str) -> Result<String, String> {
        let (mut result, mut rest) = (String::new(), text);
        while let Some((before, after)) = rest.split_once('$') {
            result += before;
            let (value, length) = match (after.chars().next(), name_length(after)) {
                (Some('$'), _) => ("$".to_owned(), 1),
                (Some('{'), _) => {
                    let end = closing_brace(after)?;
                    (self.evaluate(&after[1..end])?, end + 1)
                }
                (_, 0) => ("$".to_owned(), 0),
                (_, length) => (self.evaluate(&after[..length])?, length),
            };
            (result, rest) = (result + &value, &after[length..]);
            if result.len() > VALUE_MAX_BYTES {
                return Err(format!("the value has more than {VALUE_MAX_BYTES} bytes"));
            }
        }
        Ok(result + rest)
    }

    fn evaluate(&mut self, expression: &str) -> Result<String, String> {
        let (name, modifier) = expression.split_at(name_length(expression));
        let value = self
            .values
            .get(name)
            .filter(|value| !modifier.starts_with(':') || !value.is_empty())
            .cloned();
        let result = match (
            modifier
                .strip_prefix(':')
                .unwrap_or(modifier)
                .split_at_checked(1),
            value,
        ) {
            (None, value) if !name.is_empty() && modifier.is_empty() => {
                Ok(value.unwrap_or_else(|| {
                    self.unset.insert(name.to_owned());
                    String::new()
                }))
            }
            (Some(("-" | "?", _)), Some(value)) => Ok(value),
            (Some(("-", other)), None) | (Some(("+", other)), Some(_)) if !name.is_empty() => {
                self.substitute(other)
            }
            (Some(("+", _)), None) if !name.is_empty() => Ok(String::new()),
            (Some(("?", message)), None) => {
                Err(format!("the variable {name} is required: {message}"))
            }
            _ => Err(format!(
                "${{{expression}}} is not a variable; write $$ for a dollar sign"
            )),
        }?;
        self.record(name, &result)?;
        Ok(result)
    }

    /// Parses a `.env` file. A value can refer to `self.values` and to earlier assignments. A bare name takes its value from `self.values`.
    pub(super) fn parse_file(&mut self, text: &str) -> Result<BTreeMap<String, String>, String> {
        self.parse_after(BTreeMap::new(), text)
    }

    /// Parses a `.env` file on top of `assigned`, the assignments from earlier files.
    pub(super) fn parse_after(
        &mut self,
        mut assigned: BTreeMap<String, String>,
        text: &str,
    ) -> Result<BTreeMap<String, String>, String> {
        let (mut scope, mut lines) = (self.scope()?, (1..).zip(text.lines()));
        self.budget
            .scan(size(assigned.keys().chain(assigned.values())))?;
        scope.values = assigned.clone().into_iter().chain(scope.values).collect();
        while let Some((number, line)) = lines.next() {
            let line = line.trim_start();
            let line = line
                .strip_prefix("export")
                .filter(|rest| rest.starts_with([' ', '\t']))
                .map_or(line, str::trim_start);
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let (name, value) = line
                .split_once(['=', ':'])
                .map_or((line.trim(), None), |(name, value)| {
                    (name.trim(), Some(value))
                });
            let value = match value {
                _ if name.is_empty() || name.contains(char::is_whitespace) => {
                    Err("expected NAME=VALUE".to_owned())
                }
                Some(value) => scope
                    .value(value, &mut lines.by_ref().map(|(_, line)| line))
                    .map(Some),
                None => scope.pass_through(name),
            };
            if let Some(value) = value.map_err(|error| format!("line {number}: {error}"))? {
                self.budget.keep(ASSIGNMENT_BYTES)?;
                if !self.values.contains_key(name) {
                    scope.values.insert(name.to_owned(), value.clone());
                }
                assigned.insert(name.to_owned(), value);
            }
        }
        self.keep_records_of(scope);
        Ok(assigned)
    }

    /// Parses an env file of the format `raw`, which has no quotes and no references.
    pub(super) fn parse_raw(&mut self, text: &str) -> Result<BTreeMap<String, String>, String> {
        let mut assigned = BTreeMap::new();
        let lines = text.lines().map(str::trim_start);
        for line in lines.filter(|it| !it.is_empty() && !it.starts_with('#')) {
            self.budget.keep(ASSIGNMENT_BYTES)?;
            assigned.extend(match line.split_once('=') {
                Some((name, value)) => Some((name.to_owned(), value.to_owned())),
                None => self.pass_through(line)?.map(|it| (line.to_owned(), it)),
            });
        }
        Ok(assigned)
    }

    /// Parses the value of an assignment. A quoted value may continue on the lines in `more`.
    fn value<'a>(
        &mut self,
        text: &'a str,
        more: &mut impl Iterator<Item = &'a str>,
    ) -> Result<String, String> {
        let Some(quote) = text
            .trim_start()
            .chars()
            .next()
            .filter(|first| matches!(first, '"' | '\''))
        else {
            return self.substitute(
                text.trim_start()
                    .split(" #")
                    .next()
                    .unwrap_or_default()
                    .trim(),
            );
        };
        let mut characters = std::iter::once(text.trim_start())
            .chain(more)
            .flat_map(|line| line.chars().chain(['\n']))
            .skip(1);
        let mut value = String::new();
        loop {
            match characters.next().ok_or("a quote is not closed")? {
                one if one == quote => {
                    let rest = String::from_iter(characters.take_while(|it| *it != '\n'));
                    if !rest.trim().is_empty() && !rest.trim().starts_with('#') {
                        return Err("there is text after the closing quote".to_owned());
                    }
                    return if quote == '"' {
                        self.substitute(&value)
                    } else {
                        Ok(value)
                    };
                }
                '\\' => match (characters.next().unwrap_or_default(), quote) {
                    (next, _) if next == quote => value.push(next),
                    ('n', '"') => value.push('\n'),
                    ('r', '"') => value.push('\r'),
                    ('t', '"') => value.push('\t'),
                    ('a', '"') => value.push('\x07'),
                    ('b', '"') => value.push('\x08'),
                    ('f', '"') => value.push('\x0c'),
                    ('v', '"') => value.push('\x0b'),
                    ('\\', '"') => value.push('\\'),
                    ('$', '"') => value.push_str("$$"),
                    (next, _) => value.extend(['\\', next]),
                },
                one => value.push(one),
            }
        }
    }
}

/// Returns the position of the brace that closes the opening brace at the start of `text`.
fn closing_brace(text: &str) -> Result<usize, String> {
    let mut depth = 0;
    for (place, brace) in text.match_indices(['{', '}']) {
        depth = if brace == "{" { depth + 1 } else { depth - 1 };
        match depth {
            0 => return Ok(place),
            NESTING_MAX.. => {
                return Err(format!("variables are nested more than {NESTING_MAX} deep"));
            }
            _ => {}
        }
    }
    text.rfind('}')
        .ok_or_else(|| "a ${ is not closed; write $$ for a dollar sign".to_owned())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn variables() -> Variables {
        Variables {
            values: [("A", "1"), ("EMPTY", "")]
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .into(),
            ..Variables::default()
        }
    }

    #[test]
    fn every_form_of_substitution_works() {
        let mut variables = variables();
        let text = "$A-${A} $$A ${EMPTY:-x}${EMPTY-y} ${B:-${C:-$A}} ${A:+z}${B+z} 5$ $1 é$B";
        assert_eq!(variables.substitute(text).unwrap(), "1-1 $A x 1 z 5$ $1 é");
        assert_eq!(Vec::from_iter(&variables.unset), ["B"]);
        for wrong in [
            "${B:?set it}",
            "${EMPTY:?}",
            "${A",
            "${}",
            "${A/x/y}",
            "${Aé}",
            &"${B:-".repeat(99),
        ] {
            assert!(variables.substitute(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn an_env_file_has_quotes_comments_and_references() {
        let text = "# c\r\nexport B = two words # c\r\nC='$A # \\n'\nD=\"$B\\t\\$\nnext\" # c\nA\nMISSING\nE=\nF=a#b=c\n";
        let parsed = variables().parse_file(text).unwrap();
        assert_eq!(
            Vec::from_iter(parsed.values()),
            [
                "1",
                "two words",
                "$A # \\n",
                "two words\t$\nnext",
                "",
                "a#b=c"
            ]
        );
        assert_eq!(
            variables().parse_file("A=1\nB=\"x\n").unwrap_err(),
            "line 2: a quote is not closed"
        );
    }
}
