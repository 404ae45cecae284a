//! Finds the first rule that matches a request. Does no I/O.
//!
//! Rules are indexed by the literal start of their paths or the literal end of their hosts, so that a request is compared with few of them.

use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;

use http::{HeaderMap, HeaderName, Method};
use ipnet::IpNet;
use percent_encoding::percent_decode_str;
use quorate_resources::elbv2::Condition as Stored;
pub use quorate_resources::shared_ports::matches;

/// The parts of a request that rule conditions examine.
pub(super) struct RequestFields<'a> {
    /// The host name in lower case, without the port.
    pub(super) host: &'a str,
    /// The request path, usually after [`normalized`].
    pub(super) path: &'a str,
    pub(super) query: &'a str,
    pub(super) method: &'a Method,
    pub(super) headers: &'a HeaderMap,
    pub(super) client: IpAddr,
}

/// A rule condition, which holds if any of its values matches.
pub(super) enum Condition {
    Host(Vec<String>),
    Path(Vec<String>),
    Header(HeaderName, Vec<String>),
    Method(Vec<String>),
    /// Patterns of key and value.
    Query(Vec<(String, String)>),
    Source(Vec<IpNet>),
}

impl Condition {
    /// Compiles a stored condition. Returns `None` if it has an invalid header name.
    pub(super) fn compile(stored: &Stored) -> Option<Self> {
        let lower = |texts: &[String]| texts.iter().map(|text| text.to_ascii_lowercase()).collect();
        let part = |text: &Option<String>| {
            text.as_deref()
                .filter(|text| !text.is_empty())
                .unwrap_or("*")
                .to_ascii_lowercase()
        };
        Some(match stored {
            Stored::HostHeader { values, .. } => Self::Host(lower(values)),
            Stored::PathPattern { values, .. } => Self::Path(
                values
                    .iter()
                    .map(|path| normalized(path).into_owned())
                    .collect(),
            ),
            Stored::HttpHeader {
                http_header_config: config,
            } => Self::Header(config.http_header_name.parse().ok()?, lower(&config.values)),
            Stored::HttpRequestMethod {
                http_request_method_config: config,
            } => Self::Method(config.values.clone()),
            Stored::QueryString {
                query_string_config: config,
            } => Self::Query(
                config
                    .values
                    .iter()
                    .map(|pair| (part(&pair.key), part(&pair.value)))
                    .collect(),
            ),
            Stored::SourceIp {
                source_ip_config: config,
            } => Self::Source(
                config
                    .values
                    .iter()
                    .filter_map(|text| text.parse().ok())
                    .collect(),
            ),
        })
    }

    fn holds(&self, facts: &RequestFields<'_>) -> bool {
        let any = |patterns: &[String], text: &[u8]| {
            patterns
                .iter()
                .any(|pattern| matches(pattern.as_bytes(), text))
        };
        let decoded = |text: &str| {
            percent_decode_str(text)
                .map(|byte| byte.to_ascii_lowercase())
                .collect::<Vec<u8>>()
        };
        match self {
            Self::Host(patterns) => any(patterns, facts.host.as_bytes()),
            Self::Path(patterns) => any(patterns, facts.path.as_bytes()),
            Self::Header(name, patterns) => facts
                .headers
                .get_all(name)
                .iter()
                .any(|value| any(patterns, &value.as_bytes().to_ascii_lowercase())),
            Self::Method(methods) => methods.iter().any(|method| method == facts.method.as_str()),
            Self::Source(networks) => networks
                .iter()
                .any(|network| network.contains(&facts.client)),
            Self::Query(patterns) => {
                facts
                    .query
                    .split('&')
                    .filter(|pair| !pair.is_empty())
                    .any(|pair| {
                        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
                        let (key, value) = (decoded(key), decoded(value));
                        patterns.iter().any(|(keys, values)| {
                            matches(keys.as_bytes(), &key) && matches(values.as_bytes(), &value)
                        })
                    })
            }
        }
    }
}

/// The path as a target would read it, so that `/a/../admin`, `//admin` and `/%61dmin` do not get past a rule for `/admin`.
pub(super) fn normalized(path: &str) -> Cow<'_, str> {
    if !path
        .as_bytes()
        .windows(2)
        .any(|pair| matches!(pair, [b'%', _] | [b'/', b'.' | b'/']))
    {
        return path.into();
    }
    let (decoded, mut kept) = (percent_decode_str(path).decode_utf8_lossy(), Vec::new());
    let mut segments = decoded.split('/');
    let first = segments.next().unwrap_or_default();
    let mut ends_in_slash = false;
    for segment in segments {
        ends_in_slash = matches!(segment, "" | "." | "..");
        if segment == ".." {
            kept.pop();
        } else if !ends_in_slash {
            kept.push(segment);
        }
    }
    let all: Vec<&str> = [first]
        .into_iter()
        .chain(kept)
        .chain(ends_in_slash.then_some(""))
        .collect();
    all.join("/").into()
}

/// The positions of rules, ascending, by a literal part of their patterns.
#[derive(Default)]
struct Index {
    rules: HashMap<Vec<u8>, Vec<usize>>,
    lengths: BTreeSet<usize>,
}

