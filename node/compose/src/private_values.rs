//! Moves values that are not written in the Compose file out of the task definitions, which a read-only key can see, and into
//! secrets. Such values come from `.env`, from an `env_file` or from the shell, and are where people keep passwords.

use std::collections::{BTreeMap, BTreeSet};

use quorate_resources::extensions::{
    ARGUMENT_PREFIX, PACKED_SECRET, PACKED_VALUE, argument_reference, variable_secret,
};
use quorate_responses::project::Schedule;
use serde_json::{Value, json};

use super::Project;
use super::files::VALUE_MAX_BYTES;
use super::item::Result;
use super::variables::Variables;

/// A shorter value, such as `1` or `yes`, is too common to be recognized inside another text.
const SEARCHED_MIN_BYTES: usize = 4;
/// A container with more private variables gets them from one secret, because each reference takes 200 bytes of its definition.
const UNPACKED_MAX: usize = 16;
/// The cluster compares this variable between versions, to keep PostgreSQL from starting empty.
const DATA_DIRECTORY: &str = "PGDATA";
/// The lists of words in a container, each with its part of the name of a word's variable.
const WORDS: [(&str, &str); 3] = [
    ("/command", "COMMAND"),
    ("/entryPoint", "ENTRYPOINT"),
    ("/healthCheck/command", "HEALTH"),
];

pub(super) fn move_to_secrets(project: &mut Project, variables: &Variables) -> Result<()> {
    let (prefix, substituted) = (project.secret_prefix(), &variables.substituted);
    for service in &mut project.services {
        // Each text is searched for each value.
        variables
            .budget
            .scan(service.definition.to_string().len() * substituted.len())?;
        // A scheduled task has the secrets of its service's first container.
        let mut of_schedules = take_scheduled_words(&mut service.schedules, substituted);
        for container in service.definition["containerDefinitions"]
            .as_array_mut()
            .into_iter()
            .flatten()
        {
            let owner = container["name"].as_str().unwrap_or_default().to_owned();
            let from_files = project.env_file_keys.get(&owner);
            let mut variables = take_private(container, from_files, substituted);
            variables.append(&mut of_schedules);
            pack(container, &mut variables);
            let log_options = take_log_options(container, substituted);
            let mut store = |list: &mut Value, kind: &str, values: BTreeMap<String, String>| {
                let mut references = list.as_array().cloned().unwrap_or_default();
                for (name, value) in values {
                    let secret = variable_secret(&format!("{prefix}{kind}/{owner}/"), &name);
                    references.push(json!({"name": name, "valueFrom": secret}));
                    project.secrets.insert(secret, value);
                }
                *list = references.into();
            };
            if !variables.is_empty() {
                store(&mut container["secrets"], "env", variables);
            }
            if !log_options.is_empty() {
                let list = &mut container["logConfiguration"]["secretOptions"];
                store(list, "logging", log_options);
            }
        }
        for volume in service.definition["volumes"]
            .as_array()
            .into_iter()
            .flatten()
        {
            let options = volume["dockerVolumeConfiguration"]["driverOpts"]["o"]
                .as_str()
                .unwrap_or_default();
            if options
                .split(',')
                .any(|option| option.starts_with("pass") && contains_any(option, substituted))
            {
                project.notes.risks.extend([format!(
                    "volumes: the password in the driver_opts of {} cannot be stored as a secret, so a read-only key could read it. \
                     Mount the share on the machines, and use its path.",
                    volume["name"].as_str().unwrap_or_default()
                )]);
            }
        }
    }
    Ok(())
}

/// Replaces a large number of variables with [`PACKED_SECRET`]. Those that do not fit into that secret stay as they are.
fn pack(container: &mut Value, variables: &mut BTreeMap<String, String>) {
    if variables.len() <= UNPACKED_MAX {
        return;
    }
    let mut room = VALUE_MAX_BYTES;
    let mut packed = BTreeMap::new();
    for (name, value) in std::mem::take(variables) {
        let bytes = json!({&name: value}).to_string().len() as u64;
        if name.starts_with(ARGUMENT_PREFIX) || bytes > room {
            variables.insert(name, value);
        } else {
            room -= bytes;
            let variable = json!({"name": name, "value": PACKED_VALUE});
            super::push(&mut container["environment"], variable);
            packed.insert(name, value);
        }
    }
    variables.insert(PACKED_SECRET.to_owned(), json!(packed).to_string());
}

