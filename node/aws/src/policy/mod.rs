//! Parses IAM policy documents, and evaluates requests against them. This module does no I/O.
//!
//! An explicit deny wins over an allow, and without an allow the request is denied.

mod condition;
mod parse;
mod pattern;
mod stranger;
#[cfg(test)]
mod tests;

use std::fmt;

use self::condition::Condition;
pub use self::parse::{DOCUMENT_BYTES_MAX, PolicyError, PolicyKind};
use self::pattern::Pattern;
pub use self::stranger::IdentifyingKey;

/// In [`Request::principals`], a `Federated` principal is this prefix followed by its provider's ARN.
pub const FEDERATED: &str = "federated ";
/// The only provider that a trust policy can name without an ARN.
pub const GOOGLE: &str = "accounts.google.com";

/// A parsed policy document.
#[derive(Debug)]
pub struct Policy {
    statements: Vec<Statement>,
}

/// One statement of a policy.
#[derive(Debug)]
pub struct Statement {
    /// The statement's position in the document, starting at 1.
    number: usize,
    sid: Option<String>,
    allows: bool,
    /// The actions, in lower case.
    actions: Selector,
    /// Absent in a trust policy.
    resources: Option<Selector>,
    /// ARNs, account ids, service names or `*`. Empty in an identity policy.
    principals: Vec<String>,
    conditions: Vec<Condition>,
}

/// `Action` or `NotAction`, `Resource` or `NotResource`.
#[derive(Debug)]
struct Selector {
    patterns: Vec<Pattern>,
    is_negated: bool,
}

impl Selector {
    fn selects(&self, matches: impl Fn(&Pattern) -> bool) -> bool {
        self.patterns.iter().any(matches) != self.is_negated
    }

    fn is_everything(&self) -> bool {
        !self.is_negated && self.patterns.iter().any(Pattern::is_everything)
    }
}

/// The condition keys of a request. Names ignore case, and a key with several values is added once for each.
#[derive(Clone, Debug, Default)]
pub struct Keys(Vec<(String, String)>);

impl Keys {
    /// Adds one value.
    pub fn add(&mut self, name: impl Into<String>, value: impl Into<String>) {
        self.0.push((name.into(), value.into()));
    }

    /// Removes every value of one key.
    pub fn remove(&mut self, name: &str) {
        self.0.retain(|(key, _)| !key.eq_ignore_ascii_case(name));
    }

    /// Adds all values of `other`.
    pub fn extend(&mut self, other: &Self) {
        self.0.extend_from_slice(&other.0);
    }

    /// The values of one key.
    pub fn get<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0
            .iter()
            .filter(move |(key, _)| key.eq_ignore_ascii_case(name))
            .map(|(_, value)| value.as_str())
    }

    /// How many values all keys have together.
    #[must_use]
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// The length of the longest value.
    #[must_use]
    pub fn longest(&self) -> usize {
        self.0
            .iter()
            .map(|(_, value)| value.len())
            .max()
            .unwrap_or(0)
    }
}

/// A request to authorize.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// The IAM action, such as `ecs:RunTask`.
    pub action: &'a str,
    /// An ARN, or `*`.
    pub resource: &'a str,
    /// Its condition keys.
    pub keys: &'a Keys,
    /// For a trust policy: the names that the caller goes by.
    pub principals: &'a [&'a str],
}

/// The result, with the name of the deciding policy and its statement.
#[derive(Clone, Copy, Debug)]
pub enum Decision<'a> {
    /// A statement allows it and none denies it.
    Allowed(&'a str, &'a Statement),
    /// A statement denies it.
    ExplicitDeny(&'a str, &'a Statement),
    /// No statement applies.
    ImplicitDeny,
}

/// Evaluates a request against policies, each of which comes with its name.
pub fn evaluate<'a>(
    policies: impl IntoIterator<Item = (&'a str, &'a Policy)>,
    request: &Request<'_>,
) -> Decision<'a> {
    let action = request.action.to_ascii_lowercase();
    let mut decision = Decision::ImplicitDeny;
    for (name, policy) in policies {
        for statement in &policy.statements {
            let is_redundant = statement.allows && matches!(decision, Decision::Allowed(..));
            if is_redundant || !statement.applies(&action, request) {
                continue;
            }
            if !statement.allows {
                return Decision::ExplicitDeny(name, statement);
            }
            decision = Decision::Allowed(name, statement);
        }
    }
    decision
}

impl Policy {
    /// Whether a statement allows every action on every resource, without a condition.
    #[must_use]
    pub fn allows_everything(&self) -> bool {
        self.statements.iter().any(|one| {
            one.allows
                && one.conditions.is_empty()
                && one.actions.is_everything()
                && one.resources.as_ref().is_some_and(Selector::is_everything)
        })
    }

    /// Whether it has a statement that denies.
    #[must_use]
    pub fn denies_anything(&self) -> bool {
        self.statements.iter().any(|one| !one.allows)
    }

    /// Each `Federated` principal, which is an ARN or [`GOOGLE`], with its statement.
    pub fn federated(&self) -> impl Iterator<Item = (&str, &Statement)> {
        self.statements.iter().flat_map(|one| {
            one.principals
                .iter()
                .filter_map(move |name| Some((name.strip_prefix(FEDERATED)?, one)))
        })
    }

    /// The condition keys of the statements that deny.
    pub fn keys_of_denials(&self) -> impl Iterator<Item = (&Statement, &str)> {
        let denials = self.statements.iter().filter(|one| !one.allows);
        denials.flat_map(|one| one.conditions.iter().map(move |it| (one, it.key())))
    }

    /// Removes each Allow that has a condition on a key whose values are unknown.
    pub fn remove_allows_on(&mut self, is_unknown: impl Fn(&str) -> bool) {
        self.statements
            .retain(|one| !(one.allows && one.conditions.iter().any(|it| is_unknown(it.key()))));
    }
}

impl Statement {
    /// Whether its `Action` or `NotAction` selects this action.
    #[must_use]
    pub fn has_action(&self, action: &str) -> bool {
        let (action, keys) = (action.to_ascii_lowercase(), Keys::default());
        self.actions
            .selects(|pattern| pattern.matches(&action, &keys))
    }

    /// Whether the statement's effect is `Allow` and not `Deny`.
    #[must_use]
    pub fn allows(&self) -> bool {
        self.allows
    }

    fn applies(&self, action: &str, request: &Request<'_>) -> bool {
        let keys = request.keys;
        self.actions
            .selects(|pattern| pattern.matches(action, keys))
            && self.resources.as_ref().is_none_or(|resources| {
                resources.selects(|pattern| pattern.matches_arn(request.resource, keys))
            })
            && (self.principals.is_empty()
                || self
                    .principals
                    .iter()
                    .any(|one| request.principals.contains(&one.as_str())))
            && self
                .conditions
                .iter()
                .all(|condition| condition.holds(keys))
    }
}

impl fmt::Display for Statement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.sid {
            Some(sid) => write!(f, "statement {sid}"),
            None => write!(f, "statement {}", self.number),
        }
    }
}