impl Index {
    fn load(&self, literals: &[&str]) -> usize {
        literals
            .iter()
            .filter_map(|literal| self.rules.get(literal.as_bytes()))
            .map(Vec::len)
            .sum()
    }

    fn insert(&mut self, literals: &[&str], position: usize) {
        for literal in literals {
            self.lengths.insert(literal.len());
            self.rules
                .entry(literal.as_bytes().to_vec())
                .or_default()
                .push(position);
        }
    }

    /// The lists of rules whose literal matches `text`. `part` returns the prefix or suffix of a given length.
    fn candidates<'a>(
        &'a self,
        text: &'a [u8],
        part: fn(&[u8], usize) -> &[u8],
    ) -> impl Iterator<Item = &'a Vec<usize>> {
        self.lengths
            .range(..=text.len())
            .filter_map(move |length| self.rules.get(part(text, *length)))
    }
}

pub(super) struct Router<A> {
    rules: Vec<(Vec<Condition>, A)>,
    paths: Index,
    hosts: Index,
    pub(super) default: A,
}

impl<A> Router<A> {
    /// `rules` are in the order of their priorities.
    pub(super) fn new(rules: Vec<(Vec<Condition>, A)>, default: A) -> Self {
        let (mut paths, mut hosts) = (Index::default(), Index::default());
        for (position, (conditions, _)) in rules.iter().enumerate() {
            // A rule without a path or host condition gets the empty literal, which matches every request.
            let (mut starts, mut ends) = (vec![""], vec![""]);
            for condition in conditions {
                match condition {
                    Condition::Path(all) => {
                        starts = all
                            .iter()
                            .filter_map(|one| one.split(['*', '?']).next())
                            .collect();
                    }
                    Condition::Host(all) => {
                        ends = all
                            .iter()
                            .filter_map(|one| one.rsplit(['*', '?']).next())
                            .collect();
                    }
                    _ => {}
                }
            }
            if (hosts.load(&ends), ends == [""]) < (paths.load(&starts), starts == [""]) {
                hosts.insert(&ends, position);
            } else {
                paths.insert(&starts, position);
            }
        }
        Self {
            rules,
            paths,
            hosts,
            default,
        }
    }

    pub(super) fn has_rules(&self) -> bool {
        !self.rules.is_empty()
    }

    pub(super) fn route(&self, facts: &RequestFields<'_>) -> &A {
        let by_path = self
            .paths
            .candidates(facts.path.as_bytes(), |text, length| &text[..length]);
        let by_host = self
            .hosts
            .candidates(facts.host.as_bytes(), |text, length| {
                &text[text.len() - length..]
            });
        let first = by_path.chain(by_host).fold(usize::MAX, |best, positions| {
            let mut earlier = positions
                .iter()
                .copied()
                .take_while(|position| *position < best);
            earlier
                .find(|position| {
                    self.rules[*position]
                        .0
                        .iter()
                        .all(|condition| condition.holds(facts))
                })
                .unwrap_or(best)
        });
        self.rules
            .get(first)
            .map_or(&self.default, |(_, action)| action)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_path_is_matched_as_a_target_would_read_it() {
        let paths = [
            "/a/../admin",
            "//admin",
            "/%61dmin",
            "/a/%2e%2e%2fadmin",
            "/../admin",
            "/./admin",
        ];
        assert_eq!(paths.map(normalized), ["/admin"; 6]);
        assert_eq!(
            ["/a/.", "/.well-known/x", "/..", "*/a/./*"].map(normalized),
            ["/a/", "/.well-known/x", "/", "*/a/*"]
        );
    }

    fn naive(pattern: &[u8], text: &[u8]) -> bool {
        match (pattern, text) {
            ([b'*', rest @ ..], _) => (0..=text.len()).any(|skipped| naive(rest, &text[skipped..])),
            ([first, rest @ ..], [byte, others @ ..]) => {
                (first == byte || *first == b'?') && naive(rest, others)
            }
            _ => pattern.is_empty() && text.is_empty(),
        }
    }

    proptest! {
        #[test]
        fn the_index_finds_what_a_scan_finds(
            rules in prop::collection::vec((prop::option::of("[ab*?]{1,4}"), prop::option::of("/[ab*?]{0,4}")), 0..12),
            host in "[ab]{0,4}",
            path in "/[ab]{0,4}",
        ) {
            let holds = |pattern: &Option<String>, text: &str| pattern.as_ref().is_none_or(|pattern| naive(pattern.as_bytes(), text.as_bytes()));
            let expected = rules.iter().position(|(hosts, paths)| holds(hosts, &host) && holds(paths, &path));
            let compiled = rules.into_iter().enumerate().map(|(position, (host, path))| {
                let conditions = host.map(|one| Condition::Host(vec![one])).into_iter().chain(path.map(|one| Condition::Path(vec![one])));
                (conditions.collect(), Some(position))
            });
            let facts = RequestFields { host: &host, path: &path, query: "", method: &Method::GET, headers: &HeaderMap::new(), client: [127, 0, 0, 1].into() };
            prop_assert_eq!(*Router::new(compiled.collect(), None).route(&facts), expected);
        }
    }
}
