//! Translates a Compose file into a [`Project`]: task definitions, secrets and ports. It makes no API call; `quorate up` submits
//! the result.
//!
//! Start with [`Sources::read`], which loads the files, and [`Sources::project`], which translates them.
//!
//! - A *sticky volume* keeps its data on one instance, and its tasks are placed there.
//! - A *seed* is local content that is uploaded to initialize a volume.
//! - A *job* is a service that runs once, because another service waits for it to complete.
//! - A *note* reports a key that is not applied as written. A *risk* is a note about possible data loss or an unreachable service.
//! - *Extensions* are container settings that ECS lacks. They reach the agent in a Docker label.
#![expect(
    missing_docs,
    reason = "items named after Compose keys are documented by the Compose specification"
)]

mod binds;
mod budget;
mod build;
mod colocation;
mod container;
mod domains;
mod files;
pub mod handover;
mod health;
mod item;
#[cfg(test)]
mod lifecycle_tests;
mod load;
mod merge;
mod mounts;
mod networks;
mod notes;
mod order;
mod ports;
mod private_values;
mod schedules;
mod service;
mod specification;
#[cfg(test)]
mod tests;
pub mod text_file;
mod traefik;
mod unnamed;
mod variables;
mod words;
mod yaml;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

pub use quorate_operations::project::repository_part;
use quorate_operations::project::unique;
pub use quorate_operations::project::{
    Condition, Dependency, IMAGE_SOURCE, Network, Port, SOURCE_LABEL, Service,
};
use quorate_operations::project::{Origin, SERVICES_MAX, Variable};
use quorate_resources::extensions::Extensions;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

pub use self::binds::Seed;
pub use self::build::Build;
use self::item::{Item, Result};
pub use self::notes::Notes;
pub use self::service::may_complete;
pub use self::specification::{CONTENT_BYTES_MAX, walked};
use self::variables::Variables;

/// The default file names, in Compose's order of preference.
const FILE_NAMES: [&str; 4] = [
    "compose.yaml",
    "compose.yml",
    "docker-compose.yml",
    "docker-compose.yaml",
];
const OVERRIDE_NAMES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];
/// The limits above which a name is shortened. The project's name is a DNS label. The other names become parts of names that
/// may have 255 characters.
const PROJECT_NAME_MAX: usize = 62;
const LONG_NAME_MAX: usize = 200;

/// The resources that a Compose file describes.
#[derive(Default)]
pub struct Project {
    /// The DNS-safe project name, used in the names of resources.
    pub name: String,
    /// The project name as Docker Compose spells it. Different written names can map to the same `name`.
    pub written_name: String,
    /// The enabled services, each after the services that it depends on.
    pub services: Vec<Service>,
    /// The families of the services whose profiles are not enabled.
    pub disabled: Vec<String>,
    /// The values of the project's own secrets, by their names in Secrets Manager.
    pub secrets: BTreeMap<String, String>,
    /// Every key that is not applied as written, with the reason.
    pub notes: Notes,
    /// The networks, by their full names.
    pub networks: BTreeMap<String, Network>,
    /// The builds, by the placeholder image name that the task definitions use.
    pub builds: BTreeMap<String, Build>,
    /// The images whose tags every `up` pulls again.
    pub always_pulled: BTreeSet<String>,
    /// The initial content of volumes, by volume name.
    pub seeds: BTreeMap<String, Seed>,
    /// The local directories that fill named volumes, by volume name.
    pub imports: BTreeMap<String, PathBuf>,
    /// The local paths of the volumes that have no seed, because the path is missing or empty.
    empty_paths: BTreeMap<String, PathBuf>,
    /// The names that Docker Compose gives to the named volumes, by their names in the cluster.
    docker_volumes: BTreeMap<String, String>,
    origin: Origin,
    variables: BTreeMap<String, Variable>,
    env_file_keys: BTreeMap<String, BTreeSet<String>>,
}

impl Project {
    /// Creates a project without services.
    pub fn named(name: &str) -> Result<Self> {
        let written = name.to_lowercase().replace(
            |one: char| !one.is_ascii_alphanumeric() && !"-_".contains(one),
            "",
        );
        Ok(Self {
            name: project_name(name)?,
            written_name: shorten(written.trim_start_matches(['-', '_']), LONG_NAME_MAX),
            ..Self::default()
        })
    }

    /// The Cloud Map namespace, which is also the containers' search domain.
    pub fn domain(&self) -> String {
        format!("{}.local", self.name)
    }