fn contains_any(text: &str, values: &BTreeSet<String>) -> bool {
    values
        .iter()
        .any(|value| value.len() >= SEARCHED_MIN_BYTES && text.contains(value))
}

/// Replaces the private words of the schedules' commands, and returns them by the names of their variables.
fn take_scheduled_words(
    schedules: &mut [Schedule],
    substituted: &BTreeSet<String>,
) -> BTreeMap<String, String> {
    let words = schedules.iter_mut().flat_map(|it| &mut it.command);
    let private = words
        .filter(|word| contains_any(word, substituted))
        .enumerate();
    let hide = |(index, word): (usize, &mut String)| {
        let name = format!("{ARGUMENT_PREFIX}SCHEDULE_{index}");
        let value = std::mem::replace(word, argument_reference(&name));
        (name, value)
    };
    private.map(hide).collect()
}

/// Removes the private options of a log driver that sends the output elsewhere, such as its token.
fn take_log_options(
    container: &mut Value,
    substituted: &BTreeSet<String>,
) -> BTreeMap<String, String> {
    let mut taken = BTreeMap::new();
    let is_remote = !matches!(
        container["logConfiguration"]["logDriver"].as_str(),
        None | Some("awslogs" | "json-file" | "local")
    );
    if is_remote
        && let Some(options) = container
            .pointer_mut("/logConfiguration/options")
            .and_then(Value::as_object_mut)
    {
        let texts = options
            .iter()
            .filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned())));
        taken.extend(texts.filter(|(_, text)| contains_any(text, substituted)));
        options.retain(|name, _| !taken.contains_key(name));
    }
    taken
}

/// Removes the private variables, words and labels from the container, and returns them by the names of their variables.
fn take_private(
    container: &mut Value,
    from_files: Option<&BTreeSet<String>>,
    substituted: &BTreeSet<String>,
) -> BTreeMap<String, String> {
    let fits = |text: &str| (1..=VALUE_MAX_BYTES).contains(&(text.len() as u64));
    let contains_value = |text: &str| contains_any(text, substituted);
    let mut taken = BTreeMap::new();
    if let Some(variables) = container
        .get_mut("environment")
        .and_then(Value::as_array_mut)
    {
        let text = |variable: &Value, member: &str| {
            variable[member].as_str().unwrap_or_default().to_owned()
        };
        let is_private = |variable: &mut Value| {
            let (name, value) = (text(variable, "name"), text(variable, "value"));
            let is_from_outside = from_files.is_some_and(|keys| keys.contains(&name))
                || substituted.contains(&value)
                || contains_value(&value);
            // A secret whose name starts with a slash would become a file.
            is_from_outside && fits(&value) && name != DATA_DIRECTORY && !name.starts_with('/')
        };
        taken.extend(
            variables
                .extract_if(.., is_private)
                .map(|variable| (text(&variable, "name"), text(&variable, "value"))),
        );
    }
    let mut hide = |word: &mut Value, part: &str, index: usize| {
        if let Some(text) = word
            .as_str()
            .filter(|text| fits(text) && contains_value(text))
        {
            let name = format!("{ARGUMENT_PREFIX}{part}_{index}");
            taken.insert(name.clone(), text.to_owned());
            *word = argument_reference(&name).into();
        }
    };
    for (pointer, part) in WORDS {
        let words = container
            .pointer_mut(pointer)
            .and_then(Value::as_array_mut)
            .into_iter()
            .flatten();
        // The first word of a health check says whether a shell runs it.
        for (index, word) in words.enumerate().skip(usize::from(part == "HEALTH")) {
            hide(word, part, index);
        }
    }
    let labels = container
        .get_mut("dockerLabels")
        .and_then(Value::as_object_mut);
    let private = labels
        .into_iter()
        .flatten()
        .filter(|(name, _)| !is_read_through_api(name));
    for (index, (_, value)) in private.enumerate() {
        hide(value, "LABEL", index);
    }
    taken
}

/// Whether Quorate or Traefik reads the label from the task definition. Traefik's credentials are hidden anyway.
fn is_read_through_api(label: &str) -> bool {
    let label = label.to_lowercase();
    let has_credentials = [".basicauth.", ".digestauth.", ".customrequestheaders."]
        .iter()
        .any(|part| label.contains(part));
    label.starts_with("quorate.") || label.starts_with("traefik.") && !has_credentials
}
