//! Registry credentials of this host: `registry-auth` or `ECS_ENGINE_AUTH_DATA`, then Docker's `config.json` with its credential helpers.
//! The file is read at each pull, so a `docker login` needs no restart of the agent.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tokio::time::timeout;
use tracing::warn;

use super::api::DockerCredentials;
use super::reference::{self, DOCKER_HUB};

/// The key under which `docker login` stores Docker Hub.
const DOCKER_HUB_SERVER: &str = "https://index.docker.io/v1/";
const HELPER_WAIT: Duration = Duration::from_secs(20);

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct DockerConfig {
    auths: BTreeMap<String, Entry>,
    cred_helpers: BTreeMap<String, String>,
    creds_store: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Entry {
    /// Base64 of `user:password`.
    auth: String,
    username: Option<String>,
    password: Option<String>,
    identitytoken: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct HelperOutput {
    username: String,
    secret: String,
}

/// The host's credentials for the registry of `image`, if it has any.
pub(super) async fn of_host(image: &str, configured: Option<String>) -> Option<DockerCredentials> {
    let variable = configured.or_else(|| std::env::var("ECS_ENGINE_AUTH_DATA").ok());
    let entries = variable
        .and_then(|text| parse::<BTreeMap<String, Entry>>("ECS_ENGINE_AUTH_DATA", text.as_bytes()));
    if let Some(entry) = entries.as_ref().and_then(|entries| find(entries, image)) {
        return entry.credentials();
    }
    let directory = std::env::var_os("DOCKER_CONFIG").map(PathBuf::from);
    let directory = directory.or_else(|| Some(std::env::home_dir()?.join(".docker")))?;
    let config: DockerConfig = parse(
        "Docker's config.json",
        &tokio::fs::read(directory.join("config.json")).await.ok()?,
    )?;
    let helper = find(&config.cred_helpers, image).unwrap_or(&config.creds_store);
    if !helper.is_empty()
        && let Some(credentials) = ask_helper(helper, image).await
    {
        return Some(credentials);
    }
    find(&config.auths, image)?.credentials()
}

/// Parses JSON credentials. Only an error's position is logged, because its message could quote a password.
fn parse<T: serde::de::DeserializeOwned>(what: &str, bytes: &[u8]) -> Option<T> {
    let parsed = serde_json::from_slice(bytes);
    parsed
        .inspect_err(|error| {
            warn!(
                line = error.line(),
                column = error.column(),
                "{what} is not valid; pulling without it"
            );
        })
        .ok()
}

/// The entry whose key is the longest prefix of the image's full name. Keys may be URLs.
fn find<'a, T>(entries: &'a BTreeMap<String, T>, image: &str) -> Option<&'a T> {
    let name = reference::split(image).0;
    let full = if reference::registry(image).is_some() {
        format!("{name}/")
    } else {
        format!("{DOCKER_HUB}/{name}/")
    };
    let matching = entries.iter().filter_map(|(key, entry)| {
        let key = key
            .split_once("://")
            .map_or(key.as_str(), |(_, rest)| rest)
            .trim_end_matches('/');
        let key = key
            .strip_suffix("/v1")
            .or_else(|| key.strip_suffix("/v2"))
            .unwrap_or(key);
        let key = if key == "index.docker.io" {
            DOCKER_HUB
        } else {
            key
        };
        full.starts_with(&format!("{key}/"))
            .then_some((key.len(), entry))
    });
    matching
        .max_by_key(|(length, _)| *length)
        .map(|(_, entry)| entry)
}

impl Entry {
    fn credentials(&self) -> Option<DockerCredentials> {
        let decoded = STANDARD
            .decode(&self.auth)
            .ok()
            .and_then(|bytes| String::from_utf8(bytes).ok());
        let pair = decoded.as_deref().and_then(|text| text.split_once(':'));
        let credentials = DockerCredentials {
            username: pair
                .map(|(user, _)| user.to_owned())
                .or_else(|| self.username.clone()),
            password: pair
                .map(|(_, password)| password.to_owned())
                .or_else(|| self.password.clone()),
            identitytoken: self.identitytoken.clone(),
            ..DockerCredentials::default()
        };
        (credentials.username.is_some() || credentials.identitytoken.is_some())
            .then_some(credentials)
    }
}

async fn ask_helper(helper: &str, image: &str) -> Option<DockerCredentials> {
    let server = reference::registry(image)
        .filter(|host| *host != DOCKER_HUB)
        .unwrap_or(DOCKER_HUB_SERVER);
    let mut command = Command::new(format!("docker-credential-{helper}"));
    command
        .arg("get")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .kill_on_drop(true);
    let mut child = command
        .spawn()
        .inspect_err(|error| warn!(helper, %error, "cannot run the credential helper"))
        .ok()?;
    // A helper that does not read its input may still answer.
    let _ = child.stdin.take()?.write_all(server.as_bytes()).await;
    // The helper fails if it has no credentials for this registry, which is normal for a public registry.
    let output = timeout(HELPER_WAIT, child.wait_with_output())
        .await
        .ok()?
        .ok()
        .filter(|output| output.status.success())?;
    let HelperOutput { username, secret } =
        parse("the credential helper's output", &output.stdout)?;
    let is_token = username == "<token>";
    Some(DockerCredentials {
        identitytoken: is_token.then(|| secret.clone()),
        username: (!is_token).then_some(username),
        password: (!is_token).then_some(secret),
        ..DockerCredentials::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_go_only_to_their_own_registry() {
        let keys = [
            DOCKER_HUB_SERVER,
            "https://registry.example/v2/",
            "registry.example/team",
            "other.example:5000",
        ];
        let entries: BTreeMap<String, usize> =
            keys.map(str::to_owned).into_iter().zip(0..).collect();
        let images = [
            "nginx:1",
            "registry.example/app",
            "registry.example/team/app",
            "registry.example.evil/app",
            "other.example/app",
        ];
        assert_eq!(
            images.map(|image| find(&entries, image).copied()),
            [Some(0), Some(1), Some(2), None, None]
        );
    }
}
