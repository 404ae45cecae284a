//! A deployment's first access key: created by the leader when there is none, and written to a file that only the operator can read.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_core::command::{AccessKeyRejection, NewAccessKey};
use quorate_core::state::{KeyStatus, State};
use quorate_core::{Command, Item, Rejection};
use quorate_pki::Authorities;
use quorate_raft::Consensus;
use quorate_services::admin::fresh_access_key;
use quorate_services::admin::key_times::expires_at;
use quorate_services::keychain::{Keychain, write_secret};
use quorate_services::security::SecuritySettings;
use tokio::time::{Instant, sleep};

use crate::config::Config;
use crate::entropy;
use crate::files::{Files as _, Fs};
use crate::security::store;

/// The file in the data directory that holds a cluster's first access key.
pub const FILE: &str = "first-access-key";
/// The user who owns the first key.
const USER: &str = "root";

/// The timeout of one check or one proposal.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The pause before a retry.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// How often the file's list of nodes is compared with the cluster's members.
const MEMBERS_EVERY: Duration = Duration::from_secs(1);
const REWRITE_RETRY_PAUSE: Duration = Duration::from_mins(1);
/// Begins the line that names all nodes, for Quorate's own commands.
const ENDPOINTS: &str = "export QUORATE_ENDPOINTS=";

/// Whether the state has a first key, and which node created it.
#[derive(Debug, PartialEq, Eq)]
enum FirstKeyStatus {
    /// No key exists.
    Open,
    /// The key that this node generated was committed.
    Ours,
    /// Another key was created first.
    Theirs,
}

/// Creates the first key if this node leads and no key exists. Returns once a key exists.
///
/// The file is written before the key is committed, so that no crash leaves an unusable key; if the key is not committed, the file is removed.
/// `endpoint` holds additional lines for that file.
pub(crate) async fn make(
    consensus: Consensus,
    keychain: Arc<Keychain>,
    path: PathBuf,
    endpoint: String,
) {
    let (id, secret) = fresh_access_key();
    let item = Item {
        request: entropy::mint().request(),
        command: Command::CreateAccessKey(NewAccessKey {
            secret: keychain.seal(&id, &secret, entropy::bytes()),
            user: USER.to_owned(),
            by: String::new(),
            is_first: true,
            is_limited: false,
            id: id.clone(),
        }),
        by: None,
    };
    let mut leadership = consensus.leadership();
    let mut is_written = false;
    while leadership.wait_for(|now| now.is_me).await.is_ok() {
        consensus.await_base_version(Instant::now() + TIMEOUT).await;
        let is_current = consensus.barrier(Instant::now() + TIMEOUT).await.is_ok();
        if !is_current || !consensus.state().has_base_version() {
            sleep(RETRY_PAUSE).await;
            continue;
        }
        match first_key_status(&consensus.state(), &id) {
            FirstKeyStatus::Ours => break,
            FirstKeyStatus::Theirs if is_written => return remove_unused_file(&path, &id),
            FirstKeyStatus::Theirs => return,
            FirstKeyStatus::Open => {}
        }
        if !is_written {
            if let Err(error) = write(&path, &id, &secret, &endpoint) {
                tracing::error!(path = %path.display(), %error, "the first access key cannot be written, so no client can authenticate");
                return;
            }
            is_written = true;
        }
        let proposed = consensus.propose_internal(vec![item.clone()], Instant::now() + TIMEOUT);
        match proposed.await.map(|done| done.outcomes.into_iter().next()) {
            Ok(Some(Ok(_))) => break,
            Ok(Some(Err(Rejection::AccessKey(AccessKeyRejection::NotFirst)))) => {
                return remove_unused_file(&path, &id);
            }
            other => {
                tracing::warn!(?other, "the first access key is not created yet");
                sleep(RETRY_PAUSE).await;
            }
        }
    }
    tracing::info!(key = %id, path = %path.display(), "the first access key was made. Source its file in a shell to use it, and create more keys with `quorate key create`");
}

fn first_key_status(state: &State, ours: &str) -> FirstKeyStatus {
    if state.access_key(ours).is_some() {
        FirstKeyStatus::Ours
    } else if state.access_keys().next().is_some() {
        FirstKeyStatus::Theirs
    } else {
        FirstKeyStatus::Open
    }
}

/// Rewrites the file after a restore, with the backup's oldest administrator key that does not expire. Returns whether such a key exists.
pub(crate) fn write_restored(
    config: &Config,
    address: &str,
    state: &State,
    keychain: &Keychain,
) -> io::Result<bool> {
    let usable = state.access_keys().filter(|key| {
        key.status == KeyStatus::Active && !key.is_limited && expires_at(state, &key.id).is_none()
    });
    let Some(key) = usable.min_by_key(|key| (key.user != USER, key.created_at)) else {
        return Ok(false);
    };
    let secret = keychain
        .open(&key.id, &key.secret)
        .map_err(io::Error::other)?;
    let authorities = SecuritySettings::of(state)
        .authorities(keychain)
        .map_err(io::Error::other)?;
    let endpoint = endpoint_lines_of(config, address, &authorities);
    write(&config.data_dir.join(FILE), &key.id, &secret, &endpoint).map(|()| true)
}

