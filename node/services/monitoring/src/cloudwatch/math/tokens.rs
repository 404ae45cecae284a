//! Splits metric math and search expressions into tokens.

use std::sync::LazyLock;

use regex::Regex;

/// The most tokens of an expression. It bounds the depth of its tree, and so the stack that parsing and evaluation need.
const TOKENS_MAX: usize = 256;

static TOKEN: LazyLock<Regex> = LazyLock::new(|| {
    let texts = r#""(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'"#;
    let numbers = r"[0-9]*\.?[0-9]+(?:[eE][-+]?[0-9]+)?\b";
    Regex::new(&format!(r"{texts}|{numbers}|\w+|[<>=!]=|&&|\|\||\S")).expect("it is valid")
});
/// In a search, a word may contain punctuation, as `AWS/ECS` and `web-1` do.
static SEARCH_TOKEN: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r#""(?:[^"\\]|\\.)*"|[^\s"(){},=]+|\S"#).expect("it is valid"));

/// The tokens that have not been parsed yet.
pub(super) struct Tokens<'a>(std::iter::Peekable<std::vec::IntoIter<&'a str>>);

impl<'a> Tokens<'a> {
    pub(super) fn of_math(text: &'a str) -> Result<Self, String> {
        Self::split(&TOKEN, text)
    }

    pub(super) fn of_search(text: &'a str) -> Result<Self, String> {
        Self::split(&SEARCH_TOKEN, text)
    }

    fn split(token: &Regex, text: &'a str) -> Result<Self, String> {
        let tokens: Vec<_> = token.find_iter(text).map(|it| it.as_str()).collect();
        if tokens.len() > TOKENS_MAX {
            return Err(format!("it has more than {TOKENS_MAX} words and symbols"));
        }
        Ok(Self(tokens.into_iter().peekable()))
    }

    pub(super) fn peek(&mut self) -> Option<&'a str> {
        self.0.peek().copied()
    }

    pub(super) fn take(&mut self) -> Result<&'a str, String> {
        self.0.next().ok_or_else(|| "it ends too early".to_owned())
    }

    /// Takes the next token if it is `token`.
    pub(super) fn skip(&mut self, token: &str) -> bool {
        self.0.next_if_eq(&token).is_some()
    }

    pub(super) fn expect(&mut self, token: &str) -> Result<(), String> {
        match self.take()? {
            found if found == token => Ok(()),
            found => Err(format!("it has {found} where {token} is expected")),
        }
    }

    pub(super) fn expect_end(mut self) -> Result<(), String> {
        self.peek().map_or(Ok(()), |found| Err(unexpected(found)))
    }
}

pub(super) fn unexpected(token: &str) -> String {
    format!("{token} is not expected there")
}

/// The content of a quoted token. Only its own quotation mark is unescaped, because a search inside it has escapes of its own.
pub(super) fn unquoted(token: &str) -> Option<String> {
    let quote = token.chars().next().filter(|it| ['"', '\''].contains(it))?;
    let content = token[1..].strip_suffix(quote)?;
    Some(content.replace(&format!("\\{quote}"), &quote.to_string()))
}
