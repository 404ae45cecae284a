//! ECS's cluster query language, used by `memberOf` constraints and the filter of ListContainerInstances. `grammar` parses it once; it is evaluated
//! here.
//!
//! Where ECS's guide does not specify the behaviour, these rules apply:
//!
//! - `and` has higher precedence than `or`.
//! - A pattern must match the whole value.
//! - An instance without an attribute satisfies only `!exists`, so `!=` does not match it.
//! - `task:group` considers all tasks that are not STOPPED. `==`, `in` and `=~` hold if any task's group matches. Their negations
//!   hold if no task's group matches.

mod grammar;
mod value;

use std::fmt;
use std::sync::Arc;

use crate::state::{Instance, State, TaskStatus};

pub use grammar::ExpressionError;
use value::{Pattern, Value, Version};

/// ECS's limit on the length of an expression.
pub const EXPRESSION_MAX_CHARS: usize = 2000;

/// A parsed expression. Cloning is cheap.
#[derive(Clone, PartialEq, Eq)]
pub struct Expression(Arc<Parsed>);

#[derive(PartialEq, Eq)]
struct Parsed {
    text: String,
    root: Node,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Node {
    Any(Vec<Node>),
    All(Vec<Node>),
    Not(Box<Node>),
    Term(Subject, Test),
}

/// The subject of a term.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Subject {
    AgentConnected,
    AgentVersion,
    Ec2InstanceId,
    RegisteredAt,
    RunningTasksCount,
    TaskGroup,
    Attribute(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Test {
    Exists,
    NotExists,
    Compare(Comparison, Value),
    In(Vec<Value>),
    NotIn(Vec<Value>),
    Matches(Pattern),
    NotMatches(Pattern),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Comparison {
    Equal,
    NotEqual,
    Greater,
    GreaterOrEqual,
    Less,
    LessOrEqual,
}

/// The context in which an expression is evaluated.
#[derive(Clone, Copy, Debug)]
pub struct Facts<'a> {
    /// The state, in which the instance's tasks are looked up.
    pub state: &'a State,
    /// The instance.
    pub instance: &'a Instance,
    /// The group of any tasks that the current plan has placed on the instance, which the state does not contain yet.
    pub planned: Option<&'a str>,
}

impl Expression {
    /// Parses an expression. An error includes the position of the problem.
    pub fn parse(text: &str) -> Result<Self, ExpressionError> {
        let root = grammar::parse(text)?;
        Ok(Self(Arc::new(Parsed {
            text: text.to_owned(),
            root,
        })))
    }

    /// The size of its compiled patterns.
    #[must_use]
    pub fn pattern_bytes(&self) -> usize {
        self.0.root.pattern_bytes()
    }

    /// Whether the instance satisfies the expression.
    #[must_use]
    pub fn holds(&self, facts: &Facts<'_>) -> bool {
        self.0.root.holds(facts)
    }
}

impl fmt::Display for Expression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.text)
    }
}

impl fmt::Debug for Expression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0.text, f)
    }
}

impl Node {
    fn pattern_bytes(&self) -> usize {
        match self {
            Self::Any(nodes) | Self::All(nodes) => nodes.iter().map(Self::pattern_bytes).sum(),
            Self::Not(node) => node.pattern_bytes(),
            Self::Term(_, Test::Matches(it) | Test::NotMatches(it)) => it.compiled_bytes(),
            Self::Term(..) => 0,
        }
    }

    fn holds(&self, facts: &Facts<'_>) -> bool {
        match self {
            Self::Any(nodes) => nodes.iter().any(|node| node.holds(facts)),
            Self::All(nodes) => nodes.iter().all(|node| node.holds(facts)),
            Self::Not(node) => !node.holds(facts),
            Self::Term(Subject::TaskGroup, test) => of_groups(facts, test),
            Self::Term(subject, test) => of_one(facts, subject, test),
        }
    }
}

/// A test of a subject that has one value, or none.
fn of_one(facts: &Facts<'_>, subject: &Subject, test: &Test) -> bool {
    let instance = facts.instance;
    match subject {
        Subject::AgentConnected => test.of_text(Some(bool_text(instance.connected))),
        Subject::Ec2InstanceId => test.of_text(Some(&instance.id.to_string())),
        Subject::Attribute(name) => test.of_text(instance.attribute(name)),
        Subject::AgentVersion => {
            let text = instance.version.agent_version.as_str();
            let version = Version::parse(text).map(Value::Version);
            test.of_value(version.as_ref(), text)
        }
        Subject::RegisteredAt => test.of_value(Some(&Value::Time(instance.registered_at)), ""),
        Subject::RunningTasksCount => {
            let tasks = facts.state.live_tasks_on(&instance.id);
            let running = tasks.filter(|task| task.last == TaskStatus::Running);
            test.of_value(Some(&Value::Number(running.count() as u64)), "")
        }
        Subject::TaskGroup => unreachable!("has many values: see of_groups"),
    }
}

/// A test of the groups of all tasks on the instance.
fn of_groups(facts: &Facts<'_>, test: &Test) -> bool {
    let on_it = facts.state.live_tasks_on(&facts.instance.id);
    let mut groups = on_it.map(|task| task.group.as_str()).chain(facts.planned);
    let is_negative = matches!(
        test,
        Test::NotExists
            | Test::Compare(Comparison::NotEqual, _)
            | Test::NotIn(_)
            | Test::NotMatches(_)
    );
    if is_negative {
        groups.all(|group| test.of_text(Some(group)))
    } else {
        groups.any(|group| test.of_text(Some(group)))
    }
}

const fn bool_text(value: bool) -> &'static str {
    if value { "true" } else { "false" }
}

impl Test {
    fn of_text(&self, text: Option<&str>) -> bool {
        let Some(text) = text else {
            return matches!(self, Self::NotExists);
        };
        match self {
            Self::Exists => true,
            Self::NotExists => false,
            Self::Compare(comparison, value) => comparison.holds(text, value.text()),
            Self::In(values) => values.iter().any(|value| value.text() == text),
            Self::NotIn(values) => values.iter().all(|value| value.text() != text),
            Self::Matches(pattern) => pattern.matches(text),
            Self::NotMatches(pattern) => !pattern.matches(text),
        }
    }

    /// Evaluates the test on a typed value. Patterns are matched against `text`.
    fn of_value(&self, value: Option<&Value>, text: &str) -> bool {
        let Some(value) = value else {
            return matches!(self, Self::NotExists);
        };
        match self {
            Self::Exists => true,
            Self::NotExists => false,
            Self::Compare(comparison, other) => comparison.holds(value, other),
            Self::In(values) => values.contains(value),
            Self::NotIn(values) => !values.contains(value),
            Self::Matches(pattern) => pattern.matches(text),
            Self::NotMatches(pattern) => !pattern.matches(text),
        }
    }
}

impl Comparison {
    fn holds<T: Ord + ?Sized>(self, left: &T, right: &T) -> bool {
        match self {
            Self::Equal => left == right,
            Self::NotEqual => left != right,
            Self::Greater => left > right,
            Self::GreaterOrEqual => left >= right,
            Self::Less => left < right,
            Self::LessOrEqual => left <= right,
        }
    }
}

#[cfg(test)]
mod tests;
