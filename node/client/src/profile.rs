//! Reads a profile from AWS's shared `credentials` and `config` files, to provide defaults for the AWS environment variables.

use std::collections::BTreeMap;
use std::path::PathBuf;

use ini::{Ini, ParseOption, Properties};

use crate::config::ConfigError;

/// The variable that each setting stands for.
const SETTINGS: [(&str, &str); 6] = [
    ("aws_access_key_id", "AWS_ACCESS_KEY_ID"),
    ("aws_secret_access_key", "AWS_SECRET_ACCESS_KEY"),
    ("aws_session_token", "AWS_SESSION_TOKEN"),
    ("region", "AWS_DEFAULT_REGION"),
    ("endpoint_url", "AWS_ENDPOINT_URL"),
    ("ca_bundle", "AWS_CA_BUNDLE"),
];
const CREDENTIALS: [&str; 3] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
];

/// Looks a variable up in `variable`, and then in the profile that `AWS_PROFILE` names, or in `default`. Empty values count as unset.
/// If a part of a key pair is set as a variable, no credentials are taken from the profile.
///
/// # Errors
/// [`ConfigError::Missing`] if the named profile is in neither file, or gets its credentials in a way that is not supported.
pub fn with_profile(
    variable: impl Fn(&str) -> Option<String>,
) -> Result<impl Fn(&str) -> Option<String>, ConfigError> {
    let set = move |name: &str| variable(name).filter(|value| !value.is_empty());
    let named = set("AWS_PROFILE");
    let name = named.as_deref().unwrap_or("default");
    let config = read_file(&set, "AWS_CONFIG_FILE", "config");
    let credentials = read_file(&set, "AWS_SHARED_CREDENTIALS_FILE", "credentials");
    let in_config = config.as_ref().and_then(|file| config_section(file, name));
    let in_credentials = credentials
        .as_ref()
        .and_then(|file| file.section(Some(name)));

    let mut values: BTreeMap<&str, String> = BTreeMap::new();
    let mut assumes_role = false;
    // The credentials file comes last, so its settings override those of the config file.
    for section in [in_config, in_credentials].into_iter().flatten() {
        for (setting, variable) in SETTINGS {
            if let Some(value) = value_of(section, setting) {
                values.insert(variable, value.to_owned());
            }
        }
        assumes_role |= value_of(section, "role_arn").is_some();
    }

    let [key_id, secret_key, _session_token] = CREDENTIALS;
    let has_own_keys = set(key_id).is_some() || set(secret_key).is_some();
    let profile_has_usable_keys = values.contains_key(key_id) && !assumes_role;
    if named.is_some() && !has_own_keys && !profile_has_usable_keys {
        return Err(ConfigError::Missing(
            "aws_access_key_id, in the profile that AWS_PROFILE names and without role_arn,",
        ));
    }
    // The keys of a profile with a role may have more rights than that role.
    if has_own_keys || assumes_role {
        values.retain(|name, _| !CREDENTIALS.contains(name));
    }
    Ok(move |name: &str| set(name).or_else(|| values.get(name).cloned()))
}

/// Reads the file that `path_variable` names, or else `~/.aws/{default_name}`. Returns `None` if the file cannot be read or parsed.
fn read_file(
    variable: &impl Fn(&str) -> Option<String>,
    path_variable: &str,
    default_name: &str,
) -> Option<Ini> {
    let path = match variable(path_variable) {
        Some(path) => PathBuf::from(path),
        None => PathBuf::from(variable("HOME")?)
            .join(".aws")
            .join(default_name),
    };
    let options = ParseOption {
        enabled_quote: false,
        enabled_escape: false,
        ..ParseOption::default()
    };
    Ini::load_from_file_opt(path, options).ok()
}

/// A profile's section in the config file: `[profile NAME]`. Only the default profile may omit the word `profile`.
fn config_section<'a>(config: &'a Ini, name: &str) -> Option<&'a Properties> {
    let section = config.section(Some(format!("profile {name}")));
    if section.is_none() && name == "default" {
        return config.section(Some("default"));
    }
    section
}

/// The aws CLI ignores the case of keys, but not of profile names.
fn value_of<'a>(section: &'a Properties, key: &str) -> Option<&'a str> {
    section
        .iter()
        .find_map(|(name, value)| name.eq_ignore_ascii_case(key).then_some(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_fills_in_what_variables_leave_open() {
        let home = tempfile::tempdir().unwrap();
        let folder = home.path().join(".aws");
        std::fs::create_dir(&folder).unwrap();
        let config = "[default]\nregion = a\n[profile prod]\nregion=b\ns3 =\n  max_queue_size = 1\nca_bundle = ca.pem\n";
        std::fs::write(folder.join("config"), config).unwrap();
        std::fs::write(folder.join("credentials"), "# keys\n[prod]\naws_access_key_id = AK\naws_secret_access_key = s/+=\nAWS_SESSION_TOKEN = t\n").unwrap();
        let look = |set: &[(&str, &str)]| {
            let variables: BTreeMap<&str, &str> = set
                .iter()
                .copied()
                .chain([("HOME", home.path().to_str().unwrap())])
                .collect();
            let found = with_profile(|name| variables.get(name).map(ToString::to_string)).ok()?;
            Some(
                [
                    "AWS_DEFAULT_REGION",
                    "AWS_CA_BUNDLE",
                    "AWS_SECRET_ACCESS_KEY",
                    "AWS_SESSION_TOKEN",
                ]
                .map(|name| found(name).unwrap_or_default())
                .join(" "),
            )
        };
        assert_eq!(look(&[]).unwrap(), "a   ");
        assert_eq!(look(&[("AWS_PROFILE", "prod")]).unwrap(), "b ca.pem s/+= t");
        assert_eq!(
            look(&[("AWS_PROFILE", "prod"), ("AWS_SECRET_ACCESS_KEY", "own")]).unwrap(),
            "b ca.pem own "
        );
        assert_eq!(look(&[("AWS_PROFILE", "typo")]), None);
        let with_role =
            "[default]\naws_access_key_id = AK\naws_secret_access_key = s\nrole_arn = r\n";
        std::fs::write(folder.join("credentials"), with_role).unwrap();
        assert_eq!(look(&[]).unwrap(), "a   ");
    }
}