    pub fn family(&self, service: &str) -> String {
        shorten(
            &format!("{}-{}", self.name, service.replace('.', "-")),
            LONG_NAME_MAX,
        )
    }

    pub fn secret_prefix(&self) -> String {
        format!("compose/{}/", self.name)
    }
}

/// Which project to read.
#[derive(Default)]
pub struct Selection {
    /// The Compose files. If this is empty, `COMPOSE_FILE` is used, or else the default files in `directory` or a parent.
    pub files: Vec<PathBuf>,
    pub directory: PathBuf,
    /// The base for relative paths. The default is the directory of the first file.
    pub project_directory: Option<PathBuf>,
    pub env_files: Vec<PathBuf>,
    pub name: Option<String>,
    /// The process's environment variables. They override the variables of env files.
    pub variables: BTreeMap<String, String>,
}

/// What a translation needs apart from the files.
#[derive(Default)]
pub struct Options {
    pub profiles: Vec<String>,
    /// The services that the command line names. Their profiles are enabled.
    pub services: BTreeSet<String>,
    /// The numbers of replicas that override the file, by service.
    pub scale: BTreeMap<String, u32>,
    /// The paths that images declare as volumes, by container name.
    pub image_volumes: BTreeMap<String, BTreeSet<String>>,
    /// The lowest TCP port that each image exposes, by container name. `None` until the images have been inspected.
    pub image_ports: Option<BTreeMap<String, u16>>,
    /// Why the cluster cannot serve the host names in Traefik's labels.
    pub traefik_obstacle: Option<String>,
}

/// A project's files and variables.
pub struct Sources {
    pub name: String,
    pub written_name: String,
    directory: PathBuf,
    documents: Vec<yaml::Document>,
    variables: Variables,
}

