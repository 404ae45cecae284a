//! Tests that the settings templates in `deploy/` list exactly the existing settings, with their real defaults.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use toml::{Table, Value as Toml};

use super::*;
use crate::commands::daemons::{agent, server};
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

/// Checks a template against a role's settings. Returns the configuration that results from uncommenting every setting.
fn annotated<C: Serialize + DeserializeOwned>(role: &Role, name: &str, packaged: &C) -> C {
    let place = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy");
    let text = fs::read_to_string(place.join(name)).unwrap();
    let (shipped, log) = load_text::<C>(role, &text);
    assert_eq!(table(&shipped), table(packaged), "{name}, as it is");
    assert_eq!(log, LogSettings::default(), "{name}, as it is");

    let full = uncommented(&text);
    let parsed: Table = full.parse().unwrap();
    let keys: BTreeSet<&str> = parsed.keys().map(String::as_str).collect();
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
    // Settings without a default are skipped, because the template shows an example for them.
    let (configured, defaults) = (table(&config), table(packaged));
    for (key, default) in defaults.iter().filter(|(_, default)| !is_empty(default)) {
        assert_eq!(configured.get(key), Some(default), "{key} in {name}");
    }
    config
}

/// Uncomments the settings. A commented-out setting has no space after its `#`, unlike an ordinary comment.
fn uncommented(text: &str) -> String {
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

/// Returns the keys that `C` accepts, taken from its error for an unknown key.
fn known<C: DeserializeOwned>() -> &'static [&'static str] {
    let stranger = Figment::from(Layer {
        name: FLAGS.to_owned(),
        dict: Dict::from([("no-such-setting".to_owned(), Value::from(0))]),
    });
    match &stranger.extract::<C>().map(|_| ()).unwrap_err().kind {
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
