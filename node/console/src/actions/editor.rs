//! The JSON editor for task definitions. It validates while the user types, and points at the line of an error.

use maud::{Markup, html};
use quorate_operations::Call;
use quorate_operations::Request as _;
use quorate_operations::{admin, ecs};
use quorate_presentation::definition::member_hint;
use quorate_resources::task_definition::TaskDefinition;
use serde_json::Map;
use serde_json::Value;
use serde_json::value::RawValue;

use super::Outcome;
use super::form::Form;
use crate::api::Result;
use crate::context::Context;
use crate::pages::definitions;
use crate::ui::format::visible;

const TEMPLATE: &str = r#"{
  "family": "web",
  "containerDefinitions": [
    {
      "name": "web",
      "image": "nginx:stable",
      "memory": 128,
      "portMappings": [{ "containerPort": 80 }]
    }
  ]
}"#;

/// The call that registers what a user has typed.
pub(crate) fn register(definition: Map<String, Value>) -> Call {
    Call::of_document::<TaskDefinition>(definition)
}

pub(crate) fn any_revision(family: &str) -> TaskDefinition {
    TaskDefinition {
        family: family.to_owned(),
        ..TaskDefinition::default()
    }
}

#[derive(Debug)]
struct Problem {
    message: String,
    /// The line of the error, starting at 1.
    line: Option<usize>,
}

pub(super) async fn edit(cx: &Context) -> Result<Outcome> {
    let (first, needs) = match cx.param("from") {
        "" => (TEMPLATE.to_owned(), any_revision("*").to_call()),
        from => {
            let source = definitions::source(&definitions::describe(cx, from).await?.json);
            (
                format!("{:#}", Value::Object(source.clone())),
                register(source),
            )
        }
    };
    // Not trimmed, so that line numbers are those in the browser.
    let typed = cx
        .request
        .form
        .as_ref()
        .map_or(first.as_str(), |form| form.get("json"));
    let checked = validate(cx, typed).await;
    let fields = html! { div.editor {
        pre.gutter aria-hidden="true" {}
        // HTML drops the first line break of a text area.
        textarea name="json" aria-label="Task definition as JSON" aria-describedby="problem" wrap="off" spellcheck="false" autocapitalize="off" { "\n" (typed) }
    } };
    let title = if cx.param("from").is_empty() {
        "New task definition".to_owned()
    } else {
        format!("New revision from {}", cx.param("from"))
    };
    let form = Form::new("definitions", title, "Register", cx.url(&["definitions"])).fields(fields);
    let form = form.command(
        "aws ecs register-task-definition --cli-input-json file://definition.json".to_owned(),
    );
    let form = form.problem(checked.as_ref().err().map(|problem| show(problem, typed)));
    let submit = async {
        let response = cx.execute(register(checked.unwrap_or_default())).await?;
        let registered = quorate_operations::read::<ecs::RegisterTaskDefinitionResponse>(response)?
            .task_definition;
        Ok(Outcome::Redirect(
            cx.url(&[
                "definitions",
                &registered.family,
                &registered.revision.to_string(),
            ])
            .with("done", "register"),
        ))
    };
    form.run(cx, &[needs], submit).await
}

async fn validate(cx: &Context, typed: &str) -> std::result::Result<Map<String, Value>, Problem> {
    let parsed: Value = serde_json::from_str(typed).map_err(|error| Problem {
        message: format!("This is not JSON: {error}."),
        line: Some(error.line().max(1)),
    })?;
    let located = |message: String| Problem {
        line: locate(typed, &message),
        message,
    };
    if !parsed.is_object() {
        return Err(located(
            "A task definition must be a JSON object.".to_owned(),
        ));
    }
    let definition = definitions::source(&parsed);
    let verdict: admin::Validation = match cx
        .send_if_allowed(admin::ValidateTaskDefinition(definition.clone().into()))
        .await
    {
        // RegisterTaskDefinition validates too.
        Err(error) if error.status == 403 => return Ok(definition),
        verdict => verdict.map_err(|error| located(error.message))?,
    };
    let Some(admin::UnknownMember { path, known }) = &verdict.unknown_member else {
        return Ok(definition);
    };
    let known: Vec<&str> = known.iter().map(String::as_str).collect();
    Err(Problem {
        line: locate(typed, path),
        message: format!("There is no member {path}: {}", member_hint(path, &known)),
    })
}

/// Finds the line that an error message refers to. AWS's messages have no fixed form, so this first looks for a path such as
/// `a[1].b`. Otherwise it uses the first word that occurs in the JSON as a key or a value.
fn locate(typed: &str, message: &str) -> Option<usize> {
    let words = || {
        message
            .split(|one: char| !one.is_alphanumeric() && !"[]._-".contains(one))
            .map(|word| word.trim_matches('.'))
            .filter(|word| !word.is_empty())
    };
    let by_path = words()
        .filter(|word| word.contains(['.', '[']))
        .find_map(|path| follow(typed, path));
    let by_word =
        |suffix: &str| words().find_map(|word| typed.find(&format!("\"{word}\"{suffix}")));
    let offset = by_path.or_else(|| by_word(":")).or_else(|| by_word(""))?;
    Some(typed[..offset].matches('\n').count() + 1)
}

/// The offset of the deepest value on `path` that exists.
fn follow(typed: &str, path: &str) -> Option<usize> {
    let child = |raw: &'_ str, step: &str| -> Option<std::ops::Range<usize>> {
        let found: &RawValue = match step.parse::<usize>() {
            Ok(index) => serde_json::from_str::<Vec<&RawValue>>(raw)
                .ok()?
                .get(index)?,
            Err(_) => serde_json::from_str::<std::collections::BTreeMap<String, &RawValue>>(raw)
                .ok()?
                .get(step)?,
        };
        let start = found.get().as_ptr().addr() - typed.as_ptr().addr();
        Some(start..start + found.get().len())
    };
    let mut deepest = None;
    for step in path.split(['.', '[', ']']).filter(|step| !step.is_empty()) {
        let Some(range) = child(&typed[deepest.clone().unwrap_or(0..typed.len())], step) else {
            break;
        };
        deepest = Some(range);
    }
    deepest.map(|range| range.start)
}

fn show(problem: &Problem, typed: &str) -> Markup {
    html! {
        (problem.message)
        @if let Some(line) = problem.line { div.excerpt {
            button type="button" data-line=(line) { "Line " (line) }
            code { (visible(typed.lines().nth(line - 1).unwrap_or_default().trim(), 200)) }
        } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_leads_to_the_line_of_its_member() {
        let typed = "{\n\"family\": \"a\",\n\"containerDefinitions\": [\n{\"name\": \"one\", \"cpu\": 1},\n{\"name\": \"two\",\n\"cpu\": \"x\"}]}";
        for (message, line) in [
            ("containerDefinitions[1].cpu must be a number.", Some(6)),
            ("containerDefinitions[1].image is required.", Some(5)),
            ("Invalid family.", Some(2)),
            ("Container 'two' needs memory.", Some(5)),
            ("Something else.", None),
        ] {
            assert_eq!(locate(typed, message), line, "{message}");
        }
    }
}
