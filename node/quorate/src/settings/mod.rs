//! Where the settings of a server or an agent come from: flags, then the environment, then a TOML file.
//!
//! The three are layers of the same keys, so a setting has one name everywhere: `--node-id`, `QUORATE_SERVER_NODE_ID`, `node-id = 1`. The crate that
//! takes the settings defines the keys. An error names where the value came from.

pub(crate) mod ecs_config;
mod shape;

use std::path::{Path, PathBuf};

use figment::error::Kind;
use figment::value::{Dict, Map, Value};
use figment::{Figment, Metadata, Profile, Provider};
use serde::Serialize;
use serde::de::DeserializeOwned;

pub(crate) use shape::Shape;

use crate::logging::LogSettings;

/// The minimum similarity for a "did you mean" hint (1.0 is equal). "lost-afer" scores 0.98 against "lost-after", and unrelated
/// names score below 0.7.
const SIMILARITY_MIN: f64 = 0.8;

/// Describes a setting that is not a plain string, or whose flag differs from its name.
pub(crate) struct Key {
    pub(crate) name: &'static str,
    /// The flag, if it differs from the name. A repeatable flag is singular, such as `--gpu` for `gpus`.
    pub(crate) flag: Option<&'static str>,
    pub(crate) shape: Shape,
}

impl Key {
    pub(crate) const fn new(name: &'static str, shape: Shape) -> Self {
        Self {
            name,
            flag: None,
            shape,
        }
    }

    pub(crate) const fn with_flag(name: &'static str, flag: &'static str, shape: Shape) -> Self {
        Self {
            name,
            flag: Some(flag),
            shape,
        }
    }
}

/// Describes the settings of one kind of process: a node or an agent.
pub(crate) struct Role {
    /// The prefix of the environment variables, such as `QUORATE_SERVER_`.
    pub(crate) prefix: &'static str,
    /// The settings that need special handling. All other settings are strings.
    pub(crate) keys: &'static [Key],
}

/// The sources of settings, before they are merged.
#[derive(Clone, Default)]
pub(crate) struct Given {
    /// Values that every other source overrides.
    pub(crate) defaults: Dict,
    /// The flags by their keys, each a text or a list of texts.
    pub(crate) flags: Dict,
    /// All variables of the process.
    pub(crate) variables: Vec<(String, String)>,
    /// The value of `--config`.
    pub(crate) file: Option<PathBuf>,
}

impl Given {
    /// Collects the flags of a serializable clap struct, and the environment variables of this process.
    pub(crate) fn here(flags: &impl Serialize, file: Option<PathBuf>) -> Self {
        let flags = Value::serialize(flags).expect("flags are texts and lists of texts");
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        Self {
            defaults: Dict::new(),
            flags: flags.into_dict().unwrap_or_default(),
            variables: variables.collect(),
            file,
        }
    }
}

/// An error from validating the settings together: the key, and what is wrong with its value.
pub(crate) type ValidationError = (&'static str, String);

/// An invalid setting, with its key and its source.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SettingsError {
    #[error("cannot read the configuration file {path}")]
    Read {
        path: PathBuf,
        source: std::io::Error,
    },
    /// A TOML syntax error. The message does not quote the line, which may hold a secret.
    #[error("{path} is not TOML: line {line}: {what}")]
    Syntax {
        path: PathBuf,
        line: usize,
        what: String,
    },
    #[error("there is no setting {place}{}", guess(.near))]
    Unknown { place: String, near: Option<String> },
    #[error("{place}: {what}")]
    Value { place: String, what: String },
    #[error("{places} is needed")]
    Missing { places: String },
}

fn guess(near: &Option<String>) -> String {
    near.as_ref()
        .map(|near| format!("; did you mean {near}?"))
        .unwrap_or_default()
}

/// The settings from one source. Figment remembers the name of the layer with every value.
struct Layer {
    name: String,
    dict: Dict,
}

impl Provider for Layer {
    fn metadata(&self) -> Metadata {
        Metadata::named(self.name.clone())
    }

