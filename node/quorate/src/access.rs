//! Finds the endpoint and the credentials for operator commands. Flags come first, then the variables and the profile of AWS
//! tools, and last the defaults of a local `quorate dev`.

use std::time::Duration;

use clap::Args;
use quorate_client::{Client, ClientConfig, DEFAULT_TIMEOUT};

use crate::dev::defaults;
use crate::failure::{Exit, Failure};
use crate::known_nodes::KnownNodes;
use crate::saved_login::{SavedLogin, is_current};

/// The flags of every command that calls the API.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct Access {
    /// API address of a node, as https://HOST:PORT. Separate several addresses with commas [env: QUORATE_ENDPOINTS,
    /// AWS_ENDPOINT_URL_ECS] [default: the nodes of `quorate dev`]
    #[arg(long, global = true, value_name = "URL", help_heading = "Access")]
    endpoint_url: Option<String>,
    /// Region to sign requests for [env: AWS_REGION] [default: us-east-1]
    #[arg(long, global = true, value_name = "REGION", help_heading = "Access")]
    region: Option<String>,
    /// Timeout of each API call in seconds, including any wait for a leader election [default: 30]
    #[arg(long, global = true, value_name = "SECONDS", help_heading = "Access", value_parser = clap::value_parser!(u64).range(1..=3600))]
    call_timeout: Option<u64>,
    /// Read a past state, within the history that the nodes retain. Give a time (2026-11-22T18:30:00Z), an age (10m), or a Raft log index
    #[arg(
        long,
        global = true,
        value_name = "TIME|INDEX",
        help_heading = "Access"
    )]
    at: Option<String>,
}

impl Access {
    /// The endpoint and the region of any subcommand.
    pub(crate) fn of_matches(matches: &clap::ArgMatches) -> Self {
        let flag = |id: &str| matches.try_get_one::<String>(id).ok().flatten().cloned();
        Self {
            endpoint_url: flag("endpoint_url"),
            region: flag("region"),
            ..Self::default()
        }
    }

    /// Builds an API client.
    pub(crate) fn client(&self) -> Result<Client, Failure> {
        self.client_within(Duration::MAX)
    }

    /// Builds a client whose calls time out after at most `limit`, so that a polling loop soon fails over from a node that hangs.
    pub(crate) fn client_within(&self, limit: Duration) -> Result<Client, Failure> {
        let mut config = self.config(|name| std::env::var(name).ok())?;
        config.timeout = config.timeout.min(limit);
        let has_own_keys = ["AWS_ACCESS_KEY_ID", "AWS_PROFILE"]
            .iter()
            .any(|name| std::env::var(name).is_ok_and(|it| !it.is_empty()));
        if let Some(login) = self
            .saved_login()
            .ok()
            .filter(|_| !has_own_keys)
            .map_or(Ok(None), |it| it.read())?
        {
            if !is_current(&login) {
                return Err(
                    Failure::new(Exit::NotAuthorised, "your sign-in has expired").next(
                        "run `quorate login` again, or run `quorate logout` to use an access key",
                    ),
                );
            }
            (config.access_key_id, config.secret_access_key) =
                (login.access_key_id, login.secret_access_key);
            (config.session_token, config.region) = (Some(login.session_token), login.region);
        }
        // With --endpoint-url, only the named nodes are called, so remembered nodes are not added.
        let home = std::env::home_dir().filter(|_| self.endpoint_url.is_none());
        let known = home
            .zip(config.endpoints.first())
            .and_then(|(home, first)| KnownNodes::of(first, &home));
        let Some(known) = known else {
            return self.at_requested_time(Client::new(config)?);
        };
        let mut others = known.read();
        others.retain(|other| !config.endpoints.contains(other));
        config.endpoints.extend(others);
        self.at_requested_time(
            Client::new(config)?.on_nodes(move |addresses| known.write(addresses)),
        )
    }

    /// The settings without a profile's keys, which `login` may be providing.
    fn config_without_keys(&self) -> Result<ClientConfig, Failure> {
        self.config(|name| {
            if matches!(name, "AWS_ACCESS_KEY_ID" | "AWS_SECRET_ACCESS_KEY") {
                Some("none".to_owned())
            } else {
                std::env::var(name).ok()
            }
        })
    }