/// Keeps the members' addresses in the file current, if this node has the file. Runs until the future is dropped.
pub(crate) async fn keep_endpoints(consensus: Consensus, path: PathBuf) {
    let mut written = Vec::new();
    loop {
        sleep(MEMBERS_EVERY).await;
        let members = consensus.status().members;
        let url = |one: &quorate_raft::Member| format!("https://{}", one.api_address);
        let urls = Vec::from_iter(members.iter().map(url));
        let own = members.iter().find(|it| it.node == consensus.node());
        let Some(own) = own.filter(|_| urls != written).map(url) else {
            continue;
        };
        let (path, list) = (path.clone(), urls.join(","));
        let rewrite = move || {
            let text = String::from_utf8(Fs.read(&path)?).map_err(io::Error::other)?;
            let moved = with_own_url(&text, &own);
            // A cluster that has always had one node needs no list.
            let needs_list = list != own || moved.contains(ENDPOINTS);
            let new = match with_endpoints(&moved, &list) {
                Some(listed) if needs_list => listed,
                _ => moved,
            };
            if new == text {
                Ok(())
            } else {
                write_secret(&path, &new)
            }
        };
        match consensus.spawn_blocking(rewrite).await.flatten() {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(%error, "could not update the list of nodes in {FILE}");
                sleep(REWRITE_RETRY_PAUSE).await;
            }
            Ok(()) | Err(_) => written = urls,
        }
    }
}

/// Points the AWS tools at the node's present address.
fn with_own_url(text: &str, url: &str) -> String {
    let old = text
        .lines()
        .find_map(|line| line.strip_prefix("export AWS_ENDPOINT_URL_ECS="));
    old.filter(|it| it.starts_with("'https://"))
        .map_or_else(|| text.to_owned(), |old| text.replace(old, &quoted(url)))
}

/// Sets `QUORATE_ENDPOINTS` in `text` to `list`. Returns `None` if the text names no endpoint at all, or already has this list.
fn with_endpoints(text: &str, list: &str) -> Option<String> {
    let others = text.lines().filter(|line| !line.starts_with(ENDPOINTS));
    let others: String = others.flat_map(|line| [line, "\n"]).collect();
    let new = format!("{others}{ENDPOINTS}{}\n", quoted(list));
    (text.contains("AWS_ENDPOINT_URL_ECS") && new != text).then_some(new)
}

fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// The lines that point AWS tools at this node.
pub(crate) fn endpoint_lines_of(
    config: &Config,
    address: &str,
    authorities: &Authorities,
) -> String {
    let (path, pem) = (config.data_dir.join(store::BUNDLE), authorities.bundle());
    let path = std::path::absolute(&path).unwrap_or(path);
    let authority = (path.as_path(), authorities.fingerprint(), pem.as_str());
    endpoint_lines(
        address,
        &config.region,
        config.tls_cert.is_none().then_some(authority),
    )
}

/// Builds the shell lines for the endpoint. `authority` is the CA's path, fingerprint and PEM, or `None` if the operator supplies
/// the certificate. When a copy of the file is sourced on another machine, these lines write the CA there.
fn endpoint_lines(address: &str, region: &str, authority: Option<(&Path, &str, &str)>) -> String {
    let url = quoted(&format!("https://{address}"));
    let services = quorate_services::ENDPOINT_NAMES
        .map(|(service, _)| format!("export AWS_ENDPOINT_URL_{service}={url}\n"));
    let bundle = authority.map(|(path, fingerprint, pem)| {
        format!(
            "export AWS_CA_BUNDLE={}\n\
             if [ ! -r \"$AWS_CA_BUNDLE\" ] || [ ! -e \"${{AWS_CA_BUNDLE%/*}}/{FILE}\" ]; then\n    \
                 AWS_CA_BUNDLE=\"$HOME/.quorate/ca-{fingerprint:.16}.pem\"\n    \
                 mkdir -p \"$HOME/.quorate\"\n    \
                 [ -e \"$AWS_CA_BUNDLE\" ] || echo {} >\"$AWS_CA_BUNDLE\"\n\
             fi\n",
            quoted(&path.to_string_lossy()),
            quoted(pem.trim_end())
        )
    });
    format!(
        "export AWS_REGION={region} AWS_DEFAULT_REGION={region} AWS_DISABLE_HOST_PREFIX_INJECTION=true\n{}{}",
        services.concat(),
        bundle.unwrap_or_default()
    )
}

/// Writes the key as a shell script of `export` lines.
fn write(path: &Path, id: &str, secret: &str, endpoint: &str) -> io::Result<()> {
    let text =
        format!("export AWS_ACCESS_KEY_ID={id}\nexport AWS_SECRET_ACCESS_KEY={secret}\n{endpoint}");
    write_secret(path, &text)
}

/// Removes the file, because another node's key was committed first.
fn remove_unused_file(path: &Path, id: &str) {
    if let Err(error) = quorate_services::keychain::remove_secret(path) {
        tracing::warn!(key = %id, path = %path.display(), %error, "could not remove the file of an access key that was never created; delete the file");
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn what_is_written_is_for_a_shell() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(FILE);
        write(&path, "AKIA1", "a/b+c", "").unwrap();
        let text = String::from_utf8(Fs.read(&path).unwrap()).unwrap();
        let wanted = "export AWS_ACCESS_KEY_ID=AKIA1\nexport AWS_SECRET_ACCESS_KEY=a/b+c\n";
        assert_eq!(text, wanted);
        remove_unused_file(&path, "AKIA1");
        assert!(!path.exists());
    }
}