/// The project-wide state that is needed while each service is translated.
struct Reader {
    project: Project,
    directory: PathBuf,
    variables: Variables,
    /// The top-level `volumes`, `networks`, `secrets` and `configs`, by section and name.
    declared: BTreeMap<(&'static str, String), Item>,
    /// The local paths that become sticky volumes, each with its spelling in the Compose file.
    data: BTreeMap<PathBuf, String>,
    /// The whole document, for searches.
    text: String,
    /// The extensions of the service that is being translated.
    extensions: Extensions,
    relations: order::Relations,
    sites: Vec<domains::Site>,
}

/// Replaces the end of a name that is too long with a hash. Resource names use the result, so this function must never change.
fn shorten(name: &str, length_max: usize) -> String {
    if name.len() <= length_max {
        return name.to_owned();
    }
    let hash = hex::encode(&Sha256::digest(name)[..4]);
    let kept = length_max - hash.len() - 1;
    format!("{name:.kept$}-{hash}")
}

/// Makes a project name DNS-safe: lower case, with a hyphen for every character that is not a letter or a digit.
pub fn project_name(text: &str) -> Result<String> {
    let name = text
        .to_lowercase()
        .replace(|one: char| !one.is_ascii_alphanumeric(), "-")
        .trim_matches('-')
        .to_owned();
    (!name.is_empty())
        .then(|| shorten(&name, PROJECT_NAME_MAX))
        .ok_or_else(|| {
            format!("{text:?} is not a valid project name; choose another with --project-name")
        })
}

fn local_path(directory: &Path, variables: &Variables, path: &str) -> PathBuf {
    merge::clean(&directory.join(
        match path.strip_prefix('~').zip(variables.values.get("HOME")) {
            Some((rest, home)) => format!("{home}/{rest}"),
            None => path.to_owned(),
        },
    ))
}

/// Letters, digits and `_` stay, and everything else becomes a hyphen.
fn plain(text: &str) -> String {
    text.replace(|one: char| !one.is_ascii_alphanumeric() && one != '_', "-")
}

/// Finds a directory's default Compose file, and its override file if there is one.
fn usual_files(directory: &Path) -> Option<Vec<PathBuf>> {
    let [main, more] = [FILE_NAMES, OVERRIDE_NAMES].map(|names| {
        names
            .into_iter()
            .map(|name| directory.join(name))
            .find(|it| it.exists())
    });
    Some([main?].into_iter().chain(more).collect())
}

/// The first project name that is not empty: the given name, the variable, the files' `name`, or the directory's name.
fn choose_name(
    given: Option<String>,
    documents: &[yaml::Document],
    directory: &Path,
    variables: &mut Variables,
) -> Result<String> {
    let in_file = documents
        .iter()
        .rev()
        .find_map(|it| it.value.get("name").filter(|name| !name.is_null()))
        .map(|it| variables.substitute(&it.as_str().map_or_else(|| it.to_string(), str::to_owned)))
        .transpose()?;
    let of_directory = directory
        .canonicalize()
        .ok()
        .and_then(|it| Some(it.file_name()?.to_string_lossy().into_owned()));
    let chosen = [
        given,
        variables.values.get("COMPOSE_PROJECT_NAME").cloned(),
        in_file,
        of_directory,
    ]
    .into_iter()
    .flatten()
    .find(|it| !it.is_empty())
    .unwrap_or_default();
    Ok(chosen)
}

/// The services that another service waits for with the condition `service_healthy`.
fn awaited_services(enabled: &BTreeMap<String, Item>) -> BTreeSet<String> {
    BTreeSet::from_iter(
        enabled
            .values()
            .filter_map(|it| it.value["depends_on"].as_object())
            .flatten()
            .filter(|(_, it)| it["condition"] == "service_healthy")
            .map(|(name, _)| name.clone()),
    )
}

impl Sources {
    pub fn read(mut given: Selection) -> Result<Self> {
        let listed = given
            .variables
            .get("COMPOSE_ENV_FILES")
            .filter(|_| given.env_files.is_empty());
        given.env_files.extend(
            listed
                .iter()
                .flat_map(|it| it.split_terminator(','))
                .map(PathBuf::from),
        );
        let absolute = |path: &Path| {
            std::path::absolute(Path::new(".").join(path))
                .map(|it| merge::clean(&it))
                .map_err(|error| error.to_string())
        };
        let (mut variables, mut files) = (
            Variables {
                values: given.variables,
                ..Variables::default()
            },
            given.files,
        );
        if files.is_empty() {
            let here = absolute(given.project_directory.as_ref().unwrap_or(&given.directory))?;
            load::add_env_files(&mut variables, &given.env_files, &here)?;
            let separator = variables
                .values
                .get("COMPOSE_PATH_SEPARATOR")
                .map_or(":", String::as_str);
            let listed = variables
                .values
                .get("COMPOSE_FILE")
                .map(|list| list.split(separator).map(|it| here.join(it)).collect());
            files = listed
                .or_else(|| here.ancestors().find_map(usual_files))
                .ok_or("there is no compose.yaml here; name the file with -f")?;
        }
        let (directory, mut documents) = (
            absolute(
                &given
                    .project_directory
                    .unwrap_or_else(|| files[0].with_file_name("")),
            )?,
            Vec::new(),
        );
        load::add_env_files(&mut variables, &given.env_files, &directory)?;
        for file in &files {
            documents.extend(load::documents(file, &mut variables)?);
        }
        let chosen = choose_name(given.name, &documents, &directory, &mut variables)?;
        let Project {
            name, written_name, ..
        } = Project::named(&chosen)?;
        variables
            .values
            .insert("COMPOSE_PROJECT_NAME".to_owned(), written_name.clone());
        Ok(Self {
            name,
            written_name,
            directory,
            documents,
            variables,
        })
    }

    /// Translates the files into a project. `image_volumes` has the paths that images declare as volumes, by container name.
    pub fn project(
        &self,
        profiles: &[String],
        image_volumes: &BTreeMap<String, BTreeSet<String>>,
    ) -> Result<Project> {
        self.translate(&Options {
            profiles: profiles.to_vec(),
            image_volumes: image_volumes.clone(),
            ..Options::default()
        })
    }

    /// Merges the files, and returns the document without the sections that the reader has taken.
    fn reader(&self) -> Result<(Reader, Item)> {
        let mut variables = self.variables.clone();
        variables.budget = variables.budget.fork();
        let mut root = Item {
            path: String::new(),
            value: load::Loader {
                directory: &self.directory,
            }
            .merged(self.documents.clone(), Path::new(""), &mut variables, 0)?,
        };
        let project = Project {
            name: self.name.clone(),
            written_name: self.written_name.clone(),
            ..Project::default()
        };
        let mut reader = Reader {
            project,
            directory: self.directory.clone(),
            variables,
            declared: BTreeMap::new(),
            data: BTreeMap::new(),
            text: root.value.to_string(),
            extensions: Extensions::default(),
            relations: order::Relations::default(),
            sites: Vec::new(),
        };
        for section in ["volumes", "networks", "secrets", "configs"] {
            reader.declared.extend(
                root.take(section)
                    .entries()?
                    .into_iter()
                    .map(|(name, item)| ((section, name), item)),
            );
        }
        Ok((reader, root))
    }

