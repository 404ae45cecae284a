//! Files that users pass with `--file`: requests and definitions in JSON or YAML, in the shapes that the aws CLI takes and prints.

use std::path::Path;

pub(crate) use quorate_compose::text_file::{parse_yaml, text};
use quorate_presentation::definition::member_hint;
use quorate_resources::task_definition::TaskDefinition;
use quorate_services::ecs::model;
use serde_json::{Map, Value};

use crate::failure::{Exit, Failure};

/// Reads a JSON or YAML object from a file, or from standard input if the path is `-`.
pub(crate) fn object(path: &Path) -> Result<Map<String, Value>, Failure> {
    let shown = path.display();
    let text = text(path).map_err(|error| {
        Failure::new(Exit::Usage, format!("cannot read {shown}")).because(error)
    })?;
    let is_named_yaml = path
        .extension()
        .is_some_and(|ending| ending == "yaml" || ending == "yml");
    let is_json = !is_named_yaml && text.trim_start().starts_with(['{', '[']);
    let (format, parsed) = match is_json {
        true => (
            "JSON",
            model::parse(text.as_bytes()).map_err(|error| error.message().to_owned()),
        ),
        false => ("YAML", parse_yaml(&text)),
    };
    let refuse = || {
        Failure::new(Exit::Usage, format!("{shown} is not an object in {format}"))
            .next("`aws ecs OPERATION --generate-cli-skeleton` prints the expected structure")
    };
    match parsed.map_err(|why| refuse().because(why))? {
        Value::Object(members) => Ok(members),
        _ => Err(refuse()),
    }
}

/// Refuses a member that the ECS operation does not know. The API ignores such members, as AWS does, so a typo would be lost.
pub(crate) fn check_members(
    path: &Path,
    operation: &str,
    given: &Map<String, Value>,
) -> Result<(), Failure> {
    let Some((member, known)) =
        model::ecs().unknown_member(operation, &Value::Object(given.clone()))
    else {
        return Ok(());
    };
    Err(Failure::new(
        Exit::Usage,
        format!("{}: {operation} has no member {member}", path.display()),
    )
    .next(member_hint(&member, &known)))
}

/// Reads a task definition, or a response of DescribeTaskDefinition, as the document of RegisterTaskDefinition.
pub(crate) fn definition(path: &Path) -> Result<Map<String, Value>, Failure> {
    let given = quorate_presentation::definition::registrable(object(path)?);
    check_members(path, "RegisterTaskDefinition", &given)?;
    Ok(given)
}

/// Gives a definition its type. A wrong member is named as the API would name it.
pub(crate) fn parse_definition(given: Map<String, Value>) -> Result<TaskDefinition, Failure> {
    let given = Value::Object(given);
    // The type would fill in a required member that is missing.
    model::validate_input("RegisterTaskDefinition", &given)
        .map_err(|why| Failure::new(Exit::Failed, why.message()))?;
    serde_json::from_value(given).map_err(|error| Failure::new(Exit::Failed, error.to_string()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use serde_json::json;

    use super::*;

    fn parsed(bytes: impl AsRef<[u8]>) -> Result<Value, Failure> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), bytes).unwrap();
        object(file.path()).map(Value::Object)
    }

    #[test]
    fn json_and_yaml_are_read_in_every_encoding() {
        for text in [
            "{\"family\": \"é\",\r\n \"cpu\": \"no\"}\r\n",
            "# web\r\nfamily: é\r\ncpu: no\r\n",
        ] {
            let marked = format!("\u{feff}{text}");
            let little = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for bytes in [little, big, marked.into_bytes(), text.into()] {
                assert_eq!(parsed(bytes).unwrap(), json!({"family": "é", "cpu": "no"}));
            }
        }
    }

    #[test]
    fn a_bad_file_is_a_usage_error_that_says_where() {
        for (bytes, expected) in [
            (&b"{\"serviceName\": web}"[..], "line 1 column 17"),
            (b"{\"a\": 1, \"a\": 2}", "twice"),
            (b"a: 1\na: 2", "line 2"),
            (b"a: 1\nb: \xe9", "line 2 is not UTF-8"),
            (
                b"a\0:\0 \x001\0",
                "line 1 is not UTF-8; save the file as UTF-8",
            ),
            (b"", "not an object"),
            (&vec![b' '; 2 << 20], "more than 1048576 bytes"),
        ] {
            let failure = parsed(bytes).unwrap_err();
            assert!(
                failure.code == 2 && failure.to_string().contains(expected),
                "{failure}"
            );
        }
    }

    #[test]
    fn an_unknown_member_is_refused_with_a_suggestion() {
        let given =
            json!({"family": "web", "containerDefinitions": [{"name": "a", "enviroment": []}]});
        let failure = check_members(
            Path::new("web.json"),
            "RegisterTaskDefinition",
            given.as_object().unwrap(),
        );
        assert_eq!(
            failure.unwrap_err().to_string(),
            "web.json: RegisterTaskDefinition has no member containerDefinitions[0].enviroment\n  next: did you mean environment?"
        );
    }
}