    /// Builds a client with the credentials of `quorate login`, unless there are none or they have expired.
    pub(crate) fn signed_in_client(&self) -> Result<Option<Client>, Failure> {
        let Some(login) = self.saved_login()?.read().ok().flatten().filter(is_current) else {
            return Ok(None);
        };
        Ok(Some(Client::new(ClientConfig {
            access_key_id: login.access_key_id,
            secret_access_key: login.secret_access_key,
            session_token: Some(login.session_token),
            region: login.region,
            ..self.config_without_keys()?
        })?))
    }

    /// Builds a client for unsigned requests.
    pub(crate) fn anonymous_client(&self) -> Result<Client, Failure> {
        Ok(Client::new(self.config_without_keys()?)?)
    }

    /// Returns the file in which `quorate login` saves the credentials for the first endpoint.
    pub(crate) fn saved_login(&self) -> Result<SavedLogin, Failure> {
        let home =
            std::env::home_dir().ok_or_else(|| Failure::new(Exit::Config, "HOME is not set"))?;
        Ok(SavedLogin::of(
            self.config_without_keys()?
                .endpoints
                .first()
                .map_or("", String::as_str),
            &home,
        ))
    }

    /// Makes the client read a past state if `--at` was given.
    fn at_requested_time(&self, client: Client) -> Result<Client, Failure> {
        match &self.at {
            Some(moment) => Ok(client.at(moment)?),
            None => Ok(client),
        }
    }

