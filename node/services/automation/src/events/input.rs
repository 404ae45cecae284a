//! Builds a target's input from an event, with `Input`, `InputPath` or `InputTransformer`. The module does no I/O.

use quorate_aws::exception::Exception;
use quorate_resources::events::{InputTransformer, Target};
use quorate_services_base::request::{Given as _, validation};
use serde_json::Value;

/// A longer input is truncated, and then fails to parse as JSON.
const INPUT_BYTES_MAX: usize = 128 << 10;

/// A path such as `$.detail.containers[0].name` as a JSON pointer.
fn pointer(path: &str) -> Option<String> {
    let rest = path
        .strip_prefix('$')
        .filter(|rest| rest.is_empty() || rest.starts_with(['.', '[']))?;
    let is_plain = rest
        .chars()
        .all(|one| one.is_alphanumeric() || ".[]-_:/*".contains(one))
        && !rest.contains("..");
    is_plain.then(|| {
        rest.replace('/', "~1")
            .replace(['.', '['], "/")
            .replace(']', "")
    })
}

/// The value at `path` in the event. A path with a wildcard gives a list of all matches.
fn select(event: &Value, path: &str) -> Value {
    let Some(pointer) = pointer(path) else {
        return Value::Null;
    };
    let mut parts = pointer.split("/*");
    let first = parts.next().and_then(|part| event.pointer(part));
    if !pointer.contains("/*") {
        return first.cloned().unwrap_or_default();
    }
    let found = parts.fold(Vec::from_iter(first), |parents, part| {
        let children = parents.into_iter().flat_map(|it| {
            it.as_array()
                .into_iter()
                .flatten()
                .chain(it.as_object().into_iter().flat_map(serde_json::Map::values))
        });
        children.filter_map(|child| child.pointer(part)).collect()
    });
    found.into_iter().cloned().collect()
}

fn variable(
    transformer: &InputTransformer,
    name: &str,
    event: &Value,
    [rule_arn, rule_name]: [&str; 2],
) -> Option<Value> {
    Some(match name {
        "aws.events.rule-arn" => rule_arn.into(),
        "aws.events.rule-name" => rule_name.into(),
        "aws.events.event.ingestion-time" => event["time"].clone(),
        "aws.events.event" | "aws.events.event.json" => event.clone(),
        _ => select(event, transformer.input_paths_map.as_ref()?.get(name)?),
    })
}

/// Validates a template, which is either JSON or several lines of strings.
fn check_template(id: &str, transformer: &InputTransformer) -> Result<(), Exception> {
    let undefined = std::cell::OnceCell::new();
    let filled = fill(&transformer.input_template, |name| {
        let found = variable(transformer, name, &Value::Null, [""; 2]);
        if found.is_none()
            && !name.is_empty()
            && name
                .chars()
                .all(|one| one.is_ascii_alphanumeric() || "_-".contains(one))
        {
            undefined.get_or_init(|| name.to_owned());
        }
        found.map(|_| "".into())
    });
    if let Some(name) = undefined.get() {
        return Err(validation(format!(
            "InputTemplate for target {id} contains invalid placeholder {name}."
        )));
    }
    let mut values = serde_json::Deserializer::from_str(&filled).into_iter::<Value>();
    values
        .try_for_each(|value| value.map(drop))
        .map_err(|why| validation(format!("Invalid InputTemplate for target {id} : {why}")))
}

