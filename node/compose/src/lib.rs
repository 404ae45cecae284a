//! Translates a Compose file into a [`Project`]: task definitions, secrets and ports. It makes no API call.
#![expect(
    missing_docs,
    reason = "the Compose specification documents what has its names"
)]

mod colocation;
mod container;
mod item;
mod mounts;
mod service;
#[cfg(test)]
mod tests;
pub mod text_file;
mod variables;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde_json::Value;

use self::item::{Item, Result};
pub use self::service::{Condition, Port, Service};
use self::variables::Variables;

const SERVICES_MAX: usize = 100;
/// A DNS label's limit, which also holds for `PROJECT-SERVICE`.
const NAME_MAX: usize = 63;

/// What a file asks for. One without services is a project that is removed.
#[derive(Default)]
pub struct Project {
    pub name: String,
    /// Each after those that it depends on.
    pub services: Vec<Service>,
    /// The families of the services whose profiles are not enabled.
    pub disabled: Vec<String>,
    /// The values of the project's own secrets, by their names in Secrets Manager.
    pub secrets: BTreeMap<String, String>,
    /// Every key that is not applied as written, with the reason.
    pub notes: Vec<String>,
}

impl Project {
    /// The Cloud Map namespace, which is also the containers' search domain.
    pub fn domain(&self) -> String {
        format!("{}.local", self.name)
    }

    fn family(&self, service: &str) -> String {
        format!("{}-{}", self.name, service.replace('.', "-"))
    }

    pub fn secret_prefix(&self) -> String {
        format!("compose/{}/", self.name)
    }
}

/// A file and its variables.
pub struct Sources {
    path: PathBuf,
    root: Item,
    variables: Variables,
}

/// What reading one service needs of the whole file.
struct Reader {
    project: Project,
    directory: PathBuf,
    variables: Variables,
    /// The top-level `volumes`, `secrets` and `configs`, by section and name.
    declared: BTreeMap<(&'static str, String), Item>,
    /// The networks that services are attached to.
    networks: BTreeSet<String>,
}

/// Lower case, with hyphens for everything that a DNS name cannot have.
pub fn project_name(text: &str) -> Result<String> {
    let name = text
        .to_lowercase()
        .replace(|one: char| !one.is_ascii_alphanumeric(), "-")
        .trim_matches('-')
        .to_owned();
    (!name.is_empty() && name.len() < NAME_MAX)
        .then_some(name)
        .ok_or_else(|| format!("{text:?} is no project name; choose one with --project-name"))
}

fn read_text(path: &Path) -> Result<String> {
    text_file::text(path).map_err(|error| format!("read {}: {error}", path.display()))
}

impl Sources {
    /// The process's `variables` win over those of the env file.
    pub fn read(
        path: &Path,
        env_file: Option<&Path>,
        variables: BTreeMap<String, String>,
    ) -> Result<Self> {
        let value = text_file::parse_yaml(&read_text(path)?)
            .map_err(|error| format!("{} is not YAML: {error}", path.display()))?;
        let path = std::path::absolute(path).map_err(|error| error.to_string())?;
        let (mut variables, beside) = (
            Variables {
                values: variables,
                ..Variables::default()
            },
            path.with_file_name(".env"),
        );
        if let Some(file) = env_file.or(Some(beside.as_path()).filter(|file| file.is_file())) {
            let mut values = variables
                .parse_file(&read_text(file)?)
                .map_err(|error| format!("{}: {error}", file.display()))?;
            values.append(&mut variables.values);
            variables.values = values;
        }
        Ok(Self {
            path,
            root: Item {
                path: String::new(),
                value,
            },
            variables,
        })
    }

    pub fn name(&mut self, given: Option<&str>) -> Result<String> {
        let written = self
            .root
            .take("name")
            .text()?
            .map(|text| self.variables.substitute(&text))
            .transpose()?;
        let directory = self.path.parent().and_then(|parent| {
            Some(
                parent
                    .canonicalize()
                    .ok()?
                    .file_name()?
                    .to_string_lossy()
                    .into_owned(),
            )
        });
        let chosen = [
            given.map(str::to_owned),
            self.variables.values.get("COMPOSE_PROJECT_NAME").cloned(),
            written,
            directory,
        ];
        project_name(
            &chosen
                .into_iter()
                .flatten()
                .find(|name| !name.is_empty())
                .unwrap_or_default(),
        )
    }

