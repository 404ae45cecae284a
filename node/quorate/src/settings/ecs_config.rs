//! Translates the settings of Amazon's agent, from `ecs.config` and the `ECS_*` variables, into the agent's own.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

use figment::value::{Dict, Value as Setting};
use serde_json::{Map, Value, json};

use super::SettingsError;
use crate::input_file;

/// Features that Quorate's agent always has, so the value `true` needs no translation.
const ALWAYS_ON: [&str; 6] = [
    "ECS_AWSVPC_BLOCK_IMDS",
    "ECS_ENABLE_TASK_IAM_ROLE",
    "ECS_ENABLE_TASK_IAM_ROLE_NETWORK_HOST",
    "ECS_ENABLE_TASK_ENI",
    "ECS_ENABLE_TASK_CPU_MEM_LIMIT",
    "ECS_ENABLE_GPU_SUPPORT",
];

#[derive(Debug, Default)]
pub(crate) struct EcsConfig {
    pub(crate) settings: Dict,
    pub(crate) ignored: Vec<String>,
}

/// Reads the file and the `ECS_*` variables, which override the file. A missing file is an error unless `path` is the default.
pub(crate) fn read(
    path: &Path,
    variables: &[(String, String)],
) -> Result<EcsConfig, SettingsError> {
    if path.as_os_str().is_empty() {
        return Ok(EcsConfig::default());
    }
    let text = match input_file::text(path) {
        Err(error)
            if error.kind() == ErrorKind::NotFound
                && path == quorate_agent::Config::default().ecs_config =>
        {
            String::new()
        }
        text => text.map_err(|source| SettingsError::Read {
            path: path.to_owned(),
            source,
        })?,
    };
    let mut given = BTreeMap::new();
    for (number, line) in (1..)
        .zip(text.lines().map(str::trim))
        .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
    {
        let place = || format!("line {number} of {}", path.display());
        let (name, value) = line.split_once('=').ok_or_else(|| SettingsError::Value {
            place: place(),
            what: "expected NAME=VALUE".to_owned(),
        })?;
        let (name, value) = (name.trim_start_matches("export ").trim(), value.trim());
        let value = ['"', '\'']
            .into_iter()
            .find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote))
            .unwrap_or(value);
        given.insert(name, (value, format!("{name} in {}", place())));
    }
    given.extend(
        variables
            .iter()
            .filter(|(name, _)| name.starts_with("ECS_"))
            .map(|(name, value)| (name.as_str(), (value.as_str(), name.clone()))),
    );
    let (mut settings, mut ignored) = (Map::new(), Vec::new());
    for (name, (value, place)) in given
        .into_iter()
        .filter(|(_, (value, _))| !value.is_empty())
    {
        if !translate(name, value, &mut settings)
            .map_err(|what| SettingsError::Value { place, what })?
        {
            ignored.push(name.to_owned());
        }
    }
    let settings = Setting::serialize(settings)
        .ok()
        .and_then(Setting::into_dict)
        .expect("a JSON object is a dictionary");
    Ok(EcsConfig { settings, ignored })
}

