//! The filters of EC2's Describe calls. An item must pass every filter, and passes a filter if any of its values matches. `*` and
//! `?` are wildcards.

use quorate_aws::exception::Exception;
use quorate_aws::input::{check_at_most, check_length};
use quorate_services_base::request::Given as _;
use regex::Regex;
use serde::Serialize;
use serde_json::{Value, json};

use super::types::Filter;

/// EC2's limits.
const FILTERS_MAX: usize = 50;
const VALUES_MAX: usize = 200;
const VALUE_MAX_CHARS: usize = 255;

/// Each filter's name, and the path of the members that it tests. Where a path meets a list, it continues into every item.
pub(super) type Paths = &'static [(&'static str, &'static str)];

enum Subject {
    Members(&'static str),
    Tag(String),
    TagPart(&'static str),
}

enum Pattern {
    Exact(String),
    Wildcard(Regex),
}

pub(super) struct Filters(Vec<(Subject, Vec<Pattern>)>);

impl Filters {
    pub(super) fn of(given: &[Filter], paths: Paths) -> Result<Self, Exception> {
        check_at_most("Filters", given, FILTERS_MAX)?;
        check_at_most(
            "The values of all filters",
            &Vec::from_iter(given.iter().flat_map(|one| &one.values)),
            VALUES_MAX,
        )?;
        let parse = |filter: &Filter| {
            let name = filter.name.or_empty();
            let subject = match (
                name,
                name.strip_prefix("tag:"),
                paths.iter().find(|(known, _)| *known == name),
            ) {
                (.., Some((_, path))) => Subject::Members(path),
                (_, Some(key), _) => Subject::Tag(key.to_owned()),
                ("tag-key", ..) => Subject::TagPart("Key"),
                ("tag-value", ..) => Subject::TagPart("Value"),
                _ => {
                    return Err(Exception::invalid_parameter(format!(
                        "The filter '{name}' is invalid"
                    )));
                }
            };
            Ok((
                subject,
                filter
                    .values
                    .iter()
                    .map(|value| Pattern::parse(value))
                    .collect::<Result<_, _>>()?,
            ))
        };
        given.iter().map(parse).collect::<Result<_, _>>().map(Self)
    }

    /// Whether an item of a response passes.
    pub(super) fn pass(&self, item: &impl Serialize) -> bool {
        if self.0.is_empty() {
            return true;
        }
        let resource = &json!(item);
        // An item of DescribeTags is a tag itself.
        let own = resource.get("ResourceId").map(|_| resource);
        let tags = || {
            flattened(&resource["Tags"])
                .iter()
                .chain(flattened(&resource["TagSet"]))
                .chain(own)
        };
        self.0.iter().all(|(subject, patterns)| {
            let found: Vec<&Value> = match subject {
                Subject::Members(path) => path.split('.').fold(vec![resource], |values, member| {
                    values
                        .into_iter()
                        .flat_map(|value| flattened(&value[member]))
                        .collect()
                }),
                Subject::Tag(key) => tags()
                    .filter(|tag| tag["Key"] == **key)
                    .map(|tag| &tag["Value"])
                    .collect(),
                Subject::TagPart(part) => tags().map(|tag| &tag[part]).collect(),
            };
            found
                .iter()
                .any(|value| patterns.iter().any(|pattern| pattern.matches(value)))
        })
    }
}

fn flattened(value: &Value) -> &[Value] {
    match value {
        Value::Null => &[],
        Value::Array(all) => all,
        one => std::slice::from_ref(one),
    }
}

impl Pattern {
    fn parse(given: &str) -> Result<Self, Exception> {
        check_length("A filter value", given, VALUE_MAX_CHARS)?;
        if !given.contains(['*', '?', '\\']) {
            return Ok(Self::Exact(given.to_owned()));
        }
        let (mut expression, mut letters) = ("(?s)^".to_owned(), given.chars());
        while let Some(letter) = letters.next() {
            expression += &match letter {
                '*' => ".*".to_owned(),
                '?' => ".?".to_owned(),
                '\\' => regex::escape(&letters.next().unwrap_or(letter).to_string()),
                other => regex::escape(&other.to_string()),
            };
        }
        let compiled = Regex::new(&(expression + "$"));
        compiled
            .map(Self::Wildcard)
            .map_err(|_| Exception::invalid_parameter("A filter value has too many wildcards."))
    }

    fn matches(&self, value: &Value) -> bool {
        let shown = value
            .as_str()
            .map_or_else(|| value.to_string(), str::to_owned);
        match self {
            Self::Exact(wanted) => *wanted == shown,
            Self::Wildcard(expression) => expression.is_match(&shown),
        }
    }
}