    fn config(&self, variable: impl Fn(&str) -> Option<String>) -> Result<ClientConfig, Failure> {
        let set = quorate_client::with_profile(variable)?;
        let of_aws = set("AWS_ENDPOINT_URL_ECS").or_else(|| set("AWS_ENDPOINT_URL"));
        let endpoint = self
            .endpoint_url
            .clone()
            .or_else(|| combined(of_aws, set("QUORATE_ENDPOINTS")));
        // Without a Quorate endpoint, a key pair is most likely meant for AWS, so it is not used with `quorate dev`.
        let key = |name| if endpoint.is_some() { set(name) } else { None };
        let (access_key_id, secret_access_key, session_token) =
            match (key("AWS_ACCESS_KEY_ID"), key("AWS_SECRET_ACCESS_KEY")) {
                (Some(id), Some(secret)) => (id, secret, key("AWS_SESSION_TOKEN")),
                (None, None) if key("AWS_WEB_IDENTITY_TOKEN_FILE").is_some() => {
                    return Err(Failure::new(
                        Exit::Config,
                        "AWS_WEB_IDENTITY_TOKEN_FILE is not supported",
                    )
                    .next(r#"eval "$(aws configure export-credentials --format env)""#));
                }
                (None, None) => (
                    defaults::ACCESS_KEY_ID.to_owned(),
                    crate::dev::key::read().unwrap_or_else(|| "none".to_owned()),
                    None,
                ),
                (Some(_), None) => return Err(incomplete_key_pair("AWS_SECRET_ACCESS_KEY")),
                (None, Some(_)) => return Err(incomplete_key_pair("AWS_ACCESS_KEY_ID")),
            };
        let region = self
            .region
            .clone()
            .or_else(|| key("AWS_REGION"))
            .or_else(|| key("AWS_DEFAULT_REGION"));
        Ok(ClientConfig {
            endpoints: endpoint.map_or_else(defaults::endpoints, |list| {
                list.split(',').map(|one| one.trim().to_owned()).collect()
            }),
            region: region.unwrap_or_else(|| defaults::REGION.to_owned()),
            access_key_id,
            secret_access_key,
            session_token,
            timeout: self
                .call_timeout
                .map_or(DEFAULT_TIMEOUT, Duration::from_secs),
        })
    }
}

/// Combines the single endpoint of AWS tools (`one`) with Quorate's list of endpoints (`all`). A list that lacks the single
/// endpoint may belong to another cluster, so such a list is used only if TLS would detect the wrong cluster.
fn combined(one: Option<String>, all: Option<String>) -> Option<String> {
    let (Some(first), Some(list)) = (&one, &all) else {
        return one.or(all);
    };
    let mut list: Vec<&str> = list.split(',').map(str::trim).collect();
    let Some(place) = list.iter().position(|other| other == first) else {
        list.insert(0, first);
        let has_tls = list.iter().all(|url| url.starts_with("https://"));
        return if has_tls {
            Some(list.join(","))
        } else {
            one.clone()
        };
    };
    list.rotate_left(place);
    Some(list.join(","))
}

fn incomplete_key_pair(missing: &str) -> Failure {
    Failure::new(
        Exit::Config,
        format!("{missing} is not set, but the other half of the key pair is set"),
    )
    .next("set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or neither")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn config(access: &Access, pairs: &[(&str, &str)]) -> ClientConfig {
        access
            .config(|name| {
                pairs
                    .iter()
                    .find(|(key, _)| *key == name)
                    .map(|(_, value)| (*value).to_owned())
            })
            .unwrap()
    }

    const AWS_KEYS: [(&str, &str); 3] = [
        ("AWS_ACCESS_KEY_ID", "AKREAL"),
        ("AWS_SECRET_ACCESS_KEY", "real"),
        ("AWS_REGION", "eu-west-1"),
    ];

    #[test]
    fn with_nothing_set_it_is_dev() {
        let config = config(&Access::default(), &[]);
        assert_eq!(
            config.endpoints,
            [
                "http://127.0.0.1:6570",
                "http://127.0.0.1:6580",
                "http://127.0.0.1:6590"
            ]
        );
        assert_eq!(config.access_key_id, "AKIAQUORATEDEV000000");
    }

    #[test]
    fn keys_for_aws_are_not_shown_to_dev() {
        let config = config(&Access::default(), &AWS_KEYS);
        assert_eq!(
            (config.access_key_id.as_str(), config.region.as_str()),
            ("AKIAQUORATEDEV000000", "us-east-1")
        );
    }

    #[test]
    fn a_flag_wins_over_the_environment() {
        let access = Access {
            endpoint_url: Some("http://a:1,http://b:2".to_owned()),
            ..Access::default()
        };
        let mut pairs = AWS_KEYS.to_vec();
        pairs.push(("AWS_ENDPOINT_URL_ECS", "http://c:3"));
        let config = config(&access, &pairs);
        assert_eq!(config.endpoints, ["http://a:1", "http://b:2"]);
        assert_eq!(
            (config.access_key_id.as_str(), config.region.as_str()),
            ("AKREAL", "eu-west-1")
        );
    }

    #[test]
    fn the_list_of_nodes_counts_only_for_its_own_cluster() {
        let all = ("QUORATE_ENDPOINTS", "http://a:1, http://b:2");
        let with =
            |one| config(&Access::default(), &[all, ("AWS_ENDPOINT_URL_ECS", one)]).endpoints;
        assert_eq!(with(""), ["http://a:1", "http://b:2"]);
        assert_eq!(with("http://b:2"), ["http://b:2", "http://a:1"]);
        assert_eq!(with("http://c:3"), ["http://c:3"]);
        let secure = [
            ("QUORATE_ENDPOINTS", "https://b:2"),
            ("AWS_ENDPOINT_URL_ECS", "https://a:1"),
        ];
        assert_eq!(
            config(&Access::default(), &secure).endpoints,
            ["https://a:1", "https://b:2"]
        );
    }

    #[test]
    fn a_token_file_is_not_replaced_by_the_key_of_dev() {
        let lookup = |name: &str| {
            matches!(name, "AWS_ENDPOINT_URL" | "AWS_WEB_IDENTITY_TOKEN_FILE")
                .then(|| "http://c:3".to_owned())
        };
        assert_eq!(Access::default().config(lookup).unwrap_err().code, 64);
    }

    #[test]
    fn half_a_pair_is_refused() {
        let pairs = [("AWS_ENDPOINT_URL_ECS", "http://c:3"), AWS_KEYS[0]];
        let lookup = |name: &str| {
            pairs
                .iter()
                .find(|(key, _)| *key == name)
                .map(|(_, value)| (*value).to_owned())
        };
        let failure = Access::default().config(lookup).unwrap_err();
        assert_eq!(failure.code, 64);
    }
}