/// Adds Quorate's equivalent of one setting to `settings`. Returns false if there is no equivalent.
fn translate(name: &str, text: &str, settings: &mut Map<String, Value>) -> Result<bool, String> {
    let json = |example: &str| {
        serde_json::from_str::<Value>(text).map_err(|_| format!("expected JSON such as {example}"))
    };
    let is_true = || {
        text.to_ascii_lowercase()
            .parse::<bool>()
            .map_err(|_| "expected true or false".to_owned())
    };
    let (key, value) = match name {
        "ECS_CLUSTER" => ("cluster", text.into()),
        "DOCKER_HOST" => ("docker-host", text.into()),
        "HTTPS_PROXY" => ("https-proxy", text.into()),
        "NO_PROXY" => ("no-proxy", text.into()),
        "ECS_RESERVED_MEMORY" => ("reserved-memory", text.into()),
        "ECS_DYNAMIC_HOST_PORT_RANGE" => ("dynamic-ports", text.into()),
        "ECS_IMAGE_PULL_BEHAVIOR" => ("image-pull-behavior", text.into()),
        "ECS_ENGINE_TASK_CLEANUP_WAIT_DURATION" => ("cleanup-wait", text.into()),
        // ECS_DISABLE_IMAGE_CLEANUP sorts first, and wins.
        "ECS_IMAGE_MINIMUM_CLEANUP_AGE" => (
            "image-cleanup-age",
            settings
                .get("image-cleanup-age")
                .cloned()
                .unwrap_or_else(|| text.into()),
        ),
        "ECS_DISABLE_IMAGE_CLEANUP" if is_true()? => {
            settings.insert("image-cleanup-disk-percent".to_owned(), 100.into());
            ("image-cleanup-age", "876000h".into())
        }
        "ECS_DISABLE_PRIVILEGED" => ("no-privileged", is_true()?.into()),
        "ECS_INSTANCE_ATTRIBUTES" => ("attributes", json(r#"{"stack": "prod"}"#)?),
        "ECS_ENGINE_AUTH_DATA" => ("registry-auth", text.into()),
        "ECS_RESERVED_PORTS" | "ECS_RESERVED_PORTS_UDP" => {
            let mut ports: Vec<u16> =
                serde_json::from_str(text).map_err(|_| "expected ports such as [22, 9100]")?;
            ports.extend(
                settings
                    .remove("reserved-ports")
                    .and_then(|before| serde_json::from_value::<Vec<u16>>(before).ok())
                    .unwrap_or_default(),
            );
            ("reserved-ports", json!(ports))
        }
        "ECS_ENABLE_GPU_SUPPORT" if !is_true()? => ("gpus", json!([])),
        "ECS_LOGLEVEL" => match text {
            "debug" | "info" => (
                "log",
                format!("warn,quorate={text},quorate_agent={text}").into(),
            ),
            "warn" | "error" => ("log", text.into()),
            "crit" => ("log", "error".into()),
            _ => return Err("expected crit, error, warn, info or debug".to_owned()),
        },
        "ECS_LOG_OUTPUT_FORMAT" => (
            "log-format",
            if text == "logfmt" { "text" } else { text }.into(),
        ),
        "ECS_ENGINE_AUTH_TYPE" | "ECS_DISABLE_IMAGE_CLEANUP" => return Ok(true),
        _ if ALWAYS_ON.contains(&name) => return is_true(),
        _ => return Ok(false),
    };
    settings.insert(key.to_owned(), value);
    Ok(true)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use crate::commands::daemons::agent::settings;
    use crate::settings::Given;

    fn given(text: &str, variables: &[(&str, &str)]) -> (Given, tempfile::NamedTempFile) {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        let own = [("QUORATE_AGENT_ECS_CONFIG", file.path().to_str().unwrap())];
        let variables = own
            .iter()
            .chain(variables)
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        (
            Given {
                variables,
                ..Given::default()
            },
            file,
        )
    }

    #[test]
    fn amazons_settings_apply_beneath_the_agents_own_and_the_rest_is_named() {
        let text = "\u{feff}# prod\r\nECS_CLUSTER=prod\r\nECS_RESERVED_PORTS=[22, 80]\nECS_RESERVED_PORTS_UDP='[53]'\nECS_RESERVED_MEMORY=256\n\
            ECS_INSTANCE_ATTRIBUTES={\"a\": \"1,2\", \"b\": \"file\"}\nECS_ENABLE_TASK_ENI=true\nECS_ENABLE_TASK_IAM_ROLE=false\nECS_DATADIR=/data\n\
            ECS_ENGINE_TASK_CLEANUP_WAIT_DURATION=1h30m\nECS_IMAGE_PULL_BEHAVIOR=once\nECS_ENGINE_AUTH_DATA={\"a\":1,\"b\":2}\n";
        let (given, _file) = given(
            text,
            &[
                ("ECS_IMAGE_PULL_BEHAVIOR", "always"),
                ("QUORATE_AGENT_ATTRIBUTES", "b=own"),
            ],
        );
        let (config, _, ignored) = settings(given).unwrap();
        assert_eq!(
            (
                config.cluster.as_str(),
                config.reserved_memory,
                config.reserved_ports
            ),
            ("prod", Some(256), vec![53, 22, 80])
        );
        assert_eq!(Vec::from_iter(config.attributes.values()), ["1,2", "own"]);
        assert_eq!(
            (
                config.image_pull_behavior,
                config.cleanup_wait.duration().as_secs()
            ),
            (quorate_agent::PullBehavior::Always, 5400)
        );
        assert_eq!(config.registry_auth.unwrap(), r#"{"a":1,"b":2}"#);
        assert_eq!(ignored, ["ECS_DATADIR", "ECS_ENABLE_TASK_IAM_ROLE"]);
    }

    #[test]
    fn a_wrong_line_or_value_is_refused_with_its_place() {
        for (text, expected) in [
            ("\nECS_CLUSTER", "line 2"),
            ("A=1\rECS_CLUSTER", "line 2"),
            ("ECS_RESERVED_PORTS=22", "ECS_RESERVED_PORTS in line 1"),
            ("ECS_RESERVED_MEMORY=x", "reserved-memory in ecs.config"),
        ] {
            let (given, _file) = given(text, &[]);
            let failure = settings(given).unwrap_err();
            assert!(
                failure.code == 64 && failure.to_string().contains(expected),
                "{failure}"
            );
        }
    }
}
