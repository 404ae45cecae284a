//! Validates the `overrides` of RunTask and StartTask against the task definition.

use std::collections::{BTreeMap, BTreeSet};

use quorate_aws::exception::Exception;
use quorate_aws::input::unreadable;
use quorate_core::documents::definition::features::set_members;
use quorate_core::documents::definition::{check_s3_arn, cpu_units, memory_mib};
use quorate_core::documents::overrides::OVERRIDES_MAX_CHARS;
use quorate_core::documents::{ContainerSpec, DefinitionSpec, Document, Overrides};
use serde_json::{Map, Value};

use super::refusals;

/// Members of the task's overrides that no agent can honour yet.
const TASK_UNSUPPORTED: &[&str] = &["inferenceAcceleratorOverrides"];

/// Overrides that fit their definition.
pub(crate) struct TaskOverrides {
    /// The overrides exactly as the caller sent them.
    pub(crate) document: Document,
    /// The members that Quorate acts on.
    pub(crate) parsed: Overrides,
}

impl TaskOverrides {
    pub(crate) fn parse(
        given: &Map<String, Value>,
        definition: &DefinitionSpec,
    ) -> Result<Self, Exception> {
        let document = Document::new(given);
        if document.text().chars().count() > OVERRIDES_MAX_CHARS {
            return Err(Exception::invalid_parameter(format!(
                "Overrides can have at most {OVERRIDES_MAX_CHARS} characters."
            )));
        }
        let parsed = Overrides::parse(given).map_err(|error| unreadable("overrides", &error))?;
        check_names(&parsed, definition)?;
        check_sizes(&parsed)?;
        check_files(&parsed)?;
        check_requirements(&parsed)?;
        refuse_unsupported(given)?;
        Ok(Self { document, parsed })
    }
}

fn check_names(overrides: &Overrides, definition: &DefinitionSpec) -> Result<(), Exception> {
    let known: BTreeMap<&str, ()> = definition
        .containers
        .iter()
        .map(|container: &ContainerSpec| (container.name.as_str(), ()))
        .collect();
    if let Some(stranger) = overrides.stranger(&known) {
        return Err(Exception::invalid_parameter(format!(
            "Override for container named {stranger} is not a container in the TaskDefinition."
        )));
    }
    let mut seen = BTreeSet::new();
    let names = overrides
        .container_overrides
        .iter()
        .map(|one| one.name.as_deref().unwrap_or_default());
    for name in names {
        if !seen.insert(name) {
            return Err(Exception::invalid_parameter(format!(
                "Container {name} is overridden more than once."
            )));
        }
    }
    Ok(())
}

/// Task-level sizes are written as in a definition.
fn check_sizes(overrides: &Overrides) -> Result<(), Exception> {
    let cpu = overrides.cpu.as_deref().map(cpu_units);
    let memory = overrides.memory.as_deref().map(memory_mib);
    for (what, size) in [("cpu", cpu), ("memory", memory)] {
        let size = size
            .transpose()
            .map_err(|error| Exception::invalid_parameter(error.to_string()))?;
        if let Some(size) = size.filter(|size| u32::try_from(*size).is_err()) {
            return Err(Exception::invalid_parameter(format!(
                "Invalid '{what}' setting for task: {size}."
            )));
        }
    }
    Ok(())
}

fn check_files(overrides: &Overrides) -> Result<(), Exception> {
    let mut files = overrides
        .container_overrides
        .iter()
        .flat_map(|one| &one.environment_files);
    let checked = files.try_for_each(|file| check_s3_arn(&file.value));
    checked.map_err(Exception::invalid_parameter)
}

fn refuse_unsupported(given: &Map<String, Value>) -> Result<(), Exception> {
    match set_members(given, TASK_UNSUPPORTED).next() {
        Some(member) => Err(refusals::unsupported(&format!("{member} in overrides"))),
        None => Ok(()),
    }
}

/// As in a definition, a container can require only GPUs.
fn check_requirements(overrides: &Overrides) -> Result<(), Exception> {
    for container in &overrides.container_overrides {
        let requirements = &container.resource_requirements;
        if let Some(other) = requirements.iter().find(|it| it.r#type != "GPU") {
            return Err(refusals::unsupported(&format!(
                "{} in resourceRequirements",
                other.r#type
            )));
        }
        if requirements.len() > 1 || !requirements.is_empty() && container.gpus().is_none() {
            return Err(Exception::invalid_parameter(
                "'resourceRequirements' can have only one GPU entry, and its value must be a positive integer.",
            ));
        }
    }
    Ok(())
}
