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
    let file = |variable, usual| {
        let path = set(variable)
            .map(PathBuf::from)
            .or_else(|| Some(PathBuf::from(set("HOME")?).join(".aws").join(usual)))?;
        Ini::load_from_file_opt(
            path,
            ParseOption {
                enabled_quote: false,
                enabled_escape: false,
                ..ParseOption::default()
            },
        )
        .ok()
    };
    let (config, credentials) = (
        file("AWS_CONFIG_FILE", "config"),
        file("AWS_SHARED_CREDENTIALS_FILE", "credentials"),
    );
    let in_config = config.as_ref().and_then(|file| {
        file.section(Some(format!("profile {name}")))
            .or_else(|| file.section(Some(name)).filter(|_| name == "default"))
    });
    let sections: Vec<_> = in_config
        .into_iter()
        .chain(
            credentials
                .as_ref()
                .and_then(|file| file.section(Some(name))),
        )
        .collect();
    let values = sections.iter().flat_map(|section| {
        SETTINGS.iter().filter_map(|(setting, variable)| {
            Some((*variable, value_of(section, setting)?.to_owned()))
        })
    });
    let mut values: BTreeMap<&str, String> = values.collect();
    let has_own_keys = CREDENTIALS[..2].iter().any(|name| set(name).is_some());
    if named.is_some()
        && !has_own_keys
        && (!values.contains_key(CREDENTIALS[0])
            || sections
                .iter()
                .any(|section| value_of(section, "role_arn").is_some()))
    {
        return Err(ConfigError::Missing(
            "aws_access_key_id, in the profile that AWS_PROFILE names and without role_arn,",
        ));
    }
    values.retain(|name, _| !(has_own_keys && CREDENTIALS.contains(name)));
    Ok(move |name: &str| set(name).or_else(|| values.get(name).cloned()))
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
    }
}