pub(super) fn check(target: &Target) -> Result<(), Exception> {
    let given = [
        target.input.given().is_some(),
        target.input_path.given().is_some(),
        target.input_transformer.is_some(),
    ];
    if given.into_iter().filter(|is_given| *is_given).count() > 1 {
        return Err(validation(
            "Only one of Input, InputPath and InputTransformer can be provided for a target.",
        ));
    }
    let input = target.input.or_empty();
    if !input.is_empty() && serde_json::from_str::<Value>(input).is_err() {
        return Err(validation(format!(
            "JSON syntax error in input for target {}.",
            target.id.or_empty()
        )));
    }
    let paths = target
        .input_transformer
        .iter()
        .flat_map(|one| &one.input_paths_map)
        .flat_map(|paths| paths.values());
    match paths
        .chain(&target.input_path)
        .find(|path| !path.is_empty() && pointer(path).is_none())
    {
        Some(path) => Err(validation(format!(
            "The path {path:?} is invalid. Use members, indexes and * only, as in $.detail.containers[0].name."
        ))),
        None => target
            .input_transformer
            .as_ref()
            .map_or(Ok(()), |it| check_template(target.id.or_empty(), it)),
    }
}

/// The target's input for an event. By default, an HTTP endpoint gets the whole event and a task gets no overrides.
pub(super) fn of(target: &Target, event: &Value, rule_arn: &str, rule_name: &str) -> String {
    let input = target.input.or_empty();
    let mut input = if let Some(path) = target.input_path.given() {
        select(event, path).to_string()
    } else if let Some(transformer) = &target.input_transformer {
        fill(&transformer.input_template, |name| {
            variable(transformer, name, event, [rule_arn, rule_name])
        })
    } else if input.is_empty() && target.ecs_parameters.is_none() {
        event.to_string()
    } else {
        input.to_owned()
    };
    input.truncate(input.floor_char_boundary(INPUT_BYTES_MAX));
    input
}

/// Replaces each `<name>`. Inside a JSON string the value is escaped, so an event's text cannot add members.
fn fill(mut template: &str, value_of: impl Fn(&str) -> Option<Value>) -> String {
    let mut filled = String::new();
    let mut is_in_string = false;
    let mut is_escaped = false;
    while let Some(next) = template.chars().next() {
        if filled.len() >= INPUT_BYTES_MAX {
            break;
        }
        if !is_escaped
            && let Some(after_bracket) = template.strip_prefix('<')
            && let Some((name, rest)) = after_bracket.split_once('>')
            && let Some(value) = value_of(name)
        {
            if is_in_string {
                filled += &escaped_text(value);
            } else {
                filled += &value.to_string();
            }
            template = rest;
            continue;
        }
        if next == '"' && !is_escaped {
            is_in_string = !is_in_string;
        }
        is_escaped = next == '\\' && !is_escaped;
        filled.push(next);
        template = &template[next.len_utf8()..];
    }
    filled
}

/// A value as the content of a JSON string, without the quotes. Null is empty, and any other value but a string is written as JSON.
fn escaped_text(value: Value) -> String {
    let text = match value {
        Value::Null => String::new(),
        Value::String(text) => text,
        other => other.to_string(),
    };
    let quoted = Value::String(text).to_string();
    quoted[1..quoted.len() - 1].to_owned()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_text_of_an_event_stays_text_in_a_template() {
        let event = json!({"detail": {"reason": "a\", \"b\": \"<n>", "codes": [3]}});
        let with_path = |path: &str| Target {
            input_path: Some(path.to_owned()),
            ..Target::default()
        };
        let target = json!({"Arn": "", "InputTransformer": {
            "InputPathsMap": {"why": "$.detail.reason", "n": "$.detail.codes[0]", "none": "$.x"},
            "InputTemplate": r#"{"text": "\"<why>\" <n><none> <b>", "why": <why>, "n": <n>, "rule": <aws.events.rule-name>}"#,
        }});
        assert_eq!(
            serde_json::from_str::<Value>(&of(
                &serde_json::from_value(target).unwrap(),
                &event,
                "",
                "r"
            ))
            .ok(),
            Some(
                json!({"text": "\"a\", \"b\": \"<n>\" 3 <b>", "why": event["detail"]["reason"], "n": 3, "rule": "r"})
            )
        );
        assert!(check(&with_path("$..a")).is_err() && check(&with_path("$.a[*]")).is_ok());
    }
}