    fn data(&self) -> Result<Map<Profile, Dict>, figment::Error> {
        Ok(Profile::Default.collect(self.dict.clone()))
    }
}

/// Settings whose values must never appear in an error message.
const SECRET_KEYS: [&str; 7] = [
    "https-proxy",
    "blob-s3-key",
    "join",
    "access-key",
    "registry-auth",
    "hooks",
    "scaling-groups",
];
const FLAGS: &str = "flags";
const VARIABLES: &str = "variables";

/// Merges the sources into the role's configuration and its logging settings. `check` validates the merged configuration.
pub(crate) fn load<C: DeserializeOwned>(
    role: &Role,
    given: Given,
    check: impl FnOnce(&C) -> Result<(), ValidationError>,
) -> Result<(C, LogSettings), SettingsError> {
    let file = role.file(&given);
    let mut layers = vec![role.layer("ecs.config".to_owned(), given.defaults)];
    if let Some(path) = &file {
        layers.push(role.file_layer(path)?);
    }
    layers.push(role.variables_layer(&given.variables));
    layers.push(role.layer(FLAGS.to_owned(), given.flags));

    // The logging keys are split off, because this binary sets up logging, and the server and agent crates do not know them.
    let (mut rest, mut log) = (Figment::new(), Figment::new());
    for mut layer in layers {
        let about_log: Dict = LogSettings::KEYS
            .iter()
            .filter_map(|key| Some((key.to_string(), layer.dict.remove(key)?)))
            .collect();
        log = log.merge(Layer {
            name: layer.name.clone(),
            dict: about_log,
        });
        rest = rest.merge(layer);
    }
    let log = log.extract().map_err(|error| role.explain(&log, error))?;
    let config = rest.extract().map_err(|error| role.explain(&rest, error))?;
    check(&config).map_err(|(key, what)| SettingsError::Value {
        place: role.place_in(&rest, key),
        what,
    })?;
    Ok((config, log))
}

impl Role {
    /// The settings file, by flag or variable.
    pub(crate) fn file(&self, given: &Given) -> Option<PathBuf> {
        given
            .file
            .clone()
            .or_else(|| self.config_variable(&given.variables))
    }

    /// Returns the settings from variables and flags as a TOML table.
    pub(crate) fn as_toml(&self, given: &Given) -> toml::Table {
        let layers = [
            self.variables_layer(&given.variables),
            self.layer(FLAGS.to_owned(), given.flags.clone()),
        ];
        let values = layers.into_iter().flat_map(|layer| layer.dict);
        values
            .filter_map(|(key, value)| Some((key, toml::Value::try_from(value).ok()?)))
            .collect()
    }

    fn config_variable(&self, variables: &[(String, String)]) -> Option<PathBuf> {
        let name = format!("{}CONFIG", self.prefix);
        variables
            .iter()
            .find(|(key, value)| *key == name && !value.is_empty())
            .map(|(_, value)| PathBuf::from(value))
    }

    fn file_layer(&self, path: &Path) -> Result<Layer, SettingsError> {
        let text = std::fs::read_to_string(path).map_err(|source| SettingsError::Read {
            path: path.to_owned(),
            source,
        })?;
        let syntax = |error: toml::de::Error| SettingsError::Syntax {
            path: path.to_owned(),
            line: 1 + text
                .bytes()
                .take(error.span().map_or(0, |span| span.start))
                .filter(|byte| *byte == b'\n')
                .count(),
            what: error.message().to_owned(),
        };
        let table: toml::Table = text.parse().map_err(syntax)?;
        let value = Value::serialize(table).expect("what TOML can say, figment can hold");
        Ok(self.layer(
            path.display().to_string(),
            value.into_dict().expect("a TOML file is a table"),
        ))
    }

    fn variables_layer(&self, variables: &[(String, String)]) -> Layer {
        let mine = variables.iter().filter_map(|(name, text)| {
            let key = name
                .strip_prefix(self.prefix)?
                .to_ascii_lowercase()
                .replace('_', "-");
            (key != "config" && !text.is_empty()).then(|| (key, Value::from(text.as_str())))
        });
        self.layer(VARIABLES.to_owned(), mine.collect())
    }

