//! URLs of the console, and the parameters of queries and forms.

use std::collections::BTreeMap;
use std::fmt;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// The prefix of all console paths.
pub const ROOT: &str = "/console/";
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
/// The most parameters. Links repeat the query, so a long query would multiply the size of a page.
const PARAMS_MAX: usize = 32;

/// Names and values. An empty value counts as absent in a URL.
#[derive(Clone, Debug, Default)]
pub struct Params(BTreeMap<String, String>);

impl Params {
    /// Reads a query or a form's body. `None` if it has more than 32 fields.
    #[must_use]
    pub fn parse(encoded: &[u8]) -> Option<Self> {
        let mut pairs = form_urlencoded::parse(encoded).into_owned();
        let params = Self(pairs.by_ref().take(PARAMS_MAX).collect());
        pairs.next().is_none().then_some(params)
    }

    /// The value, or an empty text.
    #[must_use]
    pub fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    pub(crate) fn take(&mut self, name: &str) -> String {
        self.0.remove(name).unwrap_or_default()
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Url {
    path: String,
    query: Params,
}

impl Url {
    pub(crate) fn new(segments: &[impl AsRef<str>], query: Params) -> Self {
        let segments: Vec<String> = segments
            .iter()
            .map(|one| utf8_percent_encode(one.as_ref(), ESCAPED).to_string())
            .collect();
        Self {
            path: format!("{ROOT}{}", segments.join("/")),
            query,
        }
    }

    pub(crate) fn with(mut self, name: &str, value: impl Into<String>) -> Self {
        self.query.0.insert(name.to_owned(), value.into());
        self
    }

    pub(crate) fn without(self, name: &str) -> Self {
        self.with(name, "")
    }

    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    pub(crate) fn params(&self) -> impl Iterator<Item = (&String, &String)> {
        self.query.0.iter().filter(|(_, value)| !value.is_empty())
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let query = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(self.params())
            .finish();
        write!(
            f,
            "{}{}{query}",
            self.path,
            if query.is_empty() { "" } else { "?" }
        )
    }
}

impl maud::Render for Url {
    fn render_to(&self, buffer: &mut String) {
        self.to_string().render_to(buffer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_cannot_leave_their_part_of_a_url() {
        let url = Url::new(&["services", "a/b?c"], Params::default())
            .with("q", "x&y=\"\r\n")
            .without("at");
        assert_eq!(
            url.to_string(),
            "/console/services/a%2Fb%3Fc?q=x%26y%3D%22%0D%0A"
        );
    }
}
