//! `quorate oidc`: what Quorate adds to IAM's OpenID Connect providers.

use std::path::PathBuf;

use clap::Subcommand;
use quorate_responses::admin;
use serde_json::json;

use super::ClientArgs;
use crate::failure::{Exit, Failure};
use crate::input_file;
use crate::render::{row, show, table};

#[derive(Debug, Subcommand)]
pub(crate) enum OidcCommand {
    /// List the providers. `aws iam create-open-id-connect-provider` adds one
    Ls,
    /// Give a provider's keys by hand, for nodes that cannot reach it
    Keys {
        /// Its URL
        provider: String,
        /// The JSON Web Key Set from its jwks_uri
        #[arg(required_unless_present = "remove")]
        file: Option<PathBuf>,
        /// Fetch the keys from the provider again
        #[arg(long, conflicts_with = "file")]
        remove: bool,
    },
    /// Let people sign in through a provider, to the console and by `quorate login`. Replaces its earlier settings
    SignIn {
        /// Its URL
        provider: String,
        /// The cluster's client id at the provider
        #[arg(long, value_name = "ID", required_unless_present = "remove")]
        client_id: Option<String>,
        /// A file with the client's secret, if it has one
        #[arg(long, value_name = "FILE")]
        client_secret_file: Option<PathBuf>,
        /// The claim that decides the role
        #[arg(long, value_name = "NAME", default_value = "groups")]
        claim: String,
        /// A value of the claim and its role (repeatable; the first match applies)
        #[arg(long, value_name = "VALUE=ROLE", value_parser = mapping, required_unless_present = "remove")]
        role: Vec<(String, String)>,
        /// The scopes to ask for
        #[arg(long, default_value = "openid email profile")]
        scopes: String,
        /// Turn it off
        #[arg(long, conflicts_with_all = ["client_id", "client_secret_file", "claim", "role", "scopes"])]
        remove: bool,
    },
}

/// The name of an LDAP group has equals signs of its own.
fn mapping(text: &str) -> Result<(String, String), String> {
    let (value, role) = text
        .rsplit_once('=')
        .ok_or("it is not of the form VALUE=ROLE")?;
    Ok((value.to_owned(), role.to_owned()))
}

pub(crate) async fn run(command: OidcCommand, client_args: &ClientArgs) -> Result<(), Failure> {
    const CONFIGURE: &str = "ConfigureIdentityProvider";
    let (operation, input) = match command {
        OidcCommand::Ls => ("DescribeIdentityProviders", json!({})),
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
            (
                CONFIGURE,
                json!({"provider": provider, "keys": keys, "removeKeys": remove}),
            )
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
                    Failure::new(Exit::Usage, format!("read {}", path.display())).because(error)
                })
            };
            let secret = client_secret_file.map(read).transpose()?;
            let settings = client_id.map(|id| json!({"clientId": id, "clientSecret": secret.as_deref().map(str::trim), "claim": claim, "roles": role, "scopes": scopes}));
            (
                CONFIGURE,
                json!({"provider": provider, "signIn": settings, "removeSignIn": remove}),
            )
        }
    };
    let answer = client_args
        .access
        .client()?
        .call_quorate(operation, input)
        .await?;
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
