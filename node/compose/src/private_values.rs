//! Moves values that are not written in the Compose file out of the task definitions, which a read-only key can see, and into
//! secrets. Such values come from `.env`, from an `env_file` or from the shell, and are where people keep passwords.

use std::collections::{BTreeMap, BTreeSet};

use quorate_operations::project::Schedule;
use quorate_resources::extensions::{
    ARGUMENT_PREFIX, PACKED_SECRET, PACKED_VALUE, argument_reference, variable_secret,
};
use quorate_resources::task_definition::{ContainerDefinition, KeyValuePair, Secret};
use serde_json::Value;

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

pub(super) fn move_to_secrets(project: &mut Project, variables: &Variables) -> Result<()> {
    let (prefix, substituted) = (project.secret_prefix(), &variables.substituted);
    for service in &mut project.services {
        // Each text is searched for each value.
        variables.budget.scan(
            quorate_resources::Document::of(&service.definition)
                .text()
                .len()
                * substituted.len(),
        )?;
        // A scheduled task has the secrets of its service's first container.
        let mut of_schedules = take_scheduled_words(&mut service.schedules, substituted);
        for container in &mut service.definition.container_definitions {
            let owner = container.name.clone();
            let from_files = project.env_file_keys.get(&owner);
            let mut variables = take_private(container, from_files, substituted);
            variables.append(&mut of_schedules);
            pack(container, &mut variables);
            let log_options = take_log_options(container, substituted);
            let mut store =
                |list: &mut Vec<Secret>, kind: &str, values: BTreeMap<String, String>| {
                    for (name, value) in values {
                        let secret = variable_secret(&format!("{prefix}{kind}/{owner}/"), &name);
                        list.push(Secret::new(name, &secret));
                        project.secrets.insert(secret, value);
                    }
                };
            store(&mut container.secrets, "env", variables);
            if let Some(log) = &mut container.log_configuration {
                store(&mut log.secret_options, "logging", log_options);
            }
        }
        for volume in &service.definition.volumes {
            let options = volume
                .docker()
                .and_then(|docker| docker.driver_opts.get("o"))
                .map_or("", String::as_str);
            if options
                .split(',')
                .any(|option| option.starts_with("pass") && contains_any(option, substituted))
            {
                project.notes.risks.extend([format!(
                    "volumes: the password in the driver_opts of {} cannot be stored as a secret, so a read-only key could read it. \
                     Mount the share on the machines, and use its path.",
                    volume.name
                )]);
            }
        }
    }
    Ok(())
}

/// Replaces a large number of variables with [`PACKED_SECRET`]. Those that do not fit into that secret stay as they are.
fn pack(container: &mut ContainerDefinition, variables: &mut BTreeMap<String, String>) {
    if variables.len() <= UNPACKED_MAX {
        return;
    }
    let mut room = VALUE_MAX_BYTES;
    let mut packed = BTreeMap::new();
    for (name, value) in std::mem::take(variables) {
        let bytes = Value::from_iter([(&*name, &*value)]).to_string().len() as u64;
        if name.starts_with(ARGUMENT_PREFIX) || bytes > room {
            variables.insert(name, value);
        } else {
            room -= bytes;
            container
                .environment
                .push(KeyValuePair::new(&name, PACKED_VALUE));
            packed.insert(name, value);
        }
    }
    variables.insert(
        PACKED_SECRET.to_owned(),
        Value::from_iter(packed).to_string(),
    );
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
    container: &mut ContainerDefinition,
    substituted: &BTreeSet<String>,
) -> BTreeMap<String, String> {
    match &mut container.log_configuration {
        Some(log) if !matches!(log.log_driver.as_str(), "awslogs" | "json-file" | "local") => log
            .options
            .extract_if(.., |_, text| contains_any(text, substituted))
            .collect(),
        _ => BTreeMap::new(),
    }
}

/// Removes the private variables, words and labels from the container, and returns them by the names of their variables.
fn take_private(
    container: &mut ContainerDefinition,
    from_files: Option<&BTreeSet<String>>,
    substituted: &BTreeSet<String>,
) -> BTreeMap<String, String> {
    let fits = |text: &str| (1..=VALUE_MAX_BYTES).contains(&(text.len() as u64));
    let contains_value = |text: &str| contains_any(text, substituted);
    let is_private = |variable: &mut KeyValuePair| {
        let KeyValuePair { name, value } = &*variable;
        let is_from_outside = from_files.is_some_and(|keys| keys.contains(name))
            || substituted.contains(value)
            || contains_value(value);
        // A secret whose name starts with a slash would become a file.
        is_from_outside && fits(value) && name != DATA_DIRECTORY && !name.starts_with('/')
    };
    let variables = container.environment.extract_if(.., is_private);
    let mut taken = BTreeMap::from_iter(variables.map(|variable| (variable.name, variable.value)));
    let mut hide = |word: &mut String, part: &str, index: usize| {
        if fits(word) && contains_value(word) {
            let name = format!("{ARGUMENT_PREFIX}{part}_{index}");
            let reference = argument_reference(&name);
            taken.insert(name, std::mem::replace(word, reference));
        }
    };
    for (words, part) in [
        (&mut container.command, "COMMAND"),
        (&mut container.entry_point, "ENTRYPOINT"),
    ] {
        for (index, word) in words.iter_mut().enumerate() {
            hide(word, part, index);
        }
    }
    // The first word of a health check says whether a shell runs it.
    for (index, word) in container
        .health_check
        .iter_mut()
        .flat_map(|check| &mut check.command)
        .enumerate()
        .skip(1)
    {
        hide(word, "HEALTH", index);
    }
    let private = container
        .docker_labels
        .iter_mut()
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
