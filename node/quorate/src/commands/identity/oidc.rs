//! `quorate oidc`: what Quorate adds to IAM's OpenID Connect providers.

use std::path::PathBuf;

use clap::Subcommand;
use quorate_operations::admin;

use crate::commands::ClientArgs;
use crate::failure::{Exit, Failure};
use crate::input_file;
use crate::render::{row, show, table};
use crate::response::Requests;

#[derive(Debug, Subcommand)]
pub(crate) enum OidcCommand {
    /// List the providers. `aws iam create-open-id-connect-provider` adds one
    Ls,
    /// Show or configure this cluster as an issuer of identity tokens, with which tasks assume roles in AWS
    Issuer(super::task_access::IssuerArgs),
    /// Upload a provider's signing keys, for nodes that cannot reach the provider
    Keys {
        /// URL of the provider
        provider: String,
        /// File with the JSON Web Key Set from the provider's jwks_uri
        #[arg(required_unless_present = "remove")]
        file: Option<PathBuf>,
        /// Remove the uploaded keys, so that the nodes fetch the keys from the provider again
        #[arg(long, conflicts_with = "file")]
        remove: bool,
    },
    /// Let users sign in to the console and `quorate login` through a provider. Replaces the provider's earlier sign-in settings
    SignIn {
        /// URL of the provider
        provider: String,
        /// The cluster's client id at the provider
        #[arg(long, value_name = "ID", required_unless_present = "remove")]
        client_id: Option<String>,
        /// A file with the client's secret, if it has one
        #[arg(long, value_name = "FILE")]
        client_secret_file: Option<PathBuf>,
        /// Token claim that determines a user's role
        #[arg(long, value_name = "NAME", default_value = "groups")]
        claim: String,
        /// Map a value of the claim to an IAM role (repeatable). The first match applies
        #[arg(long, value_name = "VALUE=ROLE", value_parser = mapping, required_unless_present = "remove")]
        role: Vec<(String, String)>,
        /// OAuth scopes to request, separated by spaces
        #[arg(long, default_value = "openid email profile")]
        scopes: String,
        /// Turn off sign-in through this provider
        #[arg(long, conflicts_with_all = ["client_id", "client_secret_file", "claim", "role", "scopes"])]
        remove: bool,
    },
}

/// Parses `VALUE=ROLE`. It splits at the last `=`, because the name of an LDAP group contains equals signs.
fn mapping(text: &str) -> Result<(String, String), String> {
    let (value, role) = text.rsplit_once('=').ok_or("expected VALUE=ROLE")?;
    Ok((value.to_owned(), role.to_owned()))
}

pub(crate) async fn run(command: OidcCommand, client_args: &ClientArgs) -> Result<(), Failure> {
    let change = match command {
        OidcCommand::Issuer(args) => return super::task_access::issuer(&args, client_args).await,
        OidcCommand::Ls => None,
        OidcCommand::Keys {
            provider,
            file,
            remove,
        } => {
            let keys = file
                .as_deref()
                .map(input_file::object)
                .transpose()
                .map_err(|failure| {
                    failure.next("give the JSON document at the provider's jwks_uri")
                })?;
            Some(admin::ConfigureIdentityProvider {
                provider,
                keys: keys.map(serde_json::Value::Object),
                remove_keys: remove,
                ..Default::default()
            })
        }
        OidcCommand::SignIn {
            provider,
            client_id,
            client_secret_file,
            claim,
            role,
            scopes,
            remove,
        } => {
            let read = |path: PathBuf| {
                input_file::text(&path).map_err(|error| {
                    Failure::new(Exit::Usage, format!("cannot read {}", path.display()))
                        .because(error)
                })
            };
            let secret = client_secret_file.map(read).transpose()?;
            let settings = client_id.map(|id| admin::SignInRequest {
                client_id: id,
                client_secret: secret.as_deref().map(str::trim).map(str::to_owned),
                claim: claim.clone(),
                roles: role.clone(),
                scopes: scopes.clone(),
            });
            Some(admin::ConfigureIdentityProvider {
                provider,
                sign_in: settings,
                remove_sign_in: remove,
                ..Default::default()
            })
        }
    };
    let client = client_args.access.client()?;
    let answer = match change {
        Some(change) => client.request_json(&change).await?,
        None => {
            client
                .request_json(&admin::DescribeIdentityProviders)
                .await?
        }
    };
    show(client_args.output, &answer, providers_table)
}

fn providers_table(answer: &admin::IdentityProviderList) -> String {
    let row = |it: &admin::IdentityProvider| {
        let keys = if it.stored_key_count == 0 {
            "fetched".to_owned()
        } else {
            format!("{} given", it.stored_key_count)
        };
        row![
            it.url,
            it.audiences.join(","),
            keys,
            it.sign_in_claim,
            it.sign_in_roles.join(",")
        ]
    };
    table(
        &["PROVIDER", "AUDIENCES", "KEYS", "SIGN-IN CLAIM", "ROLES"],
        answer.providers.iter().map(row),
    )
}
