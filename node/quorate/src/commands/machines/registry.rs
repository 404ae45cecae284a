//! `quorate registry`: Docker's sign-in, and the registry's state and names.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Subcommand;
use quorate_client::Client;
use quorate_operations::{admin, ecr};
use quorate_presentation::bytes;
use quorate_services::ecr::names::is_host;
use serde_json::json;

use crate::commands::ClientArgs;
use crate::failure::{Exit, Failure};
use crate::render::{show, show_text};
use crate::response::Requests;

#[derive(Debug, Subcommand)]
pub(crate) enum RegistryCommand {
    /// Make this machine's Docker trust the cluster's CA, and sign it in for 12 hours
    Login {
        /// Where Docker looks for the CAs of registries
        #[arg(long, value_name = "DIR", default_value = "/etc/docker/certs.d")]
        certs_dir: PathBuf,
    },
    /// Show the registry's host names and size, and whether all its data is fully replicated
    Status,
    /// Set the registry's host name and aliases
    #[command(arg_required_else_help = true)]
    Configure {
        /// Host that the ECR API reports to clients, such as a proxy in front of the nodes. An empty value removes the setting
        #[arg(long, value_name = "HOST[:PORT]")]
        host: Option<String>,
        /// AWS account id or host of another registry. Image names that refer to it are resolved in the cluster's registry instead (repeatable)
        #[arg(long)]
        alias: Vec<String>,
        /// Remove an alias (repeatable)
        #[arg(long, value_name = "ALIAS")]
        remove_alias: Vec<String>,
    },
    /// Delete unused image layers immediately, without the usual grace period. A push in progress may fail
    Gc,
}

pub(crate) async fn run(command: RegistryCommand, client_args: &ClientArgs) -> Result<(), Failure> {
    let client = client_args.access.client()?;
    let store = match command {
        RegistryCommand::Login { certs_dir } => {
            let host = login(&client, &certs_dir).await?;
            return show_text(
                client_args.output,
                &json!({"registry": host}),
                &format!(
                    "Docker is signed in for 12 hours.\nnext: docker push {host}/REPOSITORY:TAG\n"
                ),
            );
        }
        RegistryCommand::Gc => {
            let mut total = admin::CollectedLayers::default();
            while let admin::CollectedLayers {
                layer_count: count @ 1..,
            } = client.request(&admin::CollectLayers).await?
            {
                total.layer_count += count;
            }
            return show_text(
                client_args.output,
                &total,
                &format!(
                    "Dropped {} unused layers from their repositories. Files that no other repository uses go within 15 minutes.\n",
                    total.layer_count
                ),
            );
        }
        RegistryCommand::Status => client.request_json(&admin::DescribeImageStore).await?,
        RegistryCommand::Configure {
            host,
            alias,
            remove_alias,
        } => {
            client
                .request_json(&admin::ConfigureRegistry {
                    host,
                    add_aliases: alias,
                    remove_aliases: remove_alias,
                })
                .await?
        }
    };
    show(client_args.output, &store, status)
}

fn status(it: &admin::ImageStore) -> String {
    let lines = [
        ("Registry", it.registry.clone()),
        ("Host", it.host.clone().unwrap_or_default()),
        ("Aliases", it.aliases.join(", ")),
        (
            "Size",
            format!("{} of {}", bytes(it.bytes), bytes(it.quota_bytes)),
        ),
        (
            "Blobs",
            format!(
                "{}: {} in a bucket, {} short of copies, {} missing",
                it.blob_count, it.blobs_in_bucket, it.blobs_short_of_copies, it.blobs_missing
            ),
        ),
        ("Not applied", it.not_applied.join(", ")),
    ];
    lines
        .iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(name, value)| format!("{name:<13}{value}\n"))
        .collect()
}

pub(crate) async fn authorization(client: &Client) -> Result<ecr::AuthorizationData, Failure> {
    let mut response: ecr::GetAuthorizationTokenResponse = client
        .request(&ecr::GetAuthorizationToken::default())
        .await?;
    Ok(response.authorization_data.pop().unwrap_or_default())
}

/// Installs the cluster's CA for Docker and runs `docker login`. Returns the registry's host.
async fn login(client: &Client, certs_dir: &Path) -> Result<String, Failure> {
    let data = authorization(client).await?;
    // The host is validated because it becomes a directory name.
    let host = data
        .proxy_endpoint
        .strip_prefix("https://")
        .filter(|it| is_host(it) && !it.starts_with(['.', '-']));
    let host = host.ok_or_else(|| {
        Failure::new(
            Exit::Failed,
            format!("{} is not the address of a registry", data.proxy_endpoint),
        )
    })?;
    let bundle = quorate_client::with_profile(|name| std::env::var(name).ok())?("AWS_CA_BUNDLE");
    // Docker accepts any certificate on loopback.
    if let Some(bundle) =
        bundle.filter(|_| !host.starts_with("127.0.0.1:") && !host.starts_with("localhost:"))
    {
        let (pem, path) = (
            fs::read(&bundle)?,
            certs_dir.join(host).join("quorate-ca.crt"),
        );
        if fs::read(&path).ok().as_ref() != Some(&pem) {
            fs::create_dir_all(certs_dir.join(host))
                .and_then(|()| fs::write(&path, pem))
                .map_err(|error| {
                    let line = shlex::try_join([
                        "sudo",
                        "install",
                        "-D",
                        "-m",
                        "644",
                        &bundle,
                        &path.to_string_lossy(),
                    ])
                    .unwrap_or_default();
                    Failure::new(Exit::Failed, format!("cannot write {}", path.display()))
                        .because(error)
                        .next(format!("{line}, then run this again"))
                })?;
        }
    }
    let pair = STANDARD
        .decode(&data.authorization_token)
        .map_err(io::Error::other)?;
    let docker = Command::new("docker")
        .args(["login", "--username", "AWS", "--password-stdin", host])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn();
    let mut docker =
        docker.map_err(|error| Failure::new(Exit::Failed, "cannot run docker").because(error))?;
    docker
        .stdin
        .take()
        .map(|mut input| input.write_all(pair.strip_prefix(b"AWS:").unwrap_or_default()))
        .transpose()?;
    if !docker.wait()?.success() {
        return Err(Failure::new(Exit::Failed, format!("docker login {host} failed")).next("check that the engine reaches that host, and that AWS_CA_BUNDLE names the cluster's CA (quorate ca show)"));
    }
    Ok(host.to_owned())
}