    /// Translates the files into a project.
    pub fn translate(&self, options: &Options) -> Result<Project> {
        let (mut reader, mut root) = self.reader()?;
        let mut all = root.take("services").entries()?;
        reader.find_data(
            &mut all,
            self.documents.iter().any(|it| {
                ["$PWD", "${PWD"]
                    .iter()
                    .any(|word| it.value.to_string().contains(word))
            }),
        );
        let mut enabled = self.enabled_services(all, options, &mut reader.project)?;
        unnamed::add_volumes(&mut enabled, &options.image_volumes)?;
        networks::note_docker_proxy(&enabled, &mut reader.project.notes);
        let awaited = awaited_services(&enabled);
        let services = enabled
            .into_iter()
            .map(|(name, item)| {
                reader.service(
                    &name,
                    item,
                    awaited.contains(&name),
                    options.scale.get(&name).copied(),
                )
            })
            .collect::<Result<_>>()?;
        let mut project = reader.project;
        project.services = order::in_order(services, &reader.relations, &mut project.notes)?;
        private_values::move_to_secrets(&mut project, &reader.variables)?;
        domains::add(&mut project, &reader.sites, options)?;
        order::stop_workers_first(&mut project.services, &reader.relations);
        colocation::add_volume(&project.name, &mut project.services);
        ["version", "name"]
            .into_iter()
            .for_each(|key| drop(root.take(key)));
        project.notes.rest(root);
        project.notes.harmless.extend(
            reader
                .variables
                .unset
                .iter()
                .map(|name| format!("${name}: not set, so empty")),
        );
        project.origin = specification::origin(&self.directory, &reader.variables.files);
        project.variables = reader.variables.used;
        Ok(project)
    }

    /// Returns the services that the profiles enable, and records the others in `project` as disabled.
    fn enabled_services(
        &self,
        all: Vec<(String, Item)>,
        options: &Options,
        project: &mut Project,
    ) -> Result<BTreeMap<String, Item>> {
        let profiles = &options.profiles;
        let listed = self
            .variables
            .values
            .get("COMPOSE_PROFILES")
            .filter(|_| profiles.is_empty())
            .into_iter()
            .flat_map(|list| list.split(',').map(str::trim));
        let mut profiles = BTreeSet::from_iter(listed.map(str::to_owned).chain(profiles.clone()));
        for name in &options.services {
            let (_, item) = all.iter().find(|it| it.0 == *name).ok_or_else(|| {
                format!("there is no file {name}, and the project has no service of that name")
            })?;
            profiles.extend(item.clone().take("profiles").texts()?);
        }
        let mut enabled = BTreeMap::new();
        for (name, mut item) in all {
            let own = item.take("profiles").texts()?;
            if own.is_empty()
                || profiles.contains("*")
                || own.iter().any(|one| profiles.contains(one.as_str()))
            {
                enabled.insert(name, item);
            } else {
                project.disabled.push(project.family(&name));
            }
        }
        if !(1..=SERVICES_MAX).contains(&enabled.len()) {
            return Err(format!(
                "a project must have 1 to {SERVICES_MAX} services that are enabled"
            ));
        }
        if let Some(name) = options.scale.keys().find(|it| !enabled.contains_key(*it)) {
            return Err(format!("--scale: there is no enabled service {name}"));
        }
        Ok(enabled)
    }
}

impl Reader {
    fn declared(&self, section: &'static str, name: &str, user: &Item) -> Result<Item> {
        let item = self
            .declared
            .get(&(section, name.to_owned()))
            .ok_or_else(|| user.error(format!("{name} is not in the top-level `{section}`")))?;
        let bytes = budget::size(&item.value, item.path.len());
        self.variables.budget.keep(bytes)?;
        Ok(item.clone())
    }

    fn local_path(&self, path: &str) -> PathBuf {
        local_path(&self.directory, &self.variables, path)
    }
}

/// Whether a top-level entry is external, and the name that it is given.
fn external_name(item: &mut Item) -> Result<(bool, Option<String>)> {
    let mut external = item.take("external");
    let name = item.take("name").text()?.or(external.take("name").text()?);
    Ok((external.value.is_object() || external.is_true()?, name))
}

fn push(items: &mut Value, item: Value) {
    match items {
        Value::Array(all) => all.push(item),
        other => *other = vec![item].into(),
    }
}

/// The variables of env files. A later file wins.
pub fn read_env_files(paths: &[PathBuf]) -> Result<BTreeMap<String, String>> {
    let mut variables = Variables::default();
    if !paths.is_empty() {
        load::add_env_files(&mut variables, paths, Path::new("."))?;
    }
    Ok(variables.values)
}