    pub fn project(mut self, name: Option<&str>, profiles: &[String]) -> Result<Project> {
        let name = self.name(name)?;
        let Self {
            path,
            mut root,
            mut variables,
        } = self;
        variables
            .values
            .insert("COMPOSE_PROJECT_NAME".to_owned(), name.clone());
        substitute(&mut root.value, "", &mut variables)?;
        let listed = variables
            .values
            .get("COMPOSE_PROFILES")
            .into_iter()
            .flat_map(|list| list.split(','));
        let profiles: BTreeSet<String> = listed
            .map(str::to_owned)
            .chain(profiles.iter().cloned())
            .collect();
        let directory = path.parent().map(Path::to_owned).unwrap_or_default();
        let mut reader = Reader {
            project: Project {
                name,
                ..Project::default()
            },
            directory,
            variables,
            declared: BTreeMap::new(),
            networks: BTreeSet::new(),
        };
        for section in ["volumes", "secrets", "configs"] {
            reader.declared.extend(
                root.take(section)
                    .entries()?
                    .into_iter()
                    .map(|(name, item)| ((section, name), item)),
            );
        }
        let mut services = Vec::new();
        for (name, mut item) in root.take("services").entries()? {
            let own = item.take("profiles").texts()?;
            if own.is_empty()
                || profiles.contains("*")
                || own.iter().any(|one| profiles.contains(one))
            {
                services.push(reader.service(&name, item)?);
            } else {
                reader.project.disabled.push(reader.project.family(&name));
            }
        }
        if !(1..=SERVICES_MAX).contains(&services.len()) {
            return Err(format!(
                "{} must have 1 to {SERVICES_MAX} services that are enabled",
                path.display()
            ));
        }
        colocation::add_volume(&reader.project.name, &mut services);
        reader.project.services = service::in_order(services, &mut reader.project.notes)?;
        reader.note_rest(&path, root)
    }
}

impl Reader {
    fn note_rest(self, path: &Path, mut root: Item) -> Result<Project> {
        let mut project = self.project;
        root.take("version");
        let networks = root.take("networks").entries()?;
        if networks.len().max(self.networks.len()) > 1 {
            project.notes.push(
                "networks: all services share one network, and can reach each other".to_owned(),
            );
        }
        for (_, mut network) in networks {
            let driver = network.take("driver");
            if !matches!(driver.value.as_str(), None | Some("bridge" | "overlay")) {
                project
                    .notes
                    .push(driver.error("the task network is used instead"));
            }
            network.note_rest(&mut project.notes);
        }
        root.note_rest(&mut project.notes);
        let overrides = ["override.yaml", "override.yml"].map(|ending| path.with_extension(ending));
        let overrides = overrides.iter().filter(|file| file.exists());
        project.notes.extend(overrides.map(|file| {
            format!(
                "{}: not merged; `docker compose config` writes one file",
                file.display()
            )
        }));
        project.notes.extend(
            self.variables
                .unset
                .iter()
                .map(|name| format!("the variable {name} is not set, and counts as empty")),
        );
        project.notes.sort();
        project.notes.dedup();
        Ok(project)
    }
}

fn substitute(value: &mut Value, path: &str, variables: &mut Variables) -> Result<()> {
    match value {
        Value::String(text) => {
            *text = variables
                .substitute(text)
                .map_err(|error| format!("{}: {error}", path.trim_start_matches('.')))?;
        }
        Value::Array(items) => items
            .iter_mut()
            .try_for_each(|item| substitute(item, path, variables))?,
        Value::Object(members) => members.iter_mut().try_for_each(|(key, member)| {
            substitute(member, &format!("{path}.{key}"), variables)
        })?,
        _ => {}
    }
    Ok(())
}
