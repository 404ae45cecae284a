//! The annotated files in `deploy/` list exactly the existing settings, with their real defaults.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use toml::{Table, Value as Toml};

use super::*;
use crate::commands::{agent, server};
use crate::logging::FILTER_DEFAULT;

#[test]
fn the_node_s_file_lists_every_setting() {
    let config: quorate_server::Config = annotated(
        &server::ROLE,
        "node.toml",
        &quorate_server::Config::default(),
    );
    config.check().unwrap();
}

#[test]
fn the_agent_s_file_lists_every_setting() {
    // The packaged agent runs processes only if that is configured.
    let packaged = quorate_agent::Config {
        runtime: quorate_agent::RuntimeChoice::Docker,
        ..quorate_agent::Config::default()
    };
    annotated(&agent::ROLE, "agent.toml", &packaged);
}

/// Holds a file of `deploy/` against the settings of a role, and gives what it says with every setting in force.
fn annotated<C: Serialize + DeserializeOwned>(role: &Role, name: &str, packaged: &C) -> C {
    let place = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy");
    let text = fs::read_to_string(place.join(name)).unwrap();
    let (shipped, log) = load_text::<C>(role, &text);
    assert_eq!(table(&shipped), table(packaged), "{name}, as it is");
    assert_eq!(log, LogSettings::default(), "{name}, as it is");

    let full = in_force(&text);
    let said: Table = full.parse().unwrap();
    let keys: BTreeSet<&str> = said.keys().map(String::as_str).collect();
    let known: BTreeSet<&str> = known::<C>()
        .iter()
        .copied()
        .chain(LogSettings::KEYS)
        .collect();
    assert_eq!(
        keys, known,
        "the settings in {name}, and those that there are"
    );
    let (config, log) = load_text::<C>(role, &full);
    assert_eq!(log.log.as_deref(), Some(FILTER_DEFAULT), "log in {name}");
    // What has no value unless set is shown by an example.
    let (config_said, defaults) = (table(&config), table(packaged));
    for (key, default) in defaults.iter().filter(|(_, default)| !is_empty(default)) {
        assert_eq!(config_said.get(key), Some(default), "{key} in {name}");
    }
    config
}

/// A setting that is not in force has a `#` and no space before it; a remark has both.
fn in_force(text: &str) -> String {
    let is_setting = |line: &&str| line.starts_with(|first: char| first.is_ascii_lowercase());
    let lines = text
        .lines()
        .map(|line| line.strip_prefix('#').filter(is_setting).unwrap_or(line));
    lines.collect::<Vec<_>>().join("\n")
}

fn load_text<C: DeserializeOwned>(role: &Role, text: &str) -> (C, LogSettings) {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), text).unwrap();
    let given = Given {
        file: Some(file.path().to_owned()),
        ..Given::default()
    };
    load(role, given, |_: &C| Ok(())).unwrap_or_else(|error| panic!("{error}"))
}

/// The keys that a configuration takes: it lists them when it refuses another.
fn known<C: DeserializeOwned>() -> &'static [&'static str] {
    let stranger = Figment::from(Layer {
        name: FLAGS.to_owned(),
        dict: Dict::from([("no-such-setting".to_owned(), Value::from(0))]),
    });
    match stranger.extract::<C>().map(|_| ()).unwrap_err().kind {
        Kind::UnknownField(_, known) => known,
        other => panic!("{other}"),
    }
}

fn table(config: &impl Serialize) -> Table {
    Table::try_from(config).unwrap()
}

fn is_empty(value: &Toml) -> bool {
    match value {
        Toml::String(text) => text.is_empty(),
        Toml::Array(elements) => elements.is_empty(),
        Toml::Table(pairs) => pairs.is_empty(),
        _ => false,
    }
}
