//! Matches the patterns in IAM policies, which may contain the wildcards `*` and `?` and policy variables.

use std::borrow::Cow;

use super::Keys;

/// One element of a pattern: a UTF-8 byte, or one of the wildcards [`STAR`] and [`ANY`].
type Symbol = u16;
const STAR: Symbol = 256;
const ANY: Symbol = 257;
/// `arn:PARTITION:SERVICE:REGION:ACCOUNT:RESOURCE`.
const ARN_PARTS: usize = 6;

#[derive(Debug)]
pub(super) struct Pattern {
    symbols: Vec<Symbol>,
    variables: Vec<Variable>,
}

/// `${key}` or `${key, 'default'}`.
#[derive(Debug)]
struct Variable {
    /// The index in `symbols` before which its value goes.
    at: usize,
    key: String,
    default: Option<String>,
}

impl Pattern {
    /// Parses a pattern, or returns `None` if a variable is malformed. Without `has_variables`, `${` is ordinary text.
    pub(super) fn parse(text: &str, has_variables: bool) -> Option<Self> {
        let mut pattern = Self {
            symbols: Vec::new(),
            variables: Vec::new(),
        };
        let mut rest = text;
        while let Some((before, after)) = rest.split_once("${").filter(|_| has_variables) {
            pattern.push_wildcards(before);
            let (inside, after) = after.split_once('}')?;
            pattern.push_variable(inside)?;
            rest = after;
        }
        pattern.push_wildcards(rest);
        Some(pattern)
    }

    /// The text with `*` in place of each wildcard and variable.
    pub(super) fn outline(&self) -> String {
        let mut bytes = Vec::from_iter(
            self.symbols
                .iter()
                .map(|it| u8::try_from(*it).unwrap_or(b'*')),
        );
        for variable in self.variables.iter().rev() {
            bytes.insert(variable.at, b'*');
        }
        String::from_utf8_lossy(&bytes).into_owned()
    }

    fn push_wildcards(&mut self, text: &str) {
        self.symbols.extend(text.bytes().map(|byte| match byte {
            b'*' => STAR,
            b'?' => ANY,
            other => other.into(),
        }));
    }

    fn push_variable(&mut self, inside: &str) -> Option<()> {
        if matches!(inside, "*" | "?" | "$") {
            self.symbols.extend(inside.bytes().map(Symbol::from));
            return Some(());
        }
        let (key, default) = match inside.split_once(',') {
            Some((key, default)) => (
                key,
                Some(
                    default
                        .trim()
                        .strip_prefix('\'')?
                        .strip_suffix('\'')?
                        .to_owned(),
                ),
            ),
            None => (inside, None),
        };
        let key = Some(key.trim()).filter(|key| !key.is_empty())?.to_owned();
        self.variables.push(Variable {
            at: self.symbols.len(),
            key,
            default,
        });
        Some(())
    }

    pub(super) fn is_everything(&self) -> bool {
        self.symbols == [STAR] && self.variables.is_empty()
    }

    /// The symbols with the variables' values, which are never wildcards. `None` if a variable has no single value.
    fn resolve(&self, keys: &Keys) -> Option<Cow<'_, [Symbol]>> {
        let mut symbols = Cow::Borrowed(self.symbols.as_slice());
        for variable in self.variables.iter().rev() {
            let mut values = keys.get(&variable.key);
            let value = values
                .next()
                .filter(|_| values.next().is_none())
                .or(variable.default.as_deref())?;
            symbols
                .to_mut()
                .splice(variable.at..variable.at, value.bytes().map(Symbol::from));
        }
        Some(symbols)
    }

    /// The text with the variables' values, for operators without wildcards.
    pub(super) fn literal(&self, keys: &Keys) -> Option<String> {
        let symbols = self.resolve(keys)?;
        let byte = |symbol: &Symbol| {
            u8::try_from(*symbol).unwrap_or(if *symbol == STAR { b'*' } else { b'?' })
        };
        String::from_utf8(symbols.iter().map(byte).collect()).ok()
    }

    pub(super) fn matches(&self, text: &str, keys: &Keys) -> bool {
        self.resolve(keys)
            .is_some_and(|symbols| glob(&symbols, text))
    }

    /// Matches each part of an ARN by itself. A pattern with fewer parts matches the rest only if it ends in `*`.
    pub(super) fn matches_arn(&self, arn: &str, keys: &Keys) -> bool {
        let Some(symbols) = self.resolve(keys) else {
            return false;
        };
        // Fast path: most patterns are literal, end in their only wildcard, or differ from the ARN before any wildcard.
        let same = symbols.iter().zip(arn.bytes());
        let same = same.take_while(|(symbol, byte)| **symbol == Symbol::from(*byte));
        let same = same.count();
        match symbols[same..] {
            [] => return same == arn.len(),
            [STAR] => return true,
            [STAR | ANY, ..] => {}
            _ => return false,
        }
        let mut parts = arn.splitn(ARN_PARTS, ':');
        let mut expected = symbols.splitn(ARN_PARTS, |symbol| *symbol == Symbol::from(b':'));
        expected.all(|pattern| parts.next().is_some_and(|part| glob(pattern, part)))
            && (parts.next().is_none() || symbols.last() == Some(&STAR))
    }
}

/// Matches `text` against wildcards. It backtracks only to the last `*`, so its time is at most the product of both lengths.
fn glob(pattern: &[Symbol], text: &str) -> bool {
    let after_char = |at: usize| at + text[at..].chars().next().map_or(1, char::len_utf8);
    let (mut symbol, mut at, mut retry) = (0, 0, None);
    while at < text.len() {
        match (pattern.get(symbol), retry) {
            (Some(&STAR), _) if symbol + 1 == pattern.len() => return true,
            (Some(&STAR), _) => (symbol, retry) = (symbol + 1, Some((symbol + 1, at))),
            (Some(&ANY), _) => (symbol, at) = (symbol + 1, after_char(at)),
            (Some(byte), _) if *byte == Symbol::from(text.as_bytes()[at]) => {
                (symbol, at) = (symbol + 1, at + 1);
            }
            (_, Some((after_star, from))) => {
                (symbol, at) = (after_star, after_char(from));
                retry = Some((symbol, at));
            }
            (_, None) => return false,
        }
    }
    pattern[symbol..].iter().all(|symbol| *symbol == STAR)
}