    fn layer(&self, name: String, dict: Dict) -> Layer {
        let shaped = dict.into_iter().map(|(key, value)| {
            let value = self.shape(&key).value(value);
            (key, value)
        });
        Layer {
            name,
            dict: shaped.collect(),
        }
    }

    /// Returns the key's type. An unknown key is treated as a string here, and rejected later during deserialization.
    fn shape(&self, key: &str) -> Shape {
        self.keys
            .iter()
            .find(|known| known.name == key)
            .map_or(Shape::Text, |known| known.shape)
    }

    /// Where a key is set in a source, as the user wrote it.
    fn place(&self, source: &str, key: &str) -> String {
        match source {
            FLAGS => self.flag(key),
            VARIABLES => self.variable(key),
            path => format!("{key} in {path}"),
        }
    }

    fn flag(&self, key: &str) -> String {
        let known = self
            .keys
            .iter()
            .find(|known| known.name == key)
            .and_then(|known| known.flag);
        known.map_or_else(|| format!("--{key}"), str::to_owned)
    }

    fn variable(&self, key: &str) -> String {
        format!(
            "{}{}",
            self.prefix,
            key.to_ascii_uppercase().replace('-', "_")
        )
    }

    /// Names the source that sets `key`, or all possible sources if the key is not set.
    fn place_in(&self, figment: &Figment, key: &str) -> String {
        match figment.find_metadata(key) {
            Some(found) => self.place(&found.name, key),
            None => self.places(key),
        }
    }

    /// Names the source of a nested value. List indexes are omitted, because the value itself identifies the element better.
    fn place_at(&self, figment: &Figment, path: &[String]) -> String {
        let key = path.first().map(String::as_str).unwrap_or_default();
        let within = path
            .iter()
            .skip(1)
            .filter(|part| part.parse::<usize>().is_err());
        within.fold(self.place_in(figment, key), |place, part| {
            place + " " + part
        })
    }

    fn places(&self, key: &str) -> String {
        format!(
            "{} (or {}, or {key} in the file of --config)",
            self.flag(key),
            self.variable(key)
        )
    }

    fn explain(&self, figment: &Figment, error: figment::Error) -> SettingsError {
        match &error.kind {
            Kind::UnknownField(key, known) if error.path.iter().all(|part| part == key) => {
                let source = figment
                    .find_metadata(key)
                    .map(|found| found.name.as_ref())
                    .unwrap_or(FLAGS);
                let near = nearest(key, known).map(|near| match source {
                    FLAGS | VARIABLES => self.place(source, near),
                    _file => near.to_owned(),
                });
                SettingsError::Unknown {
                    place: self.place(source, key),
                    near,
                }
            }
            Kind::MissingField(key) => SettingsError::Missing {
                places: self.places(key),
            },
            Kind::UnknownVariant(found, known) => {
                let near = nearest(found, known).map(|near| near.to_owned());
                let what = format!("{found:?} is none of {}{}", known.join(", "), guess(&near));
                SettingsError::Value {
                    place: self.place_at(figment, &error.path),
                    what,
                }
            }
            Kind::InvalidType(_, expected)
                if error
                    .path
                    .first()
                    .is_some_and(|key| SECRET_KEYS.contains(&key.as_str())) =>
            {
                SettingsError::Value {
                    place: self.place_at(figment, &error.path),
                    what: format!("expected {expected}"),
                }
            }
            kind => SettingsError::Value {
                place: self.place_at(figment, &error.path),
                what: kind.to_string(),
            },
        }
    }
}

/// Returns the known name that is most similar to `key`, if any is similar enough.
fn nearest<'a>(key: &str, known: &[&'a str]) -> Option<&'a str> {
    let alike = |name: &&'a str| (strsim::jaro_winkler(key, name), *name);
    known
        .iter()
        .map(alike)
        .filter(|(score, _)| *score >= SIMILARITY_MIN)
        .max_by(|a, b| a.0.total_cmp(&b.0))
        .map(|(_, name)| name)
}

#[cfg(test)]
mod annotated;
#[cfg(test)]
mod tests;
